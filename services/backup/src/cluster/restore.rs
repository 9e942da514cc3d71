//! Restores a backup so that partial contents are never usable under the volume's name.
//!
//! A new volume is filled under a temporary name. An existing one stays attached to the restore until it is complete.
//! Both names are unique to the attempt, so an attempt that was taken over cannot finish its successor's work.

use super::{Backups, if_found};
use crate::manifest::Hash;
use crate::{BackupError, BackupInfo, Destination, Restore, Restored, Target, Task, Written, random};
use ashlar_client::{Cluster, Disk};
use ashlar_types::control::{
    AttachMode, ControlRequest, Provision, Replacement, SnapshotInfo, VolumeInfo, VolumeState,
};
use ashlar_types::mirror::{Mirror, MirrorRole};
use ashlar_types::view::PoolInfo;
use ashlar_types::{BootId, BoxFuture, DiskName, Name};
use ashlar_wire_control::RESTORE_PREFIX;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    pub name: Name,
    /// For a new volume. The default is the backup's pool if the cluster has it, and else the default pool.
    pub pool: Option<Name>,
    /// Replaces the contents of the volume if it exists.
    pub overwrite: bool,
    /// Whether the volume must be encrypted. Its pool may encrypt it in any case.
    pub encrypt: bool,
}

/// The gateway name of an earlier attempt that still has the volume.
fn restoring_gateway(volume: &VolumeInfo) -> Option<String> {
    volume.attachments.iter().map(|it| &it.gateway).find(|name| name.starts_with(RESTORE_PREFIX)).cloned()
}

struct Attempt<'a> {
    backups: &'a Backups,
    backup: &'a BackupInfo,
    request: &'a RestoreRequest,
    task: &'a Task,
    cluster: Cluster,
    /// Of the gateway, and of the temporary volume.
    name: Name,
    is_new: bool,
    is_attached: AtomicBool,
}

impl Backups {
    pub fn restore<'a>(
        &'a self,
        backup: &'a BackupInfo,
        request: &'a RestoreRequest,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<Restored, BackupError>> {
        Box::pin(async move {
            // The oldest backup is often both the one that is needed and the next to expire.
            self.repository.protecting(&backup.directory, task, Box::pin(self.run_restore(backup, request, task))).await
        })
    }

    async fn run_restore(
        &self,
        backup: &BackupInfo,
        request: &RestoreRequest,
        task: &Task,
    ) -> Result<Restored, BackupError> {
        let name = &request.name;
        let cluster = self.connect().await?;
        let manifest = self.repository.manifest(&backup.directory, backup.root).await?;
        let prefix =
            format!("{RESTORE_PREFIX}{:.100}-{:.8}", name.as_str(), Hash::of(name.as_str().as_bytes()).to_string());
        let is_new = match if_found(self.volume(name).await)? {
            Some(volume) if volume.state == VolumeState::Deleting => {
                return Err(BackupError::Refused(format!(
                    "volume {name} is still being deleted; try again in a moment"
                )));
            }
            Some(_) if !request.overwrite => {
                return Err(BackupError::Refused(format!(
                    "volume {name} already exists; give another name, or use --overwrite to replace its contents"
                )));
            }
            volume => volume.is_none(),
        };
        let own_name = Name::new(&format!("{prefix}{:08x}", random() as u32)).expect("made of a name and digits");
        let attempt = Attempt {
            backups: self,
            backup,
            request,
            task,
            cluster,
            name: own_name,
            is_new,
            is_attached: false.into(),
        };
        let (repository, directory) = (&self.repository, &backup.directory);
        let restore = Restore { repository, directory, manifest: &manifest, record: Some(backup), is_new, task };
        if !is_new {
            let result = Box::pin(restore.run(&attempt)).await;
            return result.map_err(|error| match attempt.is_attached.load(Ordering::Relaxed) {
                true => BackupError::PartlyOverwritten { name: name.clone(), source: Box::new(error) },
                false => error,
            });
        }
        self.delete_temporary(&prefix).await?;
        let result = Box::pin(attempt.create(&restore)).await;
        if result.is_err()
            && let Err(error) = self.delete_temporary(attempt.name.as_str()).await
        {
            tracing::warn!(%error, "cannot delete the volume of a failed restore; the next attempt will retry");
        }
        result
    }

    async fn delete_temporary(&self, prefix: &str) -> Result<(), BackupError> {
        let mut volumes: Vec<VolumeInfo> = self.call(ControlRequest::VolumeList).await?;
        volumes.retain(|volume| volume.name.as_str().starts_with(prefix));
        for volume in volumes {
            let request = match restoring_gateway(&volume) {
                // Only the restore has written to it. A schedule for the whole pool may have taken snapshots of it.
                Some(gateway) => {
                    if_found(self.detach(&volume.name, gateway).await)?;
                    ControlRequest::VolumeDelete { name: volume.name, with_snapshots: true }
                }
                // An operator may have accepted the partial data, and used the volume.
                None => ControlRequest::clean_up_to_bin(volume.name, crate::now()),
            };
            if_found(self.request(request).await)?;
        }
        Ok(())
    }

    async fn detach(&self, volume: &Name, gateway: String) -> Result<(), BackupError> {
        self.request(ControlRequest::Detach { name: volume.clone().into(), gateway: Some(gateway) }).await.map(drop)
    }
}

impl Attempt<'_> {
    async fn create(&self, restore: &Restore<'_>) -> Result<Restored, BackupError> {
        let (backups, backup, name) = (self.backups, self.backup, &self.name);
        let pools: Vec<PoolInfo> = backups.call(ControlRequest::PoolList).await?;
        let original = backup.pool.clone().filter(|name| pools.iter().any(|pool| pool.name == *name));
        let create = ControlRequest::VolumeCreate {
            name: name.clone(),
            size: restore.manifest.size,
            pool: self.request.pool.clone().or(original),
            provision: Provision::Thin,
            wipe_freed: backup.wipe_freed,
        };
        backups.request(create.encrypted_if(self.request.encrypt)).await?;
        let written_bytes = restore.run(self).await?.written_bytes;
        let rename = ControlRequest::VolumeRename { name: name.clone(), to: self.request.name.clone() };
        Ok(Restored { volume: backups.call(rename).await?, written_bytes, undo: None })
    }
}

impl Destination for Attempt<'_> {
    type Error = BackupError;

    async fn volume(&self) -> Result<VolumeInfo, BackupError> {
        if self.is_new {
            return self.backups.volume(&self.name).await;
        }
        let volume = self.backups.volume(&self.request.name).await?;
        let user =
            volume.attachments.iter().find(|it| it.name.snapshot.is_none() && !it.gateway.starts_with(RESTORE_PREFIX));
        let mirror = self.backups.mirror(&volume).await?;
        let why = if let Some(Mirror { peer, .. }) = mirror.as_ref().filter(|it| it.role != MirrorRole::Primary) {
            format!("is mirrored with {peer}, and this side is not the primary; restore there, or to another name")
        } else if let Some(user) = user {
            format!("is attached to {}; detach it first", user.gateway)
        } else if volume.properties.sector_size != self.backup.sector_size {
            let (own, wanted) = (volume.properties.sector_size, self.backup.sector_size);
            format!("has {own}-byte sectors, and the backup has {wanted}-byte sectors; restore to another name")
        } else if self.request.encrypt && !volume.properties.encrypted {
            format!("is not encrypted; run `ashlar volume encrypt {}` first, or use --no-encrypt", volume.name)
        } else if self.request.pool.as_ref().is_some_and(|pool| *pool != volume.pool_name) {
            format!("is in pool {}, and a restore does not move it", volume.pool_name)
        } else if volume.owner.is_some()
            && self.backups.encryption_key_id(&volume).await? != self.backup.encryption_key_id
        {
            "and the backup differ in their encryption keys, so its tenant could not read the data".to_owned()
        } else {
            return Ok(volume);
        };
        Err(BackupError::Refused(format!("volume {} {why}", volume.name)))
    }

    async fn configure(&self, request: ControlRequest) -> Result<(), BackupError> {
        self.backups.request(request).await.map(drop)
    }

    async fn keep(&self, volume: &VolumeInfo) -> Result<Option<SnapshotInfo>, BackupError> {
        Ok(ashlar_ops::snapshot::keep(&self.backups.control, &volume.name, Replacement::Restore).await?)
    }

    async fn open(&self, volume: &VolumeInfo) -> Result<Target, BackupError> {
        let (name, gateway) = (DiskName::from(volume.name.clone()), self.name.to_string());
        let request = match restoring_gateway(volume) {
            Some(from) => ControlRequest::MoveAttachment { name: name.clone(), from, to: gateway },
            None => ControlRequest::Attach {
                name: name.clone(),
                gateway,
                mode: AttachMode::Exclusive,
                read_only: false,
                policy: Box::default(),
            },
        };
        self.backups.request(request).await?;
        self.is_attached.store(true, Ordering::Relaxed);
        Disk::begin_overwrite(&self.backups.control, &volume.name, self.name.as_str()).await?;
        let (gateway, boot) = (self.name.as_str(), BootId(random().max(1)));
        let open = async { Disk::open_attached(&self.cluster, &name, gateway, boot).await.map_err(Box::new) };
        Ok(Target { disk: self.task.unless_cancelled(open).await?, is_empty: self.is_new })
    }

    /// A volume stays attached while it holds a part of this attempt or an earlier one. So does a temporary volume that
    /// is to be deleted, because that shows that nobody else has used it.
    async fn close(&self, volume: &VolumeInfo, disk: Disk, written: Written) -> Result<(), BackupError> {
        drop(disk);
        let is_intact = written == Written::Nothing && !self.is_new && restoring_gateway(volume).is_none();
        if written == Written::All || is_intact {
            self.backups.detach(&volume.name, self.name.to_string()).await?;
            self.is_attached.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}
