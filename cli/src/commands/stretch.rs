//! `ashlar pool stretch|unstretch`, and `pool create --stretch`.

use super::pool::pool_json;
use super::site::change;
use crate::args::StretchArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use crate::placement;
use ashlar_health::{Code, sites};
use ashlar_types::control::ControlRequest;
use ashlar_types::sites::SiteChange;
use ashlar_types::view::{ClusterView, PoolInfo};
use ashlar_types::{Name, PoolId};

const WEAKNESSES: [Code; 5] =
    [Code::SiteNoFailover, Code::WitnessInSite, Code::SitesUnequal, Code::SiteLinkSlow, Code::PoolTooFewDomains];

pub async fn stretch(control: &Control, name: Name, rule: StretchArgs) -> Result<Output, CliError> {
    apply(control, &name, rule).await?;
    report(control, &name).await
}

/// Stretches a pool that has just been created. If that fails, it deletes the pool, which would look protected.
pub async fn new_pool(control: &Control, name: Name, rule: StretchArgs) -> Result<PoolInfo, CliError> {
    if let Err(error) = apply(control, &name, rule).await {
        if control.ask(ControlRequest::PoolDelete { name: name.clone() }).await.is_err() {
            note(&format!("pool {name} exists, and may not be stretched; see `ashlar pool show {name}`"));
        }
        return Err(error);
    }
    find(&control.view().await?, &name).cloned()
}

async fn apply(control: &Control, name: &Name, rule: StretchArgs) -> Result<(), CliError> {
    change(control, SiteChange::Stretch { pool: name.clone(), zones: rule.zones, copies: rule.copies }).await?;
    // The pool is stretched, so a failed check must not fail the command.
    let problems = ashlar_health::check(control.client(), control.timeout()).await.map(|report| report.problems);
    for problem in problems.iter().flatten().filter(|problem| WEAKNESSES.contains(&problem.code)) {
        note(&format!("warning: {}; {}", problem.what, problem.what_to_do));
    }
    Ok(())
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
    let apart = placement::apart(&view, pool.id).describe();
    let text = format!("pool {name} keeps {apart}, and writes need {}; copies move in the background", pool.min_size);
    Ok(Output::new(text, pool_json(pool, &view)))
}

/// The line of `pool show`.
pub fn describe(view: &ClusterView, pool: PoolId) -> Option<String> {
    let stretch = view.stretch(pool)?;
    let site = |zone: &str| format!("{zone}{}", if stretch.behind.contains(zone) { " (behind)" } else { "" });
    let sites: Vec<String> = sites::names(view).map(site).collect();
    Some(format!("sites       {}; primaries prefer {}\n", sites.join(" and "), stretch.primaries))
}
