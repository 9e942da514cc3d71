//! What daemons report to the metadata service, and what health checks, metrics and the dashboard read from it.
//!
//! Times are seconds since 1970 by the leader's clock unless a field says otherwise. All types travel in the
//! [`tagged`](crate::tagged) encoding and some are stored in it, so their field names are a format.

mod activity;
mod daemon_id;
mod event;
mod load;
mod lockout;
mod paths;
mod report;
mod status;
mod summary;

pub use activity::{ACTIVITY_VOLUMES_MAX, ActivityReport, ActivityStatus};
pub use daemon_id::{DaemonId, DaemonIdError, DaemonKind};
pub use event::{EVENT_PAGE_MAX, EVENTS_MAX, Event, EventCursor, EventPage, EventSeverity};
pub use load::{DaemonLoad, IoLoad, LOAD_OSDS_MAX, LOAD_VOLUMES_MAX, Load, OpLoad, OsdLoad, VolumeLoad};
pub use lockout::{Lockout, LockoutCause};
pub use paths::{Bottleneck, PATH_OSDS_MAX, PathReport, STUCK_AFTER, STUCK_VOLUMES_MAX, Stall, StuckVolume};
pub use report::{CERTIFICATES_MAX, CertificateInfo, DaemonInfo, DaemonReport, MediaCounts};
pub use status::{
    CRASHES_KEPT_SECONDS, Capacity, CapacitySample, DaemonState, DaemonStatus, MUTE_SECONDS_MAX, MUTES_MAX,
    MediaErrors, MonitorStatus, Mute, PoolVolumes, Startup,
};
pub use summary::Summary;
