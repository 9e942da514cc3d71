//! Disk modes (docs/internals/control-plane.md#disk-modes): independent disks are left out of snapshot groups, and what is written to a non-persistent one goes with
//! the attachment by which it was. Such a volume has a *base*, the layer that was its top when it was made non-persistent, and above that the layer that
//! its attachment writes. When the attachment ends that layer is given up for a new one, as a revert does it.
//! M1: only volumes that are there are independent, not closed ones. M2: the top of a non-persistent volume stands on its base, which is a
//! tip (L2); after a move, a layer with earlier writes of the same attachment lies between them until it is merged. One that nobody had ever written has none, no snapshots and no clones: its top stands on nothing. M3: it has one attachment of its own at
//! most, of which a process may have written into the top: without one the top is empty. M4: nobody writes zeroes to it, and who flattens it fills
//! what lies below its top.

use crate::state::volumes::admit::Operation;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, limit, wrong_state};
use ashlar_types::control::{ControlError, ControlReply, DiskMode, Provision};
use ashlar_types::job::JobKind;
use ashlar_types::view::Floor;
use ashlar_types::{LayerId, Name, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// In one request: each may have a barrier, and every OSD and gateway is told all of them with each change of the view.
const VOLUMES_PER_REQUEST_MAX: usize = 64;
/// Between the beginning of an attachment and its end a volume gets two new stacks at most: when it has been flattened, and at the end itself.
const STACKS_PER_ATTACHMENT: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct ModeRecord {
    mode: DiskMode,
    /// M2
    base: Option<LayerId>,
}

impl ClusterState {
    pub(in crate::state) fn mode_of(&self, volume: VolumeId) -> DiskMode {
        self.volumes.table.get(&volume).and_then(|record| record.mode).map_or(DiskMode::Dependent, |record| record.mode)
    }

    /// Whether snapshot groups leave it out.
    pub(in crate::state) fn is_independent(&self, volume: VolumeId) -> bool {
        self.mode_of(volume) != DiskMode::Dependent
    }

    pub(in crate::state) fn is_nonpersistent(&self, volume: VolumeId) -> bool {
        self.mode_of(volume) == DiskMode::IndependentNonpersistent
    }

    /// M2: the layer to which a non-persistent volume returns.
    pub fn mode_base(&self, volume: VolumeId) -> Option<LayerId> {
        self.volumes.table.get(&volume)?.mode?.base
    }

    pub(in crate::state) fn volume_set_mode(&mut self, names: &[Name], mode: DiskMode) -> Outcome {
        let volumes = self.check_set_mode(names, mode)?;
        volumes.iter().for_each(|volume| self.set_mode(*volume, mode));
        let infos = volumes.iter().map(|volume| self.volume_info(&self.volumes.table[volume]));
        Ok(ControlReply::Volumes(infos.collect()))
    }

    fn check_set_mode(&self, names: &[Name], mode: DiskMode) -> Result<Vec<VolumeId>, ControlError> {
        if names.is_empty() || names.len() > VOLUMES_PER_REQUEST_MAX {
            let most = format!("a request can set the mode of 1 to {VOLUMES_PER_REQUEST_MAX} volumes");
            return Err(invalid(format!("{most}, not {}", names.len())));
        }
        let (mut named, mut ids) = (BTreeSet::new(), Vec::new());
        for name in names {
            let volume = self.usable_volume(name)?;
            if !named.insert(name) {
                return Err(invalid(format!("volume {name} is named twice")));
            }
            if self.mode_of(volume.id()) != mode {
                self.check_mode(volume, mode)?;
            }
            if mode == DiskMode::IndependentNonpersistent {
                // As snapshot groups do it (group.rs).
                self.check_room_for_layers(self.backing_of(volume).pool, names.len())?;
            }
            ids.push(volume.id());
        }
        Ok(ids)
    }

    fn check_mode(&self, volume: &Volume, mode: DiskMode) -> Result<(), ControlError> {
        let name = &volume.name;
        if let Some(holder) = volume.own_attachments().next() {
            let way = format!("it can become {} only while detached; run `volume detach {name}` first", mode.word());
            return Err(wrong_state(format!("volume {name} is attached to {}; {way}", holder.gateway)));
        }
        if mode != DiskMode::IndependentNonpersistent {
            return Ok(());
        }
        if self.provision_of(volume.id()) == Provision::Eager {
            let way = format!("run `volume set {name} --provision lazy` first, which keeps its space reserved");
            return Err(wrong_state(format!("volume {name} is eager, and can't be {} as well; {way}", mode.word())));
        }
        self.admit(volume, Operation::MakeNonpersistent)?;
        match self.was_ever_written(volume) {
            true => self.check_freeze(volume, &format!("volume {name} can't become {}", mode.word())),
            false => Ok(()),
        }
    }

    pub(in crate::state) fn set_mode(&mut self, volume: VolumeId, mode: DiskMode) {
        if self.mode_of(volume) == mode {
            return;
        }
        if mode == DiskMode::IndependentNonpersistent {
            let base = self.was_ever_written(&self.volumes.table[&volume]).then(|| self.freeze_top(volume).0);
            self.volume_mut(volume).mode = Some(ModeRecord { mode, base });
            return;
        }
        if self.is_nonpersistent(volume) {
            self.renew_lineage(volume);
        }
        if mode == DiskMode::Dependent {
            self.volume_mut(volume).mode = None;
        } else {
            self.volume_mut(volume).mode = Some(ModeRecord { mode, base: None });
        }
        // What was its base is no tip any more, and is merged into the top as the layer of a deleted snapshot is.
        self.revise_merges(volume);
    }

    /// As far as the metadata knows: whoever was given it has been fenced, or is to be. A thousand clones that nobody has used yet become
    /// non-persistent without a barrier.
    pub(in crate::state) fn was_ever_written(&self, volume: &Volume) -> bool {
        let backing = self.backing_of(volume);
        let is_new = backing.stack_revision == StackRevision(1) && backing.floor == Floor::default();
        !is_new || backing.barrier.is_some() || !volume.attachments.is_empty() || self.has_job(volume.id())
    }

    /// M3
    pub(super) fn check_stacks_for_attachment(&self, volume: &Volume) -> Result<(), ControlError> {
        if self.is_nonpersistent(volume.id())
            && self.backing_of(volume).stack_revision.0 > u32::MAX - STACKS_PER_ATTACHMENT
        {
            return Err(limit(format!("volume {} has reached the maximum stack revision", volume.name)));
        }
        Ok(())
    }

    /// An attachment of the volume itself, which may have written, is ending; the caller raises the floor. Says whether there is a new top. In the place of
    /// the old one, which is given up: so a pool that is full of layers has one more only until the barrier has passed, and detaching is never
    /// refused for it.
    pub(super) fn drop_written(&mut self, volume: VolumeId) -> bool {
        if !self.is_nonpersistent(volume) {
            return false;
        }
        let used_before = self.layers_in_use(volume);
        self.put_top(volume, self.mode_base(volume));
        self.revise_reserve(volume, false);
        self.retire_unreached(volume, &used_before);
        true
    }

    /// Whether a volume that is to be flattened or moved has, or can get, a layer below its top that keeps what is copied.
    pub(in crate::state) fn check_base(&self, volume: &Volume, verb: &str) -> Result<(), ControlError> {
        if !self.wants_base(volume.id()) {
            return Ok(());
        }
        let name = &volume.name;
        if let Some(holder) = volume.own_attachments().next() {
            let way = format!("run `volume detach {name}` before you {verb} it");
            return Err(wrong_state(format!(
                "volume {name} is attached to {}, and its writes are discarded on detach; {way}",
                holder.gateway
            )));
        }
        self.check_freeze(volume, &format!("cannot {verb} volume {name}"))
    }

    /// The caller has checked that it can.
    pub(in crate::state) fn give_base(&mut self, volume: VolumeId) {
        if self.wants_base(volume) {
            let base = Some(self.freeze_top(volume).0);
            self.set_base(volume, base);
        }
    }

    pub(in crate::state) fn set_base(&mut self, volume: VolumeId, base: Option<LayerId>) {
        self.volume_mut(volume).mode = Some(ModeRecord { mode: DiskMode::IndependentNonpersistent, base });
    }

    fn wants_base(&self, volume: VolumeId) -> bool {
        self.is_nonpersistent(volume) && self.mode_base(volume).is_none()
    }

    /// Whether the request freezes the top of this volume, so that one that has its space reserved needs as much again.
    pub(crate) fn is_frozen_by_mode(&self, name: &Name, mode: DiskMode) -> bool {
        let becomes_nonpersistent = |volume: &Volume| {
            mode == DiskMode::IndependentNonpersistent
                && self.mode_of(volume.id()) != mode
                && self.was_ever_written(volume)
        };
        self.volume(name).is_ok_and(becomes_nonpersistent)
    }

    /// Whether a snapshot group takes a snapshot of it.
    pub(crate) fn is_dependent(&self, name: &Name) -> bool {
        self.volume(name).is_ok_and(|volume| !self.is_independent(volume.id()))
    }

    pub(in crate::state) fn assert_modes(&self) {
        for volume in self.volumes.table.values() {
            let Some(record) = volume.mode else { continue };
            let (id, name) = (volume.id(), &volume.name);
            let backing = self.backing_of(volume);
            assert!(!backing.floor.closed, "M1: {name} is there");
            assert!(record.mode != DiskMode::Dependent, "M1: {name} is not as all are");
            if record.mode != DiskMode::IndependentNonpersistent {
                assert!(record.base.is_none(), "M2: {name} falls back to nothing");
                continue;
            }
            let mut below = self.joined_chain(backing, backing.top).skip(1);
            let is_temporary =
                |layer: &LayerId| !volume.formers.is_empty() && record.base.is_some_and(|base| base < *layer);
            assert!(
                below.find(|layer| !is_temporary(layer)) == record.base,
                "M2: the top of {name} stands on its base"
            );
            match record.base {
                Some(base) => assert!(self.volumes.layers[&base].volume == id, "M2: the base of {name} is its own"),
                None => {
                    let is_bare = volume.snapshots.is_empty() && backing.clones.is_empty() && !self.has_job(id);
                    assert!(is_bare, "M2, M4: {name} stands on nothing, and so does nobody else");
                }
            }
            let mut own = volume.own_attachments();
            assert!(own.next().is_none_or(|a| !a.shared) && own.next().is_none(), "M3: one has {name}");
            assert!(
                !self.is_eager(id) && self.volumes.jobs.of(id).is_none_or(|job| job.kind != JobKind::Zero),
                "M4: nobody writes zeroes to {name}"
            );
        }
    }
}
