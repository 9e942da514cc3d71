//! `ashlar host remove`, and the steps that `host replace` and `host rename` share with it. Each step starts from what
//! the cluster still has of the host, and the host's record goes last, so a repeated command finishes the work.

use super::inventory::Inventory;
use super::revoke::{needs_new_keys, replace_keys, save_revoked};
use super::{check_not_own, unknown};
use crate::cluster;
use crate::error::DeployError;
use crate::place::Place;
use crate::setup::hosts::assignments;
use crate::up::gateways;
use ashlar_admin_api::agent;
use ashlar_health::findings::{KEY_CREDENTIALS, PATHS, SEALING};
use ashlar_trust::hosts::{AGENT_REPORTS, HOSTS, MOVED_OSDS, POOLS, RENAMED};
use ashlar_types::control::{ControlError, ControlRequest, ServiceStatus};
use ashlar_types::layout::OsdChange;
use ashlar_types::records::RecordsChange;
use ashlar_types::sites::SiteChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{MdsId, Name, OsdId, Revision, format_bytes};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::ControlClientError::Refused;
use ashlar_wire_control::records;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The daemons of a revoked host count as down after a few seconds.
const DOWN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// What one run of [`remove`] has removed.
#[derive(Debug, Default)]
pub struct Removed {
    pub osds: Vec<OsdId>,
    pub nodes: Vec<MdsId>,
    pub gateways: Vec<String>,
    pub had_ca_key: bool,
}

/// Returns `None` if the host has already been removed. `drain` waits for an OSD that is marked out, and returns
/// whether it is empty.
pub async fn remove<E: From<DeployError>>(
    control: &ControlClient,
    place: &Place,
    name: &Name,
    force: bool,
    drain: impl AsyncFn(OsdId) -> Result<bool, E>,
) -> Result<Option<Removed>, E> {
    let Some(drained) = begin(control, name, force).await? else { return Ok(None) };
    for id in drained {
        if !drain(id).await? {
            let what = format!(
                "cannot remove {name}: {id} is not empty yet; run this command again, or keep the host's OSDs with \
                 `ashlar osd in`"
            );
            return Err(DeployError::Precondition { what }.into());
        }
    }
    Ok(Some(finish(control, place, name, force).await?))
}

/// Marks the host's OSDs out, and returns those to wait for, or `None` if the host has already been removed.
pub async fn begin(control: &ControlClient, name: &Name, force: bool) -> Result<Option<Vec<OsdId>>, DeployError> {
    check_not_own(control, name, "remove")?;
    let host = Inventory::take(control, name).await?;
    if host.is_empty() {
        if host.generation == 0 && !had_osds(control, name).await? {
            return Err(unknown(name));
        }
        return Ok(None);
    }
    check_all(control, &host, force).await?;
    // All are marked first, so that no data moves from one of them to another.
    for id in &host.osds {
        control.request(ControlRequest::OsdSet { osd: *id, change: OsdChange::Out(true) }).await?;
    }
    Ok(Some(drained(&host, force)))
}

/// Removes a host once the OSDs that [`begin`] has returned are empty.
pub async fn finish(control: &ControlClient, place: &Place, name: &Name, force: bool) -> Result<Removed, DeployError> {
    // Moving the data may have taken days.
    let host = Inventory::take(control, name).await?;
    check(control, &host).await?;
    let control = &remove_nodes(control, place, &host).await?;
    if let Some(record) = &host.record {
        save_revoked(control, record.revision, &record.value.clone().revoked()).await?;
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
    let had_ca_key = host.record.is_some_and(|record| record.value.has_ca_key());
    Ok(Removed { osds: host.osds, nodes: host.nodes, gateways: host.gateways.into_iter().collect(), had_ca_key })
}

async fn check(control: &ControlClient, host: &Inventory) -> Result<(), DeployError> {
    host.check_detached(control, "remove").await?;
    host.check_quorum("remove")?;
    host.check_data_survives("remove")
}

/// Removed OSDs are all that is left of a host that never had certificates.
async fn had_osds(control: &ControlClient, name: &Name) -> Result<bool, DeployError> {
    let view: ClusterView = control.call(ControlRequest::ViewSince { revision: Revision(0) }).await?;
    Ok(view.osds.values().any(|osd| osd.host == name.as_str()))
}

async fn is_any_up(control: &ControlClient, osds: &[OsdId]) -> Result<bool, DeployError> {
    Ok(cluster::view(control).await?.osds.values().any(|osd| osd.up && osds.contains(&osd.id)))
}

/// The OSDs whose data moves before the host leaves. With `force`, that leaves out those that are down.
pub fn drained(host: &Inventory, force: bool) -> Vec<OsdId> {
    host.osds.iter().copied().filter(|id| !force || host.view.osds[id].up).collect()
}

/// Refuses a removal that could not finish. Changes nothing.
pub async fn check_all(control: &ControlClient, host: &Inventory, force: bool) -> Result<(), DeployError> {
    check(control, host).await?;
    let drained = drained(host, force);
    if drained.iter().any(|id| host.view.pgs.values().any(|config| config.is_member(*id))) {
        check_room(control, host, &drained, force).await?;
    }
    Ok(())
}

async fn check_room(
    control: &ControlClient,
    host: &Inventory,
    drained: &[OsdId],
    force: bool,
) -> Result<(), DeployError> {
    let before = ashlar_ops::drain::check(control, &[]).await?.plan;
    let after = ashlar_ops::drain::check(control, &host.osds).await?.plan;
    let staying = ashlar_ops::drain::stuck(&after, drained);
    let status: ServiceStatus = control.call(ControlRequest::ServiceStatus).await?;
    let usage: BTreeMap<_, _> = status.usage.into_iter().filter(|(_, usage)| usage.total > 0).collect();
    let needed: u64 = drained.iter().filter_map(|id| usage.get(id)).map(|usage| usage.data).sum();
    let free: u64 = usage.iter().filter(|(id, _)| !host.osds.contains(id)).map(|(_, usage)| usage.free).sum();
    let why = if staying > 0 {
        let is_dead = drained.iter().all(|id| !host.view.osds[id].up);
        let or_force = if is_dead { ", or use --force to go on with fewer replicas" } else { "" };
        let remedy = match host.view.sites() {
            Some(_) => "add a host to its site, or use `ashlar pool unstretch` for stretched pools",
            None => "add a host, or reduce the pools' replicas",
        };
        format!("no other OSD can take {staying} of its replicas; {remedy}{or_force}")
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
pub async fn remove_nodes(
    control: &ControlClient,
    place: &Place,
    host: &Inventory,
) -> Result<ControlClient, DeployError> {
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
    let control = cluster::reconnect(control, addresses)?;
    for node in &host.nodes {
        control.request(ControlRequest::MdsRemove { node: *node }).await?;
    }
    Ok(control)
}

/// Removes the host's OSDs, which are down. With `force`, they may have replicas that other OSDs have too.
pub async fn remove_osds(control: &ControlClient, host: &Inventory, force: bool) -> Result<(), DeployError> {
    for osd in host.osds.iter().copied() {
        let abandon = ControlRequest::OsdAbandon { osd, accept_data_loss: false };
        control.request(if force { abandon } else { ControlRequest::OsdRemove { osd } }).await?;
    }
    if host.is_in_maintenance() {
        control.request(ControlRequest::MaintenanceExit { host: host.name.to_string() }).await?;
    }
    let view = cluster::view(control).await?;
    let gone = assignments(control).await?.into_keys().filter(|id| !view.osds.contains_key(id));
    delete(control, gone.take(RecordsChange::KEYS_MAX).map(|id| format!("{MOVED_OSDS}{id}")).collect()).await
}

/// Deletes the host's gateways, its monitoring records and mutes, and finally its record. The revocation stays.
pub async fn forget(control: &ControlClient, host: &Inventory) -> Result<(), DeployError> {
    let name = &host.name;
    // The removal of its last OSD may have recorded the zone since the inventory was taken.
    if cluster::view(control).await?.layout.is_some_and(|layout| layout.sites.hosts.contains_key(name.as_str())) {
        let unplace = SiteChange::PlaceHost { host: name.to_string(), zone: String::new() };
        control.request(ControlRequest::SiteChange(Box::new(unplace))).await?;
    }
    let mut subjects = vec![name.to_string()];
    subjects.extend(host.osds.iter().map(ToString::to_string));
    subjects.extend(host.front_ends.iter().map(ToString::to_string));
    for mute in host.mutes.iter().filter(|mute| mute.subject.as_ref().is_some_and(|it| subjects.contains(it))) {
        let (code, subject) = (mute.code.clone(), mute.subject.clone());
        request_until_done(control, ControlRequest::HealthUnmute { code, subject }).await?;
    }
    for daemon in &host.front_ends {
        request_until_done(control, ControlRequest::DaemonForget { daemon: daemon.clone() }).await?;
    }
    for gateway in &host.gateways {
        gateways::forget_portal(control, gateway).await?;
        control.request(ControlRequest::GatewayRemove { gateway: gateway.clone() }).await?;
    }
    for prefix in [agent::tasks_prefix(name.as_str()), format!("{AGENT_REPORTS}{name}/")] {
        let keys = records::list(control, &prefix).await?.1.iter().map(|record| record.key.to_string()).collect();
        delete(control, keys).await?;
    }
    // A renamed host's metadata node lives on, but could not withdraw the findings under its old name.
    for key in [KEY_CREDENTIALS, PATHS, SEALING, POOLS].map(|kind| format!("{kind}{name}")) {
        if records::get(control, &key).await?.is_some() {
            delete(control, vec![key]).await?;
        }
    }
    delete(control, vec![format!("{HOSTS}{name}"), format!("{RENAMED}{name}")]).await
}

/// Sends a request that deletes something. It is repeated while its daemon still counts as running.
async fn request_until_done(control: &ControlClient, request: ControlRequest) -> Result<(), DeployError> {
    let begin = Instant::now();
    loop {
        match control.request(request.clone()).await {
            Err(Refused(ControlError::WrongState(_))) if begin.elapsed() < DOWN_TIMEOUT => {
                tokio::time::sleep(POLL_PERIOD).await;
            }
            Ok(_) | Err(Refused(ControlError::NotFound { .. })) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

async fn delete(control: &ControlClient, keys: Vec<String>) -> Result<(), DeployError> {
    if !keys.is_empty() {
        let delete = keys.iter().map(|key| records::key(key)).collect::<Result<_, _>>()?;
        records::change(control, RecordsChange { delete, ..RecordsChange::default() }).await?;
    }
    Ok(())
}
