//! Operations on the devices of a stopped OSD: adding a cache, draining it, and reading a pair as one disk.

pub use super::api::PairError;
pub use crate::format::hybrid::{Label, Medium};

use super::ReadAt;
use super::api::{StoreConfig, StoreError};
use super::device::{Purpose, describe};
use super::hybrid::{Hybrid, newest_label, zero_block};
use super::mount::choose_superblock;
use super::offline::Offline;
use super::space::fixed_blocks;
use crate::format::hybrid::{Geometry, WAYS, encode_tags};
use crate::format::superblock::{LOG_AT, SLOTS, Superblock};
use crate::format::{BlockAddr, Identity, PAGE_BYTES};
use crate::{DiskOp, DiskResult};
use ashlar_types::{Crc, Tick};
use bytes::Bytes;
use std::io;
use std::ops::Range;

const BLOCK: u64 = PAGE_BYTES as u64;
/// The blocks of one large read or write.
const PIECE_BLOCKS: usize = 256;

/// Performs an operation and waits for it.
pub type Perform<'a> = &'a mut dyn FnMut(Medium, DiskOp) -> DiskResult;

/// The size of the smallest cache for a store: its log, its full index and a write buffer.
pub fn flash_bytes_min(capacity: u64, log_bytes: u64) -> u64 {
    Geometry::flash_blocks_min(capacity / BLOCK, fixed_blocks(log_bytes.max(super::LOG_BYTES_MIN))) * BLOCK
}

/// Returns the label of either device of a pair.
pub fn label(read: ReadAt<'_>) -> Option<Label> {
    newest_label(&SLOTS.map(|at| read(at, BLOCK as u32).unwrap_or_default().into())).map(|(_, label)| label)
}

/// Gives a formatted disk the cache in `config.flash`, whatever that contains. `pair` must be random. The disk's first
/// label is the commit point, so an interrupted call leaves either the plain disk or the pair, and can be repeated.
pub fn attach(config: &StoreConfig, pair: u64, perform: Perform<'_>) -> Result<(), StoreError> {
    let have = config.flash.ok_or(PairError::Missing)?.capacity;
    let slots = read_slots(perform, Medium::Disk, 0)?;
    if newest_label(&slots).is_some() {
        View::open(config, perform)?;
        // An interrupted call may have left the label in the disk's volatile cache.
        return run(perform, Medium::Disk, DiskOp::Flush).map(drop);
    }
    let superblock = superblock_of(config, &slots)?;
    let Superblock { identity, capacity, log_bytes, .. } = superblock;
    let geometry = Geometry::new(capacity / BLOCK, fixed_blocks(log_bytes), have / BLOCK)
        .ok_or(PairError::TooSmall { have, need: flash_bytes_min(capacity, log_bytes) })?;
    // Positions start at the second lap, so that every block of the buffer has an earlier one.
    let label =
        Label { identity, medium: Medium::Flash, pair, seq: 1, geometry, tail: geometry.buffer_blocks, mount: 0 };
    run(perform, Medium::Disk, DiskOp::Flush)?;
    for (at, page) in SLOTS.into_iter().zip(slots) {
        write_durably(perform, Medium::Flash, at, label.encode())?;
        write_durably(perform, Medium::Flash, LOG_AT + at, page)?;
    }
    for first in (0..geometry.sets as usize).step_by(PIECE_BLOCKS) {
        let sets = (first..geometry.sets as usize).take(PIECE_BLOCKS);
        let data = sets.map(|set| encode_tags(&[(0, Crc(0)); WAYS], &label, set)).collect();
        run(perform, Medium::Flash, DiskOp::Write { at: geometry.tags(first).byte_offset(), data, through: false })?;
    }
    copy_log(perform, log_bytes, Medium::Disk, Medium::Flash)?;
    // A torn first label must leave the current superblock.
    for slot in [superblock.seq + 1, superblock.seq].map(|seq| SLOTS[(seq % 2) as usize]) {
        write_durably(perform, Medium::Disk, slot, Label { medium: Medium::Disk, ..label }.encode())?;
    }
    Ok(())
}

/// The faults of the cache device that a drain has met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drained {
    /// Blocks of the write buffer that could not be read. A deep scrub repairs what they held from other OSDs.
    pub damaged: u64,
    /// Blocks that did not read back as zeroes, and may still hold data.
    pub unverified: u64,
}

/// Moves everything from the cache to the disk, which then works alone, and erases the volumes' data from the cache.
/// Replacing the disk's last label is the commit point, and an interrupted call can be repeated.
pub fn detach(config: &StoreConfig, perform: Perform<'_>) -> Result<Drained, StoreError> {
    let mut drained = Drained::default();
    let on_disk = read_slots(perform, Medium::Disk, 0)?;
    if let Ok(plain) = superblock_of(config, &on_disk) {
        let is_own = |(_, label): (usize, Label)| (label.identity, label.medium) == (plain.identity, Medium::Flash);
        if !newest_label(&read_slots(perform, Medium::Flash, 0)?).is_some_and(is_own) {
            return Ok(drained);
        }
        if superblock_of(config, &read_slots(perform, Medium::Flash, LOG_AT)?).is_ok_and(|own| own.seq > plain.seq) {
            return Err(PairError::Older(Medium::Disk).into());
        }
        run(perform, Medium::Disk, DiskOp::Flush)?;
    } else {
        let mut hybrid = new_hybrid(config)?;
        drive(&mut hybrid, perform, Hybrid::is_ready)?;
        hybrid.begin_erasure();
        drive(&mut hybrid, perform, |hybrid| hybrid.erased().is_some())?;
        drained = Drained { damaged: hybrid.stats().damaged_blocks, unverified: hybrid.erased().unwrap_or(0) };
        repair_root_pages(&mut hybrid, perform)?;
        let slots = read_slots(perform, Medium::Flash, LOG_AT)?;
        let superblock = superblock_of(config, &slots)?;
        copy_log(perform, superblock.log_bytes, Medium::Flash, Medium::Disk)?;
        for slot in [superblock.seq, superblock.seq + 1].map(|seq| (seq % 2) as usize) {
            write_durably(perform, Medium::Disk, SLOTS[slot], slots[slot].clone())?;
        }
    }
    SLOTS.into_iter().try_for_each(|at| write_durably(perform, Medium::Flash, at, zero_block()))?;
    Ok(drained)
}

/// Mounts have used the copies of the pages that they need. Damage to one of them on the disk since the last deep scrub
/// would therefore show only without the cache, and cost the whole OSD.
fn repair_root_pages(hybrid: &mut Hybrid, perform: Perform<'_>) -> Result<(), StoreError> {
    let mut repairs = Vec::new();
    Offline::load(&mut |at, len| {
        let mut read = |(medium, at), len| perform(medium, DiskOp::Read { at, len });
        // The buffer is empty, so each read is on one device. An unreadable page fails its checksum.
        let mut bytes = read(hybrid.locate(at), len).map_or_else(|_| vec![0; len as usize], Vec::from);
        for (addr, page) in (at / BLOCK..).map(BlockAddr).zip(bytes.as_chunks_mut::<PAGE_BYTES>().0) {
            let copy = hybrid.copy_of_page(addr, |at| read((Medium::Flash, at), BLOCK as u32));
            if let Some(copy) = copy.filter(|copy| copy[..] != page[..]) {
                page.copy_from_slice(&copy);
                repairs.push((addr, copy));
            }
        }
        Ok(bytes)
    });
    repairs.into_iter().try_for_each(|(addr, page)| write_durably(perform, Medium::Disk, addr.byte_offset(), page))
}

/// A pair as the store sees it, for the tools that only read.
#[derive(Debug)]
pub struct View(Box<Hybrid>);

impl View {
    /// Checks that the devices belong together. The size of the disk is not checked.
    pub fn open(config: &StoreConfig, perform: Perform<'_>) -> Result<View, StoreError> {
        let mut hybrid = new_hybrid(&StoreConfig { capacity: u64::MAX, ..config.clone() })?;
        drive(&mut hybrid, perform, Hybrid::has_found_entries)?;
        Ok(View(Box::new(hybrid)))
    }

    /// Where the current content of the store's offset `at` is.
    pub fn locate(&self, at: u64) -> (Medium, u64) {
        self.0.locate(at)
    }

    pub fn read(&self, perform: Perform<'_>, at: u64, len: u32) -> io::Result<Vec<u8>> {
        let places: Vec<_> = (at..at + u64::from(len)).step_by(PAGE_BYTES).map(|at| self.locate(at)).collect();
        let mut bytes = Vec::with_capacity(len as usize);
        for part in places.chunk_by(|(medium, at), next| (*medium, at + BLOCK) == *next) {
            let read = DiskOp::Read { at: part[0].1, len: (part.len() * PAGE_BYTES) as u32 };
            bytes.extend_from_slice(&perform(part[0].0, read).map_err(|error| io::Error::new(error.kind, error))?);
        }
        Ok(bytes)
    }

    /// The bytes of the flash that hold the copies and their tags. Damage there loses nothing.
    pub fn copies(&self) -> Range<u64> {
        self.0.geometry().tags(0).byte_offset()..self.0.geometry().flash_bytes()
    }
}

fn new_hybrid(config: &StoreConfig) -> Result<Hybrid, PairError> {
    Ok(Hybrid::new(config, config.flash.ok_or(PairError::Missing)?))
}

fn drive(hybrid: &mut Hybrid, perform: Perform<'_>, is_done: impl Fn(&Hybrid) -> bool) -> Result<(), StoreError> {
    loop {
        hybrid.poll(Tick(0), None)?;
        if is_done(hybrid) {
            return Ok(());
        }
        assert!(!hybrid.io.started.is_empty(), "an unfinished task has operations");
        for (medium, _, purpose, op) in hybrid.take_started() {
            let Purpose::Hybrid(part) = purpose else { unreachable!("the store is not running") };
            let is_read = matches!(op, DiskOp::Read { .. });
            hybrid.on_done(part, if is_read { perform(medium, op) } else { Ok(run(perform, medium, op)?) });
        }
    }
}

fn run(perform: Perform<'_>, medium: Medium, operation: DiskOp) -> Result<Bytes, StoreError> {
    let (op, at, len) = describe(medium, &operation);
    perform(medium, operation).map_err(|source| StoreError::Device { op, at, len, source })
}

fn write_durably(perform: Perform<'_>, medium: Medium, at: u64, page: Bytes) -> Result<(), StoreError> {
    run(perform, medium, DiskOp::Write { at, data: vec![page], through: false })?;
    run(perform, medium, DiskOp::Flush).map(drop)
}

fn read_slots(perform: Perform<'_>, medium: Medium, from: u64) -> Result<Vec<Bytes>, StoreError> {
    SLOTS.iter().map(|at| run(perform, medium, DiskOp::Read { at: from + at, len: BLOCK as u32 })).collect()
}

fn superblock_of(config: &StoreConfig, slots: &[Bytes]) -> Result<Superblock, StoreError> {
    let results: Vec<DiskResult> = slots.iter().cloned().map(Ok).collect();
    choose_superblock(&results, Identity { cluster: config.cluster, osd: config.osd })
}

fn copy_log(perform: Perform<'_>, log_bytes: u64, from: Medium, to: Medium) -> Result<(), StoreError> {
    let start = |medium| if medium == Medium::Flash { 2 * LOG_AT } else { LOG_AT };
    for offset in (0..log_bytes).step_by(PIECE_BLOCKS * PAGE_BYTES) {
        let len = (log_bytes - offset).min(PIECE_BLOCKS as u64 * BLOCK) as u32;
        let data = vec![run(perform, from, DiskOp::Read { at: start(from) + offset, len })?];
        run(perform, to, DiskOp::Write { at: start(to) + offset, data, through: false })?;
    }
    run(perform, to, DiskOp::Flush).map(drop)
}
