//! Handles the replies of OSDs. A part then completes (T2), is retried under its number, restarts with a newer stack,
//! or needs data from the volume's base.
//!
//! No data is passed on before its checksums are verified. A refusal counts only for the current attempt, except that
//! `Fenced` always counts.

use super::{Outcome, Router};
use crate::core::ClientAction;
use crate::core::data::{
    DamagedReply, read, read_over, verified_difference, verified_extents, verified_extents_over, verified_payload,
};
use crate::core::layers::{open_layers, verified_layers};
use crate::core::part::{Part, PartOutput, ReadKind};
use ashlar_types::{BlockError, BlockRange, ChunkId, Epoch, OpNumber, OsdId, StackRevision, Tick};
use ashlar_wire::{IoKind, IoReply, IoStatus, LayersReply};
use bytes::Bytes;

impl Router {
    pub(in crate::core) fn on_io_reply(
        &mut self,
        now: Tick,
        from: OsdId,
        reply: IoReply,
        unwritten: &[BlockRange],
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        self.on_heard(now, from);
        if reply.op.session != self.grant.session {
            return None;
        }
        let number = reply.op.number;
        // If the part is gone, it was already answered and this is the reply to a retry.
        let part = self.window.get(number)?;
        // A refusal counts only for the current attempt. A late one says nothing about that attempt's outcome.
        let current = part.sent.is_some_and(|sent| sent.osd == from);
        match reply.status {
            IoStatus::Ok | IoStatus::OkBusy => self.on_done(now, number, reply, unwritten, actions),
            IoStatus::Fenced => Some(Outcome::Fenced),
            _ if !current => None,
            status if part.sent.is_some_and(|sent| sent.is_direct_read) => {
                self.fall_back_to_primary(now, number, Some(status), actions);
                None
            }
            IoStatus::StaleStack | IoStatus::LayerGone => {
                let part = self.window.get_mut(number)?;
                part.is_in_doubt |= std::mem::take(&mut part.has_lost_reply) && reply.status == IoStatus::LayerGone;
                self.restart(now, number, actions);
                None
            }
            IoStatus::NeedsBase if self.grant.base.is_some() => self.wait_for_base(now, number, actions),
            // The reply predates the flatten. Blocks that the clone still lacks are now zeroes.
            IoStatus::NeedsBase if self.flattened.is_some() => {
                self.on_refused(now, number, reply.epoch, actions);
                None
            }
            IoStatus::StaleOp => panic!("R10: {from} holds unanswered {number} for answered; a write may be lost"),
            IoStatus::WrongEpoch | IoStatus::Retry => {
                self.on_refused(now, number, reply.epoch, actions);
                None
            }
            IoStatus::BadChecksum => self.on_damaged(now, number, "the data was damaged in transit".into(), actions),
            IoStatus::Written if part.kind == IoKind::Fill => {
                self.settle(now, number, Err(BlockError::Written), actions)
            }
            // A miscompare from an earlier epoch does not count, because the retry in this epoch may still match.
            IoStatus::Differs if part.sent.is_some_and(|sent| sent.epoch != reply.epoch) => None,
            IoStatus::Differs if part.kind == IoKind::CompareAndWrite => {
                let expected = &part.payload[..part.len as usize];
                match verified_difference(part.offset, expected, &reply.blocks, &reply.payload) {
                    Ok((_, stored)) if self.cipher.is_some() => {
                        self.on_sealed_miscompare(now, number, &stored, actions)
                    }
                    Ok((at, _)) => self.settle(now, number, Err(BlockError::Differs { at }), actions),
                    Err(damage) => self.on_damaged(now, number, damage.to_string(), actions),
                }
            }
            IoStatus::NoSpace => self.settle(now, number, Err(BlockError::NoSpace), actions),
            IoStatus::Medium => {
                let detail = format!("{} at byte {}", self.chunk_of(part), part.offset);
                self.settle(now, number, Err(BlockError::Medium { detail }), actions)
            }
            IoStatus::Invalid | IoStatus::NeedsBase | IoStatus::Written | IoStatus::Differs => {
                let detail = format!("{from} rejected a request for {} as invalid", self.chunk_of(part));
                self.settle(now, number, Err(BlockError::Medium { detail }), actions)
            }
        }
    }

    pub(in crate::core) fn on_layers_reply(
        &mut self,
        now: Tick,
        from: OsdId,
        reply: &LayersReply,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        self.on_heard(now, from);
        let number = reply.op.number;
        if reply.op.session != self.grant.session {
            return None;
        }
        let part = self.window.get(number)?;
        // Every attempt under this number used the same stack (K1 in stacks.rs).
        let layers = match part.stack.filter(|_| part.read_kind() == ReadKind::Layers) {
            Some(stack) => verified_layers(part.offset, part.len, &reply.runs, self.stacks.layers(stack)),
            None => Err(DamagedReply::Form),
        };
        let (offset, is_open) = (part.offset, part.with_base && self.grant.base.is_some());
        match layers {
            Ok(extents) if is_open && extents.iter().any(|extent| extent.layer.is_none()) => {
                Some(Outcome::Partial(self.remove_part(now, number, actions)?, open_layers(offset, extents)))
            }
            Ok(extents) if self.is_before_flatten(part) && extents.iter().any(|extent| extent.layer.is_none()) => {
                self.restart(now, number, actions);
                None
            }
            Ok(extents) => {
                self.settle(now, number, Ok(PartOutput::Layers { extents, next: Some(reply.next) }), actions)
            }
            Err(damage) => self.on_damaged(now, number, damage.to_string(), actions),
        }
    }

    fn on_done(
        &mut self,
        now: Tick,
        number: OpNumber,
        reply: IoReply,
        unwritten: &[BlockRange],
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        let part = self.window.get(number)?;
        if part.read_kind() == ReadKind::Layers {
            return self.on_damaged(now, number, DamagedReply::Form.to_string(), actions);
        }
        if !unwritten.is_empty() && self.flattened.is_some() && !part.is_write() {
            self.restart(now, number, actions);
            return None;
        }
        if !unwritten.is_empty() && self.grant.base.is_some() && !part.is_write() {
            let (offset, len, blocks) = (part.offset, part.len, &reply.blocks);
            let segments = match part.kind {
                IoKind::Extents => verified_extents_over(offset, len, blocks, unwritten),
                _ => verified_payload(part, blocks, reply.payload, self.cipher.as_mut(), self.opened_at)
                    .and_then(|payload| read_over(offset, len, blocks, unwritten, &payload)),
            };
            return match segments {
                Ok(segments) => Some(Outcome::Partial(self.remove_part(now, number, actions)?, segments)),
                Err(damage) => self.on_damaged(now, number, damage.to_string(), actions),
            };
        }
        let output = match part.kind {
            IoKind::Fill => Ok(PartOutput::Filled { is_busy: reply.status == IoStatus::OkBusy }),
            IoKind::Write | IoKind::Zero | IoKind::CompareAndWrite => Ok(PartOutput::Done),
            IoKind::Read => verified_payload(part, &reply.blocks, reply.payload, self.cipher.as_mut(), self.opened_at)
                .and_then(|payload| read(part.offset, part.len, &reply.blocks, &payload))
                .map(PartOutput::Data),
            IoKind::Extents => verified_extents(part.offset, part.len, &reply.blocks).map(PartOutput::Extents),
        };
        match output {
            Ok(output) => {
                let mut part = self.remove_part(now, number, actions)?;
                if !part.advance() {
                    return Some(Outcome::Settled(part, Ok(output)));
                }
                self.restarts.push_back(part.reset());
                None
            }
            Err(damage) => self.on_damaged(now, number, damage.to_string(), actions),
        }
    }

    /// Repeats the part under a new number, unless the plaintext differs too (Y2 in sealed.rs).
    fn on_sealed_miscompare(
        &mut self,
        now: Tick,
        number: OpNumber,
        stored: &[u8],
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        let mut part = self.remove_part(now, number, actions)?;
        if let Err(error) = part.on_miscompare(stored, self.cipher.as_mut()?) {
            return Some(Outcome::Settled(part, Err(error)));
        }
        // The miscompare is final for every attempt under the old number.
        (part.sent, part.stack, part.has_lost_reply) = (None, None, false);
        self.restarts.push_back(part);
        None
    }

    /// Retries a part, a limited number of times, after its request or reply was corrupted in transit.
    fn on_damaged(
        &mut self,
        now: Tick,
        number: OpNumber,
        what: String,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        let part = self.window.get_mut(number)?;
        part.damaged += 1;
        if part.damaged > self.limits.damaged_retries_max {
            let part = self.window.get(number)?;
            let detail = format!("{}: {what}", self.chunk_of(part));
            return self.settle(now, number, Err(BlockError::Medium { detail }), actions);
        }
        let lane = self.requeue(number);
        self.pump(now, lane, actions);
        None
    }

    /// Restarts a part under a new number. The PG has a newer stack, and did not execute the part with the older one.
    fn restart(&mut self, now: Tick, number: OpNumber, actions: &mut Vec<ClientAction>) {
        let Some(mut part) = self.window.settle(number) else { return };
        let lane = self.lanes.entry(part.lane).or_default();
        // A late reply may arrive while the part is queued for a retry.
        lane.waiting.remove(&number);
        lane.answered(number);
        let id = part.lane;
        if let Some(stale) = part.stack.take().filter(|stale| *stale == self.stacks.newest())
            && self.stacks.want(StackRevision(stale.0 + 1))
        {
            self.stack_not_before = Tick(0);
        }
        part.sent = None;
        self.restarts.push_back(part);
        self.want_stack(now, actions);
        self.pump(now, id, actions);
    }

    fn on_refused(&mut self, now: Tick, number: OpNumber, known: Epoch, actions: &mut Vec<ClientAction>) {
        let lane = self.requeue(number);
        let limits = self.limits;
        self.lanes.entry(lane).or_default().refused(now, &limits);
        if self.configs.get(&lane.pg).is_none_or(|config| config.epoch < known) {
            self.want_view(now, actions);
        }
        self.pump(now, lane, actions);
    }

    fn settle(
        &mut self,
        now: Tick,
        number: OpNumber,
        result: Result<PartOutput, BlockError>,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        Some(Outcome::Settled(self.remove_part(now, number, actions)?, result))
    }

    /// Removes an answered part from the window and its lane.
    pub(super) fn remove_part(&mut self, now: Tick, number: OpNumber, actions: &mut Vec<ClientAction>) -> Option<Part> {
        let part = self.window.settle(number)?;
        if let Some(sent) = part.sent.filter(|_| part.kind == IoKind::Read) {
            self.note_read_latency(now, sent.osd, now - sent.at);
        }
        let lane = self.lanes.entry(part.lane).or_default();
        if let Some(sent) = part.sent {
            self.round_trips.entry(sent.osd).or_default().add(now - sent.at);
        } else {
            lane.waiting.remove(&number);
        }
        lane.answered(number);
        if !lane.waiting.is_empty() {
            self.pump(now, part.lane, actions);
        }
        Some(part)
    }

    /// Parks a write until the base's blocks arrive. It keeps its number, so that only one attempt takes effect (R10).
    fn wait_for_base(&mut self, now: Tick, number: OpNumber, actions: &mut Vec<ClientAction>) -> Option<Outcome> {
        let part = self.window.get_mut(number)?;
        (part.sent, part.needs_base) = (None, true);
        let id = part.lane;
        self.lanes.entry(id).or_default().answered(number);
        self.pump(now, id, actions);
        Some(Outcome::NeedsBase(number))
    }

    fn is_before_flatten(&self, part: &Part) -> bool {
        self.flattened.is_some_and(|flattened| part.stack.is_some_and(|stack| stack < flattened))
    }

    /// Restarts a reading part once after its base has gone, to query the unwritten ranges again (B3 in base.rs).
    pub(in crate::core) fn retry_without_base(&mut self, mut part: Part) -> Option<Outcome> {
        if std::mem::replace(&mut part.lost_base, true) {
            return Some(Outcome::Settled(part, Err(base_is_gone())));
        }
        (part.sent, part.stack) = (None, None);
        self.restarts.push_back(part);
        None
    }

    /// Continues a write after the read of the base's blocks has succeeded or failed.
    pub(in crate::core) fn resend(
        &mut self,
        now: Tick,
        number: OpNumber,
        base: Result<Vec<Bytes>, BlockError>,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        let part = self.window.get_mut(number)?;
        part.needs_base = false;
        match base {
            Ok(base) => {
                part.base = base;
                if let Some(cipher) = &mut self.cipher {
                    part.seal_base(cipher);
                }
                let lane = self.enqueue(number);
                self.pump(now, lane, actions);
                None
            }
            // The base is gone, so try the clone's own PG once more (B3 in base.rs).
            Err(BlockError::Fenced) if !std::mem::replace(&mut part.lost_base, true) => {
                let lane = self.enqueue(number);
                self.pump(now, lane, actions);
                None
            }
            Err(BlockError::Fenced) => self.settle(now, number, Err(base_is_gone()), actions),
            Err(error) => self.settle(now, number, Err(error), actions),
        }
    }

    fn chunk_of(&self, part: &Part) -> ChunkId {
        let layer = self.stacks.top(part.stack.unwrap_or_else(|| self.stacks.newest()));
        ChunkId { layer, index: part.chunk }
    }
}

fn base_is_gone() -> BlockError {
    BlockError::Medium { detail: "cannot read the clone's parent".to_owned() }
}
