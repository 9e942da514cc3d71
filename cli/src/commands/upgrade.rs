//! `ashlar upgrade`: the status, and the cluster's level.

mod changes;
mod rolling;

use crate::args::UpgradeCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::names;
use crate::output::{Output, Table, is_raw, note, print_line};
use ashlar_deploy::place::Place;
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_wire_control::ControlClientError;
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
            // The leader does not check the API instances, which the upgrade may not have reached yet.
            if rolling::latest(control).await?.is_some_and(|upgrade| !upgrade.state.is_over()) {
                let what = "an upgrade is under way; wait for it with `ashlar upgrade resume`, or cancel it".to_owned();
                return Err(CliError::Precondition { what });
            }
            let preview = changes::render(&changes::list(control).await?);
            if !is_raw() {
                // A closed pipe is no reason to leave the upgrade unfinished.
                let _ = print_line(&names::show(&preview));
            } else if !preview.is_empty() {
                note(preview.trim_end());
            }
            control.ask(ControlRequest::LevelRaise { level: Level::NEWEST, force }).await?;
            status(control).await
        }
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
    let upgrade = rolling::latest(control).await?;
    let progress = upgrade.as_ref().map(|upgrade| rolling::describe(upgrade) + "\n").unwrap_or_default();
    // The status also serves callers that may not read what the preview needs.
    let changes = changes::list(control).await.unwrap_or_default();
    Ok(Output::new(
        table.render() + &progress + &changes::render(&changes) + &describe(report.cluster),
        LevelsJson { level: report.cluster, newest: Level::NEWEST, daemons, upgrade, changes },
    ))
}

/// The cluster's, also while a program leads that does not know the question.
pub async fn level(control: &Control) -> Result<Level, CliError> {
    match report(control).await {
        Err(CliError::Control(ControlClientError::NotUnderstood { .. })) => Ok(Level::ONE),
        report => Ok(report?.cluster),
    }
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
