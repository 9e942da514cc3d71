//! The log, which alone decides what has happened. It is a ring of checksummed batches, each with all records submitted
//! since the previous one. `store::Store` calls this module, and format/log_batch.rs has the encoding.
//!
//! - L1: a batch's seq is its predecessor's plus one.
//! - L2: `durable <= written < next_seq`.
//! - L3: a batch never overwrites one that the last durable checkpoint does not contain.
//! - L4: `Stored` is reported in order, when the batch and its data are durable.
//! - L5: a batch is written through only if all earlier ones are durable or written through, so it is durable when they
//!   are.
//!
//! One flush runs at a time, and covers everything written when it starts. A batch may be sent during a flush.

use super::allocator::Near;
use super::api::Token;
use super::batch::{Batch, BatchData};
use super::delta::blocks_to_wipe;
use super::device::{Device, Purpose};
use crate::DiskOp;
use crate::format::log_batch::{BatchHeader, padded};
use crate::format::superblock::LOG_AT;
use crate::format::{BlockAddr, Identity, Run};
use ashlar_types::Crc;
use bytes::Bytes;
use std::collections::VecDeque;

/// The limit is low, so that records accumulate into larger batches while the disk is busy.
const BATCHES_IN_FLIGHT_MAX: usize = 4;
/// A batch takes no further record when it has this many bytes (less in a small ring).
const BATCH_BYTES: usize = 128 << 10;
/// A batch of at most this many writes is written through, if that suits the disk. With more, one flush is cheaper.
const THROUGH_WRITES_MAX: usize = 3;
/// Durable batches that are kept for reuse.
const SPARE_MAX: usize = 2 * BATCHES_IN_FLIGHT_MAX;
/// The window of the moving average of data blocks per batch, in batches.
const BLOCKS_MEAN_WINDOW: u64 = 16;
/// Up to this average, each write is assumed to have a batch of its own.
const BLOCKS_ALONE_MAX: u64 = 2;

/// Which batches are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sending {
    /// The batches that an operation waits for, up to the limit on batches in flight.
    Ready {
        /// Whether the disk accepts write-through (FUA) writes.
        through: bool,
    },
    /// All, for a checkpoint.
    All,
}

/// A batch that was sent to the disk and is not durable yet.
#[derive(Debug)]
struct Sent {
    seq: u64,
    outstanding: usize,
    /// Its writes are durable when they complete.
    through: bool,
    batch: Box<Batch>,
}

#[derive(Debug)]
pub(super) struct Log {
    identity: Identity,
    ring_bytes: u64,
    open: VecDeque<Box<Batch>>,
    sent: VecDeque<Sent>,
    spare: VecDeque<Box<Batch>>,
    /// The data of batches that the running checkpoint has taken over.
    pub subsumed_data: Vec<BatchData>,
    next_seq: u64,
    /// Logical position of the next batch.
    head: u64,
    /// Logical position of the first batch that the last durable checkpoint does not contain.
    tail: u64,
    previous: Crc,
    /// All batches up to here are written, with their data.
    written: u64,
    /// All batches up to here are on stable storage, with their data.
    durable: u64,
    batch_bytes: usize,
    /// The moving average of data blocks per batch, times [`BLOCKS_MEAN_WINDOW`].
    blocks_mean: u64,
}

/// The point at which the log continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogPoint {
    pub position: u64,
    pub seq: u64,
    pub previous: Crc,
}

impl Log {
    pub(super) fn new(identity: Identity, ring_bytes: u64, tail: u64, head: LogPoint) -> Log {
        Log {
            identity,
            ring_bytes,
            open: VecDeque::new(),
            spare: VecDeque::new(),
            subsumed_data: Vec::new(),
            sent: VecDeque::new(),
            next_seq: head.seq,
            head: head.position,
            tail,
            previous: head.previous,
            written: head.seq - 1,
            durable: head.seq - 1,
            batch_bytes: BATCH_BYTES.min((ring_bytes / 16) as usize),
            blocks_mean: 0,
        }
    }

    /// The batch that takes the next record.
    #[inline]
    pub(super) fn open_batch(&mut self) -> &mut Batch {
        if self.open.back().is_none_or(|b| b.bytes.len() >= self.batch_bytes) {
            let mut batch = self.spare.pop_back().unwrap_or_default();
            batch.open();
            self.open.push_back(batch);
        }
        self.open.back_mut().expect("there is one now")
    }

    /// The batch that a record was just encoded into.
    #[inline]
    pub(super) fn current(&mut self) -> &mut Batch {
        self.open.back_mut().expect("a record was encoded into it")
    }

    /// Adds the data of the record just encoded to its batch.
    pub(super) fn add_data(&mut self, runs: &[Run], payload: Bytes) {
        self.current().data.add(runs, payload);
    }

    /// A block that may not have reached the disk yet, and so has to be read from memory.
    pub(super) fn unwritten(&self, addr: BlockAddr) -> Option<Bytes> {
        if self.is_idle() && self.subsumed_data.is_empty() {
            return None;
        }
        let batches = self.open.iter().chain(self.sent.iter().map(|sent| &sent.batch));
        batches.map(|batch| &batch.data).chain(&self.subsumed_data).find_map(|data| data.get(addr))
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty() && self.sent.is_empty()
    }

    /// The allocation hint for the next write's data, based on the size of recent batches.
    pub(super) fn near(&self) -> Near {
        if self.blocks_mean <= BLOCKS_ALONE_MAX * BLOCKS_MEAN_WINDOW { Near::Anything } else { Near::Last }
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.head - self.tail
    }

    pub(super) fn ring_bytes(&self) -> u64 {
        self.ring_bytes
    }

    pub(super) fn durable(&self) -> u64 {
        self.durable
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Where a batch sent next would be.
    pub(super) fn head(&self) -> LogPoint {
        LogPoint { position: self.head, seq: self.next_seq, previous: self.previous }
    }

    /// Marks all open batches for sending, even those that no operation waits for.
    pub(super) fn settle(&mut self) {
        self.open.iter_mut().for_each(|batch| batch.is_awaited = true);
    }

    /// Takes the unsent batches, for a checkpoint that supersedes their records.
    pub(super) fn take_open(&mut self) -> Vec<Batch> {
        self.open.drain(..).map(|batch| *batch).collect()
    }

    /// Whether the next open batch must wait for a checkpoint to free space in the ring.
    #[inline]
    pub(super) fn is_blocked(&self) -> bool {
        self.open.front().is_some_and(|b| !self.fits(b))
    }

    fn fits(&self, batch: &Batch) -> bool {
        self.used_bytes() + padded(batch.bytes.len()) as u64 <= self.ring_bytes
    }

    /// Whether there is an open batch that should be sent, and has room in the ring.
    #[inline]
    pub(super) fn can_send(&self, how: Sending) -> bool {
        let Some(next) = self.open.front() else { return false };
        let is_awaited = next.is_awaited || self.open.len() > 1;
        let in_flight = || self.sent.iter().filter(|s| s.outstanding > 0).count();
        (how == Sending::All || (is_awaited && in_flight() < BATCHES_IN_FLIGHT_MAX)) && self.fits(next)
    }

    /// Sends the next open batch and its data. Requires [`Log::can_send`].
    pub(super) fn send(&mut self, checkpoint: u64, how: Sending, device: &mut Device) {
        let mut batch = self.open.pop_front().expect("a batch is open");
        let used = batch.bytes.len();
        assert!(padded(used) as u64 <= self.ring_bytes / 2, "one record is larger than half of the log");
        let header = BatchHeader {
            seq: self.next_seq,
            position: self.head,
            flushed: self.durable,
            checkpoint,
            previous: self.previous,
            records: batch.records,
            used: u32::try_from(used).expect("bounded by the ring"),
        };
        let (mut bytes, crc) = batch.seal(&header, self.identity);
        self.previous = crc;
        let blocks = batch.data.blocks();
        if blocks > 0 {
            self.blocks_mean += blocks;
            self.blocks_mean -= self.blocks_mean / BLOCKS_MEAN_WINDOW;
        }
        let at = self.head % self.ring_bytes;
        let room = (self.ring_bytes - at) as usize;
        let wrapped = (bytes.len() > room).then(|| bytes.split_off(room));
        let outstanding = batch.data.extents().count() + 1 + usize::from(wrapped.is_some());
        let through = how == Sending::Ready { through: true }
            && outstanding <= THROUGH_WRITES_MAX
            && self.sent.iter().all(|s| s.through);
        let purpose = Purpose::Batch(self.next_seq);
        for op in batch.data.writes(through) {
            device.start(purpose, op);
        }
        device.start(purpose, DiskOp::Write { at: LOG_AT + at, data: vec![bytes], through });
        if let Some(rest) = wrapped {
            device.start(purpose, DiskOp::Write { at: LOG_AT, data: vec![rest], through });
        }
        device.stats.batches += 1;
        self.sent.push_back(Sent { seq: self.next_seq, outstanding, through, batch });
        self.next_seq += 1;
        self.head += padded(used) as u64;
        assert!(self.used_bytes() <= self.ring_bytes, "the log never overwrites a batch that replay needs");
    }

    /// A write of batch `seq` is done.
    pub(super) fn on_written(&mut self, seq: u64) {
        let front = self.sent.front().expect("a write under way has its batch").seq;
        let sent = &mut self.sent[(seq - front) as usize];
        sent.outstanding -= 1;
        if sent.outstanding > 0 {
            return;
        }
        sent.batch.data.clear();
        while let Some(next) = self.sent.get((self.written + 1 - front) as usize)
            && next.outstanding == 0
        {
            self.written += 1;
        }
        assert!(self.written < self.next_seq, "only sent batches are written");
    }

    /// The last batch up to which the log is on stable storage without a further flush (L5).
    pub(super) fn durable_without_flush(&self) -> u64 {
        let through = self.sent.iter().take_while(|s| s.through && s.seq <= self.written).last();
        through.map_or(self.durable, |s| s.seq)
    }

    /// Everything up to `upto` is on stable storage. `settle` takes the tokens and the released blocks of each batch.
    pub(super) fn on_durable(&mut self, upto: u64, mut settle: impl FnMut(&mut Batch)) {
        assert!(upto <= self.written, "only written batches become durable");
        self.durable = self.durable.max(upto);
        while self.sent.front().is_some_and(|s| s.seq <= upto) {
            let mut batch = self.sent.pop_front().expect("it was just looked at").batch;
            settle(&mut batch);
            if self.spare.len() < SPARE_MAX && batch.is_worth_reusing() {
                self.spare.push_back(batch);
            }
        }
    }

    /// Blocks to be wiped that its records free when they are durable.
    pub(super) fn blocks_to_wipe(&self) -> u64 {
        let open = self.open.iter().map(|batch| &batch.released);
        open.chain(self.sent.iter().map(|sent| &sent.batch.released)).map(blocks_to_wipe).sum()
    }

    /// For the planted bug `AckBeforeFlush`: takes the tokens of all written batches, durable or not.
    pub(super) fn take_written_tokens(&mut self) -> Vec<Token> {
        let written = self.written;
        self.sent
            .iter_mut()
            .take_while(|s| s.seq <= written)
            .flat_map(|s| std::mem::take(&mut s.batch.tokens))
            .collect()
    }

    /// Frees the ring up to `position`. A durable checkpoint must contain everything before it.
    pub(super) fn trim(&mut self, position: u64) {
        assert!(self.tail <= position && position <= self.head, "the log is trimmed between its tail and its head");
        self.tail = position;
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.durable <= self.written && self.written < self.next_seq, "a batch is sent, written, then durable");
        assert!(self.used_bytes() <= self.ring_bytes, "the log never overwrites a batch that replay needs");
        assert!(
            self.sent.iter().zip(self.sent.iter().skip(1)).all(|(a, b)| a.seq + 1 == b.seq),
            "batches have consecutive sequence numbers"
        );
    }
}

/// The flush in flight.
#[derive(Debug)]
pub(super) struct FlushInFlight {
    /// The last batch that the flush covers.
    pub upto: u64,
    /// Whether it covers the writes of a checkpoint's step.
    pub for_checkpoint: bool,
}
