//! Tells a write that a power loss has torn from damage in RocksDB's write-ahead log, which RocksDB can't
//! (docs/decisions/080-torn-writes-of-the-mds.md). The format: "Write Ahead Log File Format" in RocksDB's wiki.
//!
//! T1: each write is synced before the next begins. So what has another write behind it was acknowledged.
//! T2: logs are not recycled. So a sector that didn't reach the disk has zeroes where the write was to be.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

const SECTOR: usize = 512;
/// A write is cut into fragments, none of which crosses a multiple of this.
const BLOCK: usize = 32 << 10;
/// Checksum (4 bytes), length (2), kind (1).
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// What follows the last whole write of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// One write that lacks sectors.
    Torn,
    /// Something unreadable, and later writes.
    Damaged,
    /// Nothing, or what is left to RocksDB: it passes over a write that looks cut short, and refuses one with a wrong checksum.
    Other,
}

#[derive(Debug)]
pub(super) struct Log {
    pub path: PathBuf,
    pub whole_bytes: usize,
    pub tail: Tail,
}

impl Log {
    pub(super) fn cut_tail(&self) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(self.whole_bytes as u64)?;
        file.sync_all()
    }
}

/// The logs in a database's folder, oldest first; without the empty one of a start that was interrupted.
pub(super) fn logs_in(folder: &Path) -> io::Result<Vec<Log>> {
    let number = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".log")?.parse::<u64>().ok();
    let mut logs = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let bytes = match number(&path).map(|_| std::fs::read(&path)) {
            None => continue,
            // The folder is in use, which RocksDB is about to say.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => continue,
            Some(read) => read?,
        };
        if !bytes.is_empty() {
            let (whole_bytes, tail) = judge(&bytes);
            logs.push(Log { path, whole_bytes, tail });
        }
    }
    logs.sort_by_key(|log| number(&log.path));
    Ok(logs)
}

fn judge(log: &[u8]) -> (usize, Tail) {
    let (mut whole, mut at) = (0, 0);
    while let Some((kind, end)) = fragment(log, at) {
        if matches!(kind, FULL | LAST) {
            whole = end;
        }
        at = if BLOCK - end % BLOCK < HEADER { end.next_multiple_of(BLOCK) } else { end };
    }
    (whole, tail_from(log, at))
}

/// `bad`: where no good fragment begins.
fn tail_from(log: &[u8], bad: usize) -> Tail {
    // T2
    let lacks_sector_before = |end: usize| {
        let part = |nth: usize| log.get(bad.max(nth * SECTOR)..log.len().min((nth + 1) * SECTOR));
        let mut parts = (bad / SECTOR..end.div_ceil(SECTOR)).filter_map(part);
        parts.any(|part| !part.is_empty() && part.iter().all(|byte| *byte == 0))
    };
    let claimed = header(log, bad).filter(|_| !lacks_sector_before(bad + HEADER));
    // T1. What the bad fragment claims may be wrong, so the next may begin anywhere.
    let has_successor = |(kind, end): (u8, usize)| matches!(kind, FULL | LAST) && end < log.len();
    let mut later = (bad..log.len()).filter_map(|at| fragment(log, at));
    if claimed.is_some_and(has_successor) || later.any(|good| matches!(good.0, FULL | FIRST) || has_successor(good)) {
        Tail::Damaged
    } else if lacks_sector_before(claimed.map_or(bad + HEADER, |(_, end)| end)) {
        Tail::Torn
    } else {
        Tail::Other
    }
}

/// The kind and the end of a fragment that may begin here.
fn header(log: &[u8], at: usize) -> Option<(u8, usize)> {
    let [.., low, high, kind] = *log.get(at..)?.first_chunk::<HEADER>()?;
    let len = HEADER + usize::from(u16::from_le_bytes([low, high]));
    (matches!(kind, FULL | FIRST | MIDDLE | LAST) && at % BLOCK + len <= BLOCK).then_some((kind, at + len))
}

/// The same, if its checksum is right.
fn fragment(log: &[u8], at: usize) -> Option<(u8, usize)> {
    let (kind, end) = header(log, at)?;
    let bytes = log.get(at..end)?;
    // Of the kind and the payload, and "masked" (util/crc32c.h).
    let checksum = crc32c::crc32c(&bytes[HEADER - 1..]).rotate_right(15).wrapping_add(0xa282_ead8);
    bytes.starts_with(&checksum.to_le_bytes()).then_some((kind, end))
}
