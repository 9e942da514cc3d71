//! Writes backups to volumes, each piece after its hash was found right. A new worker writes all of it again.

use super::{
    CopyError, TURN_POLL, find, must_be_held, release_restored, report_restore_failure, show_volume, take_back,
    verdict, wait_for_turn,
};
use crate::core::backup::{self, Backup};
use crate::core::qos::back_end;
use crate::core::volume::keyring::Stacks;
use crate::core::{Draft, Volume, volume};
use crate::service::tasks::{Held, StepError};
use crate::service::work::migrate::is_being_filled;
use ashlar_backup::{Destination, Restore, Target, Task, Written};
use ashlar_client::Disk;
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, Replacement, SnapshotInfo, VolumeInfo};
use ashlar_types::qos::Qos;
use uuid::Uuid;

pub(in crate::service::work) async fn restore(
    held: &Held,
    id: &str,
    volume_id: &str,
    is_new: bool,
) -> Result<(), StepError> {
    wait_for_turn(held).await?;
    let backup = find(held, id).await?;
    let name = held.cluster_name(volume_id).await?;
    let gateway = format!("restore-{}", held.id);
    let copied = match (&backup, &name) {
        (Some(backup), Some(name)) => {
            let to = TenantVolume { held, id: volume_id, name, gateway: &gateway };
            tokio::select! {
                copied = copy_in(held, backup, &to, is_new) => copied,
                () = held.until_deleted(volume_id) => Err(CopyError::Gone),
                () = held.until_overdue() => Err(CopyError::Overdue),
            }
        }
        _ => Err(CopyError::Gone),
    };
    let copied = verdict((id, "cannot restore a backup"), copied)?;
    let may_replace_key = copied.is_ok() && !is_new && backup.as_ref().is_some_and(|it| it.encryption_key_id.is_some());
    let stacks = match &name {
        Some(name) if may_replace_key => Some(held.service.stacks(name).await?),
        _ => None,
    };
    if copied.is_err()
        && let Some(name) = name
    {
        // Whoever goes on with the task has it by the same name.
        must_be_held(held).await?;
        take_back(held, name.into(), gateway).await?;
    }
    let (message_id, fill_id) = (Uuid::new_v4(), Uuid::new_v4());
    held.end(|draft| {
        let has_key = leave(draft, id, volume_id, copied.is_ok(), is_new, &held.id, stacks.as_ref());
        let target = draft.state().get::<Volume>(volume_id);
        if let Some(target) = target.filter(|target| is_new && target.status != volume::Status::Deleting) {
            volume::fill_if_eager(draft, target, fill_id);
        }
        if !held.is_overdue(draft.state()) {
            let cause = copied.as_ref().err().map(String::as_str);
            if let Some(cause) = cause.or((!has_key).then_some("the backup's encryption key could not be copied")) {
                report_restore_failure(draft, id, volume_id, cause, message_id);
            }
            release_restored(draft, id);
        }
    })
    .await
}

/// The volume has the key and the description of what it holds. `new`: the id of another one, if it needs that. Its status may be what somebody else has said meanwhile.
/// Returns false if the volume could not get the backup's key.
fn leave(
    draft: &mut Draft<'_>,
    backup_id: &str,
    volume_id: &str,
    is_written: bool,
    is_new: bool,
    new: &str,
    stacks: Option<&Stacks>,
) -> bool {
    let state = draft.state();
    let Some(volume) = state.get::<Volume>(volume_id) else { return true };
    let mut has_key = true;
    let mut volume = Volume { updated_at: Some(draft.now()), ..(**volume).clone() };
    if let Some(backup) = state.get::<Backup>(backup_id).filter(|_| is_written) {
        volume = backup::described(backup, &volume, is_new);
        match backup::key_after_restore(draft, backup, &volume, new, stacks) {
            Ok(key) => volume.encryption_key_id = key,
            Err(fault) => {
                tracing::error!(
                    volume = volume_id,
                    reason = fault.message,
                    "cannot give a restored volume the encryption key of its backup"
                );
                has_key = false;
            }
        }
    }
    if volume.status == volume::Status::RestoringBackup {
        volume.status = if is_written && has_key { volume::Status::Available } else { volume::Status::ErrorRestoring };
    }
    draft.put(&volume);
    has_key
}

/// Returns once writes to the volume are encrypted.
async fn encrypt(held: &Held, name: &Name) -> Result<(), CopyError> {
    let mut refused = None;
    loop {
        let volume = show_volume(held, name).await?;
        if volume.properties.encrypted {
            return Ok(());
        }
        // The volume is read again first, because the refusal may be due to a cutover that has just happened.
        refused.take().map_or(Ok(()), |refusal| Err(CopyError::Settings(refusal)))?;
        if !is_being_filled(held, volume.id).await? {
            let (name, pool) = (volume.name, volume.pool_name);
            let request = ControlRequest::VolumeMigrate { name, pool, provision: None, rate: None }.encrypted_if(true);
            refused = held.command(&request).await?.err();
        }
        tokio::time::sleep(TURN_POLL).await;
    }
}

async fn copy_in(held: &Held, backup: &Backup, to: &TenantVolume<'_>, is_new: bool) -> Result<(), CopyError> {
    let (_, repository) = held.service.backups().ok_or(CopyError::NoRepository)?;
    let root = backup.root.as_deref().ok_or(CopyError::Gone)?.parse()?;
    repository.unlock().await?;
    let manifest = repository.manifest(&backup.volume_id, root).await;
    if manifest.is_err() {
        // A missing repository is the more useful reason. So is a missing passphrase, which `exists` reports.
        if !repository.check(held.service.cluster()).await? {
            repository.exists().await?;
        }
    }
    let manifest = manifest?;
    let record = repository.describing(&backup.volume_id, &backup.id, root).await?;
    match &record {
        Some(record) if record.volume_encrypted => encrypt(held, to.name).await?,
        Some(_) => {}
        None => tracing::warn!(
            backup = backup.id,
            "restoring only the data of a backup, because its record is missing or damaged"
        ),
    }
    let (directory, record, task) = (&backup.volume_id, record.as_ref(), &Task::default());
    let restore = Restore { repository, directory, manifest: &manifest, record, is_new, task };
    Box::pin(restore.run(to)).await.map(drop)
}

/// Makes every change in the task's name (K1).
struct TenantVolume<'a> {
    held: &'a Held,
    id: &'a str,
    name: &'a Name,
    gateway: &'a str,
}

impl Destination for TenantVolume<'_> {
    type Error = CopyError;

    async fn volume(&self) -> Result<VolumeInfo, CopyError> {
        self.held.check_names().await?;
        show_volume(self.held, self.name).await
    }

    async fn configure(&self, request: ControlRequest) -> Result<(), CopyError> {
        let applied = self.held.change(|draft| {
            let state = draft.state();
            // The QoS of the volume's type takes precedence, even if the cluster does not have it yet.
            let has_qos =
                state.get::<Volume>(self.id).is_none_or(|it| back_end::of_volume(state, it) != Qos::default());
            if !(has_qos && matches!(request, ControlRequest::VolumeSetQos { .. })) {
                draft.command(request.clone());
            }
            Ok(())
        });
        applied.await?.map_err(CopyError::Settings)
    }

    async fn keep(&self, _: &VolumeInfo) -> Result<Option<SnapshotInfo>, CopyError> {
        Ok(ashlar_ops::snapshot::keep(self.held.service.cluster(), self.name, Replacement::Restore).await?)
    }

    async fn open(&self, _: &VolumeInfo) -> Result<Target, CopyError> {
        let disks = self.held.service.disks().ok_or(CopyError::NoRepository)?;
        self.held.check_names().await?;
        let disk = disks.open(&self.name.clone().into(), self.gateway).await?;
        if let Err(error) = self.held.check_names().await {
            // The task starts again in any case.
            let _ = disk.detach().await;
            return Err(error.into());
        }
        // An earlier worker may have written to it.
        Ok(Target { disk, is_empty: false })
    }

    /// The volume's status keeps tenants away from a partial restore.
    async fn close(&self, _: &VolumeInfo, disk: Disk, _: Written) -> Result<(), CopyError> {
        disk.detach().await.map_err(|error| StepError::again(error).into())
    }
}
