//! `ashlar pool stretch|unstretch`, and `pool create --stretch`.

use super::pool_json;
use crate::args::StretchArgs;
use crate::commands::cluster::enrol::join_commands;
use crate::commands::layout::site::change;
use crate::commands::pool;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use crate::placement;
use ashlar_deploy::host::quorum::{self, Arranged};
use ashlar_deploy::setup::invitations::Invited;
use ashlar_health::{Code, ProtectionCache, sites};
use ashlar_types::control::ControlRequest;
use ashlar_types::sites::SiteChange;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Name, PoolId};
use serde::Serialize;

const WEAKNESSES: [Code; 6] = [
    Code::SiteNoFailover,
    Code::WitnessInSite,
    Code::HostMisplaced,
    Code::SitesUnequal,
    Code::SiteLinkSlow,
    Code::PoolTooFewDomains,
];

pub async fn stretch(
    control: &Control,
    name: Name,
    rule: StretchArgs,
    witness: Option<Name>,
) -> Result<Output, CliError> {
    if let Some(witness) = &witness {
        quorum::check(control.client(), witness).await?;
    }
    apply(control, &name, rule).await?;
    let output = report(control, &name).await?;
    let Some(witness) = witness else {
        warn(control, None).await;
        return Ok(output);
    };
    let invited = invite(control, &witness, output).await;
    invited.inspect_err(|_| note(&format!("pool {name} is stretched; repeat the command to invite the witness")))
}

/// Adds the remaining steps to the output about the pool.
async fn invite(control: &Control, witness: &Name, pool: Output) -> Result<Output, CliError> {
    let snapshot = ashlar_health::gather(control.client(), control.timeout(), &ProtectionCache::default()).await?;
    let Arranged { invited, surplus } = quorum::arrange(control.client(), &snapshot, witness).await?;
    let are_placed = snapshot.nodes.iter().all(|node| sites::is_outside(&snapshot, node.id, &[]));
    let is_arranged = are_placed && !(invited.is_empty() && surplus.is_empty());
    warn(control, is_arranged.then_some(Code::SiteNoFailover)).await;
    let mut text = pool.human;
    if !invited.is_empty() {
        text += "\nFailover is not automatic until you have run each command below.";
    }
    for host in invited.iter().filter(|host| !host.witness) {
        text += &format!("\nThe site of {} has no metadata node, so that host joins again to get one.", host.name);
    }
    for node in &surplus {
        let host = sites::host_of(&snapshot, *node);
        text += &format!(
            "\nBoth sites need equally many metadata nodes, so {node} on {host} will be removed once the witness runs. \
             Then run `systemctl disable --now ashlar-mds` there."
        );
    }
    text += &join_commands(&invited, " --start");
    let surplus_mds = surplus.iter().map(|node| node.0).collect();
    Ok(Output::new(text, WitnessedJson { pool: pool.json, hosts: invited, surplus_mds }))
}

/// Stretches a pool that has just been created. If that fails, it deletes the pool, which would look protected.
pub async fn new_pool(control: &Control, name: Name, rule: StretchArgs) -> Result<PoolInfo, CliError> {
    if let Err(error) = apply(control, &name, rule).await {
        if control.ask(ControlRequest::PoolDelete { name: name.clone() }).await.is_err() {
            note(&format!("pool {name} exists, and may not be stretched; see `ashlar pool show {name}`"));
        }
        return Err(error);
    }
    warn(control, None).await;
    find(&control.view().await?, &name).cloned()
}

async fn apply(control: &Control, name: &Name, rule: StretchArgs) -> Result<(), CliError> {
    change(control, SiteChange::Stretch { pool: name.clone(), zones: rule.zones, copies: rule.copies }).await
}

/// The pool is stretched already, so a failed check must not fail the command.
async fn warn(control: &Control, except: Option<Code>) {
    let problems = ashlar_health::check(control.client(), control.timeout()).await.map(|report| report.problems);
    for problem in problems.iter().flatten().filter(|it| WEAKNESSES.contains(&it.code) && Some(it.code) != except) {
        note(&format!("warning: {}; {}", problem.what, problem.what_to_do));
    }
}

pub async fn unstretch(
    control: &Control,
    name: Name,
    zone: Option<Name>,
    replicas: Option<u8>,
) -> Result<Output, CliError> {
    let view = control.view().await?;
    if view.stretch(find(&view, &name)?.id).is_none() {
        let what = format!("pool {name} is not stretched; change its placement with `ashlar pool set`");
        return Err(CliError::Precondition { what });
    }
    change(control, SiteChange::Unstretch { pool: name.clone(), zone, replicas }).await?;
    report(control, &name).await
}

fn find<'a>(view: &'a ClusterView, name: &Name) -> Result<&'a PoolInfo, CliError> {
    view.pools.values().find(|pool| pool.name == *name).ok_or_else(|| CliError::NoPool { name: name.clone() })
}

async fn report(control: &Control, name: &Name) -> Result<Output, CliError> {
    let view = control.view().await?;
    let pool = find(&view, name)?;
    let usual = view.default_min_size(pool);
    // From level 8, only an operator's choice keeps it lower.
    if pool.min_size < usual && !view.is_min_size_fixed(pool.id) {
        note(&format!(
            "warning: writes need fewer copies than usual; once all are in sync, run `ashlar pool set {name} --min-size {usual}`"
        ));
    }
    let apart = placement::apart(&view, pool.id).describe();
    let min_size = pool::describe_min_size(pool, &view);
    let text = format!("pool {name} keeps {apart}, and writes need {min_size}; copies move in the background");
    Ok(Output::new(text, pool_json(pool, &view)))
}

/// The line of `pool show`.
pub fn describe(view: &ClusterView, pool: PoolId) -> Option<String> {
    let stretch = view.stretch(pool)?;
    let site = |zone: &str| format!("{zone}{}", if stretch.behind.contains(zone) { " (behind)" } else { "" });
    let sites: Vec<String> = sites::names(view).map(site).collect();
    Some(format!("sites       {}; primaries prefer {}\n", sites.join(" and "), stretch.primaries))
}

#[derive(Serialize)]
struct WitnessedJson {
    #[serde(flatten)]
    pool: serde_json::Value,
    /// The hosts that have to run `ashlar join`.
    hosts: Vec<Invited>,
    /// The metadata nodes that are removed afterwards.
    surplus_mds: Vec<u64>,
}
