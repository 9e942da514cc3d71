//! The OSD without I/O: the store, the replication core, recovery and scrub, as one state machine.
//!
//! The daemon (`osd/daemon`) and the simulator (`chaos`) drive the same [`Osd`] (CONTRIBUTING.md#cores-and-shells).

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
#![forbid(unsafe_code)]

mod bug;
mod credit;
mod env;
mod event;
mod housekeeping;
mod keys;
mod lease;
mod leaving;
mod net;
mod osd;
mod pace;
mod passes;
mod peers;
mod perf;
mod pg;
mod progress;
mod renewals;
mod rewriting;
mod shares;
mod space_wait;
mod splitting;
mod staged;
mod turns;
mod wiping;
mod wiping_freed;

pub mod erasure;
pub mod format;
pub mod store;

pub use bug::Bug;
pub use event::{Action, ConnId, DiskError, DiskOp, DiskResult, Event, IoId};
pub use osd::{DESTAGE_AFTER, LOST_AFTER, Osd, OsdConfig, SpaceUpdate};
pub use perf::{Moment, Perf};
