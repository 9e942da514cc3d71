//! Compare-and-write: a write within one block that is done if the block holds there what the client expects.
//! Q1: the block is read and compared when the write's turn has come and its blocks are taken (W2 in primary/order.rs), so nothing comes between the two.
//! Q2: who is told of a difference has read. That takes leases, as with any read (R5), and a request that is still served.
//! Q3: a client that heard of a difference must not find its write done later. It may have sent a second copy of the request over the same
//! connection, or a third; those are answered as the first one was. Copies of other epochs and on older connections count for nothing (R3, R10), and the client
//! takes a difference for an answer only if it is of the epoch in which it asked last.
//! Called by write.rs, which does a read-modify-write as for any partial block.
//! Why: docs/decisions/049-compare-and-write.md.

use super::Pg;
use super::primary::Queued;
use super::write::{ReadModifyWrite, apply_to_old_blocks};
use crate::ConnId;
use crate::bug::Bug;
use crate::env::Env;
use crate::net::Peer;
use ashlar_types::{BLOCK_BYTES, Crc};
use ashlar_wire::{IoKind, IoReply, IoRequest, IoStatus, Message};
use bytes::Bytes;

/// The range is not empty and lies within its chunk.
pub(super) fn is_in_one_block(request: &IoRequest) -> bool {
    request.offset % BLOCK_BYTES + request.len <= BLOCK_BYTES
}

/// Whether what is expected and what is written have their CRCs.
pub(super) fn halves_match(request: &IoRequest) -> bool {
    request.payload.chunks_exact(request.len as usize).map(Crc::of).eq(request.crcs.iter().copied())
}

/// Whether a block holds what a request expects; one that is absent, and empty here, reads as zeroes.
fn is_as_expected(request: &IoRequest, old: &[u8]) -> bool {
    let from = (request.offset % BLOCK_BYTES) as usize;
    let expected = &request.payload[..request.len as usize];
    match old.get(from..from + expected.len()) {
        Some(found) => found == expected,
        None => expected.iter().all(|byte| *byte == 0),
    }
}

/// Q3: answers a copy of a request whose client was told of a difference.
pub(super) fn resends_mismatch(conn: ConnId, request: &IoRequest, env: &mut Env) -> bool {
    let Some(Peer::Client(client)) = env.net.peer(conn) else { return false };
    let Some(told) = client.mismatch(request.op.number, request.epoch).cloned() else { return false };
    env.reply(conn, Message::IoReply(told));
    true
}

impl Pg {
    /// Q1: the old data is there.
    pub(super) fn compare(&mut self, rmw: ReadModifyWrite, env: &mut Env) {
        let old = rmw.old.first().map(|(_, old)| old.clone()).unwrap_or_default();
        if !is_as_expected(&rmw.queued.request, &old) {
            self.report_mismatch(rmw.queued, old, env);
        } else if Bug::ComparedTooEarly.is_planted() {
            self.write_later(rmw.queued, env);
        } else {
            self.propose(apply_to_old_blocks(rmw), env);
        }
    }

    /// Q2
    fn report_mismatch(&mut self, queued: Queued, old: Bytes, env: &mut Env) {
        let Some(queued) = self.confirm_refusal(queued, env) else { return };
        let (chunk, op) = (queued.request.chunk, queued.request.op);
        let Some(primary) = self.primary() else { return };
        let (epoch, to) = (primary.epoch, primary.ops.get(&op).map(|to| to.conn));
        let blocks = vec![(!old.is_empty()).then(|| Crc::of(&old))];
        let reply = IoReply { op, status: IoStatus::Differs, epoch, blocks, payload: old };
        let lowest = queued.request.lowest_unanswered;
        let Some(to) = to.filter(|to| env.net.remember_mismatch(*to, lowest, &reply)) else {
            return self.fail_write(chunk, op, IoStatus::Retry, env);
        };
        if let Some(primary) = self.primary() {
            primary.ops.remove(&op);
        }
        env.reply(to, Message::IoReply(reply));
        self.end_begun(chunk, op, env);
    }

    /// Plant `ComparedTooEarly`: others come between.
    fn write_later(&mut self, mut queued: Queued, env: &mut Env) {
        let (chunk, request) = (queued.request.chunk, &mut queued.request);
        request.kind = IoKind::Write;
        request.payload = request.payload.split_off(request.len as usize);
        request.crcs.remove(0);
        let op = request.op;
        let Some(primary) = self.primary() else { return };
        let ops = primary.chunks.entry(chunk).or_default();
        ops.begun.retain(|(o, _)| *o != op);
        ops.queue.push_back(queued);
        self.start_queued(chunk, env);
    }
}
