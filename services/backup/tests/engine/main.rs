//! The engine on disks in memory and a repository in a directory.

mod encryption;
mod locks;
mod slices;

use ashlar_backup::manifest::{Hash, PIECE_BYTES};
use ashlar_backup::{
    BackupId, Freed, Phase, Plan, Removal, Repository, RepositoryError, Target, Task, TransferError, Upload, Uploaded,
    Writer, download,
};
use ashlar_client::Disk;
use ashlar_memory_disk::{Completing, MemoryDevice};
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::records::{Record, RecordKey, RecordsDelta};
use ashlar_wire_control::{MetadataService, ReplyFuture};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;
use tempfile::TempDir;

const VOLUME: &str = "00000000000000000000000000000001-1";
/// The manifest, the page and the object's index of a backup of one sector.
const SECTOR_BACKUP_BYTES_MIN: u64 = 48 + 71 + 47;

struct Store {
    repository: Repository,
    directory: TempDir,
}

fn id(name: &str) -> String {
    BackupId::derived(name).to_string()
}

fn record(name: &str, root: Hash, version: u32) -> String {
    // Comparisons use the newest backup.
    static CLOCK: AtomicU64 = AtomicU64::new(1 << 31);
    let mut record: Value = serde_json::from_str(include_str!("../record-3.json")).unwrap();
    (record["id"], record["root"]) = (json!(id(name)), json!(root));
    record["version"] = json!(version);
    record["data_at"] = json!(CLOCK.fetch_add(1, Ordering::Relaxed));
    record.to_string()
}

fn disk(size: u64) -> Disk {
    Disk::over(MemoryDevice::new(size, false, Completing::AtOnce))
}

async fn sector(byte: u8) -> Disk {
    let disk = disk(512);
    disk.write(0, vec![byte; 512].into()).await.unwrap();
    disk
}

impl Store {
    fn new() -> Store {
        let directory = tempfile::tempdir().unwrap();
        Store { repository: Repository::folder(directory.path()).unwrap(), directory }
    }

    async fn upload(&self, name: &str, disk: &Disk, rewrites: bool) -> (Writer, Uploaded) {
        let (mut writer, task) = (self.repository.writer(VOLUME, &id(name)).await.unwrap(), Task::default());
        writer.ready(&task).await.unwrap();
        let plan = match rewrites {
            true => Plan::rewriting(disk.size()),
            false => Plan::comparing(&writer, disk.size()).await.unwrap(),
        };
        let upload = Upload::start(&writer, disk, plan, &task).await.unwrap();
        let uploaded = upload.finish().await.unwrap();
        (writer, uploaded)
    }

    async fn back_up(&self, name: &str, disk: &Disk) {
        commit(name, self.upload(name, disk, false).await).await.unwrap();
    }

    /// Stores a backup of one page in the format of whole pieces. The repository must not be encrypted.
    fn put_whole(&self, name: &str, data: &[u8]) {
        let put = |shelf: &str, file: String, content: &[u8]| {
            fs::create_dir_all(self.path(shelf))
                .and_then(|()| fs::write(self.path(shelf).join(file), content))
                .unwrap();
        };
        let put_hashed = |shelf: &str, content: &[u8]| {
            put(shelf, Hash::of(content).to_string(), content);
            *blake3::hash(content).as_bytes()
        };
        let page = Vec::from_iter(data.chunks(PIECE_BYTES).flat_map(|piece| put_hashed("0", piece)));
        let manifest = [&b"ASHLBKP1"[..], &(data.len() as u64).to_le_bytes(), &put_hashed("0", &page)].concat();
        put_hashed("manifests", &manifest);
        let record = record(name, Hash::of(&manifest), 3);
        put("backups", id(name), format!("{}\n{record}\n", Hash::of(record.as_bytes())).as_bytes());
    }

    async fn restore(&self, name: &str, disk: &Disk) -> Result<u64, TransferError> {
        let manifest = self.repository.manifest(VOLUME, self.repository.record(VOLUME, &id(name)).await?.root).await?;
        let target = Target { disk: disk.clone(), is_empty: false };
        download(&self.repository, VOLUME, &manifest, &target, &Task::default()).await
    }

    async fn assert_holds(&self, name: &str, byte: u8) {
        let disk = disk(512);
        self.restore(name, &disk).await.unwrap();
        assert_eq!(disk.read(0, 512).await.unwrap(), vec![byte; 512]);
    }

    async fn delete(&self, name: &str) -> Freed {
        self.repository.delete_backup(VOLUME, &id(name), &Task::default()).await.unwrap()
    }

    async fn begin_deletion(&self, name: &str) -> Removal {
        self.repository.remove(VOLUME, &id(name), None, &BTreeMap::new()).await.unwrap()
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(VOLUME).join(file)
    }

    fn expire_locks(&self) {
        for entry in fs::read_dir(self.path("")).unwrap() {
            fs::File::open(entry.unwrap().path()).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
    }
}

async fn commit(name: &str, (mut writer, uploaded): (Writer, Uploaded)) -> Result<(), RepositoryError> {
    let result = writer.commit(uploaded.root, &record(name, uploaded.root, 4)).await;
    writer.end(result.is_err()).await;
    result
}

#[tokio::test]
async fn a_restore_writes_only_data_and_clears_everything_else() {
    let (store, piece) = (Store::new(), PIECE_BYTES as u64);
    let (source, target) = (disk(2 * piece + 512), disk(3 * piece));
    let (data, stale) = ([8192, 2 * piece], [0, 8704, piece, 2 * piece + 512]);
    for offset in data {
        source.write(offset, vec![1; 512].into()).await.unwrap();
    }
    for offset in stale {
        target.write(offset, vec![9; 512].into()).await.unwrap();
    }
    store.back_up("a", &source).await;
    assert_eq!(store.restore("a", &target).await.unwrap(), 4096 + 512);
    for offset in data.into_iter().chain(stale) {
        assert_eq!(target.read(offset, 512).await.unwrap(), vec![u8::from(data.contains(&offset)); 512], "{offset}");
    }
}

#[tokio::test]
async fn a_damaged_whole_piece_is_not_restored_and_a_lost_one_is_stored_again() {
    let (store, target) = (Store::new(), sector(9).await);
    store.put_whole("a", &[1; 512]);
    store.assert_holds("a", 1).await;
    let piece = store.path(&format!("0/{}", Hash::of(&[1; 512])));
    fs::write(&piece, [2; 512]).unwrap();
    let result = store.restore("a", &target).await;
    assert!(matches!(result, Err(TransferError::Repository(RepositoryError::Damaged { .. }))), "{result:?}");
    assert_eq!(target.read(0, 512).await.unwrap(), vec![9; 512]);
    fs::remove_file(piece).unwrap();
    store.back_up("b", &sector(1).await).await;
    store.assert_holds("a", 1).await;
}

#[tokio::test]
async fn a_deletion_spares_the_data_that_a_running_backup_reuses() {
    let store = Store::new();
    store.back_up("old", &sector(1).await).await;
    let running = store.upload("new", &sector(1).await, false).await;
    assert_eq!(running.1.stored_bytes, 0);
    assert_eq!(store.delete("old").await, Freed { is_deferred: true, ..Freed::default() });
    commit("new", running).await.unwrap();
    store.assert_holds("new", 1).await;
    store.delete("new").await;
    assert!(!store.path("").exists());
}

#[tokio::test]
async fn a_deletion_spares_the_data_of_a_running_restore() {
    let (store, task) = (Store::new(), Task::default());
    let (repository, target) = (&store.repository, Target { disk: sector(9).await, is_empty: false });
    store.back_up("old", &sector(1).await).await;
    let root = repository.record(VOLUME, &id("old")).await.unwrap().root;
    let restore = async {
        assert_eq!(store.delete("old").await, Freed { is_deferred: true, ..Freed::default() });
        Ok(download(repository, VOLUME, &repository.manifest(VOLUME, root).await?, &target, &task).await?)
    };
    repository.protecting(VOLUME, &task, restore).await.unwrap();
    assert_eq!(target.disk.read(0, 512).await.unwrap(), vec![1; 512]);
    repository.prune(VOLUME).await.unwrap().run(&task).await.unwrap();
    assert!(!store.path("").exists());
}

#[tokio::test]
async fn a_restore_runs_even_if_no_lock_can_be_created() {
    let store = Store::new();
    // Unlike permissions, a file in place of the directory also stops root.
    fs::write(store.directory.path().join(VOLUME), "").unwrap();
    assert!(store.repository.writer(VOLUME, "new").await.is_err());
    assert_eq!(store.repository.protecting(VOLUME, &Task::default(), async { Ok(7) }).await.unwrap(), 7);
}

#[tokio::test]
async fn a_backup_waits_for_a_running_deletion() {
    let (store, task) = (Store::new(), Task::default());
    store.back_up("old", &sector(1).await).await;
    let removal = store.begin_deletion("old").await;
    let (mut writer, mut progress) = (store.repository.writer(VOLUME, "new").await.unwrap(), task.progress());
    tokio::select! {
        _ = writer.ready(&task) => panic!("the deletion is still running"),
        _ = progress.wait_for(|progress| progress.phase == Phase::WaitingForLock) => {}
    }
    assert!(!removal.run(&task).await.unwrap().is_deferred);
    writer.ready(&task).await.unwrap();
}

#[tokio::test]
async fn a_stalled_backup_is_published_only_if_its_data_has_survived() {
    let store = Store::new();
    store.back_up("old", &sector(1).await).await;
    let shared = store.upload("shared", &sector(1).await, false).await;
    let swept = store.upload("swept", &sector(2).await, false).await;
    store.expire_locks();
    assert!(store.delete("none").await.bytes > SECTOR_BACKUP_BYTES_MIN);
    assert!(matches!(commit("swept", swept).await, Err(RepositoryError::LockLost)));
    commit("shared", shared).await.unwrap();
    store.delete("old").await;
    assert_eq!(store.repository.backups(VOLUME).await.unwrap(), [id("shared")]);
    store.assert_holds("shared", 1).await;
}

#[tokio::test]
async fn a_stalled_deletion_stops_at_any_step() {
    for steps in 0..2 {
        let store = Store::new();
        store.back_up("old", &sector(1).await).await;
        let mut removal = store.begin_deletion("old").await;
        for _ in 0..steps {
            assert!(removal.step().await.unwrap());
        }
        store.expire_locks();
        store.back_up("new", &sector(1).await).await;
        assert!(matches!(removal.run(&Task::default()).await, Err(RepositoryError::LockLost)));
        store.assert_holds("new", 1).await;
    }
}

#[tokio::test]
async fn concurrent_backups_and_deletions_of_the_same_data_damage_nothing() {
    let store = Store::new();
    let work = async |worker: u8| {
        for round in 0..12 {
            let (name, byte) = (format!("{worker}/{round}"), 1 + (worker + round) % 2);
            store.back_up(&name, &sector(byte).await).await;
            store.assert_holds(&name, byte).await;
            store.delete(&name).await;
        }
    };
    tokio::join!(work(0), work(1), work(2));
    store.repository.prune(VOLUME).await.unwrap().run(&Task::default()).await.unwrap();
    assert!(!store.path("").exists());
}

#[tokio::test]
async fn a_damaged_record_hides_no_other_and_keeps_its_data_until_it_is_deleted() {
    let store = Store::new();
    store.back_up("good", &sector(1).await).await;
    store.back_up("bad", &sector(2).await).await;
    fs::write(store.path(&format!("backups/{}", id("bad"))), "torn").unwrap();
    let catalog = store.repository.catalog("").await.unwrap();
    assert_eq!(Vec::from_iter(catalog.backups.iter().map(|backup| backup.id.to_string())), [id("good")]);
    assert_eq!(catalog.unreadable[0].id, Some(id("bad")));
    let freed = store.delete("good").await;
    assert_eq!((freed.bytes, freed.is_deferred), (0, true));
    assert!(freed.damage.as_ref().is_some_and(|damage| damage.contains(&id("bad"))), "{freed:?}");
    store.delete("bad").await;
    assert!(!store.path("").exists());
}

#[tokio::test]
async fn a_record_of_a_newer_version_is_not_damaged_and_keeps_its_data_but_blocks_no_backup() {
    let store = Store::new();
    store.back_up("newer", &sector(1).await).await;
    let (path, newer) = (store.path(&format!("backups/{}", id("newer"))), r#"{"version":99}"#);
    let original = fs::read(&path).unwrap();
    fs::write(&path, format!("{}\n{newer}\n", Hash::of(newer.as_bytes()))).unwrap();
    let reason = store.repository.catalog("").await.unwrap().unreadable.remove(0).reason;
    assert!(reason.is_newer() && !reason.is_damage(), "{reason}");
    let error = store.repository.delete_backup(VOLUME, &id("newer"), &Task::default()).await.unwrap_err();
    assert!(error.to_string().contains("newer release") && path.exists(), "{error}");

    store.back_up("own", &sector(2).await).await;
    assert_eq!(store.delete("own").await, Freed { is_deferred: true, ..Freed::default() });
    fs::write(&path, original).unwrap();
    store.assert_holds("newer", 1).await;
}

#[tokio::test]
async fn a_record_that_is_out_of_reach_is_reported_and_keeps_its_data() {
    let record = format!("{VOLUME}/backups/{}", id("a"));
    let records = format!("{VOLUME}/backups");
    // The links are broken, loop, or lead to the wrong kind of file.
    for (path, target) in [
        (record.as_str(), "unmounted"),
        (record.as_str(), id("a").as_str()),
        (record.as_str(), "."),
        (records.as_str(), "unmounted"),
        (records.as_str(), "/dev/null"),
        (VOLUME, "unmounted"),
    ] {
        let (store, case) = (Store::new(), format!("{path} -> {target}"));
        store.back_up("a", &sector(1).await).await;
        let (path, aside) = (store.directory.path().join(path), store.directory.path().join("aside"));
        fs::rename(&path, &aside).and_then(|()| std::os::unix::fs::symlink(target, &path)).unwrap();
        assert_eq!(store.repository.catalog("").await.unwrap().unreadable.len(), 1, "{case}");
        if let Ok(freed) = store.repository.prune_if_room(VOLUME, &Task::default()).await {
            assert_eq!((freed.bytes, freed.damage.is_some()), (0, true), "{case}");
        }
        fs::remove_file(&path).and_then(|()| fs::rename(&aside, &path)).unwrap();
        store.assert_holds("a", 1).await;
    }
}

#[tokio::test]
async fn stray_files_are_no_backups_and_stay() {
    let store = Store::new();
    store.back_up("old", &sector(1).await).await;
    store.back_up("new", &sector(2).await).await;
    let (fork, copy) = (format!("._{}", id("old")), format!("{}.bak", id("old")));
    let names =
        [".DS_Store", "Thumbs.db", "Icon\r", ".nfs0001", "#notes#", "garbage.txt", fork.as_str(), copy.as_str()];
    let mut strays = Vec::new();
    for directory in ["..", "", "0", "backups", "manifests"].map(|directory| store.path(directory)) {
        strays.extend(names.map(|name| directory.join(name)));
        strays.push(directory.join(OsStr::from_bytes(b"latin-\xe4")));
        for name in ["@eaDir", "lost+found"] {
            fs::create_dir(directory.join(name)).unwrap();
        }
        std::os::unix::fs::symlink("loop", directory.join("loop")).unwrap();
    }
    strays.iter().for_each(|path| fs::write(path, "stray").unwrap());

    let catalog = store.repository.catalog("").await.unwrap();
    assert_eq!((catalog.backups.len(), catalog.unreadable.len()), (2, 0));
    let freed = store.delete("old").await;
    assert!(freed.bytes > SECTOR_BACKUP_BYTES_MIN && !freed.is_deferred, "{freed:?}");
    store.assert_holds("new", 2).await;
    assert!(strays.iter().all(|path| path.exists()));
}

/// The records of a cluster.
#[derive(Default)]
struct Records(Mutex<BTreeMap<RecordKey, Vec<u8>>>);

impl MetadataService for Records {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        let mut all = self.0.lock().unwrap();
        let reply = match request {
            ControlRequest::RecordsOf { prefix, .. } => {
                let found = all.iter().filter(|(key, _)| key.as_str().starts_with(&prefix));
                let records = found.map(|(key, value)| Record {
                    key: key.clone(),
                    revision: Revision(1),
                    value: value.clone().into(),
                });
                ControlReply::Records(RecordsDelta { records: records.collect(), ..RecordsDelta::default() })
            }
            ControlRequest::RecordsChange(change) => {
                all.extend(change.put);
                ControlReply::RecordsChanged { revision: Revision(1), reply: None }
            }
            other => panic!("unexpected request {other:?}"),
        };
        Box::pin(std::future::ready(Ok(reply)))
    }
}

async fn assert_refused(repository: &Repository, cluster: &Records, has_backups: bool, reason: &str) {
    let error = repository.claim(cluster, has_backups).await.unwrap_err().to_string();
    assert!(error.contains(reason) && error.contains("`ashlar backup init`"), "{error}");
    assert_eq!(repository.check(cluster).await.unwrap_err().to_string(), error);
}

#[tokio::test]
async fn a_cluster_accepts_an_emptied_or_replaced_repository_only_on_purpose() {
    let (store, cluster, other_cluster) = (Store::new(), Records::default(), Records::default());
    let (repository, root) = (&store.repository, store.directory.path());
    assert!(!repository.exists().await.unwrap() && !repository.check(&cluster).await.unwrap());
    repository.claim(&cluster, false).await.unwrap();
    assert!(repository.exists().await.unwrap() && repository.check(&cluster).await.unwrap());

    fs::remove_dir_all(root).and_then(|()| fs::create_dir(root)).unwrap();
    assert_refused(repository, &cluster, false, "no longer holds").await;
    assert_eq!(fs::read_dir(root).unwrap().count(), 0);
    repository.claim(&other_cluster, false).await.unwrap();
    assert_refused(repository, &cluster, false, "another backup repository").await;

    assert!(!repository.init(&cluster).await.unwrap().is_new);
    for each in [&cluster, &other_cluster] {
        repository.claim(each, true).await.unwrap();
    }
    let elsewhere = Store::new();
    elsewhere.repository.claim(&cluster, true).await.expect("the cluster has never used this place");
}

#[tokio::test]
async fn a_share_that_is_mounted_late_is_used_and_its_mount_point_stays_empty() {
    let (root, cluster) = (tempfile::tempdir().unwrap(), Records::default());
    let [share, unmounted] = ["share", "unmounted"].map(|name| root.path().join(name));
    let directory = share.join("ashlar");
    fs::create_dir_all(&directory).unwrap();
    let early = Repository::folder(&directory).unwrap();
    early.claim(&cluster, false).await.unwrap();
    fs::rename(&share, &unmounted).and_then(|()| fs::create_dir(&share)).unwrap();

    let late = Repository::awaited_folder(&directory).unwrap();
    assert_refused(&late, &cluster, false, "mount or restore it").await;
    assert!(matches!(late.volumes().await, Err(RepositoryError::Gone { .. })));
    for repository in [&early, &late] {
        repository.claim(&Records::default(), false).await.expect_err("a first backup does not create the directory");
    }
    assert_eq!(fs::read_dir(&share).unwrap().count(), 0);

    fs::rename(&unmounted, &share).unwrap();
    late.claim(&cluster, false).await.unwrap();
    let store = Store { repository: late, directory: root };
    store.back_up("first", &sector(1).await).await;
    store.assert_holds("first", 1).await;
}

#[tokio::test]
async fn a_repository_without_an_identity_is_adopted_and_not_replaced_by_its_mount_point() {
    let (store, cluster) = (Store::new(), Records::default());
    assert_refused(&store.repository, &cluster, true, "no longer holds").await;
    assert_refused(&store.repository, &cluster, false, "no longer holds").await;
    // As version 0.2.0 leaves it.
    store.back_up("old", &sector(1).await).await;
    store.repository.claim(&cluster, false).await.unwrap();
    store.assert_holds("old", 1).await;
    store.delete("old").await;
    assert!(store.repository.check(&cluster).await.unwrap());
}

#[tokio::test]
async fn a_replaced_worker_of_the_api_leaves_no_lock() {
    let (store, volume, known) = (Store::new(), id("volume"), BTreeMap::new());
    let remove = async || store.repository.remove(&volume, "backup", None, &known).await.unwrap();
    let (_creating, _early) = (store.repository.writer(&volume, "backup").await.unwrap(), remove().await);
    let (successor, _late) = (remove().await, remove().await);
    successor.run(&Task::default()).await.unwrap();
    let files = fs::read_dir(store.directory.path().join(&volume)).into_iter().flatten();
    assert_eq!(files.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("lock.")).count(), 0);
}
