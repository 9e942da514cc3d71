//! The OSD as one state machine, which routes events to the store, the placement groups and the network. Only the
//! daemon and the simulator drive it: they call `step` for each event, and `poll` once after each batch of events.
//!
//! O1: nothing is served before the store is mounted, and nothing is done after it has failed.

mod clients;
mod forwarding;
mod host_space;
mod idle;
mod other_osds;
mod relay;
mod views;

use crate::env::{Env, earliest};
use crate::housekeeping::Housekeeping;
use crate::keys::KeyFetch;
use crate::leaving::Leaving;
use crate::net::Peer;
use crate::perf::Perf;
use crate::pg::{Form, Pending, Pg};
use crate::rewriting::Rewriting;
use crate::shares::Shares;
use crate::splitting::Splitting;
use crate::store::Store;
use crate::store::api::{StoreConfig, StoreEvent};
use crate::wiping::Wiping;
use crate::wiping_freed::WipingFreed;
use crate::{Action, ConnId, Event};
use ashlar_types::control::{CacheStats, ControlReply, ControlRequest, CopyOffer, Fragmentation, OsdUsage};
use ashlar_types::{BLOCK_BYTES, BootId, Duration, Epoch, FlatMap, LayerId, PgId, Revision, Tick};
use ashlar_wire::{IoRequest, LayersRequest, Message, OverRequest, SignedHello, SignedStack};
use forwarding::Forwarding;
use idle::IdleWatch;
use relay::Relaying;
use views::Views;

const ROUNDS_MAX: usize = 16;

/// The most layers that one heartbeat reports.
const REPORTED_LAYERS_MAX: usize = 2048;

/// The disk's usage, in total and by layer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceUpdate {
    /// The view whose reservations the figures include.
    pub view: Revision,
    pub usage: OsdUsage,
    pub fragmentation: Fragmentation,
    /// `None` without a cache device.
    pub cache: Option<CacheStats>,
    /// The block counts of the layers that have changed. A removed layer has 0.
    pub layers: Vec<(LayerId, u64)>,
}

/// The default of [`OsdConfig::destage_after`].
pub const DESTAGE_AFTER: Duration = Duration::from_millis(3000);
/// The default of [`OsdConfig::lost_after`].
pub const LOST_AFTER: Duration = Duration::from_millis(20_000);

#[derive(Clone, Debug)]
pub struct OsdConfig {
    pub store: StoreConfig,
    /// Drawn at random by the shell at each start.
    pub boot: BootId,
    /// Seconds since 1970 at tick 0, for reports that people read.
    pub unix_at_tick_0: u64,
    /// An erasure-coded chunk is destaged after this long without a write.
    pub destage_after: Duration,
    /// A member joins without a block that has been unreadable everywhere for this long.
    pub lost_after: Duration,
    /// Requests of clients that are served at a time while volumes with shares compete; at least 1.
    pub share_depth: usize,
    /// How many chunks or floors of a PG a join, a census or its barriers visit in one turn; at least 1.
    pub scan_page: usize,
}

impl OsdConfig {
    pub const SHARE_DEPTH_DEFAULT: usize = 16;
    pub const SCAN_PAGE_DEFAULT: usize = 1024;
}

#[derive(Debug)]
pub struct Osd {
    env: Env,
    pgs: FlatMap<PgId, Pg>,
    housekeeping: Housekeeping,
    rewriting: Rewriting,
    key_fetch: KeyFetch,
    views: Views,
    idle: IdleWatch,
    relaying: Relaying,
    forwarding: Forwarding,
    has_failed: bool,
    store_events: Vec<StoreEvent>,
    wiping: Wiping,
    wiping_freed: WipingFreed,
    leaving: Leaving,
    splitting: Splitting,
    shares: Shares<(ConnId, IoRequest, Form)>,
    /// When the next copy of a PG without a primary is offered.
    offer_at: Option<Tick>,
}

impl Osd {
    /// `now` is the start of the process. The wait for leases after a restart (R5) counts from then.
    pub fn new(config: OsdConfig, now: Tick) -> Osd {
        Osd {
            shares: Shares::new(config.share_depth),
            env: Env::new(config, now),
            pgs: FlatMap::new(),
            housekeeping: Housekeeping::default(),
            rewriting: Rewriting::default(),
            key_fetch: KeyFetch::default(),
            views: Views::default(),
            idle: IdleWatch::default(),
            relaying: Relaying::default(),
            forwarding: Forwarding::default(),
            has_failed: false,
            store_events: Vec::new(),
            wiping: Wiping::default(),
            wiping_freed: WipingFreed::default(),
            leaving: Leaving::default(),
            splitting: Splitting::default(),
            offer_at: None,
        }
    }

    /// Handles one event. This and [`Osd::poll`] are the only entry points.
    pub fn step(&mut self, now: Tick, event: Event, actions: &mut Vec<Action>) {
        if self.has_failed {
            return;
        }
        self.env.now = self.env.now.max(now);
        self.env.store.set_time(self.env.now);
        if matches!(event, Event::Received(..) | Event::LinkReceived(..)) {
            self.env.perf.on_message(self.env.now);
        }
        match event {
            Event::Start => {}
            Event::Disk(io, result) => self.env.store.on_disk(io, result),
            Event::Received(conn, message) => self.on_received(conn, message),
            Event::Closed(conn) => self.env.net.on_closed(conn),
            Event::LinkUp(osd) => self.env.net.on_link_up(osd, self.env.now, &mut self.env.actions),
            Event::LinkDown(osd) => self.on_link_down(osd),
            Event::LinkReceived(osd, message) => self.on_reply(osd, message),
            Event::View(view) => self.on_view(view),
            Event::ControlResult(_, Ok(ControlReply::LayerKeys(keys))) => self.splitting.on_keys(keys, self.env.now),
            Event::ControlResult(_, Ok(ControlReply::IdleProbe(probe))) => self.on_idle_probe(*probe),
            Event::ControlResult(number, Ok(ControlReply::ScrubCursor(pg, cursor))) => {
                if let Some(pg) = self.pgs.get_mut(&pg) {
                    pg.on_scrub_cursor(number, cursor.as_deref(), &mut self.env);
                }
            }
            Event::ControlResult(number, Ok(ControlReply::Done { .. })) => {
                if let Some((pg, epoch, until)) = self.env.confirmations.remove(&number)
                    && let Some(pg) = self.pgs.get_mut(&pg)
                {
                    pg.on_confirmed(epoch, until, &mut self.env);
                }
            }
            // A refused request had an older epoch, as the next view shows. A PG repeats a lost request.
            Event::ControlResult(number, result) => self.key_fetch.on_answer(number, &result, &mut self.env),
            Event::Timer => {}
            Event::Beat => self.report_idle_layers(),
        }
        self.handle_store_events();
        self.note_replies();
        actions.append(&mut self.env.actions);
    }

    /// Ends a batch of events: starts disk operations, sends commits, requests leases and sets the next wake-up.
    pub fn poll(&mut self, now: Tick, actions: &mut Vec<Action>) {
        if self.has_failed {
            return;
        }
        self.env.now = self.env.now.max(now);
        self.env.store.set_time(self.env.now);
        // The look comes first, because it tells how late this OSD is (N7 in net.rs).
        let has_unfit_peers = self.env.look_at_peers();
        for osd in self.env.net.silent(now) {
            self.env.warn(format!("{osd} is not responding; reconnecting"));
            self.env.net.require_test(osd);
            self.on_link_down(osd);
        }
        if has_unfit_peers {
            self.pgs.values_mut().for_each(|pg| pg.leave_unfit_members(&mut self.env));
        }
        self.env.watch_progress();
        self.env.resume_pushes();
        if self.env.next_timer().is_some_and(|at| at <= self.env.now) {
            for pg in self.env.due() {
                if let Some(pg) = self.pgs.get_mut(&pg) {
                    pg.on_timer(&mut self.env);
                }
            }
        }
        self.housekeeping.act(self.env.now, &mut self.env.store);
        self.rewriting.act(&mut self.env);
        self.key_fetch.act(&mut self.env);
        self.wiping.act(&mut self.env);
        self.wiping_freed.act(&mut self.env, self.wiping.is_held_up());
        if self.splitting.next().is_some_and(|at| at <= self.env.now) {
            self.split_pgs();
        }
        self.leave_pgs();
        if self.relaying.next_at.is_some_and(|at| at <= self.env.now) {
            self.relay_barriers();
        }
        if self.forwarding.next_at.is_some_and(|at| at <= self.env.now) {
            self.check_forwarding();
        }
        if self.offer_at.is_some_and(|at| at <= self.env.now) {
            self.offer_copies();
        }
        if self.shares.has_waiting() {
            self.serve_by_shares();
        }
        // Handling the store's events can submit more work to it. Repeat until it has none, which usually takes two
        // rounds.
        for _ in 0..ROUNDS_MAX {
            self.handle_store_events();
            self.forget_damage();
            self.renew_leases();
            self.send_commits();
            if !self.env.passes.is_empty() {
                self.report_passes();
            }
            self.env.store.poll(&mut self.env.actions);
            if !self.handle_store_events() {
                break;
            }
        }
        self.env.net.clear_touched();
        self.note_replies();
        actions.append(&mut self.env.actions);
        if let Some(at) = self.next_wake() {
            actions.push(Action::WakeAt(at));
        }
    }

    #[cold]
    fn report_passes(&mut self) {
        let is_raising = || self.pgs.values().any(Pg::is_raising_a_floor);
        if let Some(report) = self.env.passes.take(self.env.now, &self.env.view, is_raising) {
            self.env.control(ControlRequest::Passed(Box::new(report)));
        }
    }

    /// R26. One request names all PGs, because an election may repeat the barriers of their whole pool.
    #[cold]
    fn offer_copies(&mut self) {
        let copies: Vec<_> = self.pgs.values_mut().filter_map(|pg| pg.take_offer(&self.env)).collect();
        if !copies.is_empty() {
            let offer = CopyOffer::new(self.env.me(), self.env.config.boot, copies);
            self.env.control(ControlRequest::CopyOffer(Box::new(offer)));
        }
        self.plan_offers();
    }

    fn plan_offers(&mut self) {
        self.offer_at = self.pgs.values_mut().filter_map(|pg| pg.plan_offer(&self.env)).min();
    }

    fn next_wake(&mut self) -> Option<Tick> {
        let (env, now) = (&self.env, self.env.now);
        earliest([
            env.next_timer(),
            env.passes.due_at(),
            env.pace.next(&env.perf.slack, now).map(|at| at.max(now)),
            env.next_look_at_peers(),
            env.store.wake_at(),
            self.housekeeping.next(now, &env.store),
            self.rewriting.next(now, &env.store),
            self.wiping.next(now),
            self.wiping_freed.next(env),
            self.leaving.next(now),
            self.splitting.next(),
            self.relaying.next_at,
            self.forwarding.next_at,
            self.offer_at,
            self.shares.next(now),
        ])
    }

    fn renew_leases(&mut self) {
        if !self.env.renewals.has_wanted() {
            return;
        }
        for (pg, lessor) in self.env.renewals.call_company(self.env.now) {
            if let Some(pg) = self.pgs.get_mut(&pg) {
                pg.renew_lease_in_company(lessor, &mut self.env);
            }
        }
        self.env.send_lease_requests();
    }

    /// Sends the commits that can be piggybacked on this turn's messages, and those that are due.
    fn send_commits(&mut self) {
        if !self.env.net.is_any_touched() && self.env.unsent_commits.due(self.env.now).is_empty() {
            return;
        }
        for pg in self.env.unsent_commits.take() {
            if let Some(pg) = self.pgs.get_mut(&pg) {
                pg.send_listed_commits(&mut self.env);
            }
        }
    }

    /// Handles the store's events, and returns whether there were any.
    fn handle_store_events(&mut self) -> bool {
        let mut had_any = false;
        loop {
            self.env.store.take_events(&mut self.store_events);
            if self.store_events.is_empty() {
                return had_any;
            }
            let mut events = std::mem::take(&mut self.store_events);
            had_any = true;
            for event in events.drain(..) {
                self.on_store_event(event);
            }
            self.store_events = events;
        }
    }

    fn on_store_event(&mut self, event: StoreEvent) {
        match event {
            StoreEvent::Mounted(report) => {
                for finding in &report.findings {
                    self.env.warn(finding.clone());
                }
                self.env.mounted = true;
                self.env.damaged = report.damaged;
                let evidence = Box::new(self.take_evidence());
                self.env.actions.push(Action::Mounted { damaged: report.damaged, evidence });
                self.admit_early_view();
            }
            StoreEvent::Stored(token) => {
                if let Some((pg, pending)) = self.env.take_pending(token)
                    && let Some(pg) = self.pgs.get_mut(&pg)
                {
                    pg.on_stored(pending, &mut self.env);
                } else {
                    self.views.on_stored(token);
                }
            }
            StoreEvent::Read(token, outcome) => {
                let Some((pg, pending)) = self.env.take_pending(token) else { return };
                if let Some(pg) = self.pgs.get_mut(&pg) {
                    pg.on_read(token, pending, outcome, &mut self.env);
                } else if let Pending::Digest(digest) = pending {
                    self.env.digest_is_read(&digest);
                }
            }
            StoreEvent::MergeRefused(token, why) => {
                if let Some((pg, pending)) = self.env.take_pending(token)
                    && let Some(pg) = self.pgs.get_mut(&pg)
                {
                    pg.on_merge_refused(&pending, why, &mut self.env);
                }
            }
            StoreEvent::Scrubbed { token, repaired_pages } => self.env.on_pages_scrubbed(token, repaired_pages),
            StoreEvent::DamagedPage(text) => self.env.warn(text),
            StoreEvent::Wiped(report) => {
                self.wiping_freed.on_wiped(report.unverified);
                self.wiping.on_wiped(report, &mut self.env);
            }
            StoreEvent::Failed(error) => {
                self.has_failed = true;
                self.env.actions.push(Action::Fail(error.to_string()));
            }
        }
    }

    /// Creates the PGs that the view assigns to this OSD, and notifies every PG of the new view.
    fn refresh_pgs(&mut self) {
        self.env.refresh_overlay_bound();
        self.env.refresh_reservations();
        self.env.refresh_wiped_layers();
        self.env.pace.configure(&self.env.view, self.env.config.store.capacity, self.env.store.is_seeking());
        let me = self.env.me();
        for (id, config) in &self.env.view.pgs {
            if config.is_member(me) && !self.pgs.contains_key(id) {
                self.pgs.insert(*id, Pg::new(*id, config.clone(), self.env.damaged));
            }
        }
        self.pgs.retain(|id, pg| {
            let is_deleted = self.env.view.is_deleted(id.pool);
            if is_deleted {
                pg.on_pool_deleted(&mut self.env);
            }
            !is_deleted
        });
        for pg in self.pgs.values_mut() {
            pg.on_view(&mut self.env);
        }
        self.plan_offers();
        self.leaving.look(&self.env);
        self.splitting.look(self.pgs.values().filter(|pg| pg.is_member(me)).map(|pg| pg.id), &self.env);
        for (conn, promise) in self.splitting.take_deferred() {
            self.on_promise(conn, promise);
        }
    }

    fn split_pgs(&mut self) {
        let done = self.splitting.act(&mut self.env);
        for split in &done {
            let Some(mut parent) = self.pgs.remove(&split.parent) else { continue };
            assert!(!parent.is_active(), "{} is not served while it splits", parent.id);
            if let Some(child) = self.pgs.get_mut(&split.child) {
                parent.hand_repairs_to(child, &mut self.env);
            }
            self.pgs.insert(split.parent, parent);
        }
        if !done.is_empty() {
            self.refresh_pgs();
        }
    }

    /// Forgets a PG that this OSD has left once its last chunk is dropped. Its promise stays in the store.
    fn leave_pgs(&mut self) {
        for pg in self.leaving.act(&mut self.env) {
            let is_member = |config: &ashlar_types::view::PgConfig| config.is_member(self.env.me());
            if !self.env.view.pgs.get(&pg).is_some_and(is_member) {
                self.pgs.remove(&pg);
            }
        }
    }

    fn on_received(&mut self, conn: ConnId, message: Message) {
        if self.shares.has_waiting() && matches!(message, Message::Stack(_) | Message::SignedStack(_)) {
            self.serve_before_stack(conn);
        }
        let (now, mounted, actions) = (self.env.now, self.env.mounted, &mut self.env.actions);
        match (self.env.net.peer(conn), message) {
            (_, Message::Hello(hello)) => self.env.net.on_hello(conn, hello, None, mounted, now, actions),
            (_, Message::SignedHello(SignedHello { hello, scope, signature })) => {
                self.env.net.on_hello(conn, hello, Some((scope, signature)), mounted, now, actions);
            }
            (Some(_), Message::Renew(signature)) => self.env.net.on_renew(conn, signature),
            (Some(_), Message::Probe(probe)) => self.env.reply(conn, Message::ProbeReply(probe)),
            (Some(Peer::Client(_)), Message::IoRequest(request)) => self.on_io_request(conn, request, Form::Plain),
            (Some(Peer::Client(_)), Message::OverRequest(OverRequest { request, base })) => {
                self.on_io_request(conn, request, Form::Over(base));
            }
            (Some(Peer::Client(_)), Message::LayersRequest(LayersRequest { request })) => {
                self.on_io_request(conn, request, Form::Layers);
            }
            (Some(Peer::Client(_)), Message::StagedWrite(staged)) => self.on_staged_write(conn, *staged),
            (Some(Peer::Client(_)), Message::SliceKey(key)) => self.env.net.on_slice_key(conn, key),
            (Some(Peer::Client(_)), Message::Stack(stack)) => self.env.net.on_stack(conn, &stack, None, now, actions),
            (Some(Peer::Client(_)), Message::SignedStack(SignedStack { stack, signature })) => {
                self.env.net.on_stack(conn, &stack, Some(signature), now, actions);
            }
            (Some(Peer::Osd { id, boot }), message) => {
                let from = (*id, *boot);
                if self.forwarding.next_at.is_some()
                    || matches!(message, Message::Forward(_) | Message::StagedPrepare(_))
                {
                    self.on_request_in_order(conn, from, message);
                } else {
                    self.on_peer_request(conn, from, message);
                }
            }
            // N1 in net.rs: no message is accepted before a hello, or on a connection that was replaced.
            (_, _) => self.env.actions.push(Action::Close(conn)),
        }
    }

    /// Clears the damage flag once every PG has been fully recovered (R4).
    fn forget_damage(&mut self) {
        let has_view = self.env.mounted && self.env.view.revision.0 > 0;
        if self.env.damaged && has_view && !self.pgs.any(Pg::is_in_doubt) {
            self.env.damaged = false;
            self.env.forget_damage();
        }
    }

    /// The disk's usage and counters, for heartbeats.
    pub fn usage(&self) -> OsdUsage {
        let (space, accounting) = (self.env.store.space(), self.env.store.accounting());
        let bytes = |blocks: u64| blocks * u64::from(BLOCK_BYTES);
        let overlays = self.pgs.values().filter_map(Pg::overlay_blocks);
        OsdUsage {
            overlay: bytes(overlays.clone().sum()),
            overlay_max: bytes(overlays.count() as u64 * self.env.overlay_blocks_max),
            overlay_full_pgs: self.pgs.values().filter(|pg| pg.has_lately_throttled(self.env.now)).count() as u64,
            recoded_rows: self.env.recoded_rows,
            host: None,
            mark: self.mark(),
            blocked: self.pgs.values().find_map(|pg| Some((pg.id, pg.blocked_by()?))),
            dropped: self.env.dropped,
            total: bytes(space.total),
            used: bytes(space.used),
            free: bytes(space.free.saturating_sub(self.env.credit.outstanding())),
            unfilled: bytes(space.unfilled),
            fixed: bytes(accounting.fixed),
            index: bytes(accounting.index),
            data: bytes(accounting.data),
            repaired_blocks: self.env.repaired_blocks,
            lost_blocks: self.env.lost_blocks,
            wipe_left: bytes(self.env.store.wipe_left().unwrap_or(0)),
            unwiped: bytes(self.wiping_freed.unwiped(&self.env)),
            wipe_unverified: bytes(self.wiping_freed.unverified(&self.env)),
        }
    }

    /// Takes the report for the next heartbeat.
    pub fn take_space_update(&mut self) -> SpaceUpdate {
        let layers = self.env.store.take_changed_layers(REPORTED_LAYERS_MAX);
        let (fragmentation, cache) = (self.env.store.fragmentation(), self.env.store.cache_stats());
        SpaceUpdate { view: self.env.view.revision, usage: self.usage(), fragmentation, cache, layers }
    }

    /// Takes back a result of [`Osd::take_space_update`] that was not delivered, so that its layers are reported again.
    pub fn on_space_update_lost(&mut self, update: &SpaceUpdate) {
        self.env.store.on_changed_layers_lost(&update.layers);
    }

    /// The latency statistics. The shell adds its own measurements and the end of each turn, and takes the reports.
    pub fn perf(&mut self) -> &mut Perf {
        &mut self.env.perf
    }

    /// Blocks of credit that this OSD has granted to placement groups, and that are not used yet.
    pub fn promised_blocks(&self) -> u64 {
        self.env.credit.outstanding()
    }

    /// The store, for the simulator's checkers and for `ashlar` commands.
    pub fn store(&self) -> &Store {
        &self.env.store
    }

    /// Whether the PGs that it leads have nothing left to destage.
    pub fn is_destaged(&self) -> bool {
        self.pgs.values().all(Pg::is_destaged)
    }

    /// Whether a destage round of the PG is running. The simulator times faults by this.
    pub fn is_destaging(&self, pg: PgId) -> bool {
        self.pgs.get(&pg).is_some_and(Pg::is_destaging)
    }

    /// Whether shards are being rebuilt for a joining member of the PG. The simulator times faults by this.
    pub fn is_rebuilding(&self, pg: PgId) -> bool {
        self.pgs.get(&pg).is_some_and(Pg::is_rebuilding)
    }

    /// How often a PG that this OSD leads has found that a member lacks committed writes (R16).
    pub fn outdated_copies(&self) -> u64 {
        self.env.outdated_copies
    }

    /// Checks the invariants of every PG. The cost grows with the requests in flight, so daemons do not call it.
    pub fn assert_invariants(&self) {
        if !self.has_failed {
            self.pgs.values().for_each(|pg| pg.assert_invariants(&self.env));
        }
    }

    pub fn is_mounted(&self) -> bool {
        self.env.mounted
    }

    /// PGs that this OSD leads and serves at this moment.
    pub fn active_pgs(&self) -> impl Iterator<Item = (PgId, Epoch)> {
        self.pgs.iter().filter(|(_, pg)| pg.is_active()).map(|(id, pg)| (*id, pg.epoch()))
    }
}
