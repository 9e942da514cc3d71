//! Delivers each part to the primary of its PG and returns the reply, across any failure. A part gets one number, and
//! is retried under that number until it is answered (R10).
//!
//! This file has the router's state and timer. `send` sends parts over the `links`, and `replies` completes them.
//! `view` and `grant` apply updates from the metadata service. Some reads try another member first (`direct_reads`,
//! `replicas`), and some writes go to other members too (`staging`).
//!
//! T1: a part is in exactly one state: waiting in the lane of its PG, sent, or waiting for its base.
//! T2: an answered part has left the window, so it cannot be sent again.
//! T3 is in links.rs, and T4 in send.rs.

mod cutover;
mod direct_reads;
mod grant;
mod links;
mod load;
mod reach;
mod replicas;
mod replies;
mod send;
mod staging;
mod view;
mod waits;

pub use replicas::ReadPolicy;

use super::base::Segment;
use super::lane::{Gate, Lane, LaneId};
use super::layers::Placement;
use super::link::Link;
use super::part::{Part, PartOutput};
use super::presence::StackState;
use super::renewal::Renewal;
use super::routes::{Configs, Osds, Routes};
use super::stacks::Stacks;
use super::window::Window;
use super::{Cipher, ClientAction, ClientLimits, Delay, SessionProgress};
use ashlar_types::control::AttachGrant;
use ashlar_types::{BlockError, ClusterId, FlatMap, OpNumber, OsdId, Revision, StackRevision, Tick, VolumeId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A session with more lanes drops the idle ones. Otherwise each open volume would keep two for every PG of its pool.
const LANE_PRUNE_THRESHOLD: usize = 256;

/// What a reply means for the part's request.
pub(super) enum Outcome {
    Settled(Part, Result<PartOutput, BlockError>),
    /// A reading part was answered, but its unwritten ranges must still be read from the base.
    Partial(Part, Vec<Segment>),
    /// A write needs blocks of the base, and continues with [`Router::resend`].
    NeedsBase(OpNumber),
    /// The session is over.
    Fenced,
}

#[derive(Debug)]
pub(super) struct Router {
    grant: AttachGrant,
    /// The grant in the pool that the volume has migrated to, until the session has cut over.
    next: Option<Box<AttachGrant>>,
    /// `None` for a plain volume.
    cipher: Option<Cipher>,
    /// For the newest volume that the session has been told to migrate to.
    next_cipher: Option<(VolumeId, Cipher)>,
    /// Whether a codec completes the writes of whole blocks.
    pub(super) delegates: bool,
    /// Set while a reply is handled that a codec has verified and decrypted for this position.
    pub(super) opened_at: Option<u64>,
    limits: ClientLimits,
    cluster: ClusterId,
    revision: Revision,
    /// The number of PGs in the volume's pool; `None` until the view names the pool.
    pg_count: Option<u32>,
    osds: Osds,
    configs: Configs,
    /// The shared routes that result from the next view.
    offered: Option<Arc<Routes>>,
    /// Whether the router has applied a view itself. The shared routes may then differ from those that it has used.
    has_own_routes: bool,
    direct_reads: direct_reads::DirectReads,
    replicas: replicas::Replicas,
    receipts: staging::Receipts,
    lanes: FlatMap<LaneId, Lane>,
    links: BTreeMap<OsdId, Link>,
    round_trips: BTreeMap<OsdId, Delay>,
    reach: reach::Reach,
    window: Window,
    stacks: Stacks,
    renewal: Renewal,
    /// For a flattened clone, the first stack revision without a base. Blocks that an OSD reports as unwritten for a
    /// part with an older revision may have been filled since.
    flattened: Option<StackRevision>,
    /// Parts whose stack was too old, to be sent with a newer one under a new number.
    restarts: VecDeque<Part>,
    /// The earliest time for the next stack request.
    stack_not_before: Tick,
    next_connection: u64,
    /// The earliest time for the next view request.
    view_not_before: Tick,
    /// The earliest deadline found so far in this step.
    wake_wanted: Option<Tick>,
    wake_armed: Option<Tick>,
}

impl Router {
    pub(super) fn new(mut grant: AttachGrant, limits: ClientLimits, progress: SessionProgress) -> Router {
        let mut stacks = Stacks::new(grant.stack_revision, grant.layers.clone());
        let capability = grant.capability.take().map(|capability| *capability);
        if let Some(capability) = capability {
            stacks.sign_newest(grant.layers.clone(), capability.stack);
        }
        Router {
            stacks,
            renewal: Renewal::new(capability, grant.session, limits.renewal_spread),
            flattened: None,
            restarts: VecDeque::new(),
            stack_not_before: Tick(0),
            grant,
            next: None,
            cipher: None,
            next_cipher: None,
            delegates: false,
            opened_at: None,
            limits,
            cluster: ClusterId::default(),
            revision: Revision(0),
            pg_count: None,
            osds: Osds::default(),
            configs: Configs::default(),
            offered: None,
            has_own_routes: false,
            direct_reads: direct_reads::DirectReads::default(),
            replicas: replicas::Replicas::default(),
            receipts: staging::Receipts::new(),
            lanes: FlatMap::new(),
            links: BTreeMap::new(),
            round_trips: BTreeMap::new(),
            reach: reach::Reach::default(),
            window: Window::new(progress.next_number, &limits),
            next_connection: progress.next_connection,
            view_not_before: Tick(0),
            wake_wanted: None,
            wake_armed: None,
        }
    }

    pub(super) fn progress(&self) -> SessionProgress {
        SessionProgress { next_number: self.window.next().0, next_connection: self.next_connection }
    }

    pub(super) fn take_round_trips(&mut self) -> BTreeMap<OsdId, Delay> {
        std::mem::take(&mut self.round_trips)
    }

    pub(super) fn window(&self) -> &Window {
        &self.window
    }

    /// Whether another part may be given a number now.
    pub(super) fn has_room(&self) -> bool {
        self.pg_count.is_some() && self.next.is_none() && self.window.has_room()
    }

    pub(super) fn grant(&self) -> &AttachGrant {
        &self.grant
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    pub(super) fn has_base(&self) -> bool {
        self.grant.base.is_some()
    }

    /// R28
    pub(super) fn may_lease_map(&self) -> bool {
        !self.grant.shared && !self.grant.read_only
    }

    pub(super) fn stack(&self) -> StackState {
        StackState { revision: self.stacks.newest(), has_base: self.has_base() }
    }

    /// The mapping of chunks to PGs. It is valid whenever parts exist, because none is created until the pool is known.
    pub(super) fn placement(&self) -> Placement {
        Placement { key: self.grant.placement_key, pg_count: self.pg_count.unwrap_or(1) }
    }

    pub(super) fn knows_pool(&self) -> bool {
        self.pg_count.is_some()
    }

    pub(super) fn on_timer(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        self.wake_armed = None;
        self.close_timed_out_links(now, actions);
        self.retry_overdue(now, actions);
        self.probe_doubted(now, actions);
        self.want_stack(now, actions);
        self.pump_all(now, actions);
        if self.lanes.len() > LANE_PRUNE_THRESHOLD {
            self.lanes.retain(|_, lane| !lane.is_idle());
        }
    }

    fn wake_by(&mut self, at: Tick) {
        self.wake_wanted = Some(self.wake_wanted.map_or(at, |wanted| wanted.min(at)));
    }

    /// Sets the timer if it is needed earlier than it is set for. This runs at the end of each step.
    pub(super) fn arm(&mut self, actions: &mut Vec<ClientAction>) {
        let Some(wanted) = self.wake_wanted.take() else { return };
        if self.wake_armed.is_none_or(|armed| wanted < armed) {
            self.wake_armed = Some(wanted);
            actions.push(ClientAction::WakeAt(wanted));
        }
    }

    pub(super) fn assert_invariants(&self) {
        self.window.assert_invariants();
        if cfg!(debug_assertions) {
            for (number, part) in self.window.iter() {
                let waits = self.lanes.get(&part.lane).is_some_and(|lane| lane.waiting.contains(&number));
                let states = [waits, part.sent.is_some(), part.needs_base];
                assert!(states.iter().filter(|is| **is).count() == 1, "{number} is in exactly one state: {states:?}");
            }
            let waiting = self.lanes.sum(|lane| lane.waiting.len());
            assert!(waiting <= self.window.unanswered(), "only unanswered parts wait");
            let is_sent = |number| self.window.get(number).is_some_and(|part| part.sent.is_some());
            let is_stuck = |lane: &Lane| matches!(lane.gate, Gate::Probing { number, .. } if !is_sent(number));
            assert!(!self.lanes.any(is_stuck), "a lane waits only for a probe that is in flight");
        }
    }
}
