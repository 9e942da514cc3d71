//! `ashlar health mute`, `unmute` and `mutes`.

use crate::args::CheckArgs;
use crate::commands::layout::plan::count;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::place::Place;
use ashlar_display::text::printable;
use ashlar_health::{Code, Severity};
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{MonitorStatus, Mute};
use serde::Serialize;

pub async fn set(
    control: &Control,
    place: &Place,
    check: CheckArgs,
    seconds: u64,
    reason: String,
) -> Result<Output, CliError> {
    let (name, CheckArgs { code, subject }) = (name(&check), check);
    if code == Code::MdsNoLeader {
        return Err(CliError::Usage { what: format!("cannot mute {code}: mutes are kept by the metadata service") });
    }
    let snapshot = super::snapshot(control, place).await?;
    let report = ashlar_health::evaluate(&snapshot);
    let mut matching = [report.problems, report.muted].concat();
    matching.retain(|it| it.code == code && subject.as_ref().is_none_or(|subject| *subject == it.subject));
    let (code, error) = (code.to_string(), matching.iter().any(|problem| problem.severity == Severity::Error));
    let until = snapshot.monitor.now + seconds;
    let mute = Mute { code: code.clone(), subject: subject.clone(), until, reason: reason.clone(), error };
    control.ask(ControlRequest::HealthMute { code, subject, reason, error, seconds, at: 0 }).await?;
    let limit = if error { "" } else { ", unless it becomes an error" };
    let matches = count(matching.len(), "problem", "problems");
    Ok(Output::new(format!("{name} is muted until {}{limit}; this matches {matches} now", utc(until)), mute))
}

pub async fn remove(control: &Control, check: CheckArgs) -> Result<Output, CliError> {
    control.ask(ControlRequest::HealthUnmute { code: check.code.to_string(), subject: check.subject.clone() }).await?;
    let text = format!("{} is no longer muted", name(&check));
    Ok(Output::new(text, UnmutedJson { code: check.code, subject: check.subject }))
}

pub async fn list(control: &Control) -> Result<Output, CliError> {
    let MonitorStatus { mutes, .. } = control.call(ControlRequest::MonitorStatus).await?;
    let mut table = Table::new(&["CODE", "SUBJECT", "UP TO", "EXPIRES", "REASON"]);
    for mute in &mutes {
        let severity = if mute.error { Severity::Error } else { Severity::Warning };
        let subject = mute.subject.as_deref().unwrap_or("(all)");
        table.row([mute.code.as_str(), subject, severity.word(), &utc(mute.until), &mute.reason].map(printable));
    }
    Ok(Output::new(if mutes.is_empty() { "Nothing is muted.".to_owned() } else { table.render() }, mutes))
}

fn name(check: &CheckArgs) -> String {
    super::show::label(check.code, check.subject.as_deref().unwrap_or_default())
}

#[derive(Serialize)]
struct UnmutedJson {
    code: Code,
    subject: Option<String>,
}
