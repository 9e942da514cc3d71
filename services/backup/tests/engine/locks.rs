//! Locked backups in a directory. `tests/object-lock` has those in a bucket.

use super::encryption::files;
use super::{Store, VOLUME, commit, id, sector};
use ashlar_backup::{BackupInfo, Phase, RepositoryError, Task};
use ashlar_trust::unix_now;
use ashlar_types::lock::LockMode::{Compliance, Governance};
use ashlar_types::lock::{Lock, LockMode, LockRule};
use std::fs;

const HOUR: u64 = 3600;

impl Store {
    async fn back_up_with(&self, name: &str, requested: Option<LockRule>) -> BackupInfo {
        let rule = self.repository.lock_rule(requested).await.unwrap();
        let (mut writer, uploaded) = self.upload(name, &sector(1).await, false).await;
        writer.lock_backup(&uploaded, rule, &Task::default()).await.unwrap();
        commit(name, (writer, uploaded)).await.unwrap();
        self.repository.record(VOLUME, &id(name)).await.unwrap()
    }

    async fn assert_undeletable(&self, name: &str) {
        let before = files(self.root());
        let error = self.repository.delete_backup(VOLUME, &id(name), &Task::default()).await.unwrap_err();
        assert!(error.to_string().contains("lock until"), "{error}");
        assert_eq!(files(self.root()), before);
    }
}

fn rule(mode: LockMode, hours: u64) -> Option<LockRule> {
    Some(LockRule { mode, seconds: hours * HOUR })
}

#[tokio::test]
async fn a_lock_is_only_extended_or_tightened_and_only_governance_is_lifted() {
    for store in [Store::new(), Store::encrypted().await] {
        let (repository, task) = (&store.repository, &Task::default());
        let backup = &store.back_up_with("a", rule(Governance, 1)).await;
        store.assert_undeletable("a").await;
        assert_eq!(repository.unlock_backup(backup, task).await.unwrap(), BackupInfo { lock: None, ..backup.clone() });

        let until = unix_now() + 2 * HOUR;
        for (mode, until, is_accepted) in [
            (Governance, until, true),
            (Compliance, until - 1, false),
            (Compliance, until, true),
            (Governance, until + 1, false),
            (Compliance, until + 1, true),
        ] {
            let locked = repository.lock_backup(backup, Lock { mode, until }, task).await;
            assert_eq!(locked.ok().and_then(|backup| backup.lock), is_accepted.then_some(Lock { mode, until }));
            store.assert_undeletable("a").await;
        }
        // `backup` still describes the first lock.
        let error = repository.unlock_backup(backup, task).await.unwrap_err();
        assert!(error.to_string().contains("cannot be lifted"), "{error}");
        store.assert_holds("a", 1).await;
    }
}

#[tokio::test]
async fn a_backup_whose_lock_has_ended_is_deleted() {
    let store = Store::new();
    let backup = store.back_up_with("a", None).await;
    let ended = Lock { mode: Compliance, until: unix_now() };
    let locked = store.repository.lock_backup(&backup, ended, &Task::default()).await.unwrap();
    assert!(locked.lock.is_some());
    store.delete("a").await;
    assert!(!store.path("").exists());
}

#[tokio::test]
async fn a_lock_waits_for_a_deletion_and_does_not_bring_its_backup_back() {
    let (store, task) = (Store::new(), Task::default());
    let backup = store.back_up_with("a", None).await;
    let (removal, mut progress) = (store.begin_deletion("a").await, task.progress());
    let finish = async {
        progress.wait_for(|progress| progress.phase == Phase::WaitingForLock).await.unwrap();
        removal.run(&Task::default()).await.unwrap();
    };
    let lock = Lock { mode: Governance, until: unix_now() + HOUR };
    let (locked, ()) = tokio::join!(store.repository.lock_backup(&backup, lock, &task), finish);
    assert!(locked.unwrap_err().to_string().contains("is missing"));
    assert!(store.repository.backups(VOLUME).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_policy_is_the_least_lock_of_a_new_backup_and_never_joins_a_requested_one() {
    for store in [Store::new(), Store::encrypted().await] {
        let repository = &store.repository;
        repository.set_lock_policy(rule(Governance, 2)).await.unwrap();
        store.back_up_with("a", None).await;
        store.assert_undeletable("a").await;
        assert_eq!(repository.lock_rule(rule(Governance, 1)).await.unwrap(), rule(Governance, 2));
        assert_eq!(repository.lock_rule(rule(Compliance, 2)).await.unwrap(), rule(Compliance, 2));
        assert!(matches!(repository.lock_rule(rule(Compliance, 1)).await, Err(RepositoryError::AgainstPolicy(_))));

        fs::write(store.root().join("lock-policy"), "torn").unwrap();
        assert!(matches!(repository.lock_rule(None).await, Err(RepositoryError::Policy)));
        repository.set_lock_policy(None).await.unwrap();
        assert_eq!(store.back_up_with("b", None).await.lock, None);
        store.assert_undeletable("a").await;
    }
}

#[tokio::test]
async fn a_directory_has_no_earlier_states() {
    assert!(matches!(Store::new().repository.as_of(0).require_history().await, Err(RepositoryError::NoHistory)));
}
