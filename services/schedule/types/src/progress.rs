//! When runs begin and end, and the state that follows from them.

use crate::timing::timestamp;
use crate::{Invalid, Moves, Policy, Schedule, Target, Timeline, Timing, Zone};
use ashlar_types::Name;
use ashlar_types::tagged::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The pauses before the failed parts of a run are tried again.
const RETRY_SECONDS: [u64; 3] = [60, 300, 1800];
/// How late a run may be, and how far clocks may differ, before that is reported.
const GRACE_SECONDS: u64 = 300;
const FAILURES_MAX: usize = 20;
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// No run moves this back, so setting a clock back repeats nothing.
    pub next_at: u64,
    /// When `next_at` was computed.
    pub planned_at: u64,
    /// The newest run, finished or not.
    pub run: Option<Run>,
    /// The result of the last finished attempt.
    pub last: Option<Outcome>,
    /// When the last run without a failure finished.
    pub succeeded_at: Option<u64>,
    /// The hosts that have saved a metadata backup in the schedule's directory, which must therefore still hold one there.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub saved_on: BTreeSet<String>,
    /// A metadata backup was saved encrypted, so a leader without a passphrase must not save one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_encrypted: bool,
    /// An operator has asked for a run outside the schedule's times.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_requested: bool,
    /// Of a tiering schedule that has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Identifies the run, also when it is resumed or retried.
    pub started_at: u64,
    pub is_active: bool,
    pub retries: usize,
    pub retry_at: Option<u64>,
}

/// The counts are of volumes, except `expired`, which counts snapshots or backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub started_at: u64,
    pub finished_at: u64,
    pub created: u64,
    pub unchanged: u64,
    /// Replicas, and other volumes that cannot take part.
    pub skipped: u64,
    pub failed: u64,
    pub expired: u64,
    /// The first failures.
    pub failures: Vec<Failure>,
    /// Where a metadata backup was saved, as `HOST:PATH`.
    pub file: Option<String>,
    /// What a tiering schedule has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves: Option<Moves>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// For example `volume db`.
    pub subject: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Waiting,
    Running,
    Paused,
    /// Another site's schedule, none of whose volumes is primary here.
    Standby,
    /// The last run had failures.
    Failing,
    /// The next run is late, or was planned by a clock that was ahead.
    Overdue,
}

impl State {
    pub fn word(self) -> &'static str {
        match self {
            State::Waiting => "waiting",
            State::Running => "running",
            State::Paused => "paused",
            State::Standby => "standby",
            State::Failing => "failing",
            State::Overdue => "overdue",
        }
    }
}

impl Outcome {
    pub fn fail(&mut self, subject: String, reason: &str) {
        self.failed += 1;
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(Failure { subject, reason: reason.chars().take(REASON_CHARS_MAX).collect() });
        }
    }
}

impl Schedule {
    /// `None` while the schedule is paused or on standby.
    pub fn next_run_at(&self) -> Option<u64> {
        let is_standby = matches!(&self.target, Target::Mirrored { volumes, .. } if volumes.is_empty());
        let retry_at = self.progress.run.and_then(|run| run.retry_at).unwrap_or(u64::MAX);
        // Runs are identified by the second in which they start.
        let earliest = self.progress.run.map_or(self.progress.planned_at, |run| run.started_at.saturating_add(1));
        let requested_at = if self.progress.is_requested { earliest } else { u64::MAX };
        (!self.policy.paused && !is_standby).then_some(self.progress.next_at.min(retry_at).min(requested_at))
    }

    /// Makes a new run begin at once, or after the one that is active. The planned runs keep their times.
    pub fn request_run(&mut self) -> Result<(), Invalid> {
        let name = &self.name;
        match self.next_run_at() {
            None if self.policy.paused => {
                Err(Invalid(format!("schedule {name} is paused; run `ashlar schedule resume {name}` first")))
            }
            None => Err(Invalid(format!("schedule {name} is on standby: none of its volumes is primary here"))),
            Some(_) => {
                self.progress.is_requested = true;
                Ok(())
            }
        }
    }

    pub fn has_work(&self, now: u64) -> bool {
        self.next_run_at().is_some_and(|at| at <= now || self.is_running())
    }

    pub fn is_running(&self) -> bool {
        self.progress.run.is_some_and(|run| run.is_active)
    }

    /// Begins, resumes or retries a run if there is work, and returns its start time. The caller must store a changed
    /// schedule before it acts. One new run replaces all that were missed, and an interrupted one.
    pub fn begin(&mut self, now: u64) -> Result<Option<u64>, Invalid> {
        if !self.has_work(now) {
            return Ok(None);
        }
        self.check()?;
        let progress = &mut self.progress;
        let run = match progress.run.filter(|_| now < progress.next_at) {
            Some(run) if run.is_active => run,
            Some(run) if !progress.is_requested => {
                Run { is_active: true, retries: run.retries.saturating_add(1), retry_at: None, ..run }
            }
            _ => {
                if now >= progress.next_at {
                    let zone = Zone::named(&self.policy.zone)?;
                    progress.next_at = self.policy.timing.next(&zone, progress.next_at, now)?;
                    progress.planned_at = now;
                }
                progress.is_requested = false;
                Run { started_at: now, is_active: true, retries: 0, retry_at: None }
            }
        };
        progress.run = Some(run);
        Ok(Some(run.started_at))
    }

    pub fn finish(&mut self, outcome: Outcome, now: u64) {
        let run = self.progress.run.as_mut().expect("a run has begun");
        run.is_active = false;
        match outcome.failed {
            0 => self.progress.succeeded_at = Some(now),
            _ => run.retry_at = RETRY_SECONDS.get(run.retries).map(|pause| now + pause),
        }
        self.progress.last = Some(Outcome { started_at: run.started_at, finished_at: now, ..outcome });
    }

    /// Also recovers from a clock that was ahead. On failure, the schedule must be discarded.
    pub fn set_policy(&mut self, policy: Policy, now: u64) -> Result<(), Invalid> {
        let old = std::mem::replace(&mut self.policy, policy);
        self.check()?;
        if self.was_clock_ahead(now) {
            self.progress.run = None;
        } else if old.timing == self.policy.timing && old.zone == self.policy.zone {
            return Ok(());
        }
        self.reschedule(now)
    }

    pub(crate) fn reschedule(&mut self, now: u64) -> Result<(), Invalid> {
        let last = self.progress.run.map(|run| run.started_at);
        self.progress.next_at = match &self.policy.timing {
            Timing::Every(seconds) => last.map_or(now, |last| now.max(last.saturating_add(*seconds))),
            cron => cron.next(&Zone::named(&self.policy.zone)?, now, now.max(last.unwrap_or(0)))?,
        };
        self.progress.planned_at = now;
        Ok(())
    }

    /// The name of a run's snapshots. It uses UTC, in which no time occurs twice.
    pub fn run_name(&self, started_at: u64) -> Name {
        let name = format!("{}-{}", self.name, timestamp(started_at).strftime("%Y%m%dT%H%M%SZ"));
        Name::new(&name).expect("`begin` has checked the length")
    }

    /// The name of a run's metadata backup.
    pub fn file_name(&self, started_at: u64) -> String {
        format!("{}-{}.mds", self.run_name(started_at), self.id)
    }

    /// The start of the run that wrote this file, if it was a run of this schedule.
    pub fn run_of_file(&self, file: &str) -> Option<u64> {
        let time: jiff::Timestamp = file.rsplit('-').nth(1)?.parse().ok()?;
        u64::try_from(time.as_second()).ok().filter(|at| self.file_name(*at) == file)
    }

    pub fn state(&self, now: u64) -> State {
        let is_late = now.saturating_sub(self.progress.next_at) > GRACE_SECONDS;
        match self.next_run_at() {
            None if self.policy.paused => State::Paused,
            None => State::Standby,
            Some(_) if is_late || self.was_clock_ahead(now) => State::Overdue,
            Some(_) if self.progress.last.as_ref().is_some_and(|last| last.failed > 0) => State::Failing,
            Some(_) if self.is_running() => State::Running,
            Some(_) => State::Waiting,
        }
    }

    /// Explains the states `Failing` and `Overdue`.
    pub fn problem(&self, now: u64) -> Option<String> {
        let due = timestamp(self.progress.next_at);
        match self.state(now) {
            State::Overdue if self.was_clock_ahead(now) => Some(format!(
                "a clock was set back, so no run is due until {due}; check the clocks, then run `ashlar schedule resume {}`",
                self.name
            )),
            State::Overdue if self.is_running() => {
                Some(format!("the run due at {due} has not started, because the previous run has not finished"))
            }
            State::Overdue if self.is_of_metadata() => {
                Some(format!("the run due at {due} has not started; see the log of the metadata leader"))
            }
            State::Overdue => Some(format!("the run due at {due} has not started; check that `ashlar api` is running")),
            State::Failing => {
                let last = self.progress.last.as_ref()?;
                let Failure { subject, reason } = last.failures.first()?;
                let more = if last.failed > 1 { format!(" and {} more", last.failed - 1) } else { String::new() };
                Some(format!("the last run failed for {subject}{more}: {reason}"))
            }
            State::Waiting | State::Running | State::Paused | State::Standby => None,
        }
    }

    fn was_clock_ahead(&self, now: u64) -> bool {
        self.progress.planned_at.saturating_sub(now) > GRACE_SECONDS
    }
}
