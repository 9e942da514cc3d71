//! The agent's part in a rolling upgrade (docs/internals/upgrades.md). It has threads of its own, because work on a disk
//! blocks the agent's, and a restart must not hold up the coordinator.

mod coordinate;
mod follow;
mod units;

use crate::cluster;
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::place::Place;
use crate::progress::note;
use ashlar_trust::Role;
use ashlar_upgrade::core::Software;
use ashlar_wire_control::ControlClient;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_PERIOD: Duration = Duration::from_secs(3);

/// Starts the threads, and returns what the agent is to report. Only the default directory has systemd's units.
pub(super) async fn start(place: &Place) -> Result<watch::Receiver<Option<Software>>, DeployError> {
    let (report, software) = watch::channel(None);
    let Place::Host(folder) = place else { return Ok(software) };
    if !folder.is_default() {
        return Ok(software);
    }
    // This comes first, so that the agent never reports that it knows nothing of the installed program.
    let mut follower = follow::Follower::new(folder.clone(), report);
    let mut coordinator = coordinate::Candidate::new(folder.clone());
    keep_running("follow upgrades", async move || follower.run().await)?;
    keep_running("coordinate upgrades", async move || coordinator.run().await)?;
    // A witness or a hypervisor has no disks to manage.
    while !folder.keyring().path(Role::Osd).exists() {
        tokio::time::sleep(RETRY_PERIOD).await;
    }
    Ok(software)
}

fn keep_running(
    what: &'static str,
    mut work: impl AsyncFnMut() -> Result<Infallible, DeployError> + Send + 'static,
) -> Result<(), DeployError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| DeployError::System { what: "cannot start the I/O runtime", source })?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            let mut logged = String::new();
            loop {
                let Err(error) = work().await;
                if error.one_line() != logged {
                    logged = error.one_line();
                    note(&format!("cannot {what}, and will keep trying: {logged}"));
                }
                tokio::time::sleep(RETRY_PERIOD).await;
            }
        })
    });
    Ok(())
}

/// Reads the host's files anew, because its name, its certificate and the metadata nodes can change.
fn connect(folder: &HostFolder, role: Role) -> Result<(ControlClient, String), DeployError> {
    let host = folder.load()?;
    Ok((cluster::connect(host.mds, Some(&folder.keyring().path(role)))?, host.name.to_string()))
}
