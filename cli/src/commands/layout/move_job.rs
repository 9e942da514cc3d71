//! The jobs that move copies between OSDs, as `ashlar job` and `ashlar status` show them.

use super::plan::count;
use crate::args::JobCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use ashlar_types::control::ControlRequest;
use ashlar_types::recovery::{MoveGoal, MoveJob, RecoveryStatus};
use ashlar_types::rounded_duration;
use ashlar_types::view::ClusterView;
use serde::Serialize;
use serde_json::Value;

pub async fn status(control: &Control) -> Result<RecoveryStatus, CliError> {
    control.call(ControlRequest::RecoveryStatus).await
}

/// `None`: the command is not about one of these jobs.
pub async fn run(control: &Control, command: &JobCommand) -> Result<Option<Output>, CliError> {
    use JobCommand::{Cancel, Pause, Rate, Resume, Show};
    let (Show { job: id } | Pause { job: id } | Resume { job: id } | Rate { job: id, .. } | Cancel { job: id }) =
        *command
    else {
        return Ok(None);
    };
    let Some(mut job) = status(control).await?.jobs.into_iter().find(|job| job.id == id) else { return Ok(None) };
    let change = match command {
        Cancel { .. } => {
            control.ask(ControlRequest::JobCancel { job: id }).await?;
            let text = format!("{id} cancelled: the previous setting is restored, and moved replicas will move back");
            return Ok(Some(Output::new(text, CancelledJson { id: id.0, cancelled: true })));
        }
        Pause { .. } => Some((None, true)),
        Resume { .. } => Some((None, false)),
        Rate { rate, .. } => Some((rate.0, job.paused)),
        Show { .. } | JobCommand::List => None,
    };
    if let Some((rate, paused)) = change {
        control.ask(ControlRequest::JobSet { job: id, rate, paused }).await?;
        job = MoveJob { paused, seconds_left: None, ..job };
    }
    let view = control.view().await?;
    Ok(Some(Output::new(summary(&job, &view), job_json(&job, &view))))
}

/// Adds the job that a command has begun, unless there was nothing to move.
pub async fn announce(
    control: &Control,
    is_its: impl Fn(MoveGoal) -> bool,
    mut output: Output,
) -> Result<Output, CliError> {
    if let Some(job) = status(control).await?.jobs.iter().find(|job| is_its(job.goal) && job.left > 0) {
        output.human.push_str(&format!("\n`ashlar job show {}` shows the progress", job.id));
        output.json["job"] = job.id.0.into();
    }
    Ok(output)
}

fn kind(goal: MoveGoal) -> &'static str {
    match goal {
        MoveGoal::Drain(_) => "drain",
        MoveGoal::Replace { .. } => "replace",
        MoveGoal::Reweight(_) => "reweight",
        MoveGoal::Replicas(_) => "replicas",
    }
}

fn subject(goal: MoveGoal, view: &ClusterView) -> String {
    match goal {
        MoveGoal::Drain(osd) | MoveGoal::Reweight(osd) => osd.to_string(),
        MoveGoal::Replace { osd, with } => format!("{osd} with {with}"),
        MoveGoal::Replicas(pool) => {
            view.pools.get(&pool).map_or_else(|| pool.to_string(), |info| format!("pool {}", info.name))
        }
    }
}

fn state(job: &MoveJob, view: &ClusterView) -> &'static str {
    let is_up = |osd| view.osds.get(&osd).is_some_and(|info| info.up);
    match job.paused {
        true => "paused",
        false if view.pgs.values().any(|pg| pg.joining().any(is_up)) => "running",
        false => "waiting",
    }
}

fn percent(job: &MoveJob) -> u64 {
    (job.done * 100).checked_div(job.done + job.left).unwrap_or(100)
}

fn time_left(job: &MoveJob) -> Option<String> {
    job.seconds_left.map(rounded_duration)
}

/// In one line.
pub fn summary(job: &MoveJob, view: &ClusterView) -> String {
    let left = count(usize::try_from(job.left).unwrap_or(usize::MAX), "copy", "copies");
    let time = time_left(job).map_or_else(String::new, |time| format!(", about {time}"));
    let (kind, subject, state) = (kind(job.goal), subject(job.goal, view), state(job, view));
    format!("{} {kind} {subject}, {state}, {} %, {left} left{time}", job.id, percent(job))
}

pub fn table(jobs: &[MoveJob], view: &ClusterView) -> Table {
    let mut table = Table::new(&["JOB", "KIND", "OF", "STATE", "DONE", "COPIES LEFT", "TIME LEFT"]);
    for job in jobs {
        let what = [job.id.to_string(), kind(job.goal).into(), subject(job.goal, view), state(job, view).into()];
        let how_far =
            [format!("{} %", percent(job)), job.left.to_string(), time_left(job).unwrap_or_else(|| "-".into())];
        table.row(what.into_iter().chain(how_far));
    }
    table
}

pub fn job_json(job: &MoveJob, view: &ClusterView) -> Value {
    to_value(MoveJobJson {
        id: job.id.0,
        kind: kind(job.goal),
        of: subject(job.goal, view),
        state: state(job, view),
        paused: job.paused,
        copies_done: job.done,
        copies_left: job.left,
        seconds_left: job.seconds_left,
    })
}

#[derive(Serialize)]
struct CancelledJson {
    id: u64,
    cancelled: bool,
}

#[derive(Serialize)]
struct MoveJobJson {
    id: u64,
    kind: &'static str,
    of: String,
    state: &'static str,
    paused: bool,
    copies_done: u64,
    copies_left: u64,
    seconds_left: Option<u64>,
}
