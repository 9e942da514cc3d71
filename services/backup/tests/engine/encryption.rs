//! Encrypted repositories.

use super::{Records, Store, VOLUME, commit, disk, id, sector};
use ashlar_backup::manifest::{Hash, PIECE_BYTES};
use ashlar_backup::{KeyError, Repository, RepositoryError, Target, Task, TransferError, download, is_api_directory};
use ashlar_seal::Passphrase;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::fs;
use std::path::{Path, PathBuf};

const PASSPHRASE: &str = "correct horse battery";
const GOLDEN_BACKUP: &str = "0a000000-0000-4000-8000-000000000000";
const GOLDEN_KEY: &str = "key.906f6b8f-27fa-4269-851d-b2151433df54";

/// All files below a directory, by their relative paths.
pub fn files(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut found, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => pending.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => found.extend([(path.strip_prefix(root).unwrap().to_owned(), fs::read(&path).unwrap())]),
        }
    }
    found
}

#[track_caller]
fn assert_fails<T: Debug>(result: Result<T, impl Display>, reason: &str) {
    let error = result.map_err(|error| error.to_string()).unwrap_err();
    assert!(error.contains(reason), "{error}");
}

impl Store {
    /// A copy of the repository that a second implementation has written from the format's description. Its one
    /// backup holds a sector of ones.
    fn golden() -> Store {
        Store::copy_of("tests/encrypted-1")
    }

    fn copy_of(example: &str) -> Store {
        let store = Store::new();
        for (name, content) in files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(example)) {
            let path = store.root().join(name);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, content)).unwrap();
        }
        Store { repository: store.opened(PASSPHRASE), ..store }
    }

    pub async fn encrypted() -> Store {
        let empty = Store::new();
        let store = Store { repository: empty.opened(PASSPHRASE), ..empty };
        assert!(store.repository.encrypt().await.unwrap());
        store
    }

    pub fn root(&self) -> &Path {
        self.directory.path()
    }

    /// The repository as a new process without a passphrase sees it.
    fn plain(&self) -> Repository {
        Repository::folder(self.root()).unwrap()
    }

    fn opened(&self, passphrase: &str) -> Repository {
        self.plain().with_passphrase(Passphrase::new(passphrase).unwrap())
    }
}

#[tokio::test]
async fn version_1_stays_readable_and_new_backups_share_its_pieces() {
    let store = Store::golden();
    let backup = store.repository.catalog("").await.unwrap().backups.remove(0);
    assert_eq!([backup.id.to_string().as_str(), &backup.volume, &backup.directory], [GOLDEN_BACKUP, "db", VOLUME]);
    let manifest = store.repository.manifest(VOLUME, backup.root).await.unwrap();
    assert_eq!(store.repository.page(VOLUME, &manifest, 0).await.unwrap().len(), 1);

    let again = store.upload("again", &sector(1).await, false).await;
    assert_eq!(again.1.stored_bytes, 0);
    commit("again", again).await.unwrap();
    store.repository.delete_backup(VOLUME, GOLDEN_BACKUP, &Task::default()).await.unwrap();
    store.assert_holds("again", 1).await;
    store.delete("again").await;
    assert_eq!(Vec::from_iter(files(store.root()).into_keys()), [Path::new(GOLDEN_KEY)]);
}

/// A second implementation has written this one too: a compressed object, and a second with a raw slice and a hole.
#[tokio::test]
async fn version_2_stays_readable_and_new_backups_share_its_objects() {
    let expected = [&[1; 8192][..], &[0; 8192], &[2; 512]].concat();
    let (store, target) = (Store::copy_of("tests/encrypted-2"), disk(expected.len() as u64));
    let backup = store.repository.record(VOLUME, GOLDEN_BACKUP).await.unwrap();
    let manifest = store.repository.manifest(VOLUME, backup.root).await.unwrap();
    let to = Target { disk: target.clone(), is_empty: true };
    download(&store.repository, VOLUME, &manifest, &to, &Task::default()).await.unwrap();
    assert!(target.read(0, expected.len() as u32).await.unwrap() == expected);
    let (_, again) = store.upload("again", &target, false).await;
    assert_eq!((again.root, again.stored_bytes), (backup.root, 0));
}

#[tokio::test]
async fn neither_contents_nor_names_reveal_the_data() {
    let store = Store::encrypted().await;
    assert!(!store.repository.encrypt().await.unwrap());
    let (source, target, data) = (disk(PIECE_BYTES as u64 + 512), disk(2 * PIECE_BYTES as u64), b"a marker".repeat(64));
    for offset in [0, PIECE_BYTES as u64] {
        source.write(offset, data.clone().into()).await.unwrap();
    }
    store.back_up("a", &source).await;
    store.restore("a", &target).await.unwrap();
    assert_eq!(target.read(PIECE_BYTES as u64, 512).await.unwrap(), data);

    let stored = files(store.root());
    assert_eq!(stored.len(), 6, "a key, two pieces, a list, a manifest and a record");
    for (path, content) in &stored {
        for secret in ["a marker", "nightly", "ASHLBKP", "ASHLIDX", PASSPHRASE] {
            assert!(!String::from_utf8_lossy(content).contains(secret), "{path:?} holds {secret}");
        }
        assert!(!path.ends_with(Hash::of(&data).to_string()));
        let top = path.iter().next().unwrap().to_str().unwrap();
        assert!(top.starts_with("key.") || (top.ends_with(".encrypted") && !is_api_directory(top)), "{top}");
    }
}

#[tokio::test]
async fn a_changed_swapped_or_replayed_object_is_never_restored() {
    let (store, target) = (Store::golden(), sector(9).await);
    let before = files(store.root());
    store.back_up("a", &sector(2).await).await;
    let mut own = files(store.root());
    own.retain(|path, _| !before.contains_key(path));
    assert_eq!(own.len(), 4, "a piece, a list, a manifest and a record");
    for (path, content) in &own {
        let mut flipped = content.clone();
        flipped[0] ^= 1;
        let others = before.values().chain(own.values()).filter(|other| *other != content).cloned();
        for forged in others.chain([flipped, content[1..].to_vec(), Vec::new(), vec![2; 512]]) {
            fs::write(store.root().join(path), forged).unwrap();
            let result = store.restore("a", &target).await;
            assert!(
                matches!(result, Err(TransferError::Repository(RepositoryError::Unauthentic { .. }))),
                "{path:?}: {result:?}"
            );
        }
        fs::write(store.root().join(path), content).unwrap();
    }
    assert_eq!(target.read(0, 512).await.unwrap(), vec![9; 512]);
    store.assert_holds("a", 2).await;
}

#[tokio::test]
async fn without_the_right_passphrase_nothing_is_written_or_freed() {
    let (store, cluster, task) = (Store::golden(), Records::default(), Task::default());
    let before = files(store.root());
    let wrong = store.opened("another passphrase");
    for (repository, reason) in [(&wrong, "passphrase does not open"), (&store.plain(), "no passphrase is given")] {
        assert_fails(repository.claim(&cluster, false).await, reason);
        assert_fails(repository.init(&cluster).await, reason);
        assert_fails(repository.encrypt().await, reason);
    }
    assert_fails(store.plain().catalog("").await, "no passphrase is given");
    assert_fails(wrong.delete_backup(VOLUME, GOLDEN_BACKUP, &task).await, "passphrase does not open");
    assert_fails(wrong.prune_if_room(VOLUME, &task).await, "passphrase does not open");
    assert_eq!(files(store.root()), before);
}

#[tokio::test]
async fn a_lost_key_stops_a_running_daemon_and_is_never_replaced() {
    let (store, cluster) = (Store::golden(), Records::default());
    let (repository, path) = (&store.repository, store.root().join(GOLDEN_KEY));
    repository.claim(&cluster, false).await.unwrap();
    let key = fs::read(&path).unwrap();

    fs::write(&path, &key[1..]).unwrap();
    assert_fails(repository.claim(&cluster, false).await, &format!("key file {GOLDEN_KEY} of"));
    fs::remove_file(&path).unwrap();
    assert_fails(repository.claim(&cluster, false).await, "key.UUID is missing");
    assert_fails(repository.encrypt().await, "key.UUID is missing");
    assert_fails(store.plain().claim(&Records::default(), false).await, "is encrypted");

    let renamed = store.root().join(format!("key.{}", id("another")));
    fs::write(&renamed, &key).unwrap();
    assert_fails(repository.claim(&cluster, false).await, "is damaged");
    fs::write(&path, &key).unwrap();
    assert_fails(store.opened(PASSPHRASE).unlock().await, "several key files");
    fs::remove_file(renamed).unwrap();
    repository.claim(&cluster, false).await.unwrap();
}

#[tokio::test]
async fn a_place_that_was_encrypted_takes_no_plaintext() {
    let (store, cluster) = (Store::golden(), Records::default());
    let identity = store.repository.init(&cluster).await.unwrap().identity;
    fs::remove_dir_all(store.root()).and_then(|()| fs::create_dir(store.root())).unwrap();
    assert_fails(store.repository.claim(&cluster, false).await, "holds no encrypted backup repository");
    assert_fails(store.plain().init(&cluster).await, "as an encrypted backup repository");
    assert!(files(store.root()).is_empty());

    fs::write(store.root().join(format!("repository.{identity}")), "").unwrap();
    assert_fails(store.plain().claim(&cluster, false).await, "as an encrypted backup repository");
    assert_fails(store.repository.claim(&cluster, false).await, "is not encrypted");
    assert!(store.repository.encrypt().await.unwrap());
    assert_fails(store.repository.claim(&cluster, false).await, "another backup repository");
}

#[tokio::test]
async fn only_a_plain_repository_without_backups_can_be_encrypted() {
    let (store, cluster) = (Store::new(), Records::default());
    let encrypted = store.opened(PASSPHRASE);
    store.repository.claim(&cluster, false).await.unwrap();
    store.back_up("a", &sector(1).await).await;
    assert_fails(encrypted.encrypt().await, "is not encrypted");
    store.delete("a").await;
    assert_fails(store.opened("short").encrypt().await, "too short");
    store.repository.claim(&cluster, false).await.unwrap();

    assert!(encrypted.encrypt().await.unwrap());
    assert_fails(store.repository.claim(&cluster, false).await, "is encrypted");
}

#[tokio::test]
async fn of_two_initializations_at_once_at_most_one_key_remains() {
    let store = Store::new();
    let (first, second) = (store.opened(PASSPHRASE), store.opened(PASSPHRASE));
    let results = <[_; 2]>::from(tokio::join!(first.encrypt(), second.encrypt()));
    let created = results.iter().filter(|result| matches!(result, Ok(true))).count();
    assert!(created <= 1 && files(store.root()).len() == created, "{results:?}");
}

#[tokio::test]
async fn a_new_passphrase_replaces_only_the_key_file_and_the_change_can_be_repeated() {
    const NEW: &str = "a brand new passphrase";
    let store = Store::golden();
    store.back_up("a", &sector(2).await).await;
    // What a change leaves that is killed before its rename.
    fs::write(store.root().join(format!("{GOLDEN_KEY}#1")), "torn").unwrap();
    let (before, identity) = (files(store.root()), store.opened(PASSPHRASE).unlock().await.unwrap());
    let change = async |old, new| store.opened(old).change_passphrase(Passphrase::new(new).unwrap()).await;
    assert_fails(change("another passphrase", NEW).await, "passphrase does not open");
    assert_fails(change(PASSPHRASE, "short").await, "too short");
    assert_eq!(files(store.root()), before);

    for _ in 0..2 {
        assert_eq!(Some(change(PASSPHRASE, NEW).await.unwrap()), identity);
    }
    let mut changed = files(store.root());
    changed.retain(|path, content| before.get(path) != Some(&*content));
    assert_eq!(Vec::from_iter(changed.into_keys()), [Path::new(GOLDEN_KEY)]);
    assert!(matches!(store.repository.unlock().await, Err(RepositoryError::Key(KeyError::WrongPassphrase { .. }))));
    Store { repository: store.opened(NEW), ..store }.assert_holds("a", 2).await;
}
