//! Builds the core's [`Cluster`] from what the metadata service reports.

use crate::core::{Agent, Cluster, Daemon, Kind, Outage, Software, WhatIf};
use ashlar_health::findings::{self, AGENTS};
use ashlar_health::pgs::{PgState, pg_state};
use ashlar_health::{placement, sites};
use ashlar_trust::hosts::AGENT_REPORTS;
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::layout::{FailureDomain, MovePlan, Supposition};
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonState, MonitorStatus};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PoolId, Revision};
use ashlar_wire_control::{ControlClientError, MetadataService, records};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// For about this long, a new leader has not heard all daemons.
const NEW_LEADER_MS: u64 = 6000;
/// A metadata node that lacks more log entries than this is still catching up.
const ENTRIES_BEHIND_MAX: u64 = 256;
const TEXT_CHARS_MAX: usize = 400;

/// Returns the view too, without the OSDs that were removed.
pub async fn gather(service: &dyn MetadataService) -> Result<(Cluster, ClusterView), ControlClientError> {
    // An agent reports after it has restarted a daemon, so the rest must not be older than its report.
    let agents = agents(service).await?;
    let monitor: MonitorStatus = service.call(ControlRequest::MonitorStatus).await?;
    let nodes: Vec<MdsNode> = service.call(ControlRequest::MdsList).await?;
    let mut view = service.call(ControlRequest::ViewSince { revision: Revision(0) }).await?;
    placement::forget_removed(&mut view);
    Ok((cluster(&view, &monitor, &nodes, agents), view))
}

pub async fn agents(service: &dyn MetadataService) -> Result<BTreeMap<String, Agent>, ControlClientError> {
    #[derive(Deserialize)]
    struct Report {
        software: Software,
    }
    let polling = records::list(service, AGENTS).await?.1;
    let polling = polling.iter().filter(|record| !findings::is_silent(record));
    let running: BTreeSet<&str> = polling.filter_map(|record| record.key.as_str().strip_prefix(AGENTS)).collect();
    let reports = records::list(service, AGENT_REPORTS).await?.1;
    let agents = reports.iter().filter_map(|record| {
        let host = record.key.as_str().strip_prefix(AGENT_REPORTS)?.strip_suffix("/disks")?;
        let Software { installed, outdated, error } = serde_json::from_slice::<Report>(&record.value).ok()?.software;
        let software = Software { installed: printable(&installed), outdated, error: error.as_deref().map(printable) };
        Some((host.to_owned(), Agent { is_running: running.contains(host), software }))
    });
    Ok(agents.collect())
}

/// A host chooses these texts, and they end up in a record and on terminals.
fn printable(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// `view` must lack the OSDs that were removed.
pub fn cluster(
    view: &ClusterView,
    monitor: &MonitorStatus,
    nodes: &[MdsNode],
    agents: BTreeMap<String, Agent>,
) -> Cluster {
    let reports: BTreeMap<_, _> = monitor.daemons.iter().map(|status| (&status.id, status)).collect();
    let daemon = |id: DaemonId, kind, is_up| {
        let info = reports.get(&id).map(|status| &status.info);
        let (host, version) = info.map(|info| (info.host.clone(), info.version.clone())).unwrap_or_default();
        Daemon { name: id.to_string(), kind, host, version, is_up }
    };
    let mut daemons = Vec::new();
    for &MdsNode { id, votes, leads, heard, behind, .. } in nodes {
        let zone = reports.get(&DaemonId::from(id)).and_then(|it| view.zone_of_host(&it.info.host)).map(str::to_owned);
        let kind = Kind::Mds { id, votes, leads, is_witness: sites::is_witness(view, id), zone };
        daemons.push(daemon(id.into(), kind, leads || (heard && behind <= ENTRIES_BEHIND_MAX)));
    }
    let holders: BTreeSet<OsdId> = view.pgs.values().flat_map(|pg| pg.members.iter().copied()).collect();
    let level = smallest_domain(view);
    for osd in view.osds.values().filter(|osd| osd.boot.0 != 0) {
        let place = placement::place(view, osd.id);
        let domain = match level {
            FailureDomain::Zone if !place.zone.is_empty() => format!("zone {}", place.zone),
            FailureDomain::Zone | FailureDomain::Rack if !place.rack.is_empty() => {
                format!("rack {} in {}", place.rack, place.zone)
            }
            _ => format!("host {}", osd.host),
        };
        let kind = Kind::Osd { id: osd.id, domain, has_data: holders.contains(&osd.id) };
        daemons.push(Daemon { host: osd.host.clone(), ..daemon(osd.id.into(), kind, osd.up) });
    }
    for status in &monitor.daemons {
        let is_up = status.state == DaemonState::Up && !status.info.has_failed_start();
        match status.id.kind {
            DaemonKind::Api => daemons.push(daemon(status.id.clone(), Kind::Api, is_up)),
            DaemonKind::Gateway => {
                // A gateway has the name of its host's certificate, but may report the machine's name as its host.
                let mut gateway = daemon(status.id.clone(), Kind::Gateway, is_up);
                if agents.contains_key(&status.id.name) || !agents.contains_key(&gateway.host) {
                    gateway.host.clone_from(&status.id.name);
                }
                daemons.push(gateway);
            }
            DaemonKind::Mds | DaemonKind::Osd => {}
        }
    }
    let maintenance = view.layout.as_ref().map(|layout| layout.operations.maintenance.clone()).unwrap_or_default();
    let (pgs_behind, osds_behind) = behind(view, &maintenance);
    let has_new_leader = monitor.leading_ms < NEW_LEADER_MS;
    Cluster { now: monitor.now, has_new_leader, daemons, agents, maintenance, pgs_behind, osds_behind }
}

/// The sites of a stretched pool are never restarted whole, since the other would then have the only current copies.
fn smallest_domain(view: &ClusterView) -> FailureDomain {
    let Some(layout) = view.layout.as_ref().filter(|layout| layout.sites.pools.is_empty()) else {
        return FailureDomain::Host;
    };
    let domains = view.pools.keys().map(|pool| layout.domains.get(pool).copied().unwrap_or(FailureDomain::Host));
    domains.min().unwrap_or(FailureDomain::Host)
}

/// A PG that only moves, or only lacks an OSD that is down, does not count: waiting would not make it safer.
fn behind(view: &ClusterView, maintenance: &BTreeMap<String, u64>) -> (usize, BTreeSet<OsdId>) {
    let is_running = |osd: &OsdId| view.osds.get(osd).is_some_and(|osd| osd.up && !maintenance.contains_key(&osd.host));
    let (mut pgs, mut osds) = (0, BTreeSet::new());
    for pg in view.pgs.values().filter(|pg| pg_state(pg, view) != PgState::Active) {
        let joining: Vec<OsdId> = pg.joining().filter(is_running).collect();
        pgs += usize::from(!joining.is_empty());
        osds.extend(joining);
    }
    (pgs, osds)
}

/// Asks what `ashlar what-if` asks.
pub async fn what_if(
    service: &dyn MetadataService,
    view: &ClusterView,
    question: &WhatIf,
) -> Result<Outage, ControlClientError> {
    let suppose = vec![Supposition::LoseOsds(question.0.iter().copied().collect())];
    let plan: MovePlan = service.call(ControlRequest::MovePlan { suppose }).await?;
    let pools: BTreeSet<_> = plan.unavailable.iter().chain(&plan.read_only).map(|pg| pg.pool).collect();
    let name = |id: &PoolId| view.pools.get(id).map_or_else(|| id.to_string(), |pool| pool.name.to_string());
    Ok(Outage { pools: pools.iter().map(name).collect() })
}
