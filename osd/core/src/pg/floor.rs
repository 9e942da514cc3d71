//! Barriers at the primary (docs/internals/replication.md#fencing): from the moment a barrier is known nothing below
//! its floor is admitted; it is passed when no older write is undecided and the floor is durable on everybody who is
//! awaited.
//!
//! Below `min_size` older writes cannot be decided. They need not be waited for then: all in-sync members hold them already, nothing below
//! the floor can be prepared any more, and R6 lets nobody read past them, so they count as written before the barrier. Not so where a layer is
//! frozen or dropped.
//!
//! L1: a frozen layer has no undecided write: a barrier that brings a new stack waits for all that was admitted by the old one. (A member that
//! alone survives a failover may still have one undecided that was committed elsewhere; `stack` doesn't read past it.) L2: a PG serves a
//! stack only when its barrier is passed here, and from the moment that the barrier is known nothing by an older one: so all clients of a
//! volume see the same stack, whoever has heard of it first.

use super::primary::{Queued, check_floor, refusal};
use super::{Pending, Pg, Role};
use crate::env::Env;
use crate::passes::repeat_after;
use crate::policy::{Bug, Policy};
use crate::store::api::StoreOp;
use ashlar_types::dropped::DropReason;
use ashlar_types::view::{Barrier, ClusterView, Floor};
use ashlar_types::{Epoch, LayerId, Level, OsdId, Revision, StackRevision, Tick, VolumeId};
use ashlar_wire::{IoStatus, Message, Outcome, RaiseFloor, RelayedFloor, WriteMeta};
use std::collections::BTreeSet;

/// Marks the id of a relayed barrier. It drops no layers, so a member's reply to it must not count for the whole barrier.
const RELAYED: u64 = 1 << 63;
/// The most floors that a PG has on their way to its members. With the barriers of a thousand volumes at once, members
/// would reply so late that they were dropped.
const RAISING_MAX: usize = 16;

/// The volumes that wait for a barrier, according to the newest view that was relayed (osd/relay.rs).
#[derive(Debug, Default)]
pub(crate) struct RelayedWaits {
    view: Revision,
    volumes: BTreeSet<VolumeId>,
}

impl RelayedWaits {
    pub(crate) fn learn(&mut self, view: Revision, waiting: &[VolumeId]) {
        if view >= self.view {
            // Within one view, barriers only pass.
            let still_waits = |volume: &VolumeId| view > self.view || self.volumes.contains(volume);
            *self = RelayedWaits { view, volumes: waiting.iter().copied().filter(still_waits).collect() };
        }
    }

    /// Whether any of `volumes` has a pending barrier. Only the newer source covers every floor that a primary has.
    pub(super) fn is_any_pending(&self, volumes: &[VolumeId], own: &ClusterView) -> bool {
        if self.view >= own.revision {
            volumes.iter().any(|volume| self.volumes.contains(volume))
        } else {
            own.barriers.iter().any(|barrier| volumes.contains(&barrier.volume))
        }
    }
}

#[derive(Debug)]
pub(super) struct FloorOp {
    barrier: Barrier,
    /// It brings a stack that this PG has not served.
    raises_stack: bool,
    /// The view that another OSD has relayed it from, until this OSD's own is as new.
    relayed: Option<Revision>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Older writes are still undecided.
    Draining,
    Raising {
        missing: BTreeSet<OsdId>,
        since: Tick,
    },
    Passed {
        reported_at: Tick,
    },
}

impl FloorOp {
    pub(super) fn volume(&self) -> VolumeId {
        self.barrier.volume
    }

    pub(super) fn floor(&self) -> &Floor {
        &self.barrier.floor
    }

    /// L2: whether requests of this revision of the stack have to wait for it.
    pub(super) fn is_raising(&self, revision: StackRevision) -> bool {
        self.raises_stack
            && self.barrier.floor.stack_revision >= revision
            && !matches!(self.stage, Stage::Passed { .. })
    }

    pub(super) fn is_passed(&self) -> bool {
        matches!(self.stage, Stage::Passed { .. })
    }

    fn awaits_members(&self) -> bool {
        matches!(self.stage, Stage::Raising { .. })
    }

    pub(super) fn retires_layer(&self, layer: LayerId) -> bool {
        self.barrier.retire.contains(layer)
    }

    /// Whether layers are dropped with it.
    pub(super) fn retires(&self) -> bool {
        !self.barrier.retire.is_empty()
    }

    /// Whether a write is older than the floor: of a fenced attachment, or of an older stack; what was admitted before the barrier was
    /// known is all of that. A merge must be decided in any case: the layer below may be dropped with the floor. A destage names no
    /// volume, and matters only where its layer goes.
    fn outdates(&self, write: &WriteMeta) -> bool {
        let floor = &self.barrier.floor;
        let is_outdated =
            || self.raises_stack || write.change.is_merge() || floor.fences(write.attachment, write.generation);
        if write.change.is_destage() {
            return self.retires_layer(write.chunk.layer);
        }
        write.volume == self.barrier.volume && is_outdated()
    }

    /// Members that have not stored the floor yet, each with the time of the request.
    pub(super) fn awaited(&self) -> Vec<(OsdId, Tick)> {
        match &self.stage {
            Stage::Raising { missing, since } => missing.iter().map(|member| (*member, *since)).collect(),
            _ => vec![],
        }
    }

    fn message(&self, pg: ashlar_types::PgId, epoch: Epoch) -> Message {
        Message::RaiseFloor(RaiseFloor { pg, epoch, barrier: self.barrier.id, fences: self.barrier.fences() })
    }
}

impl Pg {
    /// Goes on with the barriers of the view. Every commit calls this, so only a new view is searched for them.
    pub(super) fn drive_floors<P: Policy>(&mut self, env: &mut Env<P>) {
        let Some(primary) = self.primary() else { return };
        if env.view.barriers.is_empty() && primary.floors.is_empty() {
            return;
        }
        if std::mem::replace(&mut primary.floors_view, env.view.revision) != env.view.revision
            || P::has(Bug::FloorSkipped)
        {
            self.take_up_barriers(env);
        }
        let (now, repeat_after) = (env.now, repeat_after(&env.view));
        let is_due = |(_, op): &(&u64, &FloorOp)| match op.stage {
            Stage::Draining => true,
            Stage::Raising { .. } => false,
            Stage::Passed { reported_at } => reported_at + repeat_after <= now,
        };
        let Some(primary) = self.primary() else { return };
        let due: Vec<_> = primary.floors.iter().filter(is_due).map(|(id, op)| (*id, op.is_passed())).collect();
        let raising = primary.floors.values().filter(|op| op.awaits_members()).count();
        let (mut room, mut has_queued) = (RAISING_MAX.min(env.config.scan_page).saturating_sub(raising), false);
        for (id, is_passed) in due {
            if !is_passed && room == 0 {
                has_queued = true;
                continue;
            }
            self.drive_floor(id, env);
            room -= usize::from(self.primary().and_then(|p| p.floors.get(&id)).is_some_and(FloorOp::awaits_members));
        }
        self.primary().into_iter().for_each(|primary| primary.has_queued_floors = has_queued);
        self.arm_timer(env);
    }

    pub(crate) fn is_raising_a_floor(&self) -> bool {
        matches!(&self.role, Role::Active(primary) if primary.floors.values().any(|op| !op.is_passed()))
    }

    /// Takes up new barriers, and forgets those that the view has forgotten.
    fn take_up_barriers<P: Policy>(&mut self, env: &mut Env<P>) {
        let pg = self.id;
        let Some(primary) = self.primary() else { return };
        let waiting = Vec::from_iter(env.view.barriers.iter().filter(|barrier| barrier.pgs.binary_search(&pg).is_ok()));
        let mut wanted = Vec::from_iter(waiting.iter().map(|barrier| barrier.id));
        wanted.sort_unstable();
        // A view seldom brings or ends a barrier of each PG, and the rest costs much more than this comparison.
        if primary.floors.keys().eq(&wanted) {
            return;
        }
        let own = |Barrier { id, volume, floor, gone, retire, .. }: &Barrier| {
            let (floor, gone, retire) = (floor.clone(), gone.clone(), retire.clone());
            Barrier { id: *id, volume: *volume, floor, gone, retire, pgs: vec![pg] }
        };
        let new = Vec::from_iter(waiting.into_iter().filter(|it| !primary.floors.contains_key(&it.id)).map(own));
        // Another barrier may take the place of one that was under way here.
        let is_raising = |f: &FloorOp| !new.is_empty() && f.is_raising(StackRevision::FIRST);
        let raising: BTreeSet<VolumeId> =
            primary.floors.values().filter(|f| is_raising(f)).map(FloorOp::volume).collect();
        let is_ahead = |op: &FloorOp| op.relayed.is_some_and(|view| view > env.view.revision);
        primary.floors.retain(|id, op| wanted.binary_search(id).is_ok() || is_ahead(op));
        let mut fresh = Vec::new();
        for barrier in new.into_iter().take(if P::has(Bug::BarriersPassTogether) { 1 } else { usize::MAX }) {
            let known = env.store.pg(pg).and_then(|s| s.fences.floors.get(&barrier.volume)).map(|f| f.stack_revision);
            let is_new = barrier.floor.stack_revision > known.unwrap_or_default().max(StackRevision::FIRST);
            let raises_stack = is_new || raising.contains(&barrier.volume);
            if P::has(Bug::FloorSkipped) {
                env.passes.add_barrier(barrier.id, pg);
                continue;
            }
            fresh.push((barrier.volume, barrier.floor.clone()));
            primary.floors.insert(barrier.id, FloorOp { barrier, raises_stack, relayed: None, stage: Stage::Draining });
        }
        for (volume, floor) in fresh {
            self.refuse_below(volume, &floor, env);
        }
    }

    /// Takes up a floor from another OSD's view, in which this PG has `epoch`. Returns whether all awaited members
    /// durably refuse the older stacks.
    pub(crate) fn follow_relayed_floor<P: Policy>(
        &mut self,
        view: Revision,
        epoch: Epoch,
        relayed: &RelayedFloor,
        env: &mut Env<P>,
    ) -> bool {
        let (pg, volume, floor) = (self.id, relayed.volume, &relayed.floor);
        // Every later epoch then comes with a view that has the barrier, so no successor admits what is refused here.
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return false };
        if primary.floors.values().any(|op| op.volume() == volume && !op.is_passed()) {
            return false;
        }
        let stored = env.store.pg(pg).and_then(|s| s.fences.floors.get(&volume));
        if stored.is_some_and(|stored| stored.stack_revision >= floor.stack_revision) {
            return true;
        }
        // R25: the barrier of a small volume involves only some PGs, and this view shows which still owe one.
        let is_owed = |barrier: &Barrier| barrier.volume == volume && barrier.pgs.binary_search(&pg).is_ok();
        if view <= env.view.revision && env.view.has_level(Level::SEVEN) && !env.view.barriers.iter().any(is_owed) {
            return true;
        }
        if view > env.view.revision {
            let (id, (gone, retire)) = (relayed.barrier | RELAYED, Default::default());
            let barrier = Barrier { id, volume, floor: floor.clone(), gone, retire, pgs: vec![pg] };
            primary
                .floors
                .insert(id, FloorOp { barrier, raises_stack: true, relayed: Some(view), stage: Stage::Draining });
            self.refuse_below(volume, floor, env);
            self.drive_floor(id, env);
            self.arm_timer(env);
        }
        false
    }

    /// Queued requests below the floor will never start.
    fn refuse_below<P: Policy>(&mut self, volume: VolumeId, floor: &Floor, env: &mut Env<P>) {
        let epoch = self.config.epoch;
        let is_below = |q: &Queued| q.request.volume == volume && check_floor::<P>(floor, &q.request).is_err();
        let Some(primary) = self.primary() else { return };
        let mut refused = Vec::new();
        for ops in primary.chunks.values_mut() {
            refused.extend(ops.queue.iter().filter(|q| is_below(q)).cloned());
            ops.queue.retain(|q| !is_below(q));
        }
        refused.extend(primary.unleased.iter().filter(|q| is_below(q)).cloned());
        primary.unleased.retain(|q| !is_below(q));
        for queued in refused {
            primary.ops.remove(&queued.request.op);
            let status = check_floor::<P>(floor, &queued.request).err().unwrap_or(IoStatus::Fenced);
            env.reply(queued.conn, refusal(queued.request.op, status, epoch));
        }
        let chunks: Vec<_> = primary.chunks.keys().copied().collect();
        for chunk in chunks {
            self.start_queued(chunk, env);
        }
    }

    fn drive_floor<P: Policy>(&mut self, id: u64, env: &mut Env<P>) {
        let (pg, now, me, epoch) = (self.id, env.now, env.me(), self.config.epoch);
        let has_min_size = self.has_min_size::<P>(false);
        let Role::Active(primary) = &mut self.role else { return };
        let Some(op) = primary.floors.get(&id) else { return };
        match &op.stage {
            Stage::Draining => {
                // What has begun and is not in a chain yet meets the floor in `propose`.
                let must_drain = has_min_size || op.raises_stack || !op.barrier.retire.is_empty();
                let is_undecided = primary.chunks.values().flat_map(|c| &c.chain).any(|w| op.outdates(&w.write));
                if must_drain && is_undecided {
                    return;
                }
                let (message, in_sync) = (op.message(pg, epoch), self.config.in_sync.clone());
                let joining: Vec<OsdId> = primary.joins.keys().copied().collect();
                let missing: BTreeSet<OsdId> = in_sync.iter().chain(&primary.pending_add).copied().collect();
                let barrier = op.barrier.clone();
                if let Some(op) = primary.floors.get_mut(&id) {
                    op.stage = Stage::Raising { missing, since: now };
                }
                // Who knows the floor knows what was decided before it.
                self.send_commits_now(env);
                let mut recipients: BTreeSet<OsdId> = in_sync.into_iter().chain(joining).collect();
                recipients.remove(&me);
                for member in recipients {
                    env.send(pg, member, message.clone());
                }
                let fences = barrier.fences();
                env.drop_fenced_sessions(pg, &fences);
                env.store(pg, StoreOp::RaiseFloor { pg, fences }, Pending::OwnFloor { epoch, barrier: id });
            }
            Stage::Raising { .. } => {}
            Stage::Passed { .. } => {
                if let Some(op) = primary.floors.get_mut(&id) {
                    op.stage = Stage::Passed { reported_at: now };
                }
                env.passes.add_barrier(id, pg);
            }
        }
    }

    pub(crate) fn on_floor_raised<P: Policy>(
        &mut self,
        from: OsdId,
        epoch: Epoch,
        barrier: u64,
        outcome: Outcome,
        env: &mut Env<P>,
    ) {
        let (pg, now) = (self.id, env.now);
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let Some(op) = primary.floors.get_mut(&barrier) else { return env.dropped.count(DropReason::NotAwaited) };
        let Stage::Raising { missing, .. } = &mut op.stage else { return env.dropped.count(DropReason::NotAwaited) };
        if outcome != Outcome::Ok {
            return;
        }
        missing.remove(&from);
        if missing.is_empty() && op.relayed.is_some() {
            // The metadata service hears of it when the view has brought the whole barrier.
            primary.floors.remove(&barrier);
        } else if missing.is_empty() {
            op.stage = Stage::Passed { reported_at: now };
            env.passes.add_barrier(barrier, pg);
            if P::has(Bug::BarriersPassTogether) {
                let others = env.view.barriers.iter().filter(|other| other.pgs.contains(&pg));
                others.for_each(|other| env.passes.add_barrier(other.id, pg));
            }
        }
        // The next ones go together, so that they share a write to each disk.
        if primary.has_queued_floors && !primary.floors.values().any(FloorOp::awaits_members) {
            self.drive_floors(env);
        }
    }

    /// A member that was proposed for `in_sync` must have every floor before its barrier is passed.
    pub(super) fn await_floors_of<P: Policy>(&mut self, member: OsdId, env: &mut Env<P>) {
        let Some(primary) = self.primary() else { return };
        for op in primary.floors.values_mut() {
            if let Stage::Raising { missing, .. } = &mut op.stage {
                missing.insert(member);
            }
        }
        self.resend_floors(member, env);
    }

    pub(super) fn resend_floors<P: Policy>(&mut self, member: OsdId, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        for op in primary.floors.values() {
            if matches!(&op.stage, Stage::Raising { missing, .. } if missing.contains(&member)) {
                env.net.send(member, op.message(pg, epoch), env.now, &mut env.actions);
            }
        }
    }
}
