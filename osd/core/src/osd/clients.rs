//! Dispatches client requests to their PGs, either at once or in their volume's turn (shares.rs).

use super::Osd;
use crate::net::Peer;
use crate::perf::Job;
use crate::pg::Form;
use crate::{Action, ConnId};
use ashlar_types::{CHUNK_BYTES, Epoch};
use ashlar_wire::{IoKind, IoRequest, IoStatus, Message};

/// Smaller requests are latency-sensitive: waiting behind a large request delays them noticeably.
const SMALL_BYTES: u32 = 256 << 10;

impl Osd {
    pub(super) fn on_io_request(&mut self, conn: ConnId, request: IoRequest, form: Form) {
        if self.shares.is_unused() {
            return self.serve(conn, request, form);
        }
        // Use the capability's volume. The request is not checked yet, and could name another client's volume.
        let Some(Peer::Client(client)) = self.env.net.peer(conn) else { return };
        let (volume, id) = (client.hello.volume, (conn, request.op));
        let payload = u32::try_from(request.payload.len()).unwrap_or(u32::MAX);
        let bytes = if request.kind == IoKind::Read { request.len.min(CHUNK_BYTES).max(payload) } else { payload };
        if let Some((conn, request, form)) = self.shares.offer(self.env.now, volume, id, bytes, (conn, request, form)) {
            self.serve(conn, request, form);
        }
    }

    pub(super) fn serve_by_shares(&mut self) {
        self.shares.forget_closed(|conn| self.env.net.peer(conn).is_some());
        while let Some((conn, request, form)) = self.shares.take(self.env.now) {
            match self.env.net.peer(conn) {
                Some(_) => self.serve(conn, request, form),
                // N1 in net.rs: the request is lost with its connection, and gets no reply.
                None => self.shares.on_replied((conn, request.op)),
            }
        }
    }

    /// Serves the volume's waiting requests. A connection keeps few stacks, so a new one may evict one that they name.
    pub(super) fn serve_before_stack(&mut self, conn: ConnId) {
        let Some(Peer::Client(client)) = self.env.net.peer(conn) else { return };
        let volume = client.hello.volume;
        while let Some((conn, request, form)) = self.shares.take_early(volume) {
            self.serve(conn, request, form);
        }
    }

    /// Notifies the scheduler of the requests that the PGs have replied to.
    pub(super) fn note_replies(&mut self) {
        if !self.shares.is_serving() {
            return;
        }
        for action in &self.env.actions {
            match action {
                Action::Send(conn, Message::IoReply(reply)) => self.shares.on_replied((*conn, reply.op)),
                Action::Send(conn, Message::OverReply(over)) => self.shares.on_replied((*conn, over.reply.op)),
                Action::Send(conn, Message::LayersReply(reply)) => self.shares.on_replied((*conn, reply.op)),
                _ => {}
            }
        }
    }

    fn serve(&mut self, conn: ConnId, request: IoRequest, form: Form) {
        let is_small = request.len < SMALL_BYTES && request.kind != IoKind::Fill && !matches!(form, Form::Layers);
        self.env.on_client_request(is_small);
        self.env.perf.on_request(if request.kind.is_write() { Job::Write } else { Job::Read }, self.env.now);
        match self.pgs.get_mut(&request.pg) {
            Some(pg) => pg.on_request(conn, request, form, &mut self.env),
            None => {
                let refusal = crate::pg::refusal(request.op, IoStatus::WrongEpoch, Epoch(0));
                self.env.reply(conn, refusal);
            }
        }
    }
}
