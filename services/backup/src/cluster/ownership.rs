//! Decides which backups in a volume's directory are its own, so that only those expire or serve as bases
//! (docs/decisions/044-incremental-backups.md#whose-backup-it-is). In doubt, a backup is not.

use super::Backups;
use crate::{BackupError, BackupInfo, Provenance, Span};
use ashlar_types::control::{ControlRequest, SnapshotInfo, VolumeInfo};
use ashlar_types::history::{Era, Position};
use ashlar_types::view::ClusterView;
use ashlar_types::{Revision, VolumeIdentity};

pub(super) struct Owned {
    /// Oldest first.
    pub backups: Vec<BackupInfo>,
    /// For a new backup of a snapshot that exists already.
    pub provenance: Provenance,
}

impl Backups {
    /// Takes backups from the volume's directory, oldest first.
    pub(super) async fn owned(&self, volume: &VolumeInfo, all: Vec<BackupInfo>) -> Result<Owned, BackupError> {
        // The view has the eras from this revision on.
        let oldest = all.iter().filter_map(|backup| Some(backup.provenance?.position.revision)).min();
        let view: ClusterView =
            self.call(ControlRequest::ViewSince { revision: oldest.unwrap_or(Revision(u64::MAX)) }).await?;
        let mut snapshots = Vec::new();
        if all.iter().any(|backup| backup.provenance.is_none()) {
            snapshots = self.snapshots(&volume.name).await?;
            snapshots.retain(|snapshot| snapshot.volume == volume.id);
        }
        let evidence = Evidence {
            name: volume.name.as_str(),
            identity: volume.identity(),
            eras: &view.data_path.eras,
            position: view.position(),
            snapshots: &snapshots,
        };
        Ok(evidence.select(all))
    }
}

/// What the cluster knows of the volume and of its own history.
struct Evidence<'a> {
    name: &'a str,
    identity: Option<VolumeIdentity>,
    eras: &'a [Era],
    position: Position,
    snapshots: &'a [SnapshotInfo],
}

impl Evidence<'_> {
    fn select(&self, mut backups: Vec<BackupInfo>) -> Owned {
        backups.retain(|backup| backup.provenance.is_none_or(|provenance| self.confirms(backup, provenance)));
        let recorded = backups.iter().filter_map(|backup| backup.provenance?.adopted);
        let adopted = recorded.chain(self.adopt(&backups)).reduce(Span::union);
        let is_adopted =
            |backup: &BackupInfo| adopted.zip(Span::of(backup)).is_some_and(|(all, one)| all.union(one) == all);
        backups.retain(|backup| backup.provenance.is_some() || is_adopted(backup));
        Owned { backups, provenance: Provenance { identity: self.identity, position: self.position, adopted } }
    }

    fn confirms(&self, backup: &BackupInfo, Provenance { identity, position, .. }: Provenance) -> bool {
        // One history never reuses an id, but a metadata restore accepts every earlier history as its own.
        let is_before_restore = matches!(self.eras, [Era::BEFORE_RESTORE, next, ..] if position.revision < next.since);
        let is_same_volume = match identity.zip(self.identity) {
            Some((recorded, own)) => recorded == own,
            None => !is_before_restore || backup.volume == self.name,
        };
        is_same_volume && position.is_in(self.eras, self.position.revision)
    }

    /// The backups without a provenance whose snapshots the volume still has, and the series that leads up to them.
    fn adopt(&self, backups: &[BackupInfo]) -> Option<Span> {
        let old: Vec<&BackupInfo> = backups.iter().filter(|backup| backup.provenance.is_none()).collect();
        let is_proven = |backup: &&BackupInfo| self.snapshots.iter().any(|snapshot| backup.was_read_from(snapshot));
        let (mut first, last) = (old.iter().position(is_proven)?, old.iter().rposition(is_proven)?);
        while first > 0 && precedes(old[first - 1], old[first]) {
            first -= 1;
        }
        Some(Span::of(old[first])?.union(Span::of(old[last])?))
    }
}

/// After a rollback, snapshot ids start again, and the volume that reuses the id usually has another name.
fn precedes(earlier: &BackupInfo, later: &BackupInfo) -> bool {
    let Some((one, next)) = earlier.snapshot.as_ref().zip(later.snapshot.as_ref()) else { return false };
    earlier.volume == later.volume && (one.id < next.id || (one.id, earlier.data_at) == (next.id, later.data_at))
}

impl Span {
    fn of(backup: &BackupInfo) -> Option<Span> {
        let id = backup.snapshot.as_ref()?.id;
        Some(Span { snapshots: (id, id), times: (backup.data_at, backup.data_at) })
    }

    fn union(self, other: Span) -> Span {
        Span {
            snapshots: (self.snapshots.0.min(other.snapshots.0), self.snapshots.1.max(other.snapshots.1)),
            times: (self.times.0.min(other.times.0), self.times.1.max(other.times.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SourceSnapshot;
    use ashlar_types::control::SnapshotState;
    use ashlar_types::{SnapshotId, VolumeId};

    /// The site was rolled back to revision 19. The lost history went on in era 1.
    const ERAS: [Era; 2] = [Era { since: Revision(2), id: 1 }, Era { since: Revision(20), id: 2 }];

    fn at(revision: u64, era: u64) -> Position {
        Position { revision: Revision(revision), era }
    }

    fn evidence<'a>(identity: Option<u64>, eras: &'a [Era], snapshots: &'a [SnapshotInfo]) -> Evidence<'a> {
        Evidence { name: "db", identity: identity.map(VolumeIdentity), eras, position: at(100, 2), snapshots }
    }

    /// As 0.2.0 writes it.
    fn old(volume: &str, snapshot: u64, data_at: u64) -> BackupInfo {
        BackupInfo {
            volume: volume.to_owned(),
            snapshot: Some(SourceSnapshot { id: SnapshotId(snapshot), name: "s".parse().unwrap(), is_kept: false }),
            data_at,
            ..serde_json::from_str(include_str!("../../tests/record-3.json")).unwrap()
        }
    }

    fn recorded(volume: &str, data_at: u64, identity: Option<u64>, position: Position) -> BackupInfo {
        let provenance = Some(Provenance { identity: identity.map(VolumeIdentity), position, adopted: None });
        BackupInfo { provenance, ..old(volume, data_at, data_at) }
    }

    fn snapshot_of(backup: &BackupInfo) -> SnapshotInfo {
        let SourceSnapshot { id, name, .. } = backup.snapshot.clone().unwrap();
        SnapshotInfo {
            expires_at: None,
            id,
            name,
            volume: VolumeId(1),
            volume_name: "db".parse().unwrap(),
            size: backup.size,
            taken_at: backup.data_at,
            state: SnapshotState::Available,
            layers: Vec::new(),
            group: None,
        }
    }

    fn times(owned: &Owned) -> Vec<u64> {
        owned.backups.iter().map(|backup| backup.data_at).collect()
    }

    #[test]
    fn backups_of_another_volume_or_another_history_are_not_owned() {
        let all = vec![
            recorded("before a rename", 1, None, at(10, 1)),
            recorded("db", 2, Some(7), at(15, 1)),
            // The lost history, or a copy of the cluster that still runs.
            recorded("db", 3, Some(7), at(25, 1)),
            recorded("db", 4, None, at(30, 1)),
            // A rollback with the machine's memory, after which the era went on.
            recorded("db", 5, Some(8), at(40, 2)),
            recorded("db", 6, Some(7), at(50, 2)),
        ];
        assert_eq!(times(&evidence(Some(7), &ERAS, &[]).select(all.clone())), [1, 2, 6]);
        assert_eq!(times(&evidence(None, &ERAS, &[]).select(all[..4].to_vec())), [1, 2]);
    }

    #[test]
    fn after_a_metadata_restore_the_identity_or_else_the_name_decides() {
        let eras = [Era::BEFORE_RESTORE, Era { since: Revision(90), id: 2 }];
        let all = vec![
            recorded("other", 1, None, at(10, 1)),
            recorded("db", 2, None, at(11, 1)),
            recorded("db", 3, Some(8), at(12, 1)),
            recorded("before a rename", 4, Some(7), at(13, 1)),
        ];
        assert_eq!(times(&evidence(Some(7), &eras, &[]).select(all)), [2, 4]);
    }

    #[test]
    fn old_backups_are_adopted_by_their_snapshot_and_stay_so_without_it() {
        for lost in [old("db", 5, 10), old("orders", 1, 10)] {
            let mut all = vec![lost, old("db", 3, 20), old("db", 4, 30)];
            assert!(evidence(Some(7), &ERAS, &[]).select(all.clone()).backups.is_empty());

            let snapshots = [snapshot_of(&all[2])];
            let owned = evidence(Some(7), &ERAS, &snapshots).select(all.clone());
            assert_eq!(times(&owned), [20, 30]);

            all[2] = BackupInfo { provenance: Some(owned.provenance), ..old("db", 6, 40) };
            assert_eq!(times(&evidence(Some(7), &ERAS, &[]).select(all.clone())), [20, 40]);
            assert!(evidence(Some(8), &ERAS, &[]).select(all).backups.is_empty());
        }
    }
}
