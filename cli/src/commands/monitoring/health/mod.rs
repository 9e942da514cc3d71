//! `ashlar health` and its subcommands. The checks themselves are in the crate `ashlar-health`.

mod local;
mod mutes;
pub mod show;
#[cfg(test)]
mod tests;

use crate::args::{HealthAction, HealthArgs};
use crate::commands::layout::plan::count;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::dashboard;
use ashlar_health::{Leaderless, ProtectionCache, Report, Snapshot};
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::{DiskName, OsdId};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::collections::BTreeMap;

pub async fn run(control: &Control, place: &Place, args: HealthArgs) -> Result<Output, CliError> {
    match args.action {
        None => {
            let (report, manual) = report_and_manual(control, place).await?;
            let failure = (!report.healthy).then(|| count(report.problems.len(), "problem", "problems"));
            Ok(Output::new(show::report(&report, manual.as_deref()), report).failed(failure))
        }
        Some(HealthAction::Mute { check, seconds, reason }) => {
            mutes::set(control, place, check, seconds, reason.unwrap_or_default()).await
        }
        Some(HealthAction::Unmute(check)) => mutes::remove(control, check).await,
        Some(HealthAction::Mutes) => mutes::list(control).await,
        Some(HealthAction::Clear { id }) => {
            control.ask(ControlRequest::MediaErrorsClear { osd: id }).await?;
            Ok(Output::new(format!("the media error counts of {id} are reset"), ClearedJson { osd: id }))
        }
        Some(HealthAction::Forget { daemon }) => {
            control.ask(ControlRequest::DaemonForget { daemon: daemon.clone() }).await?;
            let text = format!("{daemon} is not monitored until it reports again");
            Ok(Output::new(text, ForgottenJson { daemon: daemon.to_string() }))
        }
    }
}

/// Adds what only this machine shows to the cluster's evidence.
pub async fn snapshot(control: &Control, place: &Place) -> Result<Snapshot, ControlClientError> {
    let snapshot = ashlar_health::gather(control.client(), control.timeout(), &ProtectionCache::default()).await?;
    Ok(Snapshot {
        local_logs: local::measure(place).logs,
        local_processes: local::processes(place, &snapshot.monitor).unwrap_or_default(),
        is_of_init: matches!(place, Place::Host(_)),
        stranded: stranded(control, &snapshot.gateways).await,
        ..snapshot
    })
}

/// Finds a volume of each gateway that is down. The advice does without it if the request fails.
async fn stranded(control: &Control, gateways: &[GatewayInfo]) -> BTreeMap<String, DiskName> {
    const GATEWAYS_MAX: usize = 10;
    let mut found = BTreeMap::new();
    for gateway in gateways.iter().filter(|gateway| !gateway.up && gateway.attachments > 0).take(GATEWAYS_MAX) {
        let Ok(attachments) = ashlar_ops::gateway::attachments(control, &gateway.name).await else { break };
        found.extend(attachments.into_iter().next().map(|first| (gateway.name.clone(), first.name)));
    }
    found
}

/// Only the metadata leader knows where the manual is served.
async fn report_and_manual(control: &Control, place: &Place) -> Result<(Report, Option<String>), ControlClientError> {
    match snapshot(control, place).await {
        Ok(snapshot) => Ok((ashlar_health::evaluate(&snapshot), dashboard::manual_url(&snapshot.monitor))),
        Err(ControlClientError::Unreachable { tried, .. }) => {
            let (local, probed) =
                (local::measure(place), ashlar_health::gather_leaderless(control.client(), tried).await);
            let evidence = Leaderless { local_metadata: local.metadata, local_logs: local.logs, ..probed };
            Ok((ashlar_health::evaluate_leaderless(&evidence), None))
        }
        Err(error) => Ok((ashlar_health::explain_failure(control.client(), control.timeout(), error).await?, None)),
    }
}

#[derive(Serialize)]
struct ClearedJson {
    osd: OsdId,
}

#[derive(Serialize)]
struct ForgottenJson {
    daemon: String,
}
