//! Tells an operator when a command has changed a volume that belongs to a tenant of the volume API.

use crate::{names, output};
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest, VolumeInfo};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::collections::BTreeSet;
use std::time::Duration;

/// The lines to print once the request has succeeded.
#[derive(Debug, Default)]
pub struct Notice(Vec<String>);

impl Notice {
    pub fn print(self) {
        self.0.iter().for_each(|line| output::note(line));
    }
}

/// Looks up the owners before the request is sent, because it may delete or rename their volumes.
pub async fn prepare(
    client: &ControlClient,
    request: &ControlRequest,
    timeout: Duration,
) -> Result<Notice, ControlClientError> {
    use ControlRequest as R;
    const RESIZED: &str = "the API and the project's quota follow the new size";
    const DELETED: &str = "the API no longer lists it or counts it in the project's quota";
    const SNAPSHOT_DELETED: &str = "a deleted snapshot also leaves the API and the project's quota";
    let lookup = Lookup { client, timeout };
    let (volumes, effect) = match request {
        R::Encrypt(inner) => match &**inner {
            R::VolumeMigrate { name, .. } => (lookup.named(name).await?, "its volume type is unchanged"),
            _ => return Ok(Notice::default()),
        },
        R::VolumeExtend { name, .. } | R::VolumeShrink { name, .. } | R::ShrinkStart { name, .. } => {
            (lookup.named(name).await?, RESIZED)
        }
        R::VolumeDelete { name, .. } | R::VolumeToBin { name, .. } | R::VolumeWipe { name, .. } => {
            (lookup.named(name).await?, DELETED)
        }
        R::VolumeRename { name: volume, .. } | R::SnapshotRename { volume, .. } => {
            (lookup.named(volume).await?, "ids and display names in the API stay the same")
        }
        R::VolumeMigrate { name, .. } => {
            (lookup.named(name).await?, "the API shows the new pool, and the volume type is unchanged")
        }
        R::VolumeRevert { volume, .. } => (lookup.named(volume).await?, "the project now sees the snapshot's data"),
        R::SnapshotDelete { volume, .. } => (lookup.named(volume).await?, SNAPSHOT_DELETED),
        R::SnapshotLock { snapshots, .. } => {
            let mut volumes = Vec::new();
            for name in snapshots.iter().map(|disk| &disk.volume).collect::<BTreeSet<_>>() {
                volumes.extend(lookup.named(name).await?);
            }
            (volumes, "the project cannot delete it until the lock ends")
        }
        R::SnapshotGroupDelete { name } => (lookup.of_group(name).await?, SNAPSHOT_DELETED),
        R::BinRestore { volume, .. } | R::BinPurge { volume } | R::BinWipe { volume, .. } => {
            let effect = match request {
                R::BinRestore { .. } => "the API lists it and counts it in the project's quota again",
                _ => "the API drops its records, including any encryption key",
            };
            (lookup.volumes(R::BinList).await?.into_iter().filter(|info| info.id == *volume).collect(), effect)
        }
        R::PoolRename { name, to } => {
            let volumes = lookup.volumes(R::VolumeList).await?;
            let has_tenants = volumes.iter().any(|volume| volume.pool_name == *name && volume.owner.is_some());
            let line = format!("notice: pool {name} holds tenants' volumes; the API now calls it backend ashlar@{to}");
            return Ok(Notice(has_tenants.then_some(line).into_iter().collect()));
        }
        _ => return Ok(Notice::default()),
    };
    let line = |volume: VolumeInfo| {
        Some(format!(
            "notice: volume {} belongs to {}; {effect}",
            names::show(volume.name.as_str()),
            names::owner(volume.owner.as_deref()?)
        ))
    };
    Ok(Notice(volumes.into_iter().filter_map(line).collect()))
}

struct Lookup<'a> {
    client: &'a ControlClient,
    timeout: Duration,
}

impl Lookup<'_> {
    /// Returns `None` for a refusal, so that the operator sees the error of the command itself.
    async fn ask(&self, request: ControlRequest) -> Result<Option<ControlReply>, ControlClientError> {
        match self.client.request_within(request, self.timeout).await {
            Err(ControlClientError::Refused(_)) => Ok(None),
            reply => Ok(Some(reply?)),
        }
    }

    async fn volumes(&self, request: ControlRequest) -> Result<Vec<VolumeInfo>, ControlClientError> {
        Ok(match self.ask(request).await? {
            Some(ControlReply::Volume(volume)) => vec![volume],
            Some(ControlReply::Volumes(volumes)) => volumes,
            Some(ControlReply::Bin(bin)) => bin.into_iter().filter_map(|entry| Some(*entry.volume?)).collect(),
            _ => Vec::new(),
        })
    }

    async fn named(&self, name: &Name) -> Result<Vec<VolumeInfo>, ControlClientError> {
        self.volumes(ControlRequest::VolumeShow { name: name.clone() }).await
    }

    async fn of_group(&self, name: &Name) -> Result<Vec<VolumeInfo>, ControlClientError> {
        let mut volumes = Vec::new();
        let shown = self.ask(ControlRequest::SnapshotGroupShow { name: name.clone() }).await?;
        if let Some(ControlReply::SnapshotGroup(group)) = shown {
            for snapshot in group.snapshots {
                volumes.extend(self.named(&snapshot.volume_name).await?);
            }
        }
        Ok(volumes)
    }
}
