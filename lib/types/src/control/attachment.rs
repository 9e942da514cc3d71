//! Attachments: how a gateway is given a volume, and the grant with which it does I/O.

use super::BaseLayer;
#[cfg(doc)]
use super::VolumeInfo;
use crate::capability::Capability;
use crate::export::Terms;
use crate::{
    AttachmentId, DiskName, Generation, LayerId, PoolId, SectorSize, SessionId, StableId, StackRevision, VolumeId,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachMode {
    /// Refused while anybody has the volume.
    Exclusive,
    /// Others may have it too, if they also said shared.
    Shared,
    /// Takes it from whoever has it: their generation is fenced before this attachment starts.
    Force,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentInfo {
    pub id: AttachmentId,
    pub volume: VolumeId,
    /// [`VolumeInfo::first_id`] of the volume.
    pub first_id: VolumeId,
    pub name: DiskName,
    pub gateway: String,
    pub generation: Generation,
    pub shared: bool,
    pub read_only: bool,
    /// A gateway process serves it and its barrier is passed.
    pub active: bool,
    /// Where the gateway listens: `HOST:PORT` and a socket's path; empty while no gateway has registered.
    pub nbd_address: String,
    pub nbd_socket: String,
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub terms: Box<Terms>,
}

impl AttachmentInfo {
    pub fn stable_id(&self) -> StableId {
        StableId::of_first(self.first_id)
    }
}

/// What a gateway needs to do I/O on a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachGrant {
    pub volume: VolumeId,
    /// [`VolumeInfo::first_id`] of the volume.
    pub first_id: VolumeId,
    pub name: DiskName,
    pub attachment: AttachmentId,
    pub generation: Generation,
    pub session: SessionId,
    pub pool: PoolId,
    pub placement_key: u64,
    pub stack_revision: StackRevision,
    /// Top first.
    pub layers: Vec<LayerId>,
    /// Bytes.
    pub size: u64,
    /// The sector size that front ends announce. A grant for no attachment has the default.
    pub sector_size: SectorSize,
    pub read_only: bool,
    /// Other attachments may write too.
    pub shared: bool,
    /// Of a clone: what is read where none of its layers was ever written.
    pub base: Option<BaseLayer>,
    /// `None` while the cluster has no keys. In a box, since it would make every answer larger.
    pub capability: Option<Box<Capability>>,
    #[serde(default, skip_serializing_if = "crate::tagged::is_default")]
    pub terms: Box<Terms>,
}
