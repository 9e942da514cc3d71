//! The node service. Devices and mounts belong to the kernel and records are on disk, so a restart loses nothing.

mod file_system;
mod host;
mod initiators;
mod iscsi;
mod mounts;
mod nvme;
mod publish;
mod records;
mod stage;
mod sysfs;
mod ublk;
mod usage;

pub use host::enter_mount_namespace;
pub use initiators::Initiators;
pub use ublk::LocalDevices;

use crate::locks::Locks;
use crate::proto::{Empty, NodeInfo, Topology};
use crate::{Connection, NodeConfig, Result, Target};
use records::{Record, Records};
use std::path::PathBuf;
use tonic::Status;

/// Provides a target as a block device. Every method is idempotent.
pub trait Attacher: std::fmt::Debug + Send + Sync {
    fn node_id(&self) -> Result<String>;
    fn attach(&self, connection: &Connection) -> Result<PathBuf>;
    /// The device, if the target is attached. Its name can differ after a reboot.
    fn device(&self, target: &Target) -> Result<Option<PathBuf>>;
    /// Makes the device follow the volume's size, which is expected to be at least `bytes`.
    fn resize(&self, target: &Target, bytes: i64) -> Result<()>;
    /// What is wrong with the connection, if anything.
    fn fault(&self, target: &Target) -> Result<Option<String>>;
    fn detach(&self, target: &Target) -> Result<()>;
}

#[derive(Debug)]
pub struct Node {
    attacher: Box<dyn Attacher>,
    records: Records,
    zone: Option<String>,
    locks: Locks,
}

impl Node {
    pub fn new(config: &NodeConfig, attacher: Box<dyn Attacher>) -> std::io::Result<Node> {
        let records = Records::open(&config.state_directory)?;
        Ok(Node { attacher, records, zone: config.zone.clone(), locks: Locks::default() })
    }

    pub fn node_get_info(&self, _: Empty) -> Result<NodeInfo> {
        let accessible_topology = self.zone.as_deref().map(Topology::of_zone);
        Ok(NodeInfo { node_id: self.attacher.node_id()?, accessible_topology })
    }

    fn device(&self, record: &Record) -> Result<PathBuf> {
        self.attacher.device(&record.target)?.ok_or_else(not_staged)
    }
}

fn not_staged() -> Status {
    Status::failed_precondition("the volume is not staged at this path; call NodeStageVolume first")
}
