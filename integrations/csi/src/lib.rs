//! The Container Storage Interface plugin (docs/guide/kubernetes.md).
//!
//! The `Controller` turns calls into requests to the volume API, and keeps no state. The [`Node`] formats and mounts
//! the block devices that an [`Attacher`] provides. Neither is on the data path. Both are blocking code, which
//! `Server` runs on a thread for each call. `Failover` releases the volumes of unreachable nodes.

mod access;
mod api;
mod config;
mod connection;
mod controller;
mod error;
mod failover;
mod identity;
mod locks;
mod node;
mod request;
mod run;
mod server;
mod wait;

/// The messages, clients and servers of `proto/csi.proto`.
pub mod proto {
    tonic::include_proto!("csi.v1");
}

pub use config::{CsiConfig, NodeConfig};
pub use connection::{Connection, LocalAttachment, Target};
pub use error::CsiError;
pub use node::{Attacher, LocalDevices, Node, enter_mount_namespace};
pub use run::run;

pub const DRIVER_NAME: &str = "csi.ashlar.io";
pub const ZONE_KEY: &str = "topology.csi.ashlar.io/zone";

/// The specification prescribes a gRPC code for each failure, so errors are created as such.
pub type Result<T> = std::result::Result<T, tonic::Status>;

type Map = std::collections::BTreeMap<String, String>;

impl proto::Topology {
    pub fn of_zone(zone: &str) -> Self {
        Self { segments: [(ZONE_KEY.to_owned(), zone.to_owned())].into() }
    }
}
