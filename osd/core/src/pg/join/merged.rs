//! Keeps a join's list of differences right while its PG merges (J6).

use crate::bug::Bug;
use crate::pg::Pg;
use ashlar_types::{ChunkId, Version};

impl Pg {
    /// Whether the chunk is being read for a joining member, or its push has not been answered.
    pub(in crate::pg) fn is_being_pushed(&mut self, chunk: ChunkId) -> bool {
        let mut joins = self.primary().into_iter().flat_map(|primary| primary.joins.values());
        joins.any(|join| {
            join.prefetching.contains_key(&chunk) || join.is_reading(chunk) || join.sent.contains_key(&chunk)
        })
    }

    /// A merge begins while the upper chunk is at `prev`. A member that lacks the lower chunk falls behind in the upper.
    pub(in crate::pg) fn leave_joiners_out_of_merge(&mut self, upper: ChunkId, lower: ChunkId, prev: Version) {
        let joins = self.primary().into_iter().flat_map(|primary| primary.joins.values_mut());
        for join in joins.filter(|join| join.covers(upper) && !join.covers(lower)) {
            join.todo.insert(upper, prev);
        }
    }

    /// A merge has committed. A member that took no part may still have the lower chunk, which was at `at`.
    pub(in crate::pg) fn drop_merged_at_joiners(&mut self, upper: ChunkId, lower: ChunkId, at: Version) {
        let joins = self.primary().into_iter().flat_map(|primary| primary.joins.values_mut());
        for join in joins.filter(|join| join.is_pushing() && !join.covers(upper)) {
            join.todo.entry(lower).or_insert(at);
            if Bug::JoinerMissesMerge.is_planted() {
                join.todo.remove(&upper);
            }
        }
    }
}
