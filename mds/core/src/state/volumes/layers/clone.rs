//! Linked clones: a volume that stands on a frozen layer of another one, its origin, and reads there what none of its own layers has. The clone
//! names its origin, and the origin's volume names who stands on which layer: those layers are tips as snapshots are (L2).
//! O1: a clone's origin is a frozen layer of an older volume, which names the clone there; nobody else is named. O2: a volume on which clones stand
//! is not closed. O3: if it is deleted while they do, only its backing stays, with an empty top, and is closed when
//! the last clone is gone. A clone that is being deleted stands on its origin until its PGs have passed its barrier: till then a read may be
//! under way. O4: there are at most [`LEVELS_MAX`] volumes below a clone.
//! What is frozen changes for nobody, so it is read without an attachment: docs/decisions/028-linked-clones.md.

use crate::state::volumes::admit::Operation;
use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, Outcome, invalid, limit, not_found, unavailable};
use ashlar_types::control::{
    AttachGrant, BaseLayer, ControlError, ControlReply, OriginInfo, SnapshotState, VolumeInfo,
};
use ashlar_types::{AttachmentId, DiskName, Generation, LayerId, Name, PoolId, SessionId, StackRevision, VolumeId};
use std::collections::BTreeSet;

/// In one request: its answer tells of each.
const CLONES_PER_REQUEST_MAX: usize = 1_000;
/// Volumes below a clone: what nobody has written is looked for in each, one after the other.
pub(in crate::state) const LEVELS_MAX: usize = 64;

impl Backing {
    pub(in crate::state) fn clone_count(&self) -> u64 {
        self.clones.values().map(|clones| clones.len() as u64).sum()
    }
}

impl ClusterState {
    pub(in crate::state) fn volume_clone(
        &mut self,
        source: &DiskName,
        names: Vec<Name>,
        pool: Option<&Name>,
    ) -> Outcome {
        let (base, pool) = self.check_clone_source(source, pool)?;
        self.check_clone_names(&names)?;
        self.check_room_for_volumes(pool, names.len())?;
        self.check_promise(pool, base.size.saturating_mul(names.len() as u64))?;
        let made: Vec<VolumeId> =
            names.into_iter().map(|name| self.add_volume(name, base.size, pool, Some(base))).collect();
        self.backing_mut(base.volume).clones.entry(base.layer).or_default().extend(&made);
        let sector_size = self.volumes.table[&base.volume].properties.sector_size;
        made.iter().for_each(|clone| self.volume_mut(*clone).properties.sector_size = sector_size);
        made.iter().for_each(|clone| self.inherit_wipe_freed(*clone, base.volume));
        if self.is_encrypted(base.volume) || self.pool_encrypts(pool) {
            made.iter().for_each(|clone| self.give_key(*clone));
        }
        let infos: Vec<VolumeInfo> = made.iter().map(|id| self.volume_info(&self.volumes.table[id])).collect();
        Ok(ControlReply::Volumes(infos))
    }

    /// What the clones will stand on, and their pool.
    fn check_clone_source(&self, source: &DiskName, pool: Option<&Name>) -> Result<(BaseLayer, PoolId), ControlError> {
        let volume = self.open_volume(&source.volume)?;
        let Some(snapshot) = &source.snapshot else {
            let way = format!("take one with `snapshot create {source}@NAME` and clone that");
            return Err(invalid(format!("cannot clone volume {source}: only snapshots can be cloned; {way}")));
        };
        let snapshot = volume.snapshot(snapshot)?;
        self.admit(volume, Operation::Clone)?;
        if self.backing_of(volume).snapshot_state(snapshot) == SnapshotState::Creating {
            return Err(unavailable(format!(
                "snapshot {source} is still being created; clone it when it is available"
            )));
        }
        let levels = self.origins(self.backing_of(volume)).count() + 1;
        if levels > LEVELS_MAX {
            let most = format!("volume {} already has {LEVELS_MAX} ancestors", source.volume);
            let way = "which is the maximum clone depth; clone an ancestor, or copy the data into a new volume";
            return Err(limit(format!("cannot clone snapshot {source}: {most}, {way}")));
        }
        let base = BaseLayer { volume: volume.id(), layer: snapshot.layer, size: snapshot.size };
        let pool = match pool {
            Some(_) => self.pool_for_volume(pool)?,
            None => self.backing_of(volume).pool,
        };
        Ok((base, pool))
    }

    fn check_clone_names(&self, names: &[Name]) -> Result<(), ControlError> {
        if names.is_empty() || names.len() > CLONES_PER_REQUEST_MAX {
            let most = format!("a request can create 1 to {CLONES_PER_REQUEST_MAX} clones");
            return Err(invalid(format!("{most}, not {}", names.len())));
        }
        let mut known = BTreeSet::new();
        for name in names {
            self.check_new_name(name)?;
            if !known.insert(name) {
                return Err(invalid(format!("two of the clones would be named {name}")));
            }
        }
        Ok(())
    }

    /// What a volume stands on, what that stands on, and so on.
    pub(in crate::state) fn origins<'a>(&'a self, backing: &Backing) -> impl Iterator<Item = BaseLayer> + use<'a> {
        let below = |origin: &BaseLayer| self.backing(origin.volume).origin;
        std::iter::successors(backing.origin, below)
    }

    pub(in crate::state) fn origin_info(&self, base: BaseLayer) -> OriginInfo {
        let listed = self.listed_volume(base.volume);
        let snapshot =
            listed.and_then(|volume| volume.snapshots.values().find(|snapshot| snapshot.layer == base.layer));
        OriginInfo {
            base,
            volume_name: self.describe(self.backing(base.volume)).name.clone(),
            snapshot: snapshot.map(|snapshot| snapshot.name.clone()),
            deleted: listed.is_none(),
        }
    }

    /// The newest stack revision, whether its barrier is passed or not: a PG that knows of the barrier takes nothing by an older one, and serves
    /// the new one as soon as it has passed. Who shares a volume waits for all of them, since a write of one may cause a write of another
    /// (docs/decisions/026-stacks-are-named-by-clients.md); here nothing is written.
    pub(in crate::state) fn base_grant(&self, volume: VolumeId, layer: LayerId) -> Outcome {
        let unknown = || not_found("frozen layer with clones", format!("{layer} of {volume}"));
        let backing = self.backings().get(&volume).ok_or_else(unknown)?;
        let clone = backing.clones.get(&layer).and_then(BTreeSet::first).ok_or_else(unknown)?;
        if let Some(source) = self.volumes.sources.get(&volume) {
            return Ok(ControlReply::Source(Box::new(source.clone())));
        }
        let origin = self.backings().get(clone).and_then(|clone| clone.origin).expect("O1: a clone names its origin");
        Ok(self.granting(volume, ControlReply::Opened(self.signed(self.unattached_grant(backing, layer, origin.size)))))
    }

    /// Read-only, and without a session: who asks draws one.
    pub(in crate::state) fn unattached_grant(&self, backing: &Backing, layer: LayerId, size: u64) -> AttachGrant {
        let description = self.describe(backing);
        AttachGrant {
            volume: backing.id,
            first_id: description.stable_id.first_backing(),
            name: description.name.clone().into(),
            attachment: AttachmentId::FROZEN,
            generation: Generation(0),
            session: SessionId(0),
            pool: backing.pool,
            placement_key: backing.placement_key,
            stack_revision: backing.stack_revision,
            layers: self.stack(layer),
            size,
            sector_size: Default::default(),
            read_only: true,
            shared: false,
            base: self.base_below(backing, layer),
            capability: None,
            terms: Box::default(),
        }
    }

    /// Deletes the volume of a backing on which clones stand, and all that they do not need (O3). The caller has checked
    /// that nobody has it.
    pub(in crate::state) fn keep_for_clones(&mut self, id: VolumeId) {
        self.touch_owned(id);
        let used_before = self.layers_in_use(id);
        self.drop_snapshots_and_mode(id);
        self.remove_volume(id);
        self.vacate(id, &used_before);
    }

    /// Gives up what only the volume needed that has left this backing.
    pub(in crate::state) fn vacate(&mut self, id: VolumeId, used_before: &BTreeSet<LayerId>) {
        self.drop_job(id);
        self.unreserve(id);
        // In the place of the old top, which is given up: so a pool that is full of layers has one more only until the barrier has passed,
        // and deleting is never refused for it.
        let top = self.add_layer(id, None);
        let backing = self.backing_mut(id);
        backing.top = top;
        backing.stack_revision = StackRevision(backing.stack_revision.0.saturating_add(1));
        self.abandon_tail(id);
        self.retire_unreached(id, used_before);
        self.raise_floor(id, |_| {});
        self.revise_merges(id);
    }

    /// A clone is deleted and all its PGs have dropped it: nothing that it still had under way is answered any more.
    pub(in crate::state) fn clone_gone(&mut self, clone: VolumeId, origin: BaseLayer) {
        let used_before = self.layers_in_use(origin.volume);
        let backing = self.backing_mut(origin.volume);
        backing.moves_to.take_if(|target| *target == clone);
        let clones = backing.clones.get_mut(&origin.layer).expect("O1: who stands on a layer is named there");
        let was_named = clones.remove(&clone);
        assert!(was_named, "O1: {clone} is named by its origin");
        if !clones.is_empty() {
            return;
        }
        backing.clones.remove(&origin.layer);
        let is_last = !backing.has_volume() && backing.clones.is_empty();
        self.abandon_tail(origin.volume);
        let gives_up = self.retire_unreached(origin.volume, &used_before);
        if is_last {
            return self.close(origin.volume);
        }
        if gives_up {
            self.raise_floor(origin.volume, |_| {});
        }
        self.revise_merges(origin.volume);
    }

    /// Tips of a volume have gone: the layers that no other tip reaches are given up, with the barrier that the caller begins. Says whether there
    /// are any.
    pub(in crate::state) fn retire_unreached(&mut self, volume: VolumeId, used_before: &BTreeSet<LayerId>) -> bool {
        let used_now = self.layers_in_use(volume);
        let backing = self.backing_mut(volume);
        backing.retiring.extend(used_before.difference(&used_now));
        used_now.len() < used_before.len()
    }
}
