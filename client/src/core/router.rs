//! Brings each part to the primary of its PG and its answer back, whatever happens on the way: one number for each part, sent
//! again under the same number until it is answered (R10). Here are its state and its timer. A part leaves in `send`, over one of the
//! `links`, and ends in `answers`; `view` and `grant` take in what the metadata service says. Some reads try a short cut first (`keepers`, `replicas`).
//!
//! T1: a part waits in the lane of its PG, or is sent, or waits for its base; one of them. T2: a part that is answered is out of the window, so it
//! can't be sent again. T3 is in links.rs, T4 in send.rs.

mod answers;
mod change_over;
mod grant;
mod keepers;
mod links;
mod load;
mod reach;
mod replicas;
mod send;
mod view;
mod waits;

pub use replicas::ReadPolicy;

use super::base::Stretch;
use super::lane::{Gate, Lane, LaneId};
use super::layers::Placement;
use super::link::Link;
use super::part::{Part, PartOutput};
use super::presence::StackState;
use super::renewal::Renewal;
use super::routes::{Configs, Osds, Routes};
use super::stacks::Stacks;
use super::window::Window;
use super::{ClientAction, ClientLimits, Delay, SessionProgress};
use ashlar_types::control::AttachGrant;
use ashlar_types::{BlockError, ClusterId, FlatMap, OpNumber, OsdId, Revision, StackRevision, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A session with more lanes drops the idle ones. Otherwise each open volume would keep two for every PG of its pool.
const LANES_KEPT: usize = 256;

/// What an answer means for the request behind it.
pub(super) enum Verdict {
    Settled(Part, Result<PartOutput, BlockError>),
    /// A part that reads was answered; what is open is the base's.
    Open(Part, Vec<Stretch>),
    /// A write that needs blocks of the base, and goes on with [`Router::resend`].
    NeedsBase(OpNumber),
    /// The session is over.
    Fenced,
}

#[derive(Debug)]
pub(super) struct Router {
    grant: AttachGrant,
    /// In the pool that the volume has migrated to, until the session has changed over.
    next: Option<Box<AttachGrant>>,
    limits: ClientLimits,
    cluster: ClusterId,
    revision: Revision,
    /// PGs of the volume's pool; `None` until the view names the pool.
    pg_count: Option<u32>,
    osds: Osds,
    configs: Configs,
    /// For the next view.
    offered: Option<Arc<Routes>>,
    /// Whether it has applied a view by itself. The shared routes may then differ from what it has acted on.
    has_own_routes: bool,
    keepers: keepers::Keepers,
    replicas: replicas::Replicas,
    lanes: FlatMap<LaneId, Lane>,
    links: BTreeMap<OsdId, Link>,
    round_trips: BTreeMap<OsdId, Delay>,
    reach: reach::Reach,
    window: Window,
    stacks: Stacks,
    renewal: Renewal,
    /// Of a clone that was flattened: the first stack with which it stands on nothing. What an OSD calls unwritten in answer to a part with an older
    /// one may have been filled since.
    flattened: Option<StackRevision>,
    /// Parts whose stack was too old, to be sent with a newer one under a new number.
    restarts: VecDeque<Part>,
    /// No demand for the stack before then.
    stack_not_before: Tick,
    next_connection: u64,
    /// No demand for the view before then.
    view_not_before: Tick,
    /// The earliest time at which something must be looked at, as far as found in this step.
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
            limits,
            cluster: ClusterId::default(),
            revision: Revision(0),
            pg_count: None,
            osds: Osds::default(),
            configs: Configs::default(),
            offered: None,
            has_own_routes: false,
            keepers: keepers::Keepers::default(),
            replicas: replicas::Replicas::default(),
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

    pub(super) fn has_base(&self) -> bool {
        self.grant.base.is_some()
    }

    pub(super) fn stack(&self) -> StackState {
        StackState { revision: self.stacks.newest(), has_base: self.has_base() }
    }

    /// Known when parts are: they are made when the pool is known.
    pub(super) fn placement(&self) -> Placement {
        Placement { key: self.grant.placement_key, pg_count: self.pg_count.unwrap_or(1) }
    }

    pub(super) fn knows_pool(&self) -> bool {
        self.pg_count.is_some()
    }

    pub(super) fn on_timer(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        self.wake_armed = None;
        self.give_up_slow_links(now, actions);
        self.repeat_unanswered(now, actions);
        self.probe_doubted(now, actions);
        self.want_stack(now, actions);
        self.pump_all(now, actions);
        if self.lanes.len() > LANES_KEPT {
            self.lanes.retain(|_, lane| !lane.is_idle());
        }
    }

    fn wake_by(&mut self, at: Tick) {
        self.wake_wanted = Some(self.wake_wanted.map_or(at, |wanted| wanted.min(at)));
    }

    /// At the end of each step: asks for the clock if it is needed earlier than it was asked for.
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
                assert!(states.iter().filter(|is| **is).count() == 1, "T1: {number} waits or is sent: {states:?}");
            }
            let waiting = self.lanes.sum(|lane| lane.waiting.len());
            assert!(waiting <= self.window.unanswered(), "T2: only unanswered parts wait");
            let is_sent = |number| self.window.get(number).is_some_and(|part| part.sent.is_some());
            let is_stuck = |lane: &Lane| matches!(lane.gate, Gate::Probing { number, .. } if !is_sent(number));
            assert!(!self.lanes.any(is_stuck), "a lane waits only for a part that is being done");
        }
    }
}
