//! Passes each call to the initiator of the target's protocol.

use super::Attacher;
use super::iscsi::Iscsi;
use super::nvme::Nvme;
use crate::{Connection, NodeConfig, Result, Target};
use std::path::PathBuf;

#[derive(Debug)]
pub struct Initiators {
    iscsi: Iscsi,
    nvme: Nvme,
}

impl Initiators {
    pub fn new(config: &NodeConfig) -> Initiators {
        Initiators { iscsi: Iscsi::new(config), nvme: Nvme::new(config) }
    }
}

impl Attacher for Initiators {
    fn node_id(&self) -> Result<String> {
        self.iscsi.node_id()
    }

    fn attach(&self, connection: &Connection) -> Result<PathBuf> {
        if connection.target.is_nvme() { self.nvme.attach(connection) } else { self.iscsi.attach(connection) }
    }

    fn device(&self, target: &Target) -> Result<Option<PathBuf>> {
        if target.is_nvme() { self.nvme.device(target) } else { self.iscsi.device(target) }
    }

    fn resize(&self, target: &Target, bytes: i64) -> Result<()> {
        if target.is_nvme() { self.nvme.resize(target, bytes) } else { self.iscsi.resize(target, bytes) }
    }

    fn fault(&self, target: &Target) -> Result<Option<String>> {
        if target.is_nvme() { self.nvme.fault(target) } else { self.iscsi.fault(target) }
    }

    fn detach(&self, target: &Target) -> Result<()> {
        if target.is_nvme() { self.nvme.detach(target) } else { self.iscsi.detach(target) }
    }
}
