//! `ashlar down`: SIGTERM, patience, then SIGKILL. Those who need others stop first. Data stays.

use crate::cluster_file::ClusterFile;
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process::{self, Running};
use crate::progress::note;
use crate::up::{inventory, origin};
use rustix::process::Signal;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long each process may take, unless told otherwise.
pub const STOP_SECONDS: u64 = 10;
const FOLDER_PATIENCE: Duration = Duration::from_secs(90);

/// Stops the cluster in `folder`, and returns the daemons that had to be killed after `timeout`.
pub fn run(folder: &Path, timeout: Duration) -> Result<Vec<String>, DeployError> {
    let layout = Layout::new(folder)?;
    let Some(cluster) = ClusterFile::load(&layout)? else {
        inventory::check_empty(&layout)?;
        return Err(DeployError::NoCluster { folder: folder.to_owned() });
    };
    origin::check_pid_files(&layout, &cluster)?;
    layout.make_folders()?;
    stop_supervisor(&layout, timeout)?;
    let _lock = process::lock_folder(&layout.lock_file(), folder, FOLDER_PATIENCE)?;
    stop_all(&layout, &cluster, timeout)
}

/// An `up --foreground` would start again what we stop; it stops everything itself.
fn stop_supervisor(layout: &Layout, patience: Duration) -> Result<(), DeployError> {
    let Some(supervisor) = process::running(&layout.supervisor_file())? else { return Ok(()) };
    supervisor.signal(Signal::TERM)?;
    // Its three groups of daemons may take this long each.
    if !supervisor.wait(patience.saturating_mul(3))? {
        note(&format!("`ashlar up --foreground` (pid {}) did not exit, killing it", supervisor.pid));
        supervisor.signal(Signal::KILL)?;
        supervisor.wait(Duration::from_secs(10))?;
    }
    Ok(())
}

/// Stops every daemon of the folder; returns those that had to be killed.
pub fn stop_all(layout: &Layout, cluster: &ClusterFile, patience: Duration) -> Result<Vec<String>, DeployError> {
    let mut services = cluster.services();
    services.extend(inventory::unlisted_osds(layout, cluster).into_iter().map(Service::Osd));
    let pick = |wanted: fn(&Service) -> bool| services.iter().copied().filter(wanted).collect::<Vec<_>>();
    let mut killed = Vec::new();
    // The gateways and the API answer what they have. The metadata service before the OSDs: it would take each that stops out of its PGs, and
    // the data would hang on the last one. As it is, all copies are in sync when they come back.
    killed.extend(stop(layout, &pick(|s| matches!(s, Service::Gateway(_) | Service::Api)), patience)?);
    killed.extend(stop(layout, &pick(|s| matches!(s, Service::Mds(_))), patience)?);
    killed.extend(stop(layout, &pick(|s| matches!(s, Service::Osd(_))), patience)?);
    crate::up::tls::withdraw(layout, cluster);
    Ok(killed)
}

/// Returns those that had to be killed.
pub fn stop(layout: &Layout, services: &[Service], patience: Duration) -> Result<Vec<String>, DeployError> {
    let mut running: Vec<(Service, Running)> = Vec::new();
    for service in services {
        let pid_file = layout.pid_file(*service);
        if let Some(process) = process::running(&pid_file)?.or_else(|| process::holder_of_deleted(&pid_file)) {
            process.signal(Signal::TERM)?;
            running.push((*service, process));
        }
    }
    let deadline = Instant::now() + patience;
    let mut killed = Vec::new();
    for (service, process) in running {
        if !process.wait(deadline.saturating_duration_since(Instant::now()))? {
            note(&format!("{service} (pid {}) did not exit within {} s, killing it", process.pid, patience.as_secs()));
            process.signal(Signal::KILL)?;
            process.wait(Duration::from_secs(10))?;
            killed.push(service.to_string());
        }
    }
    Ok(killed)
}
