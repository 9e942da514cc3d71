//! The bin: volumes that were deleted and are kept for a while, with their snapshots (docs/internals/control-plane.md#the-bin). Such a volume is as it was, but that nothing
//! leads to it: it has no name, and whoever asks by name doesn't find it. Restored it gets a name again; purged it is deleted as any other.
//! A job on it rests. With a retention that somebody has set, it keeps its reservation and counts for what its pool has promised.
//! With the default retention of level 8 it does neither, and is expendable (expendable.rs).
//! B1: who is in the bin has no name and no attachments, and nobody works on it. B2: it expires after it was deleted.
//! No clock here: who puts one in says when that is, and the leader says what time it is when it purges.
//! B3: a step of that clock leaves each entry the time that it had left.

use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, not_found};
use ashlar_types::control::{BinInfo, ControlError, ControlReply, Provision};
use ashlar_types::tagged::is_default;
use ashlar_types::{Level, Name, PoolId, VolumeId};
use serde::{Deserialize, Serialize};

/// Ten years, in seconds: who keeps something longer than that doesn't delete it.
pub(super) const RETENTION_MAX: u64 = 3650 * 24 * 60 * 60;

/// Of a pool whose retention nobody has set, from level 8 on.
const DEFAULT_RETENTION: u64 = 24 * 60 * 60;

/// While the bin has entries, the leader records its time this often, in seconds.
const CLOCK_PERIOD: u64 = 600;
/// A longer gap between two recorded times is a step of the clock, or an outage, which cannot be told apart.
const CLOCK_GAP_MAX: u64 = 3600;

/// Seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct BinRecord {
    pub(in crate::state) deleted_at: u64,
    pub(in crate::state) expires_at: u64,
    /// Whether only the default retention keeps the volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::state) is_default: bool,
    /// What such a volume was before it gave up its reservation.
    #[serde(default, skip_serializing_if = "is_default")]
    provision: Provision,
}

impl BinRecord {
    pub(in crate::state) fn new(deleted_at: u64, expires_at: u64) -> BinRecord {
        BinRecord { deleted_at, expires_at, is_default: false, provision: Provision::Thin }
    }
}

impl ClusterState {
    /// Whether people see it: it is not in the bin.
    pub(in crate::state) fn is_listed(&self, volume: &Volume) -> bool {
        volume.bin.is_none()
    }

    /// Being purged it is not in the bin any more, but still without a name.
    fn bin_record(&self, volume: VolumeId) -> Option<&BinRecord> {
        self.volumes.table.get(&volume)?.bin.as_ref().filter(|_| !self.backing(volume).floor.closed)
    }

    /// For a restore: a volume may have been taken out of the bin since the backup, so the operator gets time to
    /// take it out again.
    pub(in crate::state) fn renew_bin(&mut self, now: u64) {
        const GRACE_SECONDS: u64 = 24 * 60 * 60;
        self.follow_bin_clock(now);
        for id in &self.volumes.census.binned {
            let Some(record) = self.volumes.table.get_mut(id).and_then(|volume| volume.bin.as_mut()) else { continue };
            let grace = record.expires_at.saturating_sub(record.deleted_at).min(GRACE_SECONDS);
            record.expires_at = record.expires_at.max(now.saturating_add(grace));
        }
        for record in self.volumes.undo.values_mut() {
            let grace = record.expires_at.saturating_sub(record.kept_at).min(GRACE_SECONDS);
            record.expires_at = record.expires_at.max(now.saturating_add(grace));
        }
    }

    /// Whether the leader has to record its time.
    pub(crate) fn is_bin_clock_due(&self, now: u64) -> bool {
        let is_outdated = self.volumes.bin_clock.is_none_or(|recorded| recorded.abs_diff(now) >= CLOCK_PERIOD);
        !(self.volumes.census.binned.is_empty() && self.volumes.undo.is_empty()) && is_outdated
    }

    /// B3: the last known time, if the clock has stepped from there to `now`. Nothing may expire until that is recorded.
    pub(crate) fn bin_clock_step(&self, now: u64) -> Option<u64> {
        if !self.is_bin_clock_due(now) {
            return None;
        }
        let last_deletion = || {
            let deleted = self.volumes.census.binned.iter().filter_map(|id| Some(self.bin_record(*id)?.deleted_at));
            deleted.chain(self.volumes.undo.values().map(|record| record.kept_at)).max()
        };
        self.volumes.bin_clock.or_else(last_deletion).filter(|known| known.abs_diff(now) > CLOCK_GAP_MAX)
    }

    pub(in crate::state) fn bin_clock_set(&mut self, now: u64) -> Outcome {
        self.advance_bin_clock(now);
        self.done()
    }

    /// For commands that bring their own time. Only a leader starts the clock.
    pub(super) fn follow_bin_clock(&mut self, now: u64) {
        if self.volumes.bin_clock.is_some() {
            self.advance_bin_clock(now);
        }
    }

    fn advance_bin_clock(&mut self, now: u64) {
        if let Some(before) = self.bin_clock_step(now) {
            for id in &self.volumes.census.binned {
                if let Some(record) = self.volumes.table.get_mut(id).and_then(|volume| volume.bin.as_mut()) {
                    record.expires_at = now.saturating_add(record.expires_at.saturating_sub(before));
                    record.deleted_at = record.deleted_at.min(now);
                }
            }
            for record in self.volumes.undo.values_mut() {
                record.expires_at = now.saturating_add(record.expires_at.saturating_sub(before));
                record.kept_at = record.kept_at.min(now);
            }
        }
        self.volumes.bin_clock = Some(now);
    }

    pub(in crate::state) fn is_in_bin(&self, volume: VolumeId) -> bool {
        self.bin_record(volume).is_some()
    }

    /// It is restored or gone.
    pub(in crate::state) fn leave_bin(&mut self, volume: VolumeId) {
        if self.volumes.census.binned.remove(&volume) {
            self.volumes.census.expendable.remove(&volume);
            self.volume_mut(volume).bin = None;
        }
    }

    pub(in crate::state) fn retention_of(&self, pool: PoolId) -> u64 {
        let pool = self.placement.pool(pool);
        let has_default = pool.retention == 0 && !pool.has_no_bin && self.level() >= Level::EIGHT;
        if has_default { DEFAULT_RETENTION } else { pool.retention }
    }

    pub(in crate::state) fn has_set_retention(&self, pool: PoolId) -> bool {
        self.placement.pool(pool).retention > 0
    }

    /// The seconds for which the pool keeps this volume, if it does. A volume that wipes its freed blocks has asked for
    /// its data to be erased promptly, which outweighs a default.
    pub(in crate::state) fn retention_for(&self, volume: &Volume) -> Option<u64> {
        let pool = self.backing_of(volume).pool;
        Some(self.retention_of(pool))
            .filter(|time| *time > 0 && (self.has_set_retention(pool) || !self.wipes_freed(volume.id())))
    }

    pub(in crate::state) fn pool_keep_deleted(&mut self, name: &Name, retention: u64) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        self.set_retention(pool, check_retention(retention)?, retention == 0 && self.level() >= Level::EIGHT);
        self.done()
    }

    /// `retention` in seconds; `None` is what the pool says, and where that is nothing the volume is deleted for good.
    pub(in crate::state) fn volume_to_bin(
        &mut self,
        name: &Name,
        with_snapshots: bool,
        retention: Option<u64>,
        at: u64,
    ) -> Outcome {
        let volume = self.volume(name)?;
        if self.backing_of(volume).floor.closed {
            return self.unchanged();
        }
        let is_default = retention.is_none() && !self.has_set_retention(self.backing_of(volume).pool);
        let retention = match retention.or_else(|| self.retention_for(volume)) {
            Some(0) => return Err(invalid("the retention time in the bin must be at least 1 second")),
            Some(seconds) => check_retention(seconds)?,
            None => return self.volume_delete(name, with_snapshots),
        };
        // Nothing was ever written to it, and whether it gets its space isn't known.
        if self.is_being_created(volume.id()) {
            return self.volume_delete(name, with_snapshots);
        }
        // The default bin may be purged at any time, so it takes snapshots only if the caller gives them up.
        self.check_delete(volume, with_snapshots || !is_default)?;
        let id = volume.id();
        self.follow_bin_clock(at);
        self.touch_owned(id);
        self.volumes.census.binned.insert(id);
        let provision = if is_default { self.provision_of(id) } else { Provision::Thin };
        let record = BinRecord { deleted_at: at, expires_at: at.saturating_add(retention), is_default, provision };
        self.volume_mut(id).bin = Some(record);
        self.volumes.names.remove(name);
        self.give_up_move(id);
        match self.is_leaving(id) {
            // It is brought back by the id that it has now.
            true => self.drop_job(id),
            false => self.end_worker(id),
        }
        if is_default {
            self.volumes.census.expendable.insert(id);
            self.unreserve(id);
        }
        Ok(ControlReply::Bin(self.bin_info(&self.volumes.table[&id]).into_iter().collect()))
    }

    /// By when they were deleted.
    pub(in crate::state) fn bin_list(&self) -> Outcome {
        let mut infos: Vec<BinInfo> =
            self.volumes.census.binned.iter().filter_map(|id| self.bin_info(&self.volumes.table[id])).collect();
        infos.sort_by_key(|info| (info.deleted_at, info.id));
        Ok(ControlReply::Bin(infos))
    }

    fn bin_info(&self, volume: &Volume) -> Option<BinInfo> {
        let bin = self.bin_record(volume.id())?;
        let pool =
            self.placement.pools().get(&self.backing_of(volume).pool).expect("a pool with volumes is not deleted");
        Some(BinInfo {
            id: volume.id(),
            name: volume.name.clone(),
            size: volume.size,
            pool_name: pool.value.info.name.clone(),
            deleted_at: bin.deleted_at,
            expires_at: bin.expires_at,
            snapshots: volume.snapshots.len() as u64,
            clones: self.backing_of(volume).clone_count(),
            volume: Some(Box::new(self.volume_info(volume))),
            own: self.snapshot_infos(volume),
            is_default: bin.is_default,
        })
    }

    /// How many there are, and their sizes together.
    pub fn bin_usage(&self) -> (u64, u64) {
        let there = self.volumes.census.binned.iter().filter(|id| self.bin_record(**id).is_some());
        let sizes = there.map(|id| self.volumes.table[id].size);
        sizes.fold((0, 0), |(count, bytes), size| (count + 1, u64::saturating_add(bytes, size)))
    }

    /// The sizes of those that count as provisioned in a pool.
    pub(in crate::state) fn bin_bytes_of(&self, pool: PoolId) -> u64 {
        let there = self
            .volumes
            .census
            .binned
            .iter()
            .filter(|id| self.bin_record(**id).is_some())
            .map(|id| &self.volumes.table[id]);
        there
            .filter(|volume| self.backing_of(volume).pool == pool && !volume.is_expendable())
            .map(|volume| volume.size)
            .fold(0, u64::saturating_add)
    }

    /// Under the name that it had, or another one.
    pub(in crate::state) fn bin_restore(&mut self, id: VolumeId, name: Option<Name>) -> Outcome {
        let record = self.binned(id)?;
        let name = name.unwrap_or_else(|| record.name.clone());
        self.check_new_name(&name)?;
        let provision = record.bin.map_or(Provision::Thin, |bin| bin.provision);
        let record = self.volumes.table.get_mut(&id).expect("looked up above");
        record.name = name.clone();
        self.volumes.names.insert(name, record.stable_id);
        self.leave_bin(id);
        // The data matters more than the reservation, so the volume returns thin if that cannot be had.
        if provision != Provision::Thin && self.check_reserve(self.volumes.table[&id].size).is_ok() {
            self.reserve_or_stay_thin(id);
            self.set_eager(id, provision == Provision::Eager && self.check_eager(&self.volumes.table[&id]).is_ok());
        }
        self.touch_owned(id);
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    pub(in crate::state) fn bin_purge(&mut self, id: VolumeId) -> Outcome {
        self.binned(id)?;
        self.end(id);
        self.done()
    }

    /// The leader's clock says that these have expired. Answered with those that had.
    pub(in crate::state) fn bin_expire(&mut self, volumes: &[VolumeId], now: u64) -> Outcome {
        let mut purged = Vec::new();
        for id in volumes {
            // Restored meanwhile, or purged before: nothing to do.
            if self.bin_record(*id).is_some_and(|bin| bin.expires_at <= now) {
                purged.extend(self.bin_info(&self.volumes.table[id]));
                self.end(*id);
            }
        }
        Ok(ControlReply::Bin(purged))
    }

    pub fn is_expired(&self, volume: VolumeId, now: u64) -> bool {
        self.bin_record(volume).is_some_and(|bin| bin.expires_at <= now)
    }

    /// So many of those that have expired, the oldest ids first.
    pub fn bin_expired(&self, now: u64, most: usize) -> Vec<VolumeId> {
        let is_due = |id: &&VolumeId| self.bin_record(**id).is_some_and(|bin| bin.expires_at <= now);
        self.volumes.census.binned.iter().filter(is_due).copied().take(most).collect()
    }

    pub(in crate::state) fn binned(&self, id: VolumeId) -> Result<&Volume, ControlError> {
        let found = self.volumes.table.get(&id).filter(|volume| self.bin_record(volume.id()).is_some());
        found.ok_or_else(|| not_found("volume in the bin", id))
    }

    pub(in crate::state) fn assert_bin(&self) {
        for volume in self.volumes.table.values() {
            let Some(bin) = volume.bin else { continue };
            let name = &volume.name;
            assert!(volume.attachments.is_empty(), "B1: nobody has {name} while it is in the bin");
            assert!(bin.deleted_at <= bin.expires_at, "B2: {name} expires after it was deleted");
        }
    }
}

pub(super) fn check_retention(seconds: u64) -> Result<u64, ControlError> {
    if seconds > RETENTION_MAX {
        return Err(invalid(format!(
            "a retention time of {seconds} s is too long: the bin allows at most {RETENTION_MAX} s"
        )));
    }
    Ok(seconds)
}
