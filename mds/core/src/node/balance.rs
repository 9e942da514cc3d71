//! The leader has PGs exchange members, some at a time, until the state's planner wants nothing more; and it gives up OSDs that have been down for long.
//! What it remembers for that is lost with the lead, which costs time and nothing else.

use super::MetadataNode;
use crate::state::Command;
use ashlar_types::{BootId, Duration, OsdId, PoolId, Revision, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// Between two turns of planning. A small cluster is planned whole in each, a large one some pools at a time.
const PLAN_EVERY: Duration = Duration::from_millis(250);
/// Small copies arrive faster than that, and disks would wait for the next ones. So a cluster that is cheap to plan is planned each tick, for so long after a move.
const EAGER_FOR: Duration = Duration::from_millis(1000);
const EAGER_PGS_MAX: usize = 1024;
/// A plan that changed nothing may have been lost.
const PLAN_AGAIN: Duration = Duration::from_millis(5000);
/// An OSD with less than a part of so many free gets no more copies.
pub(super) const FULL_PARTS: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Balance {
    /// The view by which it planned last, and when that was.
    planned: Option<(Revision, Tick)>,
    /// Where the round through the pools goes on.
    next_pool: Option<PoolId>,
    /// This round has found moves, or has not looked for all.
    is_unbalanced: bool,
    /// Until then each change of the view is planned for at once.
    eager_until: Tick,
    /// Since when the OSDs are what they are.
    settled: Option<(Revision, Tick)>,
    /// Since when these processes are down.
    down: BTreeMap<(OsdId, BootId), Tick>,
}

impl Balance {
    fn is_due(&mut self, revision: Revision, now: Tick) -> bool {
        let is_due = match self.planned {
            Some((seen, at)) if seen == revision && self.next_pool.is_none() => at + PLAN_AGAIN <= now,
            Some((_, at)) => at + PLAN_EVERY <= now || now < self.eager_until,
            None => true,
        };
        if is_due {
            // What changes during a round calls for another one.
            let begun = self.next_pool.and(self.planned).map_or(revision, |(seen, _)| seen);
            self.planned = Some((begun, now));
        }
        is_due
    }

    /// OSDs come one after the other: nothing moves for balance before all are there.
    fn is_settled(&mut self, layout: Revision, now: Tick, patience: Duration) -> bool {
        let (_, since) = *self.settled.insert(match self.settled {
            Some((seen, since)) if seen == layout => (seen, since),
            _ => (layout, now),
        });
        since + patience <= now
    }
}

impl MetadataNode {
    /// The commands of this tick.
    pub(super) fn balance(&mut self) -> Vec<Command> {
        let now = self.detector.ran();
        let mut commands = self.give_up_silent(now);
        let state = &self.state;
        let is_settled = self.balance.is_settled(state.layout_modified(), now, self.config.balance_after);
        // Barriers change the view all the time, which must not keep the planner of a large cluster busy.
        let revision =
            if state.pg_total() <= EAGER_PGS_MAX { state.view_revision() } else { state.placement_modified() };
        if self.balance.is_due(revision, now) {
            let is_full = |usage: &ashlar_types::control::OsdUsage| {
                usage.free.saturating_sub(usage.unfilled) < usage.total / FULL_PARTS
            };
            let full: BTreeSet<OsdId> =
                self.osd_usage().filter(|(_, usage)| is_full(usage)).map(|(osd, _)| osd).collect();
            let (pools, next) = state.pools_of_turn(self.balance.next_pool.unwrap_or_default());
            self.balance.next_pool = next;
            // Splits go before moves for balance, which take all PGs for equally large, and behind all other moves.
            let growth = if is_settled { self.state.next_growth(&full) } else { None };
            let may_balance = is_settled && growth.is_none();
            let moves = self.state.next_moves(&pools, &full, may_balance);
            self.balance.is_unbalanced |= !may_balance || !moves.is_empty();
            let jobs = state.finished_move_jobs(next.is_none() && !std::mem::take(&mut self.balance.is_unbalanced));
            if !jobs.is_empty() {
                commands.push(Command::MoveJobsDone { jobs });
            }
            if !moves.is_empty() {
                if state.pg_total() <= EAGER_PGS_MAX {
                    self.balance.eager_until = now + EAGER_FOR;
                }
                commands.push(Command::PgsMove { moves });
            }
            if let Some((pool, pgs)) = growth {
                // The halves get a whole turn to activate before more PGs split.
                self.balance.eager_until = now;
                commands.push(Command::PoolGrow { pool, pgs });
            }
        }
        commands
    }

    fn give_up_silent(&mut self, now: Tick) -> Vec<Command> {
        let set = self.state.settings().osd_out_after;
        let patience = set.map_or(self.config.osd_out_after, |seconds| Duration::from_millis(seconds * 1000));
        if patience == Duration::ZERO {
            self.balance.down.clear();
            return Vec::new();
        }
        let before = std::mem::take(&mut self.balance.down);
        self.balance.down =
            self.state.missed().into_iter().map(|osd| (osd, before.get(&osd).copied().unwrap_or(now))).collect();
        let expired = self.balance.down.iter().filter(|(_, since)| **since + patience <= now).map(|(down, _)| *down);
        let due: Vec<_> = expired.filter(|(osd, _)| !self.is_mount_progressing(*osd, patience)).collect();
        // Not again at each tick, where it is refused since too many are silent.
        self.balance.down.extend(due.iter().map(|down| (*down, now)));
        due.into_iter().map(|(osd, boot)| Command::OsdSilent { osd, boot }).collect()
    }
}
