//! The control protocol's requests and answers as plain types. `wire/control` gives them their form on the network
//! (gRPC); the metadata core takes and gives them as they are.
//!
//! A [`ControlRequest`] is answered by a [`ControlReply`] or a [`ControlError`]; the other types are what these carry. Where one is
//! stored, it is by position: moving a variant or a field changes a format.

mod attachment;
mod error;
mod osd;
mod reply;
mod request;
mod service;
mod snapshot;
mod space;
mod volume;

pub use attachment::{AttachGrant, AttachMode, AttachmentInfo};
pub use error::ControlError;
pub use osd::{OsdHeartbeat, OsdUsage, PgChange};
pub use reply::ControlReply;
pub use request::ControlRequest;
pub use service::{MdsNode, ServiceStatus};
pub use snapshot::{SnapshotGroupInfo, SnapshotInfo, SnapshotState};
pub use space::{HostSpace, OverCommit, PoolSpace, SpaceReport, SpaceUse};
pub use volume::{BaseLayer, BinInfo, DiskMode, OriginInfo, Provision, VolumeInfo, VolumeState};
