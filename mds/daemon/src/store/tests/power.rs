//! The store opens after a power loss, with all that it has acknowledged.
//! The writer is a process of its own (this test binary again), as RocksDB may abort when its disk goes away.

use super::*;
use ashlar_powerloss::{DirectoryOrder, NewFileEntry, PowerLossFs};
use rustix::process::{Signal, getpid, kill_process};
use std::io::Write;
use std::process::Command;

const WRITERS_FOLDER: &str = "ASHLAR_TEST_STORE";
/// Changes of the disk that take a writer through its start, some tables and a compaction.
const CHANGES: u64 = 160;

/// Within a sector, across a few, and across the blocks of RocksDB's log.
fn sized_entry(index: u64) -> LogEntry {
    let bytes = [20, 700, 3000, 150, 70_000][index as usize % 5];
    LogEntry { data: vec![index as u8 | 1; bytes], ..entry(index, 2) }
}

#[test]
#[ignore = "the child process of the other tests; does nothing by itself"]
fn writer() {
    let Some(folder) = std::env::var_os(WRITERS_FOLDER) else { return };
    let Ok(Opened { mut store, durable, .. }) = open(&settings(folder.as_ref(), 1, 1)) else { return };
    let first = durable.entries.last().map_or(2, |last| last.index + 1);
    for index in first..first + CHANGES {
        if store.persist(vec![persist(2..index, vec![sized_entry(index)])]).is_err() {
            break;
        }
        println!("\nacknowledged {index}");
        if index.is_multiple_of(4) && store.db.flush().is_err() {
            break;
        }
    }
    // An orderly end would wait for RocksDB's threads, which sleep a second after an error.
    kill_process(getpid(), Signal::KILL).expect("itself");
}

/// The indexes that a writer has acknowledged before the armed loss stopped it.
fn write_until_loss(folder: &Path) -> Vec<u64> {
    let mut writer = Command::new(std::env::current_exe().expect("this test"));
    writer.args(["power::writer", "--ignored", "--nocapture"]).env(WRITERS_FOLDER, folder);
    let said = String::from_utf8(writer.output().expect("the writer starts").stdout).expect("text");
    said.lines().filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok()).collect()
}

/// Three losses in a row, so that some strike while the store recovers. How many entries were acknowledged, or how the promise was broken.
fn lose_power(disk: &PowerLossFs, seed: u64) -> Result<usize, String> {
    let mount_point = tempfile::tempdir().expect("a folder");
    let _mounted = disk.mount(mount_point.path()).expect("root or fusermount3 can mount");
    let folder = mount_point.path().join("nodes/mds.1");
    let mut acknowledged = Vec::new();
    for (round, changes) in (0..).zip([seed % CHANGES, seed % 41, seed * 7 % (CHANGES + 1)]) {
        disk.arm(changes, seed * 3 + round);
        acknowledged.extend(write_until_loss(&folder));
        if disk.is_powered() {
            disk.arm(u64::MAX / 2, 0);
            return Err(format!("the writer ended by itself: {:?}", open(&settings(&folder, 1, 1)).err()));
        }
        disk.power_on();
    }
    if !acknowledged.is_sorted_by(|earlier, later| earlier < later) {
        return Err(format!("a writer missed entries and wrote them again: {acknowledged:?}"));
    }
    let found = open(&settings(&folder, 1, 1)).map_err(|error| error.to_string())?.durable.entries;
    match acknowledged.iter().find(|index| !found.contains(&sized_entry(**index))) {
        Some(index) => Err(format!("entry {index} is lost")),
        None => Ok(acknowledged.len()),
    }
}

/// Says so past the test harness, which keeps what is printed by tests that pass.
fn fuse_is_missing() -> bool {
    let Err(error) = std::fs::File::options().read(true).write(true).open("/dev/fuse") else { return false };
    let thread = std::thread::current();
    writeln!(io::stderr(), "SKIPPED {}: /dev/fuse: {error}", thread.name().unwrap_or("a test")).expect("open");
    true
}

/// How the promise was broken, of seeds that take turns at these kinds of file system.
fn breaches(kinds: &[(NewFileEntry, DirectoryOrder)], every: usize) -> Vec<String> {
    let rounds = std::env::var("ASHLAR_TEST_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number"));
    let (mut acknowledged, mut broken) = (0, Vec::new());
    for seed in (0..rounds * CHANGES).step_by(every) {
        let (new_file_entry, directory_order) = kinds[(seed + seed / CHANGES) as usize % kinds.len()];
        let options = ashlar_powerloss::Options { new_file_entry, directory_order, ..Default::default() };
        match lose_power(&PowerLossFs::new(options), seed) {
            Ok(entries) => acknowledged += entries,
            Err(how) => broken.push(format!("seed {seed}: {how}")),
        }
    }
    assert!(acknowledged * every > 1000, "{acknowledged} entries; {broken:#?}");
    broken
}

#[test]
fn what_was_acknowledged_is_there_wherever_the_power_fails() {
    if fuse_is_missing() {
        return;
    }
    let kinds = [
        (NewFileEntry::WithFile, DirectoryOrder::Independent),
        (NewFileEntry::WithDirectory, DirectoryOrder::Journaled),
    ];
    assert_eq!(breaches(&kinds, 1), [""; 0]);
}

/// RocksDB names a new manifest in `CURRENT` before it has synced their directory (decision 080).
#[test]
fn where_a_rename_can_outlast_an_earlier_synced_file_the_store_is_whole_or_misses_its_manifest() {
    if fuse_is_missing() {
        return;
    }
    let mut breaches = breaches(&[(NewFileEntry::WithDirectory, DirectoryOrder::Independent)], 3);
    breaches.retain(|how| !(how.contains("No such file") && how.contains("MANIFEST-")));
    assert_eq!(breaches, [""; 0]);
}

#[test]
fn a_disk_that_lies_about_syncs_is_caught() {
    if fuse_is_missing() {
        return;
    }
    let is_caught = |seed: &u64| {
        let disk = PowerLossFs::new(Default::default());
        disk.honour_sync(false);
        lose_power(&disk, *seed).is_err()
    };
    let caught = (100..112).filter(is_caught).count();
    assert!(caught >= 9, "{caught} of 12");
}
