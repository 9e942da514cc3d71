//! `ashlar upgrade status|finish`.

use crate::args::UpgradeCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_wire_control::ControlClientError;
use serde::Serialize;

pub async fn run(control: &Control, command: UpgradeCommand) -> Result<Output, CliError> {
    if let UpgradeCommand::Finish { force } = command {
        control.ask(ControlRequest::LevelRaise { level: Level::NEWEST, force }).await?;
    }
    let report = report(control).await?;
    let mut table = Table::new(&["DAEMON", "SUPPORTS"]);
    for (name, level) in &report.daemons {
        table.row([name.clone(), level.map_or("not reported".to_owned(), |level| level.to_string())]);
    }
    let daemons: Vec<_> =
        report.daemons.iter().map(|(name, level)| DaemonJson { name: name.clone(), level: *level }).collect();
    Ok(Output::new(
        table.render() + &describe(report.cluster),
        LevelsJson { level: report.cluster, newest: Level::NEWEST, daemons },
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
}
