//! `ashlar upgrade`: the status, and the cluster's level.

mod changes;
mod rolling;

use crate::args::UpgradeCommand;
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::names;
use crate::output::{Output, Table, is_raw, note, print_line};
use ashlar_deploy::place::Place;
use ashlar_deploy::up::Unraised;
use ashlar_types::Level;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::daemon::LevelReport;
use ashlar_upgrade::UpgradeError;
use ashlar_upgrade::core::{check_level, has_older_node};
use serde::Serialize;

pub async fn run(control: &Control, place: &Place, command: UpgradeCommand) -> Result<Output, CliError> {
    match command {
        UpgradeCommand::Start { .. } if matches!(place, Place::Folder(_)) => Err(CliError::Precondition {
            what: "systemd does not run a cluster of `ashlar up`; restart it with `ashlar down` and `ashlar up`".into(),
        }),
        UpgradeCommand::Start { allow_downtime, no_wait } => rolling::start(control, allow_downtime, no_wait).await,
        UpgradeCommand::Status => status(control).await,
        UpgradeCommand::Pause => rolling::pause(control).await,
        UpgradeCommand::Resume { no_wait } => rolling::resume(control, no_wait).await,
        UpgradeCommand::Cancel => rolling::cancel(control).await,
        UpgradeCommand::Finish { force } => {
            let report = report(control).await?;
            match check_level(report.cluster) {
                Ok(()) => finish(control, force).await?,
                Err(refusal) if has_older_node(&report) => return Err(UpgradeError::Refused(refusal).into()),
                Err(_) => finish_stopped(control, place, force).await?,
            }
            status(control).await
        }
    }
}

async fn finish(control: &Control, force: bool) -> Result<(), CliError> {
    // The leader does not check the API instances, which the upgrade may not have reached yet.
    if rolling::latest(control).await?.is_some_and(|upgrade| !upgrade.state.is_over()) {
        let what = "an upgrade is under way; wait for it with `ashlar upgrade resume`, or cancel it".to_owned();
        return Err(CliError::Precondition { what });
    }
    print_changes(&changes::render("makes", &changes::preview(control).await?));
    control.ask(ControlRequest::LevelRaise { level: Level::NEWEST, force }).await.map(drop)
}

/// Raises a cluster below [`Level::OLDEST`], which shows nothing but its levels before that.
async fn finish_stopped(control: &Control, place: &Place, force: bool) -> Result<(), CliError> {
    let directory = match place {
        Place::Folder(folder) => Some(Unraised::lock(folder).await?),
        _ => None,
    };
    control.ask(ControlRequest::LevelRaise { level: Level::NEWEST, force }).await?;
    match changes::in_force(control).await {
        Ok(changes) => print_changes(&changes::render("has made", &changes)),
        Err(error) => note(&format!("the level is raised, but its changes cannot be listed: {}", reasons(&error))),
    }
    if let Some(directory) = directory {
        directory.bring_up().await.inspect_err(|_| note("the level is raised; run `ashlar up` to start the rest"))?;
    }
    Ok(())
}

fn print_changes(text: &str) {
    if !is_raw() {
        // A closed pipe is no reason to leave the upgrade unfinished.
        let _ = print_line(&names::show(text));
    } else if !text.is_empty() {
        note(text.trim_end());
    }
}

async fn status(control: &Control) -> Result<Output, CliError> {
    let report = report(control).await?;
    let mut table = Table::new(&["DAEMON", "SUPPORTS"]);
    for (name, level) in &report.daemons {
        table.row([name.clone(), level.map_or("not reported".to_owned(), |level| level.to_string())]);
    }
    let daemons: Vec<_> =
        report.daemons.iter().map(|(name, level)| DaemonJson { name: name.clone(), level: *level }).collect();
    let (upgrade, changes) = match report.cluster < Level::OLDEST {
        true => (None, Vec::new()),
        // The status also serves callers that may not read what the preview needs.
        false => (rolling::latest(control).await?, changes::preview(control).await.unwrap_or_default()),
    };
    let progress = upgrade.as_ref().map(|upgrade| rolling::describe(upgrade) + "\n").unwrap_or_default();
    let advice = match check_level(report.cluster) {
        Ok(()) => describe(report.cluster),
        Err(refusal) if has_older_node(&report) => refusal.to_string(),
        Err(_) => ControlError::needs_finish(report.cluster).to_string(),
    };
    Ok(Output::new(
        table.render() + &progress + &changes::render("makes", &changes) + &advice,
        LevelsJson { level: report.cluster, newest: Level::NEWEST, daemons, upgrade, changes },
    ))
}

pub async fn level(control: &Control) -> Result<Level, CliError> {
    Ok(report(control).await?.cluster)
}

pub fn describe(level: Level) -> String {
    match level < Level::NEWEST {
        true => format!(
            "the cluster is at {level}; run `ashlar upgrade finish` to raise it to {} once all daemons support that \
             level",
            Level::NEWEST
        ),
        false => format!("the cluster is at {level}"),
    }
}

async fn report(control: &Control) -> Result<LevelReport, CliError> {
    control.call(ControlRequest::LevelStatus).await
}

#[derive(Serialize)]
struct DaemonJson {
    name: String,
    level: Option<Level>,
}

#[derive(Serialize)]
struct LevelsJson {
    level: Level,
    newest: Level,
    daemons: Vec<DaemonJson>,
    /// The latest rolling upgrade, over or not.
    upgrade: Option<ashlar_upgrade::Upgrade>,
    /// What `upgrade finish` will change.
    changes: Vec<String>,
}
