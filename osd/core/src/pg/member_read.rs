//! R19: a member other than the primary serves reads: a replica any range, and a member of an erasure-coded PG one
//! block that it keeps (docs/decisions/078-reads-at-members.md). In doubt it refuses, and the client asks the primary.
//!
//! MR1: every write that was answered, or that a read has seen, is here at least prepared (R1, decision 063). So what is committed here is the newest,
//!      unless a write to the block is prepared.
//! MR2: that holds while this member is in sync. It knows so by leases of all others in sync, checked when the data is in hand: who has granted one
//!      promises no epoch that leaves the holder out until it has run out (L4 in lease.rs). An epoch that has it needs its own promise (R4).
//! MR3: only in an epoch whose activation this process took part in: before, it may lack what it doesn't know of.
//! MR4: a barrier passes only when its floor is here (docs/internals/replication.md#fencing), so the floors here judge
//! a request. The readers of a clone's parent have no attachment that a floor could fence (M4). They are served only
//! if neither a view of this epoch nor a prepare since has shown a merge out of their layer.
//! MR5: the primary grants only while it serves. Before that, a commit of the activation may still be undone (torn.rs);
//!      afterwards, it may have found this member outdated (R16).
//! MR6: replicas serve only while all members are in sync. A joining member has granted them nothing, and can become the
//!      only member in sync without any of their lessors promising. That cannot happen where `k` members must remain.

use crate::bug::Bug;
use crate::env::Env;
use crate::lease::{ASK_AGAIN, GRANT, LEASE};
use crate::perf::{Job, Lap};
use crate::pg::coded::BlockSearch;
use crate::pg::outdated::is_comparable;
use crate::pg::primary::Queued;
use crate::pg::repair::Waiting;
use crate::pg::stack::StackRead;
use crate::pg::{Pending, Pg, Role, promised};
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::view::PgConfig;
use ashlar_types::{AttachmentId, BlockRange, ChunkId, Duration, Epoch, FlatMap, LayerId, OsdId, Tick};
use ashlar_wire::{IoKind, IoRequest, IoStatus, WriteMeta};
use std::collections::{BTreeMap, BTreeSet};

/// Reads that one PG holds at a time as a member.
const READS_MAX: usize = 1024;
/// On a seeking disk, a read of more blocks may outlast the client's timeout for members, and would be read again by the primary.
const SEEKING_BLOCKS_MAX: u16 = 16;
/// Reads wait so long for a lease.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct MemberReads {
    /// MR3: the last configuration whose activation this process has seen through.
    activated: Option<PgConfig>,
    /// Of that epoch: until when each holds.
    leases: BTreeMap<OsdId, Tick>,
    /// Of any epoch: when each was last asked for.
    asked: BTreeMap<OsdId, Tick>,
    reading: FlatMap<Token, Box<MemberRead>>,
    /// With their data in hand.
    unleased: Vec<(Queued, ReadOutcome)>,
    unleased_since: Tick,
    /// The layers out of which a merge was prepared here, until they are retired.
    merging: BTreeSet<LayerId>,
}

#[derive(Debug)]
struct MemberRead {
    queued: Queued,
    search: Search,
    /// M2: a merge was committed meanwhile.
    is_outdated: bool,
}

#[derive(Debug)]
enum Search {
    /// A replica reads a volume of one layer.
    Layer,
    Stack(Box<StackRead>),
    Coded(BlockSearch),
}

/// What follows a read of the store.
pub(super) enum Step {
    Read(ChunkId, BlockRange),
    Found(ReadOutcome),
}

impl MemberReads {
    pub(super) fn is_reading(&self) -> bool {
        !self.reading.is_empty()
    }

    pub(super) fn on_merged(&mut self) {
        self.reading.values_mut().for_each(|read| read.is_outdated = true);
    }

    /// Whether `holder` asks for a lease of this epoch as a member.
    pub(super) fn is_reader(&self, holder: OsdId, epoch: Epoch) -> bool {
        let reads = |config: &PgConfig| config.primary != Some(holder) && config.is_in_sync(holder);
        self.activated.as_ref().is_some_and(|config| config.epoch == epoch && reads(config))
    }
}

impl Pg {
    /// MR3
    pub(super) fn note_activated(&mut self, epoch: Epoch) {
        let is_new = self.member_reads.activated.as_ref().is_none_or(|config| config.epoch < epoch);
        if is_new && epoch == self.config.epoch {
            self.member_reads.activated = Some(self.config.clone());
            self.member_reads.leases.clear();
        }
    }

    /// MR5
    pub(super) fn withholds_member_leases(&self, me: OsdId) -> bool {
        !self.is_active() && self.member_reads.activated.as_ref().is_some_and(|config| config.primary == Some(me))
    }

    /// Whether the request is one for a member, and this is one that serves such.
    pub(super) fn serves_as_member(&self, request: &IoRequest, env: &Env) -> bool {
        let epoch = self.config.epoch;
        let is_one_block = || BlockRange::covering(request.offset, request.len).is_some_and(|r| r.count() == 1);
        matches!(self.role, Role::Follower)
            && self.member_reads.is_reader(env.me(), epoch)
            && [request.epoch, promised(env, self.id)] == [epoch; 2]
            && !self.in_doubt
            && request.kind == IoKind::Read
            && (request.attachment != AttachmentId::FROZEN || self.serves_parent(request.chunk.layer, env))
            && if self.scheme.is_some() { is_one_block() } else { self.replicas_serve() }
    }

    /// MR4
    fn serves_parent(&self, layer: LayerId, env: &Env) -> bool {
        env.view.pgs.get(&self.id).is_some_and(|config| config.epoch == self.config.epoch)
            && is_comparable(self.id, layer, env)
            && !self.member_reads.merging.contains(&layer)
    }

    /// MR4: the primary's view may be ahead of this member's.
    pub(super) fn note_merge_from(&mut self, layer: LayerId, env: &Env) {
        let merging = &mut self.member_reads.merging;
        if merging.insert(layer)
            && let Some(state) = env.store.pg(self.id)
        {
            merging.retain(|layer| !state.fences.retired.contains(*layer));
        }
    }

    /// MR6
    fn replicas_serve(&self) -> bool {
        self.config.in_sync.len() == self.config.members.len()
    }

    pub(super) fn begin_member_read(&mut self, mut queued: Queued, env: &mut Env) {
        let (chunk, range) = (queued.request.chunk, queued.range);
        let is_full = self.member_reads.reading.len() + self.member_reads.unleased.len() >= READS_MAX;
        let is_long =
            range.count() > SEEKING_BLOCKS_MAX && env.store.is_seeking() && env.progress.has_slow_reads(env.now);
        if is_full || is_long || self.may_be_outdated(&queued, env) {
            return self.fail_read(&queued, IoStatus::Retry, env);
        }
        self.renew_leases(env);
        if self.lacking_lessors(env).any(|member| env.unresponsive_grantors.contains(&member)) {
            return self.fail_read(&queued, IoStatus::WrongEpoch, env);
        }
        queued.watch.go(Lap::Store, &env.perf, env.now);
        let token = env.read(self.id, chunk, range, ReadKind::Data, Pending::MemberRead);
        let search = match (&self.scheme, &queued.below) {
            (Some(_), _) => Search::Coded(BlockSearch::new()),
            (None, Some(below)) => Search::Stack(Box::new(StackRead::new(ReadKind::Data, chunk, below.clone()))),
            (None, None) => Search::Layer,
        };
        self.member_reads.reading.insert(token, Box::new(MemberRead { queued, search, is_outdated: false }));
    }

    /// MR1. A destage changes nothing for a reader. A merge would not either, but the stack may be the one after it.
    /// All layers are checked now: the resolved index skips one in which a block is only prepared.
    fn may_be_outdated(&self, queued: &Queued, env: &Env) -> bool {
        let bug = if self.scheme.is_some() { Bug::MemberReadsPastPrepared } else { Bug::ReplicaReadsPastPrepared };
        if bug.is_planted() {
            return false;
        }
        let top = queued.request.chunk;
        let overlaps = |write: &WriteMeta| !write.change.is_destage() && write.change.range().overlaps(queued.range);
        let Some(below) = &queued.below else {
            return env.store.prepared_of(self.id, top).any(|prepared| overlaps(&prepared.write));
        };
        let is_read = |chunk: ChunkId| chunk == top || (chunk.index == top.index && below.contains(&chunk.layer));
        env.store.prepared(self.id).any(|prepared| overlaps(&prepared.write) && is_read(prepared.write.chunk))
    }

    pub(super) fn on_member_read(&mut self, token: Token, outcome: ReadOutcome, env: &mut Env) {
        let Some(mut read) = self.member_reads.reading.remove(&token) else { return };
        if !outcome.bad.is_empty() {
            self.repair_for(Waiting::Nobody, &outcome, env);
        }
        match self.next_for_member_read(&mut read, outcome, env) {
            Some(Step::Read(chunk, range)) => {
                env.read_on(token, self.id, chunk, range, ReadKind::Data, Pending::MemberRead);
                self.member_reads.reading.insert(token, read);
            }
            Some(Step::Found(outcome)) => self.end_member_read(read.queued, outcome, env),
            None => self.fail_read(&read.queued, IoStatus::Retry, env),
        }
    }

    /// Returns `None` if the primary has to serve the read.
    fn next_for_member_read(&self, read: &mut MemberRead, outcome: ReadOutcome, env: &mut Env) -> Option<Step> {
        if !outcome.bad.is_empty() || read.is_outdated {
            return None;
        }
        match &mut read.search {
            Search::Coded(search) => self.seek_block(search, &read.queued.below, outcome, env),
            // The PG is erasure-coded, and the view had not said so when the read began.
            _ if !outcome.remote.is_empty() => None,
            Search::Layer => Some(Step::Found(outcome)),
            Search::Stack(stack) => stack.step_at_replica(self.id, outcome, env),
        }
    }

    /// MR2. A lease that comes later shows as well that this member was in sync when it read.
    fn end_member_read(&mut self, mut queued: Queued, outcome: ReadOutcome, env: &mut Env) {
        if let Err(status) = self.recheck_request(&queued.request, env) {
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
            env.wake_in(self.id, LEASE_WAIT_TIMEOUT);
        }
        queued.watch.come(Lap::Lease, &env.perf, env.now);
        self.member_reads.unleased.push((queued, outcome));
        self.renew_leases(env);
    }

    fn has_member_leases(&self, env: &Env) -> bool {
        self.lacking_lessors(env).next().is_none()
    }

    fn lacking_lessors(&self, env: &Env) -> impl Iterator<Item = OsdId> {
        let (me, now) = (env.me(), env.now);
        let bug = if self.scheme.is_some() { Bug::NoMemberLease } else { Bug::NoReplicaLease };
        let is_held = move |member: &OsdId| self.member_reads.leases.get(member).is_some_and(|until| now < *until);
        let is_lacking = move |member: &OsdId| *member != me && !is_held(member) && !bug.is_planted();
        let is_needed = move |member: &OsdId| !(Bug::LeasesWithinSite.is_planted() && self.is_far(*member, env));
        self.config.in_sync.iter().copied().filter(is_lacking).filter(is_needed)
    }

    pub(super) fn renew_member_leases(&mut self, is_due: impl Fn(OsdId, Tick) -> bool, env: &mut Env) {
        let (reads, me, now) = (&mut self.member_reads, env.me(), env.now);
        if !reads.is_reader(me, self.config.epoch) {
            return;
        }
        for member in self.config.in_sync.iter().copied().filter(|member| *member != me) {
            let until = reads.leases.get(&member).copied().unwrap_or_default();
            if is_due(member, until) && reads.asked.get(&member).is_none_or(|at| *at + ASK_AGAIN <= now) {
                reads.asked.insert(member, now);
                env.want_link(self.id, member);
                env.request_lease(member, self.id, self.config.epoch);
            }
        }
    }

    pub(super) fn on_member_lease(&mut self, from: OsdId, epoch: Epoch, until: Tick, env: &mut Env) {
        if !self.member_reads.is_reader(env.me(), epoch) {
            return;
        }
        env.unresponsive_grantors.remove(&from);
        let lease = self.member_reads.leases.entry(from).or_default();
        *lease = (*lease).max(until);
        if self.has_member_leases(env) {
            for (queued, outcome) in std::mem::take(&mut self.member_reads.unleased) {
                self.end_member_read(queued, outcome, env);
            }
        }
    }

    /// What was asked before the link was ready is lost.
    pub(super) fn resend_member_lease_request(&mut self, member: OsdId, env: &mut Env) {
        let is_needed = self.member_reads.is_reading() || !self.member_reads.unleased.is_empty();
        if is_needed && self.config.is_in_sync(member) {
            self.member_reads.asked.insert(member, env.now);
            env.request_lease(member, self.id, self.config.epoch);
        }
    }

    pub(super) fn drive_member_reads(&mut self, env: &mut Env) {
        if self.member_reads.unleased.is_empty() {
            return;
        }
        if env.now < self.member_reads.unleased_since + LEASE_WAIT_TIMEOUT {
            return self.renew_leases(env);
        }
        let lacking: Vec<OsdId> = self.lacking_lessors(env).collect();
        env.unresponsive_grantors.extend(lacking);
        // By this refusal clients know that the next read would fare no better.
        for (queued, _) in std::mem::take(&mut self.member_reads.unleased) {
            self.fail_read(&queued, IoStatus::WrongEpoch, env);
        }
    }

    /// L3 in lease.rs. `newer` is taken up at once, so this epoch is over here.
    pub(super) fn give_member_leases_back(&mut self, newer: &PgConfig, env: &mut Env) {
        if !newer.is_in_sync(env.me()) {
            let asked = std::mem::take(&mut self.member_reads.asked).into_iter();
            let lessors: Vec<_> = asked.filter(|(_, at)| env.now < *at + LEASE + GRANT).collect();
            lessors.into_iter().for_each(|(member, _)| env.request_lease(member, self.id, newer.epoch));
        }
    }

    /// P2
    pub(super) fn refuse_member_reads(&mut self, env: &mut Env) {
        let reading = std::mem::take(&mut self.member_reads.reading).into_values().map(|read| read.queued);
        let unleased = std::mem::take(&mut self.member_reads.unleased).into_iter().map(|(queued, _)| queued);
        reading.chain(unleased).for_each(|queued| self.fail_read(&queued, IoStatus::Retry, env));
    }
}
