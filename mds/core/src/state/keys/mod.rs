//! Encryption keys.

pub(super) mod key_erasure;
pub(super) mod master_keys;
pub(super) mod volume_keys;

use super::format::fields::stored_fields;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    master_keys: master_keys::MasterKeys,
    erasures: key_erasure::Erasures,
}

stored_fields!(Keys {
    optional master_keys,
    optional erasures,
} except {});

impl Keys {
    pub(super) fn newest_version(&self) -> Option<u32> {
        self.master_keys.newest().map(|master| master.version)
    }
}

#[cfg(test)]
impl Keys {
    pub(super) fn insert_erasure(&mut self, erasure: ashlar_types::encryption::Erasure) {
        self.erasures.insert(erasure.stable_id(), erasure);
    }

    pub(super) fn master_keys(&self) -> &master_keys::MasterKeys {
        &self.master_keys
    }
}
