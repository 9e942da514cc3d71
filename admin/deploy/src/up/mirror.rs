//! `up --mirror-listen`. The address is stored only in the API's configuration. Peers know it, so `up` never moves it.

use super::{MirrorListen, Services, configs, ports, services};
use crate::config::{self, ApiConfig, MirrorConfig};
use crate::error::DeployError;
use crate::layout::Service;
use crate::progress::note;
use crate::setup::address::check_own;
use crate::{down, process};
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::time::Duration;

const DEFAULT_PORTS: Range<u16> = MirrorConfig::PORT_DEFAULT..ports::MDS_PORT;

#[derive(Clone, Copy, Debug)]
pub struct Change {
    from: Option<SocketAddr>,
    to: Option<SocketAddr>,
}

/// Chooses and checks the address, so that a mistake does not stop a running API.
pub fn plan(services: &Services<'_>, option: Option<MirrorListen>) -> Result<Option<Change>, DeployError> {
    let Some(option) = option else { return Ok(None) };
    let path = services.layout.config(Service::Api);
    let from = if path.exists() { config::load::<ApiConfig>(&path)?.mirror.map(|table| table.listen) } else { None };
    let MirrorListen::On { ip, port } = option else { return Ok(from.map(|_| Change { from, to: None })) };
    check_own(ip)?;
    let old_port = from.map(|address| address.port());
    let is_running = process::running(&services.layout.pid_file(Service::Api))?.is_some();
    let own = services::all_addresses(&services.cluster);
    let check = |port: u16| match own.iter().any(|address| address.ends_with(&format!(":{port}"))) {
        true => Err(format!("another service of this cluster uses port {port}")),
        false if is_running && old_port == Some(port) => Ok(port),
        false => TcpListener::bind((ip, port))
            .map(|_| port)
            .map_err(|error| format!("cannot listen on port {port}: {error}")),
    };
    let port = match port.or(old_port) {
        Some(port) => check(port),
        None => DEFAULT_PORTS.flat_map(check).next().ok_or("all default ports are in use".into()),
    };
    let port = port
        .map_err(|why| DeployError::Usage { what: format!("--mirror-listen: {why}; choose another with IP:PORT") })?;
    let to = Some(SocketAddr::new(ip, port));
    Ok((to != from).then_some(Change { from, to }))
}

/// Stops the API and changes its configuration. In this order, an interrupted `up` leaves no API on the old address.
pub async fn apply(services: &Services<'_>, Change { from, to }: Change) -> Result<(), DeployError> {
    let path = services.layout.config(Service::Api);
    down::stop(services.layout, &[Service::Api], Duration::from_secs(down::STOP_SECONDS))?;
    if to.is_none() {
        ashlar_mirror_link::pairing::withdraw_endpoint(&services.control()?).await?;
    }
    configs::write(services.layout, &services.cluster, Service::Api)?;
    config::write_decided(&path, config::load::<ApiConfig>(&path)?, |config, old| {
        config.mirror =
            to.map(|listen| MirrorConfig { listen, advertise: old.mirror.and_then(|table| table.advertise) });
    })?;
    if let Some((from, to)) = from.zip(to) {
        note(&format!(
            "the mirror endpoint moves from {from} to {to}; update peers with `ashlar mirror peer set NAME --address`"
        ));
    }
    Ok(())
}
