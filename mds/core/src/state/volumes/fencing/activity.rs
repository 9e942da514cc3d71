//! Remembers when a volume's holder last went away, because its requests go with it
//! (docs/internals/control-plane.md#volume-activity).

use crate::state::ClusterState;
use ashlar_types::monitoring::ActivityStatus;
use ashlar_types::{Revision, VolumeId};

impl ClusterState {
    pub(in crate::state) fn note_release(&mut self, volume: VolumeId) {
        if self.rules().records_releases() {
            self.volume_mut(volume).released = Revision(self.applied);
        }
    }

    /// Without the gateways' reports, which only the leader has.
    pub fn activity(&self) -> ActivityStatus {
        let released = self.volumes.table.iter().map(|(backing, description, _)| (backing.id, description.released));
        ActivityStatus {
            revision: Revision(self.applied),
            next_volume: VolumeId(self.next.volume),
            released: released.filter(|(_, at)| *at != Revision(0)).collect(),
            gateways: self.volumes.gateways.keys().map(|name| (name.clone(), None)).collect(),
        }
    }
}
