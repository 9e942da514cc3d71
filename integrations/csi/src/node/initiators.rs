//! Passes each call to the initiator of the target's protocol, or to the node's ublk devices.

use super::iscsi::Iscsi;
use super::nvme::Nvme;
use super::ublk::Ublk;
use super::{Attacher, LocalDevices};
use crate::{Connection, NodeConfig, Result, Target};
use std::path::PathBuf;

/// With a hash of its gateway's name, this stands in for the initiator of a node that has no open-iscsi.
const INITIATOR_PREFIX: &str = "iqn.2026-12.io.ashlar:gateway:";

#[derive(Debug)]
pub struct Initiators {
    iscsi: Iscsi,
    nvme: Nvme,
    ublk: Ublk,
    initiator_file: PathBuf,
}

impl Initiators {
    pub fn new(config: &NodeConfig, devices: Box<dyn LocalDevices>) -> Initiators {
        let (ublk, initiator_file) = (Ublk::new(config, devices), config.initiator_file.clone());
        Initiators { iscsi: Iscsi::new(config), nvme: Nvme::new(config), ublk, initiator_file }
    }
}

impl Attacher for Initiators {
    fn node_id(&self) -> Result<String> {
        let Some(gateway) = self.ublk.gateway() else { return self.iscsi.node_id() };
        let initiator = match self.initiator_file.exists() {
            true => self.iscsi.node_id()?,
            false => format!("{INITIATOR_PREFIX}{:.16}", blake3::hash(gateway.as_bytes()).to_hex()),
        };
        Ok(format!("{initiator}/{gateway}"))
    }

    fn attach(&self, connection: &Connection) -> Result<PathBuf> {
        match &connection.target {
            Target { name, local: Some(local), .. } => self.ublk.attach(name, local),
            target if target.is_nvme() => self.nvme.attach(connection),
            _ => self.iscsi.attach(connection),
        }
    }

    fn device(&self, target: &Target) -> Result<Option<PathBuf>> {
        match &target.local {
            Some(local) => self.ublk.device(local),
            None if target.is_nvme() => self.nvme.device(target),
            None => self.iscsi.device(target),
        }
    }

    fn resize(&self, target: &Target, bytes: i64) -> Result<()> {
        match &target.local {
            Some(local) => self.ublk.resize(local, bytes),
            None if target.is_nvme() => self.nvme.resize(target, bytes),
            None => self.iscsi.resize(target, bytes),
        }
    }

    fn fault(&self, target: &Target) -> Result<Option<String>> {
        match &target.local {
            Some(local) => self.ublk.fault(local),
            None if target.is_nvme() => self.nvme.fault(target),
            None => self.iscsi.fault(target),
        }
    }

    fn detach(&self, target: &Target) -> Result<()> {
        match &target.local {
            Some(local) => self.ublk.detach(local),
            None if target.is_nvme() => self.nvme.detach(target),
            None => self.iscsi.detach(target),
        }
    }
}
