//! A volume or a snapshot of one that is only asked which layer has what, by whoever likes, whoever has it: without an attachment, as what is frozen is
//! read (docs/decisions/030-differences.md). It gives no data and changes nothing, so there is nobody to fence and nothing to give back.

use super::cluster::{Cluster, wrong_answer};
use super::disk::Disk;
use super::keys::{Granted, Unlocked};
use super::volume::{GrantedBy, OpenError, Volume, random};
use crate::core::{ClientLimits, SessionProgress};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlReply, ControlRequest, SnapshotState};
use ashlar_types::{
    AttachmentId, BlockError, DiskName, Generation, LayerExtent, LayerId, SessionId, SnapshotId, StackRevision,
    VolumeId,
};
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
    pool: ashlar_types::PoolId,
    placement_key: u64,
    revision: StackRevision,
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
            pool: volume.pool,
            placement_key: volume.placement_key,
            revision: volume.stack_revision,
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

    /// A cluster without keys may have a metadata service that doesn't know the request, and its OSDs ask for no capability.
    pub(super) async fn grant(
        self,
        cluster: &Cluster,
        name: DiskName,
        session: SessionId,
    ) -> Result<AttachGrant, ControlClientError> {
        if cluster.view().data_path.key.is_none() {
            return Ok(self.unsigned_grant(name, session));
        }
        let DiskId { volume, snapshot } = self.id;
        let grant = Granted::request(cluster, ControlRequest::LayersGrant { volume, snapshot }).await?.grant;
        Ok(AttachGrant { name, session, base: None, ..grant })
    }

    /// The newest stack revision, as that of what is frozen under clones: who only looks causes nothing that others could see.
    fn unsigned_grant(self, name: DiskName, session: SessionId) -> AttachGrant {
        AttachGrant {
            volume: self.id.volume,
            first_id: self.id.volume,
            name,
            attachment: AttachmentId::FROZEN,
            generation: Generation(0),
            session,
            pool: self.pool,
            placement_key: self.placement_key,
            stack_revision: self.revision,
            layers: self.layers,
            size: self.size,
            read_only: true,
            shared: false,
            // What the volume stands on is not asked.
            base: None,
            capability: None,
            terms: Box::default(),
        }
    }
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
        let grant = state.clone().grant(cluster, name.clone(), SessionId::drawn(random())).await.map_err(named)?;
        let (limits, progress) = (ClientLimits::default(), SessionProgress::default());
        let volume =
            Volume::run(cluster, Unlocked::of_layers(grant), limits, progress, None, GrantedBy::Observer(state.id));
        Ok(Observer { volume, state })
    }

    /// Observes only the layers above `above`, so that a query costs in proportion to the changes since that layer was
    /// frozen. Other blocks are reported as in no layer. Needs cluster level 5.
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
