//! Disk operations that are queued or in flight: their numbers, what each is for, and what has gone to the disk.

mod queue;
mod seeks;

pub use queue::IoClass;

use super::Store;
use super::api::{StoreError, Token};
use super::stats::StoreStats;
use crate::format::{BlockAddr, Run, directory_page::PageRef, index_page::PagePlace};
use crate::policy::Policy;
use crate::{Action, DiskError, DiskOp, IoId};
use ashlar_types::{FlatMap, PgId, Tick};
use queue::Queue;
use seeks::SeekDetector;

/// What an operation was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The n-th read of the mount's present step.
    Mount(usize),
    /// Part of a batch or of its data.
    Batch(u64),
    Flush,
    Discard(Run),
    /// An index page that reads wait for.
    Page {
        pg: PgId,
        addr: BlockAddr,
        place: PagePlace,
    },
    /// The index page that a repair waits for.
    RepairPage(Token),
    /// An index page that a merge waits for.
    MergePage {
        token: Token,
        page: PageRef,
        place: PagePlace,
    },
    /// Blocks of a read: the `first` of its range, `count` of them.
    Data {
        read: u64,
        run: super::read::DataRun,
    },
    /// The n-th page that the checkpoint's present step needs.
    CheckpointRead(usize),
    CheckpointWrite,
    Superblock,
    /// The n-th read of the data that the checkpoint's window moves.
    RewriteRead(usize),
    RewriteWrite,
    /// Destroys a space map that disagrees with the index.
    SpaceMapDiscard,
    /// The n-th piece of the present round of a wipe.
    WipeRead(usize),
    WipeWrite(usize),
    WipeFlush,
}

impl Purpose {
    /// The class of an operation whose caller names none.
    #[inline]
    fn class(self) -> IoClass {
        match self {
            Purpose::Batch(_) | Purpose::Flush | Purpose::WipeFlush => IoClass::Log,
            Purpose::Mount(_) | Purpose::Page { .. } | Purpose::Data { .. } => IoClass::Client,
            Purpose::RepairPage(_) | Purpose::MergePage { .. } => IoClass::Client,
            _ => IoClass::Checkpoint,
        }
    }
}

/// How far the disk has got. Operations are numbered in the order in which they were started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskProgress {
    pub started: u64,
    pub completed: u64,
    /// The number of the oldest operation in flight, or `started`. Discards do not count: some drives take seconds for
    /// one.
    pub oldest: u64,
}

#[derive(Debug)]
struct InFlight {
    purpose: Purpose,
    class: u8,
    name: &'static str,
    at: u64,
    len: u64,
}

#[derive(Debug, Default)]
pub(super) struct Device {
    next: u64,
    in_flight: FlatMap<IoId, InFlight>,
    queue: Queue<(Purpose, DiskOp)>,
    seeks: SeekDetector,
    actions: Vec<Action>,
    pub stats: StoreStats,
}

impl Device {
    pub(super) fn new(is_rotational: bool) -> Device {
        Device { queue: Queue::new(is_rotational), seeks: SeekDetector::new(is_rotational), ..Device::default() }
    }

    /// Queues an operation in the class of its purpose. It leaves with a later [`Device::drain`].
    #[inline]
    pub(super) fn start(&mut self, purpose: Purpose, op: DiskOp) {
        self.start_as(purpose.class(), purpose, op);
    }

    #[inline]
    pub(super) fn start_as(&mut self, class: IoClass, purpose: Purpose, op: DiskOp) {
        if self.queue.try_bypass(class) {
            self.issue(class as u8, purpose, op);
        } else {
            self.enqueue(class, purpose, op);
        }
    }

    #[cold]
    fn enqueue(&mut self, class: IoClass, purpose: Purpose, op: DiskOp) {
        let (at, is_urgent) = match op {
            DiskOp::Flush => (0, true),
            DiskOp::Write { at, .. } | DiskOp::Read { at, .. } | DiskOp::Discard { at, .. } => {
                (at, matches!(purpose, Purpose::Page { .. }))
            }
        };
        self.queue.push(class, at, is_urgent, (purpose, op));
    }

    /// A read of `class` now waits for an index page that another read has asked for.
    pub(super) fn promote_page(&mut self, addr: BlockAddr, class: IoClass) {
        self.queue.promote(addr.byte_offset(), class);
    }

    fn issue(&mut self, class: u8, purpose: Purpose, op: DiskOp) {
        let io = IoId(self.next);
        self.next += 1;
        let (name, at, len) = match &op {
            DiskOp::Write { at, data, .. } => ("write", *at, data.iter().map(|d| d.len() as u64).sum()),
            DiskOp::Read { at, len } => ("read", *at, u64::from(*len)),
            DiskOp::Flush => ("flush", 0, 0),
            DiskOp::Discard { at, len } => ("discard", *at, *len),
        };
        let stats = &mut self.stats;
        match &op {
            DiskOp::Write { .. } => {
                stats.device_writes += 1;
                stats.device_bytes_written += len;
            }
            DiskOp::Read { .. } => {
                stats.device_reads += 1;
                stats.device_bytes_read += len;
                if matches!(purpose, Purpose::RewriteRead(_)) {
                    stats.rewrite_bytes_read += len;
                }
            }
            DiskOp::Flush => stats.flushes += 1,
            DiskOp::Discard { .. } => {
                stats.discards += 1;
                stats.discarded_bytes += len;
            }
        }
        if self.in_flight.is_empty() {
            self.seeks.on_busy();
        }
        self.in_flight.insert(io, InFlight { purpose, class, name, at, len });
        self.actions.push(Action::Disk(io, op));
    }

    #[cold]
    fn issue_queued(&mut self) {
        while let Some((class, (purpose, op))) = self.queue.pop() {
            self.issue(class, purpose, op);
        }
    }

    #[inline]
    pub(super) fn drain(&mut self, actions: &mut Vec<Action>) {
        if !self.queue.is_empty() {
            self.issue_queued();
        }
        if !self.actions.is_empty() {
            actions.append(&mut self.actions);
        }
    }

    /// Completes an operation. Returns its purpose and a constructor for its error, or `None` if it is not in flight.
    #[inline]
    pub(super) fn finish(&mut self, io: IoId) -> Option<(Purpose, impl FnOnce(DiskError) -> StoreError + use<>)> {
        let InFlight { purpose, class, name, at, len } = self.in_flight.remove(&io)?;
        self.queue.on_completed(class);
        if self.seeks.on_completed(len) {
            self.queue.set_seeking(self.seeks.is_seeking());
        }
        Some((purpose, move |source| StoreError::Device { op: name, at, len, source }))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.queue.is_empty()
    }
}

impl<P: Policy> Store<P> {
    /// The time serves only to measure the disk.
    #[inline]
    pub(crate) fn set_time(&mut self, now: Tick) {
        self.device.seeks.now = now;
    }

    /// Whether the disk is configured as rotational, or has lately behaved like that.
    #[inline]
    pub fn is_seeking(&self) -> bool {
        self.device.seeks.is_seeking()
    }

    pub(crate) fn disk_progress(&self) -> DiskProgress {
        let Device { next, in_flight, .. } = &self.device;
        let oldest = in_flight.iter().find(|(_, op)| !matches!(op.purpose, Purpose::Discard(_)));
        let completed = next - in_flight.len() as u64;
        DiskProgress { started: *next, completed, oldest: oldest.map_or(*next, |(io, _)| io.0) }
    }
}
