//! The barriers that a primary has taken up, indexed by volume and by stage. A schedule can bring thousands at once, so
//! neither a request nor a timer may search them all.

use super::map_leases::MapLeases;
use ashlar_types::view::Barrier;
use ashlar_types::{IdSet, OsdId, Revision, StackRevision, Tick, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(in crate::pg) struct FloorOp {
    pub barrier: Barrier,
    /// It brings a stack that this PG has not served.
    pub raises_stack: bool,
    /// The view that another OSD has relayed it from, until this OSD's own is as new.
    pub relayed: Option<Revision>,
    /// When it was last reported to the metadata service. It is `None` until the barrier has passed.
    reported_at: Option<Tick>,
}

impl FloorOp {
    pub(super) fn new(barrier: Barrier, raises_stack: bool, relayed: Option<Revision>) -> FloorOp {
        FloorOp { barrier, raises_stack, relayed, reported_at: None }
    }

    pub(super) fn is_passed(&self) -> bool {
        self.reported_at.is_some()
    }

    /// L2: whether requests of this revision of the stack have to wait for it.
    pub(in crate::pg) fn is_raising(&self, revision: StackRevision) -> bool {
        self.raises_stack && self.barrier.floor.stack_revision >= revision && !self.is_passed()
    }
}

/// A floor that is on its way to the members.
#[derive(Debug)]
pub(in crate::pg) struct Raising {
    /// The members that have not stored it yet.
    pub missing: BTreeSet<OsdId>,
    pub since: Tick,
}

/// Each barrier is in exactly one of `draining`, `raising` and `passed`.
#[derive(Debug, Default)]
pub(in crate::pg) struct Floors {
    ops: BTreeMap<u64, FloorOp>,
    by_volume: BTreeSet<(VolumeId, u64)>,
    /// These wait for older writes to be decided, for the lease of a map, or for their turn.
    draining: BTreeSet<u64>,
    raising: BTreeMap<u64, Raising>,
    /// In the order of their last reports.
    passed: BTreeSet<(Tick, u64)>,
    /// The view whose barriers were last taken up.
    pub view: Revision,
    /// Whether some barriers wait only for their turn.
    pub has_queued: bool,
    /// The volumes that any of these barriers has named as gone. An elected member may not have stored that yet (R26).
    pub gone: IdSet<VolumeId>,
    pub map_leases: MapLeases,
}

impl Floors {
    #[inline]
    pub(in crate::pg) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub(super) fn get(&self, id: u64) -> Option<&FloorOp> {
        self.ops.get(&id)
    }

    pub(in crate::pg) fn iter(&self) -> impl Iterator<Item = &FloorOp> {
        self.ops.values()
    }

    pub(in crate::pg) fn of_volume(&self, volume: VolumeId) -> impl Iterator<Item = &FloorOp> {
        self.by_volume.range((volume, 0)..=(volume, u64::MAX)).map(|(_, id)| &self.ops[id])
    }

    /// Whether a barrier of the volume has not passed yet.
    pub(in crate::pg) fn is_pending(&self, volume: VolumeId) -> bool {
        self.of_volume(volume).any(|op| !op.is_passed())
    }

    pub(super) fn is_any_pending(&self) -> bool {
        self.passed.len() < self.ops.len()
    }

    pub(in crate::pg) fn raising(&self) -> &BTreeMap<u64, Raising> {
        &self.raising
    }

    pub(super) fn missing_mut(&mut self, id: u64) -> Option<&mut BTreeSet<OsdId>> {
        self.raising.get_mut(&id).map(|raising| &mut raising.missing)
    }

    pub(super) fn await_member(&mut self, member: OsdId) {
        self.raising.values_mut().for_each(|raising| _ = raising.missing.insert(member));
    }

    /// The oldest draining barrier whose id is at least `from`.
    pub(super) fn next_draining(&self, from: u64) -> Option<u64> {
        self.draining.range(from..).next().copied()
    }

    /// The passed barriers that were last reported at `until` or earlier.
    pub(super) fn reported_until(&self, until: Tick) -> Vec<u64> {
        self.passed.range(..=(until, u64::MAX)).map(|(_, id)| *id).collect()
    }

    pub(super) fn insert(&mut self, op: FloorOp) {
        let id = op.barrier.id;
        self.remove(id);
        self.by_volume.insert((op.barrier.volume, id));
        self.draining.insert(id);
        self.ops.insert(id, op);
    }

    pub(super) fn raise(&mut self, id: u64, raising: Raising) {
        assert!(self.draining.remove(&id), "L1: barrier {id} is raised once, after it has drained");
        self.raising.insert(id, raising);
    }

    /// Records a report of the barrier. The first one marks it as passed.
    pub(super) fn report(&mut self, id: u64, now: Tick) {
        let op = self.ops.get_mut(&id).expect("only a known barrier is reported");
        if let Some(earlier) = op.reported_at.replace(now) {
            self.passed.remove(&(earlier, id));
        } else {
            let is_stored = self.raising.remove(&id).is_some_and(|raising| raising.missing.is_empty());
            assert!(is_stored, "barrier {id} passes only when all awaited members have stored its floor");
        }
        self.passed.insert((now, id));
    }

    pub(super) fn remove(&mut self, id: u64) {
        let Some(op) = self.ops.remove(&id) else { return };
        self.by_volume.remove(&(op.barrier.volume, id));
        self.draining.remove(&id);
        self.raising.remove(&id);
        op.reported_at.into_iter().for_each(|at| _ = self.passed.remove(&(at, id)));
    }

    pub(in crate::pg) fn assert_invariants(&self) {
        assert_eq!(self.by_volume.len(), self.ops.len(), "every barrier is indexed by its volume");
        let staged = self.draining.len() + self.raising.len() + self.passed.len();
        assert_eq!(staged, self.ops.len(), "every barrier is in one stage");
    }
}
