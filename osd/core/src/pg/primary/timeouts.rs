//! Timeouts for members that owe the primary a write, a lease, credit or a floor. The primary never drops an in-sync
//! member on its own authority: it requests a new configuration from the metadata service (R2).

use super::InFlight;
use crate::env::Env;
use crate::pg::Pg;
use crate::pg::merge::MERGE_TIMEOUT;
use crate::progress::Work;
use ashlar_types::control::PgChange;
use ashlar_types::{Duration, OsdId, Tick};
use std::collections::BTreeSet;

/// How long a write may wait for a member that reports no progress, before the member's removal is asked for.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(1500);

impl Pg {
    /// R2: requests the removal of members that have timed out. They are awaited until the metadata service removes
    /// them.
    pub(super) fn check_member_timeouts(&mut self, env: &mut Env) {
        let (pg, now, me) = (self.id, Tick(env.now.0.saturating_sub(env.view.timeout_slack().0)), env.me());
        let is_late = |member: OsdId, since, timeout| {
            member != me && env.progress.deadline(pg, Work::StoringForClients, member, since, timeout) <= now
        };
        let in_sync = self.config.in_sync.clone();
        let first = self.primary().and_then(|p| p.uncredited.front()).map(|p| (p.request.chunk, p.change.clone()));
        let first_cost = first.map_or(0, |(chunk, change)| self.cost_of(chunk, &change, env));
        let Some(primary) = self.primary() else { return };
        let mut late: BTreeSet<OsdId> = BTreeSet::new();
        for ops in primary.chunks.values() {
            let timeout_of = |w: &InFlight| if w.write.change.is_merge() { MERGE_TIMEOUT } else { MEMBER_TIMEOUT };
            for in_flight in ops.chain.iter().filter(|w| w.since + timeout_of(w) <= now) {
                late.extend(
                    in_flight.waiting.iter().copied().filter(|m| is_late(*m, in_flight.since, timeout_of(in_flight))),
                );
            }
        }
        if primary.awaits_leases() && primary.unleased_since + MEMBER_TIMEOUT <= now {
            let awaited = in_sync.iter().chain(&primary.pending_add);
            late.extend(
                awaited.copied().filter(|m| *m != me && primary.leases.get(m).is_none_or(|until| *until <= now)),
            );
        }
        if primary.uncredited_since + MEMBER_TIMEOUT <= now
            && let Some(first) = primary.uncredited.front()
        {
            let blocks = first_cost;
            let joining = primary.joins.iter().filter(|(_, j)| j.covers(first.request.chunk)).map(|(m, _)| m);
            let is_short = |m: &OsdId| primary.credit.get(m).is_none_or(|l| l.granted - l.used < blocks);
            late.extend(in_sync.iter().chain(joining).copied().filter(|m| *m != me && is_short(m)));
        }
        for raising in primary.floors.raising().values() {
            late.extend(raising.missing.iter().filter(|member| is_late(**member, raising.since, MEMBER_TIMEOUT)));
        }
        if !late.is_empty() {
            self.on_members_timed_out(late, env);
        }
    }

    fn on_members_timed_out(&mut self, late: BTreeSet<OsdId>, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        for member in &late {
            env.want_link(pg, *member);
        }
        let lost: Vec<OsdId> = self.config.in_sync.iter().copied().filter(|m| late.contains(m)).collect();
        if let Some(change) = self.change_for_unresponsive(&lost, env) {
            env.request_change(pg, epoch, change);
            return;
        }
        for member in late {
            if self.primary().is_some_and(|p| p.pending_add.contains(&member)) {
                // J3 in pg/join.rs: a proposed member is awaited until the epoch ends.
                env.request_change(pg, epoch, PgChange::NextEpoch);
                return;
            }
            self.lose_joiner(member, env);
        }
    }

    /// The change to request when these in-sync members do not respond.
    ///
    /// Normally the first of them is removed. If too few members would remain and the metadata service considers the
    /// others up, the fault may be local, so the primary resigns in favour of one of them.
    pub(in crate::pg) fn change_for_unresponsive(&self, lost: &[OsdId], env: &Env) -> Option<PgChange> {
        let lost: Vec<OsdId> = lost.iter().copied().filter(|member| !self.is_in_silent_site(*member, env)).collect();
        let first = lost.first()?;
        let left = self.config.in_sync.len() - lost.len();
        let are_up = lost.iter().all(|m| env.view.osds.get(m).is_some_and(|o| o.up));
        if left < usize::from(self.config.min_size) && lost.len() > 1 && are_up {
            return Some(PgChange::Resign);
        }
        Some(PgChange::Remove(*first))
    }
}
