//! The settings of a volume that travel with its backups, and the requests that give them to a restored volume.
//!
//! A restore only adds protection: a volume keeps the settings that it has, and gets those that it lacks.

use crate::BackupInfo;
use ashlar_types::SectorSize;
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeInfo};
use ashlar_types::qos::Qos;
use ashlar_types::tagged::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The field names are a stored format: the volume API's records hold this under `settings`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub labels: BTreeMap<String, String>,
    pub wipe_freed: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub qos: Box<Qos>,
    pub sector_size: SectorSize,
    /// Encrypting a volume is a job, so the restore arranges that itself.
    #[serde(skip_serializing_if = "is_default")]
    pub encrypted: bool,
}

impl Settings {
    pub fn of_volume(volume: &VolumeInfo) -> Settings {
        Settings {
            labels: volume.properties.labels.clone(),
            wipe_freed: volume.wipe_freed,
            qos: volume.qos.clone(),
            sector_size: volume.properties.sector_size,
            encrypted: volume.properties.encrypted,
        }
    }

    pub fn of_backup(backup: &BackupInfo) -> Settings {
        Settings {
            labels: backup.labels.clone(),
            wipe_freed: backup.wipe_freed,
            qos: backup.qos.clone(),
            sector_size: backup.sector_size,
            encrypted: backup.volume_encrypted,
        }
    }

    /// The requests to send before the volume is attached. The cluster refuses a new sector size after that, and the
    /// blocks that the restore replaces must be wiped too.
    pub fn before_copy(&self, volume: &VolumeInfo) -> Vec<ControlRequest> {
        let (name, own) = (&volume.name, Settings::of_volume(volume));
        let labels = self.labels.clone().into_iter().filter(|(key, _)| !own.labels.contains_key(key));
        let mut changes = Vec::from_iter(labels.map(|(key, value)| PropertyChange::SetLabel { key, value }));
        if self.sector_size != own.sector_size {
            changes.push(PropertyChange::SetSectorSize(self.sector_size));
        }
        let mut requests = Vec::new();
        if !changes.is_empty() {
            requests.push(ControlRequest::VolumeUpdate { name: name.clone(), changes });
        }
        if self.wipe_freed && !own.wipe_freed {
            requests.push(ControlRequest::VolumeSetWipeFreed { names: vec![name.clone()], on: true });
        }
        requests
    }

    /// The request to send once the data is written, because limits would slow the restore.
    pub fn after_copy(&self, volume: &VolumeInfo) -> Option<ControlRequest> {
        (is_default(&volume.qos) && !is_default(&self.qos))
            .then(|| ControlRequest::VolumeSetQos { names: vec![volume.name.clone()], qos: self.qos.clone() })
    }
}
