//! Undo snapshots: from level 8, a revert, an overwrite and a forced shrink keep the contents that they replace, for the
//! retention time of the pool (docs/internals/control-plane.md#the-bin). They are ordinary snapshots, except that they
//! expire, are purged when space is short, and do not prevent the deletion of their volume.

use crate::state::volumes::admit::Operation;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome};
use ashlar_types::control::{ControlReply, Replacement};
use ashlar_types::{LayerId, Level, Name, STACK_LAYERS_MAX, SnapshotId, StackRevision, VolumeId};
use serde::{Deserialize, Serialize};

/// An undo snapshot in the stack of a volume expires early if fewer layers than this are left for other snapshots.
const SPARE_LAYERS: usize = 16;

/// A record may outlive its snapshot, for example when the volume is deleted. It then expires at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct UndoRecord {
    pub(in crate::state) volume: VolumeId,
    name: Name,
    /// Seconds since 1970.
    pub(super) kept_at: u64,
    pub(in crate::state) expires_at: u64,
}

impl ClusterState {
    /// The seconds for which the volume's replaced contents are kept, if they are.
    pub(in crate::state) fn undo_retention(&self, volume: &Volume) -> Option<u64> {
        self.retention_for(volume).filter(|_| self.level() >= Level::EIGHT)
    }

    pub(in crate::state) fn snapshot_keep(&mut self, name: &Name, before: Replacement) -> Outcome {
        let volume = self.usable_volume(name)?;
        let id = volume.id();
        // The contents are partial. What they replace was kept by the attempt that began to write them.
        if volume.overwriter().is_some() {
            let kept = volume.snapshots.values().filter(|snapshot| self.undo_of(snapshot).is_some());
            return match kept.max_by_key(|snapshot| snapshot.id) {
                Some(snapshot) => Ok(ControlReply::Snapshot(self.snapshot_info(volume, snapshot))),
                None => self.unchanged(),
            };
        }
        let Some(retention) = self.undo_retention(volume).filter(|_| !self.is_nonpersistent(id)) else {
            return self.unchanged();
        };
        self.admit(volume, Operation::Snapshot)?;
        let refusal = format!("cannot keep the contents of volume {name}");
        // A PG that is down holds up no guest of a detached volume, and a restore waits for it in any case.
        match volume.own_attachments().next() {
            Some(_) => self.check_freeze(volume, &refusal)?,
            None => self.check_room_on_top(volume, &refusal)?,
        }
        let layer = self.backing_of(volume).top;
        let revision = self.put_top(id, Some(layer));
        // A thick volume stays thick. If its reservation is short, the leader purges the snapshot.
        self.revise_reserve(id, false);
        self.raise_floor(id, |_| {});
        let name = self.add_undo(id, layer, revision, before, retention);
        let volume = &self.volumes.table[&id];
        Ok(ControlReply::Snapshot(self.snapshot_info(volume, &volume.snapshots[&name])))
    }

    /// Names a layer that is frozen from `revision` on.
    pub(in crate::state) fn add_undo(
        &mut self,
        volume: VolumeId,
        layer: LayerId,
        revision: StackRevision,
        before: Replacement,
        retention: u64,
    ) -> Name {
        let now = self.access.command_time();
        self.follow_bin_clock(now);
        let id = SnapshotId(self.next.snapshot);
        self.next.snapshot += 1;
        let record = self.volume_mut(volume);
        let names = (id.0..).map(|number| Name::new(&format!("before-{}-{number}", before.word())));
        let name = names.flatten().find(|name| !record.snapshots.contains_key(name)).expect("some number is free");
        let (size, taken_at) = (record.size, now);
        let snapshot =
            SnapshotRecord { id, name: name.clone(), layer, size, taken_at, revision, owner: None, run: None };
        record.snapshots.insert(name.clone(), snapshot);
        let expires_at = now.saturating_add(retention);
        self.volumes.undo.insert(id, UndoRecord { volume, name: name.clone(), kept_at: now, expires_at });
        name
    }

    /// A snapshot that a tenant has adopted is the tenant's, and stays.
    pub(in crate::state) fn undo_of(&self, snapshot: &SnapshotRecord) -> Option<&UndoRecord> {
        self.volumes.undo.get(&snapshot.id).filter(|_| snapshot.owner.is_none())
    }

    /// The volume has got another backing.
    pub(in crate::state) fn move_undo(&mut self, to: VolumeId) {
        for snapshot in self.volumes.table[&to].snapshots.values() {
            if let Some(record) = self.volumes.undo.get_mut(&snapshot.id) {
                record.volume = to;
            }
        }
    }

    fn undo_snapshot(&self, id: SnapshotId) -> Option<(&Volume, &SnapshotRecord)> {
        let record = self.volumes.undo.get(&id)?;
        let volume = self.volumes.table.get(&record.volume)?;
        let snapshot = volume.snapshots.get(&record.name).filter(|it| it.id == id && it.owner.is_none())?;
        Some((volume, snapshot))
    }

    /// An undo snapshot that is not attached, locked or cloned.
    pub(in crate::state) fn unused_undo(&self, id: SnapshotId) -> Option<(&Volume, &SnapshotRecord)> {
        self.undo_snapshot(id).filter(|(volume, snapshot)| !self.is_snapshot_in_use(volume, snapshot))
    }

    fn is_undo_due(&self, id: SnapshotId, now: u64) -> bool {
        let Some((volume, snapshot)) = self.undo_snapshot(id) else { return self.volumes.undo.contains_key(&id) };
        let is_in_the_way = || {
            let stack = || self.chain(self.backing_of(volume).top);
            volume.snapshots.len() + SPARE_LAYERS > STACK_LAYERS_MAX
                && stack().count() + SPARE_LAYERS > STACK_LAYERS_MAX
                && stack().any(|layer| layer == snapshot.layer)
        };
        (self.volumes.undo[&id].expires_at <= now || is_in_the_way()) && !self.is_snapshot_in_use(volume, snapshot)
    }

    /// Up to `most` undo snapshots that are to be deleted, the oldest first.
    pub fn undo_expired(&self, now: u64, most: usize) -> Vec<SnapshotId> {
        self.volumes.undo.keys().copied().filter(|id| self.is_undo_due(*id, now)).take(most).collect()
    }

    pub(in crate::state) fn undo_expire(&mut self, snapshots: &[SnapshotId], now: u64) -> Outcome {
        for id in snapshots {
            if self.is_undo_due(*id, now) {
                self.drop_undo(*id);
                self.volumes.undo.remove(id);
            }
        }
        self.done()
    }

    /// Does nothing unless it is an undo snapshot, and unused.
    pub(super) fn drop_undo(&mut self, id: SnapshotId) {
        if let Some((volume, snapshot)) = self.unused_undo(id) {
            // The volume API does not know this snapshot, and needs no report.
            self.drop_snapshot_unreported(volume.id(), &snapshot.name.clone());
        }
    }
}
