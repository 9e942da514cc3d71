//! Flash in front of the disk (docs/internals/flash.md). The rest of the store sees one device with the disk's
//! addresses; this module turns its operations into those of two devices.
//!
//! - HY1: a block's current content is its newest version in the write buffer, or else on the disk.
//! - HY2: every write to a block that is in the buffer enters the buffer, or a mount would bring the old version back.
//! - HY3: a write that bypasses the buffer completes only when it is durable. A flush therefore needs only the flash.
//! - HY4: the buffer's tail passes an entry only when the disk has its blocks durably, and no stored tag names an older
//!   version of one of its pages.
//! - HY5: a copy is dropped when its block is written, and is used only if it matches its checksum.

mod buffer;
mod copies;
mod eraser;
mod io;
mod mover;
mod opening;
mod reads;
mod scans;
mod working_set;
mod writes;

pub(super) use copies::Admission;
pub(super) use io::{Io, Part};
pub(super) use opening::newest_label;
pub(super) use working_set::Place;

use super::allocator::Allocator;
use super::api::{FlashConfig, StoreConfig, StoreError};
use super::device::{IoClass, Purpose};
use crate::format::hybrid::{Geometry, Label, Medium};
use crate::format::{BlockAddr, Identity, PAGE_BYTES, Run};
use crate::{DiskOp, DiskResult};
use ashlar_types::control::CacheStats;
use ashlar_types::{FlatMap, Tick};
use buffer::Buffer;
use bytes::Bytes;
use copies::Copies;
use eraser::Eraser;
use mover::Mover;
use opening::Opening;
use scans::ScanDetector;
use std::collections::BTreeSet;

const BLOCK: u64 = PAGE_BYTES as u64;

#[derive(Debug)]
pub(super) struct Hybrid {
    flash: FlashConfig,
    disk_has_volatile_cache: bool,
    /// The flash's newest label. Until the devices are opened, it has only the expected identity.
    label: Label,
    opening: Option<Opening>,
    buffer: Buffer,
    copies: Copies,
    /// The addresses of written blocks that the mover will offer for a copy.
    heirs: BTreeSet<BlockAddr>,
    mover: Mover,
    eraser: Eraser,
    next_request: u64,
    reads: FlatMap<u64, reads::Read>,
    writes: writes::Writes,
    stats: CacheStats,
    pub scans: ScanDetector,
    pub io: Io,
}

impl Hybrid {
    pub(super) fn new(config: &StoreConfig, flash: FlashConfig) -> Hybrid {
        let (identity, geometry) = (Identity { cluster: config.cluster, osd: config.osd }, Geometry::default());
        Hybrid {
            flash,
            disk_has_volatile_cache: config.volatile_cache,
            label: Label { identity, medium: Medium::Flash, pair: 0, seq: 0, geometry, tail: 0, mount: 0 },
            opening: Some(Opening::New { disk_bytes: config.capacity }),
            buffer: Buffer::default(),
            copies: Copies::default(),
            heirs: BTreeSet::new(),
            mover: Mover::default(),
            eraser: Eraser::default(),
            next_request: 0,
            reads: FlatMap::new(),
            writes: writes::Writes::default(),
            stats: CacheStats::default(),
            scans: ScanDetector::default(),
            io: Io::default(),
        }
    }

    pub(super) fn geometry(&self) -> Geometry {
        self.label.geometry
    }

    /// Whether the store may start operations.
    pub(super) fn is_ready(&self) -> bool {
        self.opening.is_none() && self.label.seq >= self.buffer.mount
    }

    /// Whether none of the store's operations is unfinished.
    pub(super) fn is_idle(&self) -> bool {
        self.reads.is_empty() && self.writes.is_empty() && self.io.started.is_empty()
    }

    /// Takes an operation of the store. A read that must check the disk does not set `may_use_copies`.
    pub(super) fn start(&mut self, class: IoClass, purpose: Purpose, mut op: DiskOp, may_use_copies: bool) {
        if let DiskOp::Read { at, .. } | DiskOp::Write { at, .. } = &mut op
            && let Some(on_flash) = self.label.geometry.fixed(*at)
        {
            *at = on_flash;
            return self.io.started.push((Medium::Flash, class, purpose, op));
        }
        match op {
            DiskOp::Flush => self.io.started.push((Medium::Flash, class, purpose, op)),
            DiskOp::Discard { at, len } => {
                run_at(at, len).blocks().for_each(|addr| self.copies.remove(addr));
                self.io.started.push((Medium::Disk, class, purpose, op));
            }
            DiskOp::Read { at, len } => self.start_read(class, purpose, run_at(at, len.into()), may_use_copies),
            DiskOp::Write { at, data, through } => self.start_write(class, purpose, at, data, through),
        }
    }

    /// Handles a completion. The caller has stopped the store if it was that of a failed write or flush.
    pub(super) fn on_done(&mut self, part: Part, result: DiskResult) {
        match part {
            Part::Read { request, medium, first } => self.on_read(request, medium, first, result),
            Part::Entry { position } => self.on_entry_written(position),
            Part::Bypass { request } => self.on_bypass_written(request),
            Part::BypassFlush => self.on_bypass_flushed(),
            Part::Copies(run) => self.copies.on_written(run),
            Part::TaskRead(read) => self.io.on_read(read, result),
            Part::TaskWrite(task) => self.io.on_written(task),
        }
    }

    /// Starts everything that can start. There is no allocator until the store is mounted.
    pub(super) fn poll(&mut self, now: Tick, allocator: Option<&Allocator>) -> Result<(), StoreError> {
        self.advance_opening()?;
        if self.opening.is_none() {
            self.advance_mover(now, allocator);
            self.advance_eraser();
            let floor = self.eraser.held_position().unwrap_or(self.label.tail);
            self.stats.delayed_micros += self.buffer.send(now, &self.label, floor, self.flash, &mut self.io);
            self.flush_bypassed();
            self.copies.send(&mut self.io);
        }
        Ok(())
    }

    pub(super) fn wake_at(&self) -> Option<Tick> {
        self.buffer.wake_at.into_iter().chain(self.mover.due_at).min()
    }

    /// Whether the mover needs the disk's whole time.
    pub(super) fn is_behind(&self) -> bool {
        self.buffer.pressure(&self.label) > 0
    }

    /// HY1: where a block's current content is.
    pub(super) fn locate(&self, at: u64) -> (Medium, u64) {
        let buffered = self.buffer.position_of(BlockAddr(at / BLOCK));
        let buffered = buffered.map(|position| self.label.geometry.buffer(position).byte_offset() + at % BLOCK);
        self.label.geometry.fixed(at).or(buffered).map_or((Medium::Disk, at), |at| (Medium::Flash, at))
    }

    /// Returns the copy of a page, if there is an intact one. `read` reads a block of the flash.
    pub(super) fn copy_of_page(&mut self, addr: BlockAddr, read: impl FnOnce(u64) -> DiskResult) -> Option<Bytes> {
        let slot = self.copies.hit(addr, true)?;
        let copy = read(self.label.geometry.copy(slot).byte_offset()).ok()?;
        self.copies.keep_if_matching(slot, &copy).then_some(copy)
    }

    /// Offers the verified, current content of a block for a copy.
    pub(super) fn offer(&mut self, addr: BlockAddr, block: &Bytes, why: Admission, allocator: Option<&Allocator>) {
        if !self.copies.is_congested() {
            self.copies.offer(addr, block, why, allocator);
        }
    }

    /// A client has read this block.
    pub(super) fn on_used(&mut self, place: Place, addr: BlockAddr) {
        if self.copies.uses(addr).is_some() || self.heirs.contains(&addr) {
            self.copies.working_set.insert(place);
        }
    }

    /// Lets the new version of a block, which will be written to `addr`, take the place of the old one's copy.
    pub(super) fn on_overwritten(&mut self, place: Place, addr: BlockAddr, old: impl FnOnce() -> Option<BlockAddr>) {
        if self.copies.working_set.contains(place) {
            self.heirs.insert(addr);
            // Otherwise the old copy would take up its slot until a checkpoint frees its block.
            old().into_iter().for_each(|old| self.forget(old));
        } else {
            self.heirs.remove(&addr);
        }
    }

    fn forget(&mut self, addr: BlockAddr) {
        self.copies.remove(addr);
        self.heirs.remove(&addr);
    }

    /// Lets a block's copy follow it to the address that the rewrite has started writing it to.
    pub(super) fn on_rewritten(&mut self, from: BlockAddr, to: BlockAddr, block: &Bytes, allocator: &Allocator) {
        if let Some(uses) = self.copies.uses(from) {
            self.copies.remove(from);
            self.copies.offer(to, block, Admission::Moved { uses }, Some(allocator));
        }
    }

    /// Drops the copy of a damaged block, which would hide the damage from the repair.
    pub(super) fn on_damaged(&mut self, addr: BlockAddr) {
        self.copies.remove(addr);
    }

    pub(super) fn stats(&self) -> CacheStats {
        let mut stats = self.stats;
        stats.size_bytes = self.flash.capacity;
        stats.buffer_bytes = self.label.geometry.buffer_blocks * BLOCK;
        stats.dirty_bytes = self.buffer.dirty_blocks() * BLOCK;
        stats.cached_bytes = self.copies.count() * BLOCK;
        stats
    }

    pub(super) fn assert_invariants(&self) {
        self.buffer.assert_invariants(&self.label);
        self.writes.assert_invariants();
    }

    /// Takes the operations for the devices' queues.
    pub(super) fn take_started(&mut self) -> Vec<(Medium, IoClass, Purpose, DiskOp)> {
        for (medium, _, _, op) in &self.io.started {
            if let (Medium::Flash, DiskOp::Write { data, .. }) = (medium, op) {
                self.stats.written_bytes += data.iter().map(|piece| piece.len() as u64).sum::<u64>();
            }
        }
        std::mem::take(&mut self.io.started)
    }
}

fn run_at(at: u64, len: u64) -> Run {
    Run { first: BlockAddr(at / BLOCK), count: (len / BLOCK) as u32 }
}

pub(super) fn blocks_of(bytes: &Bytes) -> impl Iterator<Item = Bytes> {
    (0..bytes.len() / PAGE_BYTES).map(|nth| bytes.slice(nth * PAGE_BYTES..(nth + 1) * PAGE_BYTES))
}

pub(super) fn zero_block() -> Bytes {
    let mut block = ashlar_types::aligned_payload(PAGE_BYTES);
    block.resize(PAGE_BYTES, 0);
    block.freeze()
}
