//! Restores a backup so that partial contents are never usable under the volume's name.
//!
//! A new volume is filled under a temporary name. An existing one stays attached to the restore until it is complete.
//! Both names are unique to the attempt, so an attempt that was taken over cannot finish its successor's work.

use super::{Backups, if_found};
use crate::manifest::{Hash, Manifest};
use crate::{BackupError, BackupInfo, Checked, Phase, Settings, Target, Task, download, random};
use ashlar_client::{Cluster, Disk};
use ashlar_types::control::{AttachMode, ControlRequest, DiskMode, Provision, VolumeInfo, VolumeState};
use ashlar_types::daemon::LevelReport;
use ashlar_types::mirror::{Mirror, MirrorRole};
use ashlar_types::view::PoolInfo;
use ashlar_types::{BootId, BoxFuture, DiskName, Level, Name};

/// Starts the names of temporary volumes and of the gateways that write them.
const UNFINISHED: &str = "unfinished-restore-";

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub volume: VolumeInfo,
    pub written_bytes: u64,
}

/// Whether the volume holds a running or interrupted restore.
pub fn is_being_restored(volume: &VolumeInfo) -> bool {
    restoring_gateway(volume).is_some()
}

fn restoring_gateway(volume: &VolumeInfo) -> Option<String> {
    volume.attachments.iter().map(|attachment| &attachment.gateway).find(|name| name.starts_with(UNFINISHED)).cloned()
}

struct Restore<'a> {
    backups: &'a Backups,
    backup: &'a BackupInfo,
    request: &'a RestoreRequest,
    task: &'a Task,
    cluster: Cluster,
    manifest: Manifest,
    /// The name of the gateway, and of the temporary volume.
    attempt: Name,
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
            format!("{UNFINISHED}{:.100}-{:.8}", name.as_str(), Hash::of(name.as_str().as_bytes()).to_string());
        let attempt = Name::new(&format!("{prefix}{:08x}", random() as u32)).expect("made of a name and digits");
        let restore = Restore { backups: self, backup, request, task, cluster, manifest, attempt };
        match if_found(self.volume(name).await)? {
            Some(volume) if volume.state == VolumeState::Deleting => {
                Err(BackupError::Refused(format!("volume {name} is still being deleted; try again in a moment")))
            }
            Some(volume) if request.overwrite => Box::pin(restore.overwrite(volume)).await,
            Some(_) => Err(BackupError::Refused(format!(
                "volume {name} already exists; give another name, or use --overwrite to replace its contents"
            ))),
            None => {
                self.delete_temporary(&prefix).await?;
                let result = Box::pin(restore.create()).await;
                if result.is_err()
                    && let Err(error) = self.delete_temporary(restore.attempt.as_str()).await
                {
                    tracing::warn!(%error, "cannot delete the volume of a failed restore; the next attempt will retry");
                }
                result
            }
        }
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

impl Restore<'_> {
    async fn create(&self) -> Result<Restored, BackupError> {
        let (backups, backup, name) = (self.backups, self.backup, &self.attempt);
        let pools: Vec<PoolInfo> = backups.call(ControlRequest::PoolList).await?;
        let original = backup.pool.clone().filter(|name| pools.iter().any(|pool| pool.name == *name));
        let create = ControlRequest::VolumeCreate {
            name: name.clone(),
            size: self.manifest.size,
            pool: self.request.pool.clone().or(original),
            provision: Provision::Thin,
            wipe_freed: backup.wipe_freed,
        };
        let volume = backups.call(create.encrypted_if(self.request.encrypt)).await?;
        self.attach(&volume).await?;
        let written_bytes = self.fill(&volume, true).await?;
        let rename = ControlRequest::VolumeRename { name: name.clone(), to: self.request.name.clone() };
        Ok(Restored { volume: backups.call(rename).await?, written_bytes })
    }

    async fn overwrite(&self, volume: VolumeInfo) -> Result<Restored, BackupError> {
        self.check(&volume).await?;
        self.task.unless_cancelled(self.verify()).await?;
        // Verifying can take hours.
        let before = volume;
        let volume = self.backups.volume(&before.name).await?;
        if !volume.is_same_volume(&before) {
            return Err(BackupError::Refused(format!("another volume has taken the name {}", volume.name)));
        }
        self.check(&volume).await?;
        self.attach(&volume).await?;
        match self.fill(&volume, false).await {
            Ok(written_bytes) => Ok(Restored { volume, written_bytes }),
            Err(error) => Err(BackupError::PartlyOverwritten { name: volume.name, source: Box::new(error) }),
        }
    }

    async fn check(&self, volume: &VolumeInfo) -> Result<(), BackupError> {
        let user =
            volume.attachments.iter().find(|it| it.name.snapshot.is_none() && !it.gateway.starts_with(UNFINISHED));
        let mirror = self.backups.mirror(volume).await?;
        let why = if let Some(Mirror { peer, .. }) = mirror.as_ref().filter(|it| it.role != MirrorRole::Primary) {
            format!("is mirrored with {peer}, and this side is not the primary; restore there, or to another name")
        } else if let Some(Mirror { peer, .. }) = &mirror
            && self.backups.call::<LevelReport>(ControlRequest::LevelStatus).await?.cluster < Level::SEVEN
        {
            // Half a restore would replace the replica's last good point.
            format!("is mirrored with {peer}; restore to another name, or run `ashlar upgrade finish` first")
        } else if let Some(user) = user {
            format!("is attached to {}; detach it first", user.gateway)
        } else if volume.size < self.manifest.size {
            format!("is smaller than the backup; extend it to {} bytes first", self.manifest.size)
        } else if volume.properties.sector_size != self.backup.sector_size {
            let (own, wanted) = (volume.properties.sector_size, self.backup.sector_size);
            format!("has {own}-byte sectors, and the backup has {wanted}-byte sectors; restore to another name")
        } else if self.request.encrypt && !volume.properties.encrypted {
            format!("is not encrypted; run `ashlar volume encrypt {}` first, or use --no-encrypt", volume.name)
        } else if self.request.pool.as_ref().is_some_and(|pool| *pool != volume.pool_name) {
            format!("is in pool {}, and a restore does not move it", volume.pool_name)
        } else if volume.disk_mode == DiskMode::IndependentNonpersistent {
            "is non-persistent and would discard the data; change its disk mode first".to_owned()
        } else if volume.owner.is_some()
            && self.backups.encryption_key_id(volume).await? != self.backup.encryption_key_id
        {
            "and the backup differ in their encryption keys, so its tenant could not read the data".to_owned()
        } else {
            return Ok(());
        };
        Err(BackupError::Refused(format!("volume {} {why}", volume.name)))
    }

    /// Reads the whole backup, so that a damaged one does not destroy the volume's current contents.
    async fn verify(&self) -> Result<(), BackupError> {
        self.task.begin(Phase::Verifying, self.backup.data_bytes());
        let mut damage = None;
        let report = |checked| match checked {
            Checked::Right(bytes) => self.task.advance(bytes),
            Checked::Wrong(wrong) => damage = Some(wrong.reason),
        };
        self.backups.repository.verify(&self.backup.directory, std::slice::from_ref(self.backup), report).await;
        damage.map_or(Ok(()), |reason| Err(reason.into()))
    }

    /// Gives the volume the backup's settings first.
    async fn attach(&self, volume: &VolumeInfo) -> Result<(), BackupError> {
        for request in Settings::of_backup(self.backup).before_copy(volume) {
            self.backups.request(request).await?;
        }
        let (name, gateway) = (DiskName::from(volume.name.clone()), self.attempt.to_string());
        let request = match restoring_gateway(volume) {
            Some(from) => ControlRequest::MoveAttachment { name, from, to: gateway },
            None => ControlRequest::Attach {
                name,
                gateway,
                mode: AttachMode::Exclusive,
                read_only: false,
                policy: Box::default(),
            },
        };
        self.backups.request(request).await?;
        Disk::begin_overwrite(&self.backups.control, &volume.name, self.attempt.as_str()).await?;
        Ok(())
    }

    /// Detaches the volume only if all data is written.
    async fn fill(&self, volume: &VolumeInfo, is_empty: bool) -> Result<u64, BackupError> {
        let copy = async {
            let (name, boot) = (volume.name.clone().into(), BootId(random().max(1)));
            let disk =
                Disk::open_attached(&self.cluster, &name, self.attempt.as_str(), boot).await.map_err(Box::new)?;
            self.task.begin(Phase::Copying, self.backup.data_bytes());
            let (repository, target) = (&self.backups.repository, Target { disk, is_empty });
            download(repository, &self.backup.directory, &self.manifest, &target, self.task)
                .await
                .map_err(BackupError::from)
        };
        let written = self.task.unless_cancelled(copy).await?;
        if let Some(request) = Settings::of_backup(self.backup).after_copy(volume) {
            self.backups.request(request).await?;
        }
        self.backups.detach(&volume.name, self.attempt.to_string()).await?;
        Ok(written)
    }
}
