//! `ashlar backup delete` and `prune`. They also work without a cluster, and then leave its snapshots alone.

use super::repository::{Opened, Unused};
use super::{failed, watched};
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_backup::{BackupError, Backups, Freed, is_api_directory};
use ashlar_deploy::DeployError;
use ashlar_protect::backup::{PinCheck, Reporter, describe_freed};
use serde::Serialize;

pub async fn delete(
    opened: &Opened,
    cluster: Result<Backups, CliError>,
    reporter: Reporter,
    prefix: &str,
    is_cluster_gone: bool,
) -> Result<Output, CliError> {
    let (directory, id, backup) = match opened.entry(prefix).await? {
        Ok(backup) => (backup.directory.clone(), backup.id.to_string(), Some(backup)),
        Err(entry) => (entry.directory, entry.id.expect("it is a record"), None),
    };
    let pins = PinCheck { cluster: cluster.as_ref().ok(), is_owner_gone: is_cluster_gone };
    let freed = watched(format!("delete backup {id}"), async |task| {
        let (repository, backup) = (&opened.repository, backup.as_ref());
        ashlar_protect::backup::delete(repository, &reporter, &directory, &id, backup, pins, task).await
    })
    .await?;
    if let Some(backup) = backup.filter(|backup| backup.snapshot.as_ref().is_some_and(|source| source.is_kept)) {
        in_cluster(cluster, async |backups| backups.release_base(&backup).await).await;
    }
    let text = format!("backup {id} deleted, {}", describe_freed(&freed));
    Ok(Output::new(text, DeletedJson { id, freed: FreedJson::of(freed) }))
}

pub async fn prune(opened: &Opened, cluster: Result<Backups, CliError>) -> Result<Output, CliError> {
    opened.confirm(cluster.as_ref().ok(), Unused::Accept).await?;
    let repository = &opened.repository;
    let pruned = watched("prune the repository".to_owned(), async |task| {
        let (mut sum, mut failure) = (Freed::default(), None);
        for directory in repository.volumes().await?.iter().filter(|directory| !is_api_directory(directory)) {
            // One unreadable directory must not keep the others from being pruned.
            match repository.prune_if_room(directory, task).await {
                Ok(freed) => sum.merge(freed),
                Err(error) => failure = failure.or(Some(BackupError::from(error))),
            }
            if task.is_cancelled() {
                return Err(BackupError::Cancelled);
            }
        }
        failure.map_or(Ok(sum), Err)
    });
    let freed = pruned.await?;
    let snapshots = in_cluster(cluster, async |backups| backups.prune_snapshots().await).await.unwrap_or(0);
    let text =
        format!("{snapshots} snapshot{} deleted, {}", if snapshots == 1 { "" } else { "s" }, describe_freed(&freed));
    Ok(Output::new(text, PrunedJson { deleted_snapshots: snapshots, freed: FreedJson::of(freed) }))
}

async fn in_cluster<T>(
    cluster: Result<Backups, CliError>,
    work: impl AsyncFnOnce(Backups) -> Result<T, BackupError>,
) -> Option<T> {
    let result = match cluster {
        Ok(backups) => work(backups).await.map_err(|error| failed("delete unneeded base snapshots".to_owned(), error)),
        Err(CliError::Deploy(DeployError::NoCluster { .. })) => return None,
        Err(error) => Err(error),
    };
    result.inspect_err(|error| output::note(&format!("warning: {}", error.one_line()))).ok()
}

#[derive(Serialize)]
struct FreedJson {
    freed_bytes: u64,
    deferred: bool,
    damage: Option<String>,
    versioned: bool,
}

impl FreedJson {
    fn of(Freed { bytes, is_deferred, damage, is_versioned }: Freed) -> FreedJson {
        FreedJson { freed_bytes: bytes, deferred: is_deferred, damage, versioned: is_versioned }
    }
}

#[derive(Serialize)]
struct DeletedJson {
    id: String,
    #[serde(flatten)]
    freed: FreedJson,
}

#[derive(Serialize)]
struct PrunedJson {
    deleted_snapshots: usize,
    #[serde(flatten)]
    freed: FreedJson,
}
