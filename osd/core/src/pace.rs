//! When recovery may push the next chunk: as fast as it goes while no client is at work, otherwise as far as clients' latency allows (`perf/slack.rs`).
//! C1: PGs with fewer copies go first. C2: a PG below `min_size` is not paced, since its clients wait for the recovery itself.
//! C3: however clients fare, recovery gets a least rate in each direction, so it ends. The rate rises with the disk's size, and as redundancy falls.
//! C4: cold chunks are destaged out of the same slack, and no slower than one round in [`DESTAGE_EVERY`], which the PGs get in the order of their asking.
//! A receiver paces its senders by answering late, since each has only so many pushes under way. Why: docs/internals/osd.md#pacing-recovery.

use crate::ConnId;
use crate::perf::Slack;
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{Duration, PgId, Tick};
use ashlar_wire::Message;
use std::collections::{BTreeSet, VecDeque};

/// Chunks that one OSD reads for joining members or has on the way to them at a time; each holds up to 4 MiB.
const PUSHES_MAX: usize = 8;
const PUSHES_BESIDE_CLIENTS: usize = 2;
/// C2: beyond those of other PGs, whose answers may be held.
const PUSHES_URGENT: usize = 2;
/// Clients are at work for this long after a request.
const IDLE_AFTER: Duration = Duration::from_millis(200);
/// C3: the least rate of a small disk.
const BYTES_PER_SECOND_MIN: u64 = 8 << 20;
const DAY_SECONDS: u64 = 24 * 60 * 60;
/// What a push costs beside its data.
const PUSH_BYTES_MIN: u64 = 16 << 10;
/// How much of the least rate can be saved up, and how much of it can be spent ahead.
const SAVED_MAX: Duration = Duration::from_millis(100);
const OWED_MAX: Duration = Duration::from_millis(1000);
/// Well within a primary's timeout for a joining member.
const HOLD_MAX: Duration = Duration::from_millis(2000);
const HELD_MAX: usize = 1024;
/// A round takes up to 1 MiB.
const DESTAGE_EVERY: Duration = Duration::from_millis(50);

/// How badly a PG needs another copy; the least is the worst off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Need {
    takes_writes: bool,
    copies: usize,
    /// The PG has all its copies, and only moves one.
    is_redundant: bool,
}

impl Need {
    /// `k` shards of an erasure-coded PG count as one copy, and each further one as another.
    pub(crate) fn of(config: &PgConfig, view: &ClusterView) -> Need {
        let (members, k) = (config.in_sync.len(), view.code_of(config.pg.pool).map_or(1, |code| code.data().into()));
        Need {
            takes_writes: members >= usize::from(config.min_size),
            copies: (members + 1).saturating_sub(k),
            is_redundant: view.pools.get(&config.pg.pool).is_some_and(|pool| members >= usize::from(pool.replicas)),
        }
    }
}

/// C3: the least rate for a degraded PG that can still lose a member, in bytes per second.
#[derive(Clone, Copy, Debug)]
struct BaseRate(u64);

impl Default for BaseRate {
    fn default() -> BaseRate {
        BaseRate(BYTES_PER_SECOND_MIN)
    }
}

impl BaseRate {
    /// Refills the whole disk within a fixed time, unless that would take too much of what such a device can do.
    fn of_disk(capacity: u64, is_rotational: bool) -> BaseRate {
        let (days, most) = if is_rotational { (6, 48 << 20) } else { (2, 256 << 20) };
        BaseRate((capacity / (days * DAY_SECONDS)).clamp(BYTES_PER_SECOND_MIN, most))
    }

    fn for_need(self, need: Need) -> u64 {
        match need {
            Need { is_redundant: true, .. } => (self.0 / 4).max(self.0.min(BYTES_PER_SECOND_MIN)),
            Need { copies: ..=1, .. } => self.0.saturating_mul(2),
            _ => self.0,
        }
    }
}

/// The answer to a push that is durable here.
#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub conn: ConnId,
    pub message: Message,
    pub bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Pace {
    pushes: usize,
    waiters: BTreeSet<(Need, PgId)>,
    /// With the time at which each goes at the latest.
    held: VecDeque<(Tick, Need, Receipt)>,
    base: BaseRate,
    /// Apart, or what comes in only for balance would use up the turns of a PG that lacks a copy.
    sent: LeastRate,
    received: LeastRate,
    /// C4: the last time that a PG was promised.
    destage_booked: Tick,
}

/// C3.
#[derive(Debug, Default)]
struct LeastRate {
    /// From then on a push is due, whatever it does to clients.
    due_at: Tick,
}

impl LeastRate {
    fn charge(&mut self, bytes: usize, per_second: u64, now: Tick) {
        let span = Duration::from_micros((bytes as u64).max(PUSH_BYTES_MIN) * 1_000_000 / per_second);
        let from = self.due_at.max(Tick(now.0.saturating_sub(SAVED_MAX.0)));
        self.due_at = (from + span).min(now + OWED_MAX);
    }

    fn allowed_at(&self, slack: &Slack, now: Tick) -> Tick {
        if slack.is_used_up() { self.due_at.min(idle_at(slack, now)) } else { now }
    }
}

impl Pace {
    /// C3: takes the least rate from the cluster's settings, or else from the disk.
    pub(crate) fn configure(&mut self, view: &ClusterView, capacity: u64, is_rotational: bool) {
        let set = view.layout.as_ref().and_then(|layout| layout.operations.settings.recovery_rate_min);
        self.base = set.filter(|rate| *rate > 0).map_or(BaseRate::of_disk(capacity, is_rotational), BaseRate);
    }

    /// Takes the right to have one more push under way; without it the PG comes out of [`Pace::next_waiter`] later.
    pub(crate) fn take(&mut self, pg: PgId, need: Need, slack: &Slack, now: Tick) -> bool {
        let is_first = self.waiters.first().is_none_or(|(other, _)| need <= *other);
        let may = is_first && self.free_at(need, slack, now).is_some_and(|at| at <= now);
        if may {
            self.pushes += 1;
        } else {
            self.waiters.insert((need, pg));
        }
        may
    }

    pub(crate) fn release(&mut self, count: usize) {
        assert!(count <= self.pushes, "a push ends once");
        self.pushes -= count;
    }

    pub(crate) fn charge(&mut self, bytes: usize, need: Need, now: Tick) {
        self.sent.charge(bytes, self.base.for_need(need), now);
    }

    /// C4: whether clients can bear one more round beside those that are `running`.
    pub(crate) fn may_destage(running: usize, slack: &Slack, now: Tick) -> bool {
        idle_at(slack, now) <= now || (!slack.is_used_up() && (running < PUSHES_BESIDE_CLIENTS || slack.is_ample()))
    }

    /// C4: when the PG that asks may begin a round however they fare.
    pub(crate) fn book_destage(&mut self, now: Tick) -> Tick {
        self.destage_booked = self.destage_booked.max(now) + DESTAGE_EVERY;
        self.destage_booked
    }

    pub(crate) fn hold(&mut self, receipt: Receipt, need: Need, now: Tick) {
        if need.takes_writes && self.held.len() < HELD_MAX {
            self.held.push_back((now + HOLD_MAX, need, receipt));
        } else {
            self.held.push_front((now, need, receipt));
        }
    }

    pub(crate) fn next_receipt(&mut self, slack: &Slack, now: Tick) -> Option<Receipt> {
        self.receipt_at(slack, now).filter(|at| *at <= now)?;
        let (_, need, receipt) = self.held.pop_front()?;
        self.received.charge(receipt.bytes, self.base.for_need(need), now);
        Some(receipt)
    }

    /// The PG whose turn it is, if it may push now.
    pub(crate) fn next_waiter(&mut self, slack: &Slack, now: Tick) -> Option<PgId> {
        self.waiter_at(slack, now).filter(|at| *at <= now)?;
        self.waiters.pop_first().map(|(_, pg)| pg)
    }

    /// When to be asked again, if nothing else happens.
    pub(crate) fn next(&self, slack: &Slack, now: Tick) -> Option<Tick> {
        self.receipt_at(slack, now).into_iter().chain(self.waiter_at(slack, now)).min()
    }

    fn receipt_at(&self, slack: &Slack, now: Tick) -> Option<Tick> {
        self.held.front().map(|(latest, ..)| self.received.allowed_at(slack, now).min(*latest))
    }

    fn waiter_at(&self, slack: &Slack, now: Tick) -> Option<Tick> {
        self.free_at(self.waiters.first()?.0, slack, now)
    }

    /// `None`: not before a push has ended.
    fn free_at(&self, need: Need, slack: &Slack, now: Tick) -> Option<Tick> {
        match self.pushes {
            pushes if !need.takes_writes => (pushes < PUSHES_MAX + PUSHES_URGENT).then_some(now),
            PUSHES_MAX.. => None,
            PUSHES_BESIDE_CLIENTS.. if !slack.is_ample() => Some(idle_at(slack, now)),
            _ => Some(self.sent.allowed_at(slack, now)),
        }
    }
}

fn idle_at(slack: &Slack, now: Tick) -> Tick {
    slack.served_at().map_or(now, |at| at + IDLE_AFTER)
}

#[cfg(test)]
mod tests;
