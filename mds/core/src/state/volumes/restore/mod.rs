//! The volumes' share of a restore of the metadata: which of them still exist, and with which layers. The rules X1 and X2
//! are in state/restore/mod.rs.

mod branches;
pub(in crate::state) mod merged;
mod moves;
mod stacks;

use super::volume::Description;
use crate::state::ClusterState;
use crate::state::restore::{Finding, PoolFences};
use ashlar_types::survey::Survey;
use ashlar_types::view::Fences;
use ashlar_types::{CHUNK_BYTES, LayerId, VolumeId};
use moves::Moves;
use stacks::Adopted;
use std::collections::BTreeMap;

/// X1: ids of volumes and layers that were given out and have left no trace on any disk.
const IDS_SKIPPED: u64 = 1_000_000;

impl ClusterState {
    /// The copies of a move before its cutover may have been merged or deleted since, so none is trusted.
    pub(in crate::state) fn give_up_moves(&mut self, fences: &PoolFences, moves: &mut Moves) {
        let (mut sources, found) = (Vec::new(), moves.ids());
        for target in self.backings().values().filter(|target| !found.contains(&target.id)) {
            let Some(source) = target.replaces() else { continue };
            let floor = fences.get(&target.pool).and_then(|fences| fences.floors.get(&target.id));
            // Only the cutover gives a target a new stack. Its lineage need not say whose it is.
            if floor.is_some_and(|floor| floor.stack_revision > target.stack_revision)
                && !found.contains(&source)
                && !moves.undone.contains(&source)
            {
                moves.lost.insert(source);
            }
            sources.push(source);
        }
        sources.into_iter().for_each(|source| self.give_up_move(source));
    }

    pub(in crate::state) fn restore_volumes(
        &mut self,
        surveys: &[Survey],
        fences: &PoolFences,
        adopted: &BTreeMap<VolumeId, Adopted>,
        moves: &mut Moves,
    ) -> Vec<Finding> {
        let mut ends: BTreeMap<LayerId, u64> = BTreeMap::new();
        for (pg, copy) in surveys.iter().flat_map(|survey| &survey.pgs) {
            self.next.pool = self.next.pool.max(pg.pool.0 + 1);
            for chunk in copy.committed.keys().chain(copy.prepared.iter().map(|(chunk, _)| chunk)) {
                let end = ends.entry(chunk.layer).or_default();
                *end = (*end).max((u64::from(chunk.index.0) + 1) * u64::from(CHUNK_BYTES));
            }
        }
        let unknown =
            ends.range(LayerId(self.next.layer)..).filter(|(id, _)| !self.volumes.layers.contains_key(id)).count();
        let mut findings: Vec<Finding> = (unknown > 0).then_some(Finding::UnknownLayers(unknown)).into_iter().collect();
        let volumes =
            fences.values().flat_map(|f| f.gone.ranges().map(|(_, last)| last).chain(f.floors.keys().copied()));
        let last_volume = volumes.map(|id| id.0).fold(self.next.volume, u64::max);
        let layers = fences.values().flat_map(|f| f.retired.ranges().map(|(_, last)| last)).chain(ends.keys().copied());
        let layers = layers.chain(self.volumes.layers.keys().next_back().copied());
        // Each volume and snapshot takes a layer, and layers leave traces more reliably. So a second restore of one backup
        // also skips the ids that were given out after the first.
        let skipped = layers.map(|id| id.0).fold(self.next.layer, u64::max) - self.next.layer + IDS_SKIPPED;
        self.next.layer += skipped;
        self.next.snapshot += skipped;
        self.next.volume = (self.next.volume + skipped).max(last_volume + IDS_SKIPPED);
        findings.extend(self.repeat_cutovers(moves));
        adopted.iter().for_each(|(id, stack)| self.settle_adopted(*id, stack));
        let moved = moves.ids();
        for id in self.backings().keys().copied().collect::<Vec<_>>() {
            let Some(fences) = fences.get(&self.backing(id).pool) else { continue };
            let has_volume = self.backing(id).has_volume();
            for finding in self.restore_volume(id, fences, &ends, adopted.contains_key(&id)) {
                findings.extend(match finding {
                    // The volume of a former backing has findings of its own.
                    _ if !has_volume && moved.contains(&id) => None,
                    Finding::Deleted(_) if !has_volume || moves.lost.contains(&id) => None,
                    // Without such records, the disks do not tell a move from a deletion.
                    Finding::Deleted(name) if !self.rules().records_moves() && unknown > 0 => Some(Finding::Gone(name)),
                    other => Some(other),
                });
            }
            self.bypass_retired_layers(id, fences);
        }
        for name in self.lose_missing_keys(&ends) {
            findings.retain(|it| !matches!(it, Finding::Rebuilt(of) | Finding::SnapshotsLost(of) if *of == name));
            findings.push(Finding::KeyLost(name));
        }
        findings
    }

    /// Takes the layers that the OSDs have retired out from under the others. A merge or a flatten job would otherwise
    /// move intact blocks into them, and lose those long after the restore.
    fn bypass_retired_layers(&mut self, id: VolumeId, fences: &Fences) {
        let is_live = |layer: &LayerId| !fences.retired.contains(*layer);
        let used = self.layers_in_use(id);
        if self.backing(id).floor.closed || used.iter().all(is_live) {
            return;
        }
        // A tail that has been merged since had been joined first. One that is still there may be incomplete (Q3).
        let live_below = |state: &ClusterState, layer: LayerId| {
            let backing = state.backing(id);
            let is_tail =
                backing.tail().is_some_and(|(tail, _)| tail == layer) && state.volumes.layers[&layer].parent.is_none();
            let mut stack = state.joined_chain(backing, layer).skip(1).filter(|_| !is_tail);
            stack.find(|below| is_live(below) || state.mode_base(id) == Some(*below))
        };
        for layer in used.iter().copied().filter(is_live) {
            let parent = live_below(self, layer);
            self.volumes.layers.get_mut(&layer).expect("it is in use").parent = parent;
        }
        self.volumes
            .merges
            .pending
            .retain(|_, merge| merge.volume != id || is_live(&merge.from) && is_live(&merge.into));
        if self.retire_unreached(id, &used) {
            self.raise_floor(id, |_| {});
        }
        let backing = self.backing(id);
        let (top, size) = (backing.top, self.describe(backing).size);
        if !is_live(&top) && backing.has_volume() {
            // No OSD would serve the volume any more. That happens to a parent that was deleted, and kept for its clones.
            let below = live_below(self, top);
            self.replace_top(id, below, size);
        }
        self.revise_merges(id);
    }

    /// `ends`: up to which byte each layer has chunks.
    fn restore_volume(
        &mut self,
        id: VolumeId,
        fences: &Fences,
        ends: &BTreeMap<LayerId, u64>,
        is_adopted: bool,
    ) -> Vec<Finding> {
        let backing = self.backing(id);
        let Description { name, size, .. } = self.describe(backing);
        let (name, size, seen) = (name.clone(), *size, fences.floors.get(&id).cloned().unwrap_or_default());
        let is_gone = fences.gone.contains(id) || seen.closed;
        if backing.floor.closed {
            return Vec::new();
        }
        let attachments = self.volumes.table.get(&id).into_iter().flat_map(|volume| volume.attachments.keys());
        let ended: Vec<_> = attachments.copied().filter(|id| is_gone || *id < seen.oldest_attachment).collect();
        let mut findings = Vec::new();
        if is_gone {
            // What is in the bin, or only kept for its clones, goes by itself.
            if self.listed_volume(id).is_some() {
                findings.extend(
                    backing
                        .clones
                        .values()
                        .flatten()
                        .filter(|clone| !fences.gone.contains(**clone))
                        .map(|clone| Finding::LayersGone(self.describe(self.backing(*clone)).name.clone())),
                );
                self.end_attachments(id, &ended);
                self.end(id);
            }
            findings.push(Finding::Deleted(name));
            return findings;
        }
        let went_back = seen.stack_revision > backing.stack_revision;
        let is_top_gone = fences.retired.contains(backing.top);
        if is_adopted {
            findings.push(Finding::Rebuilt(name.clone()));
        } else if self.layers_in_use(backing.id).iter().any(|layer| fences.retired.contains(*layer)) {
            findings.push(Finding::LayersGone(name.clone()));
        } else if went_back {
            findings.push(Finding::WentBack(name.clone()));
        }
        let end = ends.get(&backing.top).copied().unwrap_or(0);
        if !is_top_gone && end > size.next_multiple_of(CHUNK_BYTES.into()) {
            self.volumes.table.description_mut(id).size = end;
            self.follow_size(id);
            self.touch_owned(id);
            self.revise_reserve(id, true);
            findings.push(Finding::Extended(name));
        }
        if went_back {
            self.backing_mut(id).stack_revision.0 = seen.stack_revision.0 + 1;
        }
        let mut raised = BTreeMap::new();
        for attachment in self.volumes.table.get_mut(&id).into_iter().flat_map(|volume| volume.attachments.values_mut())
        {
            // A process may have had it since, so the next one has to pass a barrier when it ends.
            attachment.opened = true;
            if let Some(generation) = seen.generations.get(&attachment.id).filter(|seen| **seen > attachment.generation)
            {
                attachment.generation = *generation;
                raised.insert(attachment.id, *generation);
            }
        }
        if went_back || !raised.is_empty() {
            self.raise_floor(id, |floor| floor.generations.extend(raised));
        }
        if !ended.is_empty() {
            self.end_attachments(id, &ended);
        }
        findings
    }
}
