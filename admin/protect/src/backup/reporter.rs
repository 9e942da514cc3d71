//! Tells the cluster what an operator has done to backups, for `ashlar protection`.

use ashlar_backup::{BackupInfo, Backups};
use ashlar_schedule::Service;
use ashlar_schedule_core::protection::{self, BackupEvent};
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_wire_control::ControlClient;
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

/// Backups are often verified or deleted because the cluster is lost, so its answer is not awaited for long.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Reporter {
    /// Without a cluster, nothing is reported.
    pub cluster: Option<(ControlClient, Backups)>,
    pub warn: fn(&str),
}

impl Reporter {
    pub async fn saved(&self, backup: &BackupInfo) {
        let locked = backup.lock.map(|lock| BackupEvent::Locked { data_at: backup.data_at, lock });
        let events = [BackupEvent::Saved(backup.data_at)].into_iter().chain(locked);
        self.report(events.map(|event| (backup, event)).collect()).await;
    }

    pub async fn lock_changed(&self, backup: &BackupInfo) {
        let data_at = backup.data_at;
        let event = backup.lock.map_or(BackupEvent::Unlocked(data_at), |lock| BackupEvent::Locked { data_at, lock });
        self.report(vec![(backup, event)]).await;
    }

    /// Keeps the cluster from taking the backup for lost while its data is being freed, or if the command is killed.
    pub(super) async fn announce_deletion(&self, backup: &BackupInfo) {
        if let Some((control, backups)) = self.cluster.as_ref().filter(|_| backup.cluster().is_some()) {
            // The report after the deletion makes up for a failure, or warns.
            let _ = record(control, backups, &[(backup, BackupEvent::Deleting(backup.data_at))]).await;
        }
    }

    /// The command has done its work either way, so a failure is only a warning.
    pub(super) async fn report(&self, mut events: Vec<(&BackupInfo, BackupEvent)>) {
        // The volume API keeps the records of its own backups.
        events.retain(|(backup, _)| backup.cluster().is_some());
        let Some((control, backups)) = self.cluster.as_ref().filter(|_| !events.is_empty()) else { return };
        if let Err(error) = record(control, backups, &events).await {
            (self.warn)(&format!("warning: `ashlar protection` will not show this result: {error}"));
        }
    }
}

async fn record(
    control: &ControlClient,
    backups: &Backups,
    events: &[(&BackupInfo, BackupEvent)],
) -> Result<(), Box<dyn Error>> {
    let find = async {
        match only_volume(control, events).await {
            Some(entry) => Ok(BTreeMap::from([entry])),
            None => backups.volumes_by_directory().await,
        }
    };
    let volumes = tokio::time::timeout(CLUSTER_TIMEOUT, Box::pin(find)).await;
    let volumes = volumes.map_err(|_| "the cluster does not answer")??;
    let mut own = Vec::new();
    for (backup, event) in events {
        if let Some(volume) = volumes.get(&backup.directory)
            && backup.volume_identity().is_none_or(|identity| volume.identity() == Some(identity))
        {
            own.push((volume.stable_id(), *event));
        }
    }
    Ok(protection::record(&Service(control.clone()), &own).await?)
}

/// The directory and the volume of backups that are all of one volume, if it still has its name. This spares most
/// commands the list of all volumes.
async fn only_volume(control: &ControlClient, events: &[(&BackupInfo, BackupEvent)]) -> Option<(String, VolumeInfo)> {
    let (first, _) = events.first()?;
    let identity = first.volume_identity()?;
    if events.iter().any(|(backup, _)| backup.directory != first.directory) {
        return None;
    }
    let volume = ashlar_ops::volume(control, &Name::new(&first.volume).ok()?).await.ok()?;
    let is_owner = volume.identity() == Some(identity);
    is_owner.then(|| (first.directory.clone(), volume))
}
