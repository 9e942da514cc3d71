//! Finishes the barriers of snapshots when the metadata service fails in the middle of them. One OSD, the coordinator,
//! sends their floors to the primaries, and tells all OSDs which volumes still wait
//! (docs/decisions/026-stacks-are-named-by-clients.md#relayed-barriers).
//!
//! A relay states only facts about a committed view, so any number of coordinators is safe. Ranks merely save messages.

use super::Osd;
use crate::ConnId;
use crate::passes::backlog_delay;
use ashlar_types::control::control_delay;
use ashlar_types::lineage::StackRecord;
use ashlar_types::view::{Barrier, ClusterView};
use ashlar_types::{Duration, Epoch, OsdId, PgId, PoolId, Tick, VolumeId};
use ashlar_wire::{Message, Relay, RelayReply, RelayedFloor};
use std::collections::{BTreeMap, BTreeSet};

/// A metadata service that works replaces a view with pending barriers well within this time.
const STALLED_AFTER: Duration = Duration::from_millis(1000);
/// The OSDs that may begin to coordinate double at this interval.
const STAGGER: Duration = Duration::from_millis(200);
/// The pause between two rounds doubles while no barrier passes.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(1000);
/// A coordinator that is silent for this long is replaced.
const COORDINATOR_TIMEOUT: Duration = Duration::from_millis(3000);
/// Only the newest barriers are relayed, which bounds a message and a round.
const BARRIERS_MAX: usize = 512;

/// Begins anew with each view.
#[derive(Debug, Default)]
pub(super) struct Relaying {
    /// `None` if the view has nothing to relay.
    pub next_at: Option<Tick>,
    stage: Stage,
}

#[derive(Debug, Default)]
enum Stage {
    /// Waits for the metadata service, or for another coordinator.
    #[default]
    Watching,
    /// Gives the OSDs of a higher rank time to begin.
    Candidate,
    Coordinating(Coordinator),
}

#[derive(Debug)]
struct Coordinator {
    /// The barriers that have not passed, each with the primaries that it waits for. `None` stands for PGs without one.
    open: BTreeMap<VolumeId, (RelayedFloor, BTreeSet<Option<OsdId>>)>,
    /// Their volumes, and those of the barriers that are not relayed.
    waiting: BTreeSet<VolumeId>,
    led: BTreeMap<OsdId, Vec<(PgId, Epoch)>>,
    pause: Duration,
}

impl Relaying {
    pub(super) fn new(view: &ClusterView, now: Tick) -> Relaying {
        let stalled_at = now + STALLED_AFTER + control_delay(view.osds.len()) + backlog_delay(view);
        Relaying { next_at: relayable(view).next().map(|_| stalled_at), stage: Stage::Watching }
    }
}

/// The barriers whose stacks OSDs may offer, newest first.
fn relayable(view: &ClusterView) -> impl Iterator<Item = &Barrier> {
    let has_rule =
        |barrier: &&Barrier| barrier.floor.lineage.as_ref().and_then(StackRecord::decode_with_rule).is_some();
    view.barriers.iter().rev().filter(has_rule).take(BARRIERS_MAX)
}

/// Scatters the ids, because neighbours share a host or a rack, and tend to miss the same views.
fn rank(osd: OsdId) -> u32 {
    osd.0.wrapping_mul(0x9e37_79b9)
}

fn running(view: &ClusterView) -> impl Iterator<Item = OsdId> {
    view.osds.values().filter(|info| info.up).map(|info| info.id)
}

impl Coordinator {
    fn new(view: &ClusterView) -> Coordinator {
        let mut led: BTreeMap<OsdId, Vec<_>> = BTreeMap::new();
        let mut primaries: BTreeMap<PoolId, BTreeSet<Option<OsdId>>> = BTreeMap::new();
        for config in view.pgs.values() {
            primaries.entry(config.pg.pool).or_default().insert(config.primary);
            if let Some(primary) = config.primary {
                led.entry(primary).or_default().push((config.pg, config.epoch));
            }
        }
        // An OSD's view does not show which PGs of others have passed, so all primaries of the pool are asked.
        let open = relayable(view).filter_map(|Barrier { id, volume, floor, pgs, .. }| {
            let floor = RelayedFloor { barrier: *id, volume: *volume, pool: pgs.first()?.pool, floor: floor.clone() };
            let asked = primaries.get(&floor.pool)?.clone();
            Some((*volume, (floor, asked)))
        });
        let waiting = view.barriers.iter().map(|barrier| barrier.volume).collect();
        Coordinator { open: open.collect(), waiting, led, pause: PAUSE_MIN }
    }

    fn message(&self, to: OsdId, view: &ClusterView) -> Relay {
        let owed = self.open.values().filter(|(_, primaries)| primaries.contains(&Some(to)));
        let floors: Vec<_> = owed.map(|(floor, _)| floor.clone()).collect();
        let pgs = self.led.get(&to).filter(|_| !floors.is_empty()).cloned().unwrap_or_default();
        Relay { view: view.position(), waiting: self.waiting.iter().copied().collect(), pgs, floors }
    }
}

impl Osd {
    #[cold]
    pub(super) fn relay_barriers(&mut self) {
        let (env, relaying) = (&mut self.env, &mut self.relaying);
        let (me, now) = (env.me(), env.now);
        if let Stage::Candidate = relaying.stage {
            relaying.stage = Stage::Coordinating(Coordinator::new(&env.view));
        }
        let Stage::Coordinating(coordinator) = &mut relaying.stage else {
            let ahead = running(&env.view).filter(|osd| rank(*osd) > rank(me)).count();
            let delay = Duration(STAGGER.0 * u64::from((ahead + 1).ilog2()));
            *relaying = Relaying { next_at: Some(now + delay), stage: Stage::Candidate };
            return;
        };
        relaying.next_at = Some(now + coordinator.pause);
        coordinator.pause = Duration(coordinator.pause.0 * 2).min(PAUSE_MAX);
        for osd in running(&env.view).filter(|osd| *osd != me) {
            if env.net.want(osd, now, &env.view, &mut env.actions).is_none() {
                env.net.send(osd, Message::Relay(coordinator.message(osd, &env.view)), now, &mut env.actions);
            }
        }
        let own = coordinator.message(me, &env.view);
        let reply = self.follow_relay(me, &own);
        self.on_relay_reply(me, &reply);
    }

    #[cold]
    pub(super) fn on_relay(&mut self, conn: ConnId, from: OsdId, relay: &Relay) {
        let reply = self.follow_relay(from, relay);
        self.env.reply(conn, Message::RelayReply(reply));
    }

    fn follow_relay(&mut self, from: OsdId, relay: &Relay) -> RelayReply {
        let mut reply = RelayReply { view: relay.view, passed: Vec::new() };
        let (own, revision) = (self.env.view.position(), relay.view.revision);
        // R14: a newer view is known to continue this OSD's own only if the same leader has published both.
        let is_same_history = relay.view.era == own.era || self.env.view.continues(relay.view);
        if !is_same_history {
            return reply;
        }
        if (revision, rank(from)) > (own.revision, rank(self.env.me())) {
            let next_at = self.relaying.next_at.map(|_| self.env.now + COORDINATOR_TIMEOUT);
            self.relaying = Relaying { next_at, stage: Stage::Watching };
        }
        self.record_position(relay.view);
        self.env.relayed_waits.learn(revision, &relay.waiting);
        for floor in &relay.floors {
            let own = self.env.view.barriers.iter().filter(|barrier| barrier.volume == floor.volume);
            let owing: Vec<PgId> = own.flat_map(|barrier| &barrier.pgs).copied().collect();
            let mut has_passed = true;
            for (pg, epoch) in relay.pgs.iter().filter(|(pg, _)| pg.pool == floor.pool) {
                let pg = self.pgs.get_mut(pg);
                has_passed &=
                    pg.is_some_and(|pg| pg.follow_relayed_floor(revision, *epoch, floor, &owing, &mut self.env));
            }
            reply.passed.extend(has_passed.then_some(floor.volume));
        }
        reply
    }

    #[cold]
    pub(super) fn on_relay_reply(&mut self, from: OsdId, reply: &RelayReply) {
        let Stage::Coordinating(coordinator) = &mut self.relaying.stage else { return };
        if reply.view != self.env.view.position() {
            return;
        }
        for volume in &reply.passed {
            let Some((_, primaries)) = coordinator.open.get_mut(volume) else { continue };
            primaries.remove(&Some(from));
            if primaries.is_empty() {
                coordinator.open.remove(volume);
                coordinator.waiting.remove(volume);
                coordinator.pause = PAUSE_MIN;
                self.relaying.next_at = self.relaying.next_at.min(Some(self.env.now + PAUSE_MIN));
            }
        }
    }
}
