//! Ordering of admitted requests. A request waits in its chunk's queue while another overlaps it, or while the chunk
//! holds writes back.
//!
//! W2: requests to one chunk whose blocks overlap take effect in the order of their admission.

use super::{ChunkOps, Queued};
use crate::env::Env;
use crate::pg::Pg;
use ashlar_types::ChunkId;
use std::collections::VecDeque;

impl Pg {
    /// W2: starts a new request at once if nothing waits in its chunk or overlaps it, and queues it otherwise.
    #[inline]
    pub(super) fn start_or_queue(&mut self, queued: Queued, env: &mut Env) {
        let (chunk, is_write) = (queued.request.chunk, queued.is_write());
        let may_be_throttled = is_write && self.scheme.is_some();
        let primary = self.expect_primary();
        let is_in_the_way =
            |ops: &ChunkOps| !ops.queue.is_empty() || ops.holds_writes() || ops.is_busy(queued.range, is_write);
        if may_be_throttled || primary.chunks.get(&chunk).is_some_and(is_in_the_way) {
            primary.chunks.entry(chunk).or_default().queue.push_back(queued);
            self.start_queued(chunk, env);
        } else if is_write {
            primary.chunks.entry(chunk).or_default().begun.push((queued.request.op, queued.range));
            self.begin_write(queued, env);
        } else {
            self.begin_read(queued, env);
        }
    }

    /// W2: starts every queued request of a chunk that no earlier request blocks.
    pub(in crate::pg) fn start_queued(&mut self, chunk: ChunkId, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        primary.to_start.push(chunk);
        if std::mem::replace(&mut primary.is_starting, true) {
            return;
        }
        while let Some(chunk) = self.primary().and_then(|p| p.to_start.pop()) {
            self.start_chunk(chunk, env);
        }
        if let Some(primary) = self.primary() {
            primary.is_starting = false;
        }
    }

    fn start_chunk(&mut self, chunk: ChunkId, env: &mut Env) {
        // Below `min_size` nothing is destaged, so a write that waited for room would hold up reads for good.
        let code = self.scheme.as_ref().filter(|_| self.has_min_size(false)).map(|scheme| scheme.code());
        let Some(primary) = self.primary() else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        if ops.queue.is_empty() && !ops.holds_writes() {
            if ops.is_idle() {
                primary.chunks.remove(&chunk);
            }
            return;
        }
        let mut blocked: VecDeque<Queued> = VecDeque::new();
        let mut ready = Vec::new();
        for queued in std::mem::take(&mut ops.queue) {
            let is_behind =
                blocked.iter().any(|k| k.range.overlaps(queued.range) && (k.is_write() || queued.is_write()));
            let mut is_throttled = |code| primary.destage.throttles(&queued, code, env.overlay_blocks_max, env.now);
            let is_held = queued.is_write() && (ops.holds_writes() || code.is_some_and(&mut is_throttled));
            if is_behind || is_held || ops.is_busy(queued.range, queued.is_write()) {
                blocked.push_back(queued);
                continue;
            }
            if queued.is_write() {
                ops.begun.push((queued.request.op, queued.range));
            }
            ready.push(queued);
        }
        ops.queue = blocked;
        for queued in ready {
            if queued.is_write() {
                self.begin_write(queued, env);
            } else {
                self.begin_read(queued, env);
            }
        }
        if self.primary().and_then(|p| p.chunks.get(&chunk)).is_some_and(|ops| ops.is_held_for_merge) {
            self.begin_held_merge(env);
        }
        if self.primary().and_then(|p| p.chunks.get(&chunk)).is_some_and(|ops| ops.is_held_for_destage) {
            self.resume_destage(env);
        }
        self.forget_idle_chunk(chunk);
    }

    pub(in crate::pg) fn forget_idle_chunk(&mut self, chunk: ChunkId) {
        if let Some(primary) = self.primary()
            && primary.chunks.get(&chunk).is_some_and(ChunkOps::is_idle)
        {
            primary.chunks.remove(&chunk);
        }
    }
}
