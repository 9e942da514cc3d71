//! Collects a snapshot from the metadata service, and probes the daemons that it does not hear.

use crate::roster::{self, Condition};
use crate::{Leaderless, ProtectionCache, Report, Snapshot, checks, placement, probe};
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply as Reply, ControlRequest as Request};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// For about this long, a new leader refuses to list the gateways unless it has heard all of them.
const NEW_LEADER_MS: u64 = 6000;
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum GatherError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error("the metadata service sent an unexpected reply to the request for {0}")]
    UnexpectedReply(&'static str),
}

/// Gathers and evaluates. A missing leader and outdated metadata are problems in the report, not errors.
pub async fn check(client: &ControlClient, timeout: Duration) -> Result<Report, GatherError> {
    match gather(client, timeout, &ProtectionCache::default()).await {
        Ok(snapshot) => Ok(checks::evaluate(&snapshot)),
        Err(error) => explain_failure(client, timeout, error).await,
    }
}

/// `timeout` applies to each request.
pub async fn gather(
    client: &ControlClient,
    timeout: Duration,
    cache: &ProtectionCache,
) -> Result<Snapshot, GatherError> {
    gather_with(|request| client.request_within(request, timeout), cache).await
}

/// Like [`gather`], for a caller that has its own way to the leader.
pub async fn gather_with<F>(ask: impl Fn(Request) -> F, cache: &ProtectionCache) -> Result<Snapshot, GatherError>
where
    F: Future<Output = Result<Reply, ControlClientError>>,
{
    let unexpected = |what| Err(GatherError::UnexpectedReply(what));
    let Reply::View(view) = ask(Request::ViewSince { revision: Revision(0) }).await? else {
        return unexpected("the cluster view");
    };
    let (monitor, protection) = match if_understood(ask(Request::MonitorStatus).await)? {
        Some(Reply::Monitor(monitor)) => {
            let protection = cache.get(&ask, monitor.now, Instant::now()).await?;
            (*monitor, protection)
        }
        Some(_) => return unexpected("the daemons' reports"),
        None => Default::default(),
    };
    let recovery = match if_understood(ask(Request::RecoveryStatus).await)? {
        Some(Reply::Recovery(recovery)) => recovery,
        Some(_) => return unexpected("the state of recovery"),
        None => Default::default(),
    };
    let Reply::Status(status) = ask(Request::ServiceStatus).await? else { return unexpected("its status") };
    let Reply::MdsNodes(nodes) = ask(Request::MdsList).await? else { return unexpected("its nodes") };
    let Reply::Space(mut space) = ask(Request::SpaceUse { volume: None }).await? else { return unexpected("space") };
    let Reply::Jobs(jobs) = ask(Request::JobList).await? else { return unexpected("jobs") };
    let Reply::Wipes(wipes) = ask(Request::WipeList).await? else { return unexpected("wipes") };
    let listed = match monitor.leading_ms < NEW_LEADER_MS {
        true => tokio::time::timeout(NEW_LEADER_TIMEOUT, ask(Request::GatewayList)).await.ok().and_then(Result::ok),
        false => Some(ask(Request::GatewayList).await?),
    };
    let gateways = match listed {
        Some(Reply::Gateways(gateways)) => gateways,
        Some(_) => return unexpected("gateways"),
        None => Vec::new(),
    };

    let mut view = *view;
    placement::forget_removed(&mut view);
    space.osds.retain(|(osd, _)| view.osds.contains_key(osd));
    let mut snapshot = Snapshot {
        usage: status.usage.into_iter().filter(|(osd, usage)| usage.total > 0 && view.osds.contains_key(osd)).collect(),
        rollbacks: status.rollbacks,
        view,
        nodes,
        space,
        recovery,
        jobs,
        wipes,
        gateways,
        monitor,
        protection,
        ..Snapshot::default()
    };
    snapshot.probes = probe::all(unheard(&snapshot)).await;
    let of_witnesses = probe::all(witnesses(&snapshot)).await;
    snapshot.probes.extend(of_witnesses);
    Ok(snapshot)
}

/// Returns `None` if the leader runs a version that lacks the request.
pub(crate) fn if_understood(reply: Result<Reply, ControlClientError>) -> Result<Option<Reply>, ControlClientError> {
    match reply {
        Err(ControlClientError::NotUnderstood { .. }) => Ok(None),
        other => other.map(Some),
    }
}

fn unheard(snapshot: &Snapshot) -> BTreeSet<String> {
    let daemons = roster::of(snapshot).into_iter().filter(|daemon| daemon.can_be_probed);
    let unheard = daemons.filter(|daemon| {
        matches!(daemon.condition, Condition::Late | Condition::Silent | Condition::Stopped | Condition::LockedOut)
    });
    unheard.map(|daemon| daemon.address.to_owned()).collect()
}

fn witnesses(snapshot: &Snapshot) -> BTreeSet<String> {
    let daemons = roster::of(snapshot);
    let unreachable = daemons.iter().filter(|daemon| daemon.condition == Condition::Unreachable);
    unreachable.filter_map(|daemon| daemon.witness(&daemons)).map(|witness| witness.address.to_owned()).collect()
}

/// Probes the metadata nodes among which no leader was found.
pub async fn gather_leaderless(tried: Vec<String>) -> Leaderless {
    let probes = probe::all(tried.iter().cloned().collect()).await;
    let nodes = tried.iter().map(|address| (address.clone(), probes.get(address).copied())).collect();
    Leaderless { nodes, ..Leaderless::default() }
}

/// Turns an error of [`gather`] into a report if it is the cluster's problem. Returns any other error.
pub async fn explain_failure(
    client: &ControlClient,
    timeout: Duration,
    error: GatherError,
) -> Result<Report, GatherError> {
    match error {
        GatherError::Control(ControlClientError::Unreachable { tried, .. }) => {
            Ok(checks::evaluate_leaderless(&gather_leaderless(tried).await))
        }
        // A leader that refuses everything else still reports its status.
        GatherError::Control(ControlClientError::Rollback(_)) => {
            match client.request_within(Request::ServiceStatus, timeout).await? {
                Reply::Status(status) if !status.rollbacks.is_empty() => {
                    Ok(checks::evaluate_refusal(&status.rollbacks))
                }
                _ => Err(error),
            }
        }
        error => Err(error),
    }
}
