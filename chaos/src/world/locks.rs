//! Snapshots are locked for a few seconds, while the operator goes on deleting them and putting their volumes into the bin.

use super::World;
use super::mirrors::point_of;
use crate::clock::{Instant, SECOND};
use crate::run::Reason;
use ashlar_types::DiskName;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::lock::{LockMode, LockRule, LockTime};
use ashlar_types::rng::Rng;

/// A lock that the operator has asked for.
#[derive(Debug)]
pub(super) struct Promise {
    snapshot: DiskName,
    mode: LockMode,
    /// The lock cannot end sooner, even by a clock that runs fast.
    until: Instant,
    is_acknowledged: bool,
}

impl World {
    /// Each snapshot is locked once, because a late copy of a request could lift a second lock.
    pub fn lock_a_snapshot(&mut self, rng: &mut Rng) {
        let mut there = self.snapshots_that_are_there();
        there.retain(|(disk, _)| disk.snapshot.as_ref().is_some_and(|name| point_of(name).is_none()));
        let Some((snapshot, _)) = rng.choose(&there).cloned() else {
            return self.snapshot(u32::try_from(rng.below(self.volume_count().into())).expect("few"));
        };
        if !self.is_operator_idle() {
            return;
        }
        if let Some(known) = self.locks.iter_mut().find(|known| known.snapshot == snapshot) {
            if known.mode == LockMode::Governance {
                known.until = 0;
            }
            return self.ask_as_operator(ControlRequest::SnapshotUnlock { snapshot });
        }
        let mode = if rng.one_in(2) { LockMode::Governance } else { LockMode::Compliance };
        let rule = LockRule { mode, seconds: rng.between(1, 2) };
        self.trace(|| format!("{snapshot} is locked: {rule:?}"));
        let until = self.now + rule.seconds * SECOND * 999 / 1000;
        self.locks.push(Promise { snapshot: snapshot.clone(), mode, until, is_acknowledged: false });
        self.ask_as_operator(ControlRequest::SnapshotLock { snapshots: vec![snapshot], rule, at: LockTime::default() });
    }

    /// Sees every answer to the operator, and fails if a request has destroyed a locked snapshot.
    pub(super) fn watch_locks(&mut self, request: &ControlRequest, result: &Result<ControlReply, ControlError>) {
        use ControlRequest as R;
        let (volume, name) = match request {
            R::SnapshotLock { snapshots, .. } if result.is_ok() => {
                return self
                    .locks
                    .iter_mut()
                    .filter(|it| it.snapshot == snapshots[0])
                    .for_each(|it| it.is_acknowledged = true);
            }
            R::SnapshotDelete { volume, name } => (volume, Some(name)),
            R::VolumeToBin { name, .. } | R::VolumeDelete { name, .. } | R::VolumeWipe { name, .. } => (name, None),
            _ => return,
        };
        let is_hit = |it: &DiskName| it.volume == *volume && name.is_none_or(|name| it.snapshot.as_ref() == Some(name));
        let Some(lock) = self.locks.iter().find(|it| it.is_acknowledged && self.now < it.until && is_hit(&it.snapshot))
        else {
            return;
        };
        match result {
            Ok(_) => self.fail(Reason::Answers(format!("{request:?} was accepted in spite of {lock:?}"))),
            Err(_) => self.stats.used.set(crate::features::Feature::Locks, true),
        }
    }

    pub(super) fn lasting_lock(&self) -> Option<String> {
        let state = self.newest_state().filter(|_| !self.locks.is_empty())?;
        let Ok(ControlReply::Locks(page)) = state.query(&ControlRequest::LockList { volume: None, after: None })?
        else {
            return None;
        };
        page.snapshots.first().map(|locked| format!("a lock has not ended: {locked:?}"))
    }
}
