//! Attaching with the kernel's NVMe/TCP initiator and its native multipath.

#[cfg(test)]
mod tests;

use super::host::{HostPrograms, Programs};
use super::sysfs::{NvmeController, Sysfs};
use crate::wait::{TIMEOUT, wait_for};
use crate::{Connection, NodeConfig, Result, Target};
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Status;

const MODPROBE_FAILED: i32 = 1;
/// Each write to this device creates a controller, and returns when that has connected.
const FABRICS: &str = "/dev/nvme-fabrics";

#[derive(Debug)]
pub struct Nvme {
    programs: Box<dyn Programs>,
    sysfs: Sysfs,
    uses_multipath: bool,
    timeout: Duration,
}

impl Nvme {
    pub fn new(config: &NodeConfig) -> Nvme {
        Nvme {
            programs: Box::new(HostPrograms),
            sysfs: Sysfs("/sys".into()),
            uses_multipath: config.multipath,
            timeout: TIMEOUT,
        }
    }

    pub fn attach(&self, connection: &Connection) -> Result<PathBuf> {
        let target = &connection.target;
        // The driver may be built in. If it is missing, connecting fails.
        self.programs.run(&["modprobe", "nvme-tcp"], &[MODPROBE_FAILED])?;
        if self.paths_wanted(target) > 1 && !self.sysfs.has_nvme_multipath() {
            return Err(Status::failed_precondition(
                "the node lacks native NVMe multipath; load nvme_core with multipath=Y, or set the plugin's multipath \
                 to false",
            ));
        }
        let mut failure = None;
        for portal in &target.portals {
            if self.sysfs.controllers(&target.name)?.len() < self.paths_wanted(target)
                && let Err(error) = self.connect(connection, portal)
            {
                tracing::warn!(portal, error = error.message(), "cannot connect over NVMe/TCP");
                failure = Some(error);
            }
        }
        // One path is enough, so that pods start while a gateway is down.
        if let Some(error) = failure
            && self.sysfs.controllers(&target.name)?.is_empty()
        {
            return Err(error);
        }
        wait_for(&format!("the namespace of {}", target.name), self.timeout, || self.device(target))
    }

    /// Asks the kernel directly. nvme-cli takes the secret as an argument, which `ps` shows, or from a configuration
    /// file whose meaning differs between its versions.
    fn connect(&self, connection: &Connection, portal: &str) -> Result<()> {
        let Connection { target, chap_user, chap_secret, .. } = connection;
        // The kernel splits its options at these characters.
        if [&target.name, chap_user, chap_secret].iter().any(|value| value.contains([',', '\n', '\0'])) {
            return Err(Status::invalid_argument("an NQN or the secret contains a comma or a control character"));
        }
        // The kernel resolves no names.
        let address = portal.to_socket_addrs().ok().and_then(|mut addresses| addresses.next());
        let address = address.ok_or_else(|| Status::unavailable(format!("cannot resolve the portal {portal:?}")))?;
        let options = [
            "transport=tcp",
            &format!("traddr={},trsvcid={},nqn={}", address.ip(), address.port(), target.name),
            &format!("hostnqn={chap_user},hostid={},dhchap_secret={chap_secret}", host_id(chap_user)),
            "reconnect_delay=1",
            // Otherwise a long outage of a gateway would remove its path for good.
            "ctrl_loss_tmo=-1",
            // The queued I/O of a fenced node has to fail, or its file system could never be unmounted.
            "fast_io_fail_tmo=120",
        ];
        self.programs.append(Path::new(FABRICS), &options.join(","))
    }

    fn paths_wanted(&self, target: &Target) -> usize {
        if self.uses_multipath { target.portals.len() } else { 1 }
    }

    pub fn device(&self, target: &Target) -> Result<Option<PathBuf>> {
        let disk = self.sysfs.namespace(&target.name)?;
        Ok(disk.filter(|disk| self.sysfs.bytes(disk) > 0).map(|disk| Path::new("/dev").join(disk)))
    }

    pub fn resize(&self, target: &Target, bytes: i64) -> Result<()> {
        wait_for("every path to report the new size", self.timeout, || {
            let mut live = self.sysfs.controllers(&target.name)?;
            live.retain(NvmeController::is_live);
            // The disk has the size of the path that was scanned last, so a gateway that lags could shrink it again.
            let mut has_grown =
                self.sysfs.namespace(&target.name)?.is_some_and(|disk| self.sysfs.bytes(&disk) >= bytes);
            for controller in live {
                if controller.disk()?.is_some_and(|disk| self.sysfs.bytes(&disk) < bytes) || !has_grown {
                    controller.rescan()?;
                    has_grown = false;
                }
            }
            Ok(has_grown.then_some(()))
        })
    }

    pub fn fault(&self, target: &Target) -> Result<Option<String>> {
        let up = self.sysfs.controllers(&target.name)?.into_iter().filter(NvmeController::is_live).count();
        let wanted = self.paths_wanted(target);
        Ok((up < wanted).then(|| format!("{up} of {wanted} NVMe/TCP paths are up")))
    }

    /// Returns when the disk is gone. A fenced node's disk would send its queued writes over the next connection.
    pub fn detach(&self, target: &Target) -> Result<()> {
        let nqn = &target.name;
        if !self.sysfs.controllers(nqn)?.is_empty() {
            self.programs.run(&["nvme", "disconnect", "--nqn", nqn], &[])?;
        }
        wait_for(&format!("the kernel to remove {nqn}"), self.timeout, || {
            Ok((self.sysfs.controllers(nqn)?.is_empty() && self.sysfs.namespace(nqn)?.is_none()).then_some(()))
        })
    }
}

/// Linux allows one host id for each host NQN and the reverse, so the id in `/etc/nvme/hostid` cannot be used.
fn host_id(host_nqn: &str) -> String {
    let hash = blake3::hash(host_nqn.as_bytes());
    uuid::Builder::from_custom_bytes(std::array::from_fn(|index| hash.as_bytes()[index])).into_uuid().to_string()
}
