//! The hosts that belong to the cluster or are invited, and the details of one.

use super::topology::{self, Host};
use crate::OPTIONAL_TIMEOUT;
use crate::agent::{self, DiskReport};
use crate::error::{Error, Result};
use crate::http::{Call, Path};
use crate::monitor::load::{Load, Traffic};
use ashlar_health::{Problem, Snapshot};
use ashlar_trust::hosts::{self, HOSTS, Hypervisor, HypervisorPools, POOLS};
use ashlar_types::monitoring::{DaemonKind, DaemonState, DaemonStatus};
use ashlar_wire_control::records;
use axum::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct HostMember {
    name: String,
    pub state: HostState,
    /// As in `ashlar host list`. Empty if the cluster has no record of the host, as with only one host or without TLS.
    roles: String,
    /// Its join token, until that is used.
    invitation: Option<HostInvitation>,
}

#[derive(PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    Joined,
    Invited,
    Revoked,
}

#[derive(Serialize, ToSchema)]
struct HostInvitation {
    roles: String,
    expires_at: u64,
    expired: bool,
}

#[derive(Serialize, ToSchema)]
pub struct HostDetail {
    member: HostMember,
    host: Host,
    /// Its daemons other than OSDs.
    services: Vec<DaemonDetail>,
    /// The sum of its OSDs.
    load: Load,
    problems: Vec<Problem>,
    agent: DiskReport,
}

#[derive(Serialize, ToSchema)]
pub struct DaemonDetail {
    id: String,
    /// `up`, `stopped` or `down`.
    state: &'static str,
    since: Option<u64>,
    address: String,
    version: String,
    /// How far its clock is ahead of the metadata leader's.
    clock_offset_ms: Option<i64>,
    /// In the last hour.
    crashes: usize,
}

impl DaemonDetail {
    pub fn new(snapshot: &Snapshot, status: &DaemonStatus) -> DaemonDetail {
        DaemonDetail {
            id: status.id.to_string(),
            state: match status.state {
                DaemonState::Up => "up",
                DaemonState::Stopped => "stopped",
                DaemonState::Silent => "down",
            },
            since: status.since,
            address: status.info.address.clone(),
            version: status.info.version.clone(),
            clock_offset_ms: status.clock_offset_ms,
            crashes: snapshot.monitor.crashes.get(&status.id).map_or(0, Vec::len),
        }
    }
}

/// Lists all hosts, including those that are only invited. During an outage it lists only those with daemons.
#[utoipa::path(get, path = "/hosts", responses((status = 200, body = Vec<HostMember>)))]
pub async fn list_hosts(call: Call) -> Result<Json<Vec<HostMember>>> {
    Ok(Json(members(&call).await?.into_values().collect()))
}

/// Shows a host with its daemons, its problems and the disks of its last scan.
#[utoipa::path(get, path = "/hosts/{name}", responses((status = 200, body = HostDetail)))]
pub async fn show_host(call: Call, Path(name): Path<String>) -> Result<Json<HostDetail>> {
    let (member, agent) = (find(&call, &name).await?, disk_report(&call, &name).await);
    let (state, loads) = (call.admin.monitor.cluster().await?, call.admin.monitor.loads());
    let snapshot = &*state.snapshot;
    let osds: Vec<_> = snapshot.view.osds.values().filter(|osd| osd.host == name).map(|osd| osd.id).collect();
    let services = snapshot.monitor.daemons.iter().filter(|it| it.info.host == name && it.id.kind != DaemonKind::Osd);
    let is_involved = |it: &&Problem| it.hosts.contains(&name) || it.osds.iter().any(|osd| osds.contains(osd));
    Ok(Json(HostDetail {
        member,
        host: topology::host(&state, &loads, &name),
        services: services.map(|status| DaemonDetail::new(snapshot, status)).collect(),
        load: osds.iter().filter_map(|osd| loads.osds.get(osd)).fold(Traffic::default(), |sum, it| sum + *it).into(),
        problems: state.health.problems.iter().filter(is_involved).cloned().collect(),
        agent,
    }))
}

pub async fn find(call: &Call, name: &str) -> Result<HostMember> {
    members(call).await?.remove(name).ok_or_else(|| Error::not_found("host", name))
}

/// Returns an empty report during an outage.
pub async fn disk_report(call: &Call, host: &str) -> DiskReport {
    let read = tokio::time::timeout(OPTIONAL_TIMEOUT, agent::report(&call.admin.control, host));
    if let Ok(Ok(Ok(report))) = call.admin.monitor.unless_outage(read).await { report } else { DiskReport::default() }
}

async fn members(call: &Call) -> Result<BTreeMap<String, HostMember>> {
    let state = call.admin.monitor.cluster().await?;
    let recorded = call.admin.monitor.unless_outage(records::all::<hosts::Host>(&call.admin.control, HOSTS)).await;
    let mut members = BTreeMap::new();
    for record in recorded.unwrap_or(Ok(Vec::new()))? {
        let host = record.value;
        let stored = match host.hypervisor {
            Some(_) => records::one::<HypervisorPools>(&call.admin.control, &format!("{POOLS}{}", host.name)).await?,
            None => None,
        };
        members.insert(host.name.to_string(), describe(&host, &host.pools(stored.map(|kept| kept.value))));
    }
    let Snapshot { view, monitor, .. } = &*state.snapshot;
    let running = view.osds.values().map(|osd| &osd.host).chain(monitor.daemons.iter().map(|it| &it.info.host));
    for name in running.filter(|name| !name.is_empty()) {
        let unrecorded =
            || HostMember { name: name.clone(), state: HostState::Joined, roles: String::new(), invitation: None };
        members.entry(name.clone()).or_insert_with(unrecorded);
    }
    Ok(members)
}

fn describe(host: &hosts::Host, pools: &[Hypervisor]) -> HostMember {
    HostMember {
        name: host.name.to_string(),
        state: match (host.roles.is_empty(), &host.invitation) {
            (false, _) => HostState::Joined,
            (true, Some(_)) => HostState::Invited,
            (true, None) => HostState::Revoked,
        },
        roles: host.describe_roles_in(&host.roles, pools),
        invitation: host.invitation.as_ref().filter(|token| token.used_by.is_none()).map(|token| HostInvitation {
            roles: host.describe_roles_in(&token.roles, pools),
            expires_at: token.expires_at,
            expired: token.expires_at < crate::unix_now(),
        }),
    }
}
