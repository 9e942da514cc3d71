//! Merges: a frozen layer that is no tip any more, and that has one child, is taken apart: each PG moves what it has of it into the child
//! (docs/decisions/027-merging-layers.md). When all have, the layer is given up like one that a revert leaves behind. The stack of the volume keeps
//! its revision: whoever still names the layer finds nothing in it, and all of it in the child.
//! G1: a pending merge is of two layers in use, parent and only child, the parent not a tip; so who reads the parent reads it through the
//! child. G2: no layer is in two pending merges. G3: a merge of layers that are given up is given up.
//! The leader chooses the merges of a degraded pool (review.rs).

mod review;

pub use review::MergeReview;
pub(in crate::state) use review::Reviewed;

use super::snapshot::SnapshotRecord;
use crate::state::volumes::fencing::barrier::remove_passed;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::view::Merge;
use ashlar_types::{LayerId, Name, PgId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The merges that run at once. Each primary looks at all of them whenever one of its PGs has work.
const MERGES_MAX: usize = 64;
/// A cluster with many PGs runs more, because each round of views and reports takes longer there.
const MERGES_OF_LARGE_CLUSTER_MAX: usize = 128;
const PGS_PER_MERGE: usize = 8;
/// Merges that wait for a degraded PG come on top, so that they do not keep all others from starting.
const PAUSED_MERGES_MAX: usize = 192;
const MERGES_PER_VOLUME_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Merges {
    /// The id to be given out next.
    next: u64,
    pub(in crate::state) pending: BTreeMap<u64, Merge>,
    /// Volumes that have layers to merge, when others are done.
    waiting: BTreeSet<VolumeId>,
}

impl Default for Merges {
    fn default() -> Merges {
        Merges { next: 1, pending: BTreeMap::new(), waiting: BTreeSet::new() }
    }
}

impl ClusterState {
    /// The name is gone at once; what only it held follows.
    pub(in crate::state) fn snapshot_delete(&mut self, volume: &Name, name: &Name) -> Outcome {
        let record = self.open_volume(volume)?;
        self.check_unlocked(record, record.snapshot(name)?)?;
        self.check_detached(record, record.snapshot(name)?)?;
        self.drop_snapshot(record.id(), name);
        self.done()
    }

    pub(in crate::state) fn check_detached(
        &self,
        volume: &Volume,
        snapshot: &SnapshotRecord,
    ) -> Result<(), ControlError> {
        let Some(attachment) = volume.attachments.values().find(|a| a.snapshot == Some(snapshot.id)) else {
            return Ok(());
        };
        let (disk, gateway) = (volume.disk_name(attachment), &attachment.gateway);
        let way = format!("run `volume detach {disk}` first");
        Err(wrong_state(format!("snapshot {disk} is attached to {gateway}; {way}")))
    }

    /// The caller has checked that nobody has it.
    pub(in crate::state) fn drop_snapshot(&mut self, volume: VolumeId, name: &Name) {
        self.touch_owned(volume);
        self.drop_snapshot_unreported(volume, name);
    }

    pub(in crate::state) fn drop_snapshot_unreported(&mut self, volume: VolumeId, name: &Name) {
        let used_before = self.layers_in_use(volume);
        let record = self.volumes.table.get_mut(&volume).expect("the caller looked it up");
        let snapshot = record.snapshots.remove(name).expect("the caller looked it up");
        self.leave_groups(volume, [&snapshot]);
        self.volumes.undo.remove(&snapshot.id);
        if self.retire_unreached(volume, &used_before) {
            self.raise_floor(volume, |_| {});
        }
        self.revise_merges(volume);
    }

    /// After a change of a volume's layers or of their names.
    pub(in crate::state) fn revise_merges(&mut self, volume: VolumeId) {
        self.revise_move(volume);
        // G3
        let retiring = self.backings().get(&volume).map(|backing| backing.retiring.clone()).unwrap_or_default();
        let before = self.volumes.merges.pending.len();
        let is_over = |m: &Merge| m.volume == volume && (retiring.contains(&m.from) || retiring.contains(&m.into));
        self.volumes.merges.pending.retain(|_, merge| !is_over(merge));
        if self.volumes.merges.pending.len() < before {
            self.touch_view();
        }
        self.volumes.merges.waiting.insert(volume);
        self.plan_merges();
    }

    /// Begins what there is room for.
    fn plan_merges(&mut self) {
        self.forget_ended_reviews();
        if self.volumes.merges.waiting.is_empty() {
            return;
        }
        let mut room = self.room_for_merges();
        while room > 0 {
            let Some(volume) = self.volumes.merges.waiting.pop_first() else { return };
            self.volumes.reviewed.postponed.remove(&volume);
            let pairs = self.mergeable(volume, |_, _| true);
            if !pairs.is_empty() && self.needs_review(self.backing(volume).pool) {
                self.volumes.reviewed.postponed.insert(volume);
                continue;
            }
            for (from, into) in pairs {
                if room == 0 {
                    self.volumes.merges.waiting.insert(volume);
                    return;
                }
                self.begin_merge(volume, from, into);
                room -= 1;
            }
        }
    }

    /// How many more merges may begin.
    pub(crate) fn room_for_merges(&self) -> usize {
        let pending = self.volumes.merges.pending.len();
        let running = pending - self.paused_merges().count();
        let most = self.running_merges_max();
        most.saturating_sub(running).min((most + PAUSED_MERGES_MAX).saturating_sub(pending))
    }

    fn running_merges_max(&self) -> usize {
        let wanted = if self.rules().scales_merges_with_pgs() { self.placement.pgs().len() / PGS_PER_MERGE } else { 0 };
        wanted.clamp(MERGES_MAX, MERGES_OF_LARGE_CLUSTER_MAX)
    }

    /// Returns its id.
    fn begin_merge(&mut self, volume: VolumeId, from: LayerId, into: LayerId) -> u64 {
        self.touch_view();
        let pgs = self.pgs_of_volume(self.backing(volume));
        let id = self.volumes.merges.next;
        self.volumes.merges.next += 1;
        self.volumes.merges.pending.insert(id, Merge::new(id, volume, from, into, pgs));
        id
    }

    /// Makes a merge pending that the OSDs had begun before a restore. It replaces the planned merges that are in its way.
    pub(in crate::state) fn resume_merge(&mut self, from: LayerId, into: LayerId) {
        let Some(volume) = self.volumes.layers.get(&into).map(|layer| layer.volume) else { return };
        let backing = self.backing(volume);
        let children =
            self.layers_in_use(backing.id).into_iter().filter(|layer| self.volumes.layers[layer].parent == Some(from));
        if !children.eq([into])
            || backing.floor.closed
            || self.tips(backing.id).any(|tip| tip == from)
            || self.is_merging(from)
            || self.is_being_filled(volume, from)
            || !self.move_allows_merge(backing, from, into)
        {
            return;
        }
        self.volumes
            .merges
            .pending
            .retain(|_, merge| [merge.from, merge.into].iter().all(|l| ![from, into].contains(l)));
        if self.volumes.merges.pending.len() >= self.merges_max() {
            self.volumes.merges.waiting.extend(self.volumes.merges.pending.pop_first().map(|(_, merge)| merge.volume));
        }
        self.forget_ended_reviews();
        self.begin_merge(volume, from, into);
    }

    fn merges_max(&self) -> usize {
        let running = if self.rules().scales_merges_with_pgs() { MERGES_OF_LARGE_CLUSTER_MAX } else { MERGES_MAX };
        running + if self.rules().reviews_merges() { PAUSED_MERGES_MAX } else { 0 }
    }

    /// Pairs of parent and child to be merged now, the newest first: of neighbouring layers that go, each block is moved once then.
    pub(crate) fn mergeable(
        &self,
        volume: VolumeId,
        is_allowed: impl Fn(LayerId, LayerId) -> bool,
    ) -> Vec<(LayerId, LayerId)> {
        let Some(backing) = self.backings().get(&volume).filter(|backing| !backing.floor.closed) else {
            return Vec::new();
        };
        let tips: BTreeSet<LayerId> = self.tips(backing.id).collect();
        let used = self.layers_in_use(backing.id);
        let mut children: BTreeMap<LayerId, Vec<LayerId>> = BTreeMap::new();
        for layer in &used {
            if let Some(parent) = self.volumes.layers[layer].parent {
                children.entry(parent).or_default().push(*layer);
            }
        }
        let own = self.volumes.merges.pending.values().filter(|merge| merge.volume == volume);
        let mut busy: BTreeSet<LayerId> = own.flat_map(|merge| [merge.from, merge.into]).collect();
        let mut pairs = Vec::new();
        let deferred = self.deferred_layers(volume);
        let may_go = |layer: &&LayerId| {
            !tips.contains(layer) && !deferred.contains(layer) && !self.is_being_filled(volume, **layer)
        };
        for layer in used.iter().rev().filter(may_go) {
            if busy.len() / 2 >= MERGES_PER_VOLUME_MAX {
                break;
            }
            let Some([child]) = children.get(layer).map(Vec::as_slice) else { continue };
            let is_free = !busy.contains(layer) && !busy.contains(child);
            if is_free && self.move_allows_merge(backing, *layer, *child) && is_allowed(*layer, *child) {
                busy.extend([*layer, *child]);
                pairs.push((*layer, *child));
            }
        }
        pairs
    }

    /// Whether it is being taken apart.
    pub(in crate::state) fn is_merging(&self, layer: LayerId) -> bool {
        self.volumes.merges.pending.values().any(|merge| merge.from == layer)
    }

    /// Whether the lowest layer would be taken apart if it were not being filled (Z3).
    pub(in crate::state) fn has_merge_held_back(&self, volume: VolumeId) -> bool {
        let backing = self.backing(volume);
        let lowest = self.lowest_layer(backing);
        let is_tip = self.tips(backing.id).any(|tip| tip == lowest);
        let used = self.layers_in_use(backing.id);
        let children = used.iter().filter(|layer| self.volumes.layers[layer].parent == Some(lowest)).count();
        !is_tip && children == 1 && !self.is_merging(lowest) && !self.deferred_layers(volume).contains(&lowest)
    }

    /// The PGs that have not finished a pending merge.
    pub(crate) fn merge_waits_for(&self, id: u64) -> Option<&[PgId]> {
        self.volumes.merges.pending.get(&id).map(|merge| &merge.pgs[..])
    }

    /// A merge that isn't known was done or given up before: the answer to a late or repeated message is the same.
    pub(in crate::state) fn merge_done(&mut self, id: u64, pgs: &[PgId]) -> Outcome {
        let Some(merge) = self.volumes.merges.pending.get_mut(&id) else {
            return self.unchanged();
        };
        if !remove_passed(&mut merge.pgs, pgs) {
            return self.unchanged();
        }
        if merge.pgs.is_empty() {
            let Merge { volume, from, into, .. } = merge.clone();
            self.volumes.merges.pending.remove(&id);
            self.take_out_merged(volume, from, into);
        }
        self.touch_view();
        self.done()
    }

    /// Nothing is left of `from`: its child stands where it stood, and the PGs are told to forget it.
    fn take_out_merged(&mut self, volume: VolumeId, from: LayerId, into: LayerId) {
        let below = self.volumes.layers[&from].parent;
        self.volumes.layers.get_mut(&into).expect("G1").parent = below;
        self.backing_mut(volume).retiring.insert(from);
        self.raise_floor(volume, |_| {});
        self.revise_merges(volume);
    }

    /// Plans no merge of the backing until the next change of its layers.
    pub(in crate::state) fn hold_merges(&mut self, id: VolumeId) {
        self.volumes.merges.waiting.remove(&id);
    }

    /// A deleted volume has nothing to merge any more.
    pub(in crate::state) fn forget_merges(&mut self, volume: VolumeId) {
        self.volumes.merges.waiting.remove(&volume);
        self.volumes.reviewed.postponed.remove(&volume);
        self.volumes.merges.pending.retain(|_, merge| merge.volume != volume);
        self.plan_merges();
    }

    pub(in crate::state) fn assert_merges(&self) {
        let mut busy = BTreeSet::new();
        assert!(self.volumes.merges.pending.len() <= self.merges_max(), "no more merges than are told");
        for (id, merge) in &self.volumes.merges.pending {
            let backing = self.backings().get(&merge.volume).expect("G1: the volume of a merge exists");
            let used = self.layers_in_use(backing.id);
            let in_use = |layer: &LayerId| used.contains(layer) && !backing.retiring.contains(layer);
            assert!(*id == merge.id && *id < self.volumes.merges.next, "merge {id} was given out");
            assert!(!backing.floor.closed, "G3: {} is deleted", backing.id);
            assert!(in_use(&merge.from) && in_use(&merge.into), "G1: both layers of merge {id} are in use");
            assert!(
                self.volumes.layers[&merge.into].parent == Some(merge.from),
                "G1: merge {id} is of parent and child"
            );
            let children = used.iter().filter(|layer| self.volumes.layers[layer].parent == Some(merge.from)).count();
            assert!(children == 1, "G1: merge {id} is into the only child");
            assert!(self.tips(backing.id).all(|tip| tip != merge.from), "G1: merge {id} takes no tip apart");
            assert!(busy.insert(merge.from) && busy.insert(merge.into), "G2: merge {id}");
            assert!(!merge.pgs.is_empty(), "a merge that is done is not pending");
        }
    }
}
