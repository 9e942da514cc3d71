//! Erasure by key (docs/guide/encryption.md#erasure-by-key). A deleted key is still in old log entries and in metadata
//! backups, so its erasure is complete only when every master key that can have wrapped it is destroyed.

use crate::state::ClusterState;
use crate::state::volumes::backing::Backing;
use ashlar_types::encryption::{Erasure, ErasureState};
use ashlar_types::{Name, StableId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

const ERASURES_MAX: usize = 10_000;

/// One record for each volume, by its stable id. Its state is always `Pending`, and is evaluated when it is read.
pub(in crate::state) type Erasures = BTreeMap<StableId, Erasure>;

impl ClusterState {
    /// Remembers that a peer may still hold the volume's data, under a key of its own.
    pub(in crate::state) fn note_replica(&mut self, volume: VolumeId, peer: &Name) {
        if let Some(key) = self.volumes.key_mut(volume) {
            key.peers.insert(peer.clone());
        }
    }

    /// Call this just before the volume's record is removed.
    pub(in crate::state) fn erase_key(&mut self, volume: VolumeId) {
        // A rewrap that is still in the log may have used a newer version than the stored key has.
        let newest = self.keys.master_keys.newest().map(|master| master.version);
        let erasure = newest.and_then(|newest| self.erasure_of(self.backing(volume), ErasureState::Pending(newest)));
        self.set_key(volume, None);
        let Some(erasure) = erasure else { return };
        self.keys.erasures.insert(erasure.stable_id(), erasure);
        if self.keys.erasures.len() > ERASURES_MAX {
            // Versions are destroyed in order, so a complete erasure goes before a pending one whatever their dates.
            let age = |erasure: &&Erasure| match erasure.state {
                ErasureState::Pending(version) if self.rules().forgets_complete_erasures_first() => {
                    (version, erasure.at)
                }
                _ => (0, erasure.at),
            };
            let oldest = self.keys.erasures.values().min_by_key(age).map(|erasure| erasure.stable_id());
            oldest.and_then(|id| self.keys.erasures.remove(&id));
        }
    }

    /// `None` unless the volume has a stored key.
    fn erasure_of(&self, backing: &Backing, state: ErasureState) -> Option<Erasure> {
        let key = backing.key.as_ref().filter(|key| key.wrapped.is_some())?;
        let description = self.describe(backing);
        let (id, identity) = key.moved.unwrap_or((StableId::of_first(backing.id), self.identity_of(description)));
        let earlier = self.keys.erasures.get(&id).into_iter().flat_map(|erasure| &erasure.peers);
        let peers = earlier.chain(&key.peers).cloned().collect();
        let (name, at) = (description.name.clone(), self.access.newest_audit_time());
        Some(Erasure { first_id: id.first_backing(), identity, name, at, is_deleted: true, state, peers })
    }

    pub(in crate::state) fn erasure_list(&self) -> Vec<Erasure> {
        let mut all = self.keys.erasures.clone();
        let mut living = BTreeSet::new();
        let newest = self.keys.master_keys.newest().map_or(0, |master| master.version);
        // A plain volume has a record too, if its encryption was cancelled.
        for (backing, _, volume) in self.volumes.table().iter() {
            if let Some(volume) = volume {
                living.extend((backing.key.is_some() || !volume.formers.is_empty()).then_some(volume.stable_id));
                continue;
            }
            let Some(mut kept) = self.erasure_of(backing, ErasureState::Pending(newest)) else { continue };
            // A volume that is moving stands on its former self.
            let clones = backing
                .clones
                .values()
                .flatten()
                .filter(|clone| self.describe(self.backing(**clone)).stable_id != kept.stable_id());
            if let clones @ 1.. = clones.count() as u64 {
                kept.state = ErasureState::KeptForClones(clones);
                all.insert(kept.stable_id(), kept);
            } else if backing.replaces().is_none()
                && !all.get(&kept.stable_id()).is_some_and(|it| matches!(it.state, ErasureState::KeptForClones(_)))
            {
                // This key is still stored, so the erasure of an earlier one must not pass for the volume's.
                all.insert(kept.stable_id(), kept);
            }
        }
        for erasure in all.values_mut() {
            erasure.is_deleted = !living.contains(&erasure.stable_id());
            if matches!(erasure.state, ErasureState::Pending(version) if self.keys.master_keys.are_destroyed(version)) {
                erasure.state = ErasureState::Complete;
            }
        }
        all.into_values().collect()
    }
}
