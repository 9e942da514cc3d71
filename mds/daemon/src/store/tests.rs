//! Folders: begun, opened again, foreign, damaged.

mod logs;
mod power;

use super::*;
use crate::MdsConfig;
use crate::config::PeerConfig;
use ashlar_mds_core::node::{EntryKind, HardState, Members, SnapshotRecord};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

fn settings(folder: &Path, id: u64, cluster: u128) -> Settings {
    let config = MdsConfig {
        id,
        data_dir: folder.to_owned(),
        listen: "127.0.0.1:7400".into(),
        peers: vec![PeerConfig { id, address: "a:1".into() }],
        cluster: Some(format!("{cluster:032x}")),
        bin_window: crate::bin_window_default(),
        osd_out_after: crate::osd_out_after_default(),
        backup_passphrase_file: None,
        metrics_listen: None,
        join: false,
        credentials: None,
        allow_plaintext: false,
    };
    config.check().expect("good")
}

fn entry(index: u64, term: u64) -> LogEntry {
    let kind = if index.is_multiple_of(4) { EntryKind::Members } else { EntryKind::Command };
    LogEntry { index, term, kind, data: vec![index as u8; 3] }
}

fn persist(keep: std::ops::Range<u64>, entries: Vec<LogEntry>) -> Persist {
    let hard_state = HardState { term: 5, vote: 1, commit: keep.end };
    Persist { token: 1, hard_state, snapshot: None, keep, entries }
}

fn snapshot(index: u64) -> SnapshotRecord {
    let members = Members::voting(&BTreeMap::from([(MdsId(1), "a:1".to_owned())]));
    SnapshotRecord { index, term: 4, members, data: vec![7; 100].into() }
}

fn changes() -> Vec<Persist> {
    vec![
        persist(1..2, vec![entry(2, 2), entry(3, 2), entry(4, 2)]),
        persist(1..3, vec![entry(3, 3), entry(4, 3), entry(5, 3)]),
        Persist { snapshot: Some(snapshot(4)), ..persist(3..6, vec![]) },
        persist(3..6, vec![entry(6, 3)]),
        Persist { snapshot: Some(snapshot(9)), ..persist(0..0, vec![entry(10, 4)]) },
        persist(9..11, vec![entry(11, 5)]),
    ]
}

#[test]
fn what_was_persisted_is_there_after_each_reopening() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(folder.path(), 1, 0xabc);
    let mut model = open(&settings).expect("begun").durable;
    for change in changes() {
        let mut opened = open(&settings).expect("opened again");
        assert_eq!(opened.durable, model);
        model.apply(change.clone());
        opened.store.persist(vec![change]).expect("written");
    }
    assert_eq!(open(&settings).expect("opened again").durable, model);
    let other = tempfile::tempdir().expect("a folder");
    let settings = self::settings(other.path(), 1, 0xabc);
    open(&settings).expect("begun").store.persist(changes()).expect("all with one flush");
    assert_eq!(open(&settings).expect("opened again").durable, model);
}

#[test]
fn a_large_snapshot_is_a_file_that_is_checked_and_goes_only_with_the_next_snapshot() {
    let directory = tempfile::tempdir().expect("a directory");
    let settings = settings(directory.path(), 1, 0xabc);
    let large = |index| SnapshotRecord { data: vec![index as u8; 5 << 20].into(), ..snapshot(index) };
    let files = || {
        let paths = std::fs::read_dir(directory.path()).expect("listed").flatten().map(|entry| entry.path());
        paths.filter_map(|path| snapshot_files::index_of(&path)).collect::<Vec<_>>()
    };
    let save = |snapshot: SnapshotRecord, is_persisted| {
        let mut store = open(&settings).expect("opened").store;
        store.snapshot_files().stage(snapshot.index, &snapshot.data);
        if is_persisted {
            store.persist(vec![Persist { snapshot: Some(snapshot), ..persist(0..0, vec![]) }]).expect("written");
            assert!(store.db.get(Key::Snapshot.bytes()).expect("readable").expect("stored").len() < 1000);
        }
    };
    save(large(4), true);
    // The process ends between the file and the reference.
    save(large(6), false);
    assert!(open(&settings).expect("opened again").durable.snapshot == large(4));
    assert_eq!(files(), [4]);
    save(large(8), true);
    assert_eq!(files(), [8]);
    let path = directory.path().join("snapshot-8");
    std::fs::write(&path, &*large(9).data).expect("damaged");
    assert!(matches!(open(&settings), Err(StoreError::Damaged { source: Damage::SnapshotFile, .. })));
    std::fs::remove_file(&path).expect("removed");
    assert!(matches!(open(&settings), Err(StoreError::Damaged { source: Damage::Missing { .. }, .. })));
    std::fs::write(&path, &*large(8).data).expect("put back");
    save(snapshot(10), true);
    assert_eq!((open(&settings).expect("opened again").durable.snapshot, files()), (snapshot(10), vec![]));
}

#[test]
fn a_folder_of_another_node_or_cluster_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    drop(open(&settings(folder.path(), 1, 0xabc)).expect("begun"));
    for other in [settings(folder.path(), 2, 0xabc), settings(folder.path(), 1, 0xdef)] {
        assert!(matches!(open(&other), Err(StoreError::Foreign { .. })));
    }
    let any = Settings { cluster: None, ..settings(folder.path(), 1, 1) };
    assert_eq!(open(&any).expect("it knows its cluster").node_config.cluster, ClusterId(0xabc));
}

#[test]
fn the_root_of_a_file_system_is_taken_and_made_private() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(folder.path().join("lost+found")).expect("created");
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).expect("ours");
    let durable = open(&settings(folder.path(), 1, 1)).expect("begun").durable;
    assert_eq!(open(&settings(folder.path(), 1, 1)).expect("opened again").durable, durable);
    assert_eq!(std::fs::metadata(folder.path()).expect("there").permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_folder_with_other_files_is_left_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("letter.txt"), "dear").expect("written");
    assert!(matches!(open(&settings(folder.path(), 1, 1)), Err(StoreError::NotOurs { .. })));
    assert_eq!(std::fs::read_dir(folder.path()).expect("readable").count(), 1);
}

#[test]
fn a_folder_in_use_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(folder.path(), 1, 1);
    let _first = open(&settings).expect("begun");
    assert!(matches!(open(&settings), Err(StoreError::Open { .. })));
}

#[test]
fn damage_is_reported_and_never_skipped() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(folder.path(), 1, 1);
    open(&settings).expect("begun").store.persist(changes()).expect("written");
    let spoil = |key: Key, change: &dyn Fn(&mut Vec<u8>)| {
        let opened = open_db(folder.path()).expect("a database");
        let good = opened.get(key.bytes()).expect("readable").expect("there");
        let mut bad = good.clone();
        change(&mut bad);
        opened.put(key.bytes(), &bad).expect("written");
        drop(opened);
        let result = open(&settings).map(|_| ());
        open_db(folder.path()).expect("a database").put(key.bytes(), good).expect("mended");
        match result {
            Err(StoreError::Damaged { source, .. }) => source,
            other => panic!("{other:?}"),
        }
    };
    for key in [Key::Identity, Key::HardState, Key::Snapshot, Key::Entry(10)] {
        let flipped = spoil(key, &|v| *v.last_mut().expect("not empty") ^= 1);
        assert!(matches!(flipped, Damage::Checksum { .. }), "{flipped}");
        assert!(matches!(spoil(key, &|v| v[0] = 9), Damage::Version { found: 9, .. }));
        assert!(matches!(spoil(key, &|v| v.truncate(3)), Damage::Contents { .. }));
        assert!(matches!(spoil(key, &|v| *v = seal_elsewhere(v)), Damage::Checksum { .. }), "under another's key");
    }
    assert!(open(&settings).is_ok());
}

fn seal_elsewhere(value: &[u8]) -> Vec<u8> {
    format::seal(Key::Entry(999), &value[6..])
}

#[test]
fn a_missing_part_is_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(folder.path(), 1, 1);
    drop(open(&settings).expect("begun"));
    open_db(folder.path()).expect("a database").delete(Key::Snapshot.bytes()).expect("written");
    let text = open(&settings).map(|_| ()).expect_err("refused").to_string();
    assert!(text.contains("the snapshot is missing"), "{text}");
}

/// Never edit: folders in the field hold these bytes.
#[test]
fn golden_bytes_of_all_values() {
    let identity = Identity { cluster: ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677), id: MdsId(3) };
    let hard = HardState { term: 5, vote: 2, commit: 1000 };
    let values = [
        (Key::Identity, identity.encode()),
        (Key::HardState, format::encode_hard_state(&hard)),
        (Key::Snapshot, format::encode_snapshot(&SnapshotRecord { data: vec![1, 2, 3].into(), ..snapshot(77) })),
        (Key::Entry(300), format::encode_entry(&entry(300, 6))),
    ];
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let line = |(key, payload): &(Key, Vec<u8>)| format!("{} {}", hex(&key.bytes()), hex(&format::seal(*key, payload)));
    let lines: Vec<String> = values.iter().map(line).collect();
    let golden: Vec<&str> = include_str!("../../golden/store-v2.hex").lines().collect();
    assert_eq!(lines, golden, "\n{}", lines.join("\n"));
}

#[test]
fn values_of_version_1_are_read() {
    let bytes = |hex: &str| -> Vec<u8> {
        let digits = hex.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).expect("hexadecimal"));
        digits.map(|pair| u8::from_str_radix(pair, 16).expect("hexadecimal")).collect()
    };
    let golden = include_str!("../../golden/store-v1.hex").lines();
    let values: Vec<Vec<u8>> = golden.map(|line| bytes(line.split(' ').nth(1).expect("key and value"))).collect();
    let snapshot = format::open(Key::Snapshot, &values[2]).and_then(format::decode_snapshot);
    let members = Members::without_addresses([MdsId(1)]);
    assert_eq!(snapshot, Ok(SnapshotRecord { members, data: vec![1, 2, 3].into(), ..self::snapshot(77) }));
    let entry = format::open(Key::Entry(300), &values[3]).and_then(|value| format::decode_entry(300, value));
    assert_eq!(entry, Ok(LogEntry { index: 300, term: 6, kind: EntryKind::Command, data: vec![300u64 as u8; 3] }));
    assert_eq!(format::open(Key::Identity, &values[0]).and_then(Identity::decode).map(|found| found.id), Ok(MdsId(3)));
}

#[test]
fn a_new_folder_is_closed_to_other_users() {
    let parent = tempfile::tempdir().expect("a folder");
    let path = parent.path().join("mds");
    open_db(&path).expect("made");
    assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o077, 0);
}
