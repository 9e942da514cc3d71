//! Resumes a scrub where an earlier epoch left it, from a cursor that the metadata service stores.
//!
//! SC4: a cursor never passes a chunk that was left damaged or inconsistent. The next epoch may have other copies, so it
//! has to look at that chunk again.

use crate::env::Env;
use crate::pg::Pg;
use ashlar_types::control::ControlRequest;
use ashlar_types::scrub::ScrubCursor;
use ashlar_types::{Duration, Tick};

const FETCH_AGAIN: Duration = Duration::from_millis(300);
/// The time between two stored cursors doubles, so a short scrub costs few log entries and loses little.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_millis(30_000);
/// Large clusters wait longer, so that all OSDs together store five cursors a second at most.
const INTERVAL_PER_OSD: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
pub(super) enum Progress {
    New,
    /// Waits for the stored cursor. Replies to earlier requests than this one may be stale.
    Fetching {
        first_request: u64,
    },
    Running {
        store_at: Tick,
        interval: Duration,
    },
}

impl Progress {
    fn running(interval: Duration, now: Tick) -> Progress {
        Progress::Running { store_at: now + interval, interval }
    }
}

impl Pg {
    /// Fetches or stores the cursor, between two batches of chunks. Returns whether the scrub may continue now.
    pub(super) fn sync_scrub_cursor(&mut self, env: &mut Env) -> bool {
        // A clean deep scrub ends the salvage of a PG, so it must not rely on what was read before the loss.
        if self.is_salvaged() {
            return true;
        }
        let (pg, epoch, now, is_whole) = (self.id, self.config.epoch, env.now, self.is_whole(env));
        let members = self.config.in_sync.clone();
        let Some(round) = self.round() else { return false };
        match round.progress {
            // The PG was still being salvaged when this scrub began.
            Progress::New if round.number != 0 => round.progress = Progress::running(INTERVAL_MIN, now),
            Progress::New | Progress::Fetching { .. } => {
                let request = env.control(ControlRequest::ScrubCursor { pg });
                if matches!(round.progress, Progress::New) {
                    round.progress = Progress::Fetching { first_request: request };
                }
                round.ask_at = Some(now + FETCH_AGAIN);
                env.wake(pg, now + FETCH_AGAIN);
                return false;
            }
            Progress::Running { store_at, interval } => {
                let is_clean = round.checks.is_empty() && round.report.is_clean() && round.outdated.is_empty();
                if let Some(after) = round.after.filter(|_| store_at <= now && is_clean && is_whole && !round.is_listed)
                {
                    let cursor = Some(Box::new(ScrubCursor { after, members, report: round.report }));
                    env.control(ControlRequest::ScrubProgress { pg, epoch, from: env.me(), cursor });
                    let longest =
                        INTERVAL_MAX.as_micros().max(INTERVAL_PER_OSD.as_micros() * env.view.osds.len() as u64);
                    round.progress =
                        Progress::running(Duration::from_micros(longest.min(2 * interval.as_micros())), now);
                }
            }
        }
        true
    }

    pub(crate) fn on_scrub_cursor(&mut self, request: u64, cursor: Option<&ScrubCursor>, env: &mut Env) {
        // The metadata service may have replied for the members of a later epoch.
        let cursor = cursor.filter(|cursor| self.config.in_sync.iter().all(|member| cursor.members.contains(member)));
        let Some(round) = self.round() else { return };
        if !matches!(round.progress, Progress::Fetching { first_request } if first_request <= request) {
            return;
        }
        if let Some(cursor) = cursor.filter(|cursor| cursor.report.number == round.report.number) {
            (round.after, round.report) = (Some(cursor.after), cursor.report);
        }
        round.progress = Progress::running(INTERVAL_MIN, env.now);
        self.ask_digests(env);
    }
}
