//! Real daemons on five hosts that are network namespaces, for tests and measurements: three storage hosts in three racks, each with a metadata node
//! and two OSDs, and two hosts with a gateway. Needs root, iproute2 and nftables.
//! The machine's own network is never touched, and namespaces and daemons end with the thread that made them, however that ends.

mod cluster;
mod guest;
mod network;
mod oracle;
mod setup;
mod throttle;

pub use cluster::{Cluster, Daemon};
pub use guest::{Guest, Load};
pub use network::{Host, Network};

use crate::process::Process;
use std::process::Command;
use std::time::{Duration, Instant};

#[derive(Debug, thiserror::Error)]
pub enum HostsError {
    #[error("{what}: {source}")]
    System { what: String, source: std::io::Error },
    #[error("{command} failed: {said}")]
    Command { command: String, said: String },
    #[error("waited {} s in vain until {what}; last seen: {seen}", PATIENCE.as_secs())]
    Late { what: String, seen: String },
    #[error("sector {lba} of volume {volume} holds {found}; expected {expected}")]
    WrongData { volume: u64, lba: u64, found: String, expected: String },
}

pub type Result<T> = std::result::Result<T, HostsError>;

/// Far more than anything takes, also on a machine that is busy otherwise.
const PATIENCE: Duration = Duration::from_secs(90);

/// Asks until there is no obstacle any more.
pub fn wait_until(what: &str, mut obstacle: impl FnMut() -> Result<Option<String>>) -> Result<()> {
    let begin = Instant::now();
    while let Some(seen) = obstacle()? {
        if begin.elapsed() > PATIENCE {
            return Err(HostsError::Late { what: what.to_owned(), seen });
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn system<E: Into<std::io::Error>>(what: impl std::fmt::Display) -> impl FnOnce(E) -> HostsError {
    move |source| HostsError::System { what: what.to_string(), source: source.into() }
}

fn start(command: &mut Command) -> Result<Process> {
    let started = command.spawn();
    started.map(Process).map_err(system(format!("{command:?}")))
}

/// What a program prints that must succeed.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output();
    let output = output.map_err(system(format!("{command:?}")))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    match output.status.success() {
        true => Ok(printed),
        false => Err(HostsError::Command {
            command: format!("{command:?}"),
            said: printed + &String::from_utf8_lossy(&output.stderr),
        }),
    }
}
