//! `ashlar host remove`, and the steps that `host replace` and `host rename` share with it. Each step starts from what
//! the cluster still has of the host, and the host's record goes last, so a repeated command finishes the work.

use super::inventory::Inventory;
use super::{assignments, check_not_own, needs_new_keys, replace_keys, save_revoked, unknown};
use crate::commands::{drain, mds, osd_set, plan};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::place::Place;
use ashlar_deploy::up::gateways;
use ashlar_trust::Role;
use ashlar_trust::hosts::{HOSTS, MOVED_OSDS, RENAMED};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::layout::OsdChange;
use ashlar_types::records::RecordsChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{Level, Name, OsdId, Revision, format_bytes};
use ashlar_wire_control::ControlClientError::Refused;
use ashlar_wire_control::records;
use serde::Serialize;
use std::time::{Duration, Instant};

/// The daemons of a revoked host count as down after a few seconds.
const DOWN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_PERIOD: Duration = Duration::from_millis(100);

pub async fn run(control: &Control, place: &Place, name: &Name, force: bool) -> Result<Output, CliError> {
    check_not_own(control, name, "remove")?;
    let host = Inventory::take(control, name).await?;
    if host.is_empty() {
        if host.generation == 0 && !had_osds(control, name).await? {
            return Err(unknown(name));
        }
        return Ok(Output::new(format!("{name} has already been removed."), RemovedJson::of(&host)));
    }
    check(control, &host).await?;
    evacuate(control, &host, force).await?;

    // Moving the data may have taken days.
    let host = Inventory::take(control, name).await?;
    check(control, &host).await?;
    let control = &remove_nodes(control, place, &host).await?;
    let mut text = format!("{name} was removed from the cluster. Stop its daemons; its disks keep their old data.");
    if let Some(record) = &host.record {
        save_revoked(control, record.revision, &record.value.clone().revoked()).await?;
        if record.value.roles.contains(&Role::Mds) {
            text.push_str(" It has the CA's key, so delete its credentials.");
        }
        let begin = Instant::now();
        while begin.elapsed() < DOWN_TIMEOUT && is_any_up(control, &host.osds).await? {
            tokio::time::sleep(POLL_PERIOD).await;
        }
        if needs_new_keys(&record.value) {
            replace_keys(control, name.as_str()).await?;
        }
    }
    remove_osds(control, &host, force).await?;
    forget(control, &host).await?;
    Ok(Output::new(text, RemovedJson::of(&host)))
}

async fn check(control: &Control, host: &Inventory) -> Result<(), CliError> {
    host.check_detached(control, "remove").await?;
    host.check_quorum("remove")?;
    host.check_data_survives("remove")
}

/// Removed OSDs are all that is left of a host that never had certificates.
async fn had_osds(control: &Control, name: &Name) -> Result<bool, CliError> {
    let view: ClusterView = control.call(ControlRequest::ViewSince { revision: Revision(0) }).await?;
    Ok(view.osds.values().any(|osd| osd.host == name.as_str()))
}

async fn is_any_up(control: &Control, osds: &[OsdId]) -> Result<bool, CliError> {
    Ok(control.view().await?.osds.values().any(|osd| osd.up && osds.contains(&osd.id)))
}

/// Marks the host's OSDs out, and waits until they are empty. With `force`, it does not wait for those that are down.
async fn evacuate(control: &Control, host: &Inventory, force: bool) -> Result<(), CliError> {
    let drained: Vec<OsdId> = host.osds.iter().copied().filter(|id| !force || host.view.osds[id].up).collect();
    if drained.iter().any(|id| host.view.pgs.values().any(|config| config.is_member(*id))) {
        check_room(control, host, &drained, force).await?;
    }
    // All are marked first, so that no data moves from one of them to another.
    for id in &host.osds {
        osd_set::set(control, *id, OsdChange::Out(true)).await?;
    }
    for id in drained {
        let output = drain::run(control, id, true).await?;
        if output.json["empty"] != true {
            let why =
                format!("{id} is not empty yet; run this command again, or keep the host's OSDs with `ashlar osd in`");
            return Err(host.refusal("remove", &why));
        }
    }
    Ok(())
}

async fn check_room(control: &Control, host: &Inventory, drained: &[OsdId], force: bool) -> Result<(), CliError> {
    let before = plan::ask(control, Vec::new()).await?;
    let after = ashlar_ops::drain::check(control, &host.osds).await?.plan;
    let staying = ashlar_ops::drain::stuck(&after, drained);
    let usage = control.status().await?.usage;
    let needed: u64 = drained.iter().filter_map(|id| usage.get(id)).map(|usage| usage.data).sum();
    let free: u64 = usage.iter().filter(|(id, _)| !host.osds.contains(id)).map(|(_, usage)| usage.free).sum();
    let why = if staying > 0 {
        let is_dead = drained.iter().all(|id| !host.view.osds[id].up);
        let or_force = if is_dead { ", or use --force to go on with fewer replicas" } else { "" };
        format!("no other OSD can take {staying} of its replicas; add a host, or reduce the pools' replicas{or_force}")
    } else if needed > free {
        format!("it stores {}, and the other OSDs have {} free; add OSDs", format_bytes(needed), format_bytes(free))
    } else if after.unmet.len() > before.unmet.len() && !force {
        "replicas would have to share a failure domain; add a host, or accept that with --force".to_owned()
    } else {
        return Ok(());
    };
    Err(host.refusal("remove", &why))
}

/// Removes the host's metadata nodes, and returns a connection to the remaining ones.
pub async fn remove_nodes(control: &Control, place: &Place, host: &Inventory) -> Result<Control, CliError> {
    if host.nodes.is_empty() {
        return Ok(control.clone());
    }
    let staying = host.all_nodes.iter().filter(|node| !host.nodes.contains(&node.id));
    let addresses: Vec<String> = staying.map(|node| node.address.clone()).collect();
    // First, because this host may know only the node that leaves.
    if let Place::Host(folder) = place {
        let _lock = folder.lock()?;
        folder.set_mds(&addresses)?;
    }
    let control = control.reconnect(addresses)?;
    for node in &host.nodes {
        mds::remove(&control, *node).await?;
    }
    Ok(control)
}

/// Removes the host's OSDs, which are down. With `force`, they may have replicas that other OSDs have too.
pub async fn remove_osds(control: &Control, host: &Inventory, force: bool) -> Result<(), CliError> {
    for osd in host.osds.iter().copied() {
        let abandon = ControlRequest::OsdAbandon { osd, accept_data_loss: false };
        control.ask(if force { abandon } else { ControlRequest::OsdRemove { osd } }).await?;
    }
    if host.is_in_maintenance() {
        control.ask(ControlRequest::MaintenanceExit { host: host.name.to_string() }).await?;
    }
    let view = control.view().await?;
    let gone = assignments(control).await?.into_keys().filter(|id| !view.osds.contains_key(id));
    delete(control, gone.take(RecordsChange::KEYS_MAX).map(|id| format!("{MOVED_OSDS}{id}")).collect()).await
}

/// Deletes the host's gateways, its monitoring records and mutes, and finally its record. The revocation stays.
pub async fn forget(control: &Control, host: &Inventory) -> Result<(), CliError> {
    let name = &host.name;
    let mut subjects = vec![name.to_string()];
    subjects.extend(host.osds.iter().map(ToString::to_string));
    subjects.extend(host.front_ends.iter().map(ToString::to_string));
    for mute in host.mutes.iter().filter(|mute| mute.subject.as_ref().is_some_and(|it| subjects.contains(it))) {
        let (code, subject) = (mute.code.clone(), mute.subject.clone());
        ask_until_done(control, ControlRequest::HealthUnmute { code, subject }).await?;
    }
    for daemon in &host.front_ends {
        ask_until_done(control, ControlRequest::DaemonForget { daemon: daemon.clone() }).await?;
    }
    let can_remove = host.view.layout.as_ref().and_then(|layout| layout.level).is_some_and(|level| level >= Level::SIX);
    for gateway in &host.gateways {
        gateways::forget_portal(control, gateway).await?;
        if can_remove {
            control.ask(ControlRequest::GatewayRemove { gateway: gateway.clone() }).await?;
        } else {
            note(&format!(
                "The gateway {gateway} stays listed until you run `ashlar upgrade finish --force` and `ashlar host \
                 remove {name}`."
            ));
        }
    }
    delete(control, vec![format!("{HOSTS}{name}"), format!("{RENAMED}{name}")]).await
}

/// Sends a request that deletes something. It is repeated while its daemon still counts as running.
async fn ask_until_done(control: &Control, request: ControlRequest) -> Result<(), CliError> {
    let begin = Instant::now();
    loop {
        match control.ask(request.clone()).await {
            Err(CliError::Control(Refused(ControlError::WrongState(_)))) if begin.elapsed() < DOWN_TIMEOUT => {
                tokio::time::sleep(POLL_PERIOD).await;
            }
            Ok(_) | Err(CliError::Control(Refused(ControlError::NotFound { .. }))) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

async fn delete(control: &Control, keys: Vec<String>) -> Result<(), CliError> {
    if !keys.is_empty() {
        let delete = keys.iter().map(|key| records::key(key)).collect::<Result<_, _>>()?;
        records::change(control.client(), RecordsChange { delete, ..RecordsChange::default() }).await?;
    }
    Ok(())
}

/// What this run of the command has removed.
#[derive(Serialize)]
struct RemovedJson {
    name: Name,
    removed: bool,
    osds: Vec<u32>,
    mds: Vec<u64>,
    gateways: Vec<String>,
}

impl RemovedJson {
    fn of(host: &Inventory) -> RemovedJson {
        RemovedJson {
            name: host.name.clone(),
            removed: true,
            osds: host.osds.iter().map(|id| id.0).collect(),
            mds: host.nodes.iter().map(|id| id.0).collect(),
            gateways: host.gateways.iter().cloned().collect(),
        }
    }
}
