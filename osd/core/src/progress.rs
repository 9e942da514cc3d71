//! Lets timeouts measure a lack of progress instead of the length of the work (docs/internals/osd.md#timeouts).
//!
//! An OSD whose store has held an operation of a PG for a while sends `Progress` to the PG's members, as long as its disk completes
//! operations. Their timeouts then count from the time up to which the disk has completed everything that it was given. That time stands
//! still when any one operation hangs, so a hung disk is found as early as without these reports. Reports never affect correctness.

use crate::env::Env;
use crate::pg::Pending;
use crate::store::DiskProgress;
use crate::store::api::Token;
use ashlar_types::{Duration, OsdId, PgId, Tick};
use ashlar_wire::{Message, Progress};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// An operation is reported once it has been in the store for this many samples.
const SAMPLES_TO_REPORT: usize = 3;
/// Samples and reports are kept for longer than any timeout.
const KEPT: Duration = Duration::from_millis(10_000);
/// Reports stretch a timeout at most by this factor. They name only the PG, so they may be about another request than the awaited one.
const STRETCH_MAX: u64 = 20;
/// A busy disk that completes fewer operations is failing. A healthy HDD completes 70 or more.
const OPS_PER_SECOND_MIN: u32 = 20;
/// How long it is remembered that a client's read was slow.
const SLOW_READS_LAST: Duration = Duration::from_millis(60_000);

/// What an OSD is awaited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Reading,
    Storing,
    /// Storing, while clients wait. A member that is much slower than its peers gets no more time for that.
    StoringForClients,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Tick,
    last_token: Token,
    disk: DiskProgress,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    sample_at: Tick,
    samples: VecDeque<Sample>,
    /// Up to when each OSD has made progress. This OSD is among them.
    reported: BTreeMap<(PgId, Work, OsdId), Tick>,
    /// When a client's read was last seen to take long here.
    slow_read_at: Option<Tick>,
}

impl Tracker {
    pub(crate) fn note(&mut self, pg: PgId, work: Work, osd: OsdId, at: Tick) {
        let known = self.reported.entry((pg, work, osd)).or_default();
        *known = at.max(*known);
    }

    /// Up to when an OSD has made progress; tick 0 if it has not reported any.
    pub(crate) fn last(&self, pg: PgId, work: Work, osd: OsdId) -> Tick {
        self.reported.get(&(pg, work, osd)).copied().unwrap_or_default()
    }

    /// The same for the reads of any member, this OSD included.
    pub(crate) fn last_read(&self, pg: PgId) -> Tick {
        let all = (pg, Work::Reading, OsdId(0))..=(pg, Work::Reading, OsdId(u32::MAX));
        self.reported.range(all).map(|(_, at)| *at).max().unwrap_or_default()
    }

    /// When a request that was sent to `osd` at `since` times out, unless more progress is reported.
    pub(crate) fn deadline(&self, pg: PgId, work: Work, osd: OsdId, since: Tick, timeout: Duration) -> Tick {
        stretched(since, self.last(pg, work, osd), timeout)
    }

    #[inline]
    pub(crate) fn has_slow_reads(&self, now: Tick) -> bool {
        self.slow_read_at.is_some_and(|at| now < at + SLOW_READS_LAST)
    }
}

/// The deadline of a request that began at `since`, and has made progress up to `progress`.
pub(crate) fn stretched(since: Tick, progress: Tick, timeout: Duration) -> Tick {
    (since.max(progress) + timeout).min(since + Duration(timeout.0 * STRETCH_MAX))
}

impl Env {
    /// Called with each poll. It needs no timer: a disk that causes no poll has no progress to report.
    #[inline]
    pub(crate) fn watch_progress(&mut self) {
        if self.progress.sample_at <= self.now {
            self.sample_progress();
        }
    }

    #[cold]
    fn sample_progress(&mut self) {
        let (now, disk, last_token) = (self.now, self.store.disk_progress(), self.last_token());
        let Tracker { sample_at, samples, reported, .. } = &mut self.progress;
        *sample_at = now + SAMPLE_EVERY;
        reported.retain(|_, at| now < *at + KEPT);
        if samples.len() as u64 >= KEPT.0 / SAMPLE_EVERY.0 {
            samples.pop_back();
        }
        samples.push_front(Sample { at: now, last_token, disk });
        let Some(old) = samples.get(SAMPLES_TO_REPORT).copied() else { return };
        let before_oldest = samples.iter().find(|sample| sample.disk.started <= disk.oldest).map(|sample| sample.at);
        let has_advanced = samples[1].disk.completed < disk.completed;
        let ops_per_second = (disk.completed - old.disk.completed) * 1_000_000 / (now - old.at).0;

        let (mut storing, mut reading) = (BTreeSet::new(), BTreeSet::new());
        let (mut is_catching_up, mut has_slow_read) = (false, false);
        for (pg, pending) in self.pending_up_to(old.last_token) {
            match pending.awaited_work() {
                Some(Work::Reading) => reading.insert(*pg),
                Some(Work::Storing | Work::StoringForClients) => storing.insert(*pg),
                None => false,
            };
            is_catching_up |= matches!(pending, Pending::Pushed(_));
            has_slow_read |= matches!(pending, Pending::ClientRead { .. } | Pending::MemberRead);
        }
        if has_slow_read {
            self.progress.slow_read_at = Some(now);
        }
        if let Some(upto) = before_oldest.filter(|_| has_advanced) {
            self.report_progress(Progress {
                oldest_micros: (now - upto).0,
                ops_per_second: u32::try_from(ops_per_second).unwrap_or(u32::MAX),
                is_catching_up,
                storing: storing.into_iter().collect(),
                reading: reading.into_iter().collect(),
            });
        }
    }

    fn report_progress(&mut self, report: Progress) {
        self.on_progress(self.me(), &report);
        let configs = report.storing.iter().chain(&report.reading).filter_map(|pg| self.view.pgs.get(pg));
        let members: BTreeSet<OsdId> = configs.flat_map(|config| config.members.iter().copied()).collect();
        for member in members {
            if let Some(conn) = self.net.conn_of(member) {
                self.reply(conn, Message::Progress(report.clone()));
            }
        }
    }

    pub(crate) fn on_progress(&mut self, from: OsdId, report: &Progress) {
        let upto = Tick(self.now.0.saturating_sub(report.oldest_micros));
        // A member that writes pushes lags behind its peers with a healthy disk.
        let lags = self.peers.is_slow(from) && !report.is_catching_up;
        let is_fit = report.ops_per_second >= OPS_PER_SECOND_MIN && !lags;
        for pg in report.storing.iter().filter(|pg| self.view.pgs.contains_key(pg)) {
            self.progress.note(*pg, Work::Storing, from, upto);
            if is_fit {
                self.progress.note(*pg, Work::StoringForClients, from, upto);
            }
        }
        for pg in report.reading.iter().filter(|pg| self.view.pgs.contains_key(pg)) {
            self.progress.note(*pg, Work::Reading, from, upto);
        }
    }
}
