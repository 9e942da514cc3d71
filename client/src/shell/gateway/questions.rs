//! What a front end asks the metadata service about the volumes that it serves.

use super::{Gateway, OpenVolume};
use crate::shell::cluster::wrong_answer;
use crate::shell::keys::Granted;
use crate::shell::observer::DiskState;
use ashlar_types::control::{AttachmentInfo, ControlError, ControlReply, ControlRequest, SnapshotState};
use ashlar_types::{AttachmentId, DiskName, LayerId, Name, SessionId, VolumeId};
use ashlar_wire_control::ControlClientError;
use std::time::{Duration, Instant};

const FENCING_PAUSE: Duration = Duration::from_millis(20);

impl Gateway {
    /// Of a volume that is attached here, or has a snapshot that is. What is open is known without the metadata service.
    pub async fn name_of(&self, id: VolumeId) -> Result<Option<Name>, ControlClientError> {
        if let Some(open) =
            self.open_volumes().iter().find(|open| open.stable_id().first_backing() == id && !open.is_fenced())
        {
            return Ok(Some(open.name().volume.clone()));
        }
        Ok(self.list().await?.into_iter().find(|attachment| attachment.first_id == id).map(|found| found.name.volume))
    }

    /// Whether a session, of whichever process of this gateway, has not been fenced.
    pub async fn is_granted(&self, name: &DiskName, session: SessionId) -> Result<bool, ControlClientError> {
        match self.cluster().control().request(ControlRequest::SessionGrant { name: name.clone(), session }).await {
            Ok(_) | Err(ControlClientError::Refused(ControlError::Fencing { .. })) => Ok(true),
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The snapshots that a disk stands on, each with its top layer. All that the disk has got since lies in layers with larger ids.
    pub async fn earlier_snapshots(&self, open: &OpenVolume) -> Result<Vec<(Name, LayerId)>, ControlClientError> {
        let request = ControlRequest::SnapshotList { volume: Some(open.name().volume.clone()) };
        let ControlReply::Snapshots(mut snapshots) = self.cluster().control().request(request).await? else {
            return Err(wrong_answer("snapshots"));
        };
        // Into one that is being created something may still come.
        snapshots.retain(|snapshot| snapshot.state == SnapshotState::Available);
        if snapshots.is_empty() {
            return Ok(Vec::new());
        }
        // The name may be another volume's by now; one that has migrated has another id, too.
        let show = ControlRequest::VolumeShow { name: open.name().volume.clone() };
        let ControlReply::Volume(volume) = self.cluster().control().request(show).await? else {
            return Err(wrong_answer("a volume"));
        };
        snapshots.retain(|snapshot| snapshot.volume == volume.id && volume.stable_id() == open.stable_id());
        let stack = DiskState::look(self.cluster(), open.name()).await?.layers;
        // Top first. After a revert there are snapshots on other branches.
        let is_below = |top: &LayerId| stack.iter().find(|layer| *layer <= top) == Some(top);
        let tops = snapshots.into_iter().filter_map(|snapshot| Some((snapshot.name, *snapshot.layers.first()?)));
        Ok(tops.filter(|(_, top)| is_below(top)).collect())
    }

    /// Makes a volume larger; the metadata service allows it where the attachment is resizable.
    pub async fn extend(&self, open: &OpenVolume, size: u64) -> Result<(), ControlClientError> {
        let asked = open.volume.size_mark();
        let request = ControlRequest::VolumeExtend { name: open.name().volume.clone(), size };
        self.cluster().control().request(request).await?;
        // R25: only a grant proves that the PGs of the new part refuse this volume's older stacks.
        let (deadline, name) = (Instant::now() + self.inner.options.open_patience, open.name());
        loop {
            let request = ControlRequest::SessionGrant { name: name.clone(), session: open.session() };
            match Granted::request(self.cluster(), request).await {
                Err(ControlClientError::Refused(ControlError::Fencing { .. })) if Instant::now() < deadline => {
                    tokio::time::sleep(FENCING_PAUSE).await;
                }
                granted => return granted.map(|granted| open.volume.resize(granted.grant.size, asked)),
            }
        }
    }
}

impl OpenVolume {
    pub fn session(&self) -> SessionId {
        self.volume.session()
    }

    pub fn attachment(&self) -> AttachmentId {
        self.volume.attachment()
    }

    /// Whether it is of this attachment, whose generation nothing but its own opening has raised since.
    pub fn succeeds(&self, before: &AttachmentInfo) -> bool {
        self.volume.attachment() == before.id && self.volume.generation().0 <= before.generation.0.saturating_add(1)
    }

    /// Whether it is a linked clone: what it reads of its base stays in the gateway's cache.
    pub fn has_base(&self) -> bool {
        self.volume.stack().has_base
    }
}
