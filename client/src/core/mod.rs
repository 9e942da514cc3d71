//! One attachment session as a state machine. It turns block requests into messages to OSDs, and their replies into
//! completions. It is deterministic, and has no I/O or clock.
//!
//! V1: each request gets exactly one completion.
//! V2: a part keeps its number until it is answered, and an answered number is never sent again (R10).
//! V3: overlapping requests take effect in the order of submission if either of them writes.
//! V4: the caller sees a reconfiguration only as a delay.
//! V5: only the owner of a hold can start requests that extend beyond it.
//!
//! The shell's engine and the simulator both drive it. It knows nothing of sockets, tasks or how the view is fetched.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod base;
mod cipher;
mod clone_map;
mod codec;
mod data;
mod delays;
mod fill;
mod hint;
mod lane;
mod layers;
mod limiter;
mod limits;
mod link;
mod part;
mod presence;
mod range_lock;
mod renewal;
mod request;
mod router;
mod routes;
mod sealed;
mod shrink;
mod size;
mod stacks;
mod stall;
mod sweep;
mod trouble;
mod window;

#[cfg(test)]
mod tests;

pub use cipher::{Cipher, CipherError};
pub use codec::{Codec, Opened};
pub(crate) use data::{is_zeroes, zeroes};
pub use delays::{Delay, Delays};
pub use fill::{FillAction, FillKind, Filler};
pub use limiter::Limiter;
pub use limits::ClientLimits;
pub(crate) use presence::{Ahead, Level, Place, Presence, StackState, place};
pub use router::ReadPolicy;
pub(crate) use routes::Routes;
pub use shrink::{ShrinkAction, ShrinkJob, ShrinkJobAction, ShrinkRefusal, Shrinker};
pub use size::{KnownSize, SizeMark};
pub(crate) use stall::Stuck;
pub(crate) use trouble::cut;

use ashlar_types::control::{AttachGrant, BaseLayer};
use ashlar_types::view::ClusterView;
use ashlar_types::{BlockError, BlockOp, BlockReply, BlockRequest, BootId, OpNumber, OsdId, Tick, VolumeId, Wait};
use ashlar_wire::{Message, OverReply};
use base::{Base, Fetched, Segment};
use clone_map::QUERY;
use part::{Part, PartOutput};
use request::{Finished, Requests};
use router::{Outcome, Router};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An input to a session.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// A new request. Its tag is returned in [`ClientAction::Complete`], and need not be unique.
    Submit(BlockRequest),
    /// A view, or a difference to an earlier one, shared by all sessions of a gateway. A late or repeated one is
    /// harmless.
    View(Arc<ClusterView>),
    /// The connection requested by the newest [`ClientAction::Link`] is established.
    LinkUp(OsdId),
    /// The connection broke, or could not be established.
    LinkDown(OsdId),
    /// A message from the current connection. Messages from dropped connections should be left out, but are harmless.
    Received(OsdId, Message),
    /// The volume has this many bytes now.
    Resized(u64),
    /// Starts a hold: requests that extend beyond this byte are refused as out of range. [`ClientAction::Held`] follows
    /// once none is in flight. Only one hold may exist at a time.
    Hold(u64),
    /// Like `Submit`, for the owner of the hold, whose requests may extend beyond it.
    SubmitBehind(BlockRequest),
    /// The hold ends, and the volume has this many bytes.
    Release(u64),
    /// The session's current grant, in reply to [`ClientAction::WantStack`]. An older one is harmless. A flattened
    /// clone has no base from this revision on. A volume gains a base only by migrating, which gives it a newer id.
    Stack(Box<AttachGrant>),
    /// The other reply to [`ClientAction::WantStack`]: the metadata service no longer knows the session. A session that
    /// waits for a stack sends nothing, so it would not learn this from an OSD.
    Gone,
    /// The answer to [`ClientAction::ReadBase`].
    BaseRead { key: u64, result: Result<BlockReply, BlockError> },
    /// The time of the newest [`ClientAction::WakeAt`] has come. An early or spurious one does no harm.
    Timer,
}

impl From<AttachGrant> for ClientEvent {
    fn from(grant: AttachGrant) -> ClientEvent {
        ClientEvent::Stack(Box::new(grant))
    }
}

/// An action for the shell. Actions for the same OSD must run in order.
#[derive(Clone, Debug)]
pub enum ClientAction {
    /// Open a connection in place of the current one, and report `LinkUp` or `LinkDown`.
    Link { osd: OsdId, boot: BootId, address: String },
    /// Send over the current connection. If that is broken, the message is lost and `LinkDown` follows.
    LinkSend(OsdId, Message),
    /// Read from the volume's base ([`AttachGrant::base`]), and report [`ClientEvent::BaseRead`] with the same key.
    ReadBase { key: u64, op: BlockOp },
    /// Complete the request with this tag.
    Complete(u64, Result<BlockReply, BlockError>),
    /// Fetch a newer view now, because this one seems stale. A reply without changes need not be delivered.
    WantView,
    /// Report these unresponsive OSDs to any metadata node, and deliver the view in its reply. The action is repeated
    /// while they stay unresponsive.
    Unreachable(Vec<OsdId>),
    /// No request in flight extends beyond the byte given in [`ClientEvent::Hold`].
    Held,
    /// Fetch the grant again and deliver the result, because the volume's stack has changed or the capability is due
    /// for renewal. The action is repeated after a while.
    WantStack,
    /// The session has cut over to another pool, where the volume has this base. Drop all connections, and deliver the
    /// full view.
    ChangedOver(Option<BaseLayer>),
    /// Set the session's only timer, replacing the previous time.
    WakeAt(Tick),
    /// The session has ended permanently. All pending requests have failed, and so will new ones. Drop its connections.
    Fenced,
}

/// A session's next op number and connection number. A process that replaces a client with another for the same session
/// must pass this on, because no number may be used twice (R10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionProgress {
    pub(crate) next_number: u64,
    pub(crate) next_connection: u64,
}

impl Default for SessionProgress {
    fn default() -> SessionProgress {
        SessionProgress { next_number: 1, next_connection: 1 }
    }
}

/// The client side of one attachment session.
#[derive(Debug)]
pub struct VolumeClient {
    requests: Requests,
    router: Router,
    base: Base,
    keeps_map: bool,
    fenced: bool,
    /// Whether a hold was requested and [`ClientAction::Held`] has not been emitted yet.
    awaits_hold: bool,
    samples: stall::Samples,
}

impl VolumeClient {
    /// Creates the client for a session that has never been used.
    ///
    /// # Panics
    /// If the grant names no layer.
    pub fn new(grant: AttachGrant, limits: ClientLimits) -> VolumeClient {
        VolumeClient::resume(grant, limits, SessionProgress::default())
    }

    /// Creates a client that continues a session from the `progress` of an earlier client in this process.
    ///
    /// # Panics
    /// If the grant names no layer.
    pub fn resume(grant: AttachGrant, limits: ClientLimits, progress: SessionProgress) -> VolumeClient {
        let requests = Requests::new(grant.size, grant.read_only, grant.base, &limits);
        let base = Base::new(grant.base);
        let router = Router::new(grant, limits, progress);
        let samples = stall::Samples::default();
        VolumeClient { requests, base, router, keeps_map: false, fenced: false, awaits_hold: false, samples }
    }

    /// Lets an exclusive attachment of a clone read its base without asking the OSDs first. A job's worker must not call
    /// this, because a guest writes beside it. The time of each `Submit` must then be taken after the request arrived.
    pub fn keep_clone_map(&mut self) {
        self.keeps_map = true;
    }

    /// Leaves most work on payloads to codecs. From now on, each message must pass through [`Codec::seal`] before it is
    /// sent, and replies may pass through [`Codec::open`] to [`VolumeClient::receive`].
    pub fn delegate_payloads(&mut self) {
        (self.router.delegates, self.requests.delegates) = (true, true);
    }

    /// A codec for the links until the next cutover.
    pub fn codec(&self) -> Codec {
        self.router.codec()
    }

    /// Like a step with [`ClientEvent::Received`].
    pub fn receive(&mut self, now: Tick, from: OsdId, opened: Opened, actions: &mut Vec<ClientAction>) {
        match opened.plaintext_of {
            Some((volume, _)) if volume != self.volume() => return,
            of => self.router.opened_at = of.map(|(_, position)| position),
        }
        self.step(now, ClientEvent::Received(from, opened.message), actions);
        self.router.opened_at = None;
    }

    /// Chooses the copies that serve later reads. A new client has [`ReadPolicy::Primary`].
    pub fn set_read_policy(&mut self, policy: ReadPolicy) {
        self.router.set_read_policy(policy);
    }

    /// Gives the session the key of an encrypted volume: of its own before the first request, or of the one that it has
    /// migrated to before the [`ClientEvent::Stack`] that names it.
    pub fn set_cipher(&mut self, volume: VolumeId, cipher: Cipher) {
        self.router.set_cipher(volume, cipher);
        self.requests.set_encrypted(self.router.is_encrypted());
    }

    /// Offers the routes that result from the next [`ClientEvent::View`], so that the session needs no copy of its own.
    pub(crate) fn offer_routes(&mut self, routes: Arc<Routes>) {
        self.router.offer_routes(routes);
    }

    pub fn progress(&self) -> SessionProgress {
        self.router.progress()
    }

    pub fn is_fenced(&self) -> bool {
        self.fenced
    }

    /// Whether every request has completed.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// The number of requests that have not completed.
    pub fn pending(&self) -> usize {
        self.requests.len()
    }

    /// The tag and wait reason of each pending request. A request with several parts reports that of its oldest part.
    pub fn waits(&self) -> Vec<(u64, Wait)> {
        let mut of_parts = BTreeMap::new();
        for (request, wait) in self.router.waits() {
            of_parts.entry(request).or_insert(wait);
        }
        self.requests.waits(&of_parts, if self.router.knows_pool() { Wait::Queue } else { Wait::Metadata })
    }

    /// Takes the delays since the previous call, including those in the session's `limiter`.
    pub(crate) fn take_delays(&mut self, limiter: &mut Limiter) -> Delays {
        Delays { pool: self.router.grant().pool, throttled: limiter.take_delay(), osds: self.router.take_round_trips() }
    }

    /// The OSDs that answer this session's hellos, but do not return its probes.
    pub fn osds_dropping_large_packets(&self, now: Tick) -> Vec<OsdId> {
        self.router.osds_dropping_large_packets(now)
    }

    /// The numbers of the unanswered parts (R10), lowest first.
    pub fn unanswered(&self) -> impl Iterator<Item = OpNumber> {
        self.router.window().iter().map(|(number, _)| number)
    }

    /// The newest stack that the session knows.
    pub(crate) fn stack(&self) -> StackState {
        self.router.stack()
    }

    /// The volume's id in the pool that the session currently uses.
    pub fn volume(&self) -> VolumeId {
        self.router.grant().volume
    }

    /// The volume's size in bytes.
    pub fn size(&self) -> u64 {
        self.requests.size()
    }

    /// Handles one event, and appends the resulting actions. All events enter here.
    pub fn step(&mut self, now: Tick, event: ClientEvent, actions: &mut Vec<ClientAction>) {
        // A shrink may discard blocks through another session.
        if matches!(event, ClientEvent::Resized(_) | ClientEvent::Release(_)) {
            self.base.map.clear();
        }
        match event {
            ClientEvent::Submit(request) => self.on_submit(request, false, actions),
            ClientEvent::SubmitBehind(request) => self.on_submit(request, true, actions),
            _ if self.fenced => {}
            ClientEvent::View(view) => self.router.on_view(now, &view, actions),
            ClientEvent::LinkUp(osd) => self.router.on_link_up(now, osd, actions),
            ClientEvent::LinkDown(osd) => self.router.on_link_down(now, osd, actions),
            ClientEvent::Received(osd, message) => self.on_received(now, osd, message, actions),
            ClientEvent::Resized(size) => self.requests.resize(size),
            ClientEvent::Hold(end) => {
                self.requests.hold(Some(end));
                self.awaits_hold = true;
            }
            ClientEvent::Release(size) => {
                self.requests.hold(None);
                self.requests.resize(size);
                self.awaits_hold = false;
            }
            ClientEvent::Stack(grant) if grant.volume != self.volume() => self.router.on_migrated(*grant),
            ClientEvent::Stack(grant) => {
                let AttachGrant { stack_revision: revision, layers, base, capability, .. } = *grant;
                self.router.on_stack(now, revision, layers, base, capability.map(|c| *c), actions);
                self.requests.set_base(self.router.grant().base);
            }
            ClientEvent::Gone => self.on_fenced(actions),
            ClientEvent::BaseRead { key, result } => {
                let fetched = self.base.on_reply(key, result, actions);
                self.on_fetched(now, fetched, actions);
            }
            ClientEvent::Timer => self.router.on_timer(now, actions),
        }
        if !self.fenced {
            self.cut_over(actions);
        }
        if self.awaits_hold && self.requests.is_held() {
            self.awaits_hold = false;
            actions.push(ClientAction::Held);
        }
        if !self.fenced {
            self.send_ready(now, actions);
            self.router.arm(actions);
            self.router.assert_invariants();
        }
    }

    fn on_submit(&mut self, request: BlockRequest, ignores_hold: bool, actions: &mut Vec<ClientAction>) {
        if self.fenced {
            actions.push(ClientAction::Complete(request.tag, Err(BlockError::Fenced)));
        } else if let Some(refused) = self.requests.submit(request, ignores_hold) {
            complete(refused, actions);
        }
    }

    fn on_received(&mut self, now: Tick, from: OsdId, message: Message, actions: &mut Vec<ClientAction>) {
        let outcome = match message {
            Message::IoReply(reply) => self.router.on_io_reply(now, from, reply, &[], actions),
            Message::OverReply(OverReply { reply, unwritten }) => {
                self.router.on_io_reply(now, from, reply, &unwritten, actions)
            }
            Message::LayersReply(reply) => self.router.on_layers_reply(now, from, &reply, actions),
            Message::WriteReceipt(receipt) => self.router.on_receipt(now, from, receipt, actions),
            Message::HelloReply(reply) => {
                self.router.on_hello_reply(now, from, &reply, actions);
                None
            }
            Message::ProbeReply(probe) => {
                self.router.on_probe_reply(now, from, &probe, actions);
                None
            }
            Message::SignedStack(offer) => {
                self.router.on_offer(now, from, offer, actions);
                None
            }
            // No other message is meant for a client.
            _ => None,
        };
        self.on_outcome(now, outcome, actions);
    }

    fn on_outcome(&mut self, now: Tick, outcome: Option<Outcome>, actions: &mut Vec<ClientAction>) {
        match outcome {
            None => {}
            Some(Outcome::Fenced) => self.on_fenced(actions),
            Some(Outcome::Settled(part, result)) if part.request == QUERY => {
                self.base.map.on_reply(&part, result.is_ok().then_some(&[]));
            }
            Some(Outcome::Partial(part, segments)) if part.request == QUERY => {
                self.base.map.on_reply(&part, Some(&segments));
            }
            Some(Outcome::Settled(mut part, result)) => {
                self.base.on_clone_reply(&mut part, result.is_ok());
                self.settle(&part, result, actions);
            }
            Some(Outcome::Partial(part, segments)) => {
                let fetched = self.base.complete(part, segments, actions);
                self.on_fetched(now, fetched, actions);
            }
            Some(Outcome::NeedsBase(number)) => {
                let part = self.router.window().get(number).expect("R10: it keeps its number");
                let fetched = self.base.fetch(number, part, actions);
                self.on_fetched(now, fetched, actions);
            }
        }
    }

    fn on_fetched(&mut self, now: Tick, fetched: Option<Fetched>, actions: &mut Vec<ClientAction>) {
        let outcome = match fetched {
            None => None,
            Some(Fetched::Read(part, Err(BlockError::Fenced))) => self.router.retry_without_base(part),
            Some(Fetched::Read(part, result)) => return self.settle(&part, result, actions),
            Some(Fetched::Write(number, blocks)) => self.router.resend(now, number, blocks, actions),
        };
        if outcome.is_some() {
            self.on_outcome(now, outcome, actions);
        }
    }

    fn settle(&mut self, part: &Part, result: Result<PartOutput, BlockError>, actions: &mut Vec<ClientAction>) {
        if let Some(range) = part.changes.filter(|_| self.router.has_base()) {
            self.base.map.on_write_ended(part.chunk, range);
        }
        if let Some(finished) = self.requests.settle(part, result, self.router.placement()) {
            complete(finished, actions);
        }
    }

    fn cut_over(&mut self, actions: &mut Vec<ClientAction>) {
        let Some(failed) = self.router.cut_over() else { return };
        let base = self.router.grant().base;
        self.router.restart_in_new_pool(self.base.replace(base));
        self.requests.set_base(base);
        self.requests.set_encrypted(self.router.is_encrypted());
        self.requests.forget_unwritten();
        actions.push(ClientAction::ChangedOver(base));
        for part in failed {
            self.settle(&part, Err(BlockError::OutcomeUnknown), actions);
        }
    }

    fn on_fenced(&mut self, actions: &mut Vec<ClientAction>) {
        self.fenced = true;
        // Do not emit `Held`: the requests in flight end only because the session is fenced.
        self.awaits_hold = false;
        self.base.clear();
        for finished in self.requests.fail_all(&BlockError::Fenced) {
            complete(finished, actions);
        }
        actions.push(ClientAction::Fenced);
    }

    fn send_ready(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        if !self.router.knows_pool() && self.requests.has_ready() {
            self.router.want_view(now, actions);
        }
        while self.router.has_room() {
            let part = self.router.next_restart(now).or_else(|| self.requests.next_part(self.router.placement()));
            match part {
                None => return,
                Some(part) if self.router.has_base() => self.send_over_base(now, part, actions),
                Some(part) => self.router.take(now, part, actions),
            }
        }
    }

    fn send_over_base(&mut self, now: Tick, mut part: Part, actions: &mut Vec<ClientAction>) {
        let has_map = self.keeps_map && self.router.may_lease_map();
        let (is_unwritten, query) = if has_map { self.base.consult_map(now, &part) } else { (false, None) };
        if is_unwritten {
            let segments = vec![Segment::Base { offset: part.offset, len: part.len }];
            let fetched = self.base.complete(part, segments, actions);
            self.on_fetched(now, fetched, actions);
        } else {
            self.base.prefetch(&mut part, actions);
            self.router.take(now, part, actions);
        }
        match query {
            Some(query) if self.router.has_room() => self.router.take(now, query, actions),
            Some(query) => self.base.map.on_reply(&query, None),
            None => {}
        }
    }
}

fn complete(finished: Finished, actions: &mut Vec<ClientAction>) {
    actions.push(ClientAction::Complete(finished.tag, finished.result));
}
