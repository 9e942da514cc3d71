//! A part's way out: it gets its number, waits in the lane of its PG until the primary can be reached, and is sent. When its answer is
//! overdue or can't come any more, it goes back into the lane with the same number (T1).
//!
//! T4: a connection is told a stack before a request that names it.

use super::Router;
use crate::core::ClientAction;
use crate::core::lane::{Gate, LaneId};
use crate::core::link::LinkState;
use crate::core::part::{Part, Sent, Wanted};
use ashlar_types::view::place_chunk;
use ashlar_types::{ChunkId, Crc, Duration, Epoch, OpId, OpNumber, OsdId, PgId, Tick};
use ashlar_wire::{IoKind, IoRequest, LayersRequest, Message, OverRequest};

/// A link that passes the probes in time carries about this much.
const SLOWEST_BYTES_PER_SECOND: u64 = 32 << 10;

/// How long the data of a part may take on a link that is slow but works.
fn transfer_time_max(part: &Part) -> Duration {
    let bytes = if part.kind == IoKind::Read { u64::from(part.len) } else { part.payload.len() as u64 };
    Duration::from_millis(bytes * 1000 / SLOWEST_BYTES_PER_SECOND)
}

impl Router {
    pub(in crate::core) fn take(&mut self, now: Tick, mut part: Part, actions: &mut Vec<ClientAction>) {
        let id = self.lane_of(&part);
        part.lane = id;
        let number = self.window.admit(part);
        if self.lanes.entry(id).or_default().is_free()
            && let Some((osd, epoch)) = self.open_way(now, id.pg, actions)
        {
            return self.send(now, number, osd, epoch, actions);
        }
        self.enqueue(number);
        self.pump(now, id, actions);
    }

    fn lane_of(&self, part: &Part) -> LaneId {
        let pg_count = self.pg_count.expect("parts are admitted when the pool is known");
        LaneId { pg: place_chunk(self.grant.placement_key, part.chunk, pg_count), writes: part.is_write() }
    }

    /// Puts a part that isn't sent into its lane.
    pub(super) fn enqueue(&mut self, number: OpNumber) -> LaneId {
        let lane = self.lane_of(self.window.get(number).expect("an unanswered part"));
        let part = self.window.get_mut(number).expect("an unanswered part");
        assert!(part.sent.is_none(), "T1: a part that waits isn't sent");
        part.lane = lane;
        self.lanes.entry(lane).or_default().wait(number);
        lane
    }

    /// A part must be sent again, maybe to another PG, if its own has split.
    pub(super) fn unsend(&mut self, number: OpNumber) -> LaneId {
        let part = self.window.get_mut(number).expect("an unanswered part");
        (part.sent, part.has_lost_answer) = (None, true);
        if let Some(lane) = self.lanes.get_mut(&part.lane) {
            lane.probe_lost(number);
        }
        self.enqueue(number)
    }

    pub(super) fn unsend_where(&mut self, must: impl Fn(&Part, Sent) -> bool) {
        let is_meant = |part: &Part| part.sent.is_some_and(|sent| must(part, sent));
        let again: Vec<OpNumber> =
            self.window.iter().filter(|(_, part)| is_meant(part)).map(|(number, _)| number).collect();
        for number in again {
            self.unsend(number);
        }
    }

    pub(super) fn pump_all(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        if !self.lanes.any(|lane| !lane.waiting.is_empty()) {
            return;
        }
        let waiting: Vec<LaneId> =
            self.lanes.iter().filter(|(_, lane)| !lane.waiting.is_empty()).map(|(id, _)| *id).collect();
        for lane in waiting {
            self.pump(now, lane, actions);
        }
    }

    /// Sends what waits in a lane, as far as that can be done now; else sees to it that it will be.
    pub(super) fn pump(&mut self, now: Tick, id: LaneId, actions: &mut Vec<ClientAction>) {
        loop {
            let Some(lane) = self.lanes.get_mut(&id) else { return };
            if lane.waiting.is_empty() {
                return;
            }
            match lane.gate {
                Gate::Probing { until, .. } if now < until => return self.wake_by(until),
                Gate::Probing { .. } => lane.gate = Gate::Open,
                Gate::Paused { until } if now < until => return self.wake_by(until),
                Gate::Paused { .. } => lane.gate = Gate::Probe,
                Gate::Open | Gate::Probe => {}
            }
            let Some((osd, epoch)) = self.open_way(now, id.pg, actions) else { return };
            let until = now + self.limits.retry_max;
            let lane = self.lanes.get_mut(&id).expect("just seen");
            let number = lane.waiting.pop_first().expect("just seen");
            if lane.gate == Gate::Probe {
                lane.gate = Gate::Probing { number, until };
            }
            self.send(now, number, osd, epoch, actions);
        }
    }

    fn send(&mut self, now: Tick, number: OpNumber, primary: OsdId, epoch: Epoch, actions: &mut Vec<ClientAction>) {
        let keeper = self.way_to_keeper(now, number, primary, actions);
        let (osd, is_to_keeper) = (keeper.unwrap_or(primary), keeper.is_some());
        let lowest_unanswered = self.window.lowest();
        let newest = self.stacks.newest();
        let part = self.window.get_mut(number).expect("T1: what waits is unanswered");
        // K1.
        let stack_revision = *part.stack.get_or_insert(newest);
        let layers = self.stacks.layers(stack_revision);
        part.layers_above = u32::try_from(layers.len()).expect("a stack has few layers");
        if self.links.get_mut(&osd).is_some_and(|link| link.told.is_news(stack_revision)) {
            actions.push(ClientAction::LinkSend(osd, self.stacks.message(stack_revision)));
        }
        assert!(part.sent.is_none(), "T1: a part that waits isn't sent");
        let doubled = |times: u32| Duration(self.limits.answer_timeout.0 << times);
        let patience = doubled(part.timeouts.min(8)).min(doubled(4).max(transfer_time_max(part)));
        let deadline = now + if is_to_keeper { self.limits.keeper_timeout } else { patience };
        part.sent = Some(Sent { osd, epoch, at: now, deadline, is_to_keeper });
        part.has_tried_keeper = true;
        let mut request = IoRequest {
            op: OpId { session: self.grant.session, number },
            lowest_unanswered,
            pg: PgId { pool: self.grant.pool, index: part.lane.pg },
            epoch,
            volume: self.grant.volume,
            attachment: self.grant.attachment,
            generation: self.grant.generation,
            stack_revision,
            chunk: ChunkId { layer: layers[0], index: part.chunk },
            offset: part.offset,
            len: part.len,
            kind: part.kind,
            crcs: part.crcs.clone(),
            payload: part.payload.clone(),
        };
        let message = match self.grant.base {
            _ if part.wanted() == Wanted::Layers => Message::LayersRequest(LayersRequest { request }),
            None => Message::IoRequest(request),
            // What is unwritten is all that it asks.
            Some(_) if part.kind == IoKind::Fill => Message::IoRequest(request),
            Some(_) => {
                let base = part.base.iter().map(|block| Crc::of(block)).collect();
                if !part.base.is_empty() {
                    request.payload = [&request.payload].into_iter().chain(&part.base).flatten().copied().collect();
                }
                Message::OverRequest(OverRequest { request, base })
            }
        };
        self.wake_by(deadline);
        actions.push(ClientAction::LinkSend(osd, message));
    }

    /// The primary of a PG and its epoch if a request can be sent there now. If not, what is missing is asked for.
    fn open_way(&mut self, now: Tick, pg: u32, actions: &mut Vec<ClientAction>) -> Option<(OsdId, Epoch)> {
        let served_by = self.configs.get(&pg).and_then(|config| {
            let info = self.osds.get(&config.primary?)?;
            // R7: if the process isn't the one that may serve this epoch, a newer epoch is under way.
            (info.boot == config.primary_boot).then_some((info, config.epoch))
        });
        let Some((info, epoch)) = served_by else {
            self.want_view(now, actions);
            return None;
        };
        let osd = info.id;
        self.open_link(now, osd, actions).then_some((osd, epoch))
    }

    /// Whether a large part that is not overdue may still occupy the link. A new connection would start it from its first
    /// byte, so a stream of small requests could keep it from ever arriving.
    fn is_behind_transfer(&self, now: Tick, overdue: &Sent) -> bool {
        self.window.iter().any(|(_, part)| {
            let ahead = part.sent.filter(|sent| sent.osd == overdue.osd && sent.at <= overdue.at);
            ahead.is_some_and(|sent| now < sent.deadline.min(sent.at + transfer_time_max(part)))
        })
    }

    /// Parts whose answer is overdue. If the OSD has been silent since, the connection may be dead: take another.
    pub(super) fn repeat_unanswered(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        let mut overdue = Vec::new();
        let mut next = None;
        for (number, part) in self.window.iter() {
            let Some(sent) = part.sent else { continue };
            if sent.deadline <= now {
                overdue.push((number, sent));
            } else {
                next = Some(next.map_or(sent.deadline, |at: Tick| at.min(sent.deadline)));
            }
        }
        if let Some(at) = next {
            self.wake_by(at);
        }
        for (number, sent) in &overdue {
            if sent.is_to_keeper {
                self.turn_to_primary(now, *number, None, actions);
                continue;
            }
            if let Some(part) = self.window.get_mut(*number) {
                part.timeouts += 1;
            }
            let silent = self.links.get(&sent.osd).is_some_and(|l| l.state == LinkState::Up && l.heard_at <= sent.at);
            if silent && !self.is_behind_transfer(now, sent) {
                self.on_silence(now, sent.osd, sent.at);
            } else if self.window.get(*number).is_some_and(|part| part.sent.is_some()) {
                self.unsend(*number);
            }
        }
        if !overdue.is_empty() {
            self.want_view(now, actions);
        }
    }
}
