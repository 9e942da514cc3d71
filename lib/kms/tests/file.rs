//! The key file, as daemons and users handle it.

mod support;

use ashlar_kms::{KeyFile, KeyStores, KmsError, random_key};
use ashlar_types::capability::Secret;
use ashlar_types::encryption::KeyStore;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use support::{CLUSTER, CONTEXT, assert_fails, check_life_cycle};
use tempfile::TempDir;

fn new_file() -> (TempDir, KeyFile) {
    let directory = tempfile::tempdir().unwrap();
    let file = KeyFile::beside(&directory.path().join("credentials.pem"));
    assert_eq!(file.path(), directory.path().join("master-keys"));
    (directory, file)
}

fn restore(file: &KeyFile, contents: impl AsRef<[u8]>) {
    fs::write(file.path(), contents).unwrap();
    fs::set_permissions(file.path(), Permissions::from_mode(0o600)).unwrap();
}

fn keys(keys: &[(&str, u8)]) -> BTreeMap<String, Secret> {
    keys.iter().map(|(name, byte)| ((*name).to_owned(), Secret([*byte; 32]))).collect()
}

fn add(file: &KeyFile, name: &str, byte: u8) -> Result<BTreeMap<String, Secret>, KmsError> {
    file.update(&keys(&[(name, byte)]), &[].into())
}

fn remove(file: &KeyFile, name: &str) -> Result<BTreeMap<String, Secret>, KmsError> {
    file.update(&[].into(), &[name.to_owned()].into())
}

#[tokio::test]
async fn keys_are_created_used_and_destroyed() {
    let (_directory, file) = new_file();
    let kept = check_life_cycle(&KeyStores::new(file.clone()), &KeyStore::File).await;
    assert_eq!(file.read().unwrap().into_keys().collect::<Vec<_>>(), [kept]);
}

#[tokio::test]
async fn a_restored_file_works_without_a_restart() {
    let (_directory, file) = new_file();
    let (stores, store, key) = (KeyStores::new(file.clone()), &KeyStore::File, random_key());
    let name = stores.create(store, CLUSTER).await.unwrap();
    let wrapped = stores.wrap(store, &name, CONTEXT, &key).await.unwrap();
    let backup = fs::read(file.path()).unwrap();
    fs::remove_file(file.path()).unwrap();
    let error = stores.unwrap(store, &name, CONTEXT, &wrapped).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{name} is missing from the key file {}", file.path().display())), "{error}");
    restore(&file, backup);
    assert_eq!(stores.unwrap(store, &name, CONTEXT, &wrapped).await.unwrap(), key);
}

#[test]
fn the_file_is_private_text_and_is_written_only_for_a_change() {
    let (directory, file) = new_file();
    assert_eq!(remove(&file, "a").unwrap(), keys(&[]));
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    assert_eq!(add(&file, "a", 0x1f).unwrap(), keys(&[("a", 0x1f)]));
    let text = fs::read_to_string(file.path()).unwrap();
    assert!(text.contains("# Back up this file") && text.ends_with(&format!("\na {}\n", "1f".repeat(32))), "{text}");
    assert_eq!(fs::metadata(file.path()).unwrap().mode() & 0o777, 0o600);

    restore(&file, format!("{text}# my note\n"));
    assert_eq!(add(&file, "a", 0x1f).unwrap(), remove(&file, "b").unwrap());
    assert_fails!(file.update(&keys(&[("0", 1), ("a", 2)]), &[].into()), KmsError::Conflict { .. });
    assert_fails!(add(&file, "two words", 1), KmsError::InvalidName);
    assert_eq!(fs::read_to_string(file.path()).unwrap(), format!("{text}# my note\n"));
}

#[test]
fn a_file_is_read_however_it_was_saved() {
    let (_directory, file) = new_file();
    let (a, b) = ("0a".repeat(32), "FB".repeat(32));
    for text in [
        format!("a {a}\nb {b}"),
        format!("\u{feff}# note\r\n\r\na {a}\r\nb {b}\r\n"),
        format!("# note\ra {a}\rb {b}\r"),
        format!("  a\t{a}  # the first\n \n\u{feff}a {a}\nb  {b}\n\n"),
    ] {
        restore(&file, &text);
        assert_eq!(file.read().unwrap(), keys(&[("a", 0x0a), ("b", 0xfb)]), "{text:?}");
    }
}

#[test]
fn a_damaged_file_is_named_by_its_line_and_never_quoted_or_overwritten() {
    let (_directory, file) = new_file();
    let key = "5e".repeat(32);
    for line in [
        format!("b {}", &key[1..]),
        format!("b {key}0"),
        format!("b +{}", &key[1..]),
        format!("b {key} c"),
        format!("a {key}"),
        key.clone(),
        "\0".repeat(70),
        "#\0 \0U\0T\0F\0".to_owned(),
    ] {
        let text = format!("# note\r\na {}\r\n{line}\n", "00".repeat(32));
        restore(&file, &text);
        for result in [file.read(), add(&file, "c", 1), remove(&file, "a")] {
            let error = result.unwrap_err().to_string();
            assert!(error.starts_with("line 3 of the key file") && !error.contains("5e5e"), "{error}");
        }
        assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
    }
}

#[test]
fn an_exposed_file_and_a_directory_are_refused() {
    let (directory, file) = new_file();
    add(&file, "a", 1).unwrap();
    for mode in [0o644, 0o640, 0o602] {
        fs::set_permissions(file.path(), Permissions::from_mode(mode)).unwrap();
        let remedy = format!("(mode {mode:o}); run `chmod 600 {}`", file.path().display());
        assert!(file.read().unwrap_err().to_string().ends_with(&remedy));
        assert_fails!(add(&file, "b", 1), KmsError::FileExposed { .. });
    }
    assert_fails!(KeyFile::at(directory.path().to_owned()).read(), KmsError::File { .. });
}

#[test]
fn a_link_is_followed_and_a_broken_one_is_not_taken_for_an_empty_file() {
    let ((_directory, link), (_elsewhere, target)) = (new_file(), new_file());
    symlink(target.path(), link.path()).unwrap();
    assert_fails!(add(&link, "a", 1), KmsError::File { .. });
    add(&target, "a", 1).unwrap();
    link.update(&keys(&[("b", 2)]), &["a".to_owned()].into()).unwrap();
    assert!(link.path().is_symlink());
    assert_eq!(target.read().unwrap(), keys(&[("b", 2)]));
}

#[test]
fn what_a_killed_writer_has_left_is_ignored_and_removed() {
    let (directory, file) = new_file();
    add(&file, "a", 1).unwrap();
    for name in [".ashlar-new-AbC123", ".master-keys.tmp"] {
        let leftover = directory.path().join(name);
        fs::write(&leftover, format!("b {}\nc 03", "02".repeat(32))).unwrap();
        assert_eq!(remove(&file, "b").unwrap(), keys(&[("a", 1)]));
        assert!(!leftover.exists());
    }
}

#[test]
fn concurrent_updates_lose_no_key() {
    let (_directory, file) = new_file();
    std::thread::scope(|scope| {
        for writer in 0..4 {
            let file = &file;
            scope.spawn(move || (0..8).for_each(|key| drop(add(file, &format!("{writer}-{key}"), key).unwrap())));
        }
    });
    assert_eq!(file.read().unwrap().len(), 32);
}

#[test]
fn root_leaves_the_file_to_its_owner() {
    let (directory, file) = new_file();
    if chown(&directory, Some(1234), Some(1235)).is_err() {
        writeln!(std::io::stderr(), "SKIPPED root_leaves_the_file_to_its_owner: it needs root")
            .expect("stderr is open");
        return;
    }
    let owners = || {
        let owner = |name| fs::metadata(directory.path().join(name)).map(|file| (file.uid(), file.gid())).unwrap();
        ["master-keys", ".master-keys.lock"].map(owner)
    };
    add(&file, "a", 1).unwrap();
    assert_eq!(owners(), [(1234, 1235); 2]);
    chown(file.path(), Some(1236), Some(1237)).unwrap();
    add(&file, "b", 2).unwrap();
    assert_eq!(owners(), [(1236, 1237); 2]);
}

#[tokio::test]
async fn a_copy_opens_keys_from_a_pipe_and_with_any_mode() {
    let (_directory, file) = new_file();
    let (stores, key) = (KeyStores::new(file.clone()), random_key());
    let name = stores.create(&KeyStore::File, CLUSTER).await.unwrap();
    let wrapped = stores.wrap(&KeyStore::File, &name, CONTEXT, &key).await.unwrap();

    // The mode of every file on exFAT.
    fs::set_permissions(file.path(), Permissions::from_mode(0o755)).unwrap();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(&fs::read(file.path()).unwrap()).unwrap();
    drop(writer);
    let pipe = KeyFile::at(format!("/dev/fd/{}", reader.as_raw_fd()).into());
    for copy in [file, pipe] {
        let stores = KeyStores::of_copy(copy).unwrap();
        for _ in 0..2 {
            assert_eq!(stores.unwrap(&KeyStore::File, &name, CONTEXT, &wrapped).await.unwrap(), key);
        }
    }
    assert_fails!(KeyStores::of_copy(KeyFile::at("/dev/zero".into())), KmsError::File { .. });
}
