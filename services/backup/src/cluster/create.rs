//! Creates a backup. It reads without an attachment, so a killed process never blocks the volume.

use super::bases::{candidates, keeps_base};
use super::ownership::Owned;
use super::source::Source;
use super::{Backups, if_found};
use crate::manifest::Format;
use crate::repository::unless_damaged;
use crate::{
    BackupError, BackupId, BackupInfo, BaseCutoff, Locked, Plan, Provenance, SourceSnapshot, Task, Upload, Uploaded,
    Writer, now,
};
use ashlar_client::{Cluster, SnapshotReader};
use ashlar_types::control::{SnapshotInfo, VolumeInfo};
use ashlar_types::lock::{Lock, LockRule};
use ashlar_types::{BoxFuture, DiskName, Name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateRequest {
    /// Repeating a request with the same id and volume creates no second backup.
    pub id: BackupId,
    /// A snapshot, a volume, or a replica, which stands for its newest point.
    pub source: DiskName,
    pub schedule: Option<String>,
    /// The same for the backups of several volumes at one instant.
    pub group: Option<String>,
    pub description: Option<String>,
    /// Reads and stores all data, instead of trusting earlier backups.
    pub full: bool,
    /// Creates nothing if the newest backup with the same `schedule` has the same contents.
    pub skip_unchanged: bool,
    /// The caller has made backups before, so an empty repository is suspect. See [`Repository::claim`](crate::Repository::claim).
    pub has_predecessors: bool,
    /// The repository's policy applies instead if it is at least as long and as strict.
    pub lock: Option<LockRule>,
}

impl CreateRequest {
    pub fn new(id: BackupId, source: DiskName) -> CreateRequest {
        CreateRequest {
            id,
            source,
            schedule: None,
            group: None,
            description: None,
            full: false,
            skip_unchanged: false,
            has_predecessors: false,
            lock: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Created {
    New {
        backup: BackupInfo,
        read_bytes: u64,
        stored_bytes: u64,
    },
    /// A backup with the requested id was already complete.
    Existing(BackupInfo),
    /// This earlier backup has the same contents.
    Unchanged(BackupInfo),
}

impl Created {
    pub fn backup(&self) -> &BackupInfo {
        let (Created::New { backup, .. } | Created::Existing(backup) | Created::Unchanged(backup)) = self;
        backup
    }
}

struct Creation<'a> {
    backups: &'a Backups,
    request: &'a CreateRequest,
    task: &'a Task,
    cluster: Cluster,
    volume: VolumeInfo,
    directory: String,
    /// The snapshot that this attempt has requested.
    own_snapshot: Option<Name>,
}

impl Backups {
    pub fn create<'a>(
        &'a self,
        request: &'a CreateRequest,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<Created, BackupError>> {
        Box::pin(async move {
            let cluster = self.connect().await?;
            let volume = self.volume(&request.source.volume).await?;
            let directory = self.directory(&volume).await?;
            let mut creation =
                Creation { backups: self, request, task, cluster, volume, directory, own_snapshot: None };
            let result = Box::pin(creation.run()).await;
            if let Err(error) = creation.clean_up(result.as_ref()).await {
                tracing::warn!(volume = %request.source.volume, %error, "cannot clean up after a backup; the next one will retry");
            }
            result
        })
    }
}

impl Creation<'_> {
    async fn run(&mut self) -> Result<Created, BackupError> {
        if let Some(existing) = self.existing().await? {
            self.claim_repository().await?;
            return self.finish_lock(existing.backup()).await.map(Created::Existing);
        }
        let (backups, volume) = (self.backups, self.volume.clone());
        backups.repository.admit(&volume)?;
        let source = backups.source(&volume, self.request.source.snapshot.as_ref()).await?;
        if let Source::Snapshot(name) = &source {
            // A mistyped name should leave nothing in the repository.
            self.task.unless_cancelled(backups.available_snapshot(&volume.name, name)).await?;
        }
        self.claim_repository().await?;
        let rule = self.task.unless_cancelled(backups.repository.lock_rule(self.request.lock)).await?;
        let mut writer = backups.repository.writer(&self.directory, &self.request.id.to_string()).await?;
        let result = tokio::select! {
            result = self.write(&mut writer, &source, rule) => result,
            never = backups.keep_holding(&volume, &source) => match never {},
        };
        writer.end(result.is_err()).await;
        match result {
            // Another attempt may have finished first, and deleted this one's snapshot.
            Err(error @ BackupError::SnapshotGone(_)) => self.existing().await?.ok_or(error),
            result => result,
        }
    }

    /// An earlier attempt may have ended between writing the record and retaining it.
    async fn finish_lock(&self, backup: &BackupInfo) -> Result<BackupInfo, BackupError> {
        let repository = &self.backups.repository;
        let requested = self.request.lock.map(|rule| Lock { mode: rule.mode, until: backup.created_at + rule.seconds });
        match backup.lock.or(requested) {
            Some(lock) if lock.until > now() => repository.lock_backup(backup, lock, self.task).await,
            _ => Ok(backup.clone()),
        }
    }

    async fn claim_repository(&self) -> Result<(), BackupError> {
        let backups = self.backups;
        let has_backups = self.request.has_predecessors || backups.has_base(&self.volume.name).await?;
        self.task.unless_cancelled(backups.repository.claim(&backups.control, has_backups)).await
    }

    async fn existing(&self) -> Result<Option<Created>, BackupError> {
        let record = self.backups.repository.record(&self.directory, &self.request.id.to_string()).await;
        let Some(backup) = unless_damaged(record)? else { return Ok(None) };
        if backup.provenance.is_some()
            && self.backups.owned(&self.volume, vec![backup.clone()]).await?.backups.is_empty()
        {
            return Err(BackupError::IdInUse(backup.id));
        }
        Ok(Some(Created::Existing(backup)))
    }

    async fn earlier(&self) -> Result<Owned, BackupError> {
        let all = self.backups.repository.intact(&self.directory).await?;
        self.backups.owned(&self.volume, all).await
    }

    async fn write(
        &mut self,
        writer: &mut Writer,
        source: &Source,
        rule: Option<LockRule>,
    ) -> Result<Created, BackupError> {
        let (backups, request, task) = (self.backups, self.request, self.task);
        task.unless_cancelled(writer.ready(task)).await?;
        let name = match source {
            Source::Snapshot(name) => name.clone(),
            Source::Point(point) => point.snapshot(),
            Source::Volume => {
                // Otherwise a process that is killed every time would pile up snapshots.
                backups.prune_snapshots_of(&self.volume).await?;
                let name = backups.base_name(writer.token());
                self.own_snapshot = Some(name.clone());
                backups.take_snapshot(&self.volume.name, &name, task).await?;
                name
            }
        };
        let snapshot = task.unless_cancelled(backups.available_snapshot(&self.volume.name, &name)).await?;
        let Owned { backups: earlier, provenance } = self.earlier().await?;
        let uploaded = task.unless_cancelled(self.upload(writer, &snapshot, &earlier)).await?;
        if let Some(existing) = self.existing().await? {
            return Ok(existing);
        }
        // Only a record makes a snapshot a base. Without one, every later run would read all data again.
        if request.skip_unchanged && (uploaded.is_incremental || !self.keeps_snapshot()) {
            // Read again, because a backup may have been deleted during the upload.
            let current = self.earlier().await?.backups;
            let newest = current.into_iter().rfind(|backup| backup.schedule == request.schedule);
            if let Some(same) = newest.filter(|backup| backup.root == uploaded.root) {
                match (rule, same.lock.filter(|_| same.is_locked(now()))) {
                    (None, _) => return Ok(Created::Unchanged(same)),
                    // One lock cannot stand for two of different modes.
                    (Some(rule), Some(lock)) if lock.mode != rule.mode => {}
                    (Some(rule), lock) => {
                        let until = (now() + rule.seconds).max(lock.map_or(0, |lock| lock.until));
                        let locked =
                            backups.repository.lock_backup(&same, Lock { mode: rule.mode, until }, task).await?;
                        return Ok(Created::Unchanged(locked));
                    }
                }
            }
        }
        let locked = task.unless_cancelled(writer.lock_backup(&uploaded, rule, task)).await?;
        let backup = self.describe(snapshot, &uploaded, provenance, locked).await?;
        writer.commit(backup.root, &backup.encode()).await?;
        Ok(Created::New { backup, read_bytes: uploaded.read_bytes, stored_bytes: uploaded.stored_bytes })
    }

    fn keeps_snapshot(&self) -> bool {
        self.own_snapshot.is_some() && keeps_base(&self.volume)
    }

    async fn upload(
        &self,
        writer: &Writer,
        snapshot: &SnapshotInfo,
        earlier: &[BackupInfo],
    ) -> Result<Uploaded, BackupError> {
        let name = DiskName { volume: self.volume.name.clone(), snapshot: Some(snapshot.name.clone()) };
        // Merges change the stacks, so those that are compared must come from one reply.
        let snapshots = self.backups.snapshots(&name.volume).await?;
        let Some(snapshot) = snapshots.iter().find(|listed| listed.id == snapshot.id) else {
            return Err(BackupError::SnapshotGone(name));
        };
        let cutoff = BaseCutoff::load(&self.backups.control).await?;
        let plan = match self.request.full {
            true => Plan::rewriting(snapshot.size),
            false => Plan::since(writer, snapshot, &candidates(&snapshots, earlier, cutoff)).await?,
        };
        let reader = SnapshotReader::open(&self.cluster, &name).await.map_err(Box::new)?;
        if reader.state().id.snapshot != Some(snapshot.id) || snapshot.volume != self.volume.id {
            return Err(BackupError::Refused("it was replaced or migrated as the backup began; try again".to_owned()));
        }
        let uploaded = async { Upload::start(writer, reader.disk(), plan, self.task).await?.finish().await }.await;
        if_found(reader.confirm().await.map_err(Into::into))?.ok_or(BackupError::SnapshotGone(name))?;
        Ok(uploaded?)
    }

    async fn describe(
        &self,
        snapshot: SnapshotInfo,
        uploaded: &Uploaded,
        provenance: Provenance,
        locked: Locked,
    ) -> Result<BackupInfo, BackupError> {
        let (request, volume) = (self.request, &self.volume);
        Ok(BackupInfo {
            encryption_key_id: self.backups.encryption_key_id(volume).await?,
            id: request.id,
            provenance: Some(provenance),
            pinned_for: None,
            pinned_by: None,
            lock: locked.lock,
            retained: locked.retained,
            directory: self.directory.clone(),
            volume: volume.name.to_string(),
            size: snapshot.size,
            format: Format::Sliced,
            root: uploaded.root,
            pieces: uploaded.pieces,
            data_at: snapshot.taken_at,
            created_at: now(),
            snapshot: Some(SourceSnapshot { id: snapshot.id, name: snapshot.name, is_kept: self.keeps_snapshot() }),
            pool: Some(volume.pool_name.clone()),
            labels: volume.properties.labels.clone(),
            wipe_freed: volume.wipe_freed,
            qos: volume.qos.clone(),
            sector_size: volume.properties.sector_size,
            volume_encrypted: volume.properties.encrypted,
            schedule: request.schedule.clone(),
            group: request.group.clone().or(snapshot.group.map(String::from)),
            description: request.description.clone(),
            project: volume.owner.as_ref().map(|owner| owner.project.clone()),
            display_name: volume.owner.as_ref().and_then(|owner| owner.name.clone()),
        })
    }

    async fn clean_up(&self, created: Result<&Created, &BackupError>) -> Result<(), BackupError> {
        let Backups { repository, .. } = self.backups;
        // This must work even if the repository has failed.
        if let Some(own) = self.own_snapshot.as_ref().filter(|_| !matches!(created, Ok(Created::New { .. }))) {
            self.backups.delete_snapshot(&self.volume.name, own).await?;
        }
        if created.is_ok() {
            self.backups.prune_snapshots_of(&self.volume).await?;
            repository.reclaim(&self.directory, self.task).await?;
        } else if created.is_err_and(BackupError::is_repository_full) {
            // The part of a backup that does not fit would keep the backups of all other volumes out.
            repository.prune_if_room(&self.directory, self.task).await?;
        }
        Ok(())
    }
}
