//! The random identities of volumes (docs/internals/control-plane.md#identities). The state machine cannot draw random
//! numbers, so it derives the identities from seeds that the leader puts into the log.

use super::volume::Description;
use crate::state::{ClusterState, mix};
use ashlar_types::{StableId, VolumeId, VolumeIdentity};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Seeds {
    /// For the volumes that existed before the cluster had a seed. It never changes.
    first: u64,
    /// For new volumes.
    current: u64,
}

impl ClusterState {
    pub(in crate::state) fn reseed(&mut self, seed: u64) {
        if self.rules().has_identities() {
            self.volumes.seeds =
                Some(Seeds { first: self.volumes.seeds.map_or(seed, |seeds| seeds.first), current: seed });
        }
    }

    /// Gives the existing volumes their identities when the level is raised. Without an era, the next one does that.
    pub(in crate::state) fn seed_from_era(&mut self) {
        if let Some(era) = self.history.eras.last().copied() {
            self.reseed(era.id ^ mix(self.applied));
        }
    }

    pub(super) fn new_identity(&self, id: VolumeId) -> Option<NonZeroU64> {
        Some(derive(self.volumes.seeds?.current, StableId::of_first(id)))
    }

    pub(in crate::state) fn identity_of(&self, volume: &Description) -> Option<VolumeIdentity> {
        let identity = volume.identity.or_else(|| Some(derive(self.volumes.seeds?.first, volume.stable_id)))?;
        Some(VolumeIdentity(identity.get()))
    }
}

fn derive(seed: u64, id: StableId) -> NonZeroU64 {
    NonZeroU64::new(mix(seed ^ mix(id.0))).unwrap_or(NonZeroU64::MIN)
}
