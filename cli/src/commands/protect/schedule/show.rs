//! Prints schedules.

use super::tiering::{self, PlacementJson, TieringJson};
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::style;
use ashlar_schedule::Service;
use ashlar_schedule_core::tiering::survey;
use ashlar_schedule_core::{Selection, reads, select};
use ashlar_schedule_types::{
    LabelSelector, Moves, Outcome, Policy, Retention, Schedule, State, Stored, Target, Timing, Zone,
};
use ashlar_trust::unix_now;
use ashlar_types::{Name, rounded_duration};
use serde::Serialize;

/// Longer lists are complete only in JSON.
const ITEMS_SHOWN: usize = 10;

pub fn list(all: &[Stored]) -> Output {
    let mut table = Table::new(&["NAME", "ACTION", "TARGET", "WHEN", "KEEP", "STATE", "NEXT RUN"]);
    for Stored { schedule, .. } in all {
        let policy @ Policy { action, timing, .. } = &schedule.policy;
        let definition = [action.word().into(), schedule.target.to_string(), timing.to_string(), policy.kept()];
        let status = [state(schedule), time(schedule, schedule.next_run_at())];
        table.row([schedule.name.to_string()].into_iter().chain(definition).chain(status));
    }
    Output::new(table.render(), all.iter().map(|stored| json(&stored.schedule)).collect::<Vec<_>>())
}

pub fn changed(schedule: &Schedule, verb: &str) -> Output {
    let next = match schedule.next_run_at() {
        None => String::new(),
        Some(at) if at <= unix_now() => "; it is due now".into(),
        at => format!("; the next run is at {}", time(schedule, at)),
    };
    Output::new(format!("schedule {} {verb}{next}", schedule.name), json(schedule))
}

/// The result of a run that the operator has waited for.
pub fn finished(schedule: &Schedule, last: &Outcome) -> Output {
    let mut lines = vec![format!("schedule {} ran: {}", schedule.name, counts(last))];
    lines.extend(last.failures.iter().map(|failure| format!("{}: {}", failure.subject, failure.reason)));
    let failure = (last.failed > 0).then(|| format!("the run of schedule {} had failures", schedule.name));
    Output::new(lines.join("\n"), json(schedule)).failed(failure)
}

fn counts(Outcome { created, unchanged, skipped, failed, expired, moves, .. }: &Outcome) -> String {
    if let Some(Moves { to_cheap, to_fast, waiting }) = moves {
        let begun = format!("{to_cheap} moving to the cheap pool, {to_fast} to the fast pool");
        return format!("{begun}, {waiting} waiting, {unchanged} unchanged, {skipped} skipped, {failed} failed");
    }
    format!("{created} created, {unchanged} unchanged, {skipped} skipped, {failed} failed, {expired} expired")
}

/// The placements are those of a tiering schedule.
async fn selection(
    service: &Service,
    schedule: &mut Schedule,
) -> Result<(Selection, Option<Vec<PlacementJson>>), CliError> {
    if !schedule.is_tiering() {
        return Ok((select(service, &mut schedule.target).await?, None));
    }
    let found = survey(service, schedule, unix_now).await?;
    let placements = tiering::placements(&found);
    let volumes = found.volumes.into_iter().map(|placement| placement.volume).collect();
    Ok((Selection { volumes, skipped: found.skipped, missing: found.flaws }, Some(placements)))
}

/// Warns of a target that protects less than the operator may think.
pub async fn coverage_notes(service: &Service, mut schedule: Schedule) -> Result<Vec<String>, CliError> {
    let (selection, _) = selection(service, &mut schedule).await?;
    let (target, severity) = (&schedule.target, if schedule.is_tiering() { "a warning" } else { "an error" });
    let skipped = selection.skipped.iter().take(ITEMS_SHOWN);
    let mut notes: Vec<_> = skipped.map(|(volume, why)| format!("ashlar: volume {volume} is skipped: {why}")).collect();
    if notes.is_empty()
        && selection.volumes.is_empty()
        && !matches!(target, Target::Metadata { .. } | Target::Pools { .. })
    {
        notes.push(format!("ashlar: {target} has no volumes yet; `ashlar health` reports that as {severity}"));
    }
    Ok(notes)
}

pub async fn one(service: &Service, mut schedule: Schedule) -> Result<Output, CliError> {
    let (selection, placements) = selection(service, &mut schedule).await?;
    let snapshots = reads::snapshots(service, schedule.id, None).await?.into_iter().map(|snapshot| SnapshotJson {
        volume: snapshot.volume_name,
        name: snapshot.name,
        taken_at: snapshot.taken_at,
        in_use: snapshot.is_in_use,
    });
    let details = DetailsJson {
        schedule: json(&schedule),
        volumes: selection.volumes.into_iter().map(|volume| volume.name).collect(),
        skipped: selection.skipped.into_iter().map(|(volume, reason)| SkippedJson { volume, reason }).collect(),
        snapshots: snapshots.collect(),
        placements,
    };
    Ok(Output::new(describe(&schedule, &details), details))
}

fn describe(schedule: &Schedule, details: &DetailsJson<'_>) -> String {
    let Policy { action, timing, zone, keep, .. } = &schedule.policy;
    let mut lines = vec![("name", schedule.name.to_string()), ("action", action.word().into())];
    lines.extend(schedule.carried_from().map(|peer| ("from peer", peer.to_string())));
    lines.push(("target", schedule.target.to_string()));
    if !schedule.is_of_metadata() {
        lines.push(("volumes", shorten(details.volumes.iter().map(Name::to_string))));
        let skipped = details.skipped.iter().take(ITEMS_SHOWN);
        lines.extend(skipped.map(|skipped| ("skipped", format!("{}: {}", skipped.volume, skipped.reason))));
        match &details.placements {
            Some(all) => lines.extend(all.iter().take(ITEMS_SHOWN).map(|placement| ("volume", placement.line()))),
            None => lines.push(("snapshots", details.snapshots.len().to_string())),
        }
    }
    let in_use: Vec<_> = details.snapshots.iter().filter(|snapshot| snapshot.in_use).collect();
    if !in_use.is_empty() {
        lines.push(("in use", shorten(in_use.iter().map(|snapshot| format!("{}@{}", snapshot.volume, snapshot.name)))));
    }
    lines.push(("when", format!("{timing} ({zone})")));
    match &schedule.policy.tiering {
        Some(settings) => lines.extend(tiering::settings(settings)),
        None => lines.push(("keep", keep.to_string())),
    }
    lines.extend(schedule.policy.verify.map(|seconds| match seconds {
        0 => ("verify", "in every run".to_owned()),
        _ => ("verify", format!("every {}", rounded_duration(seconds))),
    }));
    lines.push(("state", state(schedule)));
    if schedule.state(unix_now()) == State::Overdue {
        lines.extend(details.schedule.problem.clone().map(|problem| ("problem", problem)));
    }
    lines.push(("next run", time(schedule, schedule.next_run_at())));
    lines.push(("last success", time(schedule, schedule.progress.succeeded_at)));
    if let Some(last) = &schedule.progress.last {
        lines.push(("last run", format!("{}: {}", time(schedule, Some(last.started_at)), counts(last))));
        lines.extend(last.file.clone().map(|file| ("file", file)));
        lines
            .extend(last.failures.iter().map(|failure| ("failed", format!("{}: {}", failure.subject, failure.reason))));
    }
    lines.iter().map(|(key, value)| format!("{key:14}{value}\n")).collect()
}

fn shorten(items: impl ExactSizeIterator<Item = String>) -> String {
    let count = items.len();
    let shown = items.take(ITEMS_SHOWN).collect::<Vec<_>>().join(", ");
    match count {
        0 => "none".into(),
        1..=ITEMS_SHOWN => shown,
        _ => format!("{shown} and {} more", count - ITEMS_SHOWN),
    }
}

fn time(schedule: &Schedule, at: Option<u64>) -> String {
    at.map_or_else(|| "-".into(), |at| Zone::named(&schedule.policy.zone).unwrap_or_default().format(at))
}

fn state(schedule: &Schedule) -> String {
    match schedule.state(unix_now()) {
        state @ (State::Failing | State::Overdue) => style::bad(state.word()),
        state => state.word().into(),
    }
}

fn json(schedule: &Schedule) -> ScheduleJson<'_> {
    let (policy, now) = (&schedule.policy, unix_now());
    let (every_seconds, cron) = match &policy.timing {
        Timing::Every(seconds) => (Some(*seconds), None),
        cron => (None, cron.expression()),
    };
    let target = match &schedule.target {
        Target::Volumes { group, members } => {
            TargetJson::Volumes { group, volumes: members.iter().map(|member| &member.name).collect() }
        }
        Target::Pool { name, .. } => TargetJson::Pool { pool: name },
        Target::Pools { .. } => TargetJson::Pools,
        Target::Label { key, value } => TargetJson::Label { key, value },
        Target::Labels { all } => TargetJson::Labels { labels: all },
        Target::Mirrored { group, .. } => TargetJson::Mirrored { group },
        Target::Metadata { directory } => TargetJson::Metadata { directory },
    };
    ScheduleJson {
        id: schedule.id.to_string(),
        name: &schedule.name,
        action: policy.action.word(),
        target,
        peer: schedule.carried_from(),
        every_seconds,
        cron,
        timezone: &policy.zone,
        keep: policy.keep,
        verify_every_seconds: policy.verify,
        tiering: policy.tiering.as_ref().map(tiering::json),
        paused: policy.paused,
        state: schedule.state(now).word(),
        problem: schedule.problem(now),
        next_run_at: schedule.next_run_at(),
        last_success_at: schedule.progress.succeeded_at,
        last_run: &schedule.progress.last,
    }
}

#[derive(Serialize)]
struct ScheduleJson<'a> {
    id: String,
    name: &'a Name,
    action: &'static str,
    target: TargetJson<'a>,
    peer: Option<&'a Name>,
    every_seconds: Option<u64>,
    cron: Option<String>,
    timezone: &'a str,
    keep: Retention,
    /// 0 means in every run.
    verify_every_seconds: Option<u64>,
    tiering: Option<TieringJson<'a>>,
    paused: bool,
    state: &'static str,
    problem: Option<String>,
    next_run_at: Option<u64>,
    last_success_at: Option<u64>,
    last_run: &'a Option<Outcome>,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum TargetJson<'a> {
    Volumes { group: &'a Option<Name>, volumes: Vec<&'a Name> },
    Pool { pool: &'a Name },
    Pools,
    Label { key: &'a str, value: &'a Option<String> },
    Labels { labels: &'a [LabelSelector] },
    Mirrored { group: &'a Option<Name> },
    Metadata { directory: &'a str },
}

#[derive(Serialize)]
struct DetailsJson<'a> {
    #[serde(flatten)]
    schedule: ScheduleJson<'a>,
    volumes: Vec<Name>,
    skipped: Vec<SkippedJson>,
    snapshots: Vec<SnapshotJson>,
    /// Of a tiering schedule.
    placements: Option<Vec<PlacementJson>>,
}

#[derive(Serialize)]
struct SkippedJson {
    volume: Name,
    reason: &'static str,
}

#[derive(Serialize)]
struct SnapshotJson {
    volume: Name,
    name: Name,
    taken_at: u64,
    in_use: bool,
}
