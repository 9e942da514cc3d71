//! Repositories that are missing, full or encrypted, and the settings that their records keep.

use super::Kept;
use crate::support::resources::name_of;
use crate::support::s3::{Bucket, KEY};
use crate::support::{ADMIN, MEMBER, eventually};
use ashlar_backup::{Settings, Task};
use ashlar_http_client::proxy::Proxies;
use ashlar_types::SectorSize;
use ashlar_types::control::{ControlReply, ControlRequest, PropertyChange, Provision};
use ashlar_types::lock::{LockMode, LockRule};
use ashlar_types::qos::{Qos, Share};
use ashlar_volume_api::service::{Repository, S3Options};
use serde_json::{Value, json};
use tempfile::TempDir;

impl Kept {
    fn settings(&self, volume: &str) -> Settings {
        match self.cloud.cluster.ask(ControlRequest::VolumeShow { name: name_of(volume) }) {
            Ok(ControlReply::Volume(volume)) => Settings::of_volume(&volume),
            other => panic!("{other:?}"),
        }
    }

    fn configure(&self, volume: &str, tier: &str, weight: u32) {
        let changes = vec![PropertyChange::SetLabel { key: "tier".to_owned(), value: tier.to_owned() }];
        let qos = Box::new(Qos { share: Share { weight, reserved_iops: 0 }, ..Qos::default() });
        self.cloud.cluster.ask(ControlRequest::VolumeUpdate { name: name_of(volume), changes }).expect("labelled");
        self.cloud.cluster.ask(ControlRequest::VolumeSetQos { names: vec![name_of(volume)], qos }).expect("set");
    }

    /// Returns the id of the volume once it is available.
    async fn restore_to(&self, backup: &str, target: Value) -> String {
        let path = format!("POST /v3/backups/{backup}/restore");
        let begun = self.cloud.expect(202, MEMBER, &path, json!({ "restore": target })).await;
        let volume = begun["restore"]["volume_id"].as_str().expect("an id").to_owned();
        self.cloud.until("available", "volumes", &volume).await;
        volume
    }

    async fn fail_reason(&self, backup: &str) -> Value {
        self.cloud.until("error", "backups", backup).await["fail_reason"].clone()
    }
}

#[tokio::test]
async fn a_restored_volume_gets_the_settings_that_it_lacks() {
    let kept = Kept::new();
    let (source, existing) = (kept.volume(&[]).await, kept.volume(&[]).await);
    for volume in [&source, &existing] {
        let changes = vec![PropertyChange::SetSectorSize(SectorSize::Bytes4096)];
        kept.cloud.cluster.ask(ControlRequest::VolumeUpdate { name: name_of(volume), changes }).expect("it is unused");
    }
    kept.configure(&source, "gold", 7);
    kept.configure(&existing, "silver", 9);
    kept.cloud
        .cluster
        .ask(ControlRequest::VolumeSetWipeFreed { names: vec![name_of(&source)], on: true })
        .expect("set");
    let backup = kept.backup(json!({"volume_id": source}), "available").await;

    let new = kept.restore_to(&backup, json!({})).await;
    assert_eq!(kept.settings(&new), kept.settings(&source));
    let before = kept.settings(&existing);
    kept.restore_to(&backup, json!({"volume_id": existing})).await;
    assert_eq!(kept.settings(&existing), Settings { wipe_freed: true, ..before });
}

#[tokio::test]
async fn a_4kn_backup_is_restored_to_a_new_eager_volume() {
    let kept = Kept::new();
    let source = kept.volume(&[]).await;
    let changes = vec![PropertyChange::SetSectorSize(SectorSize::Bytes4096)];
    kept.cloud.cluster.ask(ControlRequest::VolumeUpdate { name: name_of(&source), changes }).expect("it is unused");
    kept.disks.write(&source, 0, 1);
    let backup = kept.backup(json!({"volume_id": source}), "available").await;
    let eager = json!({"volume_type": {"name": "eager", "extra_specs": {"ashlar:provision": "eager"}}});
    kept.cloud.expect(200, ADMIN, "POST /v3/types", eager).await;

    let body = json!({"volume": {"backup_id": backup, "volume_type": "eager"}});
    let made = kept.cloud.expect(202, MEMBER, "POST /v3/volumes", body).await;
    let new = made["volume"]["id"].as_str().expect("an id");
    kept.cloud.until("available", "volumes", new).await;
    assert_eq!(kept.settings(new).sector_size, SectorSize::Bytes4096);
    assert_eq!(kept.disks.content(new), [(0, 1)]);
    let is_eager = || {
        let shown = kept.cloud.cluster.ask(ControlRequest::VolumeShow { name: name_of(new) });
        matches!(shown, Ok(ControlReply::Volume(volume)) if volume.provision == Provision::Eager)
    };
    eventually("zero-filling", is_eager).await;
}

#[tokio::test]
async fn an_unmounted_repository_takes_no_backup_and_forgets_none() {
    const REASON: &str = "the backup repository is missing or has been replaced";
    let (kept, elsewhere) = (Kept::new(), tempfile::tempdir().expect("a directory"));
    let volume = kept.volume(&[(0, 1)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let (mount_point, share) = (kept.folder.path(), elsewhere.path().join("share"));
    std::fs::rename(mount_point, &share).and_then(|()| std::fs::create_dir(mount_point)).expect("moved");

    let failed = kept.backup(json!({"volume_id": volume}), "error").await;
    assert_eq!(kept.fail_reason(&failed).await, REASON);
    kept.cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
    assert_eq!(kept.fail_reason(&backup).await, REASON);

    std::fs::rename(&share, mount_point).expect("nothing was written to the mount point");
    let reset = json!({"os-reset_status": {"status": "available"}});
    kept.cloud.expect(202, ADMIN, &format!("POST /v3/backups/{backup}/action"), reset).await;
    assert_eq!(kept.restored(&backup).await, [(0, 1)]);
}

async fn in_bucket() -> (Bucket, Kept) {
    let (bucket, repository, folder) = bucket_repository().await;
    (bucket, Kept::at(repository, folder))
}

async fn bucket_repository() -> (Bucket, Repository, TempDir) {
    let (bucket, endpoint) = Bucket::serve().await;
    let folder = tempfile::tempdir().expect("a directory");
    let credentials = folder.path().join("credentials");
    std::fs::write(&credentials, format!("aws_access_key_id={KEY}\naws_secret_access_key=s\n")).expect("ours");
    let (url, endpoint, credentials_file) = ("s3://bucket".to_owned(), Some(endpoint), Some(credentials));
    let options = S3Options { url, endpoint, region: None, credentials_file };
    (bucket, Repository::s3_through(&options, Proxies::default()).expect("valid"), folder)
}

#[tokio::test]
async fn an_encrypted_bucket_works_only_with_its_passphrase_and_forgets_no_backup_without_it() {
    const REASON: &str = "the backup repository's passphrase or key is missing or wrong";
    let (bucket, repository, folder) = bucket_repository().await;
    let file = folder.path().join("passphrase");
    let set_passphrase = |text: &str| std::fs::write(&file, text).expect("ours");
    set_passphrase("correct horse battery");
    let kept = Kept::at(repository.with_passphrase_file(file.clone()), folder);
    assert!(kept.repository.encrypt().await.expect("the bucket is empty"));
    let volume = kept.volume(&[(0, 1)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    kept.disks.write(&volume, 8, 2);
    let second = kept.backup(json!({"volume_id": volume}), "available").await;
    kept.delete(&first).await;
    let (before, directory) = (bucket.keys(), format!("{volume}.encrypted/"));
    assert!(before.iter().all(|key| key.starts_with("key.") || key.starts_with(&directory)), "{before:?}");

    set_passphrase("another passphrase");
    let failed = kept.backup(json!({"volume_id": volume}), "error").await;
    assert_eq!(kept.fail_reason(&failed).await, REASON);
    kept.cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{second}"), Value::Null).await;
    assert_eq!(kept.fail_reason(&second).await, REASON);
    assert_eq!(bucket.keys(), before);

    set_passphrase("correct horse battery");
    let reset = json!({"os-reset_status": {"status": "available"}});
    kept.cloud.expect(202, ADMIN, &format!("POST /v3/backups/{second}/action"), reset).await;
    assert_eq!(kept.restored(&second).await, [(0, 1), (8, 2)]);
}

#[tokio::test]
async fn a_bucket_over_its_quota_frees_space_despite_stray_objects() {
    let (bucket, kept) = in_bucket().await;
    let volume = kept.volume(&[(0, 1)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    for stray in ["", "0/", "backups/", "backups//", "backups/Icon&#13;", "backups/.DS_Store"] {
        bucket.put(&format!("{volume}/{stray}"));
    }
    let pruned = kept.repository.prune(&volume).await.expect("locked").run(&Task::default()).await.expect("pruned");
    assert!(pruned.is_versioned && !pruned.is_deferred, "{pruned:?}");
    let without_spares =
        || Vec::from_iter(bucket.keys().into_iter().filter(|key| !key.contains("/spare.") && !key.contains("/idle.")));
    let before = without_spares();
    kept.disks.write(&volume, 0, 2);
    let second = kept.backup(json!({"volume_id": volume}), "available").await;

    bucket.exceed_quota();
    let failed = kept.backup(json!({"volume_id": volume}), "error").await;
    assert_eq!(kept.fail_reason(&failed).await, "the backup repository is full");
    kept.delete(&second).await;
    assert_eq!(without_spares(), before);
    assert_eq!(kept.restored(&first).await, [(0, 1)]);
}

#[tokio::test]
async fn a_bucket_that_denies_deletions_is_refused_with_the_cause_and_can_be_restored_from() {
    const REASON: &str = "the backup repository denies the deletion of objects";
    let (bucket, kept) = in_bucket().await;
    let volume = kept.volume(&[(0, 1)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let before = bucket.keys();

    bucket.deny_deletions();
    let failed = kept.backup(json!({"volume_id": volume}), "error").await;
    assert_eq!(kept.fail_reason(&failed).await, REASON);
    kept.cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
    assert_eq!(kept.fail_reason(&backup).await, REASON);
    let reset = json!({"os-reset_status": {"status": "available"}});
    kept.cloud.expect(202, ADMIN, &format!("POST /v3/backups/{backup}/action"), reset).await;
    assert_eq!(kept.restored(&backup).await, [(0, 1)]);
    assert_eq!(bucket.keys(), before);
}

#[tokio::test]
async fn the_lock_policy_keeps_a_backup_from_its_owner_and_from_administrators_until_it_is_unlocked() {
    let kept = Kept::new();
    let rule = LockRule { mode: LockMode::Governance, seconds: 3600 };
    kept.repository.set_lock_policy(Some(rule)).await.expect("stored");
    let volume = kept.volume(&[(0, 1)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let (path, files) = (format!("/v3/backups/{backup}"), kept.files());
    let refused = kept.cloud.expect(400, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    assert!(refused.to_string().contains("governance lock until"), "{refused}");
    kept.cloud.expect(400, ADMIN, &format!("POST {path}/action"), json!({"os-force_delete": {}})).await;
    assert_eq!((kept.files(), kept.restored(&backup).await), (files, vec![(0, 1)]));

    let record = kept.repository.record(&volume, &backup).await.expect("readable");
    kept.repository.unlock_backup(&record, &Task::default()).await.expect("it is a governance lock");
    kept.delete(&backup).await;
    assert_eq!(kept.files(), 1, "the policy");
}
