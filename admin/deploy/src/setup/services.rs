//! Starts each kind of daemon for `--start`, and waits until it serves. The functions return the names of the units.

use super::systemd;
use crate::cluster::{self, Probe};
use crate::config::{self, ApiConfig, GatewayConfig, MdsConfig};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use ashlar_http_client::Connection;
use ashlar_types::OsdId;
use ashlar_volume_api::http::CLUSTER_HEADER;
use ashlar_wire_control::ControlClient;
use hyper::Request;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// Short, so that a daemon that has exited is noticed soon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn start_mds(control: &ControlClient, folder: &HostFolder) -> Result<String, DeployError> {
    let config: MdsConfig = config::read(&folder.config("mds"))?;
    let control = Probe { client: control.clone(), timeout: PROBE_TIMEOUT };
    let probe = async || {
        let nodes = cluster::mds_nodes(&control).await.map_err(|error| error.one_line())?;
        let Some(own) = nodes.iter().find(|node| node.id.0 == config.id && node.heard) else {
            return Err(format!("the leader cannot reach it at {}", config.listen));
        };
        // Learners are promoted only when that makes the number of voters odd.
        let is_vote_due = nodes.len() % 2 == 1 && nodes.iter().all(|node| node.heard);
        if is_vote_due && !own.votes { Err("it has not caught up with the leader".into()) } else { Ok(()) }
    };
    systemd::start("mds")?.wait(probe).await
}

pub async fn start_gateway(control: &ControlClient, folder: &HostFolder) -> Result<String, DeployError> {
    let config: GatewayConfig = config::read(&folder.config("gateway"))?;
    let control = Probe { client: control.clone(), timeout: PROBE_TIMEOUT };
    let probe = async || {
        let greeting = async { UnixStream::connect(&config.nbd_socket).await?.read_exact(&mut [0; 18]).await };
        if !matches!(tokio::time::timeout(PROBE_TIMEOUT, greeting).await, Ok(Ok(_))) {
            return Err(format!("it does not serve NBD on {}", config.nbd_socket.display()));
        }
        // `volume attach` chooses from this list, which not every role may read.
        if let Ok(all) = ashlar_ops::gateway::list(&control).await
            && !all.iter().any(|gateway| gateway.name == config.name && gateway.up && !gateway.host.is_empty())
        {
            return Err("it has not reported to the metadata service".into());
        }
        Ok(())
    };
    systemd::start("gateway")?.wait(probe).await
}

pub async fn start_api(folder: &HostFolder) -> Result<String, DeployError> {
    let address = config::read::<ApiConfig>(&folder.config("api"))?.listen.to_string();
    let cluster = folder.load()?.cluster;
    let probe = async || {
        let serves = serves_api(&address, &cluster, PROBE_TIMEOUT).await;
        if serves { Ok(()) } else { Err(format!("it does not answer on {address}")) }
    };
    systemd::start("api")?.wait(probe).await
}

/// Whether the API of this very cluster answers there. An HTTPS port answers the health check over plain HTTP too.
pub(crate) async fn serves_api(address: &str, cluster: &str, timeout: Duration) -> bool {
    let probe = async {
        let request = Request::get("/healthcheck").body(String::new()).ok()?;
        let response = Connection::open(address).await.ok()?.send(request).await.ok()?;
        Some(response.headers().get(CLUSTER_HEADER)? == cluster)
    };
    tokio::time::timeout(timeout, probe).await == Ok(Some(true))
}

pub async fn start_osds(control: &ControlClient, ids: &[OsdId]) -> Result<Vec<String>, DeployError> {
    let control = Probe { client: control.clone(), timeout: PROBE_TIMEOUT };
    // All are started first, so that one bad disk does not hold up the others.
    let starting: Vec<_> = ids.iter().map(|id| systemd::start(&format!("osd-{}", id.0))).collect();
    let mut units = Vec::new();
    for (id, unit) in ids.iter().zip(starting) {
        let probe = async || {
            let view = cluster::view(&control).await.map_err(|error| error.one_line())?;
            if view.osds.get(id).is_some_and(|osd| osd.up) { Ok(()) } else { Err(format!("{id} is still down")) }
        };
        units.push(unit?.wait(probe).await?);
    }
    Ok(units)
}

/// The OSD that a daemon such as `osd-3` runs.
pub fn osd_of(daemon: &str) -> Option<OsdId> {
    daemon.strip_prefix("osd-")?.parse().ok().map(OsdId)
}

/// Keeps those of these names that are daemons, and whose units run or are enabled.
pub fn in_use(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let is_daemon = |name: &str| ["mds", "gateway", "api"].contains(&name) || osd_of(name).is_some();
    names.into_iter().filter(|name| is_daemon(name) && systemd::is_in_use(name)).collect()
}

/// Stops all but the metadata node, which the others need while they stop.
pub fn stop_all_but_mds(daemons: &[String]) -> Result<(), DeployError> {
    daemons.iter().filter(|daemon| *daemon != "mds").try_for_each(|daemon| systemd::stop(daemon))
}

pub async fn restart(
    control: &ControlClient,
    folder: &HostFolder,
    daemons: &[String],
) -> Result<Vec<String>, DeployError> {
    let has = |name: &str| daemons.iter().any(|daemon| daemon == name);
    stop_all_but_mds(daemons)?;
    let mut units = Vec::new();
    if has("mds") {
        systemd::stop("mds")?;
        units.push(start_mds(control, folder).await?);
    }
    // One bad disk must not keep the front ends down.
    let osds = start_known_osds(control, daemons).await;
    if has("gateway") {
        units.push(start_gateway(control, folder).await?);
    }
    if has("api") {
        units.push(start_api(folder).await?);
    }
    units.extend(osds?);
    Ok(units)
}

/// Starts the OSDs among `daemons`, except those that were removed from the cluster.
pub async fn start_known_osds(control: &ControlClient, daemons: &[String]) -> Result<Vec<String>, DeployError> {
    let view = cluster::view(control).await?;
    let ids = daemons.iter().filter_map(|daemon| osd_of(daemon)).filter(|id| view.osds.contains_key(id));
    start_osds(control, &ids.collect::<Vec<_>>()).await
}
