//! The primary of an active epoch: its requests in flight, their participants, and its periodic work.
//!
//! A request enters through `admission` (W3) and waits for its turn in `order` (W2). `commits` notifies members of
//! commits, `timeouts` handles unresponsive members, and `adopted` continues the writes of earlier epochs.
//!
//! W1: a chunk's undecided writes form a chain. They commit in chain order, each when it is durable at all participants
//! (R1).

mod admission;
mod adopted;
mod commits;
mod offer;
mod order;
mod timeouts;

pub(super) use admission::check_floor;
pub(crate) use commits::UnsentCommits;

use super::coded::{Destage, Shards, Spread};
use super::credit::CreditLine;
use super::floor::Floors;
use super::join::Join;
use super::member_set::MemberSet;
use super::merge::Merges;
use super::over::Over;
use super::scrub::Scrub;
use super::stack::StackRead;
use super::staging::Staging;
use super::{Pending, Pg, Role};
use crate::ConnId;
use crate::env::Env;
use crate::net::Below;
use crate::perf::{Moment, Stopwatch};
use crate::store::api::{ReadOutcome, Token};
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Duration, Epoch, FlatMap, OpId, OsdId, PgId, Tick, Version};
use ashlar_wire::{Change, IoKind, IoReply, IoRequest, IoStatus, LeaseGrant, Message, Prepare, WriteMeta};
use bytes::Bytes;
use commits::Commits;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The timer interval of an active primary that has work in flight.
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Primary {
    pub epoch: Epoch,
    pub chunks: FlatMap<ChunkId, ChunkOps>,
    /// Every admitted write, with the connection to reply on (W3).
    pub ops: FlatMap<OpId, ReplyTo>,
    /// Boxed, so that the table that a burst leaves behind in each PG is small.
    pub reads: FlatMap<Token, Box<ReadOp>>,
    /// Multi-layer reads in flight, for clients and for read-modify-writes.
    pub stack_reads: BTreeMap<Token, StackRead>,
    /// Reads that wait for leases (R5).
    pub unleased: VecDeque<Queued>,
    pub unleased_since: Tick,
    /// Zeroes that change nothing, and whose replies wait for leases. Their blocks are locked.
    pub idle_zeroes: Vec<Proposal>,
    /// Writes whose refusal reports their old blocks, and therefore waits for leases. Their blocks are locked.
    pub unleased_refusals: Vec<Queued>,
    /// Entries of `reads` that have their data, and whose replies wait for leases.
    pub unleased_data: Vec<(Token, ReadOutcome)>,
    /// When each member's lease expires, by this OSD's clock.
    pub leases: BTreeMap<OsdId, Tick>,
    pub lease_requested_at: BTreeMap<OsdId, Tick>,
    /// R27: the end of the lease from the metadata service. It never ends if the PG needs none.
    pub confirmed_until: Tick,
    pub confirm_again_at: Tick,
    pub joins: BTreeMap<OsdId, Join>,
    /// In a stretched pool, the in-sync members in the other site.
    pub far: Vec<OsdId>,
    /// Proposed for `in_sync`; awaited like an in-sync member until the epoch ends (R1).
    pub pending_add: BTreeSet<OsdId>,
    pub floors: Floors,
    pub credit: BTreeMap<OsdId, CreditLine>,
    pub credit_used_at: Tick,
    /// Writes that wait for space credit, in order.
    pub uncredited: VecDeque<Proposal>,
    /// When the first write of `uncredited` began to wait.
    pub uncredited_since: Tick,
    pub commits: Commits,
    pub joins_begun: u32,
    pub scrub: Scrub,
    pub merges: Merges,
    /// An undecided merge of an earlier epoch was adopted (A3 in activation.rs).
    pub has_adopted_merge: bool,
    /// Other members' copies of the blocks of adopted writes that are bad here.
    fetched: BTreeMap<(ChunkId, Version, BlockIndex), Bytes>,
    pub destage: Destage,
    pub timer_at: Option<Tick>,
    /// Chunks whose queues must be checked. A work list avoids deep recursion when many requests in a row are refused.
    to_start: Vec<ChunkId>,
    is_starting: bool,
}

/// The requests in flight on one chunk.
#[derive(Debug, Default)]
pub(super) struct ChunkOps {
    /// Prepared but undecided writes, in version order.
    pub chain: VecDeque<InFlight>,
    /// The block ranges locked by writes that are in a read-modify-write or wait for credit.
    pub begun: Vec<(OpId, BlockRange)>,
    pub read_modify_writes: BTreeMap<OpId, super::write::ReadModifyWrite>,
    /// Requests that wait for an overlapping one.
    pub queue: VecDeque<Queued>,
    /// Joining members for which the chunk is being read: its committed state must not change meanwhile (R8).
    pub pinned: u32,
    /// New writes wait briefly, because a scrub has failed to read all replicas at the same version.
    pub is_held_for_scrub: bool,
    /// New writes wait until the chunk below is merged into this one.
    pub is_held_for_merge: bool,
    /// New writes wait until the chunk's destage is in the chain.
    pub is_held_for_destage: bool,
}

impl ChunkOps {
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.chain.is_empty()
            && self.begun.is_empty()
            && self.read_modify_writes.is_empty()
            && self.queue.is_empty()
            && self.pinned == 0
            && !self.is_held_for_scrub
            && !self.is_held_for_merge
            && !self.is_held_for_destage
    }

    /// Whether nothing that could change the chunk is in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.has_no_writes() && self.pinned == 0 && !self.is_held_for_scrub
    }

    pub(super) fn has_no_writes(&self) -> bool {
        self.chain.is_empty() && self.begun.is_empty() && self.read_modify_writes.is_empty()
    }

    #[inline]
    pub(super) fn holds_writes(&self) -> bool {
        self.pinned > 0 || self.is_held_for_scrub || self.is_held_for_merge || self.is_held_for_destage
    }

    /// Whether a started write overlaps `range`. Merges and destages do not block reads (M2 in merge.rs, D1 in
    /// coded/destage.rs).
    #[inline]
    fn is_busy(&self, range: BlockRange, is_write: bool) -> bool {
        self.chain
            .iter()
            .any(|w| w.write.change.range().overlaps(range) && (is_write || !w.write.change.is_transparent()))
            || self.begun.iter().any(|(_, r)| r.overlaps(range))
    }
}

/// A write that is prepared and not decided.
#[derive(Debug)]
pub(super) struct InFlight {
    pub write: WriteMeta,
    pub payload: Bytes,
    /// Whether `payload` is here; for a write kept from an earlier epoch it must be read first.
    pub is_loaded: bool,
    pub waiting: MemberSet,
    pub since: Tick,
    /// When a participant last acknowledged the prepare.
    pub last_ack_at: Tick,
    /// For a write adopted from an earlier epoch: how often reading its data has failed, and when to retry.
    pub read_retry: Option<(u32, Tick)>,
    /// The last round of commits sent before this write. A member that acknowledges the write has received them.
    pub commit_round: u64,
    /// `None` for a write kept from an earlier epoch.
    pub watch: Option<Stopwatch>,
    pub sent: Moment,
    /// How the write is distributed over the members of an erasure-coded PG.
    pub spread: Option<Box<Spread>>,
}

impl InFlight {
    /// The record and the payload that a member stores.
    #[inline]
    pub(super) fn share_of(&self, member: OsdId) -> (WriteMeta, Bytes) {
        match &self.spread {
            Some(spread) => spread.share_of(member, &self.write, &self.payload),
            None => (self.write.clone(), self.payload.clone()),
        }
    }

    #[inline]
    pub(super) fn prepare_for(&self, member: OsdId, pg: PgId, epoch: Epoch) -> Message {
        let (write, payload) = self.share_of(member);
        Message::Prepare(Prepare { pg, epoch, write, payload })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Queued {
    pub conn: ConnId,
    pub request: IoRequest,
    pub range: BlockRange,
    pub below: Below,
    pub over: Over,
    /// Asks which layer has each block.
    pub is_layers: bool,
    pub watch: Stopwatch,
}

impl Queued {
    #[inline]
    pub(super) fn is_write(&self) -> bool {
        self.request.kind.is_write()
    }
}

/// A whole-block change, ready to be replicated.
#[derive(Debug)]
pub(super) struct Proposal {
    /// Its data and CRCs may have moved into `payload` and `change`.
    pub request: IoRequest,
    pub change: Change,
    pub payload: Bytes,
    pub below: Below,
    /// Whether unwritten blocks are read from a clone's parent.
    pub is_over: bool,
    pub watch: Stopwatch,
    /// In an erasure-coded PG, the shards of the rows that the change covers completely. `payload` then has the rest.
    pub shards: Shards,
}

impl Proposal {
    #[inline]
    pub(super) fn new(queued: Queued, change: Change, payload: Bytes) -> Proposal {
        let Queued { request, below, over, watch, .. } = queued;
        Proposal { request, change, payload, below, is_over: over.is_some(), watch, shards: Shards::default() }
    }
}

/// Where the reply to a write goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyTo {
    pub conn: ConnId,
    pub is_fill: bool,
    pub staging: Staging,
}

impl ReplyTo {
    fn new(conn: ConnId, request: &IoRequest) -> ReplyTo {
        ReplyTo { conn, is_fill: request.kind == IoKind::Fill, staging: Staging::None }
    }
}

#[derive(Debug)]
pub(super) struct ReadOp {
    pub queued: Queued,
    /// For a multi-layer read, the layer in which each block was found. The top layer is 0.
    pub depths: Vec<u16>,
}

impl Primary {
    pub(super) fn new(epoch: Epoch) -> Primary {
        Primary {
            epoch,
            chunks: FlatMap::new(),
            ops: FlatMap::new(),
            reads: FlatMap::new(),
            stack_reads: BTreeMap::new(),
            unleased: VecDeque::new(),
            unleased_since: Tick(0),
            idle_zeroes: Vec::new(),
            unleased_refusals: Vec::new(),
            unleased_data: Vec::new(),
            leases: BTreeMap::new(),
            lease_requested_at: BTreeMap::new(),
            confirmed_until: Tick(u64::MAX),
            confirm_again_at: Tick(0),
            joins: BTreeMap::new(),
            far: Vec::new(),
            pending_add: BTreeSet::new(),
            floors: Floors::default(),
            credit: BTreeMap::new(),
            credit_used_at: Tick(0),
            uncredited: VecDeque::new(),
            uncredited_since: Tick(0),
            commits: Commits::default(),
            joins_begun: 0,
            to_start: Vec::new(),
            is_starting: false,
            scrub: Scrub::Idle,
            merges: Merges::default(),
            has_adopted_merge: false,
            fetched: BTreeMap::new(),
            destage: Destage::default(),
            timer_at: None,
        }
    }

    /// Whether a write to some of these blocks is prepared and not decided. A merge or a destage changes nothing for a
    /// reader.
    pub(super) fn is_undecided(&self, chunk: ChunkId, range: BlockRange) -> bool {
        let changes = |w: &InFlight| !w.write.change.is_transparent() && w.write.change.range().overlaps(range);
        self.chunks.get(&chunk).is_some_and(|ops| ops.chain.iter().any(changes))
    }

    pub(super) fn awaits_leases(&self) -> bool {
        !self.unleased.is_empty()
            || !self.idle_zeroes.is_empty()
            || !self.unleased_refusals.is_empty()
            || !self.unleased_data.is_empty()
    }

    /// Releases the role's resources and replies `Retry` to every request, so that clients go to the next primary (P2).
    pub(super) fn refuse_all(self, pg: PgId, env: &mut Env) {
        let held: usize = self.joins.values().map(Join::slots).sum();
        env.release_push_slots(held);
        if self.scrub.is_running() {
            env.release_scrub_slot();
        }
        self.merges.abandon(env);
        let turn = if self.destage.has_turn() { env.destage_turns.release() } else { env.destage_turns.leave(pg) };
        turn.into_iter().for_each(|next| env.wake(next, env.now));
        let epoch = env.view.pgs.get(&pg).map_or(self.epoch, |c| c.epoch);
        for (op, to) in self.ops {
            env.reply(to.conn, refusal(op, IoStatus::Retry, epoch));
        }
        let queued = self.chunks.into_values().flat_map(|c| c.queue).filter(|q| !q.is_write());
        for read in self.reads.into_values().map(|r| r.queued).chain(self.unleased).chain(queued) {
            env.reply(read.conn, refusal(read.request.op, IoStatus::Retry, epoch));
        }
    }
}

#[inline]
pub(crate) fn refusal(op: OpId, status: IoStatus, epoch: Epoch) -> Message {
    Message::IoReply(IoReply { op, status, epoch, blocks: vec![], payload: Bytes::new() })
}

impl Pg {
    /// The primary's state, for a caller that has already found the role active.
    ///
    /// # Panics
    /// If the PG is not active. Use [`Pg::primary`] for a message or completion, which can outlive its epoch, and after
    /// a call that may end the role, as finding an outdated member does (R16).
    #[inline]
    #[track_caller]
    pub(super) fn expect_primary(&mut self) -> &mut Primary {
        self.primary().expect("the PG is an active primary")
    }

    /// The primary's state, or `None` if this OSD does not serve the PG as primary, or no longer does.
    #[inline]
    pub(super) fn primary(&mut self) -> Option<&mut Primary> {
        match &mut self.role {
            Role::Active(primary) => Some(primary),
            _ => None,
        }
    }

    /// Whether a member, which may be this OSD, is in sync or proposed for `in_sync`.
    #[inline]
    pub(super) fn is_awaited(&self, member: OsdId) -> bool {
        self.config.is_in_sync(member) || matches!(&self.role, Role::Active(p) if p.pending_add.contains(&member))
    }

    /// Starts serving after activation: adopts undecided writes, recovers members and applies barriers.
    pub(super) fn begin_primary(&mut self, env: &mut Env) {
        if self.needs_confirmation() {
            self.expect_primary().confirmed_until = Tick(0);
        }
        self.find_far_members(env);
        self.adopt_undecided(env);
        self.begin_destage(env);
        self.begin_joins(env);
        self.drive_floors(env);
        self.drive_scrub(env);
        self.drive_merges(env);
        if self.config.in_sync.len() == self.config.members.len()
            && env.store.pg(self.id).is_some_and(|s| !s.rolled_back.is_empty())
        {
            let op = crate::store::api::StoreOp::ForgetRolledBack { pg: self.id };
            env.store(self.id, op, Pending::Nothing);
        }
    }

    /// Resends all outstanding requests to a member whose link is ready again.
    pub(super) fn resend_to(&mut self, member: OsdId, env: &mut Env) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let commits_first = self.needs_commits_first();
        if commits_first {
            self.requeue_commits(member, env);
            self.send_commits_now(env);
        }
        let primary = self.expect_primary();
        let epoch = primary.epoch;
        let unanswered = primary.chunks.values().flat_map(|ops| &ops.chain).filter(|w| w.waiting.contains(&member));
        let mut unanswered: Vec<&InFlight> = unanswered.collect();
        if is_coded {
            // All members must log the writes in one order (torn.rs). A merge that is not logged here yet is the
            // newest.
            unanswered.sort_by_key(|w| env.store.arrival(pg, w.write.chunk, w.write.version).unwrap_or(u64::MAX));
        }
        for in_flight in unanswered {
            env.net.send(member, in_flight.prepare_for(member, pg, epoch), env.now, &mut env.actions);
        }
        if !commits_first {
            self.requeue_commits(member, env);
        }
        self.resend_floors(member, env);
        self.resend_credit(member, env);
        if let Some(primary) = self.primary() {
            primary.lease_requested_at.remove(&member);
        }
        self.begin_joins(env);
        self.request_leases(env);
    }

    pub(super) fn on_primary_view(&mut self, env: &mut Env) {
        self.find_far_members(env);
        self.begin_joins(env);
        self.drive_floors(env);
        self.drive_scrub(env);
        self.drive_merges(env);
    }

    pub(super) fn on_primary_timer(&mut self, env: &mut Env) {
        for member in self.others_in_sync(env) {
            env.want_link(self.id, member);
        }
        self.send_commits(env);
        self.repeat_credit(env);
        self.return_credit(env);
        self.check_member_timeouts(env);
        self.reread_adopted(env);
        self.begin_joins(env);
        self.drive_joins(env);
        self.drive_floors(env);
        self.request_leases(env);
        self.drive_scrub(env);
        self.drive_merges(env);
        self.drive_census(env);
        self.drive_destage(env);
        self.arm_timer(env);
    }

    /// Schedules the next tick if there is work in flight. An idle primary has no timer.
    pub(super) fn arm_timer(&mut self, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        if self.primary().is_none_or(|p| p.timer_at.is_some_and(|at| now < at)) {
            return;
        }
        let has_merges = self.has_merges_to_do(env);
        let primary = self.expect_primary();
        let has_work = primary.chunks.any(|c| !c.chain.is_empty())
            || primary.awaits_leases()
            || !primary.uncredited.is_empty()
            || primary.credit.values().any(|line| line.granted > line.used)
            || !primary.joins.is_empty()
            || !primary.floors.is_empty()
            || primary.scrub.has_work()
            || primary.merges.has_slot()
            || has_merges;
        if has_work {
            primary.timer_at = Some(now + TICK);
            env.wake(pg, now + TICK);
        }
    }

    /// R5, the holder's side: the lease counts from when it was asked for.
    pub(crate) fn on_lease_grant(&mut self, from: OsdId, grant: &LeaseGrant, epoch: Epoch, env: &mut Env) {
        let until = grant.asked_at + crate::lease::LEASE;
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else {
            return self.on_member_lease(from, epoch, until, env);
        };
        let lease = primary.leases.entry(from).or_default();
        *lease = (*lease).max(until);
        primary.lease_requested_at.remove(&from);
        self.retry_unleased(env);
    }
}
