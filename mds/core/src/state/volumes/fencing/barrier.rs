//! Floors and barriers (docs/internals/replication.md#fencing): a volume's floor rises, and a barrier carries it to the
//! PGs of the volume (span.rs).
//! A volume has at most one pending barrier. Where the floor rises meanwhile, a new barrier over all of them takes its place:
//! its floor includes the old one, and so do the layers to drop, so nothing is forgotten.

use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, Outcome};
use ashlar_types::control::PassReport;
use ashlar_types::view::{Barrier, Floor};
use ashlar_types::{BootId, IdSet, LayerId, PgId, PoolId, VolumeId};
use std::collections::BTreeSet;
use std::ops::Bound;

impl ClusterState {
    /// Raises the floor of a volume and starts the barrier that makes it hold.
    pub(in crate::state) fn raise_floor(&mut self, volume: VolumeId, raise: impl FnOnce(&mut Floor)) {
        self.touch_view();
        let size = self.describe(self.backing(volume)).size;
        let backing = self.volumes.table.backing_mut(volume);
        raise(&mut backing.floor);
        backing.floor.stack_revision = backing.floor.stack_revision.max(backing.stack_revision);
        backing.extend_span(size);
        let id = self.next.barrier;
        self.next.barrier += 1;
        let replaced = backing.barrier.replace(id).and_then(|replaced| self.volumes.barriers.remove(&replaced));
        let floor = backing.floor.clone();
        let mut gone = if floor.closed { self.ids_gone_with(volume) } else { IdSet::default() };
        let mut retire = self.retired_ids(self.backing(volume));
        match replaced {
            Some(replaced) => {
                retire.extend(&replaced.retire);
                if self.rules().inherits_gone_ids() {
                    gone.extend(&replaced.gone);
                }
            }
            None if !retire.is_empty() => self.add_dead_layers(volume, &mut retire),
            None => {}
        }
        let pgs = self.pgs_of_volume(self.backing(volume));
        self.volumes.barriers.insert(id, Barrier { id, volume, floor, gone, retire, pgs });
    }

    /// For PGs that have missed barriers which are passed. Each volume of the pool has a pending one: together these retire all ids that no layer of
    /// the pool has, each the gaps below its own layers, so that none grows with the pool.
    pub(in crate::state) fn retire_the_dead(&mut self, pool: PoolId) {
        let of_pool = self.volumes.layers.iter().map(|(id, layer)| (id.0, self.backing(layer.volume)));
        let mut living: Vec<_> = of_pool.filter(|(_, v)| v.pool == pool).map(|(id, v)| (id, v.barrier)).collect();
        living.extend(living.last().map(|(_, barrier)| (self.next.layer, *barrier)));
        let mut first = 1;
        for (id, barrier) in living {
            let barrier = barrier.and_then(|id| self.volumes.barriers.get_mut(&id)).expect("the caller has raised it");
            if first < id {
                barrier.retire.insert(LayerId(first), LayerId(id - 1));
            }
            first = id + 1;
        }
    }

    /// The same for volumes: together, the pending barriers name as gone all ids that no volume of the pool has.
    pub(in crate::state) fn fence_the_deleted(&mut self, pool: PoolId) {
        let of_pool = self.backings().values().filter(|backing| backing.pool == pool);
        let mut living: Vec<_> = of_pool.map(|backing| (backing.id.0, backing.barrier)).collect();
        living.extend(living.last().map(|(_, barrier)| (self.next.volume, *barrier)));
        let mut first = 1;
        for (id, barrier) in living {
            let barrier = barrier.and_then(|id| self.volumes.barriers.get_mut(&id)).expect("the caller has raised it");
            if first < id {
                barrier.gone.insert(VolumeId(first), VolumeId(id - 1));
            }
            first = id + 1;
        }
    }

    /// The ids that no volume of the pool has or will have once `volume` is gone, as far as they lie beside its own.
    /// Told so generously, what PGs keep of the dead are the gaps between the living, however many there were. Those being deleted
    /// count as living: what they still have under way ends with their own barriers.
    fn ids_gone_with(&self, volume: VolumeId) -> IdSet<VolumeId> {
        let ended = self.backing(volume);
        let in_pool = |(_, v): &(&VolumeId, &Backing)| v.pool == ended.pool;
        let before = self.backings().range(..volume).rfind(in_pool).map_or(0, |(id, _)| id.0);
        let behind = (Bound::Excluded(volume), Bound::Unbounded);
        let after = self.backings().range(behind).find(in_pool).map_or(self.next.volume, |(id, _)| id.0);
        IdSet::range(VolumeId(before + 1), VolumeId(after - 1))
    }

    /// A barrier that isn't known was passed or replaced before: the answer to a late or repeated message is the same.
    pub(in crate::state) fn barrier_passed(&mut self, id: u64, pgs: &[PgId]) -> Outcome {
        let Some(barrier) = self.volumes.barriers.get_mut(&id) else {
            return self.unchanged();
        };
        if !remove_passed(&mut barrier.pgs, pgs) {
            return self.unchanged();
        }
        let (volume, is_passed) = (barrier.volume, barrier.pgs.is_empty());
        self.note_barrier_passed(pgs);
        if is_passed {
            self.volumes.barriers.remove(&id);
            self.floor_holds(volume);
        }
        self.touch_view();
        self.done()
    }

    /// R24: the same as a report of each barrier and each merge alone.
    pub(in crate::state) fn passed(&mut self, report: &PassReport) -> Outcome {
        // A finished merge replaces its volume's barrier, so the barriers come first.
        for pass in &report.barriers {
            let pgs = pass.pgs();
            pass.ids.iter().try_for_each(|id| self.barrier_passed(*id, &pgs).map(drop))?;
        }
        for pass in &report.merges {
            let pgs = pass.pgs();
            pass.ids.iter().try_for_each(|id| self.merge_done(*id, &pgs).map(drop))?;
        }
        self.unchanged()
    }

    /// The number of pending barriers whose id is at least `first`, and the id of the next barrier.
    pub(crate) fn barriers_from(&self, first: u64) -> (usize, u64) {
        (self.volumes.barriers.range(first..).count(), self.next.barrier)
    }

    /// The PGs that have not passed it. `None` for one that is not known: it was passed, or another has taken its place.
    pub fn barrier_waits_for(&self, id: u64) -> Option<&[PgId]> {
        self.volumes.barriers.get(&id).map(|barrier| &barrier.pgs[..])
    }

    /// All PGs refuse what lies below the floor: attachments that waited for it may start; layers that were given up are dropped, and a
    /// deleted volume is gone.
    fn floor_holds(&mut self, volume: VolumeId) {
        self.volumes.lineages.remove(&volume);
        let may_be_repeated = self.has_complete_members(self.backing(volume).pool);
        let backing = self.volumes.table.backing_mut(volume);
        backing.barrier = None;
        backing.settled = backing.floor.stack_revision;
        backing.cover_span();
        let (is_closed, retired) = (backing.floor.closed, std::mem::take(&mut backing.retiring));
        for layer in &retired {
            self.volumes.layers.remove(layer);
            self.volumes.census.layers.remove(backing.pool);
        }
        if is_closed {
            self.remove_backing(volume);
            return;
        }
        let mut living = BTreeSet::new();
        for attachment in
            self.volumes.table.get_mut(&volume).into_iter().flat_map(|record| record.attachments.values_mut())
        {
            attachment.active = attachment.boot != BootId(0);
            living.insert(attachment.id);
        }
        // The PGs keep what they were told of ended attachments; here only the living need to be known. A complete
        // member has not been told, and learns of the others when it is elected.
        self.backing_mut(volume).floor.generations.retain(|id, _| may_be_repeated || living.contains(id));
        if !retired.is_empty() {
            self.announce_wiping(volume);
        }
        self.end_cuts();
        self.release_unread_source(volume);
        self.continue_job(volume);
        self.arrive(volume);
    }

    /// For people: what a pending barrier waits for.
    pub(in crate::state) fn waiting_for(&self, id: u64) -> String {
        const NAMED: usize = 3;
        let pgs = self.volumes.barriers.get(&id).map_or(&[][..], |b| &b.pgs);
        let name = |pg: &PgId| match self.placement.pgs().get(pg).and_then(|p| p.value.primary) {
            Some(primary) => format!("{pg} (primary {primary})"),
            None => format!("{pg} (no primary)"),
        };
        let mut names: Vec<String> = pgs.iter().take(NAMED).map(name).collect();
        if pgs.len() > NAMED {
            names.push(format!("{} more", pgs.len() - NAMED));
        }
        names.join(", ")
    }

    /// For pools in which a copy that has missed barriers was declared current.
    pub(in crate::state) fn repeat_barriers(&mut self, damaged: &BTreeSet<PoolId>) {
        // An heir has missed barriers too: it would refuse the present stacks, and serve gateways that are fenced.
        let volumes: Vec<VolumeId> =
            self.backings().values().filter(|v| damaged.contains(&v.pool)).map(|v| v.id).collect();
        for volume in volumes {
            // The retired ids below must reach every PG.
            self.backing_mut(volume).span = None;
            self.raise_floor(volume, |_| {});
        }
        // And it would push layers that are gone to members that have retired them, which take nothing of them.
        damaged.iter().for_each(|pool| self.retire_the_dead(*pool));
        if self.rules().fences_deleted_volumes() {
            damaged.iter().for_each(|pool| self.fence_the_deleted(*pool));
        }
    }
}

/// Removes the `passed` PGs from the sorted `awaited` ones. Returns whether any was awaited.
pub(in crate::state) fn remove_passed(awaited: &mut Vec<PgId>, passed: &[PgId]) -> bool {
    let (before, mut passed) = (awaited.len(), passed.to_vec());
    passed.sort_unstable();
    let mut passed = passed.iter().peekable();
    awaited.retain(|pg| {
        while passed.next_if(|other| *other < pg).is_some() {}
        passed.peek() != Some(&pg)
    });
    awaited.len() < before
}
