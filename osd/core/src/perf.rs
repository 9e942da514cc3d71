//! Latency histograms for each stage of a request, which the PGs and the shell fill. The core never reads them; only
//! the pace of recovery depends on these measurements (`slack.rs`).
//!
//! The core knows when each turn of the shell's loop began. The shell reads the clock once more to mark the turn's end.
//! It does so before it submits the turn's output to the kernel, so that a woken process cannot appear to act before it
//! got its request.
//!
//! M1: input (requests and completions) arrives at the start of its turn. Output (replies, disk operations and
//! messages) leaves at the end, except for replies that the shell sends early. A turn's processing time therefore
//! counts towards the stage that the turn ends, and not towards the next wait.

mod slack;
mod stopwatch;

pub(crate) use slack::Slack;
pub(crate) use stopwatch::{Job, Lap, Stopwatch};

use ashlar_types::perf::{PerfReport, Stage};
use ashlar_types::{Duration, Histogram, Tick};

/// The number of turns whose end times are kept. For a longer span, the length of one turn is negligible.
const TURNS: u64 = 256;
/// The most finished requests that wait for the end of their turn. At this limit they are recorded at once.
const FINISHED_MAX: usize = 1024;
/// The minimum interval between reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(1000);

/// The start of a span: either a time, or the end of the turn that began at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    at: Tick,
    /// `NO_TURN` unless the moment is the end of a turn.
    turn: u64,
}

const NO_TURN: u64 = u64::MAX;

#[derive(Debug)]
pub struct Perf {
    histograms: Box<[Histogram; Stage::COUNT]>,
    /// One bit for each stage that has new samples since its last report.
    changed: u32,
    report_at: Tick,
    turn: u64,
    turn_began: Tick,
    /// The end times of recent turns, indexed by turn number modulo `TURNS`.
    ends: Box<[Tick; TURNS as usize]>,
    messages: u64,
    /// Whether this turn handled any I/O. Turns with only keep-alive work are not recorded.
    has_io: bool,
    finished: Vec<(Job, Stopwatch)>,
    pub(crate) slack: Slack,
    /// When the last turn that worked on a push began, and its number.
    push_turn: Option<Moment>,
}

const _: () = assert!(Stage::COUNT <= u32::BITS as usize, "a bit for each stage");

impl Perf {
    pub fn new(now: Tick) -> Perf {
        Perf {
            histograms: Box::new(std::array::from_fn(|_| Histogram::default())),
            changed: 0,
            report_at: now,
            turn: 0,
            turn_began: now,
            ends: Box::new([Tick(0); TURNS as usize]),
            messages: 0,
            has_io: false,
            finished: Vec::new(),
            slack: Slack::default(),
            push_turn: None,
        }
    }

    /// A message has been received in the turn that began at `now`.
    #[inline]
    pub(crate) fn on_message(&mut self, now: Tick) {
        self.turn_began = now;
        self.messages += 1;
        self.has_io = true;
    }

    /// The turn that began at `now` works on a push, or on a destage.
    pub(crate) fn on_push(&mut self, now: Tick) {
        self.slack.on_push(now);
        self.push_turn = Some(self.when_sent(now));
    }

    /// Notes a client's request. If it arrives right after a turn that worked on a push, it has waited for that turn.
    #[inline]
    pub(crate) fn on_request(&mut self, job: Job, now: Tick) {
        if let Some(began) = self.push_turn.filter(|began| began.turn + 1 == self.turn) {
            let ended = self.time_of(began);
            if now - ended < ended - began.at {
                self.slack.on_waited(job, ended - began.at);
            }
        }
    }

    /// Returns the end of the current turn, which began at `now`. That is when its output leaves (M1).
    #[inline]
    pub fn when_sent(&self, now: Tick) -> Moment {
        Moment { at: now, turn: self.turn }
    }

    /// Records an operation or request that started at `begun`, and completed in the turn that began at `now`.
    pub fn on_done(&mut self, stage: Stage, begun: Moment, now: Tick) {
        self.turn_began = now;
        self.has_io = true;
        let span = now - self.time_of(begun);
        self.add(stage, span.as_micros());
    }

    /// Records the requests whose replies are sent now, before the end of the turn.
    pub fn on_answered(&mut self, now: Tick) {
        self.record_finished(now);
    }

    /// Marks the end of a turn, when its output leaves. Without this call, spans omit the turns' processing time.
    pub fn on_turn_end(&mut self, now: Tick) {
        self.ends[(self.turn % TURNS) as usize] = now;
        self.turn += 1;
        if !self.finished.is_empty() {
            self.record_finished(now);
        }
        if std::mem::take(&mut self.has_io) {
            self.add(Stage::TurnBusy, (now - self.turn_began).as_micros());
            self.add(Stage::TurnMessages, self.messages);
        }
        self.messages = 0;
    }

    /// Returns the full histogram of each stage that has changed since the last report, at most once a second.
    pub fn news(&mut self, now: Tick) -> Option<PerfReport> {
        if self.changed == 0 || now < self.report_at {
            return None;
        }
        self.report_at = now + REPORT_INTERVAL;
        let changed = std::mem::take(&mut self.changed);
        let stages = Stage::ALL.into_iter().filter(|stage| changed & bit(*stage) != 0);
        Some(stages.map(|stage| (stage, self.of(stage).clone())).collect())
    }

    /// Includes the stages of a lost report in the next one.
    pub fn on_news_lost(&mut self, news: &PerfReport) {
        self.changed |= news.keys().fold(0, |bits, stage| bits | bit(*stage));
    }

    /// Returns a stage's histogram since the OSD started.
    pub fn of(&self, stage: Stage) -> &Histogram {
        &self.histograms[stage as usize]
    }

    /// Finishes a request. Its last lap runs until the reply is sent.
    #[inline]
    pub(crate) fn finish(&mut self, job: Job, watch: Stopwatch) {
        self.finished.push((job, watch));
        if self.finished.len() >= FINISHED_MAX {
            self.record_finished(self.turn_began);
        }
    }

    fn record_finished(&mut self, now: Tick) {
        let mut finished = std::mem::take(&mut self.finished);
        for (job, watch) in finished.drain(..) {
            watch.stop(job, self, now);
        }
        self.finished = finished;
    }

    #[inline]
    fn add(&mut self, stage: Stage, value: u64) {
        self.histograms[stage as usize].add(value);
        self.changed |= bit(stage);
    }

    #[inline]
    fn time_of(&self, moment: Moment) -> Tick {
        // The end time is unknown for the current turn and for very old ones.
        if moment.turn < self.turn && self.turn - moment.turn <= TURNS {
            self.ends[(moment.turn % TURNS) as usize].max(moment.at)
        } else {
            moment.at
        }
    }
}

#[inline]
fn bit(stage: Stage) -> u32 {
    1 << stage as u32
}

#[cfg(test)]
mod tests;
