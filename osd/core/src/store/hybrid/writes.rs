//! Sends each of the store's writes into the write buffer, or past it to the disk.

use super::buffer::{Sent, Waiting};
use super::io::Part;
use super::{BLOCK, Hybrid, blocks_of};
use crate::DiskOp;
use crate::bug::Bug;
use crate::format::BlockAddr;
use crate::format::hybrid::{Buffered, Medium};
use crate::store::device::{IoClass, Purpose};
use ashlar_types::{Crc, FlatMap};
use bytes::Bytes;

/// A request with this much contiguous data is worth a seek.
const BYPASS_BYTES_MIN: usize = 128 << 10;

#[derive(Debug)]
struct Write {
    purpose: Purpose,
    /// Its blocks on their way into the buffer, plus one while it is on its way to the disk.
    outstanding: usize,
    needs_flush: bool,
}

#[derive(Debug, Default)]
pub(super) struct Writes {
    active: FlatMap<u64, Write>,
    /// HY3: the requests that wait for the next flush of the disk, and for the one in flight.
    unflushed: Vec<u64>,
    flushing: Vec<u64>,
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    pub(super) fn assert_invariants(&self) {
        for request in self.unflushed.iter().chain(&self.flushing) {
            assert!(
                self.active.get(request).is_some(),
                "HY3: a write that bypasses the buffer completes after its flush"
            );
        }
    }
}

impl Hybrid {
    pub(super) fn start_write(&mut self, class: IoClass, purpose: Purpose, at: u64, data: Vec<Bytes>, through: bool) {
        let is_page = matches!(purpose, Purpose::CheckpointWrite | Purpose::SpaceMapDiscard);
        // Many small requests may share one write, so the size of its pieces decides.
        let bypasses = matches!(purpose, Purpose::RewriteWrite | Purpose::WipeWrite(_))
            || (!is_page && data.iter().any(|piece| piece.len() >= BYPASS_BYTES_MIN));
        let (request, mut outstanding) = (self.next_request, usize::from(bypasses));
        self.next_request += 1;
        for (addr, bytes) in (at / BLOCK..).map(BlockAddr).zip(data.iter().flat_map(blocks_of)) {
            self.copies.remove(addr);
            if bypasses || is_page {
                self.heirs.remove(&addr);
            }
            // HY2
            if !bypasses || (self.buffer.position_of(addr).is_some() && !Bug::BypassIgnoresBuffer.is_planted()) {
                let block = Buffered { addr, crc: Crc::of(&bytes), is_page };
                self.buffer.enqueue(Waiting { request, block, bytes });
                outstanding += 1;
            }
        }
        if bypasses {
            self.io.start(Medium::Disk, class, Part::Bypass { request }, DiskOp::Write { at, data, through: false });
        }
        let needs_flush = through && !self.flash.write_through;
        self.writes.active.insert(request, Write { purpose, outstanding, needs_flush });
    }

    pub(super) fn on_entry_written(&mut self, position: u64) {
        self.buffer.on_written(position);
        while let Some(Sent { header, requests, .. }) = self.buffer.take_written() {
            // HY5: the mover may have copied an older version since the write started.
            header.blocks.iter().for_each(|block| self.copies.remove(block.addr));
            self.buffer.append(header);
            requests.into_iter().for_each(|request| self.on_part_written(request));
        }
    }

    pub(super) fn on_bypass_written(&mut self, request: u64) {
        if self.disk_has_volatile_cache { self.writes.unflushed.push(request) } else { self.on_part_written(request) }
    }

    pub(super) fn flush_bypassed(&mut self) {
        if self.writes.flushing.is_empty() && !self.writes.unflushed.is_empty() {
            self.writes.flushing = std::mem::take(&mut self.writes.unflushed);
            self.io.start(Medium::Disk, IoClass::Log, Part::BypassFlush, DiskOp::Flush);
        }
    }

    pub(super) fn on_bypass_flushed(&mut self) {
        std::mem::take(&mut self.writes.flushing).into_iter().for_each(|request| self.on_part_written(request));
    }

    fn on_part_written(&mut self, request: u64) {
        let write = self.writes.active.get_mut(&request).expect("a write is active until its last part completes");
        write.outstanding -= 1;
        if write.outstanding > 0 {
            return;
        }
        if write.needs_flush {
            self.io.started.push((Medium::Flash, IoClass::Log, write.purpose, DiskOp::Flush));
        } else {
            self.io.finished.push_back((write.purpose, Ok(Bytes::new())));
        }
        self.writes.active.remove(&request);
        self.mover.on_write();
    }
}
