//! Locked snapshots (docs/guide/locks.md).
//!
//! C1: no command deletes a locked snapshot or its volume, or puts that volume into the bin. A volume in the bin has no
//!     name to lock it by, so purging needs no check. Keys and layers go only with their volumes and snapshots.
//! C2: only the running time ends a lock, so no step of a wall clock shortens one.

use super::snapshot::SnapshotRecord;
use crate::state::volumes::admit::Operation;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, wrong_state};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::lock::{LOCKED_AT_ONCE_MAX, Lock, LockMode, LockPage, LockRule, LockTime, LockedSnapshot};
use ashlar_types::{DiskName, Name, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// While there are locks, the leader records its time this often, in seconds. A failover lengthens them by at most that.
const CLOCK_PERIOD: u64 = 300;
/// A page ends with the volume at which it has so many locks.
const PAGE_LOCKS: usize = 2000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Locks {
    time: LockTime,
    /// The mode, and the running time after which it ends. A snapshot keeps its id when it moves or is renamed.
    held: BTreeMap<SnapshotId, (LockMode, u64)>,
    /// No lock ends earlier.
    first_end: u64,
}

impl Locks {
    fn of(&self, snapshot: SnapshotId) -> Option<Lock> {
        let (mode, end) = *self.held.get(&snapshot)?;
        Some(Lock { mode, until: self.time.unix.saturating_add(end.saturating_sub(self.time.running)) })
    }

    fn advance(&mut self, to: LockTime) {
        self.time = LockTime { running: self.time.running.max(to.running), unix: to.unix };
        if self.time.running > self.first_end {
            self.held.retain(|_, (_, end)| *end >= self.time.running);
            self.first_end = self.held.values().map(|(_, end)| *end).min().unwrap_or(u64::MAX);
        }
    }
}

impl ClusterState {
    pub(crate) fn lock_time(&self) -> LockTime {
        self.volumes.locks.time
    }

    /// Whether the leader has to record its time: a lock ends, the period is over, or the estimates of the ends are wrong.
    pub(crate) fn is_lock_clock_due(&self, now: LockTime) -> bool {
        let Locks { time, held, first_end } = &self.volumes.locks;
        let is_outdated = now.running >= time.running + CLOCK_PERIOD || now.unix.abs_diff(time.unix) > 2 * CLOCK_PERIOD;
        !held.is_empty() && (now.running > *first_end || is_outdated)
    }

    pub(in crate::state) fn lock_clock_set(&mut self, now: LockTime) -> Outcome {
        self.volumes.locks.advance(now);
        self.unchanged()
    }

    pub(super) fn is_locked(&self, snapshot: &SnapshotRecord) -> bool {
        self.volumes.locks.held.contains_key(&snapshot.id)
    }

    pub(in crate::state) fn snapshot_lock(&mut self, snapshots: &[DiskName], rule: LockRule, at: LockTime) -> Outcome {
        let LockRule { mode, seconds } = rule.check().map_err(invalid)?;
        if !(1..=LOCKED_AT_ONCE_MAX).contains(&snapshots.len()) {
            let count = snapshots.len();
            return Err(invalid(format!("a request can lock 1 to {LOCKED_AT_ONCE_MAX} snapshots, not {count}")));
        }
        let now = self.volumes.locks.time.running.max(at.running);
        let (end, mut ids) = (now.saturating_add(seconds), Vec::new());
        for disk in snapshots {
            let (volume, snapshot) = self.lockable(disk)?;
            self.admit(volume, Operation::Lock)?;
            self.check_not_named_like_point(volume.id(), &snapshot.name)?;
            if let Some((held, until)) = self.volumes.locks.held.get(&snapshot.id).filter(|(_, until)| *until >= now)
                && (*held > mode || *until > end)
            {
                let left = span(until - now);
                return Err(wrong_state(format!(
                    "snapshot {disk} is locked in {held} mode for {left} more, and a lock can only be extended or \
                     made stricter"
                )));
            }
            ids.push(snapshot.id);
        }
        self.volumes.locks.advance(at);
        self.volumes.locks.held.extend(ids.into_iter().map(|id| (id, (mode, end))));
        self.volumes.locks.first_end = self.volumes.locks.first_end.min(end);
        let locked = snapshots.iter().filter_map(|disk| self.lockable(disk).ok());
        let snapshots = locked.filter_map(|(volume, snapshot)| self.locked(volume, snapshot)).collect();
        Ok(ControlReply::Locks(LockPage { snapshots, next: None }))
    }

    pub(in crate::state) fn snapshot_unlock(&mut self, disk: &DiskName) -> Outcome {
        let (volume, snapshot) = self.lockable(disk)?;
        if self.volumes.locks.of(snapshot.id).is_some_and(|lock| lock.mode == LockMode::Compliance) {
            self.check_unlocked(volume, snapshot)?;
        }
        let id = snapshot.id;
        self.volumes.locks.held.remove(&id);
        self.unchanged()
    }

    fn lockable(&self, disk: &DiskName) -> Result<(&Volume, &SnapshotRecord), ControlError> {
        let name =
            disk.snapshot.as_ref().ok_or_else(|| invalid(format!("{disk} is a volume; name one of its snapshots")))?;
        let volume = self.open_volume(&disk.volume)?;
        Ok((volume, volume.snapshot(name)?))
    }

    /// C1
    pub(super) fn check_unlocked(&self, volume: &Volume, snapshot: &SnapshotRecord) -> Result<(), ControlError> {
        let Some((mode, end)) = self.volumes.locks.held.get(&snapshot.id) else { return Ok(()) };
        let (disk, left) =
            (format!("{}@{}", volume.name, snapshot.name), span(end.saturating_sub(self.volumes.locks.time.running)));
        let way = match mode {
            LockMode::Governance => {
                format!("a security administrator can lift that with `ashlar snapshot unlock {disk}`")
            }
            LockMode::Compliance => "nobody can lift that".to_owned(),
        };
        Err(wrong_state(format!("snapshot {disk} is locked in {mode} mode for about {left} more; {way}")))
    }

    /// Names the lock that is hardest to get rid of, so that nobody lifts the others in vain.
    pub(in crate::state) fn check_has_no_locks(&self, volume: &Volume) -> Result<(), ControlError> {
        let strongest = volume.snapshots.values().max_by_key(|snapshot| self.volumes.locks.held.get(&snapshot.id));
        strongest.map_or(Ok(()), |snapshot| self.check_unlocked(volume, snapshot))
    }

    pub(in crate::state) fn lock_list(&self, volume: Option<&Name>, after: Option<VolumeId>) -> Outcome {
        let mut page = LockPage::default();
        if let Some(name) = volume {
            page.snapshots = self.locks_of(self.volume(name)?).collect();
        } else if !self.volumes.locks.held.is_empty() {
            let behind = self.volumes.table.range((after.map_or(Unbounded, Excluded), Unbounded));
            for volume in behind.filter(|volume| self.is_listed(volume)) {
                page.snapshots.extend(self.locks_of(volume));
                if page.snapshots.len() >= PAGE_LOCKS {
                    page.next = Some(volume.id());
                    break;
                }
            }
        }
        Ok(ControlReply::Locks(page))
    }

    fn locks_of<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = LockedSnapshot> + 'a {
        volume.snapshots.values().filter_map(move |snapshot| self.locked(volume, snapshot))
    }

    fn locked(&self, volume: &Volume, snapshot: &SnapshotRecord) -> Option<LockedSnapshot> {
        let lock = self.volumes.locks.of(snapshot.id)?;
        let (volume, name) = ((volume.stable_id, volume.name.clone()), (snapshot.id, snapshot.name.clone()));
        Some(LockedSnapshot::new(volume, name, snapshot.taken_at, lock))
    }

    /// For a restore, which follows the disks: a lock may have ended after the backup, and its snapshot be deleted.
    pub(in crate::state) fn forget_locks_of_deleted_snapshots(&mut self) {
        let snapshots = self.listed_volumes().flat_map(|volume| volume.snapshots.values());
        self.volumes.locks.held =
            snapshots.filter_map(|it| Some((it.id, *self.volumes.locks.held.get(&it.id)?))).collect();
    }

    pub(in crate::state) fn assert_locks(&self) {
        let locked = self.listed_volumes().flat_map(|volume| volume.snapshots.values()).filter(|it| self.is_locked(it));
        assert!(locked.count() == self.volumes.locks.held.len(), "C1: every locked snapshot exists, outside the bin");
    }
}

/// Rounded up to the largest unit of which it has two.
fn span(seconds: u64) -> String {
    let units = [(24 * 60 * 60, "days"), (60 * 60, "hours"), (60, "minutes")];
    let (unit, name) = units.into_iter().find(|(unit, _)| seconds >= 2 * unit).unwrap_or((1, "s"));
    format!("{} {name}", seconds.div_ceil(unit))
}
