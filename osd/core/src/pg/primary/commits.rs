//! How members hear of commits: with another message if there is one soon, else in one of their own. A commit has no reply, so it is
//! remembered until the member answers a later write, and told again if the link breaks before.

use super::Told;
use super::admission::OPS_MAX;
use crate::env::Env;
use crate::pg::Pg;
use crate::policy::Policy;
use ashlar_types::{Duration, OsdId, Tick};
use ashlar_wire::{Commit, Message};

/// Commits told in one message.
const COMMITS_MAX: usize = 256;
/// Commits remembered for a member whose link breaks. What a member may not have heard of it was told after it was sent the last write that
/// it has answered; so these are commits of writes that were under way at one time.
const TOLD_MAX: usize = OPS_MAX;
/// How long a commit waits at least for a message to ride on before it gets one of its own,
const COMMIT_DELAY: Duration = Duration::from_millis(3);
/// and the raster of the times at which that is looked at: a time of its own for each write is a wake-up for each write.
const COMMIT_RASTER: Duration = Duration::from_millis(4);

impl Pg {
    /// Tells members what is committed: with the next message to them, or when it has waited long enough.
    pub(crate) fn tell_commits<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, now) = (self.id, env.now);
        let Some(primary) = self.primary() else { return };
        let Some(since) = primary.untold_since else { return };
        let is_due = since + COMMIT_DELAY <= now;
        let epoch = primary.epoch;
        primary.tellings += 1;
        let (told, telling) = (&mut primary.told, primary.tellings);
        primary.untold.retain(|member, committed| {
            let rides = is_due || env.net.is_touched(*member) || committed.len() >= COMMITS_MAX;
            if !env.net.is_ready(*member) || !rides {
                return true;
            }
            let told = told.entry(*member).or_default();
            told.extend(committed.iter().map(|(chunk, version)| Told { telling, chunk: *chunk, version: *version }));
            while told.len() > TOLD_MAX {
                told.pop_front();
            }
            let committed = std::mem::take(committed).into_iter().collect();
            env.net.send(*member, Message::Commit(Commit { pg, epoch, committed }), env.now, &mut env.actions);
            false
        });
        if primary.untold.is_empty() {
            primary.untold_since = None;
        } else if !is_due {
            env.dirty.insert(pg);
            env.wake(pg, (since + COMMIT_DELAY).up_to_multiple_of(COMMIT_RASTER));
        }
    }

    /// The member has answered what was sent after these, on the same link.
    pub(in crate::pg) fn has_heard(&mut self, member: OsdId, telling: u64) {
        if let Some(told) = self.primary().and_then(|p| p.told.get_mut(&member)) {
            while told.front().is_some_and(|t| t.telling <= telling) {
                told.pop_front();
            }
        }
    }

    pub(in crate::pg) fn tell_commits_now<P: Policy>(&mut self, env: &mut Env<P>) {
        if let Some(primary) = self.primary()
            && primary.untold_since.is_some()
        {
            primary.untold_since = Some(Tick(0));
        }
        self.tell_commits(env);
    }

    /// The member may not have heard of the commits that it was told of lately.
    pub(super) fn tell_again<P: Policy>(&mut self, member: OsdId, env: &mut Env<P>) {
        let pg = self.id;
        let Some(primary) = self.primary() else { return };
        let told = primary.told.remove(&member).unwrap_or_default();
        let untold = primary.untold.entry(member).or_default();
        for Told { chunk, version, .. } in told {
            let newest = untold.entry(chunk).or_default();
            *newest = (*newest).max(version);
        }
        primary.untold_since.get_or_insert(env.now);
        env.dirty.insert(pg);
    }
}
