mod described;
mod repositories;

use crate::deaths::{HASTE, Mortal, PLACE, until_idle};
use crate::messages::only_message;
use crate::support::disks::MemoryDisks;
use crate::support::resources::snapshot;
use crate::support::s3::{Bucket, KEY};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER, TestCluster};
use ashlar_http_client::proxy::Proxies;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_volume_api::core::task::Pace;
use ashlar_volume_api::service::{Checked, Parts, Repository, RepositoryError, S3Options, Service, Wrong};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Of a piece, in MiB.
const PIECE: usize = 4;

struct Kept {
    cloud: Cloud,
    disks: Arc<MemoryDisks>,
    repository: Repository,
    folder: TempDir,
}

impl Kept {
    fn new() -> Kept {
        let folder = tempfile::tempdir().expect("a folder");
        Kept::at(Repository::folder(folder.path()).expect("it is there"), folder)
    }

    fn at(repository: Repository, folder: TempDir) -> Kept {
        let cluster = TestCluster::new();
        cluster.add_pool("other");
        let cluster = Arc::new(cluster);
        let disks = Arc::new(MemoryDisks::new(cluster.clone()));
        let cloud = Cloud::with_backups(cluster, disks.clone(), repository.clone());
        Kept { cloud, disks, repository, folder }
    }

    /// Of 1 GiB, with these MiBs written.
    async fn volume(&self, content: &[(u64, u8)]) -> String {
        let id = self.cloud.add("volume", json!({"size": 1})).await;
        content.iter().for_each(|(at, byte)| self.disks.write(&id, *at, *byte));
        id
    }

    /// The id of a backup that has become `status`.
    async fn backup(&self, body: Value, status: &str) -> String {
        self.cloud.add_until(status, "backup", body).await
    }

    async fn incremental(&self, volume: &str) -> String {
        self.backup(json!({"volume_id": volume, "incremental": true}), "available").await
    }

    /// What a new volume gets of a backup.
    async fn restored(&self, backup: &str) -> Vec<(u64, u8)> {
        let path = format!("POST /v3/backups/{backup}/restore");
        let restored = self.cloud.expect(202, ADMIN, &path, json!({"restore": {}})).await;
        let new = restored["restore"]["volume_id"].as_str().expect("an id").to_owned();
        self.cloud.until("available", "volumes", &new).await;
        self.cloud.until("available", "backups", backup).await;
        self.disks.content(&new)
    }

    async fn delete(&self, backup: &str) {
        self.cloud.expect(202, ADMIN, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
        self.cloud.until_gone("backups", backup).await;
    }

    /// Takes all buffers of the repository, so that no backup reads anything until the result is dropped.
    async fn stall(&self) -> Vec<tokio::sync::SemaphorePermit<'_>> {
        let mut room = Vec::new();
        while let Ok(one) = tokio::time::timeout(Duration::from_millis(10), self.repository.room()).await {
            room.push(one);
        }
        room
    }

    /// Without the repository's identity.
    fn files(&self) -> usize {
        fn count(path: &Path) -> usize {
            let entries = std::fs::read_dir(path).expect("a folder").map(|entry| entry.expect("an entry").path());
            let is_identity = |path: &Path| path.file_stem().is_some_and(|stem| stem == "repository");
            entries.map(|path| if path.is_dir() { count(&path) } else { usize::from(!is_identity(&path)) }).sum()
        }
        count(self.folder.path())
    }

    /// What lies in a folder of a volume, the largest last.
    fn shelf(&self, volume: &str, shelf: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.folder.path().join(volume).join(shelf)).expect("a folder");
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
        files.sort_by_key(|path| path.metadata().expect("a file").len());
        files
    }

    fn snapshots(&self) -> usize {
        self.cloud.cluster.snapshots().len()
    }

    /// Of all backups of a volume: how much is right, and what isn't.
    async fn verify(&self, volume: &str) -> (u64, Vec<Wrong>) {
        let mut backups = Vec::new();
        for id in self.repository.backups(volume).await.expect("a list") {
            backups.push(self.repository.record(volume, &id).await.expect("a record"));
        }
        let (mut right, mut wrong) = (0, Vec::new());
        let tell = |checked| match checked {
            Checked::Right(bytes) => right += bytes,
            Checked::Wrong(one) => wrong.push(one),
        };
        self.repository.verify(volume, &backups, tell).await;
        (right, wrong)
    }
}

#[tokio::test]
async fn a_volume_comes_back_as_it_was_backed_up() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1), (5, 2), (1023, 3)]).await;
    let backup = kept.backup(json!({"volume_id": volume, "name": "monday"}), "available").await;
    kept.cloud.until("available", "volumes", &volume).await;
    assert_eq!(kept.snapshots(), 0);
    kept.disks.write(&volume, 5, 9);
    kept.disks.write(&volume, 70, 9);

    let path = format!("POST /v3/backups/{backup}/restore");
    let into_new = kept.cloud.expect(202, MEMBER, &path, json!({"restore": {}})).await;
    let new = into_new["restore"]["volume_id"].as_str().expect("an id").to_owned();
    kept.cloud.until("available", "volumes", &new).await;
    kept.cloud.until("available", "backups", &backup).await;
    kept.cloud.expect(202, MEMBER, &path, json!({"restore": {"volume_id": volume}})).await;
    kept.cloud.until("available", "volumes", &volume).await;
    for restored in [new, volume] {
        assert_eq!(kept.disks.content(&restored), [(0, 1), (5, 2), (1023, 3)]);
    }
    kept.cloud.expect(404, STRANGER, &path, json!({"restore": {}})).await;
}

#[tokio::test]
async fn a_volume_can_be_made_from_a_backup_with_a_size_and_a_name_of_its_own() {
    let kept = Kept::new();
    let volume = kept.volume(&[(5, 2)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let body = json!({"volume": {"size": 2, "name": "n", "backup_id": backup, "source_volid": null}});
    let made = kept.cloud.expect(202, MEMBER, "POST /v3/volumes", body).await["volume"].clone();
    assert_eq!((&made["status"], &made["size"], &made["name"]), (&json!("creating"), &json!(2), &json!("n")));
    let id = made["id"].as_str().expect("an id");
    kept.cloud.until("available", "volumes", id).await;
    assert_eq!(kept.disks.content(id), [(5, 2)]);
}

#[tokio::test]
async fn what_backups_have_in_common_is_kept_until_the_last_of_them_goes() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1), (100, 2)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    let files = kept.files();
    kept.disks.write(&volume, 100, 3);
    let second = kept.incremental(&volume).await;
    assert_eq!(kept.files(), files + 4, "a piece, its page, the manifest and the record");

    let refused = kept.cloud.expect(400, MEMBER, &format!("DELETE /v3/backups/{first}"), Value::Null).await;
    assert!(refused["badRequest"]["message"].as_str().expect("text").contains("Incremental backups exist"));
    for (backup, left) in [(second, files), (first, 0)] {
        kept.delete(&backup).await;
        assert_eq!(kept.files(), left);
    }
}

#[tokio::test]
async fn a_damaged_backup_is_not_restored_as_if_it_were_whole() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    std::fs::write(kept.shelf(&volume, "0").last().expect("a piece"), vec![7; PIECE << 20]).expect("writable");
    kept.disks.write(&volume, 100, 2);
    let path = format!("POST /v3/backups/{backup}/restore");
    kept.cloud.expect(202, MEMBER, &path, json!({"restore": {"volume_id": volume}})).await;
    kept.cloud.until("error_restoring", "volumes", &volume).await;
    let text = only_message(&kept.cloud, &backup, "VOLUME_VOLUME_BACKUP_015_026").await;
    assert!(text.contains("damaged"), "{text}");
    assert_eq!(kept.disks.content(&volume), [(0, 1), (100, 2)], "the backup is verified before anything is written");
}

#[tokio::test]
async fn a_failed_backup_and_a_failed_deletion_leave_messages() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let whole = kept.backup(json!({"volume_id": volume}), "available").await;
    // Nothing can be read or written below a regular file.
    let directory = kept.folder.path().join(&volume);
    std::fs::remove_dir_all(&directory).expect("a directory");
    std::fs::write(&directory, "").expect("writable");

    let failed = kept.backup(json!({"volume_id": volume}), "error").await;
    let text = only_message(&kept.cloud, &failed, "VOLUME_VOLUME_BACKUP_013_020").await;
    let shown = kept.cloud.until("error", "backups", &failed).await;
    assert!(text.contains(shown["fail_reason"].as_str().expect("a reason")), "{text}");

    kept.cloud.expect(202, MEMBER, &format!("DELETE /v3/backups/{whole}"), Value::Null).await;
    kept.cloud.until("error", "backups", &whole).await;
    only_message(&kept.cloud, &whole, "VOLUME_VOLUME_BACKUP_014_025").await;
    let list = kept.cloud.expect(200, MEMBER, "GET /v3/messages?resource_type=volume_backup", Value::Null).await;
    assert_eq!(list["messages"].as_array().map(Vec::len), Some(2));
}

#[tokio::test]
async fn a_record_finds_the_backup_again_when_it_is_forgotten() {
    let kept = Kept::new();
    let volume = kept.volume(&[(3, 4)]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let path = format!("/v3/backups/{backup}");
    let record = kept.cloud.expect(200, ADMIN, &format!("GET {path}/export_record"), Value::Null).await;
    kept.cloud.expect(400, ADMIN, "POST /v3/backups/import_record", record.clone()).await;

    let elsewhere = Kept::new();
    let status = std::process::Command::new("cp")
        .arg("-r")
        .args([kept.folder.path().join(&volume), elsewhere.folder.path().to_owned()])
        .status();
    assert!(status.expect("cp runs").success());
    elsewhere.cloud.expect(201, ADMIN, "POST /v3/backups/import_record", record).await;
    assert_eq!(elsewhere.restored(&backup).await, [(3, 4)]);
}

#[tokio::test]
async fn a_record_with_another_id_is_another_backup_of_the_same_data() {
    let kept = Kept::new();
    let volume = kept.volume(&[(3, 4)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    let mut record =
        kept.cloud.expect(200, ADMIN, &format!("GET /v3/backups/{first}/export_record"), Value::Null).await;
    let text = record["backup-record"]["backup_url"].as_str().expect("text").to_owned();
    let mut fields: Value = serde_json::from_slice(&STANDARD.decode(text).expect("Base64")).expect("JSON");
    let second = "11111111-0000-4000-8000-000000000000";
    fields["id"] = json!(second);
    record["backup-record"]["backup_url"] = json!(STANDARD.encode(fields.to_string()));
    let taken = kept.cloud.expect(201, ADMIN, "POST /v3/backups/import_record", record).await;
    assert_eq!(taken["backup"]["id"], second);

    kept.delete(&first).await;
    assert_eq!(kept.restored(second).await, [(3, 4)]);
}

#[tokio::test]
async fn an_incremental_backup_is_made_after_one_of_the_same_project() {
    let kept = Kept::new();
    let volume = kept.volume(&[]).await;
    let administrators =
        kept.cloud.expect(202, ADMIN, "POST /v3/backups", json!({"backup": {"volume_id": volume}})).await;
    let id = administrators["backup"]["id"].as_str().expect("an id");
    kept.cloud.until("available", "backups", id).await;
    let body = json!({"backup": {"volume_id": volume, "incremental": true}});
    kept.cloud.expect(400, MEMBER, "POST /v3/backups", body.clone()).await;
    kept.cloud.expect(404, MEMBER, &format!("GET /v3/backups/{id}"), Value::Null).await;
    kept.cloud.expect(202, ADMIN, "POST /v3/backups", body).await;
    let shown = kept.cloud.expect(200, ADMIN, &format!("GET /v3/backups/{id}"), Value::Null).await;
    assert_eq!(shown["backup"]["has_dependent_backups"], true);
}

#[tokio::test]
async fn an_incremental_backup_reads_what_has_changed() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1), (100, 2), (1023, 3)]).await;
    kept.backup(json!({"volume_id": volume}), "available").await;
    assert_eq!((kept.disks.reads(), kept.snapshots()), (3 * PIECE, 0));
    kept.incremental(&volume).await;
    assert_eq!(
        (kept.disks.reads(), kept.snapshots()),
        (3 * PIECE, 1),
        "from now on there is something to compare with"
    );
    [(101, 4), (1023, 0)].into_iter().for_each(|(at, byte)| kept.disks.write(&volume, at, byte));
    let third = kept.incremental(&volume).await;
    assert_eq!((kept.disks.reads(), kept.snapshots()), (2 * PIECE, 1));
    let fourth = kept.incremental(&volume).await;
    assert_eq!(kept.disks.reads(), 0);
    for backup in [third, fourth] {
        assert_eq!(kept.restored(&backup).await, [(0, 1), (100, 2), (101, 4)]);
    }
    assert!(kept.verify(&volume).await.1.is_empty());

    let listed = format!("GET /v3/manageable_snapshots?host={}", host(&kept.cloud, &volume).await.replace('#', "%23"));
    let listed = kept.cloud.expect(200, ADMIN, &listed, Value::Null).await;
    assert_eq!(listed["manageable-snapshots"][0]["safe_to_manage"], false, "{listed}");
    kept.cloud.expect(202, MEMBER, &format!("DELETE /v3/volumes/{volume}"), Value::Null).await;
    assert_eq!(kept.snapshots(), 0);
}

async fn host(cloud: &Cloud, volume: &str) -> String {
    let shown = cloud.expect(200, ADMIN, &format!("GET /v3/volumes/{volume}"), Value::Null).await;
    shown["volume"]["os-vol-host-attr:host"].as_str().expect("a host").to_owned()
}

#[tokio::test]
async fn backups_of_snapshots_are_compared_with_each_other() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1), (100, 2)]).await;
    let mut backups = Vec::new();
    for (name, is_incremental) in [("first", false), ("second", true)] {
        let snapshot = snapshot(&kept.cloud, &volume, name).await;
        let body = json!({"volume_id": volume, "snapshot_id": snapshot, "incremental": is_incremental});
        backups.push(kept.backup(body, "available").await);
        kept.disks.write(&volume, 200, 3);
    }
    assert_eq!(kept.disks.reads(), 3 * PIECE, "two, and then the one that was written between");
    assert_eq!(kept.restored(&backups[1]).await, [(0, 1), (100, 2), (200, 3)]);
    assert_eq!(kept.snapshots(), 2, "they are the user's");
}

/// A volume whose backups have something that the next one can be compared with: (0, 1) is older than the snapshot `s`, which is a user's, and (100, 2) newer.
async fn comparable(kept: &Kept) -> (String, String) {
    let volume = kept.volume(&[(0, 1)]).await;
    let snapshot = snapshot(&kept.cloud, &volume, "s").await;
    kept.disks.write(&volume, 100, 2);
    kept.backup(json!({"volume_id": volume}), "available").await;
    kept.incremental(&volume).await;
    kept.disks.reads();
    (volume, snapshot)
}

#[tokio::test]
async fn a_backup_after_a_revert_holds_the_older_data() {
    let kept = Kept::new();
    let (volume, snapshot) = comparable(&kept).await;
    let revert = json!({"revert": {"snapshot_id": snapshot}});
    kept.cloud.expect(202, MEMBER, &format!("POST /v3/volumes/{volume}/action"), revert).await;
    let backup = kept.incremental(&volume).await;
    assert_eq!(kept.disks.reads(), PIECE);
    assert_eq!(kept.restored(&backup).await, [(0, 1)]);
}

#[tokio::test]
async fn all_is_read_where_there_is_nothing_to_compare_with() {
    let kept = Kept::new();
    let (volume, _) = comparable(&kept).await;
    let name: ashlar_types::Name = format!("volume-{volume}").parse().expect("a name");
    let own = kept.cloud.cluster.snapshots().into_iter().find(|name| name.starts_with("backup-")).expect("kept");
    let delete = ControlRequest::SnapshotDelete { volume: name, name: own.parse().expect("a name") };
    kept.cloud.cluster.ask(delete).expect("nobody has it");
    let backup = kept.incremental(&volume).await;
    assert_eq!(kept.disks.reads(), 2 * PIECE);
    assert_eq!(kept.restored(&backup).await, [(0, 1), (100, 2)]);
}

#[tokio::test]
async fn a_backup_of_a_larger_volume_has_all_of_it() {
    let kept = Kept::new();
    let (volume, _) = comparable(&kept).await;
    let path = format!("POST /v3/volumes/{volume}/action");
    kept.cloud.expect(202, MEMBER, &path, json!({"os-extend": {"new_size": 2}})).await;
    kept.cloud.until("available", "volumes", &volume).await;
    kept.disks.write(&volume, 2047, 3);
    let backup = kept.incremental(&volume).await;
    assert_eq!(kept.disks.reads(), PIECE);
    assert_eq!(kept.restored(&backup).await, [(0, 1), (100, 2), (2047, 3)]);
}

#[tokio::test]
async fn a_volume_that_has_moved_is_backed_up_as_before() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    kept.backup(json!({"volume_id": volume}), "available").await;
    kept.incremental(&volume).await;
    // The disks of this test know of clones, and nothing of jobs.
    kept.cloud.cluster.works(false);
    let pool = if host(&kept.cloud, &volume).await.starts_with("ashlar@other") { "default" } else { "other" };
    let there = format!("ashlar@{pool}#{pool}");
    let migrate = json!({"os-migrate_volume": {"host": there}});
    kept.cloud.expect(202, ADMIN, &format!("POST /v3/volumes/{volume}/action"), migrate).await;
    crate::migrations::until_field(&kept.cloud, "os-vol-host-attr:host", &there, &volume).await;
    assert_eq!(kept.snapshots(), 0);
    let backup = kept.incremental(&volume).await;
    assert_eq!(kept.restored(&backup).await, [(0, 1)]);
    assert_eq!(kept.snapshots(), 1);
}

#[tokio::test]
async fn a_volume_leaves_the_api_without_snapshots_of_backups() {
    let kept = Kept::new();
    let volume = kept.volume(&[]).await;
    kept.backup(json!({"volume_id": volume}), "available").await;
    kept.incremental(&volume).await;
    assert_eq!(kept.snapshots(), 1);
    let path = format!("POST /v3/volumes/{volume}/action");
    kept.cloud.expect(202, ADMIN, &path, json!({"os-unmanage": {}})).await;
    assert_eq!((kept.snapshots(), kept.cloud.cluster.sizes().len()), (0, 1));
}

#[tokio::test]
async fn what_is_missing_or_damaged_is_found_without_restoring() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1), (100, 2)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    let of_first = kept.shelf(&volume, "0");
    kept.disks.write(&volume, 100, 3);
    let second = kept.incremental(&volume).await;
    let (right, wrong) = kept.verify(&volume).await;
    assert_eq!((right, wrong.len()), ((4 * PIECE as u64) << 20, 0), "two pieces each");

    let is_old = |path: &&PathBuf| of_first.contains(path);
    let pieces = kept.shelf(&volume, "0").split_off(2);
    let old: Vec<&PathBuf> = pieces.iter().filter(is_old).collect();
    assert_eq!((pieces.len(), old.len()), (3, 2));
    std::fs::remove_file(pieces.iter().find(|path| !is_old(path)).expect("of the second")).expect("there");
    for path in old {
        let mut content = std::fs::read(path).expect("there");
        content[7] ^= 1;
        std::fs::write(path, content).expect("writable");
    }
    let (right, mut wrong) = kept.verify(&volume).await;
    assert_eq!((right, wrong.len()), (0, 3));
    wrong.sort_by_key(|wrong| (wrong.offset, wrong.backups.clone()));
    let mut both = vec![first.clone(), second.clone()];
    both.sort();
    assert_eq!((&wrong[0].backups, wrong[0].offset), (&both, Some(0)));
    for wrong in &wrong[1..] {
        assert_eq!(wrong.offset, Some(100 << 20));
        match &wrong.reason {
            RepositoryError::Damaged { .. } => assert_eq!(wrong.backups, [first.as_str()]),
            RepositoryError::Missing { .. } => assert_eq!(wrong.backups, [second.as_str()]),
            other => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn damaged_backups_can_be_deleted_and_take_nothing_from_others() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    let manifest = kept.shelf(&volume, "manifests").remove(0);
    kept.disks.write(&volume, 100, 2);
    let second = kept.incremental(&volume).await;
    kept.disks.write(&volume, 200, 3);
    let third = kept.incremental(&volume).await;
    std::fs::write(&manifest, "nonsense").expect("writable");
    // As somebody leaves it who dies while he writes.
    std::fs::write(kept.folder.path().join(&volume).join("0/unfinished#1"), "x").expect("writable");
    kept.delete(&third).await;
    assert_eq!(kept.restored(&second).await, [(0, 1), (100, 2)]);
    kept.delete(&second).await;
    kept.delete(&first).await;
    assert_eq!(kept.files(), 0);
}

#[tokio::test]
async fn a_bucket_keeps_backups_as_a_folder_does() {
    let (bucket, endpoint) = Bucket::serve().await;
    let folder = tempfile::tempdir().expect("a folder");
    let credentials = folder.path().join("credentials");
    let options = S3Options {
        url: "s3://bucket/some/place".to_owned(),
        endpoint: Some(endpoint),
        region: None,
        credentials_file: Some(credentials.clone()),
    };
    let repository = |key: &str| {
        std::fs::write(&credentials, format!("aws_access_key_id={key}\naws_secret_access_key=s\n")).expect("ours");
        Repository::s3_through(&options, Proxies::default()).expect("right")
    };
    assert!(repository("stranger").volumes().await.is_err());
    let kept = Kept::at(repository(KEY), folder);
    let volume = kept.volume(&[(0, 1), (1023, 3)]).await;
    let first = kept.backup(json!({"volume_id": volume}), "available").await;
    kept.disks.write(&volume, 0, 2);
    let second = kept.incremental(&volume).await;
    assert!(bucket.keys().iter().all(|key| key.starts_with("some/place/")), "{:?}", bucket.keys());
    assert_eq!(kept.repository.volumes().await.expect("a list"), std::slice::from_ref(&volume));
    assert!(kept.verify(&volume).await.1.is_empty());
    kept.delete(&second).await;
    assert_eq!(kept.restored(&first).await, [(0, 1), (1023, 3)]);
    kept.delete(&first).await;
    assert!(matches!(&bucket.keys()[..], [only] if only.starts_with("some/place/repository.")), "{:?}", bucket.keys());
}

#[tokio::test]
async fn who_makes_no_backups_is_told_to_administrators() {
    let kept = Kept::new();
    let volume = kept.volume(&[]).await;
    let listed = kept.cloud.expect(200, ADMIN, "GET /v3/os-services?binary=cinder-backup", Value::Null).await;
    assert_eq!((&listed["services"][0]["host"], &listed["services"][0]["state"]), (&json!("ashlar"), &json!("up")));
    let (service, body) =
        (json!({"host": "ashlar", "binary": "cinder-backup"}), json!({"backup": {"volume_id": volume}}));
    kept.cloud.expect(200, ADMIN, "PUT /v3/os-services/disable", service.clone()).await;
    kept.cloud.expect(503, MEMBER, "POST /v3/backups", body.clone()).await;
    kept.cloud.expect(200, ADMIN, "PUT /v3/os-services/enable", service).await;
    kept.cloud.expect(202, MEMBER, "POST /v3/backups", body).await;
}

/// An instance dies at each of the requests that it sends to the cluster while it makes a backup, restores it and deletes another one; the next one at its
/// place goes on.
#[test]
fn backups_are_finished_by_another_instance() {
    for last_arrives in [false, true] {
        for dies_at in 0.. {
            assert!(dies_at < 300, "it comes to no end");
            let (kept, volume, has_died) = in_own_runtime(work_until_death(dies_at, last_arrives));
            in_own_runtime(take_over(&kept, &volume, &format!("request {dies_at}, arrives: {last_arrives}")));
            if !has_died {
                break;
            }
        }
    }
}

/// Dropping the runtime ends its tasks and waits for their file I/O, so a dead instance cannot write to the repository.
fn in_own_runtime<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(work)
}

fn parts(kept: &Kept, pace: Pace) -> Parts {
    Parts {
        pace,
        disks: Some(kept.disks.clone()),
        repository: Some(kept.repository.clone()),
        place: Some(PLACE.to_owned()),
        ..Parts::default()
    }
}

/// Also returns the volume, and whether the instance died before all was done.
async fn work_until_death(dies_at: usize, last_arrives: bool) -> (Kept, String, bool) {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let old = kept.backup(json!({"volume_id": volume}), "available").await;
    kept.disks.write(&volume, 100, 2);
    // One that looks often asks often, and so dies at more requests.
    let way = Mortal::new(&kept.cloud.cluster, dies_at, last_arrives);
    let mortal = Cloud::of(Service::with(way.clone(), parts(&kept, Pace::default())), kept.cloud.cluster.clone());
    let watcher = Service::new(kept.cloud.cluster.clone());
    let all_done = async {
        let backup = json!({"backup": {"volume_id": volume}});
        let made = mortal.expect(202, MEMBER, "POST /v3/backups", backup).await;
        let new = made["backup"]["id"].as_str().expect("an id");
        mortal.expect(202, MEMBER, &format!("DELETE /v3/backups/{old}"), Value::Null).await;
        until_idle(&watcher).await;
        mortal.expect(202, MEMBER, &format!("POST /v3/backups/{new}/restore"), json!({"restore": {}})).await;
        until_idle(&watcher).await;
    };
    let has_died = tokio::select! {
        () = way.died() => true,
        () = all_done => false,
    };
    (kept, volume, has_died)
}

async fn take_over(kept: &Kept, volume: &str, context: &str) {
    let next = Service::with(kept.cloud.cluster.clone(), parts(kept, HASTE));
    let successor = Cloud::of(next.clone(), kept.cloud.cluster.clone());
    let idle = tokio::time::timeout(Duration::from_secs(30), until_idle(&next)).await;
    idle.unwrap_or_else(|_| panic!("a task is left: {context}"));

    let list = async |kind: &str| {
        let list = successor.expect(200, ADMIN, &format!("GET /v3/{kind}/detail?all_tenants=1"), Value::Null).await;
        let list = list[kind].as_array().expect("a list").clone();
        assert!(list.iter().all(|one| one["status"] == "available"), "{context}: {list:?}");
        list.iter().map(|one| one["id"].as_str().expect("an id").to_owned()).collect::<Vec<_>>()
    };
    for restored in list("volumes").await.iter().filter(|id| **id != volume) {
        assert_eq!(kept.disks.content(restored), [(0, 1), (100, 2)], "{context}");
    }
    assert_eq!(kept.snapshots(), 0, "{context}");
    assert!(kept.verify(volume).await.1.is_empty(), "{context}");
    for backup in list("backups").await {
        successor.expect(202, ADMIN, &format!("DELETE /v3/backups/{backup}"), Value::Null).await;
        successor.until_gone("backups", &backup).await;
    }
    assert_eq!(kept.files(), 0, "{context}");
}

#[tokio::test]
async fn an_incremental_backup_reads_all_data_after_a_metadata_restore() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    kept.backup(json!({"volume_id": volume}), "available").await;
    let reads_data = async || {
        kept.disks.reads();
        kept.incremental(&volume).await;
        kept.disks.reads() > 0
    };
    assert_eq!([reads_data().await, reads_data().await], [true, false]);
    let Ok(ControlReply::Snapshots(all)) = kept.cloud.cluster.ask(ControlRequest::SnapshotList { volume: None }) else {
        panic!("no list of snapshots")
    };
    kept.cloud.cluster.ask(ashlar_backup::BaseCutoff::new(&all, 0).store()).expect("stored");
    assert_eq!([reads_data().await, reads_data().await], [true, false]);
}

#[tokio::test]
async fn a_volume_that_servers_let_go_of_while_it_is_backed_up_is_available() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let server = "7f7b0e5a-4b1c-4c39-a3ac-000000000001";
    let body = json!({"attachment": {"volume_uuid": volume, "instance_uuid": server, "connector": {"host": "h"}}});
    let made = kept.cloud.expect(200, MEMBER, "POST /v3/attachments", body).await;
    let path = format!("/v3/attachments/{}", made["attachment"]["id"].as_str().expect("an id"));
    kept.cloud.expect(204, MEMBER, &format!("POST {path}/action"), json!({"os-complete": {}})).await;

    let room = kept.stall().await;
    let backup = json!({"backup": {"volume_id": volume, "force": true}});
    kept.cloud.expect(202, MEMBER, "POST /v3/backups", backup).await;
    kept.cloud.expect_of_service(200, MEMBER, &format!("DELETE {path}"), Value::Null).await;
    kept.cloud.until("backing-up", "volumes", &volume).await;
    drop(room);
    kept.cloud.until("available", "volumes", &volume).await;
}

#[tokio::test]
async fn a_record_of_a_backup_that_no_cluster_can_have_made_is_refused() {
    let kept = Kept::new();
    let volume = kept.volume(&[]).await;
    let backup = kept.backup(json!({"volume_id": volume}), "available").await;
    let path = format!("GET /v3/backups/{backup}/export_record");
    let mut record = kept.cloud.expect(200, ADMIN, &path, Value::Null).await;
    let text = record["backup-record"]["backup_url"].as_str().expect("text").to_owned();
    let mut fields: Value = serde_json::from_slice(&STANDARD.decode(text).expect("Base64")).expect("JSON");
    fields["id"] = json!("11111111-0000-4000-8000-000000000000");
    fields["size"] = json!(u64::MAX);
    record["backup-record"]["backup_url"] = json!(STANDARD.encode(fields.to_string()));
    let unlimited = json!({"quota_set": {"backup_gigabytes": -1}});
    let project = kept.cloud.expect(200, ADMIN, &format!("GET /v3/backups/{backup}"), Value::Null).await;
    let project = project["backup"]["os-backup-project-attr:project_id"].as_str().expect("an id").to_owned();
    kept.cloud.expect(200, ADMIN, &format!("PUT /v3/os-quota-sets/{project}"), unlimited).await;
    let refused = kept.cloud.expect(400, ADMIN, "POST /v3/backups/import_record", record).await;
    assert!(
        refused["badRequest"]["message"].as_str().expect("text").contains("is not a valid volume size"),
        "{refused}"
    );
}

#[tokio::test]
async fn backups_are_sorted_by_name_as_cinderclient_asks_for_it() {
    let kept = Kept::new();
    for name in ["b", "a", "c"] {
        let volume = kept.volume(&[]).await;
        let body = json!({"backup": {"volume_id": volume, "name": name}});
        kept.cloud.expect(202, MEMBER, "POST /v3/backups", body).await;
    }
    let list = kept.cloud.expect(200, MEMBER, "GET /v3/backups?sort=display_name:asc", Value::Null).await;
    let names: Vec<&Value> = list["backups"].as_array().expect("a list").iter().map(|row| &row["name"]).collect();
    assert_eq!(json!(names), json!(["a", "b", "c"]));
}

#[tokio::test]
async fn a_backup_of_a_snapshot_holds_the_snapshot_and_not_the_volume() {
    let kept = Kept::new();
    let volume = kept.volume(&[(0, 1)]).await;
    let snapshot = snapshot(&kept.cloud, &volume, "s").await;
    let act = format!("POST /v3/volumes/{volume}/action");
    kept.cloud.expect(202, MEMBER, &act, json!({"os-reserve": {}})).await;
    let room = kept.stall().await;
    let backup = kept.backup(json!({"volume_id": volume, "snapshot_id": snapshot}), "creating").await;
    kept.cloud.until("backing-up", "snapshots", &snapshot).await;
    kept.cloud.expect(400, MEMBER, &format!("DELETE /v3/snapshots/{snapshot}"), Value::Null).await;

    kept.cloud.until("attaching", "volumes", &volume).await;
    kept.cloud.expect(202, MEMBER, &act, json!({"os-attach": {"host_name": "h", "mountpoint": "/dev/vdb"}})).await;
    kept.cloud.expect(202, MEMBER, &act, json!({"os-begin_detaching": {}})).await;
    kept.cloud.expect(202, MEMBER, &act, json!({"os-detach": {}})).await;
    kept.cloud.expect(400, MEMBER, &format!("DELETE /v3/volumes/{volume}?cascade=true"), Value::Null).await;
    kept.cloud.expect(202, MEMBER, "POST /v3/volumes", json!({"volume": {"snapshot_id": snapshot}})).await;
    // The end of this backup must not release the volume from another one.
    kept.cloud.expect(202, ADMIN, &act, json!({"os-reset_status": {"status": "backing-up"}})).await;
    drop(room);
    kept.cloud.until("available", "backups", &backup).await;
    kept.cloud.until("available", "snapshots", &snapshot).await;
    kept.cloud.until("backing-up", "volumes", &volume).await;
    assert_eq!(kept.restored(&backup).await, [(0, 1)]);
}

#[tokio::test]
async fn an_empty_update_and_a_status_in_capitals_are_accepted() {
    let kept = Kept::new();
    let backup = kept.backup(json!({"volume_id": kept.volume(&[]).await, "name": "b"}), "available").await;
    for nothing in [json!({}), Value::Null] {
        let updated =
            kept.cloud.expect(200, MEMBER, &format!("PUT /v3/backups/{backup}"), json!({"backup": nothing})).await;
        assert_eq!(updated["backup"]["name"], "b");
    }
    let reset = json!({"os-reset_status": {"status": "ERROR"}});
    kept.cloud.expect(202, ADMIN, &format!("POST /v3/backups/{backup}/action"), reset).await;
    kept.cloud.until("error", "backups", &backup).await;
}
