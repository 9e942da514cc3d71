//! Starts each kind of daemon for `--start`, and waits until it serves. The functions return the names of the units.

use super::systemd;
use crate::commands::mds;
use crate::config::{self, GatewayConfig, MdsConfig};
use crate::control::Control;
use crate::error::CliError;
use crate::host_folder::HostFolder;
use ashlar_types::OsdId;
use ashlar_types::control::{ControlReply, ControlRequest};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// Short, so that a daemon that has exited is noticed soon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn start_mds(control: &Control, folder: &HostFolder) -> Result<String, CliError> {
    let config: MdsConfig = config::read(&folder.config("mds"))?;
    let control = control.clone().with_patience(PROBE_TIMEOUT);
    let probe = async || {
        let nodes = mds::nodes(&control).await.map_err(|error| error.one_line())?;
        let Some(own) = nodes.iter().find(|node| node.id.0 == config.id && node.heard) else {
            return Err(format!("the leader cannot reach it at {}", config.listen));
        };
        // Learners are promoted only when that makes the number of voters odd.
        let is_vote_due = nodes.len() % 2 == 1 && nodes.iter().all(|node| node.heard);
        if is_vote_due && !own.votes { Err("it has not caught up with the leader".into()) } else { Ok(()) }
    };
    systemd::start("mds")?.wait(probe).await
}

pub async fn start_gateway(control: &Control, folder: &HostFolder) -> Result<String, CliError> {
    let config: GatewayConfig = config::read(&folder.config("gateway"))?;
    let control = control.clone().with_patience(PROBE_TIMEOUT);
    let probe = async || {
        let greeting = async { UnixStream::connect(&config.nbd_socket).await?.read_exact(&mut [0; 18]).await };
        if !matches!(tokio::time::timeout(PROBE_TIMEOUT, greeting).await, Ok(Ok(_))) {
            return Err(format!("it does not serve NBD on {}", config.nbd_socket.display()));
        }
        // `volume attach` chooses from this list, which not every role may read.
        if let Ok(ControlReply::Gateways(all)) = control.ask(ControlRequest::GatewayList).await
            && !all.iter().any(|gateway| gateway.name == config.name && gateway.up && !gateway.host.is_empty())
        {
            return Err("it has not reported to the metadata service".into());
        }
        Ok(())
    };
    systemd::start("gateway")?.wait(probe).await
}

pub async fn start_osds(control: &Control, ids: &[OsdId]) -> Result<Vec<String>, CliError> {
    let control = control.clone().with_patience(PROBE_TIMEOUT);
    // All are started first, so that one bad disk does not hold up the others.
    let starting: Vec<_> = ids.iter().map(|id| systemd::start(&format!("osd-{}", id.0))).collect();
    let mut units = Vec::new();
    for (id, unit) in ids.iter().zip(starting) {
        let probe = async || {
            let view = control.view().await.map_err(|error| error.one_line())?;
            if view.osds.get(id).is_some_and(|osd| osd.up) { Ok(()) } else { Err(format!("{id} is still down")) }
        };
        units.push(unit?.wait(probe).await?);
    }
    Ok(units)
}
