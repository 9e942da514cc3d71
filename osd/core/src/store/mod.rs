//! The store of one disk (docs/internals/replication.md#store): log, index and blocks, as a state machine without I/O.
//! The replication core (`pg`) calls it, and passes in the disk's completions.
//!
//! - O1: `Stored` is reported only when the operation's records and data are on stable storage.
//! - O2: reads see only committed state.
//! - O3: after a failed write or flush, the store does nothing more.
//!
//! The submodules define the invariants with the letters L, S, K, P, D, A and C.
//!
//! For a write, [`Store::submit`] allocates blocks (`space`), encodes the record into the open batch (`log`) and
//! applies it (`state`). [`Store::poll`] sends the batch and its data to the disk. [`Store::on_disk`] handles the
//! completion of both, then that of a flush that covers them, and reports [`StoreEvent::Stored`].

pub mod api;
pub mod fsck;
pub mod inspect;
pub mod pair;

mod allocator;
mod batch;
mod cache;
mod change_pages;
mod checkpoint;
mod chunks_api;
mod coded;
mod counts;
mod delta;
mod device;
mod directory;
mod dropped;
mod empty_layers;
mod evidence;
mod fence_table;
mod floor_digests;
mod hybrid;
mod log;
mod log_scan;
mod lone;
mod merge;
mod mount;
mod neighbourhoods;
mod offline;
mod owed;
mod pg_table;
mod read;
mod relabel;
mod replay;
mod reserve;
mod resolved;
mod rewrite;
mod running;
mod scrub;
pub(crate) mod sessions;
mod sorted_map;
mod space;
mod space_api;
mod space_map;
mod split;
mod state;
mod stats;
mod submit;
mod summaries;
pub mod survey;
mod table;
mod trim;
mod units;
mod wipe;
mod wipe_api;
mod wiped_layers;

pub(crate) use device::DiskProgress;
pub use device::IoClass;
pub use offline::ReadAt;
pub use resolved::NextBelow;
pub use rewrite::{RewriteLimits, RewriteStep};
pub use scrub::ScrubScope;
pub use stats::StoreStats;
pub use wipe::WipeReport;

use crate::bug::Bug;
use crate::format::superblock::{LOG_AT, Superblock};
use crate::format::{BlockAddr, Identity, PAGE_BYTES};
use crate::{Action, DiskOp, DiskResult, IoId};
use api::{Accounting, ReadKind, ReadOutcome, StoreConfig, StoreError, StoreEvent, StoreOp, Token};
use ashlar_types::{BlockIndex, BlockRange, ChunkId, ChunkIndex, Crc, LayerId, PgId, Version};
use bytes::Bytes;
use cache::PageCache;
use device::{Device, Purpose};
use hybrid::Part;
use lone::IndexMemory;
use mount::Mount;
use read::ReadContext;
use resolved::{Resolved, Stack};
use running::Running;
use state::State;
use std::sync::Arc;
use wiped_layers::WipedLayers;

/// The smallest log: room for one record of the largest write several times.
pub const LOG_BYTES_MIN: u64 = 256 << 10;
/// The minimum size of a disk without its log, in blocks.
const DATA_BLOCKS_MIN: u64 = 512;

#[derive(Debug)]
enum Phase {
    New,
    Mounting(Box<Mount>),
    Running(Box<Running>),
    Failed,
}

/// Stores the chunks and PG state of one disk. It emits disk operations, and reports results as [`StoreEvent`]s.
#[derive(Debug)]
pub struct Store {
    config: StoreConfig,
    phase: Phase,
    state: State,
    cache: PageCache,
    device: Device,
    events: Vec<StoreEvent>,
    /// The space map is being destroyed, after which the store fails.
    is_discarding_map: bool,
}

impl Store {
    /// Returns the operations that format a disk, whatever it contains. The caller performs them in order, then
    /// flushes.
    pub fn format(config: &StoreConfig) -> Result<Vec<DiskOp>, StoreError> {
        let block = PAGE_BYTES as u64;
        let need = LOG_AT + LOG_BYTES_MIN.max(config.log_bytes) + DATA_BLOCKS_MIN * block;
        if config.capacity < need || config.capacity / block > BlockAddr::MAX.0 {
            return Err(StoreError::TooSmall { have: config.capacity, need });
        }
        let superblock = Superblock {
            identity: Identity { cluster: config.cluster, osd: config.osd },
            seq: 0,
            capacity: config.capacity / block * block,
            log_bytes: config.log_bytes.max(LOG_BYTES_MIN) / block * block,
            log_position: 0,
            log_seq: 1,
            log_previous: Crc::default(),
            checkpoint: BlockAddr::NONE,
            damaged: false,
            has_changes: false,
            seen: Default::default(),
            is_format_2: false,
        };
        // An older store's batches must not be taken for this one's: an OSD's identity may be the same.
        const ZEROES: usize = 1 << 20;
        let zeroes = Bytes::from(vec![0; ZEROES]);
        let mut ops = Vec::new();
        let mut at = 0;
        while at < LOG_AT + superblock.log_bytes {
            let len = (LOG_AT + superblock.log_bytes - at).min(ZEROES as u64);
            ops.push(DiskOp::Write { at, data: vec![zeroes.slice(..len as usize)], through: false });
            at += len;
        }
        ops.push(DiskOp::Flush);
        let page = Bytes::from(superblock.encode());
        ops.push(DiskOp::Write { at: superblock.slot(), data: vec![page], through: false });
        Ok(ops)
    }

    pub fn new(config: StoreConfig) -> Store {
        let cache = PageCache::new(config.index_cache_bytes);
        let resolved = Resolved::new(config.index_cache_bytes / 8);
        let wiped_layers = WipedLayers::new(Bug::ReplacedNotWiped.is_planted());
        let index_memory = IndexMemory { bytes: config.index_cache_bytes, is_hybrid: config.flash.is_some() };
        let retry_ids_max = if Bug::ForgottenRetryId.is_planted() { Some(4) } else { None };
        let device = Device::new(&config);
        Store {
            config,
            phase: Phase::New,
            state: State {
                retry_ids_max,
                split_forgets_ids: Bug::SplitForgetsRetryIds.is_planted(),
                skips_fence_changes: Bug::FencesMissingFromTable.is_planted(),
                keeps_relabelled_stamps: Bug::RelabelKeepsStamps.is_planted(),
                resolved,
                wiped_layers,
                index_memory,
                ..State::default()
            },
            cache,
            device,
            events: Vec::new(),
            is_discarding_map: false,
        }
    }

    fn identity(&self) -> Identity {
        Identity { cluster: self.config.cluster, osd: self.config.osd }
    }

    fn uses_flush(&self) -> bool {
        self.config.flash.map_or(self.config.volatile_cache, |flash| flash.volatile_cache) && !Bug::NoFlush.is_planted()
    }

    fn writes_through(&self) -> bool {
        self.config.flash.map_or(self.config.write_through, |flash| flash.write_through) && self.uses_flush()
    }

    /// Whether [`StoreOp::Upgrade`] was submitted, by this process or an earlier one.
    pub fn is_format_2(&self) -> bool {
        self.state.is_format_2
    }

    /// Whether [`StoreEvent::Mounted`] was reported and nothing has failed since.
    pub fn is_mounted(&self) -> bool {
        matches!(&self.phase, Phase::Running(r) if r.report.is_none())
    }

    /// Submits an operation that changes state. The store must be mounted; [`StoreOp`] lists the other preconditions.
    pub fn submit(&mut self, token: Token, op: StoreOp) {
        match &mut self.phase {
            Phase::Failed => {}
            Phase::Running(running) => {
                assert!(running.report.is_none(), "nothing is submitted before the store is mounted");
                let mut cx = submit::SubmitContext {
                    state: &mut self.state,
                    cache: &mut self.cache,
                    device: &mut self.device,
                    running,
                };
                submit::submit(&mut cx, token, op);
            }
            Phase::New | Phase::Mounting(_) => panic!("nothing is submitted before the store is mounted"),
        }
    }

    /// Commits prepared writes (see [`StoreOp::Resolve`]) without waiting for durability. The record is written with
    /// the next awaited record, or after [`Store::settle`]. A crash before then leaves the writes undecided, like a
    /// crash before this call.
    pub fn commit(&mut self, pg: PgId, commit: &[(ChunkId, Version)]) {
        match &mut self.phase {
            Phase::Failed => {}
            Phase::Running(running) => {
                let mut cx = submit::SubmitContext {
                    state: &mut self.state,
                    cache: &mut self.cache,
                    device: &mut self.device,
                    running,
                };
                submit::commit(&mut cx, pg, commit);
            }
            Phase::New | Phase::Mounting(_) => panic!("nothing is committed before the store is mounted"),
        }
    }

    /// Whether unwritten records or freed blocks wait for [`Store::settle`] and a poll.
    pub fn has_unsettled(&self) -> bool {
        matches!(&self.phase, Phase::Running(r) if r.log.has_open() || r.has_space_to_settle())
    }

    /// Makes the next `poll` send all unwritten records.
    pub fn settle(&mut self) {
        if let Phase::Running(running) = &mut self.phase {
            running.log.settle();
        }
    }

    /// Records encoded since the process started.
    pub fn records(&self) -> u64 {
        self.device.stats.records
    }

    /// The approximate number of blocks that have been freed and not trimmed since.
    pub fn untrimmed_blocks(&self) -> u64 {
        match &self.phase {
            Phase::Running(r) => r.space.untrimmed_blocks(),
            Phase::New | Phase::Mounting(_) | Phase::Failed => 0,
        }
    }

    /// Discards one more run of free space, unless a discard is in flight. Call it only when it delays no other I/O.
    pub fn trim(&mut self) {
        if let Phase::Running(running) = &mut self.phase
            && let Some(run) = running.space.next_trim()
        {
            let op = DiskOp::Discard { at: run.first.byte_offset(), len: run.bytes() };
            self.device.start(Purpose::Discard(run), op);
        }
    }

    /// Reads committed state; answered by [`StoreEvent::Read`]. A chunk that is missing is read as never written.
    pub fn read(&mut self, token: Token, pg: PgId, chunk: ChunkId, range: BlockRange, kind: ReadKind) {
        self.read_as(IoClass::Client, token, pg, chunk, range, kind);
    }

    /// Like [`Store::read`], with the priority of `class` at the device.
    pub fn read_as(
        &mut self,
        class: IoClass,
        token: Token,
        pg: PgId,
        chunk: ChunkId,
        range: BlockRange,
        kind: ReadKind,
    ) {
        self.start_read(class, token, pg, ReadOutcome::empty(chunk, range), kind);
    }

    /// Reads several runs of a chunk, as one read that spans them all.
    ///
    /// # Panics
    /// If `runs` is empty, overlaps or is not in ascending order.
    pub fn read_runs(&mut self, class: IoClass, token: Token, pg: PgId, chunk: ChunkId, runs: &[BlockRange]) {
        assert!(runs.is_sorted_by(|a, b| a.end() <= b.first().0), "the runs of a read rise");
        let (first, last) = runs.first().zip(runs.last()).expect("something is read");
        let range = BlockRange::new(first.first(), last.end() - first.first().0).expect("runs of one chunk");
        self.start_read(
            class,
            token,
            pg,
            ReadOutcome { runs: runs.into(), ..ReadOutcome::empty(chunk, range) },
            ReadKind::Data,
        );
    }

    fn start_read(&mut self, class: IoClass, token: Token, pg: PgId, outcome: ReadOutcome, kind: ReadKind) {
        let identity = self.identity();
        if let Phase::Running(running) = &mut self.phase {
            let mut cx = ReadContext {
                identity,
                state: &mut self.state,
                cache: &mut self.cache,
                device: &mut self.device,
                events: &mut self.events,
                log: &running.log,
                space: &mut running.space,
            };
            running.reads.start(&mut cx, class, token, pg, outcome, kind);
        }
    }

    /// Finds the next layer of `below` to read: the one that has, or may have, the first of the `wanted` blocks.
    /// Returns `None` if no layer has any of them.
    ///
    /// `wanted` lists, in order, blocks of one chunk that the first `from` layers lack. The result holds only for the
    /// current state. A layer with a prepared write is never skipped.
    pub fn next_below(
        &mut self,
        pg: PgId,
        below: &Arc<[LayerId]>,
        from: usize,
        index: ChunkIndex,
        wanted: impl Iterator<Item = BlockIndex>,
    ) -> Option<NextBelow> {
        let mut resolved = std::mem::take(&mut self.state.resolved);
        let next = Stack { state: &self.state, pg, below, index }.next(&mut resolved, from, wanted);
        self.state.resolved = resolved;
        next
    }

    /// Invalidates what [`Store::next_below`] has cached for the stacks that include this chunk.
    pub fn forget_resolved(&mut self, pg: PgId, chunk: ChunkId) {
        self.state.resolved.forget(pg, chunk);
    }

    /// Handles the completion of a disk operation that `poll` emitted.
    pub fn on_disk(&mut self, io: IoId, result: DiskResult) {
        if matches!(self.phase, Phase::Failed) {
            return;
        }
        let Some((purpose, error)) = self.device.finish(io) else { return };
        if let Purpose::Joined(number) = purpose {
            return self.on_joined(number, result);
        }
        let is_read = matches!(
            purpose,
            Purpose::Mount(_)
                | Purpose::Page { .. }
                | Purpose::RepairPage(_)
                | Purpose::MergePage { .. }
                | Purpose::Data { .. }
                | Purpose::CheckpointRead(_)
                | Purpose::RewriteRead(_)
                | Purpose::Scrub { .. }
                | Purpose::Discard(_)
                | Purpose::WipeRead(_)
                | Purpose::Hybrid(Part::Read { .. } | Part::TaskRead { .. })
        );
        let result = match result {
            Err(source) if !is_read => return self.fail(error(source)),
            other => other,
        };
        let Purpose::Hybrid(part) = purpose else { return self.on_completed(purpose, result) };
        self.device.hybrid.as_mut().expect("it started the operation").on_done(part, result);
        while !matches!(self.phase, Phase::Failed)
            && let Some((purpose, result)) =
                self.device.hybrid.as_mut().and_then(|hybrid| hybrid.io.finished.pop_front())
        {
            self.on_completed(purpose, result);
        }
    }

    #[cold]
    fn on_joined(&mut self, number: u64, result: DiskResult) {
        for (purpose, result) in self.device.split(number, result) {
            self.on_completed(purpose, result);
        }
    }

    #[inline(always)]
    fn on_completed(&mut self, purpose: Purpose, result: DiskResult) {
        let (identity, uses_flush) = (self.identity(), self.uses_flush());
        match &mut self.phase {
            Phase::Mounting(mount) => {
                let Purpose::Mount(nth) = purpose else { unreachable!("only mount reads before it is done") };
                mount.on_read(nth, result);
            }
            Phase::Running(running) => {
                let mut cx = ReadContext {
                    identity,
                    state: &mut self.state,
                    cache: &mut self.cache,
                    device: &mut self.device,
                    events: &mut self.events,
                    log: &running.log,
                    space: &mut running.space,
                };
                match purpose {
                    Purpose::Mount(_) => unreachable!("mount is done"),
                    Purpose::Hybrid(_) => unreachable!("it is only a part of an operation"),
                    Purpose::Joined(_) => unreachable!("it is split first"),
                    Purpose::Page { pg, addr, place } => running.reads.on_page(&mut cx, pg, addr, place, result),
                    Purpose::RepairPage(token) => {
                        let waiting = running.repairs.iter_mut().find(|r| r.token() == token);
                        waiting.expect("it waits for this").on_page(identity, result, &mut self.events);
                    }
                    Purpose::MergePage { token, page, place } => {
                        // It may have been cancelled meanwhile.
                        if let Some(merge) = running.merges.iter_mut().find(|m| m.token() == token) {
                            merge.on_page(identity, page, place, result, &mut self.events);
                        }
                    }
                    Purpose::Data { read, run } => running.reads.on_data(&mut cx, read, run, result),
                    Purpose::Scrub { token, nth } => running.scrubs.on_read(&mut cx, token, nth, result),
                    Purpose::Discard(run) => running.space.trimmed(run, result.is_ok()),
                    Purpose::Batch(seq) => self.on_batch_written(seq),
                    Purpose::Flush => running.on_flushed(&mut self.events),
                    Purpose::CheckpointRead(nth) => {
                        running.checkpoint_mut().on_read(identity, nth, result, &mut self.events)
                    }
                    Purpose::RewriteRead(nth) => running.checkpoint_mut().on_rewrite_read(nth, result),
                    Purpose::CheckpointWrite | Purpose::SubsumedWrite | Purpose::RewriteWrite => {
                        running.checkpoint_mut().on_written()
                    }
                    Purpose::SpaceMapDiscard => self.fail_on_disagreement(),
                    Purpose::Superblock => running.checkpoint_mut().on_superblock_written(),
                    Purpose::WipeRead(nth) | Purpose::WipeWrite(nth) => {
                        running.on_wipe_step(nth, &result, &mut self.device, uses_flush);
                    }
                    Purpose::WipeFlush => running.on_wipe_step(0, &result, &mut self.device, uses_flush),
                }
            }
            Phase::New | Phase::Failed => unreachable!("nothing is under way"),
        }
    }

    fn fail(&mut self, error: StoreError) {
        self.phase = Phase::Failed;
        self.events.push(StoreEvent::Failed(error));
    }

    /// The allocator disagrees with the index, so nothing more may be written to the blocks that it has handed out.
    /// Destroying the stored space map makes the next mount rebuild it (SM2).
    #[cold]
    fn discard_space_map(&mut self) {
        let Phase::Running(running) = &mut self.phase else { return };
        if std::mem::replace(&mut self.is_discarding_map, true) {
            return;
        }
        match running.space.map.durable_page {
            Some(page) => {
                let data = vec![Bytes::from(vec![0; PAGE_BYTES])];
                self.device
                    .start(Purpose::SpaceMapDiscard, DiskOp::Write { at: page.byte_offset(), data, through: true });
            }
            None => self.fail_on_disagreement(),
        }
    }

    fn fail_on_disagreement(&mut self) {
        let Phase::Running(running) = &self.phase else { return };
        let at = running.space.map.disagreement.unwrap_or_default().byte_offset();
        let detail = "it disagrees with the index about this block; the next start rebuilds it".to_owned();
        self.fail(StoreError::Corrupt { structure: "allocator", at, detail });
    }

    fn on_batch_written(&mut self, seq: u64) {
        let needs_flush = self.uses_flush();
        let Phase::Running(running) = &mut self.phase else { return };
        running.log.on_written(seq);
        if Bug::AckBeforeFlush.is_planted() {
            let tokens = running.log.take_written_tokens();
            self.events.extend(tokens.into_iter().map(StoreEvent::Stored));
        }
        let upto = if needs_flush { running.log.durable_without_flush() } else { running.log.written() };
        if upto > running.log.durable() {
            running.settle_log(upto, &mut self.events);
        }
    }

    /// Starts all disk operations that can start. Call it once per batch of events, so that everything submitted since
    /// the last call shares one log batch.
    pub fn poll(&mut self, actions: &mut Vec<Action>) {
        // The mount and wipes wait for the flash's tasks.
        self.poll_hybrid();
        match &mut self.phase {
            Phase::New if self.device.hybrid.as_ref().is_some_and(|hybrid| !hybrid.is_ready()) => {}
            Phase::New => {
                self.phase = Phase::Mounting(Box::new(Mount::begin(&self.config, &mut self.device)));
            }
            Phase::Mounting(mount) => {
                let mut cx = mount::MountContext {
                    config: &self.config,
                    state: &mut self.state,
                    cache: &mut self.cache,
                    device: &mut self.device,
                };
                match mount.advance(&mut cx) {
                    Ok(None) => {}
                    Ok(Some(mounted)) => self.run(*mounted),
                    Err(error) => self.fail(error),
                }
            }
            Phase::Running(_) | Phase::Failed => {}
        }
        let disagrees = |phase: &Phase| matches!(phase, Phase::Running(r) if r.space.map.disagreement.is_some());
        if !disagrees(&self.phase) {
            self.poll_running();
        }
        if disagrees(&self.phase) {
            self.discard_space_map();
        }
        self.poll_hybrid();
        if !matches!(self.phase, Phase::Failed) {
            self.device.drain(actions);
        }
    }

    /// Starts running once the state is loaded. That state may have to be made durable before the mount is reported.
    fn run(&mut self, mut mounted: mount::Mounted) {
        mounted.map.skips_frees = Bug::FreesMissingFromSpaceMap.is_planted();
        self.phase = Phase::Running(Box::new(Running::new(mounted)));
    }

    fn poll_running(&mut self) {
        let (uses_flush, writes_through) = (self.uses_flush(), self.writes_through());
        let identity = self.identity();
        let Phase::Running(running) = &mut self.phase else { return };
        running.retry_waiting(&mut self.state, &mut self.cache, &mut self.device, &mut self.events);
        running.finish_mount(&mut self.events, uses_flush, Bug::DamagedTailVetoes.is_planted());
        running.advance_wipe(&mut self.state, &mut self.device, &mut self.events);
        running.share_memory(&self.state, &mut self.cache);
        running.send_batches(&self.state, &mut self.device, writes_through);
        running.maybe_begin_checkpoint(&mut self.state, &mut self.device);
        while running.checkpoint.is_some() {
            let (state, cache, device) = (&mut self.state, &mut self.cache, &mut self.device);
            if let Err(full) = running.advance_checkpoint(identity, state, cache, device, &mut self.events, uses_flush)
            {
                return self.fail(full);
            }
            // A finished checkpoint makes room in the ring, or lets mount end.
            running.send_batches(&self.state, &mut self.device, writes_through);
            running.finish_mount(&mut self.events, uses_flush, Bug::DamagedTailVetoes.is_planted());
            if running.checkpoint.is_some() {
                break;
            }
            // Nothing else may be in flight that would bring another poll.
            running.settle_space();
            running.retry_waiting(&mut self.state, &mut self.cache, &mut self.device, &mut self.events);
            running.send_batches(&self.state, &mut self.device, writes_through);
            running.advance_wipe(&mut self.state, &mut self.device, &mut self.events);
            running.maybe_begin_checkpoint(&mut self.state, &mut self.device);
        }
        running.maybe_flush(&mut self.device, uses_flush);
        running.settle_space();
        self.state.merged.pop();
        running.advance_wipe(&mut self.state, &mut self.device, &mut self.events);
    }

    /// Moves what has been reported to `events`.
    pub fn take_events(&mut self, events: &mut Vec<StoreEvent>) {
        if events.is_empty() {
            std::mem::swap(events, &mut self.events);
        } else {
            events.append(&mut self.events);
        }
    }

    /// Whether no operation is in flight or waiting, and all freed blocks are allocatable again.
    pub fn is_idle(&self) -> bool {
        match &self.phase {
            Phase::Running(r) => {
                self.device.is_idle()
                    && r.log.is_idle()
                    && r.checkpoint.is_none()
                    && r.reads.is_idle()
                    && r.scrubs.is_idle()
                    && r.repairs.is_empty()
                    && r.merges.is_empty()
                    && !r.has_space_to_settle()
            }
            Phase::New | Phase::Mounting(_) => false,
            Phase::Failed => true,
        }
    }

    /// Visits every leaf and delta, so the daemon uses [`Store::fragmentation`] instead.
    pub fn stats(&self) -> StoreStats {
        let mut stats = self.device.stats;
        (stats.data_blocks, stats.data_extents) = (self.state.summaries.blocks(), self.state.summaries.extents());
        if let Phase::Running(running) = &self.phase {
            stats.free_blocks = running.space.allocator.free_blocks();
            stats.free_contiguous_blocks = running.space.allocator.contiguous_free_blocks();
        }
        for mem in self.state.pgs.values() {
            stats.chunks += mem.directory.len() as u64;
            stats.memory_directory_bytes += mem.directory.memory_bytes();
            let deltas = mem.active.values().chain(mem.frozen.values());
            stats.memory_delta_bytes += deltas.map(|d| d.memory_bytes() as u64).sum::<u64>();
            stats.memory_lone_bytes += mem.lone.memory_bytes();
            stats.lone_changes += mem.lone.len() as u64;
        }
        stats.memory_cache_bytes = self.cache.memory_bytes() + self.state.resolved.memory_bytes();
        stats.memory_summary_bytes = self.state.summaries.memory_bytes();
        if let Phase::Running(running) = &self.phase {
            let allocator = &running.space.allocator;
            stats.memory_allocator_bytes = allocator.memory_bytes()
                + running.space.unwiped.memory_bytes()
                + running.space.neighbourhoods.memory_bytes();
        }
        stats
    }

    /// Checks all invariants, in time proportional to the state in memory.
    pub fn assert_invariants(&self) {
        if let Phase::Running(running) = &self.phase {
            self.state.assert_invariants();
            running.log.assert_invariants();
            self.device.hybrid.iter().for_each(|hybrid| hybrid.assert_invariants());
            for addr in self.state.blocks_in_memory() {
                assert!(!running.space.allocator.is_free(addr), "{addr} is in use and free");
            }
            // It is unknown which blocks a damaged page referred to.
            if self.is_idle() && self.device.stats.bad_pages == 0 {
                let Accounting { garbage, .. } = self.accounting();
                assert_eq!(
                    garbage,
                    self.state.blocks_in_no_layer(),
                    "the block counts match the allocator: {:?}",
                    self.accounting()
                );
            }
        }
    }
}
