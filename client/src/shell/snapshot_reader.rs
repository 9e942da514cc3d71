//! Reads a snapshot without an attachment, so that a reader that dies leaves nothing behind.

use super::base::Bases;
use super::cluster::Cluster;
use super::disk::Disk;
use super::keys::Granted;
use super::observer::{DiskId, DiskState};
use super::volume::{GrantedBy, OpenError, Volume, random};
use crate::core::{ClientLimits, SessionProgress};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{DiskName, SessionId};
use ashlar_wire_control::ControlClientError;

/// Small, because a copy reads each block of a clone's parent once.
const BASE_CACHE_BYTES: u64 = 1 << 20;

/// Nothing keeps the snapshot from being deleted, so what was read counts only after [`SnapshotReader::confirm`].
/// The session ends when the reader and all clones of its disk are dropped.
#[derive(Debug)]
pub struct SnapshotReader {
    cluster: Cluster,
    name: DiskName,
    state: DiskState,
    disk: Disk,
}

impl SnapshotReader {
    pub async fn open(cluster: &Cluster, name: &DiskName) -> Result<SnapshotReader, OpenError> {
        let named = |source| OpenError::Control { name: name.clone(), source };
        let state = DiskState::look(cluster, name).await.map_err(named)?;
        let grant = request_snapshot(cluster, state.id).await.map_err(named)?;
        let mut grant = grant.unlock(cluster).await.map_err(named)?;
        (grant.grant.name, grant.grant.session) = (name.clone(), SessionId::drawn(random()));
        let limits = ClientLimits::default();
        let base = Bases::new(cluster.clone(), limits, BASE_CACHE_BYTES).under(&grant.grant).await?;
        let granted_by = GrantedBy::Snapshot(state.id);
        let volume = Volume::run(cluster, grant, limits, SessionProgress::default(), base, granted_by);
        Ok(SnapshotReader { cluster: cluster.clone(), name: name.clone(), state, disk: Disk::over(volume) })
    }

    /// The state when the snapshot was opened.
    pub fn state(&self) -> &DiskState {
        &self.state
    }

    /// Read-only. Includes the data of a clone's parent.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Succeeds if the snapshot still exists, and so every read that completed before this call returned its data.
    pub async fn confirm(&self) -> Result<(), ControlClientError> {
        follow_snapshot(&self.cluster, &self.name, self.state.id).await.map(drop)
    }
}

/// A snapshot keeps its id and contents when its volume migrates, and its old pool refuses reads before it changes a layer.
pub(super) async fn follow_snapshot(
    cluster: &Cluster,
    name: &DiskName,
    id: DiskId,
) -> Result<Granted, ControlClientError> {
    let granted = request_snapshot(cluster, id).await;
    if let Err(ControlClientError::Refused(ControlError::NotFound { .. })) = granted {
        let now = DiskState::look(cluster, name).await?.id;
        if now.snapshot == id.snapshot && now.volume != id.volume {
            return request_snapshot(cluster, now).await;
        }
    }
    granted
}

async fn request_snapshot(cluster: &Cluster, id: DiskId) -> Result<Granted, ControlClientError> {
    let DiskId { volume, snapshot: Some(snapshot) } = id else {
        return Err(ControlError::Invalid("only a snapshot can be read without an attachment".to_owned()).into());
    };
    Granted::request(cluster, ControlRequest::SnapshotGrant { volume, snapshot }).await
}
