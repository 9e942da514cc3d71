//! Checks that this host's daemons listen, and that it reaches the metadata service and the OSDs.

use super::finding::{Finding, summarize};
use super::mtu;
use super::system::tool;
use crate::cluster;
use crate::error::DeployError;
use crate::installation::{Config, Daemon, Installation};
use crate::place::Place;
use ashlar_trust::Role;
use ashlar_types::view::ClusterView;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECTIONS_MAX: usize = 256;
const CHECK_ROUTE: &str = "check that it runs, and the routes and firewalls between the hosts";

struct Target {
    name: String,
    address: String,
    remedy: String,
}

pub async fn check(place: &Place, installation: &Installation) -> Vec<Finding> {
    let view = view(place).await;
    let needs_finish = view.as_ref().is_err_and(DeployError::needs_finish);
    let mut findings = match needs_finish {
        true => vec![Finding::skipped("daemons", "they wait for the metadata service")],
        false => {
            probe("daemons", "every local daemon listens", local_targets(place, installation, view.as_ref().ok())).await
        }
    };
    let remote = |name: String, address: String| Target { name, address, remedy: CHECK_ROUTE.into() };
    let nodes = place.mds_addresses().unwrap_or_default();
    let mut peers: Vec<_> = nodes.into_iter().map(|address| remote("the metadata node".into(), address)).collect();
    match view {
        Ok(view) => {
            findings.push(Finding::ok("metadata", "the metadata service answers this host"));
            let up = view.osds.iter().filter(|(_, osd)| osd.up);
            peers.extend(up.map(|(id, osd)| remote(id.to_string(), osd.address.clone())));
        }
        Err(error) => {
            let remedy = if needs_finish { "see docs/guide/upgrade.md" } else { "see docs/guide/recover.md" };
            findings.push(Finding::error("metadata", error.one_line(), remedy));
        }
    }
    let addresses = peers.iter().map(|peer| peer.address.clone()).collect();
    findings.extend(probe("network", "every metadata node and running OSD is reachable", peers).await);
    findings.extend(mtu::check(addresses).await);
    findings
}

async fn view(place: &Place) -> Result<ClusterView, DeployError> {
    cluster::view(&cluster::connect(place.mds_addresses()?, place.credentials(Role::Admin)?.as_deref())?).await
}

fn local_targets(place: &Place, installation: &Installation, view: Option<&ClusterView>) -> Vec<Target> {
    let targets = installation.daemons.iter().filter(|daemon| should_run(place, daemon)).filter_map(|daemon| {
        let address = match daemon.config.as_ref().ok()? {
            // With port 0, only the metadata service knows the address, and only once the OSD has started.
            Config::Osd(osd) if osd.listen.ends_with(":0") => {
                let registered = &view?.osds.get(&osd.osd)?.address;
                if registered.is_empty() { osd.listen.clone() } else { registered.clone() }
            }
            config => config.listen(),
        };
        let start = match place {
            Place::Host(folder) => folder.start_command(&daemon.name),
            _ => "ashlar up".into(),
        };
        Some(Target {
            name: daemon.name.clone(),
            address,
            remedy: format!(
                "read its log; unless it runs and waits for its disk or the metadata service, run `{start}`"
            ),
        })
    });
    targets.collect()
}

/// `init` and `join` configure the API, but leave it to the operator to enable it.
fn should_run(place: &Place, daemon: &Daemon) -> bool {
    let is_optional = matches!(place, Place::Host(_)) && daemon.name == "api";
    let is_enabled = |unit| tool("systemctl", &["is-enabled", unit]).as_deref() == Some("enabled");
    !is_optional || daemon.unit.as_deref().is_some_and(is_enabled)
}

async fn probe(check: &'static str, passed: &str, targets: Vec<Target>) -> Vec<Finding> {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let start = |Target { name, address, remedy }| {
        let slots = slots.clone();
        tokio::spawn(async move {
            let _slot = slots.acquire().await;
            let failed =
                |error| Finding::error(check, format!("cannot connect to {name} at {address}: {error}"), remedy);
            connect(&address).await.map_err(failed)
        })
    };
    let probes: Vec<_> = targets.into_iter().map(start).collect();
    let mut results = Vec::new();
    for probe in probes {
        results.push(probe.await.expect("a probe does not panic"));
    }
    summarize(check, passed, results)
}

async fn connect(address: &str) -> io::Result<()> {
    tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?.map(drop)
}
