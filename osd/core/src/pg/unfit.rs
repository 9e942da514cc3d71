//! What a primary does about members that are unreachable or slow (`peers.rs`), before a write has to wait for them.
//! It never asks for a removal that would stop writes; that is left to the timeouts of the writes themselves.

use super::{Pg, Role};
use crate::bug::Bug;
use crate::env::Env;
use ashlar_types::control::PgChange;
use ashlar_types::{Duration, OsdId};

/// Between two looks at a member that may not join yet.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

impl Pg {
    pub(crate) fn leave_unfit_members(&mut self, env: &mut Env) {
        if matches!(self.role, Role::Follower) {
            return;
        }
        for joiner in self.config.joining().collect::<Vec<_>>() {
            if self.must_wait_to_join(joiner, env) {
                self.lose_joiner(joiner, env);
            }
        }
        if Bug::SiteGoesOnAlone.is_planted() {
            self.ignore_silent_site(env);
        }
        let others = self.others_in_sync(env);
        // Only those count that answer: a primary that is cut off from all must not keep the PG to itself.
        let answers = |osd: &&OsdId| env.net.is_ready(**osd) && !env.peers.is_in_doubt(**osd);
        let (answering, min_size) = (1 + others.iter().filter(answers).count(), usize::from(self.config.min_size));
        let unreachable = others.iter().find(|osd| {
            env.peers.is_given_up(**osd) && answering >= min_size.max(2) && !self.is_in_silent_site(**osd, env)
        });
        let slow =
            others.iter().find(|osd| env.peers.is_slow(**osd) && answering > min_size + 1 && !self.is_moving(env));
        if let Some(member) = unreachable.or(slow) {
            env.request_change(self.id, self.config.epoch, PgChange::Remove(*member));
        }
    }

    /// Writes wait for a joining member too (R1), so a slow one stays away while the PG can spare it. Sees to it that the PG looks again.
    pub(super) fn must_wait_to_join(&self, member: OsdId, env: &mut Env) -> bool {
        let is_spare = self.config.in_sync.len() > usize::from(self.config.min_size) && !self.is_moving(env);
        let waits = env.peers.is_given_up(member) || (env.peers.is_slow(member) && is_spare);
        if waits {
            env.wake(self.id, (env.now + LOOK_AGAIN).up_to_multiple_of(LOOK_AGAIN));
        }
        waits
    }

    /// A member leaves only when all others are in sync.
    fn is_moving(&self, env: &Env) -> bool {
        env.view.turnovers.get(&self.id).is_some_and(|turnover| !turnover.leaving.is_empty())
    }
}
