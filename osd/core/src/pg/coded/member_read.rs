//! A member answers a client's read of one block that it keeps, which saves the hop through the primary
//! (docs/decisions/078-reads-at-members.md). Whatever it isn't sure of it refuses, and the client asks the primary.
//!
//! MR1: every write that was answered, or that a read has seen, is here at least prepared (R1, decision 063). So what is committed here is the newest,
//!      unless a write to the block is prepared.
//! MR2: that holds while this member is in sync. It knows so by leases of all others in sync, checked when the data is in hand: who has granted one
//!      promises no epoch that leaves the holder out until it has run out (L4 in lease.rs). An epoch that has it needs its own promise (R4).
//! MR3: only in an epoch whose activation this process took part in: before, it may lack what it doesn't know of.
//! MR4: a barrier passes only when its floor is here (docs/internals/replication.md#fencing), so the floors here judge
//! a request. That a layer has no reader left only the primary knows      in time (M4): those who name no attachment
//! are not served.

use crate::env::Env;
use crate::lease::{ASK_AGAIN, GRANT, LEASE};
use crate::perf::{Job, Lap};
use crate::pg::primary::Queued;
use crate::pg::repair::Waiting;
use crate::pg::{Pending, Pg, Role, promised};
use crate::policy::{Bug, Policy};
use crate::store::NextBelow;
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::view::PgConfig;
use ashlar_types::{AttachmentId, BlockRange, ChunkId, Duration, Epoch, OsdId, Tick, Version};
use ashlar_wire::{BlockState, Content, IoKind, IoRequest, IoStatus};
use std::collections::BTreeMap;

/// Reads that one PG holds at a time as a member.
const READS_MAX: usize = 1024;
/// Reads wait so long for a lease.
const LEASE_PATIENCE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(in crate::pg) struct MemberReads {
    /// MR3: the last configuration whose activation this process has seen through.
    activated: Option<PgConfig>,
    /// Of that epoch: until when each holds.
    leases: BTreeMap<OsdId, Tick>,
    /// Of any epoch: when each was last asked for.
    asked: BTreeMap<OsdId, Tick>,
    reading: BTreeMap<Token, MemberRead>,
    /// With their data in hand.
    unleased: Vec<(Queued, ReadOutcome)>,
    unleased_since: Tick,
}

#[derive(Debug)]
struct MemberRead {
    queued: Queued,
    /// How many layers below the top were looked at.
    looked_at: usize,
    sought: Sought,
    /// M2: a merge was committed meanwhile.
    is_outdated: bool,
}

#[derive(Clone, Copy, Debug)]
enum Sought {
    /// The block's entry in a layer. `is_expected`: the resolved index has it there.
    Entry { is_expected: bool },
    /// The shard that is the block (EC2, EC3).
    Shard(BlockState),
}

impl MemberReads {
    pub(in crate::pg) fn on_merged(&mut self) {
        self.reading.values_mut().for_each(|read| read.is_outdated = true);
    }

    /// Whether `holder` asks for a lease of this epoch as a member.
    pub(in crate::pg) fn is_reader(&self, holder: OsdId, epoch: Epoch) -> bool {
        let reads = |config: &PgConfig| config.primary != Some(holder) && config.is_in_sync(holder);
        self.activated.as_ref().is_some_and(|config| config.epoch == epoch && reads(config))
    }
}

impl Pg {
    /// MR3
    pub(in crate::pg) fn note_activated(&mut self, epoch: Epoch) {
        let is_new = self.member_reads.activated.as_ref().is_none_or(|config| config.epoch < epoch);
        if is_new && epoch == self.config.epoch && self.scheme.is_some() {
            self.member_reads.activated = Some(self.config.clone());
            self.member_reads.leases.clear();
        }
    }

    /// Whether the request is one for a member, and this is one that serves such.
    pub(in crate::pg) fn serves_as_member<P: Policy>(&self, request: &IoRequest, env: &Env<P>) -> bool {
        let epoch = self.config.epoch;
        let is_one_block = || BlockRange::covering(request.offset, request.len).is_some_and(|r| r.count() == 1);
        matches!(self.role, Role::Follower)
            && self.member_reads.is_reader(env.me(), epoch)
            && [request.epoch, promised(env, self.id)] == [epoch; 2]
            && !self.in_doubt
            && request.kind == IoKind::Read
            && request.attachment != AttachmentId::FROZEN
            && is_one_block()
    }

    pub(in crate::pg) fn begin_member_read<P: Policy>(&mut self, mut queued: Queued, env: &mut Env<P>) {
        let (chunk, range) = (queued.request.chunk, queued.range);
        let is_full = self.member_reads.reading.len() + self.member_reads.unleased.len() >= READS_MAX;
        if is_full || self.may_be_outdated(chunk, range, env) {
            return self.fail_read(&queued, IoStatus::Retry, env);
        }
        self.renew_leases(env);
        if self.lacking_lessors(env).any(|member| env.ungranting.contains(&member)) {
            return self.fail_read(&queued, IoStatus::WrongEpoch, env);
        }
        queued.watch.go(Lap::Store, &env.perf, env.now);
        let token = env.read(self.id, chunk, range, ReadKind::Data, Pending::MemberRead);
        let sought = Sought::Entry { is_expected: false };
        self.member_reads.reading.insert(token, MemberRead { queued, looked_at: 0, sought, is_outdated: false });
    }

    /// MR1. A destage changes nothing for a reader. A merge would not either, but the stack may be the one after it.
    fn may_be_outdated<P: Policy>(&self, chunk: ChunkId, range: BlockRange, env: &Env<P>) -> bool {
        let mut changes = env.store.prepared_of(self.id, chunk).map(|prepared| &prepared.write.change);
        !P::has(Bug::MemberReadsPastPrepared) && changes.any(|c| !c.is_destage() && c.range().overlaps(range))
    }

    pub(in crate::pg) fn on_member_read<P: Policy>(&mut self, token: Token, outcome: ReadOutcome, env: &mut Env<P>) {
        let Some(mut read) = self.member_reads.reading.remove(&token) else { return };
        if !outcome.bad.is_empty() {
            self.repair_for(Waiting::Nobody, &outcome, env);
        }
        match self.next_for_member_read(&mut read, &outcome, env) {
            Ok(Some((chunk, range))) => {
                env.read_on(token, self.id, chunk, range, ReadKind::Data, Pending::MemberRead);
                self.member_reads.reading.insert(token, read);
            }
            Ok(None) => self.end_member_read(read.queued, outcome, env),
            Err(status) => self.fail_read(&read.queued, status, env),
        }
    }

    /// What to read next; `None`: `outcome` has the block.
    fn next_for_member_read<P: Policy>(
        &self,
        read: &mut MemberRead,
        outcome: &ReadOutcome,
        env: &mut Env<P>,
    ) -> Result<Option<(ChunkId, BlockRange)>, IoStatus> {
        let scheme = self.scheme.as_ref().filter(|_| outcome.bad.is_empty() && !read.is_outdated);
        let ((block, stamp, content), scheme) = outcome.contents().next().zip(scheme).ok_or(IoStatus::Retry)?;
        match (read.sought, content) {
            (Sought::Shard(state), Content::Here(_)) if outcome.states[0] == state => Ok(None),
            (Sought::Shard(_), _) | (_, Content::Elsewhere(_)) => Err(IoStatus::Retry),
            (_, Content::Striped(_)) => {
                let (row, position) = scheme.code().locate(block);
                let is_kept_here = scheme.position(env.me()) == Some(position.into());
                let slot = BlockRange::new(row.slot(), 1).filter(|_| is_kept_here).ok_or(IoStatus::Retry)?;
                read.sought = Sought::Shard(outcome.states[0]);
                Ok(Some((outcome.chunk.shards(), slot)))
            }
            _ if stamp != Version::NONE => Ok(None),
            (Sought::Entry { is_expected: true }, _) => {
                env.store.forget_resolved(self.id, outcome.chunk);
                Err(IoStatus::Retry)
            }
            (Sought::Entry { is_expected: false }, _) => {
                let (Some(below), index) = (&read.queued.below, outcome.chunk.index) else { return Ok(None) };
                let next = env.store.next_below(self.id, below, read.looked_at, index, std::iter::once(block));
                let Some(NextBelow { nth, is_resolved, .. }) = next else { return Ok(None) };
                let chunk = ChunkId { layer: below[nth], index };
                (read.looked_at, read.sought) = (nth + 1, Sought::Entry { is_expected: is_resolved });
                let is_open = self.may_be_outdated(chunk, outcome.range, env);
                if is_open { Err(IoStatus::Retry) } else { Ok(Some((chunk, outcome.range))) }
            }
        }
    }

    /// MR2. A lease that comes later shows as well that this member was in sync when it read.
    fn end_member_read<P: Policy>(&mut self, mut queued: Queued, outcome: ReadOutcome, env: &mut Env<P>) {
        if let Err(status) = self.judge_standing(&queued.request, env) {
            return self.fail_read(&queued, status, env);
        }
        if self.has_member_leases(env) {
            self.answer_read(&queued, outcome, env);
            queued.watch.come(Lap::Answer, &env.perf, env.now);
            return env.perf.finish(Job::Read, queued.watch);
        }
        if self.member_reads.unleased.is_empty() {
            self.member_reads.unleased_since = env.now;
            env.wake_in(self.id, ASK_AGAIN);
            env.wake_in(self.id, LEASE_PATIENCE);
        }
        queued.watch.come(Lap::Lease, &env.perf, env.now);
        self.member_reads.unleased.push((queued, outcome));
        self.renew_leases(env);
    }

    fn has_member_leases<P: Policy>(&self, env: &Env<P>) -> bool {
        self.lacking_lessors(env).next().is_none()
    }

    fn lacking_lessors<P: Policy>(&self, env: &Env<P>) -> impl Iterator<Item = OsdId> {
        let (me, now) = (env.me(), env.now);
        let is_held = move |member: &OsdId| self.member_reads.leases.get(member).is_some_and(|until| now < *until);
        let is_lacking = move |member: &OsdId| *member != me && !is_held(member) && !P::has(Bug::NoMemberLease);
        self.config.in_sync.iter().copied().filter(is_lacking)
    }

    pub(in crate::pg) fn renew_member_leases<P: Policy>(
        &mut self,
        is_due: impl Fn(OsdId, Tick) -> bool,
        env: &mut Env<P>,
    ) {
        let (reads, me, now) = (&mut self.member_reads, env.me(), env.now);
        if !reads.is_reader(me, self.config.epoch) {
            return;
        }
        for member in self.config.in_sync.iter().copied().filter(|member| *member != me) {
            let until = reads.leases.get(&member).copied().unwrap_or_default();
            if is_due(member, until) && reads.asked.get(&member).is_none_or(|at| *at + ASK_AGAIN <= now) {
                reads.asked.insert(member, now);
                env.want_link(self.id, member);
                env.ask_lease(member, self.id, self.config.epoch);
            }
        }
    }

    pub(in crate::pg) fn on_member_lease<P: Policy>(
        &mut self,
        from: OsdId,
        epoch: Epoch,
        until: Tick,
        env: &mut Env<P>,
    ) {
        if !self.member_reads.is_reader(env.me(), epoch) {
            return;
        }
        env.ungranting.remove(&from);
        let lease = self.member_reads.leases.entry(from).or_default();
        *lease = (*lease).max(until);
        if self.has_member_leases(env) {
            for (queued, outcome) in std::mem::take(&mut self.member_reads.unleased) {
                self.end_member_read(queued, outcome, env);
            }
        }
    }

    /// What was asked before the link was ready is lost.
    pub(in crate::pg) fn ask_member_lease_again<P: Policy>(&mut self, member: OsdId, env: &mut Env<P>) {
        if !self.member_reads.unleased.is_empty() && self.config.is_in_sync(member) {
            self.member_reads.asked.insert(member, env.now);
            env.ask_lease(member, self.id, self.config.epoch);
        }
    }

    pub(in crate::pg) fn drive_member_reads<P: Policy>(&mut self, env: &mut Env<P>) {
        if self.member_reads.unleased.is_empty() {
            return;
        }
        if env.now < self.member_reads.unleased_since + LEASE_PATIENCE {
            return self.renew_leases(env);
        }
        let lacking: Vec<OsdId> = self.lacking_lessors(env).collect();
        env.ungranting.extend(lacking);
        // By this refusal clients know that the next read would fare no better.
        for (queued, _) in std::mem::take(&mut self.member_reads.unleased) {
            self.fail_read(&queued, IoStatus::WrongEpoch, env);
        }
    }

    /// L3 in lease.rs. `newer` is taken up at once, so this epoch is over here.
    pub(in crate::pg) fn give_member_leases_back<P: Policy>(&mut self, newer: &PgConfig, env: &mut Env<P>) {
        if !newer.is_in_sync(env.me()) {
            let asked = std::mem::take(&mut self.member_reads.asked).into_iter();
            let lessors: Vec<_> = asked.filter(|(_, at)| env.now < *at + LEASE + GRANT).collect();
            lessors.into_iter().for_each(|(member, _)| env.ask_lease(member, self.id, newer.epoch));
        }
    }

    /// P2
    pub(in crate::pg) fn refuse_member_reads<P: Policy>(&mut self, env: &mut Env<P>) {
        let reading = std::mem::take(&mut self.member_reads.reading).into_values().map(|read| read.queued);
        let unleased = std::mem::take(&mut self.member_reads.unleased).into_iter().map(|(queued, _)| queued);
        reading.chain(unleased).for_each(|queued| self.fail_read(&queued, IoStatus::Retry, env));
    }
}
