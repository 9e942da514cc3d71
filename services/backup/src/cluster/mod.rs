//! An operator's backups of a cluster's volumes. The repository is their only catalog, so they outlive the cluster.

mod bases;
mod create;
mod instant;
mod ownership;
mod restore;
mod source;

pub use bases::is_base_snapshot;
pub use create::{CreateRequest, Created};
pub use restore::RestoreRequest;

use crate::repository::unless_damaged;
use crate::{BackupError, BackupInfo, Freed, Initialized, Repository, Task, is_api_directory, record};
use ashlar_client::Cluster;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, SnapshotInfo, VolumeInfo};
use ashlar_types::{BoxFuture, ClusterId, Name, owner};
use ashlar_wire_control::{ControlClient, ControlClientError, FromReply, records};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

#[derive(Clone, Debug)]
pub struct Backups {
    control: ControlClient,
    repository: Repository,
    cluster_id: Arc<OnceCell<ClusterId>>,
}

impl Backups {
    pub fn new(control: ControlClient, repository: Repository) -> Backups {
        Backups { control, repository, cluster_id: Arc::default() }
    }

    /// The backups of an existing volume under any of its names, oldest first. It omits damaged records, the volume
    /// API's backups, and those that this cluster cannot show to be the volume's, such as after a rollback.
    pub async fn list(&self, volume: &Name) -> Result<Vec<BackupInfo>, BackupError> {
        self.list_of(&self.volume(volume).await?).await
    }

    /// Like [`Backups::list`], for a caller that has the volume's description.
    pub fn list_of<'a>(&'a self, volume: &'a VolumeInfo) -> BoxFuture<'a, Result<Vec<BackupInfo>, BackupError>> {
        Box::pin(async move {
            let all = self.repository.intact(&self.directory(volume).await?).await?;
            if all.is_empty() { Ok(all) } else { Ok(self.owned(volume, all).await?.backups) }
        })
    }

    /// All volumes, by the directory that an operator's backups of each go to.
    pub async fn volumes_by_directory(&self) -> Result<BTreeMap<String, VolumeInfo>, BackupError> {
        let mut all = BTreeMap::new();
        for volume in self.call::<Vec<VolumeInfo>>(ControlRequest::VolumeList).await? {
            all.insert(self.directory(&volume).await?, volume);
        }
        Ok(all)
    }

    pub fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Deletes a backup, the data that only it needs, and its base snapshot. It may be repeated.
    pub fn delete<'a>(&'a self, backup: &'a BackupInfo) -> BoxFuture<'a, Result<Freed, BackupError>> {
        Box::pin(async move {
            let freed =
                self.repository.delete_backup(&backup.directory, &backup.id.to_string(), &Task::default()).await?;
            self.release_base(backup).await.map(|()| freed)
        })
    }

    /// Frees the data that earlier deletions of the volume's backups had to keep.
    pub fn reclaim<'a>(&'a self, volume: &'a Name) -> BoxFuture<'a, Result<Freed, BackupError>> {
        Box::pin(async move {
            let directory = self.directory(&self.volume(volume).await?).await?;
            Ok(self.repository.reclaim(&directory, &Task::default()).await?)
        })
    }

    /// See [`Repository::check`].
    pub async fn check_repository(&self) -> Result<bool, BackupError> {
        self.repository.check(&self.control).await
    }

    /// See [`Repository::init`].
    pub fn init_repository(&self) -> BoxFuture<'_, Result<Initialized, BackupError>> {
        Box::pin(async move { self.repository.init(&self.control).await })
    }

    async fn request(&self, request: ControlRequest) -> Result<ControlReply, BackupError> {
        // Boxed, because this large future would be part of every other one.
        Ok(Box::pin(self.control.request(request)).await?)
    }

    async fn call<T: FromReply>(&self, request: ControlRequest) -> Result<T, BackupError> {
        Ok(self.control.call(request).await?)
    }

    async fn connect(&self) -> Result<Cluster, BackupError> {
        Ok(Cluster::connect(Arc::new(self.control.clone())).await?)
    }

    async fn directory(&self, volume: &VolumeInfo) -> Result<String, BackupError> {
        let cluster = self.cluster_id.get_or_try_init(|| ashlar_ops::cluster_id(&self.control));
        Ok(record::directory(*cluster.await?, volume.stable_id()))
    }

    async fn volume(&self, name: &Name) -> Result<VolumeInfo, BackupError> {
        self.call(ControlRequest::VolumeShow { name: name.clone() }).await
    }

    async fn snapshots(&self, volume: &Name) -> Result<Vec<SnapshotInfo>, BackupError> {
        self.call(ControlRequest::SnapshotList { volume: Some(volume.clone()) }).await
    }

    /// The id of the key with which hosts encrypt a tenant's volume.
    async fn encryption_key_id(&self, volume: &VolumeInfo) -> Result<Option<String>, BackupError> {
        let Some(tenant) = &volume.owner else { return Ok(None) };
        Ok(records::get(&self.control, &format!("{}{}", owner::VOLUMES, tenant.id)).await?.and_then(|record| {
            let fields: serde_json::Value = serde_json::from_slice(&record.value).ok()?;
            fields["encryption_key_id"].as_str().map(str::to_owned)
        }))
    }
}

impl Repository {
    /// Deletes an operator's backup, even one with a damaged record. Refuses the volume API's backups.
    pub fn delete_backup<'a>(
        &'a self,
        directory: &'a str,
        id: &'a str,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<Freed, BackupError>> {
        Box::pin(async move {
            if is_api_directory(directory) {
                return Err(BackupError::Refused(format!(
                    "it belongs to the volume API; run `openstack volume backup delete {id}`, after `cinder backup-import` \
                 if its cluster is lost"
                )));
            }
            let root = unless_damaged(self.record(directory, id).await)?.map(|backup| backup.root);
            Ok(self.remove(directory, id, root, &BTreeMap::new()).await?.run(task).await?)
        })
    }
}

fn refusal<T>(result: &Result<T, BackupError>) -> Option<&ControlError> {
    match result {
        Err(BackupError::Control(ControlClientError::Refused(refusal))) => Some(refusal),
        _ => None,
    }
}

fn if_found<T>(result: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    if matches!(refusal(&result), Some(ControlError::NotFound { .. })) { Ok(None) } else { result.map(Some) }
}
