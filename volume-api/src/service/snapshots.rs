//! Snapshots that the cluster has for backups alone (core/backup/snapshot_of.rs).

use super::{ChangeError, Service};
use crate::core::backup::{self, Release};
use crate::core::volume::InCluster;
use crate::core::{Fault, State, Volume};
use ashlar_backup::is_base_snapshot;
use ashlar_types::control::{ControlError, ControlRequest, SnapshotInfo};

impl Service {
    /// Deletes those of a volume that may go. Returns whether there were any.
    pub async fn release_snapshots(&self, volume_id: &str, release: Release<'_>) -> Result<bool, Fault> {
        let (mut there, mut has_released) = (InCluster::Yes, false);
        while self.read(|state| backup::to_release(state, volume_id, release).is_some()).await? {
            let released = self.change(|draft| {
                if let Some(backup) = backup::to_release(draft.state(), volume_id, release) {
                    backup::release(draft, backup, there);
                }
                Ok(())
            });
            match released.await {
                Ok(_) => (there, has_released) = (InCluster::Yes, true),
                // Somebody has deleted it there.
                Err(ChangeError::Refused(ControlError::NotFound { .. })) if there == InCluster::Yes => {
                    there = InCluster::No;
                }
                // It stays as the snapshot of the operator who has locked it.
                Err(ChangeError::Refused(ControlError::WrongState(_)))
                    if there == InCluster::Yes && self.is_next_locked(volume_id, release).await =>
                {
                    there = InCluster::No;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok((release == Release::All && self.release_operator_bases(volume_id).await?) || has_released)
    }

    async fn is_next_locked(&self, volume_id: &str, release: Release<'_>) -> bool {
        let next = self.look(|state| {
            Some((
                state.get::<Volume>(volume_id)?.cluster_name.clone(),
                backup::to_release(state, volume_id, release)?.base?,
            ))
        });
        let Some((volume, snapshot)) = next else { return false };
        let locks = ashlar_ops::locks::list(self.cluster(), Some(&volume)).await;
        locks.is_ok_and(|locks| locks.iter().any(|locked| locked.id == snapshot))
    }

    /// Deletes the snapshots of `ashlar backup create`, which a tenant can neither see nor delete. One that stays is
    /// reported by the operation that it blocks.
    async fn release_operator_bases(&self, volume_id: &str) -> Result<bool, Fault> {
        let name = |state: &State| {
            state.get::<Volume>(volume_id).filter(|volume| volume.is_placed()).map(|volume| volume.cluster_name.clone())
        };
        let Some(volume) = self.read(name).await? else { return Ok(false) };
        let listed =
            self.cluster().call::<Vec<SnapshotInfo>>(ControlRequest::SnapshotList { volume: Some(volume) }).await;
        let Ok(snapshots) = listed else { return Ok(false) };
        let mut has_released = false;
        for base in snapshots.into_iter().filter(|snapshot| is_base_snapshot(&snapshot.name)) {
            let request = ControlRequest::SnapshotDelete { volume: base.volume_name, name: base.name };
            let deleted = self.change(|draft| {
                draft.command(request.clone());
                Ok(())
            });
            has_released |= deleted.await.is_ok();
        }
        Ok(has_released)
    }
}
