//! Instant restores (docs/internals/sources.md). The volume reads a *pin*: a second record of the backup, which keeps
//! its data by the ordinary rules of the repository, whoever deletes the original and with whichever version.

use super::{Backups, if_found};
use crate::{
    BackupError, BackupId, BackupInfo, Freed, Repository, RestoreRequest, Settings, Task, is_api_directory, now,
};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::job::JobInfo;
use ashlar_types::source::{Import, Importing, Source};
use ashlar_types::view::PoolInfo;

impl Backups {
    async fn importing(&self) -> Result<Vec<Importing>, BackupError> {
        self.call(ControlRequest::SourceList).await
    }

    /// Fails if a volume of this cluster still reads the backup.
    pub async fn check_not_read(&self, backup: &BackupInfo) -> Result<(), BackupError> {
        let id = Some(backup.id.to_string());
        self.importing().await?.into_iter().find(|it| it.backup == id).map_or(Ok(()), |Importing { name, .. }| {
            Err(BackupError::Refused(format!("volume {name} still reads it; wait for its instant restore to end")))
        })
    }

    /// Whether this cluster has made the pin.
    pub async fn owns_pin(&self, pin: &BackupInfo) -> Result<bool, BackupError> {
        let cluster = self.cluster_id.get_or_try_init(|| ashlar_ops::cluster_id(&self.control)).await?;
        Ok(pin.pinned_by == Some(cluster.to_string()))
    }

    /// Returns the backup that an instant restore to this name has to serve, and whether the volume exists already. That
    /// is the original only if the repository takes no pin.
    pub async fn pin(&self, backup: &BackupInfo, name: &Name, task: &Task) -> Result<(BackupInfo, bool), BackupError> {
        let importing = self.importing().await?.into_iter().find(|it| it.name == *name && !it.is_in_bin);
        if let Some(Importing { backup: id, source, .. }) = importing {
            let read = match id {
                Some(id) => crate::repository::unless_damaged(self.repository.record(&backup.directory, &id).await)?,
                None => None,
            };
            let other =
                || BackupError::Refused(format!("volume {name} is being imported from {source}; give another name"));
            return Ok((read.filter(|read| read.root == backup.root).ok_or_else(other)?, true));
        }
        let cluster = self.cluster_id.get_or_try_init(|| ashlar_ops::cluster_id(&self.control)).await?;
        let pin = BackupInfo {
            id: BackupId::derived(&format!("pin {cluster} {} {name}", backup.id)),
            pinned_for: Some(name.clone()),
            pinned_by: Some(cluster.to_string()),
            description: Some(format!("kept for the instant restore of {name}")),
            created_at: now(),
            // Without these, it is no volume's own backup: it does not expire, and serves as no base.
            snapshot: None,
            provenance: None,
            schedule: None,
            group: None,
            lock: None,
            ..backup.clone()
        };
        if if_found(self.volume(name).await)?.is_some() {
            // The command may have been killed just before its last step. A volume in the bin may still read the pin.
            if self.check_not_read(&pin).await.is_ok()
                && self.repository.record(&pin.directory, &pin.id.to_string()).await.is_ok()
            {
                self.repository.unpin(&pin, task).await?;
            }
            return Err(BackupError::Refused(format!(
                "volume {name} already exists, and is not being restored; give another name"
            )));
        }
        let mut writer = match self.repository.writer(&pin.directory, &pin.id.to_string()).await {
            Ok(writer) => writer,
            Err(error) => {
                tracing::warn!(%error, "cannot pin a backup; reading it without a pin");
                return Ok((backup.clone(), false));
            }
        };
        let written = task.unless_cancelled(async {
            writer.ready(task).await?;
            // While the record exists its data does, and no deletion frees any while this lock is held.
            self.repository.record(&backup.directory, &backup.id.to_string()).await?;
            writer.commit(pin.root, &pin.encode()).await
        });
        let written = written.await;
        writer.end(false).await;
        written.map(|()| (pin, false))
    }

    /// Creates the volume, or gives the one that exists its new source.
    pub async fn restore_instantly(
        &self,
        backup: &BackupInfo,
        request: &RestoreRequest,
        (source, exists): (Source, bool),
        rate: Option<u64>,
    ) -> Result<JobInfo, BackupError> {
        let name = request.name.clone();
        let command = if exists {
            ControlRequest::SourceSet { name, source: Box::new(source), accept_change: false }
        } else {
            let pools: Vec<PoolInfo> = self.call(ControlRequest::PoolList).await?;
            let original = backup.pool.clone().filter(|name| pools.iter().any(|pool| pool.name == *name));
            let (pool, encrypt) = (request.pool.clone().or(original), request.encrypt);
            let (sector_size, wipe_freed) = (backup.sector_size, backup.wipe_freed);
            ControlRequest::SourceImport(Box::new(Import {
                name,
                pool,
                source,
                rate,
                encrypt,
                sector_size,
                wipe_freed,
            }))
        };
        let job = self.call(command).await?;
        let (settings, volume) = (Settings::of_backup(backup), self.volume(&request.name).await?);
        for request in settings.before_copy(&volume).into_iter().chain(settings.after_copy(&volume)) {
            self.request(request).await?;
        }
        Ok(job)
    }
}

impl Repository {
    /// Deletes a pin, and the data that only it has kept. Does nothing to another backup.
    pub async fn unpin(&self, pin: &BackupInfo, task: &Task) -> Result<Freed, BackupError> {
        if pin.pinned_for.is_none() {
            return Ok(Freed::default());
        }
        let (directory, id) = (&pin.directory, pin.id.to_string());
        match is_api_directory(directory) {
            // Only the API knows what its imported backups need, so its next deletion frees the data.
            true => Ok(self.delete_record(directory, &id).await.map(|()| Freed::default())?),
            false => self.delete_backup(directory, &id, task).await,
        }
    }
}
