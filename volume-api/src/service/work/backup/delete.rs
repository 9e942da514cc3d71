//! Deletes backups: what the cluster kept for them, then the record in the repository, then what only they have there.

use super::{CopyError, find, must_be_held, report_failure, verdict, wait_for_turn};
use crate::core::backup::{Backup, Release, Status};
use crate::core::secret::Secret;
use crate::service::tasks::{Held, StepError};
use ashlar_backup::RepositoryError;
use ashlar_backup::manifest::{Hash, ManifestError};
use std::collections::BTreeMap;
use uuid::Uuid;

pub(in crate::service::work) async fn delete(held: &Held, id: &str) -> Result<(), StepError> {
    wait_for_turn(held).await?;
    // As it is now that nobody makes it any more.
    let Some(backup) = find(held, id).await? else { return held.end(|_| {}).await };
    held.service.release_snapshots(&backup.volume_id, Release::Unneeded { whole: None }).await?;
    let mut has_begun = false;
    let removed = remove_data(held, &backup, &mut has_begun).await;
    let is_untouched = !has_begun
        || matches!(
            removed,
            Err(CopyError::Repository(
                RepositoryError::Gone { .. }
                    | RepositoryError::Replaced { .. }
                    | RepositoryError::Key(_)
                    | RepositoryError::Locked(_)
                    | RepositoryError::NoRoomForLock
                    | RepositoryError::DeleteDenied
            ))
        );
    // It was locked after the request had been accepted.
    let is_locked = matches!(removed, Err(CopyError::Repository(RepositoryError::Locked(_))));
    let status = if is_locked && backup.root.is_some() { Status::Available } else { Status::Error };
    let deleted = verdict((id, "cannot delete a backup"), removed)?;
    let message_id = Uuid::new_v4();
    held.end(|draft| {
        match &deleted {
            Ok(()) => {
                backup.encryption_key_id.iter().for_each(|key| draft.delete::<Secret>(key));
                draft.delete::<Backup>(id);
            }
            Err(reason) => {
                report_failure(draft, id, Status::Deleting, reason, message_id);
                if let Some(backup) = draft.state().get::<Backup>(id) {
                    // Some of it may be gone, unless the deletion could not begin.
                    let (root, fail_reason) = (backup.root.clone().filter(|_| is_untouched), Some(reason.clone()));
                    draft.put(&Backup { status, root, fail_reason, ..(**backup).clone() });
                }
            }
        }
    })
    .await
}

async fn remove_data(held: &Held, backup: &Backup, has_begun: &mut bool) -> Result<(), CopyError> {
    let root = backup.root.as_deref().map(str::parse::<Hash>).transpose()?;
    let Some((_, repository)) = held.service.backups() else {
        // It never had any.
        return if root.is_none() { Ok(()) } else { Err(CopyError::NoRepository) };
    };
    // Otherwise the backup would be forgotten, and its data would stay for good.
    if !repository.check(held.service.cluster()).await? && root.is_some() && !repository.exists().await? {
        return Err(repository.gone().into());
    }
    repository.require_deletable(&backup.volume_id, &backup.id).await?;
    *has_begun = true;
    let others = held.read(|state| {
        let others = state.of_parent::<Backup>(&backup.volume_id).filter(|other| other.id != backup.id);
        let root = |other: &Backup| Some(other.root.as_deref()?.parse::<Hash>().map(|root| (other.id.clone(), root)));
        others.filter_map(|other| root(other)).collect::<Result<BTreeMap<String, Hash>, ManifestError>>()
    });
    let others = others.await??;
    must_be_held(held).await?;
    let mut removal = match repository.remove(&backup.volume_id, &backup.id, root, &others).await {
        // A failed backup that had stored anything would have left something to lock with.
        Err(RepositoryError::NoRoomForLock) if root.is_none() => return Ok(()),
        removal => removal?,
    };
    let steps = async {
        while removal.step().await? {
            must_be_held(held).await?;
        }
        Ok::<_, CopyError>(())
    };
    let (swept, freed) = (steps.await, removal.end().await);
    swept?;
    let freed = freed?;
    if freed.is_deferred {
        tracing::warn!(
            volume = backup.volume_id,
            damage = freed.damage.as_deref(),
            "keeping the data of a deleted backup, because a damaged or running backup may refer to it"
        );
    }
    Ok(())
}
