//! The write buffer: a ring of entries on flash, each a header and the blocks that it lists. Positions count blocks and
//! never wrap. Entries complete in order, so the acknowledged ones have no gaps between them.

use super::io::{Io, Part};
use crate::DiskOp;
use crate::format::BlockAddr;
use crate::format::hybrid::{Buffered, ENTRY_BLOCKS_MAX, EntryHeader, Label, Medium};
use crate::store::api::FlashConfig;
use crate::store::device::IoClass;
use ashlar_types::{Duration, Tick};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Writers are delayed once this percentage of the buffer is in use.
const THROTTLE_FROM: u64 = 40;
/// Close to a full buffer, writers get an eighth of the mover's rate.
const PRESSURE_MAX: u64 = 800;
/// The longest delay for a block, and about that for an entry, in microseconds.
const DELAY_MAX: u64 = 20_000;
/// Timers are coarser than one block's delay, so writers may get this far ahead of their schedule.
const AHEAD_MAX: Duration = Duration::from_millis(2);

/// A block that waits for room in the buffer.
#[derive(Debug)]
pub(super) struct Waiting {
    pub request: u64,
    pub block: Buffered,
    pub bytes: Bytes,
}

#[derive(Debug)]
pub(super) struct Sent {
    pub header: EntryHeader,
    /// The request of each block.
    pub requests: Vec<u64>,
    is_written: bool,
}

#[derive(Debug, Default)]
pub(super) struct Buffer {
    /// The [`EntryHeader::mount`] of this process.
    pub mount: u64,
    /// The position of the next entry.
    pub head: u64,
    /// The written entries from the tail on.
    pub entries: VecDeque<EntryHeader>,
    /// The mover's recent time for one position.
    pub micros_per_block: u64,
    pub wake_at: Option<Tick>,
    /// The position of each block's newest version in `entries`.
    newest: BTreeMap<BlockAddr, u64>,
    sent: VecDeque<Sent>,
    data: VecDeque<Waiting>,
    /// Pages wait apart from data, so that a checkpoint and the clients share a throttled buffer.
    pages: VecDeque<Waiting>,
    /// When the delay for the entries sent so far ends.
    paid_at: Tick,
}

impl Buffer {
    pub(super) fn position_of(&self, addr: BlockAddr) -> Option<u64> {
        self.newest.get(&addr).copied()
    }

    pub(super) fn dirty_blocks(&self) -> u64 {
        self.newest.len() as u64
    }

    /// All entries before this position are written.
    pub(super) fn written(&self) -> u64 {
        self.sent.front().map_or(self.head, |sent| sent.header.position)
    }

    pub(super) fn enqueue(&mut self, waiting: Waiting) {
        let queue = if waiting.block.is_page { &mut self.pages } else { &mut self.data };
        queue.push_back(waiting);
    }

    /// The delay of a block as a percentage of the mover's time for it. It rises smoothly with the buffer's use, and
    /// is 100 at 70 %, where a sustained load therefore settles.
    pub(super) fn pressure(&self, label: &Label) -> u64 {
        let (used, size) = (self.head - label.tail, label.geometry.buffer_blocks);
        ((100 * used).saturating_sub(THROTTLE_FROM * size) / size.saturating_sub(used).max(1)).min(PRESSURE_MAX)
    }

    /// Writes waiting blocks as far as the throttle allows, without overwriting the positions from `floor` on. Returns
    /// the delay that this imposes on later blocks, in microseconds.
    pub(super) fn send(&mut self, now: Tick, label: &Label, floor: u64, flash: FlashConfig, io: &mut Io) -> u64 {
        let (size, mut delayed) = (label.geometry.buffer_blocks, 0);
        self.wake_at = None;
        while !(self.data.is_empty() && self.pages.is_empty()) && self.head + 2 <= floor + size {
            if self.paid_at > now + AHEAD_MAX {
                self.wake_at = Some(Tick(self.paid_at.0 - AHEAD_MAX.0 / 2));
                break;
            }
            let delay = (self.micros_per_block * self.pressure(label) / 100).min(DELAY_MAX);
            // An entry in the ring's last block is only a header.
            let room = (floor + size - self.head).min(size - self.head % size).min(size / 8) - 1;
            let most = room.min((DELAY_MAX / delay.max(1)).max(2)).min(ENTRY_BLOCKS_MAX as u64) as usize;
            let data = self.data.len().min(most - self.pages.len().min(most / 2));
            let pages = self.pages.len().min(most - data).min(if delay > 0 { data.max(2) } else { most });
            let taken: Vec<Waiting> = self.data.drain(..data).chain(self.pages.drain(..pages)).collect();
            let (blocks, requests) = taken.iter().map(|waiting| (waiting.block, waiting.request)).unzip();
            let header = EntryHeader { position: self.head, mount: self.mount, blocks };

            let data = [header.encode(label)].into_iter().chain(taken.into_iter().map(|block| block.bytes)).collect();
            let at = label.geometry.buffer(self.head).byte_offset();
            // Either all entries are written through or none, so that a durable entry has only durable predecessors.
            let write = DiskOp::Write { at, data, through: flash.write_through };
            io.start(Medium::Flash, IoClass::Log, Part::Entry { position: self.head }, write);

            let delay = delay * (header.end() - self.head);
            (self.paid_at, delayed) = (self.paid_at.max(now) + Duration(delay), delayed + delay);
            assert!(header.end() <= floor + size, "HY4: an entry overwrites no position that the tail has not passed");
            self.head = header.end();
            self.sent.push_back(Sent { header, requests, is_written: false });
        }
        delayed
    }

    pub(super) fn on_written(&mut self, position: u64) {
        let nth = self.sent.partition_point(|sent| sent.header.position < position);
        self.sent[nth].is_written = true;
    }

    /// Takes the oldest entry in flight, if it is written. The caller passes it to [`Buffer::append`].
    pub(super) fn take_written(&mut self) -> Option<Sent> {
        if self.sent.front()?.is_written { self.sent.pop_front() } else { None }
    }

    pub(super) fn append(&mut self, header: EntryHeader) {
        let end = self.entries.back().map_or(0, EntryHeader::end);
        assert!(
            header.position >= end,
            "HY1: entries are appended in order, so the last version of a block is its newest"
        );
        self.newest.extend(header.placed().map(|(position, block)| (block.addr, position)));
        self.head = self.head.max(header.end());
        self.entries.push_back(header);
    }

    /// Forgets the entries before the new tail.
    pub(super) fn retire(&mut self, tail: u64) {
        assert!(tail <= self.written(), "HY4: the tail passes only entries that are written");
        for header in self.entries.drain(..self.entries.partition_point(|header| header.position < tail)) {
            for (position, block) in header.placed() {
                if self.newest.get(&block.addr) == Some(&position) {
                    self.newest.remove(&block.addr);
                }
            }
        }
    }

    /// Checks HY1 for the blocks of the oldest and the newest entry. All of them would take too long after each event.
    pub(super) fn assert_invariants(&self, label: &Label) {
        assert!(self.head - label.tail <= label.geometry.buffer_blocks, "HY4: the head does not overtake the tail");
        assert!(
            self.entries.front().is_none_or(|entry| entry.position >= label.tail),
            "HY4: passed entries are retired"
        );
        assert!(!self.entries.is_empty() || self.newest.is_empty(), "HY1: an empty buffer hides no block of the disk");
        for (position, block) in
            self.entries.front().into_iter().chain(self.entries.back()).flat_map(EntryHeader::placed)
        {
            assert!(
                self.position_of(block.addr) >= Some(position),
                "HY1: {} is read from its newest version",
                block.addr
            );
        }
    }
}
