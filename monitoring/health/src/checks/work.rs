//! Barriers, merges, jobs and wipes that do not finish.

use super::{Context, file_under, rebuild, share_an_osd};
use crate::pgs::{PgState, is_serving, pg_state};
use crate::text::{doing, join, name_some};
use crate::{Code, Problem, Severity, imports};
use ashlar_schedule_types::Schedule;
use ashlar_types::job::{JobInfo, JobKind, JobState};
use ashlar_types::source::Importing;
use ashlar_types::view::{Barrier, Merge};
use ashlar_types::wipe::WipeInfo;
use ashlar_types::{OsdId, format_bytes};
use std::collections::BTreeSet;

/// There can be a barrier, a job and a wipe for every volume, and a report must not grow with those.
const LISTED_MAX: usize = 10;
/// How long the barriers of a schedule's run may outlast it.
const RUN_SETTLE_SECONDS: u64 = 30;

/// Adds the work that waits for OSDs, as a symptom wherever one of `causes` explains it.
pub(super) fn add_waiting(cx: &Context, causes: &mut Vec<Problem>) {
    for barrier in first_few(notable_barriers(cx), |barrier| pending(cx, barrier)) {
        file_under(causes, barrier, |cause, barrier| cause.severity == Severity::Error && share_an_osd(cause, barrier));
    }
    let mut volumes = BTreeSet::new();
    let stalled = cx.view.merges.iter().filter(|merge| merge.is_stalled && volumes.insert(merge.volume));
    for merge in first_few(stalled, |merge| stalled_merge(cx, merge)) {
        file_under(causes, merge, share_an_osd);
    }
    for wipe in first_few(cx.snapshot.wipes.iter().filter_map(waiting_wipe), |problem| problem) {
        file_under(causes, wipe, share_an_osd);
    }
}

pub(super) fn check(cx: &Context) -> Vec<Problem> {
    let mut problems = first_few(cx.snapshot.jobs.iter().filter_map(|job| stalled(cx, job)), |problem| problem);
    problems.extend(first_few(cx.snapshot.wipes.iter().filter_map(unverified_wipe), |problem| problem));
    for (osd, usage) in cx.snapshot.usage.iter().filter(|(_, usage)| usage.wipe_unverified > 0) {
        let what = format!("{osd} overwrote {} and could not read it back", format_bytes(usage.wipe_unverified));
        let (drain, command) = rebuild::drain(cx, *osd);
        let problem = cx
            .of_osd(Code::WipeUnverified, *osd, what)
            .means("data freed by volumes with --wipe-freed may still be on this disk")
            .advice(format!("{drain}, and replace and destroy the disk"));
        problems.push(problem.command(command));
    }
    problems
}

/// Describes the first items. The last problem counts the rest, and has no subject if there are any.
pub(super) fn first_few<T>(mut items: impl Iterator<Item = T>, describe: impl Fn(T) -> Problem) -> Vec<Problem> {
    let mut problems: Vec<Problem> = items.by_ref().take(LISTED_MAX).map(describe).collect();
    if let (Some(last), more @ 1..) = (problems.last_mut(), items.count()) {
        last.what += &format!(", and {more} more like it");
        last.subject.clear();
    }
    problems
}

/// Mirrors and schedules cause barriers all the time. Theirs are a problem only if a PG cannot pass them.
fn notable_barriers<'a>(cx: &'a Context) -> impl Iterator<Item = &'a Barrier> {
    let (protection, view, now) = (&cx.snapshot.protection, cx.view, cx.snapshot.monitor.now);
    let members = protection.mirrors.iter().flat_map(|mirror| &mirror.members);
    let mirrored: BTreeSet<_> = members.filter_map(|member| member.volume).collect();
    let has_just_run = |schedule: &Schedule| {
        schedule.progress.last.as_ref().is_some_and(|last| now.abs_diff(last.finished_at) < RUN_SETTLE_SECONDS)
    };
    // The volumes of a pool or a label are not known here.
    let mut of_volumes = protection.schedules.iter().filter(|schedule| !schedule.is_of_metadata());
    let is_scheduled = of_volumes.any(|schedule| schedule.has_work(now) || has_just_run(schedule));
    let blocked = view.pgs.values().filter(|pg| !view.barriers.is_empty() && pg_state(pg, view) > PgState::Degraded);
    let blocked: BTreeSet<_> = blocked.map(|config| config.pg).collect();
    view.barriers.iter().filter(move |barrier| {
        let is_blocked = !blocked.is_empty() && barrier.pgs.iter().any(|pg| blocked.contains(pg));
        !(is_scheduled || mirrored.contains(&barrier.volume)) || is_blocked
    })
}

fn pending(cx: &Context, barrier: &Barrier) -> Problem {
    let pgs = barrier.pgs.iter().filter_map(|pg| cx.view.pgs.get(pg));
    let missing = pgs.flat_map(|pg| pg.members.iter().copied().filter(|osd| !is_serving(pg, *osd, cx.view)));
    let awaited = name_some(barrier.pgs.iter());
    Problem::new(Code::BarrierPending, barrier.volume, format!("a fencing barrier of {} is pending", barrier.volume))
        .means(format!("an attach, takeover or deletion of the volume is waiting for {awaited}"))
        .advice("wait a moment; if the problem persists, bring back the OSDs of these placement groups")
        .command("ashlar osd list")
        .on_osds(missing)
}

fn stalled_merge(cx: &Context, merge: &Merge) -> Problem {
    let pgs = merge.pgs.iter().filter_map(|pg| cx.view.pgs.get(pg));
    let missing = pgs.flat_map(|pg| pg.members.iter().copied().filter(|osd| !is_serving(pg, *osd, cx.view)));
    let (volume, awaited) = (merge.volume, name_some(merge.pgs.iter()));
    Problem::new(Code::MergeStalled, volume, format!("the merge of a deleted snapshot of {volume} makes no progress"))
        .means(format!("its space is not freed until the merge has finished in {awaited}"))
        .advice("bring these placement groups fully in sync; if they are, look for warnings in their primaries' logs")
        .command("ashlar osd list")
        .on_osds(missing)
}

fn stalled(cx: &Context, job: &JobInfo) -> Option<Problem> {
    // The caller of a failed job got its error, and nothing is left to do.
    let trouble = job.trouble.as_ref().filter(|_| job.state != JobState::Failed)?;
    if let Some(import) = cx.snapshot.imports.iter().find(|import| import.job == job.id) {
        return Some(stalled_import(job, import, trouble));
    }
    let what = format!("{} ({} {}) is stalled: {trouble}", job.id, doing(job.kind), job.volume_name);
    let mut advice = format!("fix the cause, or run `ashlar job cancel {}`, which loses no data", job.id);
    if matches!(job.kind, JobKind::Migrate(_)) {
        advice += "; a move that is too far along refuses that, and names the command that turns it back";
    }
    let problem = Problem::new(Code::JobStalled, job.id, what)
        .means("the job retries automatically until it succeeds")
        .advice(advice);
    Some(problem.command(format!("ashlar job show {}", job.id)))
}

/// An import cannot be cancelled.
fn stalled_import(job: &JobInfo, import: &Importing, trouble: &str) -> Problem {
    let what = format!("{} (importing {} from {}) is stalled: {trouble}", job.id, import.name, import.source);
    let (means, advice) = match imports::cure(import, job) {
        Some(cure) => ("reads of data that is not copied yet wait for the source".to_owned(), cure),
        None => (imports::dependence(import, job.paused), "fix the cause, and keep the source available".to_owned()),
    };
    Problem::new(Code::JobStalled, job.id, what)
        .means(means)
        .advice(advice)
        .command(format!("ashlar job show {}", job.id))
}

fn waiting_wipe(wipe: &WipeInfo) -> Option<Problem> {
    let awaited = wipe.parts.iter().filter(|part| part.report.is_none() && !part.given_up);
    let (id, down): (_, Vec<OsdId>) = (wipe.id, awaited.filter(|part| !part.up).map(|part| part.osd).collect());
    (!down.is_empty()).then(|| {
        let what = format!("{id} (volume {}) is waiting for {} (down)", wipe.volume_name, join(&down));
        Problem::new(Code::WipeWaiting, id, what)
            .means("the volume's data may still be on these disks")
            .advice(format!(
                "bring the OSDs back to finish the wipe; if they are lost, destroy their disks and run `ashlar wipe \
                 forget {id} --give-up`"
            ))
            .command(format!("ashlar wipe show {id}"))
            .on_osds(down)
    })
}

/// Reports a wipe of which some OSD could not read back all that it overwrote.
pub fn unverified_wipe(wipe: &WipeInfo) -> Option<Problem> {
    let unclean = wipe.parts.iter().filter(|part| part.report.is_some_and(|report| !report.is_clean()));
    let (id, osds): (_, Vec<OsdId>) = (wipe.id, unclean.map(|part| part.osd).collect());
    (!osds.is_empty()).then(|| {
        let what = format!("{id} (volume {}) could not be fully verified on {}", wipe.volume_name, join(&osds));
        Problem::new(Code::WipeUnverified, id, what)
            .means("some of the volume's data may still be on these disks")
            .advice(format!(
                "replace and destroy the disks; `ashlar wipe show {id}` shows details, and `ashlar wipe forget {id}` \
                 clears this warning"
            ))
            .command(format!("ashlar wipe show {id}"))
            .on_osds(osds)
    })
}
