//! Migrates a volume with snapshots, a base, a mirror or a key (docs/decisions/073-migration.md#with-snapshots). The *source* stays
//! in use while a job copies its frozen layers, oldest first, into a *target* backing in the new pool. The target takes
//! its place at the cutover (migrate.rs), and the job then copies the source's top layer into the *tail*.
//!
//! Q1: each copy has the blocks of its layer, and stands on the copy of that layer's parent.
//! Q2: the source merges a copied layer only into another complete one, and merges nothing after the cutover.
//! Q3: the tail has no parent until it is complete. Stacks on it read from the source meanwhile, and others never do.
//! Q4: a volume that moves again before its tail is complete stops that job. The new move copies the layer that the tail
//! was being filled from in the tail's place. A tail is frozen, so it has no other blocks.

use super::cutover::Departure;
use super::job::whole_blocks;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::{Description, Volume};
use crate::state::{ClusterState, limit};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlError, Provision};
use ashlar_types::job::{JobKind, Migration};
use ashlar_types::{AttachmentId, Generation, JobId, LayerId, STACK_LAYERS_MAX, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Mirrors wait for the tail, so the job freezes and copies the top layer until a copy takes less than this.
const TAIL_BYTES_GOAL: u64 = 64 << 20;
/// A fast writer would never let it get there.
const FREEZES_MAX: u32 = 4;
/// After this many layers that were frozen during the move, the operator is told that it may never end.
const CATCH_UPS_EXPECTED: u32 = 32;
/// The cutover puts the tail and a new top on the copies.
const NEW_LAYERS: usize = 2;

/// The state of a move, in its target's record. The job is filed under the target too, whose floor fences the workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Arrival {
    source: VolumeId,
    stage: Stage,
    /// The copy of each layer that the source still needs. Empty after the cutover.
    copies: BTreeMap<LayerId, LayerId>,
    /// The source's top layer when the move began.
    first_top: LayerId,
    /// How many layers are complete, and how many of those were frozen during the move.
    copied: u32,
    catch_ups: u32,
    /// The bytes that the job had written when it began its latest layer.
    filled_before: u64,
    /// The workers before the cutover share one attachment, because PGs remember each one that they have fenced.
    attachment: AttachmentId,
    generation: Generation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// The source's `layer` is copied, once all its PGs have passed `revision`.
    Copying { layer: LayerId, revision: StackRevision },
    /// The target's barrier fences the worker of the previous layer.
    Fencing,
    /// The cutover has to wait. The state machine has no timer, so a worker without work polls for it.
    Ready,
    /// The source's barrier stops its writes (T1).
    Leaving,
    /// `layer` is the tail, which will stand on `parent`.
    Tail { layer: LayerId, parent: Option<LayerId> },
}

impl Arrival {
    fn is_complete(&self, layer: LayerId) -> bool {
        self.copies.contains_key(&layer) && !matches!(self.stage, Stage::Copying { layer: own, .. } if own == layer)
    }
}

impl Backing {
    /// The tail and its future parent.
    pub(in crate::state) fn tail(&self) -> Option<(LayerId, Option<LayerId>)> {
        match self.arrival.as_ref()?.stage {
            Stage::Tail { layer, parent } => Some((layer, parent)),
            _ => None,
        }
    }

    /// The volume that this one will replace at a cutover.
    pub(in crate::state) fn replaces(&self) -> Option<VolumeId> {
        self.arrival.as_ref().filter(|_| self.tail().is_none()).map(|arrival| arrival.source)
    }

    /// The attachment and generation of a target's current or next worker.
    pub(super) fn target_worker(&self) -> Option<(AttachmentId, Generation)> {
        self.arrival.as_ref().filter(|_| self.tail().is_none()).map(|arrival| (arrival.attachment, arrival.generation))
    }

    /// The generation that fences the worker of this volume's job. A target's next worker gets it.
    pub(super) fn next_worker_generation(&mut self) -> Generation {
        let is_target = self.replaces().is_some();
        self.arrival.as_mut().filter(|_| is_target).map_or(Generation(2), |arrival| {
            arrival.generation.0 = arrival.generation.0.saturating_add(1);
            arrival.generation
        })
    }

    /// The layers that a move keeps as they are.
    pub(in crate::state) fn arriving_tips(&self) -> impl Iterator<Item = LayerId> + '_ {
        let copies = self.arrival.iter().flat_map(|arrival| arrival.copies.values().copied());
        copies.chain(self.tail().and_then(|(_, parent)| parent))
    }

    /// Whether the job of this target waits for a barrier, and needs no worker.
    pub(super) fn is_between_layers(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| matches!(arrival.stage, Stage::Fencing | Stage::Leaving))
    }
}

impl ClusterState {
    fn arrival(&self, target: VolumeId) -> &Arrival {
        self.backing(target).arrival.as_ref().expect("the caller looked it up")
    }

    fn arrival_mut(&mut self, target: VolumeId) -> &mut Arrival {
        self.backing_mut(target).arrival.as_mut().expect("the caller looked it up")
    }

    /// The target that will replace this volume at a cutover.
    pub(in crate::state) fn target_of(&self, source: VolumeId) -> Option<VolumeId> {
        self.backings().get(&source)?.moves_to.filter(|target| self.backing(*target).replaces().is_some())
    }

    /// The same once the source is leaving.
    pub(in crate::state) fn ready_target_of(&self, source: VolumeId) -> Option<VolumeId> {
        self.target_of(source).filter(|target| self.arrival(*target).stage == Stage::Leaving)
    }

    /// The layers that go along. Those that only clones read stay with the source.
    pub(super) fn moving_layers(&self, source: VolumeId) -> BTreeSet<LayerId> {
        let (snapshots, backing) = (self.volumes.table[&source].snapshots.values(), self.backing(source));
        let mut layers = self.layers_below(snapshots.map(|snapshot| snapshot.layer).chain([backing.top]));
        if let Some((tail, _)) = backing.tail().filter(|(tail, _)| layers.contains(tail)) {
            layers.extend(self.joined_chain(backing, tail));
        }
        layers
    }

    /// The backing and the layer that have all blocks of this one (Q3, Q4).
    pub(super) fn source_of<'a>(&'a self, backing: &'a Backing, layer: LayerId) -> (&'a Backing, LayerId) {
        match self.base_of(backing).filter(|_| backing.tail().is_some_and(|(tail, _)| tail == layer)) {
            Some(origin) => (self.backing(origin.volume), origin.layer),
            None => (backing, layer),
        }
    }

    fn joined_parent(&self, volume: VolumeId, layer: LayerId) -> Option<LayerId> {
        self.joined_chain(self.backing(volume), layer).nth(1)
    }

    pub(super) fn check_room_for_copies(&self, source: &Volume, to: Migration) -> Result<(), ControlError> {
        let backing = self.backing_of(source);
        if self.joined_chain(backing, backing.top).count() + NEW_LAYERS > STACK_LAYERS_MAX {
            return Err(limit(format!(
                "cannot migrate volume {}: that takes {NEW_LAYERS} more layers, and a volume can have at most \
                 {STACK_LAYERS_MAX}; delete some of its snapshots",
                source.name
            )));
        }
        self.check_room_for_layers(to.pool, self.moving_layers(source.id()).len() + NEW_LAYERS + 1)
    }

    /// The caller has checked everything.
    pub(super) fn begin_move(&mut self, source: VolumeId, to: Migration, rate: Option<u64>, encrypts: bool) -> JobId {
        let (volume, first_top) = (&self.volumes.table[&source], self.backing(source).top);
        let (name, size) = (volume.name.clone(), volume.size);
        if self.backing(source).tail().is_some() {
            // Q4
            self.end_worker(source);
        }
        let target = self.add_backing(name, size, to.pool, None);
        let arrival = self.new_arrival(source, first_top, Stage::Fencing);
        let backing = self.backing_mut(target);
        backing.arrival = Some(arrival);
        // The source's snapshots may be larger than the volume, and the volume may grow during the move.
        backing.span = None;
        self.backing_mut(source).moves_to = Some(target);
        self.inherit_wipe_freed(target, source);
        if encrypts {
            self.give_next_key(source, target);
        }
        self.add_former(source, target);
        let job = self.begin_job(JobKind::Migrate(to), target, 0, 0, rate);
        self.advance_move(target);
        job
    }

    fn new_arrival(&mut self, source: VolumeId, first_top: LayerId, stage: Stage) -> Box<Arrival> {
        let attachment = AttachmentId(self.next.attachment);
        self.next.attachment += 1;
        Box::new(Arrival {
            source,
            stage,
            copies: BTreeMap::new(),
            first_top,
            copied: 0,
            catch_ups: 0,
            filled_before: 0,
            attachment,
            generation: Generation(1),
        })
    }

    /// Deletes the copies of a volume that has not reached its cutover.
    pub(in crate::state) fn give_up_move(&mut self, source: VolumeId) {
        let Some(target) = self.target_of(source) else { return };
        self.backing_mut(source).moves_to = None;
        self.close(target);
        self.backing_mut(target).arrival = None;
        self.revise_merges(source);
        self.publish_mirror_settings(source);
    }

    // ---- before the cutover

    /// The worker has finished what it was granted.
    pub(super) fn layer_copied(&mut self, target: VolumeId) {
        let arrival = self.arrival_mut(target);
        if let Stage::Copying { layer, .. } = std::mem::replace(&mut arrival.stage, Stage::Fencing) {
            arrival.copied = arrival.copied.saturating_add(1);
            arrival.catch_ups = arrival.catch_ups.saturating_add(u32::from(layer >= arrival.first_top));
        }
        self.end_worker(target);
    }

    /// Takes the next step, if the volume is a target whose last worker has just been fenced.
    pub(super) fn advance_move(&mut self, target: VolumeId) {
        let Some(arrival) = self.backing(target).arrival.as_deref().filter(|it| it.stage == Stage::Fencing) else {
            return;
        };
        let (source, job) =
            (&self.volumes.table[&arrival.source], self.volumes.jobs.of(target).expect("a target has a job"));
        let is_next = |layer: &LayerId| *layer != self.backing_of(source).top && !arrival.copies.contains_key(layer);
        let next = self.moving_layers(source.id()).into_iter().find(is_next);
        let wants_freeze = self.wants_freeze(source, arrival, job.filled());
        let (source, may_leave) = (source.id(), !job.is_paused() && self.cutover_waits_for(target).is_none());
        match next {
            Some(layer) => self.begin_copy(target, layer),
            None if wants_freeze => {
                let (layer, _) = self.freeze_top(source);
                self.begin_copy(target, layer);
            }
            None if may_leave => {
                self.arrival_mut(target).stage = Stage::Leaving;
                self.end_worker(source);
                self.begin_leaving(source);
            }
            None => {
                self.arrival_mut(target).stage = Stage::Ready;
                self.volumes.jobs.leave_nothing_to_do(target);
            }
        }
    }

    /// Freezing would double a thick volume's reservation, and would keep a replica's partial transfer (M2) or the
    /// temporary writes of a non-persistent volume.
    fn wants_freeze(&self, source: &Volume, arrival: &Arrival, filled: u64) -> bool {
        let was_large = filled.saturating_sub(arrival.filled_before) > TAIL_BYTES_GOAL;
        (arrival.catch_ups == 0 || was_large && arrival.catch_ups < FREEZES_MAX)
            && self.provision_of(source.id()) == Provision::Thin
            && self.takes_writes(source.id())
            && !self.is_nonpersistent(source.id())
            && self.check_freeze(source, "").is_ok()
    }

    fn begin_copy(&mut self, target: VolumeId, layer: LayerId) {
        let arrival = self.arrival(target);
        let parent = self.joined_parent(arrival.source, layer).map(|parent| arrival.copies[&parent]);
        let (source, revision) = (arrival.source, self.backing(arrival.source).stack_revision);
        let (copy, filled) = (self.add_layer(target, parent), self.restart_copy(target, source));
        let arrival = self.arrival_mut(target);
        arrival.copies.insert(layer, copy);
        (arrival.stage, arrival.filled_before) = (Stage::Copying { layer, revision }, filled);
    }

    /// Starts the job over, and returns what it has written so far. Its range never shrinks, because a layer's zeroes
    /// beyond the volume's end hide data that was copied for a larger snapshot.
    fn restart_copy(&mut self, target: VolumeId, volume: VolumeId) -> u64 {
        let volume = &self.volumes.table[&volume];
        let largest = volume.snapshots.values().map(|snapshot| snapshot.size).fold(volume.size, u64::max);
        self.volumes.jobs.start_over(target, whole_blocks(largest))
    }

    /// Follows a change of the layers of a source or a target.
    pub(in crate::state) fn revise_move(&mut self, volume: VolumeId) {
        if let Some(backing) = self.backings().get(&volume)
            && backing.tail().is_some_and(|(tail, _)| backing.retiring.contains(&tail))
        {
            // A revert, or the detach of a non-persistent volume, has left nothing that needs the source.
            self.skip_rest_of_job(volume);
        }
        if let Some(target) = self.target_of(volume) {
            let needed = self.moving_layers(volume);
            if self.arrival(target).copies.keys().all(|layer| needed.contains(layer)) {
                return;
            }
            let used_before = self.layers_in_use(target);
            let arrival = self.arrival_mut(target);
            arrival.copies.retain(|layer, _| needed.contains(layer));
            if matches!(arrival.stage, Stage::Copying { layer, .. } if !needed.contains(&layer)) {
                arrival.stage = Stage::Fencing;
                self.end_worker(target);
            }
            if self.retire_unreached(target, &used_before) {
                self.raise_floor(target, |_| {});
            }
            self.revise_merges(target);
        }
    }

    /// Q2, Q3
    pub(in crate::state) fn move_allows_merge(&self, backing: &Backing, from: LayerId, into: LayerId) -> bool {
        let is_allowed = |target: VolumeId| {
            let arrival = self.arrival(target);
            self.backing(target).tail().is_none() && (!arrival.copies.contains_key(&from) || arrival.is_complete(into))
        };
        backing.moves_to.is_none_or(is_allowed) && backing.tail().is_none_or(|(tail, _)| tail != from)
    }

    /// The layer that the worker fills, and the grant for what it copies there. A lowest layer brings the data of a
    /// clone's parent along.
    pub(super) fn layer_to_copy(&self, target: &Backing, size: u64) -> Option<(LayerId, AttachGrant)> {
        let arrival = target.arrival.as_ref()?;
        let (layer, copy) = match arrival.stage {
            Stage::Copying { layer, .. } => (layer, arrival.copies[&layer]),
            Stage::Tail { layer, .. } => (target.origin?.layer, layer),
            Stage::Fencing | Stage::Ready | Stage::Leaving => return None,
        };
        let (source, layer) = self.source_of(self.backing(arrival.source), layer);
        let whole = self.unattached_grant(source, layer, size);
        let base = whole.base.filter(|_| whole.layers.len() == 1);
        Some((copy, self.signed(AttachGrant { layers: vec![layer], base, ..whole })))
    }

    pub(super) fn move_waits_for(&self, target: &Backing) -> Option<String> {
        let arrival = target.arrival.as_ref()?;
        let source = self.backing(arrival.source);
        let barrier_of = |backing: &Backing| backing.barrier.map(|barrier| self.waiting_for(barrier));
        match arrival.stage {
            Stage::Copying { revision, .. } if source.settled < revision => barrier_of(source),
            Stage::Copying { layer, .. } => self.is_merging(layer).then(|| "a merge of its next layer".to_owned()),
            Stage::Fencing => barrier_of(target),
            Stage::Ready => self.cutover_waits_for(target.id),
            Stage::Leaving => barrier_of(source),
            Stage::Tail { .. } => {
                self.copy_job_of(target.id).map(|job| format!("{}, which moves the volume on", job.id))
            }
        }
    }

    fn cutover_waits_for(&self, target: VolumeId) -> Option<String> {
        let (backing, source) = (self.backing(target), self.backing(self.arrival(target).source));
        // Clients wait for every PG of the old pool, and then need those of the new one.
        if let Some(pool) = [source.pool, backing.pool].into_iter().find(|it| self.check_all_serve(*it, "").is_err()) {
            return Some(format!("all placement groups of pool {} to accept writes", self.last_pool_name(pool)));
        }
        if self.lacks_key(target) {
            return Some("its new key; see `ashlar key status`".to_owned());
        }
        // The tail would keep a part of it (M2).
        if self.is_receiving(source.id) {
            return Some("the end of its mirror's transfer".to_owned());
        }
        let mut depths: BTreeMap<LayerId, usize> = BTreeMap::new();
        for layer in self.layers_in_use(backing.id) {
            depths.insert(layer, self.volumes.layers[&layer].parent.map_or(0, |parent| depths[&parent]) + 1);
        }
        let is_too_deep = depths.values().any(|depth| depth + NEW_LAYERS > STACK_LAYERS_MAX);
        is_too_deep.then(|| "some of its snapshots to be deleted and merged".to_owned())
    }

    /// Turns a position within one layer into one within the whole move, as if all layers had the same size.
    pub(super) fn move_position(&self, target: &Backing, position: u64, total: u64) -> u64 {
        let Some(arrival) = &target.arrival else { return position };
        let layers_left = || self.moving_layers(arrival.source).iter().filter(|it| !arrival.is_complete(**it)).count();
        let (position, left) = match arrival.stage {
            Stage::Copying { .. } => (position, layers_left()),
            Stage::Fencing | Stage::Ready | Stage::Leaving => (0, layers_left()),
            Stage::Tail { .. } => (position, 1),
        };
        let (copied, left) = (u128::from(arrival.copied), left as u128);
        u64::try_from((copied * u128::from(total) + u128::from(position)) / (copied + left)).expect("at most the total")
    }

    pub(super) fn move_trouble(&self, target: &Backing) -> Option<String> {
        let arrival = target.arrival.as_ref().filter(|_| target.replaces().is_some())?;
        (arrival.catch_ups > CATCH_UPS_EXPECTED).then(|| {
            "the volume gets new snapshots as fast as they are copied; raise the job's rate, pause the volume's \
             schedules, or raise its mirror's RPO"
                .to_owned()
        })
    }

    // ---- the cutover, and after it

    /// Puts the volume and its snapshots on the target, with a top layer on a tail that reads from `origin`. Returns the
    /// copy of a non-persistent volume's base.
    pub(super) fn take_snapshots_along(
        &mut self,
        departure: &Departure,
        target: VolumeId,
        origin: BaseLayer,
    ) -> Option<LayerId> {
        let used_before = self.layers_in_use(target);
        let copies = std::mem::take(&mut self.arrival_mut(target).copies);
        self.enter_backing(departure, target, |snapshot| copies[&snapshot.layer]);
        let parent = self.volumes.layers[&origin.layer].parent.map(|parent| copies[&parent]);
        let layer = self.add_layer(target, None);
        self.put_top(target, Some(layer));
        self.arrival_mut(target).stage = Stage::Tail { layer, parent };
        self.restart_copy(target, target);
        self.backing_mut(target).origin = Some(origin);
        self.retire_unreached(target, &used_before);
        departure.base.map(|base| copies[&base])
    }

    /// Puts a volume that a restore of the metadata has found back where `take_snapshots_along` had left it.
    pub(in crate::state) fn resume_tail(&mut self, target: VolumeId, source: VolumeId, parent: Option<LayerId>) {
        let first_top = self.backing(source).top;
        let layer = self.chain(self.backing(target).top).last().expect("a stack has its top");
        let arrival = self.new_arrival(source, first_top, Stage::Tail { layer, parent });
        self.backing_mut(target).arrival = Some(arrival);
        self.backing_mut(source).moves_to = Some(target);
    }

    /// Q3: what the stack of `top` reads where none of its layers has a block.
    pub(in crate::state) fn base_below(&self, backing: &Backing, top: LayerId) -> Option<BaseLayer> {
        self.base_of(backing).filter(|_| backing.tail().is_none_or(|(tail, _)| self.chain(top).last() == Some(tail)))
    }

    /// The same by id, for the mirror simulator, which also reads stacks that nobody would be granted yet.
    pub fn base_of_stack(&self, volume: VolumeId, top: LayerId) -> Option<BaseLayer> {
        self.base_below(self.backings().get(&volume)?, top)
    }

    /// The stack of `top` as it will be when the tail is complete.
    pub(in crate::state) fn joined_chain(
        &self,
        backing: &Backing,
        top: LayerId,
    ) -> impl Iterator<Item = LayerId> + use<'_> {
        let tail = backing.tail();
        std::iter::successors(Some(top), move |layer| {
            self.volumes.layers[layer].parent.or(tail.filter(|(tail, _)| tail == layer).and_then(|(_, parent)| parent))
        })
    }

    /// Whether some changes of the stack of `top` since layer `above` are still only in the source.
    pub(in crate::state) fn lacks_changes(&self, backing: &Backing, top: LayerId, above: LayerId) -> bool {
        backing.tail().is_some_and(|(tail, _)| above < tail) && self.base_below(backing, top).is_some()
    }

    /// Q3. The caller gives the volume a new stack revision. A restore may have found another parent on the disks.
    pub(super) fn join_tail(&mut self, volume: VolumeId) {
        if let Some((tail, parent)) = self.backing(volume).tail()
            && let Some(record) = self.volumes.layers.get_mut(&tail)
        {
            record.parent = record.parent.or(parent);
        }
    }

    /// Nobody completes the tail of a volume that is only kept for its clones, so it needs no future parent. Until its own
    /// move has ended, a restore of the metadata may still bring the volume back. The caller retires what is unreached.
    pub(in crate::state) fn abandon_tail(&mut self, volume: VolumeId) {
        let backing = self.backing(volume);
        if backing.has_volume() || backing.moves_to.is_some() {
            return;
        }
        self.forget_future_parent(volume);
        // Q4: the moves that this one's has superseded have ended with it.
        let mut later = volume;
        while let Some(earlier) = self.backing(later).origin.map(|origin| self.backing(origin.volume))
            && !earlier.has_volume()
            && earlier.moves_to == Some(later)
        {
            let used_before = self.layers_in_use(earlier.id);
            later = earlier.id;
            self.forget_future_parent(later);
            if self.retire_unreached(later, &used_before) {
                self.raise_floor(later, |_| {});
                self.revise_merges(later);
            }
        }
    }

    fn forget_future_parent(&mut self, volume: VolumeId) {
        if let Some(arrival) = &mut self.backing_mut(volume).arrival
            && let Stage::Tail { parent, .. } = &mut arrival.stage
        {
            *parent = None;
        }
    }

    /// Q3: once its tail is dropped, a backing that is only kept for its clones no longer reads the source of its move.
    pub(in crate::state) fn release_unread_source(&mut self, volume: VolumeId) {
        let backing = self.backing(volume);
        let has_lost_tail = backing.tail().is_some_and(|(tail, _)| !self.volumes.layers.contains_key(&tail));
        if self.rules().releases_unread_sources() && !backing.has_volume() && has_lost_tail {
            self.release_origin(volume);
        }
    }

    /// Ends the move, if the volume has one: no stack needs the source any more.
    pub(super) fn end_arrival(&mut self, volume: VolumeId) {
        if self.backing(volume).arrival.is_none() {
            return;
        }
        self.join_tail(volume);
        let used_before = self.layers_in_use(volume);
        self.backing_mut(volume).arrival = None;
        if self.retire_unreached(volume, &used_before) {
            self.raise_floor(volume, |_| {});
        }
    }

    pub(in crate::state) fn assert_arrivals(&self) {
        for (backing, Description { name, .. }, _) in self.volumes.table.iter() {
            let id = backing.id;
            let is_named = |target| self.arrival(target).source == id;
            assert!(backing.moves_to.is_none_or(is_named), "the target of {name} names it");
            let Some(arrival) = &backing.arrival else { continue };
            let source = self.backing(arrival.source);
            assert!(source.moves_to == Some(id), "the source of {name} names it");
            if backing.tail().is_some() {
                assert!(backing.origin.is_some_and(|origin| origin.volume == source.id), "Q3: {name} has its source");
                continue;
            }
            assert!(
                !backing.has_volume() && self.listed_volume(source.id).is_some() && self.has_job(id),
                "{name} has not moved yet"
            );
            assert!(arrival.stage != Stage::Fencing || backing.barrier.is_some(), "{name} waits for a barrier");
            for (layer, copy) in &arrival.copies {
                let parent = self.joined_parent(source.id, *layer).map(|parent| arrival.copies[&parent]);
                let below = self.chain(*copy).skip(1).find(|below| arrival.copies.values().any(|it| it == below));
                assert!(below == parent, "Q1: the copy of {layer} stands on that of its parent");
            }
            if arrival.stage == Stage::Leaving {
                let is_copied = |layer: &LayerId| *layer == source.top || arrival.is_complete(*layer);
                assert!(self.moving_layers(source.id).iter().all(is_copied), "T1: only the top of {name} is left");
                assert!(source.settled < source.stack_revision, "T1: {name} leaves behind a barrier");
            }
        }
    }
}
