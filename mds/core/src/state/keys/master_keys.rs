//! The versions of the master key (docs/internals/encryption.md#the-master-key). The state knows where each one is kept,
//! and never the key itself.
//!
//! Versions are destroyed oldest first, and only when they wrap no key. The newest one is never destroyed.

use super::volume_keys::{LOST, PENDING};
use crate::state::{ClusterState, Outcome, check_text, invalid, limit, not_found, unavailable, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::encryption::{KeyStatus, KeyStore, MasterKey, MasterKeyState};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Each node tests every version that is not destroyed, again and again.
const VERSIONS_MAX: usize = 100;
/// A node that returns with an old key file is still told to remove these.
const DESTROYED_KEPT: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct MasterKeys {
    /// Oldest first.
    versions: VecDeque<MasterKey>,
    pub(in crate::state) rewrapped_at: Option<u64>,
}

impl MasterKeys {
    pub(in crate::state) fn newest(&self) -> Option<&MasterKey> {
        self.versions.back()
    }

    pub(in crate::state) fn get(&self, version: u32) -> Option<&MasterKey> {
        self.versions.iter().find(|master| master.version == version)
    }

    fn get_mut(&mut self, version: u32) -> Result<&mut MasterKey, ControlError> {
        let found = self.versions.iter_mut().find(|master| master.version == version);
        found.ok_or_else(|| not_found("master key version", version))
    }

    pub(in crate::state) fn is_live(&self, version: u32) -> bool {
        self.get(version).is_some_and(|master| master.state == MasterKeyState::Live)
    }

    /// Whether this version and all older ones are destroyed.
    pub(super) fn are_destroyed(&self, version: u32) -> bool {
        self.versions.iter().all(|master| master.version > version || master.state == MasterKeyState::Destroyed)
    }
}

impl ClusterState {
    /// Oldest first.
    pub fn master_keys(&self) -> impl Iterator<Item = &MasterKey> {
        self.keys.master_keys.versions.iter()
    }

    pub(super) fn check_rotation(&self) -> Result<(), ControlError> {
        if self.master_keys().filter(|master| master.state != MasterKeyState::Destroyed).count() >= VERSIONS_MAX {
            return Err(limit(format!(
                "the master key has {VERSIONS_MAX} versions, which is the limit; run `ashlar key destroy` for old ones"
            )));
        }
        Ok(())
    }

    pub(super) fn master_key_add(&mut self, master: MasterKey) -> Outcome {
        self.check_rotation()?;
        check_text("the master key's name", &master.name, false)?;
        if master.version != self.keys.master_keys.newest().map_or(1, |newest| newest.version + 1) {
            return Err(unavailable("the master key has just been rotated by another request"));
        }
        self.keys.master_keys.versions.push_back(master);
        self.done()
    }

    pub(super) fn master_key_relocate(&mut self, version: u32, store: KeyStore) -> Outcome {
        let master = self.keys.master_keys.get_mut(version)?;
        if std::mem::discriminant(&master.store) != std::mem::discriminant(&store) {
            return Err(invalid(format!(
                "version {version} of the master key is in {}; use `ashlar key rotate` to change to {store}",
                master.store
            )));
        }
        master.store = store;
        self.done()
    }

    pub(super) fn master_key_backed_up(&mut self, names: &[String]) -> Outcome {
        for master in self.keys.master_keys.versions.iter_mut().filter(|master| names.contains(&master.name)) {
            master.is_backed_up = true;
        }
        self.done()
    }

    pub(super) fn master_key_destroy(&mut self, version: u32, needs_backups: bool) -> Outcome {
        self.keys.master_keys.get_mut(version)?;
        let refusal = format!("cannot destroy version {version} of the master key");
        if self.keys.master_keys.newest().is_some_and(|newest| newest.version == version) {
            return Err(wrong_state(format!("{refusal}: it is the newest; run `ashlar key rotate` first")));
        }
        let older = self.master_keys().filter(|master| master.version <= version);
        if let Some((_, name, _)) = older.flat_map(|master| self.keys_of_version(master.version)).next() {
            return Err(wrong_state(format!(
                "{refusal}: the key of volume {name} has not been rewrapped yet; see `ashlar key status`"
            )));
        }
        let is_begun = self.master_keys().all(|it| it.version > version || it.state != MasterKeyState::Live);
        if needs_backups && !is_begun {
            self.key_status().check_backups(self.has_backup_beyond(version)).map_err(wrong_state)?;
        }
        for master in self.keys.master_keys.versions.iter_mut().filter(|master| master.version <= version) {
            if master.state == MasterKeyState::Live {
                master.state = MasterKeyState::Destroying;
            }
        }
        self.done()
    }

    pub(super) fn master_key_destroyed(&mut self, version: u32) -> Outcome {
        let master = self.keys.master_keys.get_mut(version)?;
        if master.state == MasterKeyState::Live {
            return Err(wrong_state(format!("version {version} of the master key is not being destroyed")));
        }
        master.state = MasterKeyState::Destroyed;
        let versions = &mut self.keys.master_keys.versions;
        let destroyed = versions.iter().take_while(|master| master.state == MasterKeyState::Destroyed).count();
        versions.drain(..destroyed.saturating_sub(DESTROYED_KEPT));
        self.done()
    }

    /// The daemon destroys the key. The log orders that after every rotation, and puts it into the audit trail.
    pub(super) fn forgotten_key_destroy(&self, name: &str) -> Outcome {
        check_text("the master key's name", name, false)?;
        self.key_status().check_none_lost().map_err(wrong_state)?;
        match self.master_keys().find(|master| master.name == name) {
            Some(master) => Err(wrong_state(format!(
                "{name} is not a forgotten key, but version {} of the master key",
                master.version
            ))),
            None => self.done(),
        }
    }

    pub(super) fn key_status(&self) -> KeyStatus {
        let keys = &self.volumes.census().keys;
        let pools = self.placement.pools().values().map(|pool| &pool.value).filter(|pool| pool.encrypts);
        KeyStatus {
            versions: self.master_keys().map(|master| (master.clone(), keys.count(master.version))).collect(),
            pending: keys.count(PENDING),
            lost: keys.of(LOST).map(|volume| self.describe(self.backing(volume)).name.clone()).collect(),
            pools: pools.map(|pool| pool.info.name.clone()).collect(),
            rewrapped_at: self.keys.master_keys.rewrapped_at,
            ..KeyStatus::default()
        }
    }
}
