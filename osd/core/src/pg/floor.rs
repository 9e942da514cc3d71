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

mod map_leases;
mod table;

use super::primary::{Queued, check_floor, refusal};
use super::{Pending, Pg, Role};
use crate::bug::Bug;
use crate::env::Env;
use crate::passes::repeat_after;
use crate::store::api::StoreOp;
use ashlar_types::dropped::DropReason;
use ashlar_types::view::{Barrier, ClusterView, Floor};
use ashlar_types::{Epoch, OsdId, PgId, Revision, StackRevision, Tick, VolumeId};
use ashlar_wire::{IoStatus, Message, Outcome, RaiseFloor, RelayedFloor, WriteMeta};
use std::collections::BTreeSet;
pub(super) use table::Floors;
use table::{FloorOp, Raising};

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

impl FloorOp {
    /// Whether a write is older than the floor: of a fenced attachment, or of an older stack; what was admitted before the barrier was
    /// known is all of that. A merge must be decided in any case: the layer below may be dropped with the floor. A destage names no
    /// volume, and matters only where its layer goes.
    fn outdates(&self, write: &WriteMeta) -> bool {
        let floor = &self.barrier.floor;
        let is_outdated =
            || self.raises_stack || write.change.is_merge() || floor.fences(write.attachment, write.generation);
        if write.change.is_destage() {
            return self.barrier.retire.contains(write.chunk.layer);
        }
        write.volume == self.barrier.volume && is_outdated()
    }

    fn message(&self, pg: PgId, epoch: Epoch) -> Message {
        Message::RaiseFloor(RaiseFloor { pg, epoch, barrier: self.barrier.id, fences: self.barrier.fences() })
    }
}

impl Pg {
    /// Goes on with the barriers of the view. Every commit calls this, so only a new view is searched for them.
    pub(super) fn drive_floors(&mut self, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        if env.view.barriers.is_empty() && primary.floors.is_empty() {
            return;
        }
        if std::mem::replace(&mut primary.floors.view, env.view.revision) != env.view.revision
            || Bug::FloorSkipped.is_planted()
        {
            self.take_up_barriers(env);
        }
        let Some(floors) = self.primary().map(|primary| &mut primary.floors) else { return };
        let due = env.now.0.checked_sub(repeat_after(&env.view).0).map(|until| floors.reported_until(Tick(until)));
        let repeated = due.unwrap_or_default();
        repeated.iter().for_each(|id| floors.report(*id, env.now));
        repeated.into_iter().for_each(|id| env.passes.add_barrier(id, self.id));
        let mut from = 0;
        while let Some(floors) = self.primary().map(|primary| &mut primary.floors) {
            let has_room = floors.raising().len() < RAISING_MAX.min(env.config.scan_page);
            let next = floors.next_draining(from);
            floors.has_queued = next.is_some() && !has_room;
            let Some(id) = next.filter(|_| has_room) else { break };
            self.raise_if_drained(id, env);
            from = id + 1;
        }
        self.arm_timer(env);
    }

    pub(crate) fn is_raising_a_floor(&self) -> bool {
        matches!(&self.role, Role::Active(primary) if primary.floors.is_any_pending())
    }

    /// Takes up new barriers, and forgets those that the view has forgotten.
    fn take_up_barriers(&mut self, env: &mut Env) {
        let pg = self.id;
        let Some(primary) = self.primary() else { return };
        let waiting = Vec::from_iter(env.view.barriers.iter().filter(|barrier| barrier.pgs.binary_search(&pg).is_ok()));
        let mut wanted = Vec::from_iter(waiting.iter().map(|barrier| barrier.id));
        wanted.sort_unstable();
        // A view seldom brings or ends a barrier of each PG, and the rest costs much more than this comparison.
        if primary.floors.iter().map(|op| &op.barrier.id).eq(&wanted) {
            return;
        }
        let own = |Barrier { id, volume, floor, gone, retire, .. }: &Barrier| {
            let (floor, gone, retire) = (floor.clone(), gone.clone(), retire.clone());
            Barrier { id: *id, volume: *volume, floor, gone, retire, pgs: vec![pg] }
        };
        let new = Vec::from_iter(waiting.into_iter().filter(|it| primary.floors.get(it.id).is_none()).map(own));
        // Another barrier may take the place of one that was under way here.
        let is_raising =
            |volume: &VolumeId| primary.floors.of_volume(*volume).any(|op| op.is_raising(StackRevision::FIRST));
        let raising: BTreeSet<VolumeId> = new.iter().map(|barrier| barrier.volume).filter(is_raising).collect();
        let is_ahead = |op: &FloorOp| op.relayed.is_some_and(|view| view > env.view.revision);
        let has_ended = |op: &&FloorOp| wanted.binary_search(&op.barrier.id).is_err() && !is_ahead(op);
        let ended = Vec::from_iter(primary.floors.iter().filter(has_ended).map(|op| op.barrier.id));
        ended.into_iter().for_each(|id| primary.floors.remove(id));
        let mut fresh = Vec::new();
        for barrier in new.into_iter().take(if Bug::BarriersPassTogether.is_planted() { 1 } else { usize::MAX }) {
            let known = env.store.pg(pg).and_then(|s| s.fences.floors.get(&barrier.volume)).map(|f| f.stack_revision);
            let is_new = barrier.floor.stack_revision > known.unwrap_or_default().max(StackRevision::FIRST);
            let raises_stack = is_new || raising.contains(&barrier.volume);
            if Bug::FloorSkipped.is_planted() {
                env.passes.add_barrier(barrier.id, pg);
                continue;
            }
            primary.floors.gone.extend(&barrier.gone);
            fresh.push((barrier.volume, barrier.floor.clone()));
            primary.floors.insert(FloorOp::new(barrier, raises_stack, None));
        }
        for (volume, floor) in fresh {
            self.refuse_below(volume, &floor, env);
        }
    }

    /// Takes up a floor from another OSD's view, in which this PG has `epoch`. Returns whether all awaited members
    /// durably refuse the older stacks. `owing` are the PGs that owe a barrier of the volume in this OSD's own view.
    pub(crate) fn follow_relayed_floor(
        &mut self,
        view: Revision,
        epoch: Epoch,
        relayed: &RelayedFloor,
        owing: &[PgId],
        env: &mut Env,
    ) -> bool {
        let (pg, volume, floor) = (self.id, relayed.volume, &relayed.floor);
        // Every later epoch then comes with a view that has the barrier, so no successor admits what is refused here.
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return false };
        if primary.floors.is_pending(volume) {
            return false;
        }
        let stored = env.store.pg(pg).and_then(|s| s.fences.floors.get(&volume));
        if stored.is_some_and(|stored| stored.stack_revision >= floor.stack_revision) {
            return true;
        }
        // R25: the barrier of a small volume involves only some PGs, and this view shows which still owe one.
        if view <= env.view.revision && !owing.contains(&pg) {
            return true;
        }
        if view > env.view.revision {
            let (id, (gone, retire)) = (relayed.barrier | RELAYED, Default::default());
            let barrier = Barrier { id, volume, floor: floor.clone(), gone, retire, pgs: vec![pg] };
            primary.floors.insert(FloorOp::new(barrier, true, Some(view)));
            self.refuse_below(volume, floor, env);
            self.raise_if_drained(id, env);
            self.arm_timer(env);
        }
        false
    }

    /// Queued requests below the floor will never start.
    fn refuse_below(&mut self, volume: VolumeId, floor: &Floor, env: &mut Env) {
        let epoch = self.config.epoch;
        let is_below = |q: &Queued| q.request.volume == volume && check_floor(floor, &q.request).is_err();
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
            let status = check_floor(floor, &queued.request).err().unwrap_or(IoStatus::Fenced);
            env.reply(queued.conn, refusal(queued.request.op, status, epoch));
        }
        let chunks: Vec<_> = primary.chunks.keys().copied().collect();
        for chunk in chunks {
            self.start_queued(chunk, env);
        }
    }

    /// Sends a draining barrier's floor to the members, unless an older write is undecided (L1) or a map is leased (R28).
    fn raise_if_drained(&mut self, id: u64, env: &mut Env) {
        let (pg, now, me, epoch) = (self.id, env.now, env.me(), self.config.epoch);
        let has_min_size = self.has_min_size(false);
        let Role::Active(primary) = &mut self.role else { return };
        let Some(op) = primary.floors.get(id) else { return };
        let leased_until = primary.floors.map_leases.end_for(&op.barrier);
        if now < leased_until && !Bug::MapLeaseIgnored.is_planted() {
            return env.wake(pg, leased_until);
        }
        // What has begun and is not in a chain yet meets the floor in `propose`.
        let must_drain = has_min_size || op.raises_stack || !op.barrier.retire.is_empty();
        if must_drain && primary.chunks.values().flat_map(|c| &c.chain).any(|w| op.outdates(&w.write)) {
            return;
        }
        let (message, fences, in_sync) = (op.message(pg, epoch), op.barrier.fences(), &self.config.in_sync);
        let recipients: BTreeSet<OsdId> = in_sync.iter().chain(primary.joins.keys()).copied().collect();
        let missing = in_sync.iter().chain(&primary.pending_add).copied().collect();
        primary.floors.raise(id, Raising { missing, since: now });
        // A member that knows the floor must know what was decided before it.
        self.send_commits_now(env);
        for member in recipients.into_iter().filter(|member| *member != me) {
            env.send(pg, member, message.clone());
        }
        env.drop_fenced_sessions(pg, &fences);
        env.store(pg, StoreOp::RaiseFloor { pg, fences }, Pending::OwnFloor { epoch, barrier: id });
    }

    pub(crate) fn on_floor_raised(&mut self, from: OsdId, epoch: Epoch, barrier: u64, outcome: Outcome, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let is_relayed = primary.floors.get(barrier).is_some_and(|op| op.relayed.is_some());
        let Some(missing) = primary.floors.missing_mut(barrier) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        if outcome != Outcome::Ok {
            return;
        }
        missing.remove(&from);
        if missing.is_empty() && is_relayed {
            // The metadata service hears of it when the view has brought the whole barrier.
            primary.floors.remove(barrier);
        } else if missing.is_empty() {
            primary.floors.report(barrier, now);
            env.passes.add_barrier(barrier, pg);
            if Bug::BarriersPassTogether.is_planted() {
                let others = env.view.barriers.iter().filter(|other| other.pgs.contains(&pg));
                others.for_each(|other| env.passes.add_barrier(other.id, pg));
            }
        }
        // The next ones go together, so that they share a write to each disk.
        if primary.floors.has_queued && primary.floors.raising().is_empty() {
            self.drive_floors(env);
        }
    }

    /// A member that was proposed for `in_sync` must have every floor before its barrier is passed.
    pub(super) fn await_floors_of(&mut self, member: OsdId, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        primary.floors.await_member(member);
        self.resend_floors(member, env);
    }

    pub(super) fn resend_floors(&mut self, member: OsdId, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let owed = primary.floors.raising().iter().filter(|(_, raising)| raising.missing.contains(&member));
        for op in owed.filter_map(|(id, _)| primary.floors.get(*id)) {
            env.net.send(member, op.message(pg, epoch), env.now, &mut env.actions);
        }
    }
}
