//! The session on tokio. One task for each volume runs its core, its connections and its clock; whoever submits only puts
//! the request into a queue. Views come once for all volumes of a process.

mod allowance;
mod base;
mod changes;
mod cluster;
mod connection;
mod control;
mod disk;
mod echo;
mod engine;
mod gateway;
mod keys;
mod link;
mod observer;
mod polling;
mod presence;
mod relay;
mod same_host;
mod shrink;
mod snapshot_reader;
mod source;
mod stuck;
mod terms;
mod threads;
mod throttle;
mod volume;
mod worker;

pub use crate::core::SizeMark;
pub use allowance::{Allowance, Shortage};
pub use cluster::Cluster;
pub use control::Control;
pub use disk::{AttachError, Disk};
pub use echo::{Echo, EchoError, EchoSession};
pub use gateway::{ClosedSession, Gateway, GatewayOptions, OpenVolume, VolumeMonitor};
pub use observer::{DiskId, DiskState, Observer};
pub use snapshot_reader::SnapshotReader;
pub use source::{SourceError, probe_source};
pub use stuck::stuck_volumes;
pub use threads::{ConnectionThread, IoThreads, Placement};
pub use volume::{OpenError, Volume};
