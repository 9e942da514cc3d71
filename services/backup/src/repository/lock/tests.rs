//! Deletions that have no room for a lock, and backups, interrupted after each of their file operations.

mod bucket;

use super::{Holder, Kind, PID_SPACE, PINNED};
use crate::manifest::Hash;
use crate::object;
use crate::repository::lease::ServerTime;
use crate::{BackupId, Checked, Freed, Phase, Plan, Repository, RepositoryError, Task, Upload, Writer};
use ashlar_client::Disk;
use ashlar_memory_disk::{Completing, MemoryDevice};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::UNIX_EPOCH;
use std::{fmt, fs, io};
use tokio::task::spawn_blocking;

const VOLUME: &str = "00000000000000000000000000000001-1";

type Reply<'a, T> = Pin<Box<dyn Future<Output = object_store::Result<T>> + Send + 'a>>;
type Replies<T> = Pin<Box<dyn tokio_stream::Stream<Item = object_store::Result<T>> + Send>>;

/// Refuses all uploads, however much is deleted.
#[derive(Debug)]
struct Full(Arc<dyn ObjectStore>);

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("full")
    }
}

fn no_room<'a, T>() -> Reply<'a, T> {
    let source = io::Error::from(io::ErrorKind::StorageFull).into();
    Box::pin(async { Err(object_store::Error::Generic { store: "full", source }) })
}

// These are the signatures that `async_trait` generates.
impl ObjectStore for Full {
    fn put_opts<'a: 'c, 'b: 'c, 'c>(&'a self, _: &'b Path, _: PutPayload, _: PutOptions) -> Reply<'c, PutResult> {
        no_room()
    }

    fn put_multipart_opts<'a: 'c, 'b: 'c, 'c>(
        &'a self,
        _: &'b Path,
        _: PutMultipartOptions,
    ) -> Reply<'c, Box<dyn MultipartUpload>> {
        no_room()
    }

    fn copy_opts<'a: 'd, 'b: 'd, 'c: 'd, 'd>(&'a self, _: &'b Path, _: &'c Path, _: CopyOptions) -> Reply<'d, ()> {
        no_room()
    }

    fn get_opts<'a: 'c, 'b: 'c, 'c>(&'a self, path: &'b Path, options: GetOptions) -> Reply<'c, GetResult> {
        self.0.get_opts(path, options)
    }

    fn delete_stream(&self, paths: Replies<Path>) -> Replies<Path> {
        self.0.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> Replies<ObjectMeta> {
        self.0.list(prefix)
    }

    fn list_with_delimiter<'a: 'c, 'b: 'c, 'c>(&'a self, prefix: Option<&'b Path>) -> Reply<'c, ListResult> {
        Box::pin(async move {
            let mut listing = self.0.list_with_delimiter(prefix).await?;
            listing.extensions.insert(ServerTime(crate::now()));
            Ok(listing)
        })
    }
}

/// One repository, in which backups find room and deletions do not.
struct Site {
    roomy: Repository,
    full: Repository,
    root: tempfile::TempDir,
}

fn id(byte: u8, name: &str) -> String {
    BackupId::derived(&format!("{name}{byte}")).to_string()
}

impl Site {
    /// Has the backups "old" of the bytes 1 and 2.
    async fn new(is_bucket: bool) -> Site {
        let root = tempfile::tempdir().unwrap();
        let store = Arc::new(object_store::local::LocalFileSystem::new_with_prefix(root.path()).unwrap());
        let folder = (!is_bucket).then(|| root.path().to_owned());
        let roomy = Repository { folder, ..Repository::over("", String::new(), store.clone()) };
        let store = Repository::over("", String::new(), Arc::new(Full(store))).store;
        let site = Site { full: Repository { store, ..roomy.clone() }, roomy, root };
        for byte in [1, 2] {
            assert!(try_backup(site.writer(byte, "old").await, byte, "old").await.is_none());
        }
        site
    }

    async fn writer(&self, byte: u8, name: &str) -> Writer {
        self.roomy.writer(VOLUME, &id(byte, name)).await.unwrap()
    }

    async fn delete(&self, byte: u8) -> Result<Freed, RepositoryError> {
        self.full.remove(VOLUME, &id(byte, "old"), None, &BTreeMap::new()).await?.run(&Task::default()).await
    }

    fn files(&self, prefix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.root.path().join(VOLUME)).unwrap().flatten();
        all.filter(|file| file.file_name().to_string_lossy().starts_with(prefix)).map(|file| file.path()).collect()
    }

    /// Ages all locks and revocations, while the writers keep up their heartbeats.
    fn pass_time(&self) {
        for lock in [self.files("lock."), self.files("revoked.")].concat() {
            fs::File::open(lock).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
        for lock in self.files("lock.write.") {
            fs::write(lock.to_str().unwrap().replace("/lock.", "/beat."), "").unwrap();
        }
    }

    fn has_piece(&self, byte: u8) -> bool {
        let (index, _) = object::pack(&[byte; 512], vec![(0, Hash::of(&[byte; 512]))], 0);
        self.root.path().join(format!("{VOLUME}/0/{}", Hash::of(&index.encode()))).exists()
    }

    async fn verify(&self, case: &str) -> Vec<String> {
        verify(&self.roomy, case).await
    }
}

/// Returns the ids of the backups.
async fn verify(repository: &Repository, case: &str) -> Vec<String> {
    let backups = repository.intact(VOLUME).await.unwrap();
    let check = |checked: Checked| assert!(matches!(checked, Checked::Right(_)), "{case}: {checked:?}");
    repository.verify(VOLUME, &backups, check).await;
    backups.iter().map(|backup| backup.id.to_string()).collect()
}

/// Returns the writer if it has to wait for a deletion.
async fn try_backup(mut writer: Writer, byte: u8, name: &str) -> Option<Writer> {
    let task = Task::default();
    let mut progress = task.progress();
    let must_wait = tokio::select! {
        ready = writer.ready(&task) => ready.map(|()| false).unwrap(),
        _ = progress.wait_for(|progress| progress.phase == Phase::WaitingForLock) => true,
    };
    if must_wait {
        return Some(writer);
    }
    let disk = Disk::over(MemoryDevice::new(512, false, Completing::AtOnce));
    disk.write(0, vec![byte; 512].into()).await.unwrap();
    let plan = Plan::comparing(&writer, 512).await.unwrap();
    let root = Upload::start(&writer, &disk, plan, &task).await.unwrap().finish().await.unwrap().root;
    let mut record: Value = serde_json::from_str(include_str!("../../../tests/record-3.json")).unwrap();
    (record["id"], record["root"], record["version"]) = (json!(id(byte, name)), json!(root), json!(4));
    writer.commit(root, &record.to_string()).await.unwrap();
    writer.end(false).await;
    None
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap()
}

/// Lets `work` do so many file operations, and returns whether it has ended. It has not seen the result of the last.
async fn advance(mut work: Pin<&mut impl Future>, steps: usize) -> bool {
    for _ in 0..steps {
        // The only blocking thread is busy during the poll, so that each poll gets one operation further.
        let (resume, paused) = std::sync::mpsc::channel::<()>();
        let blocker = spawn_blocking(move || paused.recv().is_ok());
        let polled = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        drop(resume);
        blocker.await.unwrap();
        spawn_blocking(|| ()).await.unwrap();
        if polled.is_ready() {
            return true;
        }
    }
    false
}

/// Calls `then` with a deletion that is suspended at each of its steps, in a directory and in a bucket.
fn at_every_step(then: impl AsyncFn(&Site, Pin<Box<dyn Future<Output = ()> + '_>>, &str)) {
    let runtime = runtime();
    for is_bucket in [false, true] {
        let has_ended = async |steps: usize| {
            let site = Site::new(is_bucket).await;
            let mut deletion = Box::pin(async { drop(site.delete(1).await.unwrap()) });
            let has_ended = advance(deletion.as_mut(), steps).await;
            if !has_ended {
                then(&site, deletion, &format!("step {steps}, bucket: {is_bucket}")).await;
            }
            has_ended
        };
        let steps = (0..200).find(|steps| runtime.block_on(has_ended(*steps)));
        assert!(steps > Some(15), "{steps:?}");
    }
}

#[test]
fn a_backup_that_begins_during_a_deletion_without_room_keeps_its_data() {
    at_every_step(async |site, deletion, case| {
        let waiting = try_backup(site.writer(1, "new").await, 1, "new").await;
        deletion.await;
        if let Some(writer) = waiting {
            if site.roomy.folder.is_none() {
                site.pass_time();
            }
            assert!(try_backup(writer, 1, "new").await.is_none(), "{case}");
        }
        assert_eq!(site.verify(case).await.len(), 2, "{case}");
    });
}

#[test]
fn a_deletion_without_a_fence_damages_nothing_however_long_it_is_suspended() {
    runtime().block_on(async {
        let mut refusals = 0;
        for steps in 0..200 {
            let site = Site::new(false).await;
            let mut deletion = Box::pin(site.delete(1));
            if advance(deletion.as_mut(), steps).await {
                break;
            }
            site.pass_time();
            let mut writer = site.writer(1, "new").await;
            if let Err(error) = writer.ready(&Task::default()).await {
                assert!(matches!(error, RepositoryError::Pinned { .. }), "step {steps}: {error}");
                refusals += 1;
                deletion.await.unwrap();
                assert!(try_backup(writer, 1, "new").await.is_none());
            } else {
                assert!(try_backup(writer, 1, "new").await.is_none());
                assert!(matches!(deletion.await, Ok(_) | Err(RepositoryError::LockLost)), "step {steps}");
            }
            assert_eq!(site.verify(&format!("step {steps}")).await.len(), 2);
        }
        assert!(refusals > 10, "{refusals}");
    });
}

#[tokio::test]
async fn a_pinned_lock_ends_with_its_process_or_by_hand_and_stops_no_restore_or_deletion() {
    let (site, task) = (Site::new(false).await, Task::default());
    for pid_space in [*PID_SPACE, !*PID_SPACE] {
        // No process has this id, but only its own host can tell.
        let holder = Holder { kind: Kind::Sweep, owner: PINNED, pid_space, pid: i32::MAX as u64, token: 1 };
        fs::write(site.root.path().join(VOLUME).join(holder.file("lock")), "").unwrap();
    }
    site.pass_time();
    site.roomy.protecting(VOLUME, &task, async { Ok(()) }).await.unwrap();
    site.delete(1).await.unwrap();
    assert!(!site.has_piece(1));
    let mut writer = site.writer(1, "new").await;
    let Err(RepositoryError::Pinned { path, .. }) = writer.ready(&task).await else { panic!("it is not refused") };
    fs::remove_file(site.root.path().join(path.trim_start_matches('/'))).unwrap();
    assert!(try_backup(writer, 1, "new").await.is_none());
}

#[test]
fn a_second_deletion_without_room_does_not_release_the_lock_of_the_first() {
    at_every_step(async |site, deletion, case| {
        site.delete(2).await.unwrap();
        let waiting = try_backup(site.writer(1, "new").await, 1, "new").await;
        deletion.await;
        assert_eq!(site.verify(case).await.len(), usize::from(waiting.is_none()), "{case}");
    });
}

#[test]
fn the_data_of_a_killed_deletion_is_freed_without_room() {
    at_every_step(async |site, deletion, case| {
        drop(deletion);
        site.verify(case).await;
        site.pass_time();
        if site.has_piece(1) {
            assert!(!site.delete(1).await.unwrap().is_deferred, "{case}");
        }
        assert_eq!((site.has_piece(1), site.verify(case).await), (false, vec![id(2, "old")]), "{case}");
    });
}

#[tokio::test]
async fn a_deferred_deletion_is_finished_without_room() {
    for is_bucket in [false, true] {
        let site = Site::new(is_bucket).await;
        let writer = site.writer(1, "new").await;
        assert!(site.delete(1).await.unwrap().is_deferred);
        writer.end(false).await;
        site.full.prune(VOLUME).await.unwrap().run(&Task::default()).await.unwrap();
        assert_eq!([1, 2].map(|byte| site.has_piece(byte)), [false, true]);
    }
}

#[tokio::test]
async fn a_full_bucket_delays_no_backup_unless_data_is_freed_and_never_a_restore() {
    let (site, task) = (Site::new(true).await, Task::default());
    site.full.prune(VOLUME).await.unwrap().run(&task).await.unwrap();
    assert!(try_backup(site.writer(3, "new").await, 3, "new").await.is_none());
    site.delete(1).await.unwrap();
    site.roomy.protecting(VOLUME, &task, async { Ok(()) }).await.unwrap();
    assert_eq!(task.progress().borrow().phase, Phase::Preparing);
}

#[tokio::test]
async fn a_full_bucket_without_a_spare_frees_nothing_and_says_so() {
    let site = Site::new(true).await;
    site.files("spare.").iter().try_for_each(fs::remove_file).unwrap();
    assert!(matches!(site.delete(1).await, Err(RepositoryError::NoRoomForLock)));
    assert!(site.has_piece(1));
}

#[test]
fn a_backup_that_loses_its_lock_as_it_commits_and_cannot_check_its_data_leaves_no_record() {
    runtime().block_on(async {
        let site = Site::new(false).await;
        let root = site.roomy.record(VOLUME, &id(1, "old")).await.unwrap().root;
        let mut writer = site.writer(1, "new").await;
        let mut commit = Box::pin(writer.commit(root, "record"));
        assert!(!advance(commit.as_mut(), 2).await);
        assert_eq!(site.roomy.backups(VOLUME).await.unwrap().len(), 3);
        site.files("lock.").iter().try_for_each(fs::remove_file).unwrap();
        let page = site.files("0").remove(0);
        fs::remove_dir_all(&page).and_then(|()| fs::write(&page, "")).unwrap();
        assert!(matches!(commit.await, Err(RepositoryError::LockLost)));
        assert_eq!(site.roomy.backups(VOLUME).await.unwrap().len(), 2);
    });
}
