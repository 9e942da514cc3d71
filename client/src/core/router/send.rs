//! Sends parts. A part gets its number, waits in the lane of its PG until the primary is reachable, and is sent. If its
//! reply is overdue or can no longer arrive, it returns to the lane with the same number (T1).
//!
//! T4: a stack is sent on a connection before any request that names it.

use super::Router;
use crate::core::lane::{Gate, LaneId};
use crate::core::link::LinkState;
use crate::core::part::{Part, ReadKind, Sent};
use crate::core::{Cipher, ClientAction, Codec};
use ashlar_types::locality::Slice;
use ashlar_types::view::place_chunk;
use ashlar_types::{ChunkId, Crc, Duration, Epoch, OpId, OpNumber, OsdId, PgId, Tick};
use ashlar_wire::{IoKind, IoRequest, LayersRequest, Message, OverRequest};

/// The approximate throughput of the slowest link that passes the probes in time.
const SLOWEST_BYTES_PER_SECOND: u64 = 32 << 10;

/// How long the data of a part may take on a link that is slow but works.
fn transfer_time_max(part: &Part) -> Duration {
    let bytes = if part.kind == IoKind::Read { u64::from(part.len) } else { part.payload.len() as u64 };
    Duration::from_millis(bytes * 1000 / SLOWEST_BYTES_PER_SECOND)
}

impl Router {
    pub(in crate::core) fn take(&mut self, now: Tick, mut part: Part, actions: &mut Vec<ClientAction>) {
        let is_delegated = self.delegates && part.is_plain_blocks();
        if let Some(cipher) = self.cipher.as_mut().filter(|_| !is_delegated) {
            part.seal(cipher);
        }
        let id = self.lane_of(&part);
        part.lane = id;
        let number = self.window.admit(part);
        if self.lanes.entry(id).or_default().is_free()
            && let Some((osd, epoch)) = self.connect_primary(now, id.pg, actions)
        {
            return self.send(now, number, osd, epoch, actions);
        }
        self.enqueue(number);
        self.pump(now, id, actions);
    }

    pub(in crate::core) fn codec(&self) -> Codec {
        Codec::new(self.grant.session, self.grant.volume, self.cipher.as_ref().map(Cipher::duplicate))
    }

    fn lane_of(&self, part: &Part) -> LaneId {
        let pg_count = self.pg_count.expect("parts are admitted when the pool is known");
        LaneId { pg: place_chunk(self.grant.placement_key, part.chunk, pg_count), writes: part.is_write() }
    }

    /// Puts an unsent part into its lane.
    pub(super) fn enqueue(&mut self, number: OpNumber) -> LaneId {
        let lane = self.lane_of(self.window.get(number).expect("an unanswered part"));
        let part = self.window.get_mut(number).expect("an unanswered part");
        assert!(part.sent.is_none(), "a part that waits isn't sent");
        part.lane = lane;
        self.lanes.entry(lane).or_default().wait(number);
        lane
    }

    /// Queues a part for a retry. If its PG has split, it may move to the lane of another PG.
    pub(super) fn requeue(&mut self, number: OpNumber) -> LaneId {
        let part = self.window.get_mut(number).expect("an unanswered part");
        (part.sent, part.has_lost_reply) = (None, true);
        if let Some(lane) = self.lanes.get_mut(&part.lane) {
            lane.probe_lost(number);
        }
        self.enqueue(number)
    }

    pub(super) fn requeue_where(&mut self, predicate: impl Fn(&Part, Sent) -> bool) {
        let is_selected = |part: &Part| part.sent.is_some_and(|sent| predicate(part, sent));
        let again: Vec<OpNumber> =
            self.window.iter().filter(|(_, part)| is_selected(part)).map(|(number, _)| number).collect();
        for number in again {
            self.requeue(number);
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

    /// Sends as many of a lane's waiting parts as possible, and arranges for the rest to be tried later.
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
            let Some((osd, epoch)) = self.connect_primary(now, id.pg, actions) else { return };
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
        let member = self.direct_read_target(now, number, primary, actions);
        let (osd, is_direct_read) = (member.unwrap_or(primary), member.is_some());
        let lowest_unanswered = self.window.lowest();
        let newest = self.stacks.newest();
        let part = self.window.get_mut(number).expect("a waiting part is unanswered");
        // A number is sent with only one stack revision (K1 in stacks.rs).
        let stack_revision = *part.stack.get_or_insert(newest);
        let layers = self.stacks.layers(stack_revision);
        part.layers_above = u32::try_from(layers.len()).expect("a stack has few layers");
        if self.links.get_mut(&osd).is_some_and(|link| link.sent_stacks.insert(stack_revision)) {
            let key = self.grant.placement_key;
            actions.extend(Slice::of_key(key).map(|_| ClientAction::LinkSend(osd, Message::SliceKey(key))));
            actions.push(ClientAction::LinkSend(osd, self.stacks.message(stack_revision)));
        }
        assert!(part.sent.is_none(), "a part that waits isn't sent");
        let doubled = |times: u32| Duration(self.limits.answer_timeout.0 << times);
        let timeout = doubled(part.timeouts.min(8)).min(doubled(4).max(transfer_time_max(part)));
        let deadline = now + if is_direct_read { self.limits.keeper_timeout } else { timeout };
        part.sent = Some(Sent { osd, epoch, at: now, deadline, is_direct_read });
        let is_staged = !part.is_primary_only && part.is_write() && !self.replicas.is_in_site(primary);
        let pg = part.lane.pg;
        part.is_primary_only = true;
        let mut request = IoRequest {
            op: OpId { session: self.grant.session, number },
            lowest_unanswered,
            pg: PgId { pool: self.grant.pool, index: pg },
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
        // A migration with snapshots replaces the base by more layers. An older stack lacks those, so a PG that still
        // serves it must not take its unwritten blocks for zeroes.
        let lacks_layers = self
            .flattened
            .is_some_and(|flattened| stack_revision < flattened && layers.last() != self.stacks.layers(newest).last());
        let mut message = match self.grant.base.is_some() || lacks_layers {
            _ if part.read_kind() == ReadKind::Layers => Message::LayersRequest(LayersRequest { request }),
            false => Message::IoRequest(request),
            // A fill depends only on which blocks are unwritten, so it needs nothing from the base.
            true if part.kind == IoKind::Fill => Message::IoRequest(request),
            true => {
                let base = part.base.iter().map(|block| Crc::of(block)).collect();
                if !part.base.is_empty() {
                    request.payload = [&request.payload].into_iter().chain(&part.base).flatten().copied().collect();
                }
                Message::OverRequest(OverRequest { request, base })
            }
        };
        if is_staged {
            message = self.stage(now, pg, message, actions);
        }
        self.wake_by(deadline);
        actions.push(ClientAction::LinkSend(osd, message));
    }

    /// Returns a PG's primary and epoch if a request can be sent now. Otherwise requests the missing view or link.
    fn connect_primary(&mut self, now: Tick, pg: u32, actions: &mut Vec<ClientAction>) -> Option<(OsdId, Epoch)> {
        let served_by = self.configs.get(&pg).and_then(|config| {
            let info = self.osds.get(&config.primary?)?;
            // If this is not the process that may serve the epoch, a newer epoch is coming (R7).
            (info.boot == config.primary_boot).then_some((info, config.epoch))
        });
        let Some((info, epoch)) = served_by else {
            self.want_view(now, actions);
            return None;
        };
        let osd = info.id;
        self.open_link(now, osd, actions).then_some((osd, epoch))
    }

    /// Whether a large part that is not overdue may still occupy the link. A new connection would start it from its
    /// first byte, so a stream of small requests could keep it from ever arriving.
    fn is_behind_transfer(&self, now: Tick, overdue: &Sent) -> bool {
        self.window.iter().any(|(_, part)| {
            let ahead = part.sent.filter(|sent| sent.osd == overdue.osd && sent.at <= overdue.at);
            ahead.is_some_and(|sent| now < sent.deadline.min(sent.at + transfer_time_max(part)))
        })
    }

    /// Retries the parts whose reply is overdue. If the OSD has been silent since a part was sent, the connection may
    /// be dead and is replaced.
    pub(super) fn retry_overdue(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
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
            if sent.is_direct_read {
                self.fall_back_to_primary(now, *number, None, actions);
                continue;
            }
            if let Some(part) = self.window.get_mut(*number) {
                part.timeouts += 1;
            }
            let silent = self.links.get(&sent.osd).is_some_and(|l| l.state == LinkState::Up && l.heard_at <= sent.at);
            if silent && !self.is_behind_transfer(now, sent) {
                self.on_silence(now, sent.osd, sent.at);
            } else if self.window.get(*number).is_some_and(|part| part.sent.is_some()) {
                self.requeue(*number);
            }
        }
        if !overdue.is_empty() {
            self.want_view(now, actions);
        }
    }
}
