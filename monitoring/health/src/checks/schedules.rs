//! Schedules that fail, do not run or protect nothing, and volumes that have lost their protection.

use super::work::first_few;
use crate::text::count;
use crate::{Code, Problem, Protection};
use ashlar_schedule_types::{Failure, Schedule, State};
use ashlar_types::rounded_duration;

pub(super) fn ineffective(protection: &Protection) -> Vec<Problem> {
    // The summary may be older than a schedule's deletion or pause.
    let running = protection.schedules.iter().filter(|schedule| !schedule.policy.paused);
    let found = running.filter_map(|schedule| protection.summary.ineffective.get_key_value(&schedule.name));
    first_few(found, |(name, Failure { subject, reason })| {
        Problem::new(Code::ScheduleIneffective, name, format!("schedule {name} is ineffective for {subject}: {reason}"))
            .error()
            .means("the volumes that it was meant for get no new copies")
            .advice("correct its volumes with `ashlar schedule set`, or pause or delete it")
            .command(format!("ashlar schedule show {name}"))
    })
}

pub(super) fn lost_protection(protection: &Protection) -> Option<Problem> {
    let (summary, first) = (&protection.summary, protection.summary.losses.first()?);
    let what = match summary.reported {
        1 => format!("volume {} has lost protection: {}", first.subject, first.reason),
        all => format!("{} have lost protection, such as {}: {}", count(all, "volume"), first.subject, first.reason),
    };
    let problem = Problem::new(Code::ProtectionLost, "", what)
        .means("a restore may be impossible, or return old data")
        .advice(format!(
            "restore the schedule, the mirror or the backups; if the loss is intended, run `ashlar protection accept \
             {}`",
            first.subject
        ))
        .command("ashlar protection --state lost");
    Some(problem)
}

pub(super) fn failing(protection: &Protection) -> Vec<Problem> {
    let found = protection.schedules.iter().filter(|schedule| schedule.state(protection.at()) == State::Failing);
    first_few(found, |schedule| {
        describe(Code::ScheduleFailing, schedule, protection.at())
            .advice("fix the cause; the warning ends when a retry or the next run succeeds")
    })
}

/// The metadata leader runs the backups of the metadata, and an API instance all other schedules.
pub(super) fn overdue(protection: &Protection, of_metadata: bool) -> Vec<Problem> {
    let found = protection.schedules.iter().filter(|schedule| schedule.state(protection.at()) == State::Overdue);
    first_few(found.filter(|schedule| schedule.is_of_metadata() == of_metadata), |schedule| {
        describe(Code::ScheduleOverdue, schedule, protection.at()).advice(
            "fix the cause, or choose a longer interval if runs take too long; one run replaces all missed ones",
        )
    })
}

fn describe(code: Code, schedule: &Schedule, now: u64) -> Problem {
    let Schedule { name, target, policy, progress, .. } = schedule;
    let (state, why) = (schedule.state(now).word(), schedule.problem(now).unwrap_or_default());
    let last = match progress.succeeded_at {
        Some(at) => format!("the last successful run was {} ago", rounded_duration(now.saturating_sub(at))),
        None => "no run has succeeded yet".to_owned(),
    };
    let effect = if schedule.is_tiering() {
        "volumes stay in their pools, whether or not they are in use".to_owned()
    } else {
        format!("{}s of {target} are missing", policy.action.word())
    };
    Problem::new(code, name, format!("schedule {name} is {state}: {why}"))
        .means(format!("{effect}; {last}"))
        .command(format!("ashlar schedule show {name}"))
}
