//! Encryption keys.

pub(super) mod key_erasure;
pub(super) mod master_keys;
pub(super) mod volume_keys;
