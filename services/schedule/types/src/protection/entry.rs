//! The record of one volume's protection. Backups are identified by the time of their data.

use super::TenantLoss;
use ashlar_types::lock::Lock;
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange};
use ashlar_types::tagged::is_default;
use ashlar_types::{Name, Revision, StableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub const ENTRY_PREFIX: &str = "protection/";

/// The field names are a stored format. An empty entry is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_schedule: Option<Cover>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_schedule: Option<Cover>,
    /// Named after the peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Cover>,
    /// The newest backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_at: Option<u64>,
    /// The newest backup that has passed a verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verified>,
    /// A backup that has failed a verification. Later backups may share the damaged data, so this lasts until one passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gone: Option<Gone>,
    /// The backups that an operator has begun to delete, so that their absence is no loss.
    #[serde(skip_serializing_if = "is_default")]
    pub deleting: BTreeSet<u64>,
    /// The newest backup that an operator has deleted, until an inspection finds one that is as new. The run that has
    /// saved it may record that only after the deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
    /// The deletions since the last inspection. Each changes the record, so that an older listing cannot be stored.
    #[serde(skip_serializing_if = "is_default")]
    pub deletions: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_loss: Option<TenantLoss>,
    /// The backup whose lock ends last, which may be in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locked: Option<LockedBackup>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedBackup {
    pub data_at: u64,
    pub lock: Lock,
}

/// A schedule or a mirror that covers a volume, or did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cover {
    pub name: Name,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub data_at: u64,
    pub checked_at: u64,
}

/// Why a volume no longer has the backups that it had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gone {
    Backups,
    Repository,
}

impl Entry {
    pub fn backup_saved(&mut self, data_at: u64) {
        self.backup_at = self.backup_at.filter(|_| self.gone.is_none()).max(Some(data_at));
        if self.gone.take().is_some() {
            (self.verified, self.locked) = (None, None);
        }
    }

    pub fn backup_locked(&mut self, data_at: u64, lock: Lock) {
        if self.locked.is_none_or(|known| known.lock.until <= lock.until) {
            self.locked = Some(LockedBackup { data_at, lock });
        }
    }

    pub fn backup_expired(&mut self, data_at: u64) {
        self.locked = self.locked.filter(|locked| locked.data_at != data_at);
        self.backup_at = self.backup_at.filter(|at| *at != data_at);
        self.verified = self.verified.filter(|verified| verified.data_at != data_at);
    }

    /// An operator has deleted the backup, so its absence is no loss.
    pub fn backup_deleted(&mut self, data_at: u64) {
        self.deleting.remove(&data_at);
        self.deleted = self.deleted.max(Some(data_at));
        self.deletions += 1;
        self.backup_expired(data_at);
        self.damaged_at = self.damaged_at.filter(|at| *at != data_at);
        self.gone = self.gone.filter(|_| self.backup_at.is_some());
    }

    /// Takes the times and locks of all backups that the repository has of the volume.
    pub fn backups_found(&mut self, backups: &[(u64, Option<Lock>)]) {
        let times: Vec<u64> = backups.iter().map(|(data_at, _)| *data_at).collect();
        for data_at in self.deleting.clone() {
            if !times.contains(&data_at) {
                self.backup_deleted(data_at);
            }
        }
        self.deletions = 0;
        self.deleted = self.deleted.filter(|deleted| times.iter().all(|at| at < deleted));
        if let Some(data_at) = self.deleted {
            self.backup_expired(data_at);
        }
        match times.iter().max() {
            Some(newest) => {
                (self.backup_at, self.gone) = (Some(*newest), None);
                self.verified = self.verified.filter(|verified| times.contains(&verified.data_at));
            }
            None => self.gone = self.backup_at.map(|_| Gone::Backups),
        }
        let locked = backups.iter().filter_map(|&(data_at, lock)| Some(LockedBackup { data_at, lock: lock? }));
        self.locked = locked.max_by_key(|it| (it.lock.until, it.data_at));
    }

    /// Takes the times of the tenant's backups that the repository lacks, and of the newest that it has.
    pub fn tenant_backups_checked(&mut self, missing: &[u64], found_at: Option<u64>) {
        let (accepted, count) = (self.tenant_loss.filter(|loss| loss.is_accepted), missing.len());
        self.tenant_loss = missing.iter().max().map(|&missing_at| {
            let is_accepted = accepted.is_some_and(|loss| count <= loss.count && missing_at <= loss.missing_at);
            TenantLoss { count, missing_at, found_at, is_accepted }
        });
    }

    pub fn repository_lost(&mut self) {
        self.gone = self.backup_at.map(|_| Gone::Repository);
    }

    pub fn backup_verified(&mut self, data_at: u64, is_intact: bool, now: u64) {
        // The result for an old backup says nothing about a newer one.
        if self.verified.is_some_and(|verified| verified.data_at > data_at) {
            return;
        }
        if is_intact {
            self.backup_saved(data_at);
            self.verified = Some(Verified { data_at, checked_at: now });
            self.damaged_at = self.damaged_at.filter(|at| *at > data_at);
        } else {
            self.verified = self.verified.filter(|verified| verified.data_at != data_at);
            self.damaged_at = self.damaged_at.max(Some(data_at));
        }
    }

    /// Forgets what the volume has lost.
    pub fn accept_losses(&mut self) {
        for cover in [&mut self.snapshot_schedule, &mut self.backup_schedule, &mut self.mirror] {
            cover.take_if(|cover| cover.ended_at.is_some());
        }
        if self.gone.take().is_some() {
            (self.backup_at, self.verified, self.locked) = (None, None, None);
        }
        self.damaged_at = None;
        if let Some(loss) = &mut self.tenant_loss {
            loss.is_accepted = true;
        }
    }
}

/// An entry, and the revision at which it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredEntry {
    pub volume: StableId,
    pub entry: Entry,
    /// 0 if there is no record.
    pub revision: Revision,
}

impl StoredEntry {
    pub fn absent(volume: StableId) -> StoredEntry {
        StoredEntry { volume, ..StoredEntry::default() }
    }

    /// All keys have the same length, so none is the prefix of another.
    pub fn key(volume: StableId) -> RecordKey {
        RecordKey::new(&format!("{ENTRY_PREFIX}{:016x}", volume.0)).expect("a word and a number")
    }

    pub fn from_record(record: &Record) -> Option<StoredEntry> {
        let volume = StableId(u64::from_str_radix(record.key.as_str().strip_prefix(ENTRY_PREFIX)?, 16).ok()?);
        let entry = serde_json::from_slice(&record.value).unwrap_or_default();
        Some(StoredEntry { volume, entry, revision: record.revision })
    }

    /// Adds the replacement of this entry to a change, which then fails if the entry has changed since it was read.
    pub fn replace(&self, new: &Entry, change: &mut RecordsChange) {
        let key = StoredEntry::key(self.volume);
        change.conditions.push(Condition::At { key: key.clone(), revision: self.revision });
        if *new == Entry::default() {
            change.delete.push(key);
        } else {
            change.put.push((key, serde_json::to_vec(new).expect("an entry has a JSON form")));
        }
    }
}
