//! R23: a write whose primary is in the other site also goes to the members in this one, and completes on their
//! receipts and the primary's. The primary replies as usual too, so a lost copy or receipt only costs time.

use super::{Outcome, Router};
use crate::core::ClientAction;
use crate::core::link::Copies;
use ashlar_types::{Duration, OpNumber, OsdId, Tick};
use ashlar_wire::{IoReply, IoRequest, IoStatus, Message, OverRequest, Probe, StagedWrite, WriteReceipt};
use bytes::Bytes;
use std::collections::BTreeMap;

/// How long a receipt may take, and then a probe. Writes complete without their copies, so nothing else keeps those
/// from piling up in front of a slow or broken path.
const COPY_TIMEOUT: Duration = Duration::from_millis(100);

/// The last receipt of each OSD, by request.
pub(super) type Receipts = BTreeMap<OpNumber, BTreeMap<OsdId, WriteReceipt>>;

impl Router {
    /// Sends the copies of a write if all their links keep up, and returns the message for the primary.
    pub(super) fn stage(&mut self, now: Tick, pg: u32, message: Message, actions: &mut Vec<ClientAction>) -> Message {
        let in_sync = self.configs.get(&pg).into_iter().flat_map(|config| &config.in_sync);
        let copies: Vec<OsdId> = in_sync.copied().filter(|osd| self.replicas.is_in_site(*osd)).collect();
        let linked = copies.iter().filter(|osd| self.open_link(now, **osd, actions)).count();
        let is_stalled =
            |osd: &OsdId| matches!(self.links[osd].copies, Copies::AwaitProbe { since } if since + COPY_TIMEOUT <= now);
        if copies.is_empty() || linked < copies.len() || copies.iter().any(is_stalled) {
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
        for osd in &copies {
            actions.push(ClientAction::LinkSend(*osd, copy.clone()));
            self.watch_copy(now, *osd, request.op.number, actions);
        }
        staged(request)
    }

    fn watch_copy(&mut self, now: Tick, osd: OsdId, number: OpNumber, actions: &mut Vec<ClientAction>) {
        let copies = &mut self.links.get_mut(&osd).expect("the link is up").copies;
        match *copies {
            Copies::Arrived => *copies = Copies::AwaitReceipt { number, since: now },
            Copies::AwaitReceipt { since, .. } if since + COPY_TIMEOUT <= now => {
                *copies = Copies::AwaitProbe { since: now };
                actions.push(ClientAction::LinkSend(osd, Message::Probe(Probe { padding: Vec::new() })));
            }
            Copies::AwaitReceipt { .. } | Copies::AwaitProbe { .. } => {}
        }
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
        if let Some(link) = self.links.get_mut(&from)
            && matches!(link.copies, Copies::AwaitReceipt { number, .. } if number == op.number)
        {
            link.copies = Copies::Arrived;
        }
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
