//! Keeps the records of the volumes' protection up to date (docs/guide/protection.md).

use crate::{Host, Metadata, Repository, RequestError, reads};
use ashlar_schedule_types::protection::{Assessment, Entry, Facts, StoredEntry, Summary, TenantBackup};
use ashlar_types::control::{ControlRequest, VolumeInfo, VolumeState};
use ashlar_types::lock::Lock;
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::{Name, StableId};
use std::collections::{BTreeMap, BTreeSet};

/// Entries in one log entry, whose audit record lists their keys.
const CHANGE_BATCH: usize = 100;
/// Volumes that are looked up in the repository between two pauses.
const INSPECTION_BATCH: usize = 32;
const INSPECTION_PAUSE_MILLIS: u64 = 32_000;
const ATTEMPTS_MAX: usize = 5;

/// What has happened to the backup with the data of some time.
#[derive(Clone, Copy, Debug)]
pub enum BackupEvent {
    Saved(u64),
    Locked {
        data_at: u64,
        lock: Lock,
    },
    Unlocked(u64),
    Expired(u64),
    /// An operator is about to delete it.
    Deleting(u64),
    Deleted(u64),
    Verified {
        data_at: u64,
        is_intact: bool,
        now: u64,
    },
}

/// Assesses all volumes, with their snapshots and their tenants' backups. It changes nothing.
pub async fn list(service: &impl Metadata, now: u64) -> Result<Assessment, RequestError> {
    let mut facts = read_facts(service, &Facts::LIST_PREFIXES).await?;
    facts.snapshots = service.call(ControlRequest::SnapshotList { volume: None }).await?;
    facts.locks = reads::locks(service, None).await?;
    facts.imports = service.call(ControlRequest::SourceList).await?;
    Ok(facts.assess(now))
}

/// Stores what covers each volume, and the summary. Writes nothing without news. Returns the number of volumes.
pub async fn survey(service: &impl Metadata, now: u64) -> Result<usize, RequestError> {
    let mut facts = read_facts(service, &Facts::PREFIXES).await?;
    let Assessment { volumes, summary } = facts.assess(now);
    let mut changes = Vec::new();
    for volume in volumes {
        let stored = facts.entries.remove(&volume.stable_id).unwrap_or_else(|| StoredEntry::absent(volume.stable_id));
        changes.push((stored, volume.entry));
    }
    // The remaining entries are those of deleted volumes.
    changes.extend(facts.entries.into_values().map(|stored| (stored, Entry::default())));
    match store(service, changes).await {
        // A backup run changes entries for hours, and must not hold up the summary. The next round stores the rest.
        Ok(()) | Err(RequestError::Outdated) => {}
        Err(error) => return Err(error),
    }
    if summary != facts.summary {
        let key = RecordKey::new(Summary::KEY).expect("two words");
        let conditions = vec![Condition::At { key: key.clone(), revision: facts.summary_revision }];
        let mut change = RecordsChange { conditions, ..RecordsChange::default() };
        if summary == Summary::default() {
            change.delete.push(key);
        } else {
            change.put.push((key, serde_json::to_vec(&summary).expect("a summary has a JSON form")));
        }
        service.request(ControlRequest::RecordsChange(Box::new(change))).await?;
    }
    Ok(facts.volumes.len())
}

/// Declares the losses of these volumes, or of all, as intended. Returns the volumes that had any.
pub async fn accept(
    service: &impl Metadata,
    names: Option<&BTreeSet<Name>>,
    now: u64,
) -> Result<Vec<Name>, RequestError> {
    let mut accepted = BTreeSet::new();
    for _ in 0..ATTEMPTS_MAX {
        let mut facts = read_facts(service, &Facts::PREFIXES).await?;
        let mut changes = Vec::new();
        for volume in facts.assess(now).volumes {
            let mut entry = volume.entry.clone();
            entry.accept_losses();
            if entry != volume.entry
                && names.is_none_or(|names| names.contains(&volume.coverage.name))
                && let Some(stored) = facts.entries.remove(&volume.stable_id)
            {
                accepted.insert(volume.coverage.name);
                changes.push((stored, entry));
            }
        }
        let mut result = store(service, changes).await;
        if result.is_ok() {
            // The warning ends with the next summary.
            result = survey(service, now).await.map(drop);
        }
        match result {
            Err(RequestError::Outdated) => {}
            result => return result.map(|()| accepted.into_iter().collect()),
        }
    }
    Err(RequestError::Outdated)
}

/// Records events in their order.
pub async fn record(service: &impl Metadata, events: &[(StableId, BackupEvent)]) -> Result<(), RequestError> {
    if events.is_empty() {
        return Ok(());
    }
    let mut by_volume: BTreeMap<StableId, Vec<BackupEvent>> = BTreeMap::new();
    for (volume, event) in events {
        by_volume.entry(*volume).or_default().push(*event);
    }
    let by_volume: Vec<_> = by_volume.into_iter().collect();
    for batch in by_volume.chunks(CHANGE_BATCH) {
        let mut result = Err(RequestError::Outdated);
        for _ in 0..ATTEMPTS_MAX {
            result = record_batch(service, batch).await;
            if result != Err(RequestError::Outdated) {
                break;
            }
        }
        result?;
    }
    Ok(())
}

async fn record_batch(service: &impl Metadata, batch: &[(StableId, Vec<BackupEvent>)]) -> Result<(), RequestError> {
    let mut changes = Vec::new();
    for (volume, events) in batch {
        let stored = read_entry(service, *volume).await?;
        let mut entry = stored.entry.clone();
        for event in events {
            match *event {
                BackupEvent::Saved(data_at) => entry.backup_saved(data_at),
                BackupEvent::Locked { data_at, lock } => entry.backup_locked(data_at, lock),
                BackupEvent::Unlocked(data_at) => entry.locked = entry.locked.filter(|it| it.data_at != data_at),
                BackupEvent::Expired(data_at) => entry.backup_expired(data_at),
                BackupEvent::Deleting(data_at) => entry.deleting.extend([data_at]),
                BackupEvent::Deleted(data_at) => entry.backup_deleted(data_at),
                BackupEvent::Verified { data_at, is_intact, now } => entry.backup_verified(data_at, is_intact, now),
            }
        }
        changes.push((stored, entry));
    }
    store(service, changes).await
}

/// Compares every volume's entry with the repository. It takes a second for each volume, but hurries for as long as it
/// finds differences. Returns the number of volumes.
pub async fn inspect(host: &impl Host) -> Result<usize, RequestError> {
    let Some(repository) = host.repository() else { return Ok(0) };
    let mut volumes = reads::volumes(host).await?;
    volumes.retain(|volume| volume.state != VolumeState::Deleting);
    let mut of_tenants: BTreeMap<String, Vec<TenantBackup>> = BTreeMap::new();
    if volumes.iter().any(|volume| volume.owner.is_some()) {
        for backup in reads::records(host, TenantBackup::PREFIX, TenantBackup::from_record).await? {
            of_tenants.entry(backup.volume_id.clone()).or_default().push(backup);
        }
    }
    let mut is_quiet = false;
    for batch in volumes.chunks(INSPECTION_BATCH) {
        if is_quiet {
            host.sleep(INSPECTION_PAUSE_MILLIS).await;
        }
        // A failed request must not restart a pass that takes hours. The next pass makes up for this batch.
        is_quiet = !inspect_batch(host, repository, batch, &of_tenants).await.unwrap_or(false);
    }
    Ok(volumes.len())
}

/// Returns whether an entry has changed. A repository that does not answer proves no loss, and changes none.
async fn inspect_batch(
    host: &impl Host,
    repository: &impl Repository,
    batch: &[VolumeInfo],
    of_tenants: &BTreeMap<String, Vec<TenantBackup>>,
) -> Result<bool, RequestError> {
    let Ok(is_lost) = repository.is_lost().await else { return Ok(false) };
    let mut changes = Vec::new();
    for volume in batch {
        // The entry is read first, so that its revision guards against a backup that is made meanwhile.
        let stored = read_entry(host, volume.stable_id()).await?;
        let mut entry = stored.entry.clone();
        if is_lost {
            entry.repository_lost();
        } else {
            let mut times = repository.times(volume).await;
            if entry.backup_at.is_some() && times.as_ref().is_ok_and(Vec::is_empty) {
                // A listing can miss both the backup that a run adds and the one that it expires.
                times = repository.times(volume).await;
            }
            if let Ok(times) = times {
                entry.backups_found(&times);
            }
        }
        match volume.owner.as_ref().and_then(|owner| of_tenants.get_key_value(&owner.id)) {
            Some((id, backups)) => {
                let roots = if is_lost { Ok(Vec::new()) } else { repository.tenant_roots(id).await };
                if let Ok(roots) = roots {
                    check_tenant_backups(host, backups, &roots, &mut entry).await?;
                }
            }
            None => entry.tenant_loss = None,
        }
        changes.push((stored, entry));
    }
    let has_changed = changes.iter().any(|(stored, entry)| stored.entry != *entry);
    store(host, changes).await.map(|()| has_changed)
}

/// `backups` were read before `roots`. The API withdraws a backup before it deletes any data, so one that is missing and
/// still offered afterwards is lost.
async fn check_tenant_backups(
    service: &impl Metadata,
    backups: &[TenantBackup],
    roots: &[String],
    entry: &mut Entry,
) -> Result<(), RequestError> {
    let (mut missing, mut found_at) = (Vec::new(), None);
    for backup in backups {
        if backup.root.as_ref().is_some_and(|root| roots.contains(root)) {
            found_at = found_at.max(Some(backup.data_at));
        } else if reads::records(service, backup.key.as_str(), TenantBackup::from_record).await?.contains(backup) {
            missing.push(backup.data_at);
        }
    }
    entry.tenant_backups_checked(&missing, found_at);
    Ok(())
}

pub(crate) async fn read_entry(service: &impl Metadata, volume: StableId) -> Result<StoredEntry, RequestError> {
    let mut found = reads::records(service, StoredEntry::key(volume).as_str(), StoredEntry::from_record).await?;
    Ok(found.pop().unwrap_or_else(|| StoredEntry::absent(volume)))
}

async fn read_facts(service: &impl Metadata, prefixes: &[&str]) -> Result<Facts, RequestError> {
    let mut facts = Facts::default();
    for prefix in prefixes {
        for record in reads::records(service, prefix, |record| Some(record.clone())).await? {
            facts.add_record(&record);
        }
    }
    facts.mirrors = reads::mirrors(service).await?;
    facts.volumes = reads::volumes(service).await?;
    Ok(facts)
}

/// Replaces each entry that differs from its new value. A conflict is returned after the other batches are stored.
async fn store(service: &impl Metadata, mut changes: Vec<(StoredEntry, Entry)>) -> Result<(), RequestError> {
    changes.retain(|(stored, entry)| stored.entry != *entry);
    let mut result = Ok(());
    for (index, batch) in changes.chunks(CHANGE_BATCH).enumerate() {
        if index > 0 {
            service.give_way().await;
        }
        let mut change = RecordsChange::default();
        for (stored, entry) in batch {
            stored.replace(entry, &mut change);
        }
        match service.request(ControlRequest::RecordsChange(Box::new(change))).await {
            Ok(_) => {}
            Err(RequestError::Outdated) => result = Err(RequestError::Outdated),
            Err(error) => return Err(error),
        }
    }
    result
}
