//! `ashlar job`, and waiting for one.

use super::layout::move_job;
use crate::args::{JobArgs, JobCommand};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use crate::transfer::{Progress, Unit};
use ashlar_health::imports::{cure, dependence};
use ashlar_health::text::doing;
use ashlar_types::control::{ControlRequest, Provision, VolumeInfo};
use ashlar_types::job::{JobInfo, JobKind, JobState};
use ashlar_types::source::Importing;
use ashlar_types::{JobId, Name, VolumeId, format_bytes};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(200);
/// Gateways ask for jobs every other second, and take one away from a worker that has been silent for ten.
const UNNOTICED: Duration = Duration::from_secs(15);

pub async fn run(control: &Control, command: JobCommand) -> Result<Output, CliError> {
    if let Some(output) = move_job::run(control, &command).await? {
        return Ok(output);
    }
    match command {
        JobCommand::List => {
            let (jobs, imports) = (list(control).await?, imports(control).await?);
            let import = |job: &JobInfo| imports.iter().find(|import| import.job == job.id);
            let mut table =
                Table::new(&["JOB", "KIND", "VOLUME", "STATE", "DONE", "SIZE", "RATE", "GATEWAY", "WAITS FOR"]);
            for job in &jobs {
                let rate = job.rate.map_or_else(|| "-".to_owned(), |rate| format!("{}/s", format_bytes(rate)));
                let gateway = job.gateway.clone().unwrap_or_else(|| "-".to_owned());
                let volume = job.volume_name.to_string();
                let (done, size) = (format!("{} %", percent(job)), format_bytes(job.total));
                let (kind, state) = (job.kind.word().to_owned(), state_word(job.state).to_owned());
                let waits_for = job.trouble.clone().or_else(|| job.waits_for.clone()).unwrap_or_else(|| "-".to_owned());
                table.row([job.id.to_string(), kind, volume, state, done, size, rate, gateway, waits_for]);
            }
            let mut text = table.render();
            let mut json: Vec<_> = jobs.iter().map(|job| json_with_source(job, import(job))).collect();
            for line in jobs.iter().filter_map(|job| Some(dependence(import(job)?, job.paused))) {
                text = format!("{}\n{line}\n", text.trim_end());
            }
            let moves = move_job::status(control).await?.jobs;
            if !moves.is_empty() {
                let view = control.view().await?;
                let of_moves = move_job::table(&moves, &view).render();
                text = if jobs.is_empty() { of_moves } else { format!("{text}\n{of_moves}") };
                json.extend(moves.iter().map(|job| move_job::job_json(job, &view)));
            }
            Ok(Output::new(text, json))
        }
        JobCommand::Show { job } => {
            let job = find(control, job).await?;
            let import = import_of(control, job.id).await?;
            Ok(Output::new(describe(&job, import.as_ref()), json_with_source(&job, import.as_ref())))
        }
        JobCommand::Pause { job } => set(control, job, |job| (job.rate, true), "paused").await,
        JobCommand::Resume { job } => set(control, job, |job| (job.rate, false), "resumed").await,
        JobCommand::Rate { job, rate } => {
            let text = match rate.0 {
                Some(rate) => format!("limited to {}/s", format_bytes(rate)),
                None => "no longer rate-limited".to_owned(),
            };
            set(control, job, |job| (rate.0, job.paused), &text).await
        }
        JobCommand::Cancel { job } => {
            control.ask(ControlRequest::JobCancel { job }).await?;
            Ok(Output::new(format!("{job} cancelled"), CancelledJson { id: job.0, cancelled: true }))
        }
    }
}

async fn set(
    control: &Control,
    job: JobId,
    change: impl Fn(&JobInfo) -> (Option<u64>, bool),
    is_now: &str,
) -> Result<Output, CliError> {
    let (rate, paused) = change(&find(control, job).await?);
    let job = ask(control, ControlRequest::JobSet { job, rate, paused }).await?;
    // What was set counts when it is taken out.
    let rests = if job.state == JobState::Paused && !job.paused {
        "; it continues once its volume is restored from the bin"
    } else {
        ""
    };
    let import = import_of(control, job.id).await?;
    let depends = import.as_ref().map(|it| format!("; {}", dependence(it, job.paused))).unwrap_or_default();
    Ok(Output::new(format!("{} is {is_now}{rests}{depends}", job.id), json_with_source(&job, import.as_ref())))
}

/// Empty on a hypervisor, which must not learn the sources' addresses.
pub async fn imports(control: &Control) -> Result<Vec<Importing>, CliError> {
    if control.is_gateway() { Ok(Vec::new()) } else { Ok(ashlar_ops::imports::list(control).await?) }
}

pub async fn import_of(control: &Control, job: JobId) -> Result<Option<Importing>, CliError> {
    Ok(imports(control).await?.into_iter().find(|import| import.job == job))
}

pub async fn ask(control: &Control, request: ControlRequest) -> Result<JobInfo, CliError> {
    control.call(request).await
}

pub async fn list(control: &Control) -> Result<Vec<JobInfo>, CliError> {
    control.call(ControlRequest::JobList).await
}

async fn find(control: &Control, id: JobId) -> Result<JobInfo, CliError> {
    let found = list(control).await?.into_iter().find(|job| job.id == id);
    found.ok_or(CliError::NoJob { job: id })
}

pub async fn of_volume(control: &Control, volume: VolumeId) -> Result<Option<JobInfo>, CliError> {
    let is_its = |job: &JobInfo| job.volume == volume && job.state != JobState::Failed;
    Ok(list(control).await?.into_iter().find(is_its))
}

/// Sets a job's rate, and waits until it is there no more, or has failed and is given, if that is wanted. Whether it was done or given up the caller
/// looks at.
pub async fn attend(control: &Control, job: JobInfo, args: JobArgs) -> Result<Option<JobInfo>, CliError> {
    let interrupted = "the job continues (see `ashlar job list`), but the command takes no further step";
    attend_warning(control, job, args, interrupted).await
}

/// `interrupted` says what happens if the command is interrupted.
pub async fn attend_warning(
    control: &Control,
    mut job: JobInfo,
    args: JobArgs,
    interrupted: &str,
) -> Result<Option<JobInfo>, CliError> {
    if args.rate.is_some() && args.rate != job.rate {
        let (rate, paused) = (args.rate, job.paused);
        job = ask(control, ControlRequest::JobSet { job: job.id, rate, paused }).await?;
    }
    if args.no_wait {
        return Ok(None);
    }
    let (id, label) = (job.id, format!("{} {}", doing(job.kind), job.volume_name));
    let waiting = format!("waiting for {id} ({label}). If you interrupt this command, {interrupted}.");
    let mut progress = Progress::starting_at(label, Unit::Bytes, job.position, job.total);
    let (mut unnoticed_since, mut waits_since, mut said) = (Instant::now(), Instant::now(), None);
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(now) = list(control).await?.into_iter().find(|job| job.id == id) else { break };
        if now.state == JobState::Failed {
            return Ok(Some(now));
        }
        progress.set(now.position, now.total);
        progress.explain_wait(&waiting);
        // Nobody has taken it, or who has it is silent.
        let is_noticed = now.state != JobState::Waiting || now.gateway.is_some();
        if is_noticed {
            unnoticed_since = Instant::now();
        }
        if now.waits_for.is_none() {
            waits_since = Instant::now();
        }
        let trouble = match (&now.trouble, &now.waits_for) {
            (Some(trouble), _) => Some(format!("{id} is stalled: {trouble}; the job retries automatically")),
            (None, _) if now.paused => Some(format!("{id} is paused; `ashlar job resume {id}` resumes it")),
            (None, _) if unnoticed_since.elapsed() > UNNOTICED => {
                Some(format!("no gateway is working on {id}; check with `ashlar status` that one is running"))
            }
            (None, Some(what)) if is_noticed && waits_since.elapsed() > UNNOTICED => {
                Some(format!("{id} is waiting for {what}"))
            }
            _ => None,
        };
        if trouble != said {
            if let Some(trouble) = &trouble {
                progress.note(trouble);
            }
            said = trouble;
        }
    }
    Ok(None)
}

/// Says that `--rate` and `--no-wait` are for what is waited for.
pub fn check(provision: Option<Provision>, shrinks: bool, args: JobArgs) -> Result<(), CliError> {
    let is_eager = provision == Some(Provision::Eager);
    if args.rate.is_some() && shrinks && !is_eager {
        return Err(CliError::Usage {
            what: "--rate requires `--provision eager`: shrinking writes nothing".to_owned(),
        });
    }
    match (args.rate.is_some() || args.no_wait) && !is_eager && !shrinks {
        true => Err(CliError::Usage { what: "--rate and --no-wait require `--provision eager`".to_owned() }),
        false => Ok(()),
    }
}

/// The volume, when it is written with zeroes or that has begun; others as they are.
pub async fn zeroed(control: &Control, volume: VolumeInfo, args: JobArgs) -> Result<VolumeInfo, CliError> {
    if volume.provision != Provision::Eager {
        return Ok(volume);
    }
    let Some(job) = of_volume(control, volume.id).await? else { return Ok(volume) };
    let (id, name) = (job.id, volume.name.clone());
    attend(control, job, args).await?;
    let now = control.volume(name.clone()).await?;
    match now.id == volume.id && now.provision == Provision::Eager {
        true => Ok(now),
        false => Err(CliError::JobGivenUp { job: id, volume: name }),
    }
}

fn percent(job: &JobInfo) -> u64 {
    job.position.saturating_mul(100).checked_div(job.total).unwrap_or(100)
}

fn state_word(state: JobState) -> &'static str {
    match state {
        JobState::Waiting => "waiting",
        JobState::Running => "running",
        JobState::Paused => "paused",
        JobState::Ending => "ending",
        JobState::Failed => "failed",
    }
}

/// In one line.
pub fn summary(job: &JobInfo) -> String {
    let (doing, state) = (doing(job.kind), state_word(job.state));
    let waits = job.waits_for.as_ref().map_or_else(String::new, |what| format!(", waiting for {what}"));
    format!("{} {doing}, {state}, {} % of {}{waits}", job.id, percent(job), format_bytes(job.total))
}

fn describe(job: &JobInfo, import: Option<&Importing>) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "id          {}", job.id);
    let _ = writeln!(text, "kind        {}", job.kind.word());
    let _ = writeln!(text, "volume      {}", job.volume_name);
    if let Some(import) = import {
        let _ = writeln!(text, "import      {}", dependence(import, job.paused));
    }
    let _ = writeln!(text, "state       {}", state_word(job.state));
    let (position, total) = (format_bytes(job.position), format_bytes(job.total));
    let _ = writeln!(text, "done        {position} of {total} ({} %)", percent(job));
    if let JobKind::Shrink(shrink) = job.kind {
        let _ = writeln!(text, "new size    {}", format_bytes(shrink.size));
    }
    let written = if matches!(job.kind, JobKind::Shrink(_)) { "discarded  " } else { "written    " };
    let _ = writeln!(text, "{written} {}", format_bytes(job.filled));
    let rate = job.rate.map_or_else(|| "none".to_owned(), |rate| format!("{}/s", format_bytes(rate)));
    let _ = writeln!(text, "rate        {rate}");
    if let Some(gateway) = &job.gateway {
        let _ = writeln!(text, "gateway     {gateway}");
    }
    if job.paused {
        let _ = writeln!(text, "paused      by an operator; `ashlar job resume {}` resumes it", job.id);
    }
    if let Some(what) = &job.waits_for {
        let _ = writeln!(text, "waits for   {what}");
    }
    if let Some(trouble) = &job.trouble {
        let _ = writeln!(text, "trouble     {trouble}");
    }
    if let Some(cure) = import.and_then(|import| cure(import, job)) {
        let _ = writeln!(text, "            {cure}");
    }
    if job.state == JobState::Failed {
        let _ = writeln!(text, "            the job has failed; `ashlar job cancel {}` removes it", job.id);
    }
    text
}

pub fn job_json(job: &JobInfo) -> Value {
    json_with_source(job, None)
}

fn json_with_source(job: &JobInfo, import: Option<&Importing>) -> Value {
    to_value(JobJson {
        id: job.id.0,
        kind: job.kind.word(),
        volume: job.volume_name.clone(),
        state: state_word(job.state),
        position: job.position,
        total: job.total,
        filled: job.filled,
        rate: job.rate,
        gateway: job.gateway.clone(),
        trouble: job.trouble.clone(),
        paused: job.paused,
        waits_for: job.waits_for.clone(),
        new_size: match job.kind {
            JobKind::Shrink(shrink) => Some(shrink.size),
            JobKind::Flatten | JobKind::Zero | JobKind::Migrate(_) => None,
        },
        source: import.map(|import| import.source.clone()),
    })
}

#[derive(Serialize)]
struct CancelledJson {
    id: u64,
    cancelled: bool,
}

#[derive(Serialize)]
struct JobJson {
    id: u64,
    kind: &'static str,
    volume: Name,
    state: &'static str,
    position: u64,
    total: u64,
    filled: u64,
    rate: Option<u64>,
    gateway: Option<String>,
    trouble: Option<String>,
    paused: bool,
    waits_for: Option<String>,
    new_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
}
