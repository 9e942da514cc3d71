//! RocksDB's own files, torn or damaged.

use super::*;
use std::ops::Range;

/// Writes an entry of each size, spoils the log, and counts the entries that a start finds. `spoil` is told where each write is.
fn entries_after(sizes: &[usize], spoil: impl Fn(&mut [u8], &[Range<usize>])) -> Result<usize, StoreError> {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = settings(folder.path(), 1, 1);
    let mut store = open(&settings).expect("begun").store;
    let log = torn::logs_in(folder.path()).expect("readable").pop().expect("a log").path;
    let end = || log.metadata().expect("there").len() as usize;
    let mut writes = Vec::new();
    for (index, size) in (2..).zip(sizes) {
        let begin = end();
        let entry = LogEntry { data: vec![0x55; *size], ..entry(index, 2) };
        store.persist(vec![persist(2..index, vec![entry])]).expect("written");
        writes.push(begin..end());
    }
    drop(store);
    let mut bytes = std::fs::read(&log).expect("readable");
    spoil(&mut bytes, &writes);
    std::fs::write(&log, &bytes).expect("written");
    // As a start leaves it that was interrupted.
    std::fs::write(folder.path().join("000099.log"), []).expect("written");
    let found = open(&settings).map(|opened| opened.durable.entries.len());
    assert!(found.is_ok() || std::fs::read(&log).expect("there") == bytes, "a damaged log is left as it is");
    found
}

fn lose_sector(log: &mut [u8], write: &Range<usize>, nth: usize) {
    let sector = (write.start / 512 + nth) * 512;
    log[sector.max(write.start)..write.end.min(sector + 512)].fill(0);
}

#[test]
fn a_last_write_that_lacks_a_sector_is_dropped_and_nothing_else() {
    for (size, nth) in [(2000, 0), (2000, 2), (100_000, 0), (100_000, 100), (100_000, 195)] {
        let found = entries_after(&[10, 40_000, size], |log, writes| lose_sector(log, &writes[2], nth));
        assert_eq!(found.expect("opened"), 2, "sector {nth} of {size} bytes");
    }
}

#[test]
fn writes_behind_the_padding_of_a_block_are_whole() {
    let overhead = std::cell::Cell::new(0);
    entries_after(&[30_000], |_, writes| overhead.set(writes[0].end - 30_000)).expect("opened");
    for left in 0..=8 {
        let found = entries_after(&[32_768 - left - overhead.get(), 10, 2000], |log, writes| {
            assert_eq!(writes[0].end, 32_768 - left);
            lose_sector(log, &writes[2], 1);
        });
        assert_eq!(found.expect("opened"), 2, "{left} bytes were left");
    }
}

#[test]
fn an_earlier_write_that_lacks_a_sector_is_damage() {
    for nth in [0, 2] {
        let found = entries_after(&[10, 2000, 10], |log, writes| lose_sector(log, &writes[1], nth));
        assert!(matches!(found, Err(StoreError::Damaged { .. })), "sector {nth}: {found:?}");
    }
}

#[test]
fn zeroes_from_within_a_write_over_all_later_ones_are_damage() {
    let found = entries_after(&[10, 2000, 10, 10], |log, writes| log[writes[1].end / 512 * 512..].fill(0));
    assert!(matches!(found, Err(StoreError::Damaged { .. })), "{found:?}");
}

#[test]
fn a_length_that_has_rotted_hides_no_later_writes() {
    let found = entries_after(&[10, 10, 10], |log, writes| log[writes[1].start + 5] ^= 0x10);
    assert!(matches!(found, Err(StoreError::Damaged { .. })), "{found:?}");
}

#[test]
fn a_flipped_bit_in_the_last_write_is_not_taken_for_a_tear() {
    let found = entries_after(&[10, 2000], |log, writes| log[writes[1].start + 1000] ^= 1);
    assert!(matches!(found, Err(StoreError::Open { .. })), "{found:?}");
}

#[test]
fn the_manifest_in_use_is_never_appended_to() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut store = open(&settings(folder.path(), 1, 1)).expect("begun").store;
    let current = || std::fs::read_to_string(folder.path().join("CURRENT")).expect("readable");
    for change in changes() {
        let before = current();
        store.persist(vec![change]).expect("written");
        store.db.flush().expect("flushed");
        assert_ne!(current(), before);
    }
}
