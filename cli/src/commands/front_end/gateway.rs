//! `ashlar gateway list`, `restart`, `disconnect` and `readmit`, and which gateway gets a volume when none is named.

use crate::args::{AttachArgs, RestartArgs};
use crate::commands::osd::or_dash;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::config::{self, GatewayConfig};
use ashlar_deploy::place::Place;
use ashlar_gateway::restart::{self, Restarted};
use ashlar_ops::gateway::{self, ChoiceOptions};
use ashlar_trust::hosts::host_name;
use ashlar_types::DiskName;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::daemon::GatewayInfo;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

pub async fn list(control: &Control) -> Result<Output, CliError> {
    let gateways = gateway::list(control).await?;
    let mut table = Table::new(&["GATEWAY", "STATE", "HOST", "ATTACHED", "NBD"]);
    for GatewayInfo { name, host, up, nbd_address, attachments } in gateways.clone() {
        table.row([name, if up { "up" } else { "down" }.into(), or_dash(&host), attachments.to_string(), nbd_address]);
    }
    Ok(Output::new(table.render(), gateways))
}

pub async fn restart(place: Option<Place>, args: RestartArgs) -> Result<Output, CliError> {
    let gateways = match &args.config {
        Some(path) => config::load(path).map(|config: GatewayConfig| vec![(config.name, config.nbd_socket)])?,
        None => {
            let ours = Place::or_default(place)?.gateways().into_iter().flatten();
            let meant = ours.filter(|(entry, runs)| args.name.as_ref().map_or(*runs, |name| entry.name == *name));
            meant.map(|(entry, _)| (entry.name, entry.nbd_socket)).collect()
        }
    };
    if gateways.is_empty() {
        let what =
            "no matching gateway is running in a local cluster directory; specify the gateway's configuration file \
             with --config"
                .to_owned();
        return Err(CliError::Usage { what });
    }
    let (mut lines, mut values, mut losses) = (Vec::new(), Vec::new(), Vec::new());
    for (name, socket) in gateways {
        let Restarted { connections, vhost_user_connections, lost, milliseconds } =
            restart::ask(&name, &socket).await?;
        let kept = format!("{connections} NBD, {vhost_user_connections} vhost-user");
        lines.push(format!("{name} restarted in {milliseconds} ms; connections kept: {kept}"));
        if lost > 0 {
            losses.push(format!("{name} is running, but has lost {lost} of its connections; its log has the cause"));
        }
        values.push(RestartJson { gateway: name, connections, vhost_user_connections, lost, milliseconds });
    }
    Ok(Output::new(lines.join("\n"), values).failed((!losses.is_empty()).then(|| losses.join("\n"))))
}

pub async fn disconnect(disk: &DiskName, config: &Path, dry_run: bool) -> Result<Output, CliError> {
    let GatewayConfig { name: gateway, nbd_socket, .. } = config::load::<GatewayConfig>(config)?;
    let connections = ashlar_gateway::disconnect::ask(&nbd_socket, disk, dry_run).await?;
    let text =
        format!("NBD connections to {disk} at {gateway}: {connections} {}", if dry_run { "open" } else { "closed" });
    Ok(Output::new(text, DisconnectJson { gateway, connections, closed: !dry_run }))
}

pub async fn readmit(disk: &DiskName, config: &Path) -> Result<Output, CliError> {
    let GatewayConfig { name: gateway, nbd_socket, .. } = config::load::<GatewayConfig>(config)?;
    let guests = ashlar_gateway::disconnect::readmit(&nbd_socket, disk).await?;
    Ok(Output::new(format!("guests of {disk} at {gateway}: {guests} readmitted"), ReadmitJson { gateway, guests }))
}

/// For lists that mention gateways. Empty if a new leader cannot say yet, or if the caller may not ask.
pub async fn heard(control: &Control) -> Vec<GatewayInfo> {
    const TIMEOUT: Duration = Duration::from_millis(500);
    match control.client().request_within(ControlRequest::GatewayList, TIMEOUT).await {
        Ok(ControlReply::Gateways(gateways)) => gateways,
        _ => Vec::new(),
    }
}

/// The gateways that the leader does not hear.
pub async fn down(control: &Control) -> BTreeSet<String> {
    down_among(&heard(control).await)
}

pub fn down_among(gateways: &[GatewayInfo]) -> BTreeSet<String> {
    gateways.iter().filter(|gateway| !gateway.up).map(|gateway| gateway.name.clone()).collect()
}

/// What follows a gateway's name or address in a list.
pub fn down_mark(down: &BTreeSet<String>, gateway: &str) -> &'static str {
    if down.contains(gateway) { " (down)" } else { "" }
}

/// Refuses a mistyped name before a volume is taken from its holder for it.
pub async fn check_registered(control: &Control, name: &str) -> Result<(), CliError> {
    if gateway::list(control).await?.iter().all(|gateway| gateway.name != name) {
        let what = format!("no gateway {name:?} has ever started; see `ashlar gateway list`");
        return Err(CliError::NotFound { what });
    }
    Ok(())
}

pub async fn is_local(control: &Control, name: &str) -> Result<bool, CliError> {
    let here = [host_name(), caller(control)];
    Ok(gateway::list(control).await?.iter().any(|gateway| gateway.name == name && here.contains(&gateway.host)))
}

/// Refuses a gateway of another host before a volume is taken from its holder for it.
pub async fn check_local(control: &Control, name: &str) -> Result<(), CliError> {
    if is_local(control, name).await? {
        return Ok(());
    }
    let what = format!("--device needs a gateway on this host, and {name:?} is not one; see `ashlar gateway list`");
    Err(CliError::Precondition { what })
}

fn caller(control: &Control) -> String {
    control.client().credentials().map_or_else(host_name, |own| own.identity().name.into())
}

/// Among those that are up, serve the protocol, and are on `--host` if that is given.
pub async fn choose(control: &Control, args: &AttachArgs) -> Result<String, CliError> {
    let volume = control.volume(args.name.volume.clone()).await?;
    let view = control.view().await?;
    let caller = caller(control);
    let mut options = ChoiceOptions::default();
    options.host = args.host.as_deref();
    options.needs_fabric = args.fabric();
    options.near = Some((&caller, &view));
    options.holders = volume.attachments.iter().filter(|a| a.name == args.name).map(|a| a.gateway.as_str()).collect();
    gateway::choose(control, &options).await?.map(|chosen| chosen.name).ok_or_else(|| {
        let on_host = args.host.as_ref().map_or_else(String::new, |host| format!(" on host {host:?}"));
        let fabric = args.fabric().map_or_else(String::new, |fabric| format!("{fabric} "));
        CliError::NoGateway { wanted: format!("{fabric}gateway{on_host}") }
    })
}

#[derive(Serialize)]
struct RestartJson {
    gateway: String,
    connections: usize,
    vhost_user_connections: usize,
    lost: usize,
    milliseconds: u128,
}

#[derive(Serialize)]
struct DisconnectJson {
    gateway: String,
    connections: usize,
    closed: bool,
}

#[derive(Serialize)]
struct ReadmitJson {
    gateway: String,
    guests: usize,
}
