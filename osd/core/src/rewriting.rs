//! Sets the pace of the background rewrite (docs/internals/osd.md#the-background-rewrite). It runs without pauses on an idle
//! disk and slowly beside clients. On flash it is more reluctant, and has a daily budget. Called by `Osd::poll`.

use crate::env::Env;
use crate::store::{RewriteLimits, RewriteStep, Store};
use ashlar_types::{BLOCK_BYTES, Duration, Tick};

/// A MiB with more extents than this is rewritten. Flash does not seek, so it only pays a request for each.
const EXTENTS_MAX_ROTATIONAL: u16 = 8;
const EXTENTS_MAX_FLASH: u16 = 16;
/// The disk is idle when it has had no other work for this long.
const IDLE_AFTER: Duration = Duration::from_millis(300);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Between two steps of a pass on an idle disk.
const STEP_EVERY: Duration = Duration::from_millis(1);
/// Blocks that one checkpoint moves on an idle disk, and beside clients.
const IDLE_BLOCKS: u64 = 8192;
const BUSY_BLOCKS: u64 = 1280;
/// Beside clients, the rest after a batch is this many times as long as the batch, and at least [`BUSY_REST_MIN`].
const BUSY_REST_FACTOR: u64 = 9;
const BUSY_REST_MIN: Duration = Duration::from_millis(10_000);
/// After a pass that has improved nothing, or when the budget is used up.
const LONG_REST: Duration = Duration::from_millis(600_000);
/// On flash, a day's budget is this part of the disk, and at least [`DAILY_BYTES_MIN`].
const DAILY_PART: u64 = 50;
const DAILY_BYTES_MIN: u64 = 4 << 30;
const DAY: Duration = Duration::from_millis(24 * 3_600_000);

#[derive(Debug, Default)]
pub(crate) struct Rewriting {
    at: Option<Tick>,
    /// When the running batch began.
    began: Option<Tick>,
    /// The store's activity at the last look, and since when it has been that.
    activity: u64,
    quiet_since: Tick,
    /// No batch begins beside clients before this.
    busy_rest_until: Tick,
    /// The store's records at the end of a fruitless pass. Another needs a write first.
    fruitless_at: Option<u64>,
    /// When the budget's day ends, and the store's rewritten bytes when it began.
    day: (Tick, u64),
}

fn extents_max(store: &Store) -> u16 {
    if store.is_seeking() { EXTENTS_MAX_ROTATIONAL } else { EXTENTS_MAX_FLASH }
}

impl Rewriting {
    /// Before the store is polled.
    pub(crate) fn act(&mut self, env: &mut Env) {
        let now = env.now;
        if self.at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if std::mem::replace(&mut self.activity, env.store.activity()) != self.activity {
            self.quiet_since = now;
        }
        let is_idle = self.quiet_since + IDLE_AFTER <= now;
        if !is_idle && now < self.busy_rest_until {
            return;
        }
        if !self.has_budget(now, &env.store) {
            self.at = Some(now + LONG_REST);
            return;
        }
        // Half of what no PG has credit for, so that clients are not refused meanwhile.
        let spare = env.credit.available(env.store.space().open()) / 2;
        let blocks = spare.min(if is_idle { IDLE_BLOCKS } else { BUSY_BLOCKS });
        match env.store.rewrite(RewriteLimits { blocks, extents_max: extents_max(&env.store), yields: is_idle }) {
            RewriteStep::Begun => self.began = Some(now),
            RewriteStep::Looked if is_idle => self.at = Some(now + STEP_EVERY),
            RewriteStep::Looked | RewriteStep::Blocked => {}
            RewriteStep::Fruitless => {
                self.fruitless_at = Some(env.store.records());
                self.at = Some(now + LONG_REST);
            }
        }
    }

    fn has_budget(&mut self, now: Tick, store: &Store) -> bool {
        if self.day.0 <= now {
            self.day = (now + DAY, store.fragmentation().rewritten_bytes);
        }
        let budget = (store.space().total * u64::from(BLOCK_BYTES) / DAILY_PART).max(DAILY_BYTES_MIN);
        store.is_seeking() || store.fragmentation().rewritten_bytes - self.day.1 < budget
    }

    /// After the store was polled: when to be called again.
    pub(crate) fn next(&mut self, now: Tick, store: &Store) -> Option<Tick> {
        if let Some(began) = self.began {
            if store.is_rewriting() {
                return None;
            }
            let rest = Duration::from_micros(now.0.saturating_sub(began.0) * BUSY_REST_FACTOR);
            (self.began, self.busy_rest_until) = (None, now + rest.max(BUSY_REST_MIN));
            self.at = Some(now + STEP_EVERY);
        }
        if self.fruitless_at == Some(store.records()) {
            return None;
        }
        if !store.wants_rewrite(extents_max(store)) {
            self.at = None;
        } else if self.at.is_none() {
            self.at = Some(now + LOOK_EVERY);
        }
        self.at
    }
}
