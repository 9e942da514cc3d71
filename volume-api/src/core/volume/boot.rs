//! What Nova needs to know to boot from a volume's data. It belongs to the data, so snapshots and backups keep it.

use super::Volume;
use crate::core::Snapshot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Boot {
    pub is_bootable: bool,
    pub image_metadata: BTreeMap<String, String>,
}

impl Boot {
    /// Returns that of `snapshot` if there is one, and otherwise that of `volume`.
    /// Snapshots of older versions have none, and get their volume's.
    pub fn of(volume: &Volume, snapshot: Option<&Snapshot>) -> Boot {
        let kept = snapshot.and_then(|snapshot| snapshot.boot.clone());
        kept.unwrap_or_else(|| Boot { is_bootable: volume.is_bootable, image_metadata: volume.image_metadata.clone() })
    }
}
