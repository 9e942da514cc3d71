//! What a change to a pool would move.

use crate::state::{ClusterState, Outcome};
use ashlar_types::Name;
use ashlar_types::control::PlacementChange;

impl ClusterState {
    /// Makes the change in a copy, so that the plan has the same checks and the same planner as the change itself.
    /// The copy has no volumes, which may be many and have no part in placement.
    pub(in crate::state) fn pool_plan(&self, name: &Name, change: &PlacementChange) -> Outcome {
        self.pool_for_volume(Some(name))?;
        let mut copy = ClusterState {
            applied: self.applied,
            view_revision: self.view_revision,
            next: self.next.clone(),
            osds: self.osds.clone(),
            places: self.places.clone(),
            pools: self.pools.clone(),
            pgs: self.pgs.clone(),
            codings: self.codings.clone(),
            splits: self.splits.clone(),
            recovery: self.recovery.clone(),
            complete: self.complete.clone(),
            operations: self.operations.clone(),
            sites: self.sites.clone(),
            ..ClusterState::at_level(self.cluster, self.level)
        };
        copy.census.slices.clone_from(&self.census.slices);
        for request in change.requests(name) {
            copy.apply_request(request)?;
        }
        copy.move_plan(&[])
    }
}
