//! A disk seen offline: everything that mount would read, without changing a byte, going on where something is damaged. What is not
//! right is collected as problems. Used by [`inspect`](super::inspect) and [`fsck`](super::fsck).

use super::allocator::Allocator;
use super::directory::Leaf;
use super::log_scan::{LogScan, Ring, scan};
use super::replay::Replay;
use super::state::State;
use super::table::{Damage, first_page, read_segment};
use super::{fence_table, space_map};
use crate::format::change_page::ChangePage;
use crate::format::checkpoint::{ChainPage, CheckpointBody, LeafRef, Tables};
use crate::format::directory_page::{DirectoryPage, PageRef};
use crate::format::index_page::{IndexPage, PagePlace};
use crate::format::superblock::{LOG_AT, SLOTS, Superblock};
use crate::format::table::Table;
use crate::format::{BlockAddr, FormatError, Identity, PAGE_BYTES};
use ashlar_types::ChunkId;
use std::collections::BTreeSet;
use std::io;

/// Reads that many bytes at a byte of the disk. Both are multiples of 4096.
pub type ReadAt<'a> = &'a mut dyn FnMut(u64, u32) -> io::Result<Vec<u8>>;

const LOG_READ_BYTES: u64 = 1 << 20;

/// Of a chunk's quarter; or why it can't be had.
pub(super) fn read_index_page(
    read: ReadAt<'_>,
    identity: Identity,
    (chunk, quarter): (ChunkId, u8),
    page: PageRef,
) -> Result<IndexPage, String> {
    let bytes = read(page.addr().byte_offset(), PAGE_BYTES as u32).map_err(|e| e.to_string())?;
    IndexPage::decode(&bytes, identity, PagePlace::of(chunk, quarter, page)).map_err(|e| e.to_string())
}

fn read_table(
    read: ReadAt<'_>,
    identity: Identity,
    table: &Table,
    mut apply: impl FnMut(&[u8]) -> Result<(), FormatError>,
) -> Result<(), Damage> {
    table.segments.iter().try_for_each(|segment| {
        let bytes = read_segment(segment, identity, |run| read(run.first.byte_offset(), run.bytes() as u32).ok())?;
        apply(&bytes).map_err(|error| (first_page(segment), error))
    })
}

fn read_leaf(read: ReadAt<'_>, superblock: Superblock, at: &LeafRef) -> Result<(Leaf, DirectoryPage), String> {
    let bytes = read(at.addr.byte_offset(), PAGE_BYTES as u32).map_err(|e| e.to_string())?;
    let leaf = Leaf::decode(&bytes, at, superblock.identity, superblock.capacity).map_err(|e| e.to_string())?;
    Ok((leaf, DirectoryPage::decode(&bytes, superblock.identity).map_err(|e| e.to_string())?.0))
}

/// What was found. Later parts are empty where an earlier one could not be read.
pub(super) struct Offline {
    /// Each slot's superblock, or why there is none.
    pub slots: [Result<Superblock, String>; 2],
    pub superblock: Option<Superblock>,
    pub chain: Vec<BlockAddr>,
    pub body: CheckpointBody,
    pub leaves: Vec<(BlockAddr, DirectoryPage)>,
    pub changes: Vec<(BlockAddr, ChangePage)>,
    pub tables: Tables,
    /// The indexed blocks, if the checkpoint has a usable space map. `state` then has its summaries.
    pub space_map: Option<Allocator>,
    /// Why it is not usable. That costs no data.
    pub space_map_problem: Option<String>,
    pub ring: Vec<u8>,
    pub scan: LogScan,
    /// After replay; as far as it went.
    pub state: State,
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

impl Offline {
    pub(super) fn load(read: ReadAt<'_>) -> Offline {
        let slots = SLOTS.map(|at| {
            let page = read(at, PAGE_BYTES as u32).map_err(|e| e.to_string())?;
            let superblock = Superblock::decode(&page).map_err(|e| e.to_string())?;
            if superblock.slot() == at { Ok(superblock) } else { Err("it belongs in the other slot".to_owned()) }
        });
        let superblock = slots.iter().flatten().max_by_key(|s| s.seq).copied();
        let mut offline = Offline {
            slots,
            superblock,
            chain: Vec::new(),
            body: CheckpointBody::default(),
            leaves: Vec::new(),
            changes: Vec::new(),
            tables: Tables::default(),
            space_map: None,
            space_map_problem: None,
            ring: Vec::new(),
            scan: LogScan::default(),
            state: State::default(),
            problems: Vec::new(),
            notes: Vec::new(),
        };
        match superblock {
            Some(superblock) => offline.load_from(read, superblock),
            None => offline.problems.push(
                "there is no valid superblock: this is not an Ashlar OSD, or the start of the disk is damaged".into(),
            ),
        }
        offline
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        self.superblock.map(|s| s.identity)
    }

    fn load_from(&mut self, read: ReadAt<'_>, superblock: Superblock) {
        for (slot, at) in self.slots.iter().zip(SLOTS) {
            if let Err(why) = slot
                && superblock.seq > 0
            {
                self.notes.push(format!("the superblock slot at {at} holds no valid superblock: {why}"));
            }
        }
        self.state.damaged = superblock.damaged;
        self.state.seen = superblock.seen;
        if superblock.damaged {
            self.notes
                .push("the store is marked as damaged, and not all of its placement groups have been repaired".into());
        }
        if !superblock.checkpoint.is_none() && self.load_chain(read, superblock) {
            self.load_leaves(read, superblock);
            self.load_tables(read, superblock);
        }
        self.load_log(read, superblock);
        self.replay(superblock);
    }

    /// False if the checkpoint cannot be read whole.
    fn load_chain(&mut self, read: ReadAt<'_>, superblock: Superblock) -> bool {
        let (mut next, mut payload) = (superblock.checkpoint, Vec::new());
        let mut seen = BTreeSet::new();
        while !next.is_none() {
            let page = read(next.byte_offset(), PAGE_BYTES as u32).map_err(|e| e.to_string());
            let number = self.chain.len() as u32;
            let decoded = page.and_then(|page| {
                let (page, bytes) =
                    ChainPage::decode(&page, superblock.identity, superblock.seq, number).map_err(|e| e.to_string())?;
                payload.extend_from_slice(bytes);
                Ok(page.next)
            });
            self.chain.push(next);
            match decoded {
                Ok(_) if !seen.insert(next) => {
                    self.problems.push(format!("checkpoint page {number} at {next} is in the chain twice"));
                    return false;
                }
                Ok(after) => next = after,
                Err(why) => {
                    self.problems.push(format!("checkpoint page {number} at {next}: {why}"));
                    return false;
                }
            }
        }
        match CheckpointBody::decode(&payload, superblock.has_changes, superblock.is_format_2) {
            Ok(body) => self.body = body,
            Err(why) => self.problems.push(format!("checkpoint {}: {why}", superblock.seq)),
        }
        true
    }

    fn load_leaves(&mut self, read: ReadAt<'_>, superblock: Superblock) {
        for at in &self.body.leaves {
            match read_leaf(read, superblock, at) {
                Ok((leaf, page)) => {
                    if !self.state.pg_mut(at.pg).directory.append(leaf) {
                        self.problems.push(format!("directory page at {}: its chunks are out of order", at.addr));
                    }
                    self.leaves.push((at.addr, page));
                }
                Err(why) => self.problems.push(format!("directory page at {}: {why}", at.addr)),
            }
        }
        for leaf in self.body.changes.clone() {
            let page = read(leaf.addr.byte_offset(), PAGE_BYTES as u32).map_err(|e| e.to_string());
            let decoded =
                page.and_then(|page| ChangePage::decode(&page, superblock.identity).map_err(|e| e.to_string()));
            let known = decoded.and_then(|(page, crc)| {
                self.changes.push((leaf.addr, page.clone()));
                self.state.append_changes(&leaf, page, crc).map_err(|e| e.to_string())
            });
            if let Err(why) = known {
                self.problems.push(format!("change page at {}: {why}", leaf.addr));
            }
        }
    }

    fn load_tables(&mut self, read: ReadAt<'_>, superblock: Superblock) {
        self.tables = self.body.tables.take().unwrap_or_default();
        let apply = |bytes: &[u8]| fence_table::apply(bytes, &mut self.body.pgs);
        if self.tables.fences.is_complete()
            && let Err((at, why)) = read_table(read, superblock.identity, &self.tables.fences, apply)
        {
            self.problems.push(format!("fence table at {at}: {why}"));
        }
        if self.tables.space_map.is_complete() && self.problems.is_empty() {
            match self.load_space_map(read, superblock) {
                Ok(allocator) => self.space_map = Some(allocator),
                Err(why) => self.space_map_problem = Some(why),
            }
        }
    }

    fn load_space_map(&mut self, read: ReadAt<'_>, superblock: Superblock) -> Result<Allocator, String> {
        for at in &self.tables.dropped {
            let (leaf, _) = read_leaf(read, superblock, at)
                .map_err(|why| format!("list of dropped chunks at {}: {why}", at.addr))?;
            self.state.dropped.load_leaf(at.pg, leaf);
        }
        let mut allocator = Allocator::new(superblock.capacity / PAGE_BYTES as u64);
        let apply = |bytes: &[u8]| space_map::apply(bytes, &mut allocator, &mut self.state.summaries);
        read_table(read, superblock.identity, &self.tables.space_map, apply)
            .map_err(|(at, why)| format!("space map at {at}: {why}"))?;
        space_map::check(&allocator, self.tables.fingerprint, superblock.log_bytes, &mut self.state)
            .map_err(|why| format!("space map: {why}"))?;
        Ok(allocator)
    }

    fn load_log(&mut self, read: ReadAt<'_>, superblock: Superblock) {
        let mut at = 0;
        while at < superblock.log_bytes {
            let len = (superblock.log_bytes - at).min(LOG_READ_BYTES);
            match read(LOG_AT + at, len as u32) {
                Ok(bytes) if bytes.len() as u64 == len => self.ring.extend_from_slice(&bytes),
                _ => self.load_log_pieces(read, LOG_AT + at, len),
            }
            at += len;
        }
        self.scan = scan(&Ring(&self.ring), &superblock);
        if let Some(damage) = &self.scan.damage {
            self.problems.push(damage.clone());
        } else if self.scan.torn_bytes > 0 {
            self.notes.push(format!(
                "the log has a torn tail of {} bytes, which was never acknowledged",
                self.scan.torn_bytes
            ));
        }
        if self.scan.checkpoint_seen > superblock.seq {
            let seen = self.scan.checkpoint_seen;
            self.problems.push(format!(
                "the log refers to checkpoint {seen}, but the newest valid superblock has checkpoint {}",
                superblock.seq
            ));
        }
    }

    fn load_log_pieces(&mut self, read: ReadAt<'_>, from: u64, len: u64) {
        for at in (from..from + len).step_by(PAGE_BYTES) {
            match read(at, PAGE_BYTES as u32) {
                Ok(bytes) if bytes.len() == PAGE_BYTES => self.ring.extend_from_slice(&bytes),
                _ => {
                    self.problems.push(format!("the log cannot be read at {at}"));
                    self.ring.resize(self.ring.len() + PAGE_BYTES, 0);
                }
            }
        }
    }

    fn replay(&mut self, superblock: Superblock) {
        let (ring, scan) = (std::mem::take(&mut self.ring), std::mem::take(&mut self.scan));
        let mut replay = Replay::new(ring, scan, self.body.clone(), &self.state);
        if let Err(error) = replay.run(&superblock, &mut self.state) {
            self.problems.push(format!("log replay failed: {error}"));
        }
        (self.ring, self.scan) = replay.into_parts();
    }

    /// Records of each good batch of the log.
    pub(super) fn records(&self, nth: usize) -> Result<Vec<crate::format::log_record::Record>, FormatError> {
        Ring(&self.ring).records(&self.scan.batches[nth])
    }
}
