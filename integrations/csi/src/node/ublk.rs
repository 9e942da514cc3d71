//! Attaching as a ublk device of the node's own gateway.

use crate::wait::{TIMEOUT, wait_for};
use crate::{LocalAttachment, NodeConfig, Result};
use std::path::{Path, PathBuf};
use tonic::Status;

/// The host's device manager, which is in a crate that depends on this one. Errors are sentences for the operator.
pub trait LocalDevices: std::fmt::Debug + Send + Sync {
    /// The name of the gateway with this configuration. Fails unless the host can create and resize devices.
    fn gateway(&self, config: &Path) -> std::result::Result<String, String>;
    /// Creates the device unless it exists, and brings its size up to date.
    fn map(&self, config: &Path, volume: &str, local: &LocalAttachment) -> std::result::Result<PathBuf, String>;
    /// The path, and why requests wait, if they do.
    fn find(&self, local: &LocalAttachment) -> std::result::Result<Option<(PathBuf, Option<String>)>, String>;
    /// Succeeds if there is no such device.
    fn unmap(&self, local: &LocalAttachment) -> std::result::Result<(), String>;
}

#[derive(Debug)]
pub struct Ublk {
    devices: Box<dyn LocalDevices>,
    config: Option<PathBuf>,
}

impl Ublk {
    pub fn new(config: &NodeConfig, devices: Box<dyn LocalDevices>) -> Ublk {
        Ublk { devices, config: config.gateway_config.clone() }
    }

    /// `None` if the node has to use the network.
    pub fn gateway(&self) -> Option<String> {
        let found = self.devices.gateway(self.config.as_ref().filter(|config| config.exists())?);
        found.inspect_err(|reason| tracing::warn!(reason, "the node has a gateway, but cannot use ublk devices")).ok()
    }

    pub fn attach(&self, volume: &str, local: &LocalAttachment) -> Result<PathBuf> {
        let unset = "the volume is published as a ublk device, which the node no longer offers; move its pod";
        let config = self.config.as_ref().ok_or_else(|| Status::failed_precondition(unset))?;
        // The manager may still finish, so the kubelet has to call again.
        self.devices.map(config, volume, local).map_err(Status::unavailable)
    }

    pub fn device(&self, local: &LocalAttachment) -> Result<Option<PathBuf>> {
        Ok(self.devices.find(local).map_err(Status::internal)?.map(|(path, _)| path))
    }

    /// The manager resizes the device by itself within seconds.
    pub fn resize(&self, local: &LocalAttachment, bytes: i64) -> Result<()> {
        wait_for("the ublk device to grow", TIMEOUT, || {
            let size = self.device(local)?.map(|device| super::usage::device_bytes(&device)).transpose()?;
            Ok(size.is_some_and(|size| size >= bytes).then_some(()))
        })
    }

    pub fn fault(&self, local: &LocalAttachment) -> Result<Option<String>> {
        let gone = || Some("the ublk device is gone, because the volume was detached or taken over".to_owned());
        Ok(self.devices.find(local).map_err(Status::internal)?.map_or_else(gone, |(_, problem)| problem))
    }

    pub fn detach(&self, local: &LocalAttachment) -> Result<()> {
        self.devices.unmap(local).map_err(Status::unavailable)
    }
}
