//! R23: a write whose primary is in the other site also goes to the members in this one, and completes on their
//! receipts and the primary's. The primary replies as usual too, so a lost copy or receipt only costs time.

use super::{Outcome, Router};
use crate::core::ClientAction;
use ashlar_types::{OpNumber, OsdId, Tick};
use ashlar_wire::{IoReply, IoRequest, IoStatus, Message, OverRequest, StagedWrite, WriteReceipt};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The last receipt of each OSD, by request.
pub(super) type Receipts = BTreeMap<OpNumber, BTreeMap<OsdId, WriteReceipt>>;

impl Router {
    /// Sends the copies of a write if all their links are up, and returns the message for the primary.
    pub(super) fn stage(&mut self, now: Tick, pg: u32, message: Message, actions: &mut Vec<ClientAction>) -> Message {
        let in_sync = self.configs.get(&pg).into_iter().flat_map(|config| &config.in_sync);
        let copies: Vec<OsdId> = in_sync.copied().filter(|osd| self.replicas.is_in_site(*osd)).collect();
        let linked = copies.iter().filter(|osd| self.open_link(now, **osd, actions)).count();
        if copies.is_empty() || linked < copies.len() {
            return message;
        }
        let (request, is_over) = match message {
            Message::IoRequest(request) => (request, false),
            Message::OverRequest(OverRequest { request, base }) if base.is_empty() => (request, true),
            other => return other,
        };
        let payload = if request.has_whole_blocks() { request.payload.clone() } else { Bytes::new() };
        let staged = |request| Message::StagedWrite(Box::new(StagedWrite { request, is_over, copies: copies.clone() }));
        let copy = staged(IoRequest { payload, ..request.clone() });
        actions.extend(copies.iter().map(|osd| ClientAction::LinkSend(*osd, copy.clone())));
        staged(request)
    }

    pub(in crate::core) fn on_receipt(
        &mut self,
        now: Tick,
        from: OsdId,
        receipt: WriteReceipt,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Outcome> {
        self.on_heard(now, from);
        while self.receipts.first_key_value().is_some_and(|(number, _)| *number < self.window.lowest()) {
            self.receipts.pop_first();
        }
        let WriteReceipt { op, version, .. } = receipt;
        if op.session != self.grant.session || !self.window.get(op.number)?.is_write() {
            return None;
        }
        let receipts = self.receipts.entry(op.number).or_default();
        receipts.insert(from, receipt);
        // A write that was rolled back gets another version when it is retried.
        let has_stored = |osd: &OsdId| receipts.get(osd).is_some_and(|receipt| receipt.version == version);
        let primary = receipts.values().find(|receipt| receipt.version == version && !receipt.awaited.is_empty())?;
        if !primary.awaited.iter().all(has_stored) {
            return None;
        }
        self.receipts.remove(&op.number);
        let reply = IoReply { op, status: IoStatus::Ok, epoch: version.epoch(), blocks: vec![], payload: Bytes::new() };
        self.on_io_reply(now, from, reply, &[], actions)
    }
}
