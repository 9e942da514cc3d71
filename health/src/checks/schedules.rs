//! Schedules that fail or do not run.

use super::work::first_few;
use crate::text::span;
use crate::{Code, Problem, Protection};
use ashlar_schedule_types::{Schedule, State};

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
        Some(at) => format!("the last successful run was {} ago", span(now.saturating_sub(at))),
        None => "no run has succeeded yet".to_owned(),
    };
    Problem::new(code, name, format!("schedule {name} is {state}: {why}"))
        .means(format!("{}s of {target} are missing; {last}", policy.action.word()))
        .command(format!("ashlar schedule show {name}"))
}
