//! Finds the chunks in which a joining member differs from its primary, one page in each turn.
//!
//! J7: writes go on meanwhile, without the member. The last turn therefore compares again every chunk that has had an
//!     undecided write since the first, which gives the result of comparing all chunks at that moment.

use super::Stage;
use crate::env::Env;
use crate::pg::Pg;
use ashlar_types::{ChunkId, Duration, OsdId, PgId, Version};
use ashlar_wire::WriteMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

const REST: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Comparison {
    theirs: BTreeMap<ChunkId, Version>,
    /// The last chunk that was compared.
    after: Option<ChunkId>,
    /// With the member's versions.
    differing: BTreeMap<ChunkId, Version>,
    written: BTreeSet<ChunkId>,
}

impl Comparison {
    pub(super) fn on_write(&mut self, write: &WriteMeta) {
        self.written.insert(write.chunk);
        self.written.extend(write.merged_chunk());
    }

    /// Compares the next page, and returns whether it was the last.
    fn advance(&mut self, pg: PgId, env: &Env) -> bool {
        let limit = env.config.scan_page;
        let own = env.store.chunks(pg, self.after, limit).into_iter().map(|(chunk, _)| chunk);
        let theirs = self.theirs.range((self.after.map_or(Unbounded, Excluded), Unbounded)).take(limit);
        let page: BTreeSet<ChunkId> = own.chain(theirs.map(|(chunk, _)| *chunk)).collect();
        let is_last = page.len() < limit;
        for chunk in page.into_iter().take(limit) {
            self.compare(pg, chunk, env);
            self.after = Some(chunk);
        }
        if is_last {
            std::mem::take(&mut self.written).into_iter().for_each(|chunk| self.compare(pg, chunk, env));
        }
        is_last
    }

    fn compare(&mut self, pg: PgId, chunk: ChunkId, env: &Env) {
        let theirs = self.theirs.get(&chunk).copied().unwrap_or(Version::NONE);
        // J4
        let is_merging = || env.store.prepared_of(pg, chunk).any(|prepared| prepared.write.change.is_merge());
        if theirs != env.store.versions(pg, chunk).newest || is_merging() {
            self.differing.insert(chunk, theirs);
        } else {
            self.differing.remove(&chunk);
        }
    }
}

impl Pg {
    /// The member has listed all of its chunks.
    pub(super) fn begin_comparison(&mut self, member: OsdId, theirs: BTreeMap<ChunkId, Version>) {
        let primary = self.primary().expect("only a primary has joins");
        let mut comparison = Comparison { theirs, ..Comparison::default() };
        primary.chunks.values().flat_map(|ops| &ops.chain).for_each(|in_flight| comparison.on_write(&in_flight.write));
        primary.joins.get_mut(&member).expect("the member is joining").stage = Stage::Comparing(comparison);
    }

    pub(super) fn drive_comparison(&mut self, member: OsdId, env: &mut Env) {
        let pg = self.id;
        let Some(primary) = self.primary() else { return };
        let Some(join) = primary.joins.get_mut(&member) else { return };
        let Stage::Comparing(comparison) = &mut join.stage else { return };
        join.heard = env.now;
        // All PGs share one pace, because a returning member joins them all at once.
        if comparison.after.is_some() && env.now < env.next_join_at {
            return env.wake(pg, env.next_join_at);
        }
        if !comparison.advance(pg, env) {
            env.next_join_at = env.next_join_at.max(env.now + REST);
            return env.wake(pg, env.next_join_at);
        }
        join.todo = std::mem::take(&mut comparison.differing);
        // J6. The store does not show a merge that still waits for its index pages.
        for (upper, prev) in primary.merges.in_flight() {
            join.todo.entry(upper).or_insert(prev);
        }
        join.stage = Stage::Pushing;
    }
}
