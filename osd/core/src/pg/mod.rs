//! One placement group on one OSD (docs/internals/replication.md#placement-groups).
//!
//! Every member handles the primary's requests (`member`). The member that the configuration names as primary first
//! resolves undecided writes (`activation`, R4). It then serves clients (`primary`, `write`, `read`), recovers members
//! (`join`, R8) and applies barriers (`floor`). `coded` has the differences of an erasure-coded PG.
//!
//! - P1: a PG acts as primary only in the newest configuration it knows, and only if that names this boot (R7).
//! - P2: a primary's work ends with its epoch. A newer configuration drops the whole role, and clients retry.

mod activation;
mod coded;
mod compare;
mod complete;
mod credit;
mod floor;
mod invariants;
mod join;
mod laps;
mod layers;
mod member;
mod member_read;
mod member_set;
mod merge;
mod outdated;
mod over;
mod primary;
mod read;
mod repair;
mod scrub;
mod sites;
mod stack;
mod staging;
mod torn;
mod unfit;
mod unreadable;
mod write;

use crate::ConnId;
use crate::bug::Bug;
use crate::env::{DigestRead, Env};
use crate::pace::{Need, Receipt};
use crate::perf::Stopwatch;
use crate::progress::Work;
use crate::splitting;
use crate::store::IoClass;
use crate::store::api::{ReadOutcome, Token};
use activation::Activation;
use ashlar_types::control::PgChange;
use ashlar_types::dropped::DropReason;
use ashlar_types::view::PgConfig;
use ashlar_types::{BlockIndex, ChunkId, Crc, Epoch, FlatMap, OpId, OsdId, PgId, Tick, Version};
use ashlar_wire::{FetchRequest, IoStatus, Message, Outcome, Promise, ShardRequest};
use coded::{Gathers, Scheme};
pub(crate) use floor::RelayedWaits;
pub(crate) use layers::Form;
use member_read::MemberReads;
pub(crate) use merge::MergeWindow;
use primary::Primary;
pub(crate) use primary::{UnsentCommits, refusal};
use repair::Repairs;
pub(crate) use scrub::BEFORE_ALL;
use std::sync::Arc;

/// The purpose of a store operation, which decides how its PG handles the completion.
#[derive(Clone, Debug)]
pub(crate) enum Pending {
    /// The completion needs no handling.
    Nothing,
    /// The primary's own prepare.
    OwnPrepare {
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
    },
    /// A member's prepare. The reply goes to the connection that sent it last ([`Pg::preparing`]).
    MemberPrepare {
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        attempt: u64,
        /// `None` if no client waits for the write.
        watch: Option<Stopwatch>,
    },
    /// A member's reply, which is sent once the operation is durable.
    Reply {
        conn: ConnId,
        message: Box<Message>,
    },
    /// The reply to a push, which also waits for the recovery throttle.
    Pushed(Box<Receipt>),
    /// A member's promise. Its report is built on completion, when every earlier prepare is durable.
    MemberPromise {
        conn: ConnId,
        promise: Box<Promise>,
    },
    /// The primary's own promise.
    OwnPromise {
        epoch: Epoch,
    },
    /// The primary's own share of R4's decisions.
    OwnDecision {
        epoch: Epoch,
    },
    OwnFloor {
        epoch: Epoch,
        barrier: u64,
    },
    /// The start of a join, at the joining member.
    JoinBegun {
        conn: ConnId,
        epoch: Epoch,
        join: u32,
    },
    /// A client's read or extents request.
    ClientRead {
        epoch: Epoch,
    },
    /// A client's read at a member.
    MemberRead,
    /// Old contents of the blocks that a write covers only partly.
    ReadModifyWrite {
        epoch: Epoch,
        chunk: ChunkId,
        op: OpId,
    },
    /// The data of a write that was kept undecided from an earlier epoch.
    AdoptedData {
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
    },
    /// A primary reads a chunk for a joining member, before it pins the chunk.
    Prefetch {
        epoch: Epoch,
        member: OsdId,
        join: u32,
    },
    /// A primary collects what a joining member lacks of a chunk.
    PushStates {
        epoch: Epoch,
        member: OsdId,
        join: u32,
    },
    PushData {
        epoch: Epoch,
        member: OsdId,
        join: u32,
    },
    /// Verifies blocks whose data was suspect when they were committed.
    Check,
    /// Verifies the lower chunk of a merge in a degraded PG (M5 in merge/verify.rs).
    BeforeMerge {
        epoch: Epoch,
    },
    /// Another OSD wants a good copy of a block.
    Fetch {
        conn: ConnId,
        request: FetchRequest,
    },
    /// A repaired block is durable.
    Repaired {
        chunk: ChunkId,
        block: BlockIndex,
    },
    /// Scrub reads.
    Digest(DigestRead),
    /// A deep scrub reads the index of this member's shards of a chunk.
    ShardIndex,
    /// Shards that another member is gathering.
    Shards {
        conn: ConnId,
        request: ShardRequest,
    },
    /// The local shards for this member's own gather.
    OwnShards {
        gather: Token,
        class: IoClass,
    },
    /// The index of a chunk whose overlay a new primary counts.
    Census {
        epoch: Epoch,
    },
    /// The index or the data of a chunk that is being destaged.
    Destage {
        epoch: Epoch,
    },
}

impl Pending {
    /// The priority of a read at the device.
    #[inline]
    pub(crate) fn io_class(&self, is_seeking: bool) -> IoClass {
        match self {
            // Clients' writes wait for what has changed since the prefetch.
            Pending::PushStates { .. } | Pending::PushData { .. } if is_seeking => IoClass::Client,
            Pending::PushStates { .. } | Pending::PushData { .. } => IoClass::Recovery,
            Pending::Prefetch { .. } | Pending::Census { .. } | Pending::BeforeMerge { .. } => IoClass::Recovery,
            Pending::Digest(_) | Pending::ShardIndex => IoClass::Scrub,
            Pending::Shards { request, .. } => coded::class_of(request),
            Pending::OwnShards { class, .. } => *class,
            _ => IoClass::Client,
        }
    }

    /// The kind of work that this operation counts as, if a timeout here or at another OSD waits for it.
    pub(crate) fn awaited_work(&self) -> Option<Work> {
        match self {
            Pending::MemberPrepare { .. }
            | Pending::Reply { .. }
            | Pending::Pushed(_)
            | Pending::MemberPromise { .. }
            | Pending::JoinBegun { .. } => Some(Work::Storing),
            Pending::Prefetch { .. }
            | Pending::PushStates { .. }
            | Pending::PushData { .. }
            | Pending::Fetch { .. }
            | Pending::Digest(_)
            | Pending::Shards { .. }
            | Pending::OwnShards { .. }
            | Pending::Destage { .. } => Some(Work::Reading),
            _ => None,
        }
    }

    /// The epoch of a primary's read that needs its blocks even if other members store them.
    fn epoch_of_data_read(&self) -> Option<Epoch> {
        match self {
            Pending::ClientRead { epoch }
            | Pending::ReadModifyWrite { epoch, .. }
            | Pending::Prefetch { epoch, .. }
            | Pending::PushData { epoch, .. }
            | Pending::BeforeMerge { epoch }
            | Pending::Destage { epoch } => Some(*epoch),
            _ => None,
        }
    }
}

#[derive(Debug)]
enum Role {
    /// A member that follows, or a primary that waits for a newer configuration.
    Follower,
    Activating(Box<Activation>),
    Active(Box<Primary>),
}

/// A promise that must wait until a lease runs out (R5).
#[derive(Debug)]
struct Withheld {
    until: Tick,
    conn: Option<ConnId>,
    promise: Promise,
}

#[derive(Debug)]
pub(crate) struct Pg {
    pub id: PgId,
    /// The newest configuration known, from the view or from a primary.
    config: PgConfig,
    role: Role,
    /// This member's prepares in flight, each with the connection to reply on and its attempt number.
    preparing: FlatMap<(ChunkId, Version), (ConnId, u64)>,
    attempts: u64,
    /// The highest epoch for which any OSD, including this one, has requested a promise. Leases of older epochs are no
    /// longer granted (R5).
    wanted: Epoch,
    withheld: Option<Withheld>,
    /// The session of the join that this member is in, if its epoch is the promised one.
    joining: Option<(Epoch, u32)>,
    /// Durable state of this PG is lost on this disk. The member cannot report which writes it had (R4) until a join
    /// has recovered it.
    in_doubt: bool,
    outdated: outdated::Outdated,
    repairs: Repairs,
    /// `None` if the PG is replicated, or not in the view yet.
    scheme: Option<Arc<Scheme>>,
    gathers: Gathers,
    member_reads: MemberReads,
    /// When the PG last needed its leases.
    read_at: Tick,
    /// When a stretched PG renews its leases without a read.
    keep_leases_at: Option<Tick>,
    /// The epoch without a primary, and when this member next offers its copy in it.
    offer_at: Option<(Epoch, Tick)>,
    /// R26: the epoch of the last offer. Writes and joins of older epochs are refused.
    offered_in: Epoch,
}

impl Pg {
    pub(crate) fn new(id: PgId, config: PgConfig, in_doubt: bool) -> Pg {
        Pg {
            id,
            config,
            role: Role::Follower,
            preparing: FlatMap::new(),
            attempts: 0,
            wanted: Epoch(0),
            withheld: None,
            joining: None,
            in_doubt,
            outdated: Default::default(),
            repairs: Repairs::default(),
            scheme: None,
            gathers: Gathers::default(),
            member_reads: MemberReads::default(),
            read_at: Tick(0),
            keep_leases_at: None,
            offer_at: None,
            offered_in: Epoch(0),
        }
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.config.epoch
    }

    #[inline]
    pub(crate) fn is_member(&self, osd: OsdId) -> bool {
        self.config.is_member(osd)
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_doubt
    }

    /// Handles a loss that cannot be distinguished from unwritten blocks. Another member must lead, and this one must
    /// be rebuilt.
    fn enter_doubt(&mut self, env: &mut Env) {
        if !std::mem::replace(&mut self.in_doubt, true) {
            env.warn(format!(
                "{}: part of its index is lost on this disk; leaving in_sync for a full rebuild",
                self.id
            ));
        }
        env.damaged = true;
        self.leave_in_doubt(env);
    }

    /// R4: a member in doubt leaves `in_sync`, unless too few members would remain.
    fn leave_in_doubt(&mut self, env: &mut Env) {
        if self.in_doubt && self.config.in_sync.len() > self.in_sync_min() && self.config.is_in_sync(env.me()) {
            let is_primary = !matches!(self.role, Role::Follower);
            let change = if is_primary { PgChange::Resign } else { PgChange::Remove(env.me()) };
            env.request_change(self.id, self.config.epoch, change);
        }
    }

    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.role, Role::Active(_))
    }

    /// Why a reply to the active primary of `epoch` must be dropped, or `None` if this is that primary.
    #[inline]
    pub(crate) fn why_not_serving(&self, epoch: Epoch) -> Option<DropReason> {
        (epoch != self.config.epoch || !self.is_active()).then(|| self.why_dropped(epoch))
    }

    /// Classifies a message of `epoch` that the current role does not expect.
    fn why_dropped(&self, epoch: Epoch) -> DropReason {
        if epoch == self.config.epoch { DropReason::OtherRole } else { DropReason::OtherEpoch }
    }

    /// The size of the overlay, if the PG is erasure-coded and this OSD leads it.
    pub(crate) fn overlay_blocks(&self) -> Option<u64> {
        let Role::Active(primary) = &self.role else { return None };
        self.scheme.as_ref().map(|_| primary.destage.overlay_blocks())
    }

    pub(crate) fn has_lately_throttled(&self, now: Tick) -> bool {
        matches!(&self.role, Role::Active(primary) if primary.destage.has_lately_throttled(now))
    }

    pub(crate) fn is_destaging(&self) -> bool {
        matches!(&self.role, Role::Active(primary) if primary.destage.is_running())
    }

    pub(crate) fn is_destaged(&self) -> bool {
        !matches!(&self.role, Role::Active(primary) if !primary.destage.is_done())
    }

    /// Handles a new view, in which the configuration may be newer and other OSDs may have gone up or down.
    pub(crate) fn on_view(&mut self, env: &mut Env) {
        let Some(newer) = env.view.pgs.get(&self.id).cloned() else { return };
        let begins = newer.epoch > self.config.epoch || matches!(self.role, Role::Follower);
        if newer.epoch > self.config.epoch {
            self.give_leases_back(&newer, env);
            self.give_member_leases_back(&newer, env);
            self.leave_role(env);
            self.config = newer;
            if !self.config.is_member(env.me()) {
                env.credit.begin_epoch(self.id, self.config.epoch);
            }
        } else if newer.epoch < self.config.epoch {
            return;
        }
        self.take_coding(env);
        self.review_outdated(env);
        if begins && self.should_lead(env) {
            self.begin_activation(env);
        }
        match &self.role {
            Role::Follower => self.leave_in_doubt(env),
            Role::Activating(_) => self.drive_activation(env),
            Role::Active(_) => self.on_primary_view(env),
        }
    }

    /// Refuses waiting requests and releases the PG's write credit, before the OSD forgets the PG.
    pub(crate) fn on_pool_deleted(&mut self, env: &mut Env) {
        self.leave_role(env);
        env.credit.begin_epoch(self.id, Epoch::MAX);
    }

    /// Whether this process is to lead the PG (P1). A configuration that names an older boot does not count (R7).
    fn should_lead(&self, env: &Env) -> bool {
        self.config.primary == Some(env.me())
            && (self.config.primary_boot == env.config.boot || Bug::BootIdIgnored.is_planted())
            && promised(env, self.id) <= self.config.epoch
            && splitting::is_split_alike(env, self.id)
    }

    /// Becomes a follower, and replies `Retry` to all waiting requests (P2).
    fn leave_role(&mut self, env: &mut Env) {
        if let Role::Active(primary) = std::mem::replace(&mut self.role, Role::Follower) {
            primary.refuse_all(self.id, env);
        }
        self.gathers = Gathers::default();
        self.refuse_member_reads(env);
        let epoch = self.config.epoch;
        for read in self.repairs.take_waiting() {
            env.reply(read.conn, refusal(read.request.op, IoStatus::Retry, epoch));
        }
    }

    /// Adopts a newer configuration from another primary, which may arrive before the view that has it.
    fn yield_to(&mut self, config: &PgConfig, env: &mut Env) {
        if config.epoch > self.config.epoch {
            self.leave_role(env);
            self.config = config.clone();
        }
    }

    /// Resends requests on a new link to `osd`, because those on the previous link may be lost.
    pub(crate) fn on_link_ready(&mut self, osd: OsdId, env: &mut Env) {
        match &self.role {
            Role::Follower => self.resend_member_lease_request(osd, env),
            Role::Activating(_) => self.resend_activation(osd, env),
            Role::Active(_) => self.resend_to(osd, env),
        }
        self.gather_again_from(osd, env);
        self.repairs.on_link_lost(osd);
        self.drive_repairs(env);
    }

    pub(crate) fn on_link_lost(&mut self, osd: OsdId, env: &mut Env) {
        if matches!(self.role, Role::Active(_)) {
            self.lose_joiner(osd, env);
        }
        if !matches!(self.role, Role::Follower) && self.config.is_member(osd) {
            env.want_link(self.id, osd);
        }
        self.repairs.on_link_lost(osd);
    }

    pub(crate) fn on_timer(&mut self, env: &mut Env) {
        self.retry_withheld(env);
        self.keep_leases(env);
        match &self.role {
            Role::Follower => self.drive_member_reads(env),
            Role::Activating(_) => self.drive_activation(env),
            Role::Active(_) => self.on_primary_timer(env),
        }
        self.drive_gathers(env);
        self.drive_repairs(env);
        self.leave_in_doubt(env);
    }

    /// Handles a store operation that has become durable.
    pub(crate) fn on_stored(&mut self, pending: Pending, env: &mut Env) {
        match pending {
            Pending::OwnPrepare { epoch, chunk, version } => {
                let me = env.me();
                self.on_prepared_by(me, epoch, chunk, version, Outcome::Ok, env);
            }
            Pending::MemberPrepare { epoch, chunk, version, attempt, watch } => {
                self.reply_to_prepare(epoch, chunk, version, attempt, watch, env);
            }
            Pending::Reply { conn, message } => env.reply(conn, *message),
            Pending::Pushed(receipt) => {
                env.perf.on_push(env.now);
                env.pace.hold(*receipt, Need::of(&self.config, &env.view), env.now);
            }
            Pending::MemberPromise { conn, promise } => self.reply_to_promise(conn, *promise, env),
            Pending::OwnPromise { epoch } => self.on_own_promise(epoch, env),
            Pending::OwnDecision { epoch } => {
                let me = env.me();
                self.on_decided(me, epoch, Outcome::Ok, env);
            }
            Pending::OwnFloor { epoch, barrier } => {
                let me = env.me();
                self.on_floor_raised(me, epoch, barrier, Outcome::Ok, env);
            }
            Pending::JoinBegun { conn, epoch, join } => {
                self.in_doubt = false;
                self.forget_outdated();
                self.reply_to_join(conn, epoch, join, None, env);
            }
            Pending::Repaired { chunk, block } => self.on_repaired(chunk, block, env),
            Pending::Nothing
            | Pending::ClientRead { .. }
            | Pending::MemberRead
            | Pending::ReadModifyWrite { .. }
            | Pending::AdoptedData { .. }
            | Pending::Prefetch { .. }
            | Pending::PushStates { .. }
            | Pending::PushData { .. }
            | Pending::Check
            | Pending::BeforeMerge { .. }
            | Pending::Fetch { .. }
            | Pending::Shards { .. }
            | Pending::OwnShards { .. }
            | Pending::Census { .. }
            | Pending::Destage { .. }
            | Pending::ShardIndex
            | Pending::Digest(_) => {}
        }
    }

    /// Handles a completed read of the local store.
    pub(crate) fn on_read(&mut self, token: Token, pending: Pending, outcome: ReadOutcome, env: &mut Env) {
        if self.scheme.is_none() {
            self.on_whole_read(token, pending, outcome, env);
        } else if let Some((pending, outcome)) = self.complete_read(token, pending, outcome, env) {
            self.on_whole_read(token, pending, outcome, env);
        }
    }

    /// Handles a read that includes any data it needed from other members.
    fn on_whole_read(&mut self, token: Token, pending: Pending, outcome: ReadOutcome, env: &mut Env) {
        let Some(outcome) = self.look_below(token, &pending, outcome, env) else { return };
        match pending {
            Pending::ClientRead { epoch } => self.on_client_read(token, epoch, outcome, env),
            Pending::MemberRead => self.on_member_read(token, outcome, env),
            Pending::ReadModifyWrite { epoch, chunk, op } => {
                self.on_old_blocks_read(token, epoch, chunk, op, outcome, env)
            }
            Pending::AdoptedData { epoch, chunk, version } => self.on_adopted_data(epoch, chunk, version, outcome, env),
            Pending::Prefetch { epoch, member, join } => {
                self.on_prefetch_read(token, epoch, member, join, outcome, env)
            }
            Pending::PushStates { epoch, member, join } => {
                self.on_push_states(token, epoch, member, join, outcome, env)
            }
            Pending::PushData { epoch, member, join } => self.on_push_data(token, epoch, member, join, outcome, env),
            Pending::Check | Pending::ShardIndex => {
                if !outcome.bad.is_empty() {
                    self.repair_for(repair::Waiting::Nobody, &outcome, env);
                }
            }
            Pending::BeforeMerge { epoch } => self.on_verified(epoch, &outcome, env),
            Pending::Fetch { conn, request } => self.reply_to_fetch(conn, request, outcome, env),
            Pending::Digest(digest) => self.on_digest_read(&digest, outcome, env),
            Pending::Shards { conn, request } => self.on_shards_read(conn, request, outcome, env),
            Pending::OwnShards { gather, .. } => self.on_own_shards_read(gather, outcome, env),
            Pending::Census { epoch } => self.on_counted(epoch, &outcome, env),
            Pending::Destage { epoch } => self.on_destage_read(token, epoch, outcome, env),
            _ => unreachable!("only reads end here"),
        }
    }
}

/// R3: the highest epoch that this OSD has promised for a PG.
pub(crate) fn promised(env: &Env, pg: PgId) -> Epoch {
    env.store.pg(pg).map_or(Epoch(0), |state| state.promised)
}

/// Whether each block of a payload matches its CRC.
pub(crate) fn payload_matches(payload: &[u8], crcs: &[Crc]) -> bool {
    let block = ashlar_types::BLOCK_BYTES as usize;
    payload.len() == crcs.len() * block
        && payload.chunks_exact(block).zip(crcs).all(|(bytes, crc)| Crc::of(bytes) == *crc)
}
