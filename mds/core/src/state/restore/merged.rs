//! Finds the chunks that a merge has dropped at some members and not at others. A member that lacks one is ahead.

use crate::state::ClusterState;
use ashlar_types::survey::PgSurvey;
use ashlar_types::{ChunkId, OsdId, Version};
use std::collections::BTreeSet;

impl ClusterState {
    /// `is_complete`: every disk was surveyed and is current, so an in-sync member is among those with the newest promise.
    pub(super) fn merged_chunks(&self, copies: &[(OsdId, &PgSurvey)], is_complete: bool) -> BTreeSet<ChunkId> {
        let copies = || copies.iter().map(|(_, copy)| *copy);
        // A later epoch may have rolled the merge back.
        let is_committed = |(upper, merge): &(ChunkId, Version)| {
            copies().filter_map(|copy| copy.committed.get(upper)).any(|at| at.epoch() == merge.epoch() && at >= merge)
        };
        let prepared = copies().flat_map(|copy| &copy.merging);
        let mut merged: BTreeSet<_> =
            prepared.filter(|(_, write)| is_committed(write)).map(|(lower, _)| *lower).collect();
        if !is_complete {
            return merged;
        }
        // A member may also have failed before it prepared the merge.
        let promised = copies().map(|copy| copy.promised).max();
        let (current, stale): (Vec<_>, Vec<_>) = copies().partition(|copy| Some(copy.promised) == promised);
        let held: BTreeSet<ChunkId> = current.iter().flat_map(|copy| copy.committed.keys().copied()).collect();
        let below = |upper: &ChunkId| Some(ChunkId { layer: self.layers.get(&upper.layer)?.parent?, ..*upper });
        let lowers = held.iter().filter_map(below).filter(|lower| !held.contains(lower));
        merged.extend(lowers.filter(|lower| stale.iter().any(|copy| copy.committed.contains_key(lower))));
        merged
    }
}
