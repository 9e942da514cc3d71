//! Attaching with the kernel's iSCSI initiator, through the host's open-iscsi and multipath-tools.

#[cfg(test)]
mod tests;

use super::Attacher;
use super::host::{HostPrograms, Programs, cannot};
use super::sysfs::Sysfs;
use crate::connection::is_initiator_name;
use crate::wait::{TIMEOUT, wait_for};
use crate::{Connection, NodeConfig, Result, Target};
use ashlar_types::iscsi::{target_name, unit_id};
use ashlar_types::{ClusterId, StableId};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Status;

const ISCSI_ERR_IDBM: i32 = 6;
const ISCSI_ERR_SESS_EXISTS: i32 = 15;
const ISCSI_ERR_NO_OBJS_FOUND: i32 = 21;
/// The exit code of multipath and multipathd for every failure. It varies between versions whether having nothing to
/// do is one, so their effect is read from sysfs instead.
const MULTIPATH_FAILED: i32 = 1;
const DATABASE_RETRIES: u32 = 4;
/// Distributions build open-iscsi with one or the other.
const NODE_DATABASES: [&str; 2] = ["/etc/iscsi/nodes", "/var/lib/iscsi/nodes"];

#[derive(Debug)]
pub struct Iscsi {
    programs: Box<dyn Programs>,
    sysfs: Sysfs,
    initiator_file: PathBuf,
    node_databases: [PathBuf; 2],
    uses_multipath: bool,
    timeout: Duration,
}

impl Iscsi {
    pub fn new(config: &NodeConfig) -> Iscsi {
        Iscsi {
            programs: Box::new(HostPrograms),
            sysfs: Sysfs("/sys".into()),
            initiator_file: config.initiator_file.clone(),
            node_databases: NODE_DATABASES.map(PathBuf::from),
            uses_multipath: config.multipath,
            timeout: TIMEOUT,
        }
    }

    /// Returns false for an exit code in `tolerated`.
    fn iscsiadm(&self, target: &Target, arguments: &[&str], tolerated: &[i32]) -> Result<bool> {
        let command = [&["iscsiadm", "-m", "node", "-T", &target.name], arguments].concat();
        // iscsiadm reads the records of all targets, and can fail while another volume's record is being removed.
        for _ in 0..DATABASE_RETRIES {
            match self.programs.run(&command, &[tolerated, &[ISCSI_ERR_IDBM]].concat())? {
                ISCSI_ERR_IDBM => {}
                code => return Ok(code == 0),
            }
        }
        Ok(self.programs.run(&command, tolerated)? == 0)
    }

    fn log_in(&self, connection: &Connection, portal: &str) -> Result<()> {
        let target = &connection.target;
        if !self.iscsiadm(target, &["-p", portal], &[ISCSI_ERR_NO_OBJS_FOUND])? {
            self.iscsiadm(target, &["-p", portal, "-o", "new"], &[])?;
        }
        let settings = [
            // After a reboot, the volume may belong to another node.
            ("node.startup", "manual"),
            ("node.session.scan", "auto"),
            ("node.session.auth.authmethod", "CHAP"),
            ("node.session.auth.chap_algs", "SHA3-256,SHA256"),
            ("node.session.auth.username", &connection.chap_user),
            // The default of 8 takes two minutes at a dead gateway, which is all the time that the kubelet allows.
            ("node.session.initial_login_retry_max", "1"),
        ];
        let mut update = vec!["-p", portal, "-o", "update"];
        update.extend(settings.into_iter().flat_map(|(key, value)| ["-n", key, "-v", value]));
        self.iscsiadm(target, &update, &[])?;
        self.store_secret(connection)?;
        self.iscsiadm(target, &["-p", portal, "--login"], &[ISCSI_ERR_SESS_EXISTS]).map(drop)
    }

    /// iscsiadm takes a secret only as an argument, which `ps` shows, so this adds it to the target's records.
    /// iscsiadm creates those for root alone, and uses the last line of each setting.
    fn store_secret(&self, Connection { target, chap_secret, .. }: &Connection) -> Result<()> {
        if chap_secret.contains(char::is_control) {
            return Err(Status::invalid_argument("the CHAP secret contains a control character"));
        }
        let mut records = Vec::new();
        for directory in self.node_databases.iter().map(|database| database.join(&target.name)) {
            find_files(&directory, &mut records).map_err(cannot("list", &directory))?;
        }
        if records.is_empty() {
            let databases = NODE_DATABASES.join(" or ");
            return Err(Status::failed_precondition(format!("open-iscsi must keep its node records in {databases}")));
        }
        let line = format!("node.session.auth.password = {chap_secret}\n");
        records.iter().try_for_each(|record| self.programs.append(record, &line))
    }

    fn paths_wanted(&self, target: &Target) -> usize {
        if self.uses_multipath { target.portals.len() } else { 1 }
    }

    fn multipath(&self, arguments: &[&str]) -> Result<()> {
        self.programs.run(&[&["multipath"], arguments].concat(), &[MULTIPATH_FAILED]).map(drop)
    }

    /// Retries, because udev opens a device briefly after it is closed.
    fn remove_map(&self, wwid: &str) -> Result<()> {
        wait_for(&format!("the last user of multipath map {wwid} to close it"), self.timeout, || {
            if let Some(map) = self.sysfs.map_of(wwid)? {
                // The queued I/O of a fenced node would keep the map open.
                self.programs.run(&["multipathd", "disablequeueing", "map", &map.name], &[MULTIPATH_FAILED])?;
                self.multipath(&["-f", &map.name])?;
            }
            Ok(self.sysfs.map_of(wwid)?.is_none().then_some(()))
        })
    }
}

/// A portal has one record, or a directory of them once its portal group is known.
fn find_files(path: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if path.is_dir() {
        return path.read_dir()?.try_for_each(|entry| find_files(&entry?.path(), files));
    }
    files.extend(path.is_file().then(|| path.to_owned()));
    Ok(())
}

/// The WWID of the target's disk. It follows from the name, so it is known before the first path and after the last.
fn wwid(target: &Target) -> Option<String> {
    let (prefix, volume) = target.name.rsplit_once(":volume-")?;
    // The name has the cluster's id folded to 64 bits, which folds to itself.
    let cluster = ClusterId(u64::from_str_radix(prefix.rsplit_once(':')?.1, 16).ok()?.into());
    let volume = StableId(volume.parse().ok()?);
    let naa = u128::from_be_bytes(unit_id(cluster, volume));
    (target_name(cluster, volume) == target.name).then(|| format!("3{naa:032x}"))
}

impl Attacher for Iscsi {
    fn node_id(&self) -> Result<String> {
        let unusable = |reason: &str| {
            let file = self.initiator_file.display();
            Status::failed_precondition(format!("cannot use {file}: {reason}; install open-iscsi and start iscsid"))
        };
        let text = std::fs::read_to_string(&self.initiator_file).map_err(|error| unusable(&error.to_string()))?;
        let name = text.lines().rev().find_map(|line| line.trim().strip_prefix("InitiatorName="));
        name.map(str::to_ascii_lowercase)
            .filter(|name| is_initiator_name(name))
            .ok_or_else(|| unusable("it has no valid InitiatorName"))
    }

    fn attach(&self, connection: &Connection) -> Result<PathBuf> {
        let target = &connection.target;
        let wwid = wwid(target)
            .ok_or_else(|| Status::invalid_argument(format!("{:?} is not an Ashlar target", target.name)))?;
        if self.uses_multipath && self.device(target)?.is_none() {
            // With find_multipaths, a disk with one path is mapped only if its WWID is registered.
            self.multipath(&["-a", &wwid])?;
            // An interrupted call may have left disks without a map. Only multipathd may create it, because a map that
            // it does not monitor never regains a failed path.
            for disk in self.sysfs.disks(&target.name)? {
                self.programs.run(&["multipathd", "add", "path", &disk], &[MULTIPATH_FAILED])?;
            }
        }
        let mut failure = None;
        for portal in &target.portals {
            if self.sysfs.sessions(&target.name)?.len() < self.paths_wanted(target)
                && let Err(error) = self.log_in(connection, portal)
            {
                tracing::warn!(portal, error = error.message(), "cannot log in");
                failure = Some(error);
            }
        }
        // One path is enough, so that pods start while a gateway is down.
        if let Some(error) = failure
            && self.sysfs.sessions(&target.name)?.is_empty()
        {
            return Err(error);
        }
        let device = if self.uses_multipath { "multipathd to map" } else { "the disk of" };
        wait_for(&format!("{device} {}", target.name), self.timeout, || self.device(target))
    }

    fn device(&self, target: &Target) -> Result<Option<PathBuf>> {
        let mut disks = self.sysfs.disks(&target.name)?;
        let map = self.sysfs.map_over(&disks)?.map(|map| map.disk);
        let disk = map.or(disks.pop().filter(|_| !self.uses_multipath));
        Ok(disk.filter(|disk| self.sysfs.bytes(disk) > 0).map(|disk| Path::new("/dev").join(disk)))
    }

    fn resize(&self, target: &Target, bytes: i64) -> Result<()> {
        let disks = self.sysfs.disks(&target.name)?;
        // Gateways learn the new size at different times, and a map must not grow beyond any of its paths.
        let size = wait_for("every path to report the new size", self.timeout, || {
            disks.iter().try_for_each(|disk| self.sysfs.rescan(disk))?;
            let sizes: Vec<i64> = disks.iter().map(|disk| self.sysfs.bytes(disk)).collect();
            Ok(sizes.first().copied().filter(|first| *first >= bytes && sizes.iter().all(|size| size == first)))
        })?;
        let Some(map) = self.sysfs.map_over(&disks)? else { return Ok(()) };
        wait_for(&format!("multipathd to resize {}", map.name), self.timeout, || {
            self.programs.run(&["multipathd", "resize", "map", &map.name], &[MULTIPATH_FAILED])?;
            Ok((self.sysfs.bytes(&map.disk) >= size).then_some(()))
        })
    }

    fn fault(&self, target: &Target) -> Result<Option<String>> {
        let up = self.sysfs.sessions(&target.name)?.iter().filter(|session| session.is_logged_in).count();
        let wanted = self.paths_wanted(target);
        Ok((up < wanted).then(|| format!("{up} of {wanted} iSCSI paths are up")))
    }

    fn detach(&self, target: &Target) -> Result<()> {
        let map = self.sysfs.map_over(&self.sysfs.disks(&target.name)?)?;
        // A fenced node's map can outlive its sessions, and would send its queued writes to the paths of the next login.
        let wwid = map.map(|map| map.wwid).or_else(|| wwid(target));
        if let Some(wwid) = &wwid {
            self.remove_map(wwid)?;
        }
        if !self.sysfs.sessions(&target.name)?.is_empty() {
            self.iscsiadm(target, &["--logout"], &[ISCSI_ERR_NO_OBJS_FOUND])?;
        }
        if let Some(wwid) = &wwid {
            // Any event of a path before the logout makes multipathd create the map again.
            self.remove_map(wwid)?;
            if self.uses_multipath {
                self.multipath(&["-w", wwid])?;
            }
        }
        self.iscsiadm(target, &["-o", "delete"], &[ISCSI_ERR_NO_OBJS_FOUND]).map(drop)
    }
}
