//! Users' volumes: their names and sizes, and their deletion. Their storage is in backing.rs.

use super::admit::Operation;
use super::backing::{Backing, User};
use crate::state::format::compact::CompactQos;
use crate::state::volumes::deletion::bin::BinRecord;
use crate::state::volumes::fencing::attachment::AttachmentRecord;
use crate::state::volumes::fencing::mode::ModeRecord;
use crate::state::volumes::fencing::span::Span;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::{ClusterState, Outcome, exists, invalid, limit, not_found, unavailable, wrong_state};
use ashlar_types::control::{
    BaseLayer, ControlError, ControlReply, ControlRequest, PropertyChange, Provision, VolumeInfo, VolumeProperties,
    VolumeState,
};
use ashlar_types::owner::Owner;
use ashlar_types::{
    AttachmentId, DiskName, LayerId, Name, PoolId, Revision, SECTOR_BYTES, SectorSize, StableId, VolumeId,
};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::{Deref, DerefMut};

pub(super) const VOLUMES_MAX: usize = 1_000_000;
/// A PG keeps a floor for each volume of its pool that was ever fenced, and the gaps between their ids. All of it must
/// fit into one frame of the data protocol (docs/decisions/023-volumes-that-are-gone.md).
pub(in crate::state) const VOLUMES_PER_POOL_MAX: usize = 100_000;
/// 16 PiB: chunk indexes have 32 bits.
const VOLUME_BYTES_MAX: u64 = 1 << 54;

/// A user's volume, until it is deleted and its PGs have dropped it, or only its clones need its backing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::state) struct Volume {
    pub(in crate::state) description: Description,
    /// A closed floor there means that the volume is being deleted.
    pub(in crate::state) backing: VolumeId,
    /// `None` if it is listed.
    pub(in crate::state) bin: Option<BinRecord>,
    pub(in crate::state) snapshots: BTreeMap<Name, SnapshotRecord>,
    /// The attachments of the volume and of its snapshots.
    pub(in crate::state) attachments: BTreeMap<AttachmentId, AttachmentRecord>,
    /// `None` for a dependent disk.
    pub(in crate::state) mode: Option<ModeRecord>,
}

/// The fields of a volume that a backing without one has too ([`User::Nobody`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::state) struct Description {
    pub(in crate::state) stable_id: StableId,
    /// `None` for a volume of 0.1.0 or 0.2.0, whose identity is derived when it is read.
    pub(in crate::state) identity: Option<NonZeroU64>,
    pub(in crate::state) name: Name,
    /// Bytes.
    pub(in crate::state) size: u64,
    /// `None` for the default. Boxed, like the owner, because most volumes have none.
    pub(in crate::state) qos: Option<Box<CompactQos>>,
    /// When it last lost a holder or changed its pool.
    pub(in crate::state) released: Revision,
    pub(in crate::state) owner: Option<Box<Owner>>,
    pub(in crate::state) properties: VolumeProperties,
    /// Its former backings and the targets of its moves, which a wipe must reach too. Of those that no longer exist, only
    /// the last of each pool is kept: an OSD that knows that this one is gone knows it of the earlier ones.
    pub(in crate::state) formers: BTreeMap<VolumeId, PoolId>,
}

impl Description {
    pub(in crate::state) fn new(backing: VolumeId, name: Name, size: u64) -> Description {
        Description {
            stable_id: StableId::of_first(backing),
            identity: None,
            name,
            size,
            qos: None,
            released: Revision::default(),
            owner: None,
            properties: VolumeProperties::default(),
            formers: BTreeMap::new(),
        }
    }
}

impl Deref for Volume {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.description
    }
}

impl DerefMut for Volume {
    fn deref_mut(&mut self) -> &mut Description {
        &mut self.description
    }
}

impl Volume {
    pub(in crate::state) fn new(description: Description, backing: VolumeId) -> Volume {
        Volume { description, backing, bin: None, snapshots: BTreeMap::new(), attachments: BTreeMap::new(), mode: None }
    }

    /// The id of its backing, by which the log and the OSDs' reports name it.
    pub(in crate::state) fn id(&self) -> VolumeId {
        self.backing
    }

    /// What its backing keeps when the volume moves on. Its readers keep the volume's share of the OSDs.
    pub(super) fn description_of_former(&self) -> Description {
        let (identity, qos, released) = (self.identity, self.qos.clone(), self.released);
        Description { identity, qos, released, ..Description::new(self.backing, self.name.clone(), self.size) }
    }

    /// The attachment through which a restore or an import replaces its contents.
    pub(super) fn overwriter(&self) -> Option<&AttachmentRecord> {
        self.own_attachments().find(|attachment| attachment.overwrites)
    }

    /// Checks that the volume can be resized to `size`.
    pub(super) fn check_new_size(&self, size: u64) -> Result<(), ControlError> {
        check_size(size)?;
        let sector_size = self.properties.sector_size;
        if !sector_size.divides(size) {
            return Err(invalid(format!(
                "volume {} has {sector_size}-byte sectors, so its size must be a multiple of that, such as {} \
                 instead of {size} bytes",
                self.name,
                sector_size.round_up(size)
            )));
        }
        Ok(())
    }

    /// Those of the volume itself, not of its snapshots.
    pub(in crate::state) fn own_attachments(&self) -> impl Iterator<Item = &AttachmentRecord> {
        self.attachments.values().filter(|attachment| attachment.snapshot.is_none())
    }

    /// What an attachment is of.
    pub(super) fn disk_name(&self, attachment: &AttachmentRecord) -> DiskName {
        let snapshot = attachment.snapshot.map(|id| self.snapshot_by_id(id).name.clone());
        DiskName { volume: self.name.clone(), snapshot }
    }
}

impl ClusterState {
    /// The layers at which somebody begins to read, each together with the chain below it: the top, those of snapshots, those on which clones
    /// stand, the one that a non-persistent volume falls back to, and those that a move keeps. What no tip reaches is given up (L2); a tip that
    /// is not the top keeps its contents as they are.
    pub(super) fn tips(&self, id: VolumeId) -> impl Iterator<Item = LayerId> + '_ {
        let (backing, volume) = (self.backing(id), self.volumes.table.get(&id));
        let snapshots = volume.into_iter().flat_map(|volume| volume.snapshots.values()).map(|snapshot| snapshot.layer);
        let kept = backing.clones.keys().copied().chain(self.mode_base(id)).chain(backing.arriving_tips());
        snapshots.chain(kept).chain([backing.top])
    }

    pub(in crate::state) fn volume_create(
        &mut self,
        name: Name,
        size: u64,
        pool: Option<Name>,
        provision: Provision,
        wipes_freed: bool,
    ) -> Outcome {
        self.check_new_name(&name)?;
        check_size(size)?;
        let pool = self.pool_for_volume(pool.as_ref())?;
        self.check_room_for_volumes(pool, 1)?;
        self.check_promise(pool, size)?;
        if provision != Provision::Thin {
            self.check_reserve(size)?;
        }
        if provision == Provision::Eager {
            self.check_room_for_jobs()?;
        }
        let id = self.add_volume(name, size, pool, None);
        if self.pool_encrypts(pool) {
            self.give_key(id);
        }
        if wipes_freed {
            self.wipe_from_the_start(id);
        }
        if provision != Provision::Thin {
            self.reserve_new(id);
        }
        if provision == Provision::Eager {
            self.set_eager(id, true);
        }
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    pub(super) fn check_new_name(&self, name: &Name) -> Result<(), ControlError> {
        let Some(id) = self.volumes.names.get(name) else { return Ok(()) };
        let deleting = self.backing_of(self.volumes.table.by_stable_id(*id)).floor.closed;
        Err(exists(if deleting { "volume (being deleted)" } else { "volume" }, name))
    }

    /// Whether the cluster and the pool have room for so many more, each with a layer. Those that are kept for their clones count: PGs keep
    /// floors for them as for any.
    pub(super) fn check_room_for_volumes(&self, pool: PoolId, more: usize) -> Result<(), ControlError> {
        let all = self.backings().len();
        if all + more > VOLUMES_MAX {
            self.wait_for_purge(None)?;
            let kept = self.kept_text(|_| true);
            let most = format!("a cluster can have at most {VOLUMES_MAX}");
            return Err(limit(format!(
                "there are already {all} volumes{kept} and there is no room for {more} more: {most}"
            )));
        }
        let in_pool = self.volumes.census.volumes.of(pool);
        let limit_of_pool = self.rules().volumes_per_pool_max();
        if in_pool + more > limit_of_pool {
            self.wait_for_purge(Some(pool))?;
            let kept = self.kept_text(|backing| backing.pool == pool);
            let most = format!("a pool can have at most {limit_of_pool}; create another pool");
            let have = format!("there are already {in_pool} volumes in the pool{kept}");
            return Err(limit(format!("{have} and there is no room for {more} more: {most}")));
        }
        self.check_room_for_layers(pool, more)
    }

    /// For people who count fewer volumes in the list.
    fn kept_text(&self, wanted: impl Fn(&Backing) -> bool) -> String {
        let unlisted =
            self.volumes.table.iter().filter(|(.., volume)| volume.is_none_or(|volume| !self.is_listed(volume)));
        match unlisted.filter(|(backing, ..)| wanted(backing)).count() {
            0 => String::new(),
            kept => format!(", {kept} of them deleted and kept for their clones or in the bin,"),
        }
    }

    /// A volume of one empty layer. The caller has checked everything.
    pub(super) fn add_volume(&mut self, name: Name, size: u64, pool: PoolId, origin: Option<BaseLayer>) -> VolumeId {
        let id = self.add_backing(name.clone(), size, pool, origin);
        let volume = Volume::new(self.describe(self.backing(id)).clone(), id);
        self.volumes.names.insert(name, volume.stable_id);
        self.volumes.table.insert_volume(volume);
        id
    }

    /// A backing of one empty layer, without a volume.
    pub(in crate::state) fn add_backing(
        &mut self,
        name: Name,
        size: u64,
        pool: PoolId,
        origin: Option<BaseLayer>,
    ) -> VolumeId {
        let id = VolumeId(self.next.volume);
        self.next.volume += 1;
        let top = self.add_layer_in(pool, id, None);
        let key = self.new_placement_key(id, pool, size);
        let description = Description { identity: self.new_identity(id), ..Description::new(id, name, size) };
        let span = Span::new(size, self.pg_count(pool)).filter(|_| self.rules().has_spans());
        let backing = Backing { origin, span, ..Backing::new(id, User::Nobody(Box::new(description)), pool, key, top) };
        self.volumes.census.add_backing(&backing);
        self.volumes.table.insert_backing(backing);
        id
    }

    /// The floor that closed it holds, and its layers are gone.
    pub(super) fn remove_backing(&mut self, id: VolumeId) {
        self.remove_volume(id);
        self.forget_wipe_freed(id);
        self.set_qos(id, &Default::default());
        self.erase_key(id);
        self.volumes.sources.remove(&id);
        let backing = self.volumes.table.remove_backing(id);
        self.volumes.census.remove_backing(&backing);
        self.begin_wipe(id);
        if let Some(origin) = backing.origin {
            self.clone_gone(id, origin);
        }
    }

    /// Removes the volume that has this backing, if one has.
    pub(super) fn remove_volume(&mut self, id: VolumeId) {
        let Some(volume) = self.volumes.table.get(&id) else { return };
        let stable_id = volume.stable_id;
        // The name of one in the bin may be another's by now.
        if self.is_listed(volume) {
            self.volumes.names.remove(&volume.name);
        }
        self.leave_bin(id);
        self.volumes.table.remove_volume(stable_id);
    }

    pub(super) fn drop_snapshots_and_mode(&mut self, id: VolumeId) {
        let Some(volume) = self.volumes.table.get_mut(&id) else { return };
        volume.mode = None;
        let snapshots = std::mem::take(&mut volume.snapshots);
        self.leave_groups(id, snapshots.values());
    }

    /// Closes the volume; its PGs drop its layers as they pass the barrier. Its name is free when the last one has. A volume on which clones
    /// stand goes at once, and its backing is closed when the last of them is gone.
    pub(in crate::state) fn volume_delete(&mut self, name: &Name, with_snapshots: bool) -> Outcome {
        let volume = self.volume(name)?;
        if self.backing_of(volume).floor.closed {
            return self.unchanged();
        }
        self.check_delete(volume, with_snapshots)?;
        self.end(volume.id());
        self.done()
    }

    pub(in crate::state) fn volume_delete_unused(&mut self, id: VolumeId) -> Outcome {
        let volume = self.listed_volume(id).ok_or_else(|| not_found("volume", id))?;
        let name = volume.name.clone();
        if !self.backing_of(volume).floor.closed && (self.was_ever_written(volume) || volume.owner.is_some()) {
            return Err(wrong_state(format!("volume {name} has been used, so it may hold data")));
        }
        self.apply_request(ControlRequest::VolumeDelete { name, with_snapshots: false })
    }

    pub(super) fn check_delete(&self, volume: &Volume, with_snapshots: bool) -> Result<(), ControlError> {
        self.check_has_no_locks(volume)?;
        self.check_free(volume)?;
        let name = &volume.name;
        let snapshots = volume.snapshots.values().filter(|snapshot| self.undo_of(snapshot).is_none()).count();
        if snapshots > 0 && !with_snapshots {
            let plural = if snapshots == 1 { "" } else { "s" };
            let way = "use `volume delete --snapshots` to delete the volume with its snapshots";
            return Err(wrong_state(format!("volume {name} has {snapshots} snapshot{plural}; {way}")));
        }
        Ok(())
    }

    /// Neither it nor one of its snapshots is attached.
    pub(super) fn check_free(&self, volume: &Volume) -> Result<(), ControlError> {
        if let Some(attachment) = volume.own_attachments().next() {
            return Err(ControlError::Attached { name: volume.name.to_string(), holder: attachment.gateway.clone() });
        }
        volume.snapshots.values().try_for_each(|snapshot| self.check_detached(volume, snapshot))
    }

    /// Deletes a volume for good. The caller has checked that it is free.
    pub(in crate::state) fn end(&mut self, volume: VolumeId) {
        self.give_up_move(volume);
        if self.backing(volume).clones.is_empty() {
            self.close(volume);
        } else {
            self.keep_for_clones(volume);
        }
    }

    /// The backing ends, and its volume with it: nobody has it or stands on it.
    pub(in crate::state) fn close(&mut self, id: VolumeId) {
        self.touch_owned(id);
        let layers = self.layers_in_use(id);
        let backing = self.backing_mut(id);
        assert!(backing.clones.is_empty(), "O2: nobody stands on {id}");
        backing.retiring.extend(layers);
        self.drop_snapshots_and_mode(id);
        self.raise_floor(id, |floor| floor.closed = true);
        self.forget_merges(id);
        self.unreserve(id);
        self.drop_job(id);
    }

    pub(in crate::state) fn volume_extend(&mut self, name: &Name, size: u64) -> Outcome {
        let volume = self.open_volume(name)?;
        volume.check_new_size(size)?;
        self.admit(volume, Operation::Extend)?;
        if size < volume.size {
            let way = "use `volume set --size … --shrink` to shrink it";
            return Err(invalid(format!(
                "volume {name} has {} bytes, which is more than the requested size; {way}",
                volume.size
            )));
        }
        let backing = self.backing_of(volume);
        if backing.settled < backing.stack_revision && size > volume.size {
            // Who still has the old stack could write beyond the snapshot's end into the layer that it freezes.
            let why = "a snapshot or revert is in progress; try again when it is done";
            return Err(unavailable(format!("cannot extend volume {name} now: {why}")));
        }
        let (id, pool, before, more) = (volume.id(), backing.pool, volume.size, size - volume.size);
        if more > 0 {
            self.check_promise(pool, more)?;
        }
        self.check_reserved_size(id, size)?;
        let record = self.volumes.table.get_mut(&id).expect("looked up above");
        record.size = size;
        self.touch_owned(id);
        if more > 0 {
            self.follow_size(id);
            self.revise_reserve(id, true);
            self.zero_from(id, before);
            self.mark_mirror_writable(id);
        }
        let info = self.volume_info(&self.volumes.table[&id]);
        Ok(ControlReply::Volume(info))
    }

    pub(in crate::state) fn volume_shrink(&mut self, name: &Name, size: u64, gateway: &str) -> Outcome {
        let volume = self.usable_volume(name)?;
        volume.check_new_size(size)?;
        if size > volume.size {
            return Err(invalid(format!(
                "cannot shrink volume {name}: the new size exceeds its current {} bytes",
                volume.size
            )));
        }
        let (id, is_smaller) = (volume.id(), size < volume.size);
        if is_smaller {
            self.admit(volume, Operation::ShrinkWithoutJob)?;
            let holders: Vec<&AttachmentRecord> = volume.own_attachments().collect();
            let is_theirs = matches!(holders[..], [a] if a.gateway == gateway && !a.read_only && a.active);
            if !is_theirs {
                let how = "can be shrunk only by the gateway that has it attached exclusively for writing";
                return Err(wrong_state(format!("volume {name} {how}, and {gateway} does not")));
            }
            self.volumes.table.get_mut(&id).expect("looked up above").size = size;
            self.touch_owned(id);
            self.revise_reserve(id, false);
            self.zero_from(id, size);
        }
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    pub(in crate::state) fn volume_rename(&mut self, name: &Name, to: Name) -> Outcome {
        let volume = self.usable_volume(name)?;
        self.check_new_name(&to)?;
        // Gateways export a volume, and renew their grants, by its name.
        self.check_free(volume)?;
        self.admit(volume, Operation::Rename)?;
        let (id, stable_id) = (volume.id(), volume.stable_id);
        self.volumes.names.remove(name);
        self.volumes.names.insert(to.clone(), stable_id);
        self.volume_mut(id).name = to;
        self.touch_owned(id);
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    pub(in crate::state) fn volume_update(&mut self, name: &Name, changes: Vec<PropertyChange>) -> Outcome {
        let volume = self.open_volume(name)?;
        let (id, properties) = (volume.id(), volume.properties.clone().changed(changes)?);
        if properties.sector_size != volume.properties.sector_size {
            self.check_sector_size(volume, properties.sector_size)?;
        }
        self.volume_mut(id).properties = properties;
        self.publish_mirror_settings(id);
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    /// A guest would no longer find a partition table or file system that was written with the other sector size.
    fn check_sector_size(&self, volume: &Volume, sector_size: SectorSize) -> Result<(), ControlError> {
        let name = &volume.name;
        if self.was_ever_written(volume) || self.backing_of(volume).origin.is_some() {
            return Err(wrong_state(format!(
                "cannot change the sector size of volume {name}: it has been used with {}-byte sectors; export it, \
                 and import it with --sector-size {sector_size}",
                volume.properties.sector_size
            )));
        }
        if !sector_size.divides(volume.size) {
            return Err(invalid(format!(
                "cannot give volume {name} {sector_size}-byte sectors: its size of {} bytes is not a multiple of \
                 that; extend it to {} bytes first",
                volume.size,
                sector_size.round_up(volume.size)
            )));
        }
        Ok(())
    }

    pub(super) fn volume_mut(&mut self, id: VolumeId) -> &mut Volume {
        self.volumes.table.get_mut(&id).expect("the caller looked it up")
    }

    pub(in crate::state) fn volume(&self, name: &Name) -> Result<&Volume, ControlError> {
        let id = self.volumes.names.get(name).ok_or_else(|| not_found("volume", name))?;
        Ok(self.volumes.table.by_stable_id(*id))
    }

    /// A volume that isn't being deleted.
    pub(super) fn open_volume(&self, name: &Name) -> Result<&Volume, ControlError> {
        let volume = self.volume(name)?;
        if self.backing_of(volume).floor.closed {
            return Err(wrong_state(format!("volume {name} is being deleted")));
        }
        Ok(volume)
    }

    /// A volume that is neither being made nor being deleted.
    pub(super) fn usable_volume(&self, name: &Name) -> Result<&Volume, ControlError> {
        let volume = self.open_volume(name)?;
        if self.is_being_created(volume.id()) {
            return Err(unavailable(format!("volume {name} is being created: its space is being reserved")));
        }
        Ok(volume)
    }

    pub(in crate::state) fn listed_volume(&self, id: VolumeId) -> Option<&Volume> {
        self.volumes.table.get(&id).filter(|volume| self.is_listed(volume))
    }

    /// Those that people see.
    pub(in crate::state) fn listed_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.table.values().filter(|volume| self.is_listed(volume))
    }

    /// Deleted volumes that are kept for their clones.
    pub fn volumes_kept(&self) -> u64 {
        self.backings().values().filter(|backing| self.is_kept(backing)).count() as u64
    }

    pub(in crate::state) fn volume_info(&self, volume: &Volume) -> VolumeInfo {
        let backing = self.backing_of(volume);
        let state = match (backing.floor.closed, volume.own_attachments().next().is_none()) {
            _ if self.is_being_created(volume.id()) => VolumeState::Creating,
            (true, _) => VolumeState::Deleting,
            (false, true) => VolumeState::Available,
            (false, false) => VolumeState::Attached,
        };
        let pool = self.placement.pools().get(&backing.pool).expect("a pool with volumes is not deleted");
        let origin = self.base_of(backing).map(|origin| self.origin_info(origin));
        VolumeInfo {
            id: volume.id(),
            first_id: volume.stable_id.first_backing(),
            name: volume.name.clone(),
            size: volume.size,
            pool: backing.pool,
            pool_name: pool.value.info.name.clone(),
            state,
            placement_key: backing.placement_key,
            stack_revision: backing.stack_revision,
            layers: self.stack(backing.top),
            attachments: self.attachment_infos(volume),
            origin: origin.map(|origin| Box::new(self.moved_origin(volume.id(), &origin).unwrap_or(origin))),
            clones: backing.clone_count() + self.clones_left_behind(volume.id()),
            provision: self.provision_of(volume.id()),
            is_reserving: self.is_reserving(volume.id()),
            disk_mode: self.mode_of(volume.id()),
            wipe_freed: self.wipes_freed(volume.id()),
            qos: Box::new(self.qos_of(volume.id())),
            owner: volume.owner.clone(),
            properties: Box::new(VolumeProperties {
                identity: self.identity_of(volume),
                encrypted: backing.key.is_some(),
                ..volume.properties.clone()
            }),
        }
    }
}

pub(super) fn check_size(size: u64) -> Result<(), ControlError> {
    if size == 0 || size > VOLUME_BYTES_MAX {
        return Err(invalid(format!("a volume's size must be 512 bytes to 16 PiB, not {size} bytes")));
    }
    if !size.is_multiple_of(u64::from(SECTOR_BYTES)) {
        return Err(invalid(format!("{size} bytes: a volume's size must be a multiple of {SECTOR_BYTES} bytes")));
    }
    Ok(())
}
