//! A volume or a snapshot of one that is only asked which layer has what, by whoever likes, whoever has it: without an attachment, as what is frozen is
//! read (docs/decisions/030-differences.md). It gives no data and changes nothing, so there is nobody to fence and nothing to give back.

use super::cluster::{Cluster, wrong_answer};
use super::disk::Disk;
use super::keys::{Granted, Unlocked};
use super::volume::{GrantedBy, OpenError, Volume, random};
use crate::core::{ClientLimits, SessionProgress};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlReply, ControlRequest, SnapshotState};
use ashlar_types::{BlockError, DiskName, LayerExtent, LayerId, SessionId, SnapshotId, VolumeId};
use ashlar_wire_control::ControlClientError;
use std::sync::Arc;

/// Which disk is meant: its name may become another one's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskId {
    pub volume: VolumeId,
    pub snapshot: Option<SnapshotId>,
}

/// A disk as the metadata service knows it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskState {
    pub id: DiskId,
    /// Bytes.
    pub size: u64,
    /// Top first.
    pub layers: Vec<LayerId>,
    /// Of a clone.
    pub base: Option<BaseLayer>,
    /// A snapshot that is still being created isn't: something may yet come into it.
    pub is_settled: bool,
}

impl DiskState {
    pub async fn look(cluster: &Cluster, name: &DiskName) -> Result<DiskState, ControlClientError> {
        let show = ControlRequest::VolumeShow { name: name.volume.clone() };
        let volume = match cluster.control().request(show).await? {
            ControlReply::Volume(volume) => volume,
            _ => return Err(wrong_answer("a volume")),
        };
        let mut state = DiskState {
            id: DiskId { volume: volume.id, snapshot: None },
            size: volume.size,
            layers: volume.layers,
            base: volume.origin.map(|origin| origin.base),
            is_settled: true,
        };
        if let Some(snapshot) = &name.snapshot {
            let show = ControlRequest::SnapshotShow { volume: name.volume.clone(), name: snapshot.clone() };
            let snapshot = match cluster.control().request(show).await? {
                ControlReply::Snapshot(snapshot) => snapshot,
                _ => return Err(wrong_answer("a snapshot")),
            };
            state.id.snapshot = Some(snapshot.id);
            state.size = snapshot.size;
            state.layers = snapshot.layers;
            state.is_settled = snapshot.state == SnapshotState::Available;
        }
        match state.layers.is_empty() {
            true => Err(wrong_answer("layers")),
            false => Ok(state),
        }
    }
}

pub(super) async fn request_layers(
    cluster: &Cluster,
    id: DiskId,
    name: DiskName,
    session: SessionId,
) -> Result<AttachGrant, ControlClientError> {
    let request = ControlRequest::LayersGrant { volume: id.volume, snapshot: id.snapshot };
    Ok(AttachGrant { name, session, base: None, ..Granted::request(cluster, request).await?.grant })
}

pub(super) async fn request_changes(
    cluster: &Cluster,
    id: DiskId,
    above: LayerId,
) -> Result<AttachGrant, ControlClientError> {
    let request = ControlRequest::ChangesGrant { volume: id.volume, snapshot: id.snapshot, above };
    Ok(Granted::request(cluster, request).await?.grant)
}

/// Starts a session that has only the layers above `above`, and only for layer queries.
pub(super) async fn open_changes(
    cluster: &Cluster,
    name: &DiskName,
    id: DiskId,
    above: LayerId,
) -> Result<Arc<Volume>, ControlClientError> {
    let grant = request_changes(cluster, id, above).await?;
    let grant = AttachGrant { name: name.clone(), session: SessionId::drawn(random()), base: None, ..grant };
    let (limits, progress) = (ClientLimits::default(), SessionProgress::default());
    Ok(Volume::run(cluster, Unlocked::of_layers(grant), limits, progress, None, GrantedBy::Changes(id, above)))
}

/// Ends with the last handle.
#[derive(Debug)]
pub struct Observer {
    volume: Arc<Volume>,
    state: DiskState,
}

impl Observer {
    pub async fn open(cluster: &Cluster, name: &DiskName) -> Result<Observer, OpenError> {
        let named = |source| OpenError::Control { name: name.clone(), source };
        let state = DiskState::look(cluster, name).await.map_err(named)?;
        let grant = request_layers(cluster, state.id, name.clone(), SessionId::drawn(random())).await.map_err(named)?;
        let (limits, progress) = (ClientLimits::default(), SessionProgress::default());
        let volume =
            Volume::run(cluster, Unlocked::of_layers(grant), limits, progress, None, GrantedBy::Observer(state.id));
        Ok(Observer { volume, state })
    }

    /// Observes only the layers above `above`, so that a query costs in proportion to the changes since that layer was
    /// frozen. Other blocks are reported as in no layer.
    pub async fn open_above(cluster: &Cluster, name: &DiskName, above: LayerId) -> Result<Observer, OpenError> {
        let named = |source| OpenError::Control { name: name.clone(), source };
        let state = DiskState::look(cluster, name).await.map_err(named)?;
        let volume = open_changes(cluster, name, state.id, above).await.map_err(named)?;
        Ok(Observer { volume, state })
    }

    /// As it was when it was opened.
    pub fn state(&self) -> &DiskState {
        &self.state
    }

    /// Which of its layers has what, of the beginning of the range at least. [`BlockError::Fenced`]: the disk is gone.
    pub async fn layers(&self, offset: u64, len: u64) -> Result<Vec<LayerExtent>, BlockError> {
        Disk::over(self.volume.clone()).layers(offset, len, false).await
    }

    /// Like [`Observer::layers`], at the cost of [`Disk::changes`].
    pub async fn changes(&self, offset: u64, len: u64, above: LayerId) -> Result<Vec<LayerExtent>, BlockError> {
        Disk::over(self.volume.clone()).changes(offset, len, above).await
    }
}
