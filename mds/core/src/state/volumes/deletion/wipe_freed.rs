//! Volumes that wipe as they free (docs/decisions/036-secure-delete.md): the view names their layers, and every OSD overwrites what those give up.
//! W1: what wipes is a volume that exists, deleted ones that are kept for their clones too. W2: the view names each layer of it, and says from which layer on
//! it says nothing; so it is told with every layer that is made once there was such a volume. W3: `sweep` rises when a volume that is
//! there becomes one, since what it gave up before, or gives up before every OSD has heard of it, may lie anywhere; and with the first of all.
//! A clone is its own volume and wipes what its own layers give up; it begins as what it was cloned from.

use crate::state::{ClusterState, Outcome, invalid};
use ashlar_types::control::ControlReply;
use ashlar_types::wipe::FreedWipes;
use ashlar_types::{IdSet, LayerId, Name, Revision, VolumeId};
use serde::{Deserialize, Serialize};

/// In one request: its answer tells of each.
const VOLUMES_PER_REQUEST_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Sweeps {
    sweep: u64,
    /// The view that tells of it first.
    sweep_since: Revision,
    /// When the view's part last changed.
    modified: Revision,
}

impl ClusterState {
    pub(in crate::state) fn wipes_freed(&self, volume: VolumeId) -> bool {
        self.backings().get(&volume).is_some_and(|backing| backing.wipe_freed)
    }

    /// Returns whether the setting has changed.
    pub(in crate::state) fn set_wipe_freed(&mut self, volume: VolumeId, on: bool) -> bool {
        self.backing_mut(volume).wipe_freed = on;
        if on { self.volumes.census.wiping.insert(volume) } else { self.volumes.census.wiping.remove(&volume) }
    }

    pub(in crate::state) fn volume_set_wipe_freed(&mut self, names: &[Name], on: bool) -> Outcome {
        if names.is_empty() || names.len() > VOLUMES_PER_REQUEST_MAX {
            let most =
                format!("a request can change the wiping of freed blocks for 1 to {VOLUMES_PER_REQUEST_MAX} volumes");
            return Err(invalid(format!("{most}, not {}", names.len())));
        }
        let volumes = names.iter().map(|name| Ok(self.open_volume(name)?.id())).collect::<Result<Vec<_>, _>>()?;
        // What a volume still has in the pool that it left is freed later.
        let formers = volumes.iter().flat_map(|volume| self.formers(*volume)).map(|(former, _)| former);
        let all: Vec<VolumeId> = formers.filter(|id| self.backings().contains_key(id)).chain(volumes.clone()).collect();
        let is_news = all.iter().any(|volume| self.wipes_freed(*volume) != on);
        // W3
        for volume in &all {
            self.set_wipe_freed(*volume, on);
            self.publish_mirror_settings(*volume);
        }
        if is_news {
            self.touch_wiping();
        }
        if is_news && on {
            self.begin_sweep();
        }
        Ok(ControlReply::Volumes(volumes.iter().map(|volume| self.volume_info(&self.volumes.table[volume])).collect()))
    }

    /// It was just made: nobody has written to it.
    pub(in crate::state) fn wipe_from_the_start(&mut self, volume: VolumeId) {
        self.set_wipe_freed(volume, true);
        self.touch_wiping();
        if self.volumes.wiping.sweep == 0 {
            self.begin_sweep();
        }
    }

    /// W3. Of the view that was just touched.
    fn begin_sweep(&mut self) {
        self.volumes.wiping.sweep += 1;
        self.volumes.wiping.sweep_since = self.volumes.wiping.modified;
    }

    /// Whether an OSD that knows this view has heard that it has to look at all that is free. Before that it says that nothing waits to be wiped.
    pub(crate) fn has_heard_of_sweep(&self, view: Revision) -> bool {
        view >= self.volumes.wiping.sweep_since
    }

    /// A clone was made.
    pub(in crate::state) fn inherit_wipe_freed(&mut self, clone: VolumeId, from: VolumeId) {
        if self.wipes_freed(from) {
            self.set_wipe_freed(clone, true);
            self.touch_wiping();
        }
    }

    /// It is gone.
    pub(in crate::state) fn forget_wipe_freed(&mut self, volume: VolumeId) {
        if self.set_wipe_freed(volume, false) {
            self.touch_wiping();
        }
    }

    /// W2
    pub(in crate::state) fn layer_made(&mut self) {
        if self.volumes.wiping.sweep > 0 {
            self.touch_wiping();
        }
    }

    /// W2: the volume has lost layers, or has another backing.
    pub(in crate::state) fn announce_wiping(&mut self, volume: VolumeId) {
        if self.wipes_freed(volume) {
            self.touch_wiping();
        }
    }

    fn touch_wiping(&mut self) {
        self.volumes.wiping.modified = self.touch_view();
    }

    /// W2
    pub(in crate::state) fn wipe_freed_since(&self, revision: Revision) -> Option<FreedWipes> {
        let Sweeps { sweep, modified, .. } = &self.volumes.wiping;
        (*modified > revision).then(|| {
            let mut layers = IdSet::default();
            for (layer, _) in
                self.volumes.layers.iter().filter(|(_, record)| self.volumes.census.wiping.contains(&record.volume))
            {
                layers.insert(*layer, *layer);
            }
            FreedWipes { layers, known_below: LayerId(self.next.layer), sweep: *sweep }
        })
    }

    pub(in crate::state) fn assert_wipe_freed(&self) {
        assert!(
            self.volumes.census.wiping.is_empty() || self.volumes.wiping.sweep > 0,
            "W3: there are volumes that wipe"
        );
    }
}
