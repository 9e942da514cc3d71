//! What a change to a pool would move.

use crate::state::placement::Placement;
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
            placement: Placement {
                osds: self.placement.osds.clone(),
                places: self.placement.places.clone(),
                pools: self.placement.pools.clone(),
                pgs: self.placement.pgs.clone(),
                codings: self.placement.codings.clone(),
                splits: self.placement.splits.clone(),
                recovery: self.placement.recovery.clone(),
                complete: self.placement.complete.clone(),
                operations: self.placement.operations.clone(),
                sites: self.placement.sites.clone(),
                ..Placement::default()
            },
            volumes: self.volumes.only_slices(),
            ..ClusterState::at_level(self.cluster, self.level)
        };
        for request in change.requests(name) {
            copy.apply_request(request)?;
        }
        copy.move_plan(&[])
    }
}
