//! `ashlar iscsi`: targets, who is logged in, and what initiators have reserved.

use super::gateway;
use super::targets::{self, Listed};
use crate::args::IscsiCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, note};
use ashlar_driver_iscsi::scsi::{Nexus, Reservations};
use ashlar_types::Name;
use ashlar_types::iscsi::{IscsiInitiator, IscsiSessions, SESSIONS};
use ashlar_types::nvme::Fabric;
use ashlar_wire_control::records;
use serde::Serialize;
use std::collections::BTreeMap;

pub async fn run(control: &Control, command: IscsiCommand) -> Result<Output, CliError> {
    match command {
        IscsiCommand::Targets => targets(control).await,
        IscsiCommand::Sessions => sessions(control).await,
        IscsiCommand::Reservations { name } => reservations(control, name).await,
    }
}

async fn targets(control: &Control) -> Result<Output, CliError> {
    let mut table = Table::new(&["VOLUME", "TARGET", "PORTALS", "INITIATORS"]);
    let mut values = Vec::new();
    for Listed { target, portals, portals_cell } in targets::with_portals(control, Fabric::Iscsi).await? {
        let who: Vec<String> = target.initiators.iter().map(describe_initiator).collect();
        table.row([target.volume_name.to_string(), target.name.clone(), portals_cell, who.join(",")]);
        values.push(TargetJson {
            volume: target.volume_name.clone(),
            target: target.name.clone(),
            lun: 0,
            gateways: target.gateways.clone(),
            portals,
            initiators: target.initiators.iter().map(initiator_json).collect(),
        });
    }
    Ok(Output::new(table.render(), values))
}

fn describe_initiator(entry: &IscsiInitiator) -> String {
    let name = entry.name.as_deref().unwrap_or("any");
    match &entry.login {
        Some(login) => format!("{name} (CHAP: {})", login.user),
        None => name.to_owned(),
    }
}

fn initiator_json(entry: &IscsiInitiator) -> InitiatorJson {
    InitiatorJson { name: entry.name.clone(), chap_user: entry.login.as_ref().map(|login| login.user.clone()) }
}

async fn sessions(control: &Control) -> Result<Output, CliError> {
    let names: BTreeMap<String, Name> =
        targets::all(control, Fabric::Iscsi).await?.into_iter().map(|t| (t.name, t.volume_name)).collect();
    let mut table = Table::new(&["VOLUME", "INITIATOR", "ADDRESS", "GATEWAY"]);
    let mut values = Vec::new();
    let down = gateway::down(control).await;
    for kept in records::all::<IscsiSessions>(control.client(), SESSIONS).await? {
        let IscsiSessions { gateway, sessions, total, .. } = kept.value;
        // A gateway's record outlasts its process.
        if total > 0 && down.contains(&gateway) {
            note(&format!("gateway {gateway:?} is down, so the sessions that it last reported are not listed"));
            continue;
        }
        let left_out = total.saturating_sub(sessions.len() as u64);
        for session in sessions {
            let volume = names.get(&session.target).map_or_else(|| session.target.clone(), Name::to_string);
            table.row([volume.clone(), session.initiator.clone(), session.address.clone(), gateway.clone()]);
            values.push(SessionJson {
                volume,
                target: session.target.clone(),
                initiator: session.initiator.clone(),
                address: session.address.clone(),
                gateway: gateway.clone(),
                since: session.since,
            });
        }
        if left_out > 0 {
            table.row([format!("and {left_out} more"), String::new(), String::new(), gateway]);
        }
    }
    Ok(Output::new(table.render(), values))
}

async fn reservations(control: &Control, name: Option<Name>) -> Result<Output, CliError> {
    let mut table = Table::new(&["VOLUME", "INITIATOR", "PORT", "KEY", "RESERVATION"]);
    let mut values = Vec::new();
    for (volume, stored) in targets::reservations(control, Fabric::Iscsi, name).await? {
        let Reservations { registrations, reservation, generation, .. } = stored;
        for registration in &registrations {
            let nexus = &registration.nexus;
            let held = reservation.as_ref().filter(|held| held.holder == *nexus).map(|held| format!("{:?}", held.kind));
            let (initiator, port) = names(nexus);
            table.row([
                volume.to_string(),
                initiator,
                port,
                format!("{:#018x}", registration.key),
                held.unwrap_or_default(),
            ]);
        }
        values.push(ReservationsJson {
            volume,
            generation,
            registrations: registrations
                .iter()
                .map(|r| RegistrationJson {
                    initiator: r.nexus.initiator.name.clone(),
                    port: r.nexus.port.0,
                    key: format!("{:#018x}", r.key),
                })
                .collect(),
            reservation: reservation.as_ref().map(|held| ReservationJson {
                r#type: format!("{:?}", held.kind),
                initiator: held.holder.initiator.name.clone(),
                port: held.holder.port.0,
            }),
        });
    }
    Ok(Output::new(table.render(), values))
}

fn names(nexus: &Nexus) -> (String, String) {
    (nexus.initiator.name.clone(), nexus.port.0.to_string())
}

#[derive(Serialize)]
struct TargetJson {
    volume: Name,
    target: String,
    lun: u16,
    gateways: Vec<String>,
    portals: Vec<String>,
    initiators: Vec<InitiatorJson>,
}

#[derive(Serialize)]
struct InitiatorJson {
    name: Option<String>,
    chap_user: Option<String>,
}

#[derive(Serialize)]
struct SessionJson {
    volume: String,
    target: String,
    initiator: String,
    address: String,
    gateway: String,
    since: u64,
}

#[derive(Serialize)]
struct ReservationsJson {
    volume: Name,
    generation: u32,
    registrations: Vec<RegistrationJson>,
    reservation: Option<ReservationJson>,
}

#[derive(Serialize)]
struct RegistrationJson {
    initiator: String,
    port: u16,
    key: String,
}

#[derive(Serialize)]
struct ReservationJson {
    r#type: String,
    initiator: String,
    port: u16,
}
