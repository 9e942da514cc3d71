//! Disk operations that are queued or in flight: their numbers, what each is for, and what has gone to the disk.

mod joined;
mod queue;
mod seeks;

pub use queue::IoClass;

use super::api::{StoreConfig, StoreError, Token};
use super::hybrid::{Hybrid, Part};
use super::stats::StoreStats;
use super::{Phase, Store};
use crate::format::hybrid::Medium;
use crate::format::{BlockAddr, Run, directory_page::PageRef, index_page::PagePlace};
use crate::{Action, DiskError, DiskOp, IoId};
use ashlar_types::control::CacheStats;
use ashlar_types::{FlatMap, PgId, Tick};
use joined::Joined;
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
    /// The n-th page that a deep scrub verifies.
    Scrub {
        token: Token,
        nth: usize,
    },
    /// Several reads of data, by the number of the operation.
    Joined(u64),
    /// The n-th page that the checkpoint's present step needs.
    CheckpointRead(usize),
    CheckpointWrite,
    /// The data of a batch that a checkpoint has taken over.
    SubsumedWrite,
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
    Hybrid(Part),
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
    medium: Medium,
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
    flash_queue: Queue<(Purpose, DiskOp)>,
    joined: FlatMap<u64, Joined>,
    /// With a cache device, every operation passes through this before it is queued.
    pub hybrid: Option<Box<Hybrid>>,
    seeks: SeekDetector,
    actions: Vec<Action>,
    pub stats: StoreStats,
}

impl Device {
    pub(super) fn new(config: &StoreConfig) -> Device {
        let hybrid = config.flash.map(|flash| Box::new(Hybrid::new(config, flash)));
        // The flash's completions would mislead the seek detector.
        let is_seeking = config.is_rotational || hybrid.is_some();
        Device { queue: Queue::new(is_seeking), seeks: SeekDetector::new(is_seeking), hybrid, ..Device::default() }
    }

    /// Queues an operation in the class of its purpose. It leaves with a later [`Device::drain`].
    #[inline]
    pub(super) fn start(&mut self, purpose: Purpose, op: DiskOp) {
        self.start_as(purpose.class(), purpose, op);
    }

    #[inline]
    pub(super) fn start_as(&mut self, class: IoClass, purpose: Purpose, op: DiskOp) {
        self.start_with(class, purpose, op, true);
    }

    /// Lets a read choose whether a copy on flash may stand in for the disk.
    #[inline]
    pub(super) fn start_with(&mut self, class: IoClass, purpose: Purpose, op: DiskOp, may_use_copies: bool) {
        if let Some(hybrid) = &mut self.hybrid {
            hybrid.start(class, purpose, op, may_use_copies);
        } else if self.queue.try_bypass(class) {
            self.issue(Medium::Disk, class as u8, purpose, op);
        } else {
            self.enqueue(Medium::Disk, class, purpose, op);
        }
    }

    #[inline]
    fn queue_of(&mut self, medium: Medium) -> &mut Queue<(Purpose, DiskOp)> {
        if medium == Medium::Disk { &mut self.queue } else { &mut self.flash_queue }
    }

    #[cold]
    fn enqueue(&mut self, medium: Medium, class: IoClass, purpose: Purpose, op: DiskOp) {
        let (at, is_urgent) = match op {
            DiskOp::Flush => (0, true),
            DiskOp::Write { at, .. } | DiskOp::Read { at, .. } | DiskOp::Discard { at, .. } => {
                (at, matches!(purpose, Purpose::Page { .. }))
            }
        };
        self.queue_of(medium).push(class, at, is_urgent, (purpose, op));
    }

    /// A read of `class` now waits for an index page that another read has asked for.
    pub(super) fn promote_page(&mut self, addr: BlockAddr, class: IoClass) {
        self.queue.promote(addr.byte_offset(), class);
    }

    fn issue(&mut self, medium: Medium, class: u8, purpose: Purpose, op: DiskOp) {
        let io = IoId(self.next);
        self.next += 1;
        let (name, at, len) = describe(medium, &op);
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
        self.in_flight.insert(io, InFlight { purpose, medium, class, name, at, len });
        self.actions.push(if medium == Medium::Disk { Action::Disk(io, op) } else { Action::Flash(io, op) });
    }

    #[cold]
    fn issue_queued(&mut self) {
        let routed = self.hybrid.as_mut().map(|hybrid| hybrid.take_started());
        for (medium, class, purpose, op) in routed.into_iter().flatten() {
            self.enqueue(medium, class, purpose, op);
        }
        for medium in [Medium::Flash, Medium::Disk] {
            while !self.queue_of(medium).is_empty()
                && let Some((class, (purpose, op))) = self.queue_of(medium).pop()
            {
                let (purpose, op) = match medium {
                    Medium::Disk => self.join(IoClass::ALL[usize::from(class)], purpose, op),
                    Medium::Flash => (purpose, op),
                };
                self.issue(medium, class, purpose, op);
            }
        }
    }

    #[inline]
    pub(super) fn drain(&mut self, actions: &mut Vec<Action>) {
        if !self.queue.is_empty() || self.hybrid.is_some() {
            self.issue_queued();
        }
        if !self.actions.is_empty() {
            actions.append(&mut self.actions);
        }
    }

    /// Completes an operation. Returns its purpose and a constructor for its error, or `None` if it is not in flight.
    #[inline]
    pub(super) fn finish(&mut self, io: IoId) -> Option<(Purpose, impl FnOnce(DiskError) -> StoreError + use<>)> {
        let InFlight { purpose, medium, class, name, at, len } = self.in_flight.remove(&io)?;
        self.queue_of(medium).on_completed(class);
        if self.seeks.on_completed(len) {
            self.queue.set_seeking(self.seeks.is_seeking());
        }
        Some((purpose, move |source| StoreError::Device { op: name, at, len, source }))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
            && self.queue.is_empty()
            && self.flash_queue.is_empty()
            && self.hybrid.as_ref().is_none_or(|hybrid| hybrid.is_idle())
    }

    /// Whether the disk has a cache, or the kernel says that it rotates.
    #[inline]
    pub(super) fn is_rotational(&self) -> bool {
        self.seeks.is_rotational
    }

    pub(super) fn now(&self) -> Tick {
        self.seeks.now
    }

    /// Whether writers wait for the mover, which other background work must then leave the disk to.
    pub(super) fn is_mover_behind(&self) -> bool {
        self.hybrid.as_ref().is_some_and(|hybrid| hybrid.is_behind())
    }
}

/// Returns the name, offset and length of an operation.
#[inline]
pub(super) fn describe(medium: Medium, op: &DiskOp) -> (&'static str, u64, u64) {
    let name = |of_disk, of_flash| if medium == Medium::Disk { of_disk } else { of_flash };
    match op {
        DiskOp::Write { at, data, .. } => {
            (name("write", "cache write"), *at, data.iter().map(|d| d.len() as u64).sum())
        }
        DiskOp::Read { at, len } => (name("read", "cache read"), *at, u64::from(*len)),
        DiskOp::Flush => (name("flush", "cache flush"), 0, 0),
        DiskOp::Discard { at, len } => ("discard", *at, *len),
    }
}

impl Store {
    /// When a hybrid store must be polled, even if no operation completes.
    #[inline]
    pub fn wake_at(&self) -> Option<Tick> {
        self.device.hybrid.as_ref().filter(|_| !matches!(self.phase, Phase::Failed))?.wake_at()
    }

    pub fn cache_stats(&self) -> Option<CacheStats> {
        self.device.hybrid.as_ref().map(|hybrid| hybrid.stats())
    }

    #[inline]
    pub(super) fn poll_hybrid(&mut self) {
        let Some(hybrid) = &mut self.device.hybrid else { return };
        let allocator = match &self.phase {
            Phase::Running(running) => Some(&running.space.allocator),
            Phase::New | Phase::Mounting(_) => None,
            Phase::Failed => return,
        };
        if let Err(error) = hybrid.poll(self.device.seeks.now, allocator) {
            self.fail(error);
        }
    }

    /// The time serves only to measure the disk, to place writes on it, and to pace the mover and the writers of a hybrid store.
    #[inline]
    pub fn set_time(&mut self, now: Tick) {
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
