//! Finds the volumes that have moved since the backup, by the lineages of their new ids, and repeats their cutovers.

use super::branches::Tree;
use super::stacks::Adopted;
use crate::state::ClusterState;
use crate::state::restore::{Finding, PoolFences};
use crate::state::volumes::backing::{Backing, User};
use crate::state::volumes::fencing::lineage::FORMERS_MAX;
use crate::state::volumes::jobs::job::whole_blocks;
use crate::state::volumes::volume::{Description, Volume};
use ashlar_types::control::BaseLayer;
use ashlar_types::job::{JobKind, Migration};
use ashlar_types::lineage::{FormerStack, MoveRecord, StackRecord, TailRecord};
use ashlar_types::{LayerId, PoolId, SnapshotId, StackRevision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(in crate::state) struct Moves {
    /// By the id that the backup knows.
    found: BTreeMap<VolumeId, Move>,
    /// The volumes that have moved to a place that the backup cannot describe.
    pub(in crate::state) lost: BTreeSet<VolumeId>,
    /// Non-persistent volumes whose unfinished move is undone. It has brought them nothing that lasts, and their former
    /// backings have their snapshots.
    pub(super) undone: BTreeSet<VolumeId>,
    /// Empty layers that stand in for those of lost snapshots, until the mirrors have let go of these.
    pub(in crate::state) placeholders: BTreeSet<LayerId>,
}

struct Move {
    /// The present backing, and then those that it still reads.
    backings: Vec<FoundBacking>,
    revision: StackRevision,
    is_encrypted: bool,
    base: Option<LayerId>,
    /// The backup's snapshots that still exist.
    snapshots: BTreeMap<SnapshotId, LayerId>,
    /// The stacks of the snapshots and of the tail's future parent that are not a part of the volume's.
    branches: Vec<Vec<LayerId>>,
    tail: Option<TailRecord>,
}

struct FoundBacking {
    id: VolumeId,
    pool: PoolId,
    placement_key: u64,
    stack: StackRecord,
    /// Without the retired ones.
    layers: Vec<LayerId>,
}

impl Moves {
    /// The ids that these volumes have had.
    pub(super) fn ids(&self) -> BTreeSet<VolumeId> {
        let backings = self.found.values().flat_map(|found| &found.backings).map(|backing| backing.id);
        backings.chain(self.found.keys().copied()).collect()
    }
}

impl ClusterState {
    pub(in crate::state) fn find_moves(&self, fences: &PoolFences) -> Moves {
        let mut newest = BTreeMap::new();
        for (pool, fences) in fences {
            for (id, floor) in fences.floors.iter().filter(|(_, floor)| !floor.closed) {
                let Some(lineage) = &floor.lineage else { continue };
                let Some((stack, moved)) = StackRecord::decode(lineage).zip(MoveRecord::decode(lineage)) else {
                    continue;
                };
                if newest.get(&moved.stable_id).is_none_or(|(other, ..): &(FormerStack, _, _)| other.volume < *id) {
                    let present = FormerStack { volume: *id, pool: *pool, placement_key: moved.placement_key, stack };
                    newest.insert(moved.stable_id, (present, moved, floor.stack_revision));
                }
            }
        }
        let mut moves = Moves::default();
        for volume in self.volumes.table.values().filter(|volume| !self.backing_of(volume).floor.closed) {
            let Some((mut present, mut moved, revision)) = newest.remove(&volume.stable_id) else { continue };
            let hidden_base = moved.formers.first().filter(|it| it.volume == present.volume).map(|it| it.stack.clone());
            // The former backing has all that lasts only if it still has the base that the backup knows.
            let source = moved.formers.get(1).filter(|it| hidden_base.is_some() && it.volume == volume.id());
            let base_of_source = source.and_then(|it| it.stack.layers()?.get(1).copied());
            let is_temporary = base_of_source.is_some_and(|base| self.mode_base(volume.id()) == Some(base));
            moves.undone.extend(is_temporary.then_some(volume.id()));
            if present.volume <= volume.id() || is_temporary {
                continue;
            }
            let tree = Tree::of(&present.stack, &moved);
            if let Some(base) = hidden_base.filter(|base| base.top < present.stack.top) {
                present.stack.steps = [present.stack.top.0 - base.top.0].into_iter().chain(base.steps).collect();
                (moved.formers, moved.tail) = Default::default();
            }
            match self.check_move(volume, present, moved, &tree, revision, fences) {
                Some(found) => drop(moves.found.insert(volume.id(), found)),
                None => drop(moves.lost.insert(volume.id())),
            }
        }
        moves
    }

    fn check_move(
        &self,
        volume: &Volume,
        present: FormerStack,
        MoveRecord { is_encrypted, base, formers, tail, .. }: MoveRecord,
        tree: &Tree,
        revision: StackRevision,
        fences: &PoolFences,
    ) -> Option<Move> {
        let (mut backings, listed) = (Vec::new(), formers.len());
        for (depth, FormerStack { volume: id, pool, placement_key, mut stack }) in
            [present].into_iter().chain(formers).enumerate()
        {
            // A list that was not cut short ends with a stack that reads no former, even if its snapshots still do.
            stack.is_clone &= id == volume.id() || depth < listed || listed == FORMERS_MAX;
            let is_older = backings.last().is_none_or(|above: &FoundBacking| id < above.id);
            // The backup knows what lies below its own id.
            if id < volume.id() || !is_older {
                break;
            }
            let is_possible = match self.backings().get(&id) {
                Some(known) => known.pool == pool && (id == volume.id() || known.replaces() == Some(volume.id())),
                None => id.0 >= self.next.volume && self.placement.pools().contains_key(&pool),
            };
            let layers = self.live_layers(id, &stack, fences.get(&pool)?).filter(|_| is_possible)?;
            backings.push(FoundBacking { id, pool, placement_key, stack, layers });
        }
        let (first, last) = (backings.first()?, backings.last()?);
        // Without a base, the temporary writes in the tail would become permanent.
        let lacks_base = first.stack.is_nonpersistent && first.stack.is_clone && base.is_none();
        let is_whole = (last.id == volume.id() || !last.stack.is_clone) && !lacks_base;
        let retired = &fences.get(&first.pool)?.retired;
        let live_stack = |tip: LayerId| {
            let mut layers = tree.stack(tip)?;
            layers.retain(|layer| !retired.contains(*layer));
            (layers.first() == Some(&tip) && layers.iter().all(|layer| self.may_own(first.id, *layer)))
                .then_some(layers)
        };
        let mut branches = Vec::new();
        let mut is_found = |tip: LayerId| {
            first.layers.binary_search_by(|layer| tip.cmp(layer)).is_ok()
                || live_stack(tip).map(|stack| branches.push(stack)).is_some()
        };
        let tail = tail.filter(|tail| backings.len() > 1 && tail.parent.is_none_or(&mut is_found));
        // Without a tail, every stack of a clone reads its origin, and a snapshot would show later writes.
        let is_readable = tail.is_some() || backings.len() == 1;
        let known = volume.snapshots.values().filter_map(|it| Some((it.id, *tree.snapshots.get(&it.id)?)));
        let snapshots = known.filter(|(_, layer)| is_readable && is_found(*layer)).collect();
        let is_usable = is_whole && self.is_listed(volume) && !first.stack.is_unfinished_copy(&first.layers);
        is_usable.then_some(Move { backings, revision, is_encrypted, base, snapshots, branches, tail })
    }

    /// Creates the backings and links their layers. Like `adopt_stacks`, it starts no barrier.
    pub(in crate::state) fn link_moves(&mut self, moves: &Moves, adopted: &mut BTreeMap<VolumeId, Adopted>) {
        for (known, Move { backings, revision, base, snapshots, branches, tail, .. }) in &moves.found {
            adopted.remove(known);
            let (name, size) = (self.volumes.table[known].name.clone(), self.volumes.table[known].size);
            self.backing_mut(*known).moves_to = None;
            let mut used_by_target = BTreeSet::new();
            for (depth, FoundBacking { id, pool, placement_key, stack, layers }) in backings.iter().enumerate() {
                let used_before = if self.backings().contains_key(id) {
                    self.layers_in_use(*id)
                } else {
                    let user = User::Nobody(Box::new(Description::new(*id, name.clone(), size)));
                    let backing = Backing::new(*id, user, *pool, *placement_key, layers[0]);
                    self.volumes.census.add_backing(&backing);
                    self.volumes.table.insert_backing(backing);
                    BTreeSet::new()
                };
                self.link_layers(*id, layers);
                let backing = self.backing_mut(*id);
                backing.arrival.take_if(|_| id != known);
                match depth.checked_sub(1).map(|above| backings[above].id) {
                    None => (backing.top, backing.stack_revision, used_by_target) = (layers[0], *revision, used_before),
                    Some(above) => {
                        backing.clones.entry(layers[0]).or_default().insert(above);
                        self.backing_mut(above).origin =
                            Some(BaseLayer { volume: *id, layer: layers[0], size: stack.size });
                        self.retire_unreached(*id, &used_before);
                    }
                }
            }
            let id = backings[0].id;
            branches.iter().for_each(|stack| self.link_layers(id, stack));
            if let Some(tail) = tail {
                self.resume_tail(id, backings[1].id, tail.parent);
            }
            // The snapshots become tips only at the cutover. Until then their layers must be neither retired nor merged.
            self.retire_unreached(id, &(&used_by_target - &self.layers_below(snapshots.values().copied())));
            self.hold_merges(id);
            adopted.insert(id, Adopted { record: backings[0].stack.clone(), base: *base, has_new_top: true });
        }
    }

    /// Call this once new ids are above all that the disks show.
    pub(super) fn repeat_cutovers(&mut self, moves: &mut Moves) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (known, Move { backings, is_encrypted, snapshots, tail, .. }) in &moves.found {
            let (known, id, pool) = (*known, backings[0].id, backings[0].pool);
            let mut layers = snapshots.clone();
            let ids = self.volumes.table[&known].snapshots.values().map(|snapshot| snapshot.id);
            let lost: Vec<SnapshotId> = ids.filter(|snapshot| !layers.contains_key(snapshot)).collect();
            if !lost.is_empty() {
                findings.push(Finding::SnapshotsLost(self.volumes.table[&known].name.clone()));
            }
            for snapshot in lost {
                let placeholder = self.add_layer(id, None);
                moves.placeholders.insert(placeholder);
                layers.insert(snapshot, placeholder);
            }
            for backing in backings.iter().filter(|backing| backing.id != known) {
                self.drop_job(backing.id);
                if *is_encrypted && !self.is_encrypted(backing.id) {
                    self.give_next_key(known, backing.id);
                }
                if backing.id != id {
                    self.keep_for_clones(backing.id);
                    self.add_former(known, backing.id);
                }
            }
            let was_flattened = backings.last().is_some_and(|last| last.id == known && !last.stack.is_clone);
            if was_flattened && self.backing(known).origin.is_some() {
                self.drop_job(known);
                self.release_origin(known);
            }
            let departure = self.leave_backing(known);
            self.enter_backing(&departure, id, |snapshot| layers[&snapshot.id]);
            self.vacate(known, &departure.layers);
            if let Some(origin) = self.backing(id).origin {
                self.begin_job(
                    JobKind::Migrate(Migration { pool, provision: None }),
                    id,
                    0,
                    whole_blocks(origin.size.max(tail.map_or(0, |tail| tail.size))),
                    None,
                );
            }
            self.finish_cutover(departure, id, None, None);
            self.wipe_after_new_key(id, known);
            if self.backing(known).clones.is_empty() {
                self.close(known);
            }
        }
        findings
    }
}
