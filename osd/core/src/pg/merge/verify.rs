//! M5: a degraded PG merges only chunks that its primary has read. A member that misses a merge drops the lower chunk
//! when it returns, and that must not be the last good copy of a block (U2 in unreadable.rs).

use crate::env::Env;
use crate::pg::repair::Waiting;
use crate::pg::{Pending, Pg};
use crate::store::api::{ReadKind, ReadOutcome};
use ashlar_types::{BlockRange, ChunkId, Duration, Epoch, Tick, Version};
use std::collections::BTreeMap;

/// The chunks that are read for one batch. A scattered one takes a rotating disk seconds.
const BATCH_CHUNKS: usize = 16;
/// A damaged chunk is read again after this time, since it may have been repaired.
const RETRY_AFTER: Duration = Duration::from_millis(5000);
/// Merges that are given up leave their results behind.
const RESULTS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Good(Version),
    Damaged { retry_at: Tick },
}

#[derive(Debug, Default)]
pub(super) struct Verified {
    is_reading: bool,
    found: BTreeMap<ChunkId, Found>,
}

impl Verified {
    pub(super) fn forget(&mut self, chunk: ChunkId) {
        self.found.remove(&chunk);
    }
}

impl Pg {
    /// Returns the candidates that may be merged. There are none until all of a batch have been read.
    pub(super) fn verified(&mut self, mut candidates: Vec<ChunkId>, env: &mut Env) -> Vec<ChunkId> {
        let (pg, epoch, now) = (self.id, self.config.epoch, env.now);
        if self.config.joining().next().is_none() {
            return candidates;
        }
        // A read of data fetches or decodes the blocks that other members of an erasure-coded PG keep.
        let kind = if self.scheme.is_some() { ReadKind::Data } else { ReadKind::Verify };
        let Some(verified) = self.primary().map(|p| &mut p.merges.verified).filter(|v| !v.is_reading) else {
            return Vec::new();
        };
        candidates.truncate(BATCH_CHUNKS);
        let is_due = |chunk: &ChunkId| match verified.found.get(chunk) {
            None => true,
            Some(Found::Good(version)) => *version != env.store.versions(pg, *chunk).committed,
            Some(Found::Damaged { retry_at }) => *retry_at <= now,
        };
        if let Some(chunk) = candidates.iter().copied().find(is_due) {
            verified.is_reading = true;
            env.read(pg, chunk, BlockRange::WHOLE, kind, Pending::BeforeMerge { epoch });
            return Vec::new();
        }
        candidates.retain(|chunk| matches!(verified.found[chunk], Found::Good(_)));
        candidates
    }

    pub(in crate::pg) fn on_verified(&mut self, epoch: Epoch, outcome: &ReadOutcome, env: &mut Env) {
        let pg = self.id;
        let Some(verified) = self.primary().filter(|p| p.epoch == epoch).map(|p| &mut p.merges.verified) else {
            return;
        };
        verified.is_reading = false;
        if verified.found.len() >= RESULTS_MAX {
            verified.found.clear();
        }
        if outcome.bad.is_empty() {
            verified.found.insert(outcome.chunk, Found::Good(outcome.committed));
        } else {
            let retry_at = env.now + RETRY_AFTER;
            verified.found.insert(outcome.chunk, Found::Damaged { retry_at });
            env.wake(pg, retry_at);
            // An erasure-coded read has begun the repairs of all blocks whose index entries are intact.
            if self.scheme.is_none() || outcome.bad.iter().any(|block| outcome.state(*block).crc.is_none()) {
                self.repair_for(Waiting::Nobody, outcome, env);
            }
        }
        self.drive_merges(env);
    }
}
