//! fsck: every invariant of a disk that is not mounted. Reads only.
//! It reads the whole index, and so also checks the space map block by block, which a mount does not.

use super::allocator::Allocator;
use super::offline::{Offline, ReadAt, read_index_page};
use super::state::State;
use crate::format::index_page::{QUARTERS, SLOTS, Slot};
use crate::format::space_map::PageSummary;
use crate::format::superblock::{LOG_AT, Superblock};
use crate::format::{BlockAddr, PAGE_BYTES, Run};
use ashlar_types::{BLOCK_BYTES, ChunkId, Crc, PgId, Version};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// What was found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FsckReport {
    /// What is not as it must be. None: the disk is clean.
    pub problems: Vec<String>,
    /// What a crash may leave, and what is remembered.
    pub notes: Vec<String>,
    pub pgs: u64,
    pub chunks: u64,
    pub index_pages: u64,
    pub prepared_writes: u64,
    pub log_batches: u64,
    /// In blocks of 4096 bytes.
    pub blocks_total: u64,
    /// Holding data that something names.
    pub blocks_data: u64,
    /// Superblocks, log, directory, checkpoint and index pages.
    pub blocks_structure: u64,
    /// Whose contents were read and compared with their checksums.
    pub blocks_verified: u64,
}

impl FsckReport {
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty()
    }
}

impl fmt::Display for FsckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for problem in &self.problems {
            writeln!(f, "problem: {problem}")?;
        }
        for note in &self.notes {
            writeln!(f, "note: {note}")?;
        }
        writeln!(
            f,
            "{} PGs, {} chunks, {} index pages, {} prepared writes, {} log batches",
            self.pgs, self.chunks, self.index_pages, self.prepared_writes, self.log_batches
        )?;
        writeln!(
            f,
            "{} blocks: {} data ({} verified), {} structures, {} free",
            self.blocks_total,
            self.blocks_data,
            self.blocks_verified,
            self.blocks_structure,
            self.blocks_total.saturating_sub(self.blocks_data + self.blocks_structure)
        )?;
        write!(f, "{}", if self.is_clean() { "clean" } else { "NOT CLEAN" })
    }
}

/// Who names a block.
#[derive(Clone, Copy, Debug)]
enum Owner {
    Structure(&'static str),
    Index(PgId, ChunkId, u16),
    Prepared(PgId, ChunkId, Version),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Structure(what) => write!(f, "{what}"),
            Owner::Index(pg, chunk, block) => write!(f, "block {block} of {chunk} ({pg})"),
            Owner::Prepared(pg, chunk, version) => write!(f, "prepared write {version} of {chunk} ({pg})"),
        }
    }
}

struct Checker<'a> {
    read: ReadAt<'a>,
    report: FsckReport,
    /// The blocks that have an owner so far. Remembering who that is would take 10 GiB of memory per TiB.
    owned: Allocator,
    space_map: Option<&'a Allocator>,
    checks_data: bool,
    /// Bad blocks that a crash may have left so.
    unproven: u64,
    /// What prepared merges move, until it was found in the chunk below (S4): PG, chunk, block; where it is.
    moved: BTreeMap<(PgId, ChunkId, u16), Option<BlockAddr>>,
    /// The checkpoint's lone changes, by their data's place: a split in the log may have given them to another PG.
    carried: BTreeMap<BlockAddr, Slot>,
    superblock: Superblock,
}

/// Checks a disk. With `check_data`, every block of data is read and compared with its checksum.
pub fn fsck(read: ReadAt<'_>, check_data: bool) -> FsckReport {
    let offline = Offline::load(read);
    let Some(superblock) = offline.superblock else {
        return FsckReport { problems: offline.problems, notes: offline.notes, ..FsckReport::default() };
    };
    let mut checker = Checker {
        read,
        report: FsckReport {
            problems: offline.problems.clone(),
            notes: offline.notes.clone(),
            ..FsckReport::default()
        },
        owned: Allocator::new(superblock.capacity / PAGE_BYTES as u64),
        space_map: offline.space_map.as_ref(),
        checks_data: check_data,
        unproven: 0,
        moved: BTreeMap::new(),
        carried: BTreeMap::new(),
        superblock,
    };
    checker.report.blocks_total = superblock.capacity / PAGE_BYTES as u64;
    checker.report.log_batches = offline.scan.batches.len() as u64;
    checker.structures(&offline);
    checker.state(&offline.state);
    if let Some(why) = &offline.space_map_problem {
        checker.problem(format!("{why}; the next start rebuilds the allocator from the index"));
    }
    if checker.unproven > 0 {
        checker.report.notes.push(format!(
            "{} blocks written since the last checkpoint are bad, which can happen after a power failure",
            checker.unproven
        ));
    }
    checker.report
}

impl Checker<'_> {
    fn problem(&mut self, what: String) {
        self.report.problems.push(what);
    }

    fn own(&mut self, addr: BlockAddr, owner: Owner) {
        let first = (LOG_AT + self.superblock.log_bytes) / PAGE_BYTES as u64;
        if addr.0 < first || addr.byte_offset() >= self.superblock.capacity {
            return self.problem(format!("{owner} points to {addr}, which is outside the data area"));
        }
        if !self.owned.is_free(addr) {
            return self.problem(format!("{addr} belongs to {owner}, and to something else too"));
        }
        self.owned.load(Run::one(addr), u64::MAX);
        match owner {
            Owner::Structure(_) => self.report.blocks_structure += 1,
            Owner::Index(..) | Owner::Prepared(..) => self.report.blocks_data += 1,
        }
    }

    fn structures(&mut self, offline: &Offline) {
        self.report.blocks_structure = (LOG_AT + self.superblock.log_bytes) / PAGE_BYTES as u64;
        offline.chain.iter().for_each(|addr| self.own(*addr, Owner::Structure("a checkpoint page")));
        for leaf in &offline.body.leaves {
            self.own(leaf.addr, Owner::Structure("a directory page"));
        }
        for leaf in &offline.tables.dropped {
            self.own(leaf.addr, Owner::Structure("a page of dropped chunks"));
        }
        for addr in offline.tables.fences.runs().chain(offline.tables.space_map.runs()).flat_map(Run::blocks) {
            self.own(addr, Owner::Structure("a table page"));
        }
        for (addr, page) in &offline.changes {
            self.own(*addr, Owner::Structure("a change page"));
            self.carried.extend(page.changes.iter().filter_map(|change| Some((change.slot().addr()?, change.slot()))));
        }
    }

    fn state(&mut self, state: &State) {
        for (pg, mem) in state.pgs.iter() {
            self.report.pgs += 1;
            let mut newest: BTreeMap<ChunkId, Version> = BTreeMap::new();
            for ((chunk, version), entry) in mem.prepared.iter() {
                self.report.prepared_writes += 1;
                let committed = mem.directory.get(*chunk).map(|e| e.committed).unwrap_or_default();
                let before = newest.insert(*chunk, *version).unwrap_or(committed);
                if entry.public.write.prev != before {
                    self.problem(format!(
                        "prepared write {version} of {chunk} ({pg}) follows {}, not {before}",
                        entry.public.write.prev
                    ));
                }
                let crcs = entry.public.write.change.local_crcs();
                if let Some(below) = entry.public.write.merged_chunk() {
                    for moved in &entry.moved {
                        let (part, block) = moved.locate(below);
                        self.moved.insert((*pg, part, block.0), moved.addr());
                    }
                }
                for (addr, crc) in entry.runs.iter().flat_map(|run| run.blocks()).zip(crcs) {
                    self.own(addr, Owner::Prepared(*pg, *chunk, *version));
                    self.verify(addr, crc, Owner::Prepared(*pg, *chunk, *version), true);
                }
            }
            for entry in mem.directory.iter() {
                self.report.chunks += u64::from(!entry.chunk().is_shards());
                let Some(owner) = mem.directory.get(entry.chunk().owner()) else {
                    self.problem(format!("shards of {} ({pg}) exist, but the chunk does not", entry.chunk().owner()));
                    continue;
                };
                if entry.is_lost() {
                    self.report.notes.push(format!("{} ({pg}) has blocks whose state was lost", entry.chunk()));
                }
                for quarter in 0..QUARTERS as u8 {
                    self.quarter(state, *pg, entry.chunk(), owner.committed, quarter);
                }
            }
        }
        for (pg, chunk, block) in std::mem::take(&mut self.moved).into_keys() {
            self.problem(format!(
                "a prepared merge moves block {block} of {chunk} ({pg}), which does not match the merge record"
            ));
        }
    }

    fn quarter(&mut self, state: &State, pg: PgId, chunk: ChunkId, committed: Version, quarter: u8) {
        let view = state.view(pg, chunk, quarter).expect("the directory names the chunk");
        let mut page_slots = None;
        if !view.page.is_none() {
            self.report.index_pages += 1;
            let addr = view.page.addr();
            self.own(addr, Owner::Structure("an index page"));
            match read_index_page(self.read, self.superblock.identity, (chunk, quarter), view.page) {
                Ok(page) => {
                    self.check_space_map(state, addr, &page.slots);
                    page_slots = Some(page.slots);
                }
                Err(why) => self.problem(format!("index page of quarter {quarter} of {chunk} ({pg}) at {addr}: {why}")),
            }
        }
        for slot in 0..SLOTS {
            let block = u16::from(quarter) * SLOTS as u16 + slot as u16;
            let in_page = page_slots.as_ref().map(|s| s[slot]).unwrap_or_default();
            let in_delta = view.get(slot as u8);
            let now = in_delta.unwrap_or(in_page);
            if now != Slot::Never && self.moved.get(&(pg, chunk, block)) == Some(&now.addr()) {
                self.moved.remove(&(pg, chunk, block));
            }
            // A newer state lies over an older one, whose block is kept until the next checkpoint.
            for (is_current, slot) in [(in_delta.is_none(), Some(in_page)), (true, in_delta)] {
                let Some(Slot::Present { addr, crc, stamp }) = slot else { continue };
                self.own(addr, Owner::Index(pg, chunk, block));
                if stamp > committed {
                    self.problem(format!(
                        "block {block} of {chunk} ({pg}) has version {stamp}, but the chunk is only at {committed}"
                    ));
                }
                if is_current {
                    let is_carried = self.carried.get(&addr) == in_delta.as_ref();
                    self.verify(addr, crc, Owner::Index(pg, chunk, block), in_delta.is_some() && !is_carried);
                }
            }
        }
    }

    /// The map has as many blocks as the summaries say, so it has no others if it has these.
    fn check_space_map(&mut self, state: &State, page: BlockAddr, slots: &[Slot; SLOTS]) {
        let summary = state.summaries.get(page);
        let Some(map) = self.space_map.filter(|_| !summary.is_unreadable) else { return };
        if *summary != PageSummary::of(slots) {
            self.problem(format!("the space map has a wrong summary of the index page at {page}"));
        }
        if let Some(addr) = slots.iter().filter_map(|slot| slot.addr()).find(|addr| !map.is_indexed(*addr)) {
            self.problem(format!("the space map lists {addr} as free, but the index page at {page} refers to it"));
        }
    }

    /// A block that was written since the last checkpoint may never have been acknowledged; mount tells.
    fn verify(&mut self, addr: BlockAddr, crc: Crc, owner: Owner, is_recent: bool) {
        if !self.checks_data {
            return;
        }
        self.report.blocks_verified += 1;
        let why = match (self.read)(addr.byte_offset(), BLOCK_BYTES) {
            Ok(bytes) if Crc::of(&bytes) == crc => return,
            Ok(bytes) => format!("checksum {}, expected {crc}", Crc::of(&bytes)),
            Err(why) => why.to_string(),
        };
        self.unproven += u64::from(is_recent);
        let list = if is_recent { &mut self.report.notes } else { &mut self.report.problems };
        list.push(format!("{owner} at {addr}: {why}"));
    }
}
