//! The control protocol's requests and answers as plain types. `lib/wire/control` gives them their form on the network
//! (gRPC); the metadata core takes and gives them as they are.
//!
//! A [`ControlRequest`] is answered by a [`ControlReply`] or a [`ControlError`]; the other types are what these carry. Where one is
//! stored, changing it changes a format: see docs/internals/control-plane.md.

mod attachment;
mod error;
mod handling;
mod idle;
mod offer;
mod osd;
mod page;
mod passes;
mod placement_change;
mod properties;
mod reply;
mod request;
mod scheduled;
mod service;
mod snapshot;
mod space;
mod volume;

pub use attachment::{AttachGrant, AttachMode, AttachmentInfo};
pub use error::ControlError;
pub use handling::{Access, Handling, RequestProperties};
pub use idle::{IdleProbe, IdleReport, ProbeStamp};
pub use offer::{CONFIRMATION_LEASE, CopyOffer, OfferedCopy};
pub use osd::{CacheReport, CacheStats, Fragmentation, OsdHeartbeat, OsdReport, OsdUsage, PgChange};
pub use page::{ListKind, ListQuery};
pub use passes::{Pass, PassReport, control_delay};
pub use placement_change::{AUTOMATIC, PgCount, PlacementChange};
pub use properties::{PropertyChange, VolumeProperties};
pub use reply::ControlReply;
pub use request::ControlRequest;
pub use scheduled::{RunId, SCHEDULED_VOLUMES_MAX, ScheduleId, ScheduledSnapshot};
pub use service::{MdsNode, ServiceStatus};
pub use snapshot::{Replacement, SnapshotGroupInfo, SnapshotInfo, SnapshotState};
pub use space::{HostSpace, OverCommit, PoolSpace, SpaceReport, SpaceUse};
pub use volume::{BaseLayer, BinInfo, DiskMode, OriginInfo, Provision, VolumeInfo, VolumeState};
