//! Slows a mirror down while merges wait, so that its points do not fill the stack within minutes.

use super::{Checked, volumes_of};
use crate::state::{ClusterState, unavailable};
use ashlar_types::VolumeId;
use ashlar_types::mirror::Mirror;
use std::collections::BTreeSet;

/// Each unmerged layer beyond these adds a second between points.
const UNMERGED_LAYERS_FREE: usize = 128;

impl ClusterState {
    pub(super) fn check_merge_backlog(&self, mirror: &Mirror, at: u64) -> Checked {
        let unmerged = volumes_of(mirror).map(|volume| self.unmerged_layers(volume)).max().unwrap_or(0);
        let pause_ms = unmerged.saturating_sub(UNMERGED_LAYERS_FREE) as u64 * 1000;
        if mirror.newest().is_some_and(|newest| at.abs_diff(newest.taken_at) < pause_ms) {
            return Err(unavailable(format!(
                "mirror {} is slowed down until its deleted points are merged, which waits for placement groups; see \
                 `ashlar health`",
                mirror.name
            )));
        }
        Ok(())
    }

    fn unmerged_layers(&self, id: VolumeId) -> usize {
        let tips: BTreeSet<_> = self.tips(id).collect();
        self.chain(self.backing(id).top).filter(|layer| !tips.contains(layer)).count()
    }
}
