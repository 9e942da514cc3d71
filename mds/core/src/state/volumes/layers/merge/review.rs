//! What the leader has decided about merges, from sizes and times that only it knows (node/merge_review.rs).
//!
//! A member that is out of sync has to copy whatever is merged without it. So a degraded pool begins only
//! the merges that the leader allows, and its degraded PGs pause the others. An outdated decision affects only cost.

use crate::state::{ClusterState, Outcome};
use ashlar_types::view::Merge;
use ashlar_types::{LayerId, PoolId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Reviewed {
    /// The volumes that had layers to merge while their pool was degraded.
    pub(super) postponed: BTreeSet<VolumeId>,
    /// The pending merges that run in degraded PGs.
    allowed: BTreeSet<u64>,
    stalled: BTreeSet<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeReview {
    /// Postponed volumes, each with the layers that may be merged although its pool is degraded.
    pub volumes: Vec<(VolumeId, Vec<LayerId>)>,
    /// Paused merges that go on.
    pub resumed: Vec<u64>,
    /// All merges that have stalled.
    pub stalled: BTreeSet<u64>,
}

impl ClusterState {
    pub(in crate::state) fn merges_review(&mut self, review: MergeReview) -> Outcome {
        self.touch_view();
        self.volumes.reviewed.allowed.extend(review.resumed);
        self.volumes.reviewed.stalled = review.stalled;
        let mut room = self.room_for_merges();
        for (volume, layers) in review.volumes {
            let pairs = self.mergeable(volume, |from, _| layers.contains(&from));
            for (from, into) in pairs.into_iter().take(room) {
                let id = self.begin_merge(volume, from, into);
                self.volumes.reviewed.allowed.insert(id);
                room -= 1;
            }
            // Planning postpones it again if its pool is still degraded and layers are left.
            if self.volumes.reviewed.postponed.remove(&volume) {
                self.volumes.merges.waiting.insert(volume);
            }
        }
        self.plan_merges();
        self.done()
    }

    pub(super) fn forget_ended_reviews(&mut self) {
        self.volumes.reviewed.allowed.retain(|id| self.volumes.merges.pending.contains_key(id));
        self.volumes.reviewed.stalled.retain(|id| self.volumes.merges.pending.contains_key(id));
    }

    /// Whether the leader chooses the pool's merges, because a member is down, catching up or moving.
    pub(crate) fn needs_review(&self, pool: PoolId) -> bool {
        self.rules().reviews_merges()
            && self.placement.pgs().impaired_of_pool(pool).any(|pg| pg.in_sync.len() < pg.members.len())
    }

    /// The pending merges that do not run in the degraded PGs which their pool has.
    pub(crate) fn paused_merges(&self) -> impl Iterator<Item = &Merge> {
        let mut pools = BTreeMap::new();
        self.pending_merges().filter(move |merge| {
            let mut is_degraded = |pool| *pools.entry(pool).or_insert_with(|| self.needs_review(pool));
            !self.volumes.reviewed.allowed.contains(&merge.id)
                && merge.pgs.first().is_some_and(|pg| is_degraded(pg.pool))
        })
    }

    pub(crate) fn pending_merges(&self) -> impl Iterator<Item = &Merge> {
        self.volumes.merges.pending.values()
    }

    pub(crate) fn stalled_merges(&self) -> &BTreeSet<u64> {
        &self.volumes.reviewed.stalled
    }

    /// Whether volumes wait although there is room, which a pause has made.
    pub(crate) fn has_merges_to_plan(&self) -> bool {
        !self.volumes.merges.waiting.is_empty() && self.room_for_merges() > 0
    }

    /// The postponed volumes with their pools, from the one after `last` and around to that one.
    pub(crate) fn postponed_after(&self, last: VolumeId) -> impl Iterator<Item = (VolumeId, PoolId)> {
        let postponed = &self.volumes.reviewed.postponed;
        let ids = postponed.range((Bound::Excluded(last), Bound::Unbounded)).chain(postponed.range(..=last));
        ids.filter_map(|id| Some((*id, self.backings().get(id)?.pool)))
    }

    /// The layers of the volume that are newer than this one.
    pub(crate) fn layers_newer_than(&self, volume: VolumeId, layer: LayerId) -> impl Iterator<Item = LayerId> {
        let stack = self.backings().get(&volume).into_iter().flat_map(|backing| self.chain(backing.top));
        stack.take_while(move |newer| *newer > layer)
    }

    pub(in crate::state) fn merges_in_view(&self) -> Vec<Merge> {
        let flagged = |merge: &Merge| Merge {
            runs_degraded: self.volumes.reviewed.allowed.contains(&merge.id),
            is_stalled: self.volumes.reviewed.stalled.contains(&merge.id),
            ..merge.clone()
        };
        self.pending_merges().map(flagged).collect()
    }
}
