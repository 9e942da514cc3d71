//! What every placement group of an OSD shares: the store, the network, the view, leases, credit, time.

use crate::bug::Bug;
use crate::credit::CreditLedger;
use crate::erasure::Codec;
use crate::lease::Grants;
use crate::net::Net;
use crate::osd::OsdConfig;
use crate::pace::{Need, Pace};
use crate::passes::Passes;
use crate::peers::Peers;
use crate::perf::Perf;
use crate::pg::{BEFORE_ALL, MergeWindow, Pending, RelayedWaits, UnsentCommits};
use crate::progress::Tracker;
use crate::renewals::Renewals;
use crate::staged::StagedCopies;
use crate::store::api::{ReadKind, StoreOp, Token};
use crate::store::{ScrubScope, Store};
use crate::turns::Turns;
use crate::{Action, ConnId};
use ashlar_types::control::{ControlRequest, PgChange};
use ashlar_types::dropped::Dropped;
use ashlar_types::erasure::{Code, OVERLAY_PART};
use ashlar_types::view::{ClusterView, Fences, PgConfig, RESERVED_HEADROOM_BLOCKS, reserved_blocks};
use ashlar_types::{BlockRange, ChunkId, Duration, Epoch, FlatMap, OsdId, PgId, Tick};
use ashlar_wire::{IoKind, IoRequest, LeaseRequest, Message};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// How long the OSD counts as busy after a small client request.
const BUSY_PERIOD: Duration = Duration::from_millis(200);

/// How long an unanswered request to the metadata service waits before it is sent again.
pub(crate) const CONTROL_RETRY: Duration = Duration::from_millis(300);

/// Batches of chunks that one OSD merges as the primary of their PGs at a time.
const MERGES_MAX: usize = 4;

/// Rounds of destage that one OSD leads at a time; each holds up to 3 MiB.
const DESTAGES_MAX: usize = 8;
/// The lowest limit on a PG's overlay, in blocks, however small the disk is.
const OVERLAY_BLOCKS_MIN: u64 = 16;

/// PGs that one OSD scrubs as their primary at a time.
const SCRUBS_MAX: usize = 1;
/// The most chunks that one OSD reads at a time for deep scrubs, its own and those of other OSDs. Each takes up to 4
/// MiB. Index-only digests have a separate limit of the same size: writes may be held for them, so they must not wait
/// for deep ones.
const DIGESTS_MAX: usize = 4;
const DIGESTS_WAITING_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Env {
    pub now: Tick,
    pub config: OsdConfig,
    pub store: Store,
    pub mounted: bool,
    /// The log was damaged, so this OSD cannot report which writes it had (R4).
    pub damaged: bool,
    pub view: ClusterView,
    pub net: Net,
    pub grants: Grants,
    /// OSDs at which a member's lease request has timed out, and that have granted no lease since.
    pub unresponsive_grantors: BTreeSet<OsdId>,
    pub credit: CreditLedger,
    /// Another OSD has granted less than was requested, so stretched PGs hold no spare credit until then.
    pub peer_full_until: Tick,
    pub space_wait: crate::space_wait::SpaceWait,
    pub actions: Vec<Action>,
    pub repaired_blocks: u64,
    pub lost_blocks: u64,
    pub recoded_rows: u64,
    pub outdated_copies: u64,
    pub dropped: Dropped,
    /// When the last client request arrived.
    pub client_at: Tick,
    /// When the last latency-sensitive request arrived: a small one, other than a fill, that a large write would delay.
    small_at: Option<Tick>,
    pub digests: Digests,
    pub perf: Perf,
    tokens: FlatMap<Token, (PgId, Pending)>,
    last_token: u64,
    last_control: u64,
    requested: BTreeMap<PgId, RequestedChanges>,
    timers: BTreeSet<(Tick, PgId)>,
    pub passes: Passes,
    pub relayed_waits: RelayedWaits,
    pub renewals: Renewals,
    pub unsent_commits: UnsentCommits,
    merges: usize,
    merge_waiters: BTreeSet<PgId>,
    pub merge_window: MergeWindow,
    pub pace: Pace,
    pub peers: Peers,
    pub staged: StagedCopies,
    pub progress: Tracker,
    scrubs: usize,
    scrub_waiters: BTreeSet<PgId>,
    pub codecs: BTreeMap<Code, Arc<Codec>>,
    pub destage_turns: Turns,
    /// The limit on the overlay of each erasure-coded PG that this OSD leads.
    pub overlay_blocks_max: u64,
    /// The reservation last passed to the store, or `None` if the reserved volumes have changed since.
    pub reserved_blocks: Option<u64>,
    /// The floor digests of each primary whose promise has not been answered yet.
    pub primary_digests: BTreeMap<PgId, (Epoch, BTreeMap<u8, u64>)>,
    /// When the next join may send its floors.
    pub next_join_at: Tick,
    /// R27: the lease that each unanswered request for a confirmation would give.
    pub confirmations: BTreeMap<u64, (PgId, Epoch, Tick)>,
}

/// A read of a chunk's digest for a scrub, either for this OSD as primary or for the OSD on `conn`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DigestRead {
    pub pg: PgId,
    pub conn: Option<ConnId>,
    pub epoch: Epoch,
    pub round: u64,
    pub chunk: ChunkId,
    pub deep: bool,
    pub next: Option<ChunkId>,
    /// The store's own pages that a deep scrub has repaired before this read.
    pub repaired_pages: u16,
}

impl DigestRead {
    /// Whether both answer the same request. The next chunk may have changed between a request and its repetition.
    pub(crate) fn is_same(&self, other: &DigestRead) -> bool {
        DigestRead { next: other.next, repaired_pages: other.repaired_pages, ..self.clone() } == *other
    }
}

#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// Numbers the requests of all scrubs of this process.
    pub last_request: u64,
    reading: Vec<DigestRead>,
    waiting: VecDeque<DigestRead>,
}

/// When each configuration change was last requested in a PG's epoch.
#[derive(Debug, Default)]
struct RequestedChanges {
    epoch: Epoch,
    at: BTreeMap<PgChange, Tick>,
}

/// The earliest of some optional times.
#[inline]
pub(crate) fn earliest<const N: usize>(times: [Option<Tick>; N]) -> Option<Tick> {
    const NEVER: Tick = Tick(u64::MAX);
    let first = times.iter().fold(NEVER, |first, at| first.min(at.unwrap_or(NEVER)));
    (first < NEVER).then_some(first)
}

impl Env {
    pub(crate) fn new(config: OsdConfig, now: Tick) -> Env {
        Env {
            now,
            store: Store::new(config.store.clone()),
            mounted: false,
            damaged: false,
            view: ClusterView::default(),
            net: Net::new(config.store.osd, config.boot, config.store.cluster),
            grants: Grants::new(now),
            unresponsive_grantors: BTreeSet::new(),
            credit: CreditLedger::default(),
            peer_full_until: Tick(0),
            space_wait: Default::default(),
            actions: Vec::new(),
            repaired_blocks: 0,
            lost_blocks: 0,
            recoded_rows: 0,
            outdated_copies: 0,
            dropped: Dropped::default(),
            client_at: Tick(0),
            small_at: None,
            digests: Digests::default(),
            perf: Perf::new(now),
            tokens: FlatMap::new(),
            last_token: 0,
            last_control: 0,
            primary_digests: BTreeMap::new(),
            next_join_at: Tick(0),
            confirmations: BTreeMap::new(),
            requested: BTreeMap::new(),
            timers: BTreeSet::new(),
            passes: Passes::default(),
            relayed_waits: RelayedWaits::default(),
            renewals: Renewals::default(),
            unsent_commits: UnsentCommits::default(),
            merges: 0,
            merge_waiters: BTreeSet::new(),
            merge_window: MergeWindow::default(),
            pace: Pace::default(),
            peers: Peers::default(),
            staged: StagedCopies::default(),
            progress: Tracker::default(),
            scrubs: 0,
            scrub_waiters: BTreeSet::new(),
            codecs: BTreeMap::new(),
            destage_turns: Turns::new(DESTAGES_MAX),
            overlay_blocks_max: OVERLAY_BLOCKS_MIN,
            reserved_blocks: None,
            config,
        }
    }

    /// Whether a write may use its volume's reserved space. The reservation covers the top layer, so a fill of a lower
    /// layer may not.
    pub(crate) fn is_reserved(&self, request: &IoRequest) -> bool {
        let top = self.view.reservations.as_ref().and_then(|reserved| reserved.volumes.get(&request.volume));
        top.is_some_and(|top| request.kind != IoKind::Fill || *top == request.chunk.layer)
    }

    /// The blocks available to volumes without a reservation.
    pub(crate) fn open_space(&self) -> u64 {
        let space = self.store.space();
        self.credit.within_host_limit(if Bug::ReservationGivenAway.is_planted() { space.free } else { space.open() })
    }

    /// Divides the OSD's overlay space evenly among its PGs. Placement assigns PGs in proportion to capacity, so a PG's
    /// share is about the same at all of its members.
    pub(crate) fn refresh_overlay_bound(&mut self) {
        let me = self.me();
        let pgs = self.view.codings.values().filter(|coding| coding.positions.contains_key(&me)).count() as u64;
        self.overlay_blocks_max = (self.store.space().total / OVERLAY_PART / pgs.max(1)).max(OVERLAY_BLOCKS_MIN);
    }

    /// Reserves the space that the view requires for the PGs of which this OSD is a member.
    pub(crate) fn refresh_reservations(&mut self) {
        let Some(reserved) = &self.view.reservations else { return };
        let me = self.me();
        let is_here = |pg: &PgId| self.view.pgs.get(pg).is_some_and(|config| config.is_member(me));
        // One overlay is for the reserved volumes, and one for what destaging other volumes may take from a full disk.
        let overlay = 2 * self.overlay_blocks_max;
        let of = |(pg, chunks): (&PgId, &u64)| reserved_blocks(*chunks, self.view.code_of(pg.pool), overlay);
        let blocks: u64 = reserved.chunks.iter().filter(|(pg, _)| is_here(pg)).map(of).sum();
        // The rest takes time for each volume, and most views change none.
        if self.reserved_blocks.replace(blocks) == Some(blocks) {
            return;
        }
        let layers = reserved.volumes.values().copied().collect();
        let headroom = if blocks > 0 { RESERVED_HEADROOM_BLOCKS } else { 0 };
        self.store.set_reserved(blocks + headroom, layers);
    }

    /// Passes on to the store which layers have their blocks zeroed when they are freed.
    pub(crate) fn refresh_wiped_layers(&mut self) {
        if let Some(layers) = &self.view.wipe_freed {
            self.store.set_wiped_layers(layers);
            let (me, is_on) = (self.config.store.osd, layers.sweep > 0);
            let is_in_sync = |pg: &PgId| self.view.pgs.get(pg).is_some_and(|config| config.in_sync.contains(&me));
            self.store.set_stale_pgs(|pg| is_on && !is_in_sync(pg));
        }
    }

    pub(crate) fn me(&self) -> OsdId {
        self.config.store.osd
    }

    /// Returns a token that is unique in this process.
    pub(crate) fn new_token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }

    pub(crate) fn last_token(&self) -> Token {
        Token(self.last_token)
    }

    /// The operations in the store whose tokens are not newer than `last`.
    pub(crate) fn pending_up_to(&self, last: Token) -> impl Iterator<Item = &(PgId, Pending)> {
        self.tokens.iter().take_while(move |(token, _)| **token <= last).map(|(_, pending)| pending)
    }

    pub(crate) fn is_pending(&self, test: impl Fn(&Pending) -> bool) -> bool {
        self.tokens.any(|(_, pending)| test(pending))
    }

    #[inline]
    fn token(&mut self, pg: PgId, pending: Pending) -> Token {
        let token = self.new_token();
        self.tokens.insert(token, (pg, pending));
        token
    }

    #[inline]
    pub(crate) fn take_pending(&mut self, token: Token) -> Option<(PgId, Pending)> {
        self.tokens.remove(&token)
    }

    /// Submits a change; `pending` comes back to the PG when it is durable.
    #[inline]
    pub(crate) fn store(&mut self, pg: PgId, op: StoreOp, pending: Pending) {
        let token = self.token(pg, pending);
        self.store.submit(token, op);
    }

    pub(crate) fn forget_damage(&mut self) {
        let token = self.token(PgId::default(), Pending::Nothing);
        self.store.submit(token, StoreOp::ForgetDamage);
    }

    pub(crate) fn read(
        &mut self,
        pg: PgId,
        chunk: ChunkId,
        range: BlockRange,
        kind: ReadKind,
        pending: Pending,
    ) -> Token {
        let class = pending.io_class(self.store.is_seeking());
        let token = self.token(pg, pending);
        self.store.read_as(class, token, pg, chunk, range, kind);
        token
    }

    /// Continues a read in another chunk, under the same token.
    pub(crate) fn read_on(
        &mut self,
        token: Token,
        pg: PgId,
        chunk: ChunkId,
        range: BlockRange,
        kind: ReadKind,
        pending: Pending,
    ) {
        let class = pending.io_class(self.store.is_seeking());
        let older = self.tokens.insert(token, (pg, pending));
        assert!(older.is_none(), "a read goes on when its last part has ended");
        self.store.read_as(class, token, pg, chunk, range, kind);
    }

    /// Reads several runs of a chunk. `token` must be new, or belong to a completed read.
    pub(crate) fn read_runs(&mut self, token: Token, pg: PgId, chunk: ChunkId, runs: &[BlockRange], pending: Pending) {
        let class = pending.io_class(self.store.is_seeking());
        let older = self.tokens.insert(token, (pg, pending));
        assert!(older.is_none(), "a token is of one read at a time");
        self.store.read_runs(class, token, pg, chunk, runs);
    }

    #[inline]
    pub(crate) fn reply(&mut self, conn: ConnId, message: Message) {
        self.net.reply(conn, message, &mut self.actions);
    }

    /// Sends a request to another OSD if the link is ready, and starts to connect otherwise.
    #[inline]
    pub(crate) fn send(&mut self, pg: PgId, osd: OsdId, message: Message) {
        self.want_link(pg, osd);
        self.net.send(osd, message, self.now, &mut self.actions);
    }

    pub(crate) fn want_link(&mut self, pg: PgId, osd: OsdId) {
        if let Some(at) = self.net.want(osd, self.now, &self.view, &mut self.actions) {
            self.wake(pg, at);
        }
    }

    /// Calls the PG's `on_timer` at this time or earlier.
    pub(crate) fn wake(&mut self, pg: PgId, at: Tick) {
        self.timers.insert((at, pg));
    }

    pub(crate) fn wake_in(&mut self, pg: PgId, span: Duration) {
        self.wake(pg, self.now + span);
    }

    /// Takes the PGs whose timers have expired.
    pub(crate) fn due(&mut self) -> Vec<PgId> {
        let mut due = self.unsent_commits.due(self.now).to_vec();
        while let Some((_, pg)) = self.timers.first().copied().filter(|(at, _)| *at <= self.now) {
            self.timers.pop_first();
            due.push(pg);
        }
        due.sort_unstable();
        due.dedup();
        due
    }

    pub(crate) fn next_timer(&self) -> Option<Tick> {
        earliest([self.timers.first().map(|(at, _)| *at), self.unsent_commits.deadline()])
    }

    /// Requests a new configuration. Further calls in the same epoch resend the request once per [`CONTROL_RETRY`].
    pub(crate) fn request_change(&mut self, pg: PgId, epoch: Epoch, change: PgChange) {
        let now = self.now;
        let requested = self.requested.entry(pg).or_default();
        if requested.epoch != epoch {
            *requested = RequestedChanges { epoch, at: BTreeMap::new() };
        }
        let at = requested.at.entry(change).or_insert(Tick(0));
        let is_due = *at == Tick(0) || *at + CONTROL_RETRY <= now;
        if is_due {
            *at = now.max(Tick(1));
        }
        // The same request always yields the same tick, so frequent calls do not multiply timers.
        let again = *at + CONTROL_RETRY;
        if is_due {
            let from = self.me();
            self.control(ControlRequest::PgChange { pg, epoch, from, change });
        }
        self.wake(pg, again);
    }

    pub(crate) fn on_client_request(&mut self, is_small: bool) {
        self.client_at = self.now;
        if is_small {
            self.small_at = Some(self.now);
        }
    }

    /// Whether clients have recently sent small requests to this OSD.
    pub(crate) fn is_busy(&self) -> bool {
        self.small_at.is_some_and(|at| self.now < at + BUSY_PERIOD)
    }

    /// Sends a request to the metadata service, and returns the number that the reply will carry.
    pub(crate) fn control(&mut self, request: ControlRequest) -> u64 {
        self.last_control += 1;
        self.actions.push(Action::Control(self.last_control, request));
        self.last_control
    }

    /// R5, the holder's side: requests of one poll to one OSD leave in one message.
    pub(crate) fn request_lease(&mut self, member: OsdId, pg: PgId, epoch: Epoch) {
        self.renewals.ask(member, pg, epoch);
    }

    pub(crate) fn send_lease_requests(&mut self) {
        let asked_at = self.now;
        for (member, pgs) in self.renewals.take_wanted() {
            let request = LeaseRequest { asked_at, pgs };
            self.net.send(member, Message::LeaseRequest(request), self.now, &mut self.actions);
        }
    }

    /// Takes a slot for one batch of merges. If none is free, the PG is woken when a batch ends.
    pub(crate) fn take_merge_slot(&mut self, pg: PgId) -> bool {
        if self.merges < MERGES_MAX {
            self.merges += 1;
            return true;
        }
        self.merge_waiters.insert(pg);
        false
    }

    pub(crate) fn release_merge_slot(&mut self) {
        assert!(self.merges > 0, "a merge ends once");
        self.merges -= 1;
        if let Some(pg) = self.merge_waiters.pop_first() {
            self.wake(pg, self.now);
        }
    }

    pub(crate) fn drop_fenced_sessions(&mut self, pg: PgId, fences: &Fences) {
        self.net.drop_fenced_sessions(pg.pool, fences);
    }

    /// Takes a slot for one push. If none is free, the PG is woken in its turn.
    pub(crate) fn take_push_slot(&mut self, config: &PgConfig) -> bool {
        self.pace.take(config.pg, Need::of(config, &self.view), &self.perf.slack, self.now)
    }

    pub(crate) fn release_push_slots(&mut self, count: usize) {
        self.pace.release(count);
    }

    /// Resumes recovery as far as its throttle allows.
    pub(crate) fn resume_pushes(&mut self) {
        while let Some(receipt) = self.pace.next_receipt(&self.perf.slack, self.now) {
            self.reply(receipt.conn, receipt.message);
        }
        if let Some(pg) = self.pace.next_waiter(&self.perf.slack, self.now) {
            self.wake(pg, self.now);
        }
    }

    /// Takes a slot for one scrub. If none is free, the PG is woken when a scrub ends.
    pub(crate) fn take_scrub_slot(&mut self, pg: PgId) -> bool {
        if self.scrubs < SCRUBS_MAX {
            self.scrubs += 1;
            return true;
        }
        self.scrub_waiters.insert(pg);
        false
    }

    pub(crate) fn release_scrub_slot(&mut self) {
        assert!(self.scrubs > 0, "a scrub ends once");
        self.scrubs -= 1;
        // Wake all waiters, because the first may no longer need the slot.
        for pg in std::mem::take(&mut self.scrub_waiters) {
            self.wake(pg, self.now);
        }
    }

    /// Starts or queues the read of a chunk's digest. A duplicate request shares the first one's read. If the queue is
    /// full, the request is dropped, and its sender repeats it.
    pub(crate) fn read_digest(&mut self, digest: DigestRead) {
        if self.digests.reading.iter().chain(&self.digests.waiting).any(|other| other.is_same(&digest)) {
            return;
        }
        if self.digests.reading.iter().filter(|other| other.deep == digest.deep).count() < DIGESTS_MAX {
            self.start_digest(digest);
        } else if self.digests.waiting.len() < DIGESTS_WAITING_MAX {
            self.digests.waiting.push_back(digest);
        }
    }

    fn start_digest(&mut self, digest: DigestRead) {
        self.digests.reading.push(digest.clone());
        if !digest.deep {
            return self.read_chunk_for(digest);
        }
        let scope = if digest.chunk == BEFORE_ALL { ScrubScope::Root } else { ScrubScope::Chunk(digest.chunk) };
        let pg = digest.pg;
        let token = self.token(pg, Pending::Digest(digest));
        self.store.scrub(token, pg, scope);
    }

    pub(crate) fn on_pages_scrubbed(&mut self, token: Token, repaired_pages: u16) {
        self.repaired_blocks += u64::from(repaired_pages);
        if let Some((_, Pending::Digest(digest))) = self.take_pending(token) {
            self.read_chunk_for(DigestRead { repaired_pages, ..digest });
        }
    }

    fn read_chunk_for(&mut self, digest: DigestRead) {
        let DigestRead { pg, chunk, deep, .. } = digest;
        let kind = if deep { ReadKind::Verify } else { ReadKind::States };
        // The primary's audit reads only the rows in use, which need no index page if they were written recently.
        // Nor do its reads check the allocator.
        if deep && self.view.codings.contains_key(&pg) {
            self.read(pg, chunk.shards(), BlockRange::WHOLE, ReadKind::States, Pending::ShardIndex);
        }
        self.read(pg, chunk, BlockRange::WHOLE, kind, Pending::Digest(digest));
    }

    pub(crate) fn digest_is_read(&mut self, done: &DigestRead) {
        let Digests { reading, waiting, .. } = &mut self.digests;
        reading.retain(|other| !other.is_same(done));
        if let Some(next) = waiting.iter().position(|next| next.deep == done.deep).and_then(|nth| waiting.remove(nth)) {
            self.start_digest(next);
        }
    }

    pub(crate) fn warn(&mut self, text: String) {
        self.actions.push(Action::Warn(text));
    }
}
