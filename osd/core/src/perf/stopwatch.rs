//! Times the laps of one request. They add up to its total latency, because each begins where the previous one ended.

use super::{Moment, NO_TURN, Perf};
use ashlar_types::perf::Stage;
use ashlar_types::{Duration, Tick};

/// The kind of request that is timed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    Write,
    Read,
    /// A prepare at a member.
    Member,
}

/// What a request is doing or waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lap {
    /// The time until its operations and messages are sent: processing, and waiting for conflicting requests, for the
    /// old contents of its blocks, and for space.
    Admit,
    Lease,
    /// This OSD's own store.
    Store,
    /// The wait for the other members after the local store has finished.
    Members,
    /// The time until the reply is sent.
    Answer,
}

const LAPS: usize = 5;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    lap: Lap,
    /// The previous lap. If the current lap began at the end of a turn, the rest of that turn counts towards this one.
    before: Lap,
    since: Moment,
    /// The microseconds of each lap so far. They saturate after about an hour.
    laps: [u32; LAPS],
}

impl Stopwatch {
    /// Starts timing a request that arrived in the turn that began at `now`.
    #[inline]
    pub(crate) fn start(now: Tick) -> Stopwatch {
        Stopwatch { lap: Lap::Admit, before: Lap::Admit, since: Moment { at: now, turn: NO_TURN }, laps: [0; LAPS] }
    }

    /// Starts the next lap at `now`, when this turn's input arrived.
    #[inline]
    pub(crate) fn come(&mut self, next: Lap, perf: &Perf, now: Tick) {
        let begun = perf.time_of(self.since);
        self.add(self.before, begun - self.since.at);
        self.add(self.lap, now - begun);
        (self.before, self.lap) = (self.lap, next);
        self.since = Moment { at: now.max(begun), turn: NO_TURN };
    }

    /// Starts the next lap when this turn's output leaves (M1).
    #[inline]
    pub(crate) fn go(&mut self, next: Lap, perf: &Perf, now: Tick) {
        self.come(next, perf, now);
        self.since = perf.when_sent(self.since.at);
    }

    #[inline]
    fn add(&mut self, lap: Lap, span: Duration) {
        let micros = u32::try_from(span.as_micros()).unwrap_or(u32::MAX);
        let lap = &mut self.laps[lap as usize];
        *lap = lap.saturating_add(micros);
    }

    pub(super) fn stop(mut self, job: Job, perf: &mut Perf, now: Tick) {
        self.come(self.lap, perf, now);
        let [admit, lease, store, members, answer] = self.laps.map(u64::from);
        perf.slack.on_served(job, admit + lease + store + members + answer, now);
        match job {
            Job::Write => {
                perf.add(Stage::Write, admit + store + members + answer);
                perf.add(Stage::WriteAdmit, admit);
                perf.add(Stage::WriteStore, store);
                perf.add(Stage::WriteMembers, members);
                perf.add(Stage::WriteAnswer, answer);
            }
            Job::Read => {
                perf.add(Stage::Read, admit + lease + store + answer);
                perf.add(Stage::ReadAdmit, admit);
                perf.add(Stage::ReadLease, lease);
                perf.add(Stage::ReadStore, store);
                perf.add(Stage::ReadAnswer, answer);
            }
            Job::Member => {
                perf.add(Stage::Member, admit + store + answer);
                perf.add(Stage::MemberAdmit, admit);
                perf.add(Stage::MemberStore, store);
                perf.add(Stage::MemberAnswer, answer);
            }
        }
    }
}
