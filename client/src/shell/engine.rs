//! The task of one volume. It takes requests from the queue in batches, runs the core, and drives the connections and
//! the timer. It handles all pending events before it writes, so that many requests share one socket write. It makes no
//! protocol decisions.

mod links;

use super::base::{BaseDisk, ReplyTo};
use super::cluster::Cluster;
use super::connection::LinkError;
use super::keys::{Granted, Unlocked};
use super::link::{Destination, LinkChange};
use super::polling;
use super::relay::{Relay, Relayed};
use super::same_host::Target;
use super::stuck::Listing;
use super::throttle::Throttle;
use super::volume::{GrantedBy, Shared, request_stack};
use crate::core::{ClientAction, ClientEvent, ClientLimits, Delays, Routes, SessionProgress, VolumeClient};
use ashlar_types::capability::TlsScope;
use ashlar_types::control::{BaseLayer, ControlError};
use ashlar_types::export::Terms;
use ashlar_types::view::ClusterView;
use ashlar_types::{BlockError, BlockReply, BlockRequest, Completions, OsdId, Tick, VolumeId, Wait};
use ashlar_wire::Message;
use ashlar_wire_control::ControlClientError;
use links::Links;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::WeakUnboundedSender;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep};

const COMMANDS_PER_BATCH: usize = 256;
const SAMPLE_INTERVAL: ashlar_types::Duration = ashlar_types::Duration::from_millis(1000);
const WARN_INTERVAL: Duration = Duration::from_secs(60);

pub(super) enum Command {
    Submit(BlockRequest, Arc<dyn Completions>),
    /// A view or a difference, and the routes that result from it.
    View(Arc<ClusterView>, Arc<Routes>),
    Resized(u64),
    ReportWaits,
    TakeDelays(oneshot::Sender<Delays>),
    /// Replaces the QoS limits.
    Terms(Box<Terms>),
    /// Disables the QoS limits permanently, regardless of later `Terms`.
    LiftLimits,
    /// Refuses requests that extend beyond byte `end`, and signals `held` once none is in flight. If the session ends
    /// first, `held` is dropped.
    Hold {
        end: u64,
        held: oneshot::Sender<()>,
    },
    /// A request from the owner of the hold, which may extend beyond it.
    SubmitBeyondHold(BlockRequest, Arc<dyn Completions>),
    /// Ends the hold, and sets the volume's size in bytes.
    Release(u64),
    /// The result of a read from the clone's parent.
    BaseRead {
        key: u64,
        result: Result<BlockReply, BlockError>,
    },
    Relayed(Relayed),
    /// Moves the links to these runtimes, of which there is at least one. It precedes all requests.
    UseHelpers(Vec<Handle>),
    /// Ends the engine when all requests have completed, or at the deadline, when the remaining ones fail.
    Close {
        deadline: Instant,
        closed: oneshot::Sender<SessionProgress>,
    },
}

/// The metadata service's reply to a request for the session's current stack.
enum StackReply {
    /// The current grant and, if the volume has migrated, its key and its base in the new pool.
    Grant(Box<Unlocked>, Option<Arc<BaseDisk>>),
    Gone,
}

pub(super) struct Engine {
    core: VolumeClient,
    limits: ClientLimits,
    shared: Arc<Shared>,
    cluster: Cluster,
    base: Option<Arc<BaseDisk>>,
    /// The bases of grants in another pool, kept until the core has cut over with one of those grants.
    next_bases: BTreeMap<BaseLayer, Arc<BaseDisk>>,
    commands: mpsc::UnboundedReceiver<Command>,
    /// A sender to `commands` for the base's replies. It is weak, so that the engine ends with the last other sender.
    weak_sender: WeakUnboundedSender<Command>,
    batch: Vec<Command>,
    callers: Callers,
    throttle: Throttle,
    links: Links,
    /// Whether the connections use TLS, according to the newest view.
    tls: TlsScope,
    /// When a TLS failure was last logged. The warning is rate-limited, because every attempt fails again.
    warned_at: Option<Instant>,
    inbox: Vec<Message>,
    actions: Vec<ClientAction>,
    started: Instant,
    /// The clock is read once for each batch of events.
    now: Cell<Option<Tick>>,
    /// A connection or the timer is new, and has to be polled before the task sleeps.
    has_new_source: bool,
    wake_at: Option<Tick>,
    /// When the throttle releases the next request.
    release_at: Option<Tick>,
    /// When to look for stuck requests. An idle session is not woken for that.
    sample_at: Option<Tick>,
    stuck: Option<Listing>,
    sleep: Pin<Box<Sleep>>,
    /// Whether `sleep` is set and must be polled.
    armed: bool,
    /// The task that fetches the current stack, while one is running.
    stack_fetch: Option<JoinHandle<Option<StackReply>>>,
    closing: Option<(Instant, oneshot::Sender<SessionProgress>)>,
    /// Notifies the caller that waits for a hold to take effect.
    hold_waiter: Option<oneshot::Sender<()>>,
    /// Whether wait reasons were requested. They are reported once per batch, however many connections requested them.
    waits_requested: bool,
    /// Whether all senders of `commands` have been dropped.
    abandoned: bool,
}

impl Engine {
    pub(super) fn new(
        core: VolumeClient,
        limits: ClientLimits,
        shared: Arc<Shared>,
        cluster: Cluster,
        base: Option<Arc<BaseDisk>>,
        (weak_sender, commands): (WeakUnboundedSender<Command>, mpsc::UnboundedReceiver<Command>),
    ) -> Engine {
        let started = Instant::now();
        Engine {
            core,
            limits,
            shared,
            cluster,
            base,
            next_bases: BTreeMap::new(),
            commands,
            weak_sender,
            batch: Vec::with_capacity(COMMANDS_PER_BATCH),
            callers: Callers::default(),
            throttle: Throttle::default(),
            links: Links::Direct(BTreeMap::new()),
            tls: TlsScope::Off,
            warned_at: None,
            inbox: Vec::new(),
            actions: Vec::new(),
            started,
            now: Cell::new(None),
            has_new_source: false,
            wake_at: None,
            release_at: None,
            sample_at: None,
            stuck: None,
            sleep: Box::pin(tokio::time::sleep_until(started)),
            armed: false,
            stack_fetch: None,
            closing: None,
            hold_waiter: None,
            waits_requested: false,
            abandoned: false,
        }
    }

    pub(super) async fn run(mut self) {
        std::future::poll_fn(|cx| self.poll(cx)).await;
        self.shared.is_cut_off.store(!self.core.is_idle(), Ordering::Release);
        self.links.clear();
        self.fail_remaining();
        if let Some((_, closed)) = self.closing.take() {
            // The caller may have gone.
            let _ = closed.send(self.core.progress());
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.now.set(None);
            // Replies first: their completions may submit requests, which then leave in this pass.
            self.poll_connections(cx);
            // Only an empty queue registers the waker. A second poll usually finds it empty, and saves a whole pass.
            let mut busy = (0..2).all(|_| self.poll_commands(cx));
            busy |= self.poll_clock(cx);
            busy |= self.poll_throttle();
            // The steps above may start a stack request, which must be polled before the task sleeps.
            busy |= self.poll_stack(cx);
            self.links.flush();
            if self.sample_at.is_none() && !self.core.is_idle() {
                self.sample_at = Some(self.now() + SAMPLE_INTERVAL);
                self.arm();
            }
            busy |= std::mem::take(&mut self.has_new_source);
            if self.should_stop() {
                return Poll::Ready(());
            }
            if !busy {
                return Poll::Pending;
            }
        }
    }

    fn should_stop(&self) -> bool {
        match &self.closing {
            Some((deadline, _)) => self.core.is_idle() || Instant::now() >= *deadline,
            None => self.abandoned,
        }
    }

    // ---- event sources

    fn poll_commands(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while !self.abandoned {
            let mut batch = std::mem::take(&mut self.batch);
            match self.commands.poll_recv_many(cx, &mut batch, COMMANDS_PER_BATCH) {
                Poll::Pending => {}
                Poll::Ready(0) => self.abandoned = true,
                Poll::Ready(_) => busy = true,
            }
            self.now.set(None);
            let full = batch.len() == COMMANDS_PER_BATCH;
            for command in batch.drain(..) {
                self.on_command(command);
            }
            self.batch = batch;
            if !full {
                break;
            }
        }
        if std::mem::take(&mut self.waits_requested) {
            self.callers.report_waits(&self.core.waits().into_iter().collect());
        }
        busy
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Submit(mut request, completions) => {
                if self.closing.is_some() {
                    return completions.complete(request.tag, Err(BlockError::ShuttingDown));
                }
                request.tag = self.callers.put(request.tag, completions);
                if self.throttle.limiter.is_unused() {
                    return self.step(ClientEvent::Submit(request));
                }
                let now = self.now();
                if let Some(request) = self.throttle.limiter.admit(now, request) {
                    self.step(ClientEvent::Submit(request));
                }
            }
            Command::Terms(terms) => self.throttle.set_terms(self.now(), *terms, self.core.size()),
            Command::LiftLimits => self.throttle.lift(self.now()),
            Command::SubmitBeyondHold(request, completions) if self.closing.is_some() => {
                completions.complete(request.tag, Err(BlockError::ShuttingDown));
            }
            Command::SubmitBeyondHold(mut request, completions) => {
                request.tag = self.callers.put(request.tag, completions);
                self.step(ClientEvent::SubmitBehind(request));
            }
            // Dropping `held` shows the caller that the session has ended.
            Command::Hold { .. } if self.core.is_fenced() => {}
            Command::Hold { end, held } => {
                self.hold_waiter = Some(held);
                self.step(ClientEvent::Hold(end));
            }
            Command::Release(size) => {
                self.hold_waiter = None;
                self.step(ClientEvent::Release(size));
            }
            Command::ReportWaits => self.waits_requested = true,
            Command::TakeDelays(reply) => {
                // The caller may have gone.
                let _ = reply.send(self.core.take_delays(&mut self.throttle.limiter));
            }
            Command::View(view, routes) => self.on_view(view, routes),
            // A smaller size is stale, because a volume can only grow without a hold.
            Command::Resized(size) if size <= self.core.size() => {}
            Command::Resized(size) => self.step(ClientEvent::Resized(size)),
            Command::BaseRead { key, result } => self.step(ClientEvent::BaseRead { key, result }),
            Command::Relayed(relayed) => self.on_relayed(relayed),
            Command::UseHelpers(runtimes) => {
                let linked = self.links.osds();
                self.links = Links::Relayed { runtimes, relays: BTreeMap::new() };
                self.core.delegate_payloads();
                self.report_down(linked);
            }
            Command::Close { deadline, closed } => {
                self.closing = Some((deadline, closed));
                self.throttle.lift(self.now());
                self.arm();
            }
        }
    }

    fn on_view(&mut self, view: Arc<ClusterView>, routes: Arc<Routes>) {
        let tls = view.data_path.tls_scope();
        if std::mem::replace(&mut self.tls, tls) != tls {
            let linked = self.links.osds();
            self.links.clear();
            self.report_down(linked);
        }
        self.core.offer_routes(routes);
        self.step(ClientEvent::View(view));
    }

    fn report_down(&mut self, osds: Vec<OsdId>) {
        osds.into_iter().for_each(|osd| self.step(ClientEvent::LinkDown(osd)));
    }

    fn on_relayed(&mut self, relayed: Relayed) {
        let osd = relayed.osd;
        if !self.links.is_source_of(&relayed) {
            return;
        }
        for opened in relayed.messages {
            self.run_core(|core, now, actions| core.receive(now, osd, opened, actions));
        }
        self.on_link_change(osd, relayed.change);
    }

    fn on_link_change(&mut self, osd: OsdId, change: Option<LinkChange>) {
        match change {
            None => {}
            Some(LinkChange::Up) => self.step(ClientEvent::LinkUp(osd)),
            Some(LinkChange::Down(error)) => self.on_link_error(osd, &error),
        }
    }

    fn poll_connections(&mut self, cx: &Context<'_>) {
        let (mut inbox, mut after) = (std::mem::take(&mut self.inbox), Bound::Unbounded);
        // A step may add and remove connections, so each search restarts after the previous OSD.
        while let Some((osd, change)) = self.links.next_ready(cx, after, &mut inbox) {
            after = Bound::Excluded(osd);
            self.now.set(None);
            for message in inbox.drain(..) {
                self.step(ClientEvent::Received(osd, message));
            }
            self.on_link_change(osd, change);
        }
        self.inbox = inbox;
    }

    fn poll_clock(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.armed || self.sleep.as_mut().poll(cx).is_pending() {
            return false;
        }
        self.armed = false;
        self.now.set(None);
        // `poll_throttle` runs next, and sets this again.
        self.release_at = None;
        if self.wake_at.is_some_and(|at| at <= self.now()) {
            self.wake_at = None;
            self.step(ClientEvent::Timer);
        }
        if self.sample_at.is_some_and(|at| at <= self.now()) {
            self.sample_at = None;
            self.sample_stall();
        }
        self.arm();
        self.armed
    }

    fn sample_stall(&mut self) {
        match self.core.sample_stall(self.now()) {
            Some(stuck) => {
                let listing = self.stuck.get_or_insert_with(|| Listing::new(self.cluster.id(), self.shared.session));
                listing.update(&self.shared, self.base.as_deref(), stuck);
            }
            None => self.stuck = None,
        }
    }

    fn poll_throttle(&mut self) -> bool {
        if self.throttle.limiter.is_unused() {
            return false;
        }
        let (now, mut busy) = (self.now(), false);
        self.throttle.set_size(now, self.core.size());
        while let Some(request) = self.throttle.limiter.release(now) {
            self.step(ClientEvent::Submit(request));
            busy = true;
        }
        let release_at = self.throttle.limiter.next_release();
        if std::mem::replace(&mut self.release_at, release_at) != release_at {
            self.arm();
        }
        busy
    }

    fn poll_stack(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(stack_fetch) = &mut self.stack_fetch else { return false };
        let Poll::Ready(reply) = Pin::new(stack_fetch).poll(cx) else { return false };
        self.stack_fetch = None;
        // After a failure, the core repeats its request.
        match reply {
            Ok(Some(StackReply::Grant(unlocked, base))) => {
                let Unlocked { grant, cipher } = *unlocked;
                // The core may have cut over while the request was in flight.
                if grant.volume > self.core.volume() {
                    self.next_bases.extend(grant.base.zip(base));
                    cipher.into_iter().for_each(|cipher| self.core.set_cipher(grant.volume, cipher));
                }
                self.step(grant.into());
            }
            Ok(Some(StackReply::Gone)) => self.step(ClientEvent::Gone),
            Ok(None) | Err(_) => {}
        }
        true
    }

    /// Fetches the stack unless a fetch is already running. It gets its own task, because the metadata service may be
    /// slow and requests to other blocks must continue.
    fn start_stack_fetch(&mut self) {
        if self.stack_fetch.is_some() {
            return;
        }
        self.stack_fetch =
            Some(tokio::spawn(fetch_stack(self.cluster.clone(), self.shared.clone(), self.core.volume())));
    }

    fn on_link_error(&mut self, osd: OsdId, error: &LinkError) {
        match error {
            LinkError::Io(_) | LinkError::Closed | LinkError::TimedOut => {
                tracing::debug!(volume = %self.shared.name, %osd, %error, "lost the connection to an OSD");
            }
            LinkError::Tls(_) | LinkError::NoCredentials => {
                if self.warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                    self.warned_at = Some(Instant::now());
                    tracing::warn!(
                        volume = %self.shared.name,
                        %osd,
                        %error,
                        "cannot establish a TLS connection to an OSD"
                    );
                }
            }
            LinkError::Frame(_) => {
                tracing::warn!(volume = %self.shared.name, %osd, %error, "closed the connection to an OSD")
            }
        }
        self.links.remove(osd);
        self.step(ClientEvent::LinkDown(osd));
    }

    // ---- the core

    fn now(&self) -> Tick {
        let now = self.now.get().unwrap_or_else(|| {
            let elapsed = self.started.elapsed();
            // Ticks start at 1, because the core treats 0 as "never".
            Tick(u64::try_from(elapsed.as_micros()).expect("a process doesn't live for 500,000 years") + 1)
        });
        self.now.set(Some(now));
        now
    }

    fn step(&mut self, event: ClientEvent) {
        self.run_core(|core, now, actions| core.step(now, event, actions));
    }

    fn run_core(&mut self, step: impl FnOnce(&mut VolumeClient, Tick, &mut Vec<ClientAction>)) {
        let now = self.now();
        let mut actions = std::mem::take(&mut self.actions);
        let volume = self.core.volume();
        step(&mut self.core, now, &mut actions);
        // Publish the stack before completing any request that used it (X2 in core/presence.rs).
        let stack = self.core.stack().to_bits();
        if self.shared.stack.load(Ordering::Relaxed) != stack {
            self.shared.stack.store(stack, Ordering::Release);
        }
        for action in actions.drain(..) {
            self.perform(action);
        }
        self.actions = actions;
        if self.core.volume() != volume {
            let (view, routes) = self.cluster.view_and_routes();
            self.on_view(view, routes);
        }
    }

    fn perform(&mut self, action: ClientAction) {
        match action {
            ClientAction::Link { osd, boot, address } => {
                tracing::debug!(volume = %self.shared.name, %osd, address, "connecting");
                let target = Target { cluster: self.cluster.id(), osd, boot, address };
                let destination = Destination { target, tls: self.tls };
                let (cluster, limits) = (self.cluster.clone(), self.limits);
                let open = move || cluster.sockets().open(destination, cluster.control().credentials(), &limits);
                match &mut self.links {
                    Links::Direct(links) => {
                        links.insert(osd, open());
                        self.has_new_source = true;
                    }
                    Links::Relayed { runtimes, relays } => {
                        let runtime = &runtimes[osd.0 as usize % runtimes.len()];
                        let codecs = (self.core.codec(), (runtimes.len() == 1).then(|| self.core.codec()));
                        relays.insert(osd, Relay::start(runtime, osd, open, codecs, self.weak_sender.clone()));
                    }
                }
            }
            ClientAction::LinkSend(osd, message) => self.links.send(osd, message),
            ClientAction::ReadBase { key, op } => match &self.base {
                Some(base) => base.submit(op, ReplyTo::Clone { key, engine: self.weak_sender.clone() }),
                None => unreachable!("a volume's base is opened before its session starts"),
            },
            ClientAction::Complete(key, result) => {
                polling::note_activity();
                self.callers.complete(key, result);
            }
            ClientAction::WantView => self.cluster.want_view(),
            ClientAction::Unreachable(osds) => {
                self.cluster.note_dropped_packets(self.core.osds_dropping_large_packets(self.now()));
                self.cluster.report_unreachable(osds);
            }
            ClientAction::WantStack => self.start_stack_fetch(),
            ClientAction::ChangedOver(base) => {
                tracing::info!(
                    volume = %self.shared.name,
                    id = %self.core.volume(),
                    "completed the cutover to the new pool"
                );
                self.links.clear();
                let mut bases = std::mem::take(&mut self.next_bases);
                self.base = base.and_then(|base| bases.remove(&base));
            }
            // The caller may have gone.
            ClientAction::Held => _ = self.hold_waiter.take().map(|held| held.send(())),
            ClientAction::WakeAt(at) => {
                self.wake_at = Some(at);
                self.arm();
            }
            ClientAction::Fenced => {
                tracing::warn!(volume = %self.shared.name, "fenced: the attachment was taken over, or the volume deleted");
                self.shared.fenced.store(true, Ordering::Release);
                // Throttled requests fail now, not at the limited rate.
                self.throttle.lift(self.now());
                self.links.clear();
                self.hold_waiter = None;
            }
        }
    }

    /// Sets the single timer to the earliest of the core's wake-up, the throttle's next release, the next sample and
    /// the deadline for closing.
    fn arm(&mut self) {
        let wake = [self.wake_at, self.release_at, self.sample_at]
            .into_iter()
            .flatten()
            .min()
            .map(|at| self.started + Duration::from_micros(at.0));
        let end = self.closing.as_ref().map(|(deadline, _)| *deadline);
        if let Some(at) = wake.into_iter().chain(end).min() {
            self.sleep.as_mut().reset(at);
            self.armed = true;
            self.has_new_source = true;
        }
    }

    /// Fails all remaining requests, including those still in the queue, so that every request gets its completion.
    fn fail_remaining(&mut self) {
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            if let Command::Submit(request, completions) | Command::SubmitBeyondHold(request, completions) = command {
                completions.complete(request.tag, Err(BlockError::ShuttingDown));
            }
        }
        self.callers.fail_all();
    }
}

/// Fetches the session's current grant. `known` is the volume id that the session uses now.
async fn fetch_stack(cluster: Cluster, shared: Arc<Shared>, known: VolumeId) -> Option<StackReply> {
    let volume = &shared.name;
    let Granted { grant, needs_key } = match request_stack(&cluster, &shared).await {
        Ok(grant) => grant?,
        Err(ControlClientError::Refused(ControlError::NotFound { .. })) => return Some(StackReply::Gone),
        Err(error) => {
            tracing::debug!(%volume, %error, "cannot refresh the layer stack");
            return None;
        }
    };
    tracing::debug!(
        %volume,
        revision = %grant.stack_revision,
        layers = grant.layers.len(),
        "refreshed the layer stack"
    );
    let base = match &shared.granted_by {
        // If the base has been deleted meanwhile, later grants no longer name it.
        GrantedBy::Attachment(bases) if grant.volume > known => bases
            .under(&grant)
            .await
            .inspect_err(|error| tracing::debug!(%volume, %error, "cannot open the clone's parent yet"))
            .ok()?,
        _ => None,
    };
    let unlocked = Granted { needs_key: needs_key && grant.volume > known, grant }.unlock(&cluster).await;
    let unlocked =
        unlocked.inspect_err(|error| tracing::warn!(%volume, %error, "cannot fetch the new key yet")).ok()?;
    Some(StackReply::Grant(Box::new(unlocked), base))
}

impl Drop for Engine {
    /// Cleans up here too, because a runtime that shuts down drops the task at any await point.
    fn drop(&mut self) {
        if let Some(stack_fetch) = self.stack_fetch.take() {
            stack_fetch.abort();
        }
        self.fail_remaining();
    }
}

/// The caller of each pending request. Tags of different connections may collide, so the core gets unique keys instead.
#[derive(Default)]
struct Callers {
    entries: Vec<Option<(u64, Arc<dyn Completions>)>>,
    free: Vec<usize>,
}

impl Callers {
    fn put(&mut self, tag: u64, completions: Arc<dyn Completions>) -> u64 {
        let entry = Some((tag, completions));
        let index = match self.free.pop() {
            Some(index) => {
                self.entries[index] = entry;
                index
            }
            None => {
                self.entries.push(entry);
                self.entries.len() - 1
            }
        };
        index as u64
    }

    fn complete(&mut self, key: u64, result: Result<BlockReply, BlockError>) {
        let index = usize::try_from(key).expect("our own key");
        let (tag, completions) = self.entries[index].take().expect("one completion for each request");
        self.free.push(index);
        completions.complete(tag, result);
    }

    /// Reports each request's wait reason. A request that the core does not have yet is in the throttle.
    fn report_waits(&self, of_core: &BTreeMap<u64, Wait>) {
        for (key, entry) in (0..).zip(&self.entries) {
            if let Some((tag, completions)) = entry {
                completions.waits(*tag, of_core.get(&key).copied().unwrap_or(Wait::Limit));
            }
        }
    }

    fn fail_all(&mut self) {
        for (tag, completions) in self.entries.drain(..).flatten() {
            completions.complete(tag, Err(BlockError::ShuttingDown));
        }
        self.free.clear();
    }
}
