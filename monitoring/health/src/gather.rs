//! Collects a snapshot from the metadata service, and probes the daemons that it does not hear.

use crate::findings::{self, Findings};
use crate::roster::{self, Condition};
use crate::{Leaderless, Probe, ProtectionCache, Report, Snapshot, checks, leaders, placement, probe};
use ashlar_trust::replacement;
use ashlar_types::control::{ControlReply as Reply, ControlRequest as Request, ServiceStatus, SpaceReport};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::job::JobInfo;
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::view::ClusterView;
use ashlar_types::{BoxFuture, Level, Revision};
use ashlar_wire_control::{ControlClient, ControlClientError, FromReply, records};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// For about this long, a new leader refuses to list the gateways unless it has heard all of them.
const NEW_LEADER_MS: u64 = 6000;
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(200);
/// For a node whose process has just reacted to a probe.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Gathers and evaluates. A missing leader and outdated metadata are problems in the report, not errors.
pub async fn check(client: &ControlClient, timeout: Duration) -> Result<Report, ControlClientError> {
    match gather(client, timeout, &ProtectionCache::default()).await {
        Ok(snapshot) => Ok(checks::evaluate(&snapshot)),
        Err(error) => explain_failure(client, timeout, error).await,
    }
}

/// `timeout` applies to each request.
pub fn gather<'a>(
    client: &'a ControlClient,
    timeout: Duration,
    cache: &'a ProtectionCache,
) -> BoxFuture<'a, Result<Snapshot, ControlClientError>> {
    Box::pin(async move {
        let mut snapshot = gather_with(|request| client.request_within(request, timeout), cache).await?;
        let unheard = snapshot.nodes.iter().filter(|node| !node.heard).map(|node| node.address.clone());
        let running: BTreeSet<String> =
            unheard.filter(|address| snapshot.probes.get(address) == Some(&Probe::Responds)).collect();
        snapshot.answers = leaders::ask(running, client.credentials(), ANSWER_TIMEOUT).await;
        Ok(snapshot)
    })
}

/// Like [`gather`], for a caller that has its own way to the leader.
pub async fn gather_with<F>(ask: impl Fn(Request) -> F, cache: &ProtectionCache) -> Result<Snapshot, ControlClientError>
where
    F: Future<Output = Result<Reply, ControlClientError>>,
{
    let mut view: ClusterView = call(&ask, Request::ViewSince { revision: Revision(0) }).await?;
    let monitor: MonitorStatus = call(&ask, Request::MonitorStatus).await?;
    let protection = cache.get(&ask, monitor.now, Instant::now()).await?;
    let recovery = call(&ask, Request::RecoveryStatus).await?;
    let summary = call(&ask, Request::Summary).await?;
    let status: ServiceStatus = call(&ask, Request::ServiceStatus).await?;
    let nodes = call(&ask, Request::MdsList).await?;
    let mut space: SpaceReport = call(&ask, Request::SpaceUse { volume: None }).await?;
    let jobs: Vec<JobInfo> = call(&ask, Request::JobList).await?;
    // Each import has a job, and this list comes second so that it lacks none of theirs.
    let imports = if jobs.is_empty() { Vec::new() } else { call(&ask, Request::SourceList).await? };
    let wipes = call(&ask, Request::WipeList).await?;
    let keys = call(&ask, EncryptionRequest::Status.into()).await?;
    let ca = records::get_with(|request| call(&ask, request), replacement::RECORD).await?;
    let mut findings = Findings::default();
    records::scan(|request| call(&ask, request), findings::PREFIX, |record| findings.add(&record)).await?;
    if view.has_level(Level::EIGHT) {
        records::scan(|request| call(&ask, request), findings::WIDENED_ADMINS, |record| findings.add(&record)).await?;
    }
    let listing = call(&ask, Request::GatewayList);
    let gateways = match monitor.leading_ms < NEW_LEADER_MS {
        true => tokio::time::timeout(NEW_LEADER_TIMEOUT, listing).await.ok().and_then(Result::ok).unwrap_or_default(),
        false => listing.await?,
    };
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
        imports,
        wipes,
        keys,
        gateways,
        monitor,
        summary,
        protection,
        findings,
        ca_replacement: ca.and_then(|record| serde_json::from_slice(&record.value).ok()),
        ..Snapshot::default()
    };
    snapshot.probes = probe::all(unheard(&snapshot)).await;
    let of_witnesses = probe::all(witnesses(&snapshot)).await;
    snapshot.probes.extend(of_witnesses);
    Ok(snapshot)
}

pub(crate) async fn call<T: FromReply, F>(
    ask: &impl Fn(Request) -> F,
    request: Request,
) -> Result<T, ControlClientError>
where
    F: Future<Output = Result<Reply, ControlClientError>>,
{
    T::from_reply(ask(request).await?)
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
pub async fn gather_leaderless(client: &ControlClient, tried: Vec<String>) -> Leaderless {
    let probes = probe::all(tried.iter().cloned().collect()).await;
    let nodes = tried.iter().map(|address| (address.clone(), probes.get(address).copied())).collect();
    let running: BTreeSet<String> =
        probes.into_iter().filter(|(_, probe)| *probe == Probe::Responds).map(|(address, _)| address).collect();
    let answers = leaders::ask(running, client.credentials(), ANSWER_TIMEOUT).await;
    Leaderless { nodes, answers, ..Leaderless::default() }
}

/// Turns an error of [`gather`] into a report if it is the cluster's problem. Returns any other error.
pub async fn explain_failure(
    client: &ControlClient,
    timeout: Duration,
    error: ControlClientError,
) -> Result<Report, ControlClientError> {
    match error {
        ControlClientError::Unreachable { tried, .. } => {
            Ok(checks::evaluate_leaderless(&gather_leaderless(client, tried).await))
        }
        // A leader that refuses everything else still reports its status.
        ControlClientError::Rollback(_) => match client.request_within(Request::ServiceStatus, timeout).await {
            Ok(Reply::Status(status)) if !status.rollbacks.is_empty() => {
                Ok(checks::evaluate_refusal(&status.rollbacks))
            }
            // Only the nodes of a split cluster refuse their status too.
            Err(ControlClientError::Rollback(why)) => Ok(checks::evaluate_split(why)),
            other => other.and(Err(error)),
        },
        error => Err(error),
    }
}
