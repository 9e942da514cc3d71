//! Orders metadata backups and rotations for `key destroy`, which needs a backup from after the last rewrap. A backup is
//! not recorded if keys were rewrapped while it was taken, because the leader would take a later reading for it.

use ashlar_types::encryption::KeyStatus;

/// Changes with every rewrap. The time alone would miss those within the same second.
#[derive(Debug, PartialEq, Eq)]
pub struct Rewraps {
    last_at: Option<u64>,
    keys_left: u64,
}

impl From<KeyStatus> for Rewraps {
    fn from(status: KeyStatus) -> Rewraps {
        let keys_left = status.versions.iter().rev().skip(1).map(|(_, keys)| keys).sum();
        Rewraps { last_at: status.rewrapped_at, keys_left }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::encryption::{KeyStore, MasterKey, MasterKeyState};

    fn rewraps(at: u64, keys_by_version: &[u64]) -> Rewraps {
        let (store, name, state) = (KeyStore::File, String::new(), MasterKeyState::Live);
        let master = MasterKey { version: 0, store, name, probe: Vec::new(), created_at: 0, is_backed_up: true, state };
        let versions =
            (1..).zip(keys_by_version).map(|(version, keys)| (MasterKey { version, ..master.clone() }, *keys));
        KeyStatus { versions: versions.collect(), rewrapped_at: Some(at), ..KeyStatus::default() }.into()
    }

    #[test]
    fn a_rotation_or_its_end_overtakes_a_backup_but_a_new_volume_does_not() {
        assert_ne!(rewraps(1, &[0, 5]), rewraps(9, &[0, 0, 5]));
        assert_ne!(rewraps(1, &[2, 3]), rewraps(1, &[0, 5]));
        assert_eq!(rewraps(1, &[0, 5]), rewraps(1, &[0, 6]));
    }
}
