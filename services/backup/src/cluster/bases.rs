//! The snapshots that backups take. The newest one with a record stays as the base of the next backup.
//!
//! A name is `backup-base-TAG-TOKEN`. The tag stands for the repository. The token is that of the writer's lock.

use super::{Backups, if_found};
use crate::manifest::Hash;
use crate::{BackupError, BackupInfo, BaseCutoff};
use ashlar_types::control::{ControlRequest, Provision, SnapshotInfo, VolumeInfo};
use ashlar_types::{BoxFuture, Name};
use std::cmp::Reverse;

const PREFIX: &str = "backup-base-";

/// Whether the snapshot exists only for backups. Deleting it fails a running backup, or makes the next one read all data.
pub fn is_base_snapshot(name: &Name) -> bool {
    parse(name).is_some()
}

/// Returns the tag and the token.
fn parse(name: &Name) -> Option<(u32, u64)> {
    let parts = name.as_str().strip_prefix(PREFIX)?.split_once('-');
    let (tag, token) = parts.filter(|(tag, token)| (tag.len(), token.len()) == (8, 16))?;
    u32::from_str_radix(tag, 16).ok().zip(u64::from_str_radix(token, 16).ok())
}

/// A base would double the reservation of a thick volume.
pub(super) fn keeps_base(volume: &VolumeInfo) -> bool {
    volume.provision == Provision::Thin
}

/// The snapshots that still equal a backup, newest first, each with that backup's root.
pub(super) fn candidates<'a>(
    snapshots: &'a [SnapshotInfo],
    backups: &[BackupInfo],
    cutoff: BaseCutoff,
) -> Vec<(&'a SnapshotInfo, Hash)> {
    let mut sources: Vec<_> = backups.iter().filter_map(|backup| Some((backup.snapshot.as_ref()?, backup))).collect();
    sources.sort_by_key(|(source, backup)| Reverse((backup.data_at, source.id)));
    let base = |backup: &BackupInfo| snapshots.iter().find(|it| backup.was_read_from(it) && cutoff.trusts(it));
    sources.into_iter().filter_map(|(_, backup)| Some((base(backup)?, backup.root))).collect()
}

/// The base snapshots that neither a running backup nor the next one needs.
fn unneeded<'a>(
    snapshots: &'a [SnapshotInfo],
    backups: &[BackupInfo],
    writers: &[u64],
    own_tag: u32,
    keeps_base: bool,
) -> Vec<&'a SnapshotInfo> {
    let has_record = |snapshot: &SnapshotInfo| backups.iter().any(|backup| backup.was_read_from(snapshot));
    let bases =
        snapshots.iter().filter(|snapshot| keeps_base && is_base_snapshot(&snapshot.name) && has_record(snapshot));
    let kept = bases.map(|snapshot| snapshot.id).max();
    let is_unneeded = |snapshot: &&SnapshotInfo| match parse(&snapshot.name) {
        None => false,
        Some(_) if has_record(snapshot) => Some(snapshot.id) != kept,
        Some((tag, token)) => tag == own_tag && !writers.contains(&token),
    };
    snapshots.iter().filter(is_unneeded).collect()
}

impl Backups {
    pub(super) fn base_name(&self, token: u64) -> Name {
        Name::new(&format!("{PREFIX}{:08x}-{token:016x}", self.repository.tag)).expect("letters, digits and hyphens")
    }

    /// Whether the volume has a base snapshot for this repository.
    pub(super) async fn has_base(&self, volume: &Name) -> Result<bool, BackupError> {
        let snapshots = self.snapshots(volume).await?;
        Ok(snapshots.iter().filter_map(|snapshot| parse(&snapshot.name)).any(|(tag, _)| tag == self.repository.tag))
    }

    /// Deletes the snapshots that killed and deleted backups have left on any volume, and returns their number.
    pub fn prune_snapshots(&self) -> BoxFuture<'_, Result<usize, BackupError>> {
        Box::pin(async move {
            // In the wrong repository, no base has a record.
            self.check_repository().await?;
            let mut snapshots: Vec<SnapshotInfo> = self.call(ControlRequest::SnapshotList { volume: None }).await?;
            snapshots.retain(|snapshot| is_base_snapshot(&snapshot.name));
            snapshots.dedup_by_key(|snapshot| snapshot.volume);
            let mut count = 0;
            for snapshot in snapshots {
                if let Some(volume) = if_found(self.volume(&snapshot.volume_name).await)? {
                    count += if_found(self.prune_snapshots_of(&volume).await)?.unwrap_or(0);
                }
            }
            Ok(count)
        })
    }

    pub(super) async fn prune_snapshots_of(&self, volume: &VolumeInfo) -> Result<usize, BackupError> {
        let directory = self.directory(volume).await?;
        // The order matters: a writer has its lock before its snapshot exists, and until its record does.
        let mut snapshots = self.snapshots(&volume.name).await?;
        snapshots.retain(|snapshot| snapshot.volume == volume.id);
        let writers = self.repository.writers(&directory).await?;
        let backups = self.repository.intact(&directory).await?;
        let mut unneeded = unneeded(&snapshots, &backups, &writers, self.repository.tag, keeps_base(volume));
        unneeded
            .retain(|snapshot| volume.attachments.iter().all(|it| it.name.snapshot.as_ref() != Some(&snapshot.name)));
        for snapshot in &unneeded {
            self.delete_snapshot(&volume.name, &snapshot.name).await?;
        }
        Ok(unneeded.len())
    }

    /// Deletes the base snapshot of a deleted backup, if this cluster has it under the recorded name.
    pub async fn release_base(&self, backup: &BackupInfo) -> Result<(), BackupError> {
        let Ok(volume) = Name::new(&backup.volume) else { return Ok(()) };
        let snapshots = if_found(self.snapshots(&volume).await)?.unwrap_or_default();
        match snapshots.iter().find(|snapshot| is_base_snapshot(&snapshot.name) && backup.was_read_from(snapshot)) {
            Some(base) => self.delete_snapshot(&volume, &base.name).await,
            None => Ok(()),
        }
    }

    pub(super) async fn delete_snapshot(&self, volume: &Name, name: &Name) -> Result<(), BackupError> {
        let request = ControlRequest::SnapshotDelete { volume: volume.clone(), name: name.clone() };
        if_found(self.request(request).await).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SourceSnapshot;
    use ashlar_types::control::SnapshotState;
    use ashlar_types::{SnapshotId, VolumeId};

    fn snapshot(id: u64, name: &str) -> SnapshotInfo {
        SnapshotInfo {
            expires_at: None,
            id: SnapshotId(id),
            name: name.parse().unwrap(),
            volume: VolumeId(1),
            volume_name: "db".parse().unwrap(),
            size: 512,
            taken_at: id,
            state: SnapshotState::Available,
            layers: Vec::new(),
            group: None,
        }
    }

    fn base(id: u64, tag: u32) -> SnapshotInfo {
        snapshot(id, &format!("{PREFIX}{tag:08x}-{id:016x}"))
    }

    fn backup(of: &SnapshotInfo) -> BackupInfo {
        let snapshot = Some(SourceSnapshot { id: of.id, name: of.name.clone(), is_kept: is_base_snapshot(&of.name) });
        BackupInfo {
            snapshot,
            data_at: of.taken_at,
            ..serde_json::from_str(include_str!("../../tests/record-3.json")).unwrap()
        }
    }

    #[test]
    fn only_superseded_and_abandoned_snapshots_of_this_repository_are_deleted() {
        let all = [base(1, 1), base(2, 1), base(3, 1), base(4, 1), base(5, 2), snapshot(7, "backup-base-1-2")];
        let backups = [0, 1, 5].map(|at| backup(&all[at]));
        let deleted = |writers: &[u64], keeps| {
            Vec::from_iter(unneeded(&all, &backups, writers, 1, keeps).iter().map(|snapshot| snapshot.id.0))
        };
        assert_eq!(deleted(&[4], true), [1, 3]);
        assert_eq!(deleted(&[], false), [1, 2, 3, 4]);
    }

    #[test]
    fn the_snapshots_of_a_restored_cluster_are_not_trusted_as_bases() {
        let all = [base(1, 1), snapshot(2, "nightly"), base(3, 1)];
        let backups = all.each_ref().map(backup);
        let trusted = |cutoff| Vec::from_iter(candidates(&all, &backups, cutoff).iter().map(|(base, _)| base.id.0));
        assert_eq!(trusted(BaseCutoff::default()), [3, 2, 1]);
        assert_eq!(trusted(BaseCutoff::new(&all[..2], 0)), [3], "the restoring host's clock is behind");
        assert_eq!(trusted(BaseCutoff::new(&[], 3)), [3], "the volume was in the bin");
        let reused = SnapshotInfo { taken_at: 9, ..snapshot(1, "daily") };
        assert_eq!(candidates(&[reused], &[backup(&snapshot(1, "daily"))], BaseCutoff::default()), []);
    }
}
