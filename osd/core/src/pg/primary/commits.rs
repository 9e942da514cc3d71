//! Commit notifications. They are piggybacked on another message if one leaves soon, and are sent alone otherwise.
//!
//! A commit has no reply. The primary remembers it until the member acknowledges a later write, and resends it if the
//! link breaks first.

use super::admission::OPS_MAX;
use crate::env::Env;
use crate::pg::Pg;
use ashlar_types::{ChunkId, Duration, OsdId, PgId, Tick, Version};
use ashlar_wire::{Commit, Message};
use std::collections::VecDeque;

/// This many queued commits are due at once, in one message.
const COMMITS_MAX: usize = 256;
/// The most commits remembered per member for resending. Unconfirmed commits were sent after the last write that the
/// member has acknowledged, so their writes were all in flight at the same time.
const UNCONFIRMED_MAX: usize = OPS_MAX;
/// The minimum time that a commit waits to be piggybacked before it is sent alone.
const COMMIT_DELAY: Duration = Duration::from_millis(3);
/// Deadlines are rounded up to a multiple of this, so that each write does not cause a wake-up of its own.
const COMMIT_TIMER_GRANULARITY: Duration = Duration::from_millis(4);

/// The PGs of an OSD whose commits wait to be piggybacked. Unlike a PG's timer, their shared deadline is cancelled when
/// the commits are sent, so a steady writer causes no wake-up.
#[derive(Debug, Default)]
pub(crate) struct UnsentCommits {
    pgs: Vec<PgId>,
    deadline: Option<Tick>,
}

impl UnsentCommits {
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Tick> {
        self.deadline
    }

    /// All listed PGs once the deadline has come, and none before.
    #[inline]
    pub(crate) fn due(&self, now: Tick) -> &[PgId] {
        if self.deadline.is_some_and(|at| at <= now) { &self.pgs } else { &[] }
    }

    /// Empties the list. The caller must call [`Pg::send_listed_commits`] for each PG.
    pub(crate) fn take(&mut self) -> Vec<PgId> {
        std::mem::take(self).pgs
    }
}

/// The commits of one PG that its members may not have received.
#[derive(Debug, Default)]
pub(in crate::pg) struct Commits {
    outboxes: Vec<Outbox>,
    /// The number of the last round of sending.
    pub last_round: u64,
    /// When unsent commits get a message of their own. Those for a broken link wait for the link instead.
    due_at: Option<Tick>,
    /// Whether the PG is in [`UnsentCommits`].
    is_listed: bool,
}

#[derive(Debug)]
struct Outbox {
    member: OsdId,
    /// The newest version of each chunk, sorted by chunk.
    queued: Vec<(ChunkId, Version)>,
    /// Oldest first.
    unconfirmed: VecDeque<SentCommit>,
}

/// A commit that was sent to a member, but is not known to have arrived.
#[derive(Clone, Copy, Debug)]
struct SentCommit {
    /// The round in which it was sent.
    round: u64,
    chunk: ChunkId,
    version: Version,
}

impl Outbox {
    fn add(&mut self, chunk: ChunkId, version: Version) {
        match self.queued.binary_search_by_key(&chunk, |(chunk, _)| *chunk) {
            Ok(at) => self.queued[at].1 = self.queued[at].1.max(version),
            Err(at) => self.queued.insert(at, (chunk, version)),
        }
    }

    fn take_queued(&mut self, round: u64) -> Vec<(ChunkId, Version)> {
        for &(chunk, version) in &self.queued {
            if self.unconfirmed.len() == UNCONFIRMED_MAX {
                self.unconfirmed.pop_front();
            }
            self.unconfirmed.push_back(SentCommit { round, chunk, version });
        }
        std::mem::take(&mut self.queued)
    }
}

impl Commits {
    fn outbox(&mut self, member: OsdId) -> &mut Outbox {
        let at = self.outboxes.iter().position(|outbox| outbox.member == member).unwrap_or_else(|| {
            self.outboxes.push(Outbox { member, queued: Vec::new(), unconfirmed: VecDeque::new() });
            self.outboxes.len() - 1
        });
        &mut self.outboxes[at]
    }

    /// Queues a commit for a member; [`Commits::schedule`] must follow.
    pub(in crate::pg) fn add(&mut self, member: OsdId, chunk: ChunkId, version: Version) {
        let outbox = self.outbox(member);
        outbox.add(chunk, version);
        if outbox.queued.len() >= COMMITS_MAX {
            self.due_at = Some(Tick(0));
        }
    }

    /// Makes sure that queued commits are sent, with other messages or at their deadline.
    pub(in crate::pg) fn schedule(&mut self, pg: PgId, now: Tick, unsent: &mut UnsentCommits) {
        if self.outboxes.iter().all(|outbox| outbox.queued.is_empty()) {
            self.due_at = None;
            return;
        }
        let at = self.due_at.get_or_insert(now + COMMIT_DELAY).up_to_multiple_of(COMMIT_TIMER_GRANULARITY).max(now);
        unsent.deadline = Some(unsent.deadline.map_or(at, |other| other.min(at)));
        if !std::mem::replace(&mut self.is_listed, true) {
            unsent.pgs.push(pg);
        }
    }

    /// Forgets the commits up to a round, because the member has replied to a later message on the same link.
    pub(in crate::pg) fn confirm(&mut self, member: OsdId, round: u64) {
        let Some(outbox) = self.outboxes.iter_mut().find(|outbox| outbox.member == member) else { return };
        while outbox.unconfirmed.front().is_some_and(|sent| sent.round <= round) {
            outbox.unconfirmed.pop_front();
        }
    }
}

impl Pg {
    /// Sends queued commits to each member that gets another message in this turn, or to all once they are due.
    pub(super) fn send_commits(&mut self, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let primary = self.expect_primary();
        let (epoch, commits) = (primary.epoch, &mut primary.commits);
        let Some(is_due) = commits.due_at.map(|at| at <= now) else { return };
        commits.last_round += 1;
        for outbox in commits.outboxes.iter_mut().filter(|outbox| !outbox.queued.is_empty()) {
            if (is_due || env.net.is_touched(outbox.member)) && env.net.is_ready(outbox.member) {
                let commit = Commit { pg, epoch, committed: outbox.take_queued(commits.last_round) };
                env.net.send(outbox.member, Message::Commit(commit), now, &mut env.actions);
            }
        }
        if is_due {
            commits.due_at = None;
        } else {
            commits.schedule(pg, now, &mut env.unsent_commits);
        }
    }

    /// As [`Pg::send_commits`], for a PG that was taken out of [`UnsentCommits`].
    pub(crate) fn send_listed_commits(&mut self, env: &mut Env) {
        // The role may have ended since the PG was listed.
        let Some(primary) = self.primary() else { return };
        primary.commits.is_listed = false;
        self.send_commits(env);
    }

    pub(in crate::pg) fn send_commits_now(&mut self, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        primary.commits.due_at = Some(Tick(0));
        self.send_commits(env);
    }

    /// Queues the unconfirmed commits again for a member whose link has been re-established.
    pub(super) fn requeue_commits(&mut self, member: OsdId, env: &mut Env) {
        let pg = self.id;
        let primary = self.expect_primary();
        let outbox = primary.commits.outbox(member);
        for SentCommit { chunk, version, .. } in std::mem::take(&mut outbox.unconfirmed) {
            outbox.add(chunk, version);
        }
        primary.commits.due_at = Some(Tick(0));
        primary.commits.schedule(pg, env.now, &mut env.unsent_commits);
    }
}
