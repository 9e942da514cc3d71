//! A member's and a primary's parts in the election of a complete copy (R26 and R27 in
//! docs/internals/replication.md#complete-copies).

use super::{Pg, promised};
use crate::bug::Bug;
use crate::env::{CONTROL_RETRY, Env};
use crate::splitting::is_split_alike;
use ashlar_types::control::{CONFIRMATION_LEASE, ControlRequest, OfferedCopy};
use ashlar_types::{Duration, Epoch, Tick};

/// Outlasts the lease of a former primary, whatever the drift of its clock.
const OFFER_AFTER: Duration = Duration(CONFIRMATION_LEASE.0 * 6 / 5);
/// R21: by then the other OSDs of a lost site are marked down too, and one that merely restarts is back.
const OFFER_IN_SYNC_AFTER: Duration = Duration::from_millis(10_000);
const OFFER_AGAIN: Duration = Duration::from_millis(5000);

impl Pg {
    /// When this member next offers its copy, if the PG has no primary.
    pub(crate) fn plan_offer(&mut self, env: &Env) -> Option<Tick> {
        let (me, epoch) = (env.me(), self.config.epoch);
        if self.config.primary.is_some() || !self.is_member(me) || self.scheme.is_some() {
            self.offer_at = None;
        } else if self.offer_at.is_none_or(|(of, _)| of != epoch) {
            let wait = if self.config.is_in_sync(me) { OFFER_IN_SYNC_AFTER } else { OFFER_AFTER };
            self.offer_at = Some((epoch, env.now + wait));
        }
        self.offer_at.map(|(_, at)| at)
    }

    pub(crate) fn take_offer(&mut self, env: &Env) -> Option<OfferedCopy> {
        self.plan_offer(env).filter(|at| *at <= env.now)?;
        let epoch = self.config.epoch;
        self.offer_at = Some((epoch, env.now + OFFER_AGAIN));
        // A former primary may still run, and must not make the offer untrue.
        self.offered_in = epoch;
        let has_undecided = env.store.prepared(self.id).next().is_some();
        // No election accepts this promise, so the metadata service stops counting on a damaged copy.
        let promised = if self.in_doubt { Epoch::MAX } else { promised(env, self.id) };
        let is_ready = is_split_alike(env, self.id) && !(self.in_doubt && self.config.is_in_sync(env.me()));
        is_ready.then(|| OfferedCopy::new(self.id, epoch, promised, has_undecided))
    }

    /// R27: a member that grants this primary no lease may be elected in its place.
    pub(super) fn needs_confirmation(&self) -> bool {
        self.config.in_sync.len() < usize::from(self.config.min_size)
            && self.scheme.is_none()
            && !Bug::LastCopyUnconfirmed.is_planted()
    }

    /// Asks the metadata service to confirm the epoch, if the last confirmation ends soon.
    pub(super) fn renew_confirmation(&mut self, env: &mut Env) {
        let (pg, epoch, now) = (self.id, self.config.epoch, env.now);
        let is_due = |until: Tick| until <= now + Duration(CONFIRMATION_LEASE.0 / 2);
        let Some(primary) = self.primary().filter(|p| is_due(p.confirmed_until) && p.confirm_again_at <= now) else {
            return;
        };
        primary.confirm_again_at = now + CONTROL_RETRY;
        let request = env.control(ControlRequest::EpochConfirm { pg, epoch });
        while env.confirmations.first_key_value().is_some_and(|(_, (.., until))| *until <= now) {
            env.confirmations.pop_first();
        }
        env.confirmations.insert(request, (pg, epoch, now + CONFIRMATION_LEASE));
    }

    pub(crate) fn on_confirmed(&mut self, epoch: Epoch, until: Tick, env: &mut Env) {
        if let Some(primary) = self.primary().filter(|primary| primary.epoch == epoch) {
            primary.confirmed_until = primary.confirmed_until.max(until);
            self.retry_unleased(env);
        }
    }
}
