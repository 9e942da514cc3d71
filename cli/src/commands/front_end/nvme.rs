//! `ashlar nvme`: subsystems, their permitted hosts, and reservations.

use super::targets::{self, Listed};
use crate::args::NvmeCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_display::text::printable;
use ashlar_driver_nvme::Reservations;
use ashlar_types::Name;
use ashlar_types::iscsi::IscsiInitiator;
use ashlar_types::nvme::{Fabric, HostKeys};
use serde::Serialize;

pub async fn run(control: &Control, command: NvmeCommand) -> Result<Output, CliError> {
    match command {
        NvmeCommand::Subsystems => subsystems(control).await,
        NvmeCommand::Reservations { name } => reservations(control, name).await,
    }
}

pub fn stored_keys(volume: &Name, entry: &IscsiInitiator) -> Result<HostKeys, CliError> {
    HostKeys::of(entry).map_err(|error| CliError::Precondition {
        what: format!("a stored NVMe key of {volume} is invalid ({error}); detach the volume and attach it again"),
    })
}

async fn subsystems(control: &Control) -> Result<Output, CliError> {
    let mut table = Table::new(&["VOLUME", "SUBSYSTEM", "PORTALS", "HOSTS"]);
    let mut values = Vec::new();
    for Listed { target, portals, portals_cell } in targets::with_portals(control, Fabric::Nvme).await? {
        let (volume, mut hosts) = (target.volume_name, Vec::new());
        for entry in target.initiators {
            let HostKeys { host, controller, tls } = stored_keys(&volume, &entry)?;
            let [dhchap, dhchap_mutual, tls] = [host, controller, tls].map(|key| key.is_some());
            hosts.push(HostJson { nqn: entry.name, dhchap, dhchap_mutual, tls });
        }
        let described: Vec<String> = hosts.iter().map(describe_host).collect();
        table.row([volume.to_string(), target.name.clone(), portals_cell, described.join(",")]);
        values.push(SubsystemJson { volume, nqn: target.name, gateways: target.gateways, portals, hosts });
    }
    Ok(Output::new(table.render(), values))
}

fn describe_host(host: &HostJson) -> String {
    let name = host.nqn.as_deref().unwrap_or("any");
    let dhchap = host.dhchap.then_some(if host.dhchap_mutual { "mutual DH-HMAC-CHAP" } else { "DH-HMAC-CHAP" });
    let required: Vec<&str> = dhchap.into_iter().chain(host.tls.then_some("TLS")).collect();
    if required.is_empty() { name.to_owned() } else { format!("{name} ({})", required.join(" and ")) }
}

async fn reservations(control: &Control, name: Option<Name>) -> Result<Output, CliError> {
    let mut table = Table::new(&["VOLUME", "HOST", "HOST ID", "KEY", "RESERVATION"]);
    let mut values = Vec::new();
    for (volume, stored) in targets::reservations::<Reservations>(control, Fabric::Nvme, name).await? {
        let kind = stored.kind.as_ref().map(ToString::to_string);
        let mut registrants = Vec::new();
        for registrant in &stored.registrants {
            let (host_id, key) = (registrant.host.to_string(), format!("{:#018x}", registrant.key));
            let holder = stored.holds(registrant.host);
            let held = kind.clone().filter(|_| holder).unwrap_or_default();
            table.row([volume.to_string(), printable(&registrant.nqn), host_id.clone(), key.clone(), held]);
            registrants.push(RegistrantJson { host_nqn: registrant.nqn.clone(), host_id, key, holder });
        }
        values.push(ReservationsJson { volume, generation: stored.generation, r#type: kind, registrants });
    }
    Ok(Output::new(table.render(), values))
}

#[derive(Serialize)]
struct SubsystemJson {
    volume: Name,
    nqn: String,
    gateways: Vec<String>,
    portals: Vec<String>,
    hosts: Vec<HostJson>,
}

#[derive(Serialize)]
struct HostJson {
    nqn: Option<String>,
    dhchap: bool,
    dhchap_mutual: bool,
    tls: bool,
}

#[derive(Serialize)]
struct ReservationsJson {
    volume: Name,
    generation: u32,
    r#type: Option<String>,
    registrants: Vec<RegistrantJson>,
}

#[derive(Serialize)]
struct RegistrantJson {
    host_nqn: String,
    host_id: String,
    key: String,
    holder: bool,
}
