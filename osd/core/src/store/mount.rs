//! Mount: from the superblock to a state in memory. Writes nothing. M1: the state is that of the checkpoint and the good batches behind
//! it, in order. M2: what may be lost at the next power failure is made durable before anybody hears of it (`running`).
//! M3: bad data of what was never known to be flushed makes a prepared write suspect, and undoes a push or repair with all that followed
//! in its chunk; that, too, is made durable (by a checkpoint) before anybody hears of it.

mod scan;

use super::allocator::Allocator;
use super::api::{MountReport, PairError, StoreConfig, StoreError};
use super::cache::PageCache;
use super::checkpoint::Root;
use super::device::{Device, IoClass, Purpose};
use super::directory::Leaf;
use super::fence_table;
use super::hybrid::{Admission, blocks_of};
use super::log::{Log, LogPoint};
use super::log_scan::{LogScan, Ring, scan};
use super::replay::{Replay, Suspicion};
use super::space::fixed_blocks;
use super::space_map::{self, SpaceMap};
use super::state::State;
use super::table::{Damage, first_page, read_segment};
use crate::format::change_page::ChangePage;
use crate::format::checkpoint::{ChainPage, CheckpointBody, LeafRef, Tables};
use crate::format::hybrid::{Label, Medium, is_intact};
use crate::format::superblock::{LOG_AT, SLOTS as SUPERBLOCKS, Superblock, VERSION_MAX};
use crate::format::table::{Segment, Table};
use crate::format::{BlockAddr, FormatError, Identity, PAGE_BYTES, Run, is_blank};
use crate::{DiskOp, DiskResult};
use bytes::Bytes;
use scan::{Scan, referenced_twice, take_indexed};
use std::collections::BTreeSet;

/// Reads that are under way together.
const READS_IN_FLIGHT_MAX: usize = 64;
/// Large ones: so many are in memory beside the log itself.
const LOG_READS_IN_FLIGHT_MAX: usize = 8;
const LOG_READ_BYTES: u64 = 1 << 20;
/// Directory pages or table pages that are read before any of them is decoded.
const PAGES_PER_STEP: usize = 2048;

/// What mount hands over.
#[derive(Debug)]
pub(super) struct Mounted {
    pub superblock: Superblock,
    pub root: Root,
    pub log: Log,
    pub allocator: Allocator,
    pub map: SpaceMap,
    pub pending: Pending,
}

/// What must happen before the mount is told of.
#[derive(Debug)]
pub(super) struct Pending {
    pub report: MountReport,
    /// Something was cut off, undone or found suspect: the log must not say otherwise to the next mount.
    pub wants_checkpoint: bool,
    pub is_flushed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Superblocks,
    Chain,
    Leaves,
    Changes,
    Fences,
    Dropped,
    SpaceMap,
    Log,
    /// The 4 KiB pieces of parts of the log that could not be read whole.
    LogPieces,
    Data,
    /// The whole index, if there is no space map.
    Pages,
    Done,
}

impl Step {
    fn reads_pages(self) -> bool {
        !matches!(self, Step::Superblocks | Step::Log | Step::LogPieces | Step::Data)
    }
}

#[derive(Debug)]
pub(super) struct Mount {
    step: Step,
    /// The reads of this step.
    reads: Vec<(u64, u32)>,
    results: Vec<Option<DiskResult>>,
    started: usize,
    outstanding: usize,
    error: Option<StoreError>,

    superblock: Option<Superblock>,
    chain: Vec<BlockAddr>,
    payload: Vec<u8>,
    body: CheckpointBody,
    ring: Vec<u8>,
    replay: Option<Replay>,
    /// How many leaves or segments of the present step are done.
    done: usize,
    /// Of all kinds, sorted.
    leaves: Vec<BlockAddr>,
    tables: Tables,
    /// From the space map, or from the index while that is read.
    allocator: Option<Allocator>,
    scan: Scan,
    report: MountReport,
    wants_checkpoint: bool,
}

pub(super) struct MountContext<'a> {
    pub config: &'a StoreConfig,
    pub state: &'a mut State,
    pub cache: &'a mut PageCache,
    pub device: &'a mut Device,
}

impl MountContext<'_> {
    fn identity(&self) -> Identity {
        Identity { cluster: self.config.cluster, osd: self.config.osd }
    }
}

impl Mount {
    pub(super) fn begin(config: &StoreConfig, device: &mut Device) -> Mount {
        let mut mount = Mount {
            step: Step::Superblocks,
            reads: Vec::new(),
            results: Vec::new(),
            started: 0,
            outstanding: 0,
            error: None,
            superblock: None,
            chain: Vec::new(),
            payload: Vec::new(),
            body: CheckpointBody::default(),
            ring: Vec::new(),
            replay: None,
            done: 0,
            leaves: Vec::new(),
            tables: Tables::default(),
            allocator: None,
            scan: Scan::default(),
            report: MountReport::default(),
            wants_checkpoint: false,
        };
        let slots = SUPERBLOCKS.iter().filter(|at| **at + PAGE_BYTES as u64 <= config.capacity);
        mount.fetch(Step::Superblocks, slots.map(|at| (*at, PAGE_BYTES as u32)).collect());
        mount.start_reads(device);
        mount
    }

    fn fetch(&mut self, step: Step, reads: Vec<(u64, u32)>) {
        if step != self.step {
            self.done = 0;
        }
        self.step = step;
        self.results = vec![None; reads.len()];
        self.reads = reads;
        self.started = 0;
    }

    fn start_reads(&mut self, device: &mut Device) {
        let most = if self.step == Step::Log { LOG_READS_IN_FLIGHT_MAX } else { READS_IN_FLIGHT_MAX };
        while self.started < self.reads.len() && self.outstanding < most {
            let (at, len) = self.reads[self.started];
            let read = DiskOp::Read { at, len };
            device.start_with(IoClass::Client, Purpose::Mount(self.started), read, self.step.reads_pages());
            self.started += 1;
            self.outstanding += 1;
        }
    }

    pub(super) fn on_read(&mut self, nth: usize, result: DiskResult) {
        self.outstanding -= 1;
        let needed = matches!(self.step, Step::Chain | Step::Leaves | Step::Changes | Step::Fences);
        if let (Err(source), true) = (&result, needed) {
            let (at, len) = self.reads[nth];
            self.error.get_or_insert(StoreError::Device { op: "read", at, len: len.into(), source: source.clone() });
        }
        self.results[nth] = Some(match result {
            Ok(bytes) if self.step == Step::Log => {
                self.fill_ring(self.reads[nth].0, &bytes);
                Ok(Bytes::new())
            }
            other => other,
        });
    }

    /// Goes on when the reads of the present step are done.
    pub(super) fn advance(&mut self, cx: &mut MountContext<'_>) -> Result<Option<Box<Mounted>>, StoreError> {
        loop {
            self.start_reads(cx.device);
            if self.outstanding > 0 {
                return Ok(None);
            }
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            let results: Vec<DiskResult> =
                std::mem::take(&mut self.results).into_iter().map(|r| r.expect("all reads are done")).collect();
            self.copy_pages_to_flash(cx.device, &results);
            match self.step {
                Step::Superblocks => self.on_superblocks(cx, &results)?,
                Step::Chain => self.on_chain(cx, &results)?,
                Step::Leaves => self.on_leaves(cx, &results)?,
                Step::Changes => self.on_changes(cx, &results)?,
                Step::Fences => self.on_fences(cx, &results)?,
                Step::Dropped => self.on_dropped(cx, &results),
                Step::SpaceMap => self.on_space_map(cx, &results),
                Step::Log => self.on_log(cx, results)?,
                Step::LogPieces => self.on_log_pieces(cx, &results)?,
                Step::Data => self.on_data(cx, &results)?,
                Step::Pages => self.on_pages(cx, &results)?,
                Step::Done => return Ok(Some(Box::new(self.finish(cx)))),
            }
        }
    }

    /// A cache that was added later lacks the pages that only a mount reads.
    fn copy_pages_to_flash(&self, device: &mut Device, results: &[DiskResult]) {
        let Some(hybrid) = device.hybrid.as_mut().filter(|_| self.step.reads_pages()) else { return };
        for ((at, _), result) in self.reads.iter().zip(results) {
            let pages = (at / PAGE_BYTES as u64..).zip(result.iter().flat_map(blocks_of));
            for (addr, page) in pages.filter(|(_, page)| is_intact(page)) {
                hybrid.offer(BlockAddr(addr), &page, Admission::Page, None);
            }
        }
    }

    fn superblock(&self) -> Superblock {
        self.superblock.expect("superblocks are read first")
    }

    fn on_superblocks(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        let superblock = choose_superblock(results, cx.identity())?;
        if cx.config.capacity < superblock.capacity {
            return Err(StoreError::TooSmall { have: cx.config.capacity, need: superblock.capacity });
        }
        self.superblock = Some(superblock);
        cx.state.damaged = superblock.damaged;
        if superblock.checkpoint.is_none() {
            self.fetch_log();
        } else {
            self.fetch(Step::Chain, vec![(superblock.checkpoint.byte_offset(), PAGE_BYTES as u32)]);
            self.chain.push(superblock.checkpoint);
        }
        Ok(())
    }

    fn on_chain(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        let addr = *self.chain.last().expect("a page was asked for");
        let corrupt = |e| corrupt("checkpoint page", addr, e);
        let page = read_ok(results, 0).ok_or_else(|| corrupt(FormatError::Short { need: PAGE_BYTES, have: 0 }))?;
        let (number, superblock) = (self.chain.len() as u32 - 1, self.superblock());
        let (page, payload) = ChainPage::decode(page, cx.identity(), superblock.seq, number).map_err(corrupt)?;
        self.payload.extend_from_slice(payload);
        if !page.next.is_none() {
            if page.next.byte_offset() >= superblock.capacity {
                return Err(corrupt(FormatError::Invalid("its successor lies outside the disk")));
            }
            self.chain.push(page.next);
            self.fetch(Step::Chain, vec![(page.next.byte_offset(), PAGE_BYTES as u32)]);
            return Ok(());
        }
        self.body = CheckpointBody::decode(&self.payload, superblock.has_changes, superblock.is_format_2)
            .map_err(|e| self::corrupt("checkpoint", superblock.checkpoint, e))?;
        self.payload = Vec::new();
        self.tables = self.body.tables.take().unwrap_or_default();
        let leaves = self.body.leaves.iter().chain(&self.body.changes).chain(&self.tables.dropped);
        self.leaves = leaves.map(|leaf| leaf.addr).collect();
        self.leaves.sort_unstable();
        let tables = self.tables.fences.runs().chain(self.tables.space_map.runs());
        let last = tables.chain(self.leaves.last().copied().map(Run::one)).max_by_key(|run| run.end());
        if let Some(run) = last.filter(|run| run.end() > superblock.capacity / PAGE_BYTES as u64) {
            return Err(self::corrupt(
                "checkpoint",
                run.first,
                FormatError::Invalid("it refers to a page outside the disk"),
            ));
        }
        self.fetch(Step::Leaves, Vec::new());
        Ok(())
    }

    fn on_leaves(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        for (at, result) in self.body.leaves[self.done..].iter().zip(results) {
            let corrupt = |e| corrupt("directory page", at.addr, e);
            let leaf = self.decode_leaf(at, result).map_err(corrupt)?;
            cx.state.has_lost_chunks |= leaf.entries.iter().any(|entry| entry.is_lost());
            if !cx.state.pg_mut(at.pg).directory.append(leaf) {
                return Err(corrupt(FormatError::Invalid("its chunks are out of order")));
            }
        }
        self.done += results.len();
        match &self.body.leaves[self.done..] {
            [] => self.fetch(Step::Changes, page_reads(&self.body.changes)),
            rest => self.fetch(Step::Leaves, page_reads(&rest[..rest.len().min(PAGES_PER_STEP)])),
        }
        Ok(())
    }

    fn decode_leaf(&self, at: &LeafRef, result: &DiskResult) -> Result<Leaf, FormatError> {
        let Superblock { identity, capacity, .. } = self.superblock();
        Leaf::decode(result.as_deref().unwrap_or_default(), at, identity, capacity)
    }

    fn on_changes(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        for (leaf, result) in self.body.changes.iter().zip(results) {
            let corrupt = |e| corrupt("change page", leaf.addr, e);
            let bytes = result.as_ref().map_err(|_| corrupt(FormatError::Short { need: PAGE_BYTES, have: 0 }))?;
            let (page, crc) = ChangePage::decode(bytes, cx.identity()).map_err(corrupt)?;
            cx.state.append_changes(leaf, page, crc).map_err(corrupt)?;
        }
        // An incomplete table is not needed: the checkpoint lists everything itself.
        if self.tables.fences.is_complete() {
            self.fetch(Step::Fences, segment_reads(next_segments(&self.tables.fences, 0)));
        } else {
            self.fetch_space_map();
        }
        Ok(())
    }

    fn on_fences(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        let segments = next_segments(&self.tables.fences, self.done);
        self.done += segments.len();
        apply_segments(segments, results, cx.identity(), |bytes| fence_table::apply(bytes, &mut self.body.pgs))
            .map_err(|(at, error)| corrupt("fence table", at, error))?;
        if self.done < self.tables.fences.segments.len() {
            self.fetch(Step::Fences, segment_reads(next_segments(&self.tables.fences, self.done)));
        } else {
            self.fetch_space_map();
        }
        Ok(())
    }

    fn fetch_space_map(&mut self) {
        if !self.tables.space_map.is_complete() {
            return self.fetch_log();
        }
        self.allocator = Some(Allocator::new(self.superblock().capacity / PAGE_BYTES as u64));
        self.fetch(Step::Dropped, Vec::new());
    }

    fn on_dropped(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) {
        for (at, result) in self.tables.dropped[self.done..].iter().zip(results) {
            match self.decode_leaf(at, result) {
                Ok(leaf) => cx.state.dropped.load_leaf(at.pg, leaf),
                Err(error) => {
                    self.distrust_space_map(format!("the list of dropped chunks is damaged at {}: {error}", at.addr));
                    return self.fetch_log();
                }
            }
        }
        self.done += results.len();
        match &self.tables.dropped[self.done..] {
            [] => self.fetch(Step::SpaceMap, segment_reads(next_segments(&self.tables.space_map, 0))),
            rest => self.fetch(Step::Dropped, page_reads(&rest[..rest.len().min(PAGES_PER_STEP)])),
        }
    }

    fn on_space_map(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) {
        let (allocator, identity) = (self.allocator.as_mut().expect("it was made for the map"), cx.identity());
        let segments = next_segments(&self.tables.space_map, self.done);
        self.done += segments.len();
        let apply = |bytes: &[u8]| space_map::apply(bytes, allocator, &mut cx.state.summaries);
        if let Err((at, error)) = apply_segments(segments, results, identity, apply) {
            self.distrust_space_map(format!("the space map is damaged at {at}: {error}"));
        } else if self.done < self.tables.space_map.segments.len() {
            return self.fetch(Step::SpaceMap, segment_reads(next_segments(&self.tables.space_map, self.done)));
        } else {
            let log_bytes = self.superblock.expect("superblocks are read first").log_bytes;
            if let Err(why) = space_map::check(allocator, self.tables.fingerprint, log_bytes, cx.state) {
                self.distrust_space_map(format!("the space map disagrees with the index: {why}"));
            }
        }
        self.fetch_log();
    }

    /// SM2. The checkpoint keeps a later mount from trusting the map, which a transient read error may have left intact.
    fn distrust_space_map(&mut self, why: String) {
        self.report.findings.push(format!("{why}; rebuilding the allocator from the index"));
        self.allocator = None;
        self.wants_checkpoint = true;
    }

    fn fetch_log(&mut self) {
        let log_bytes = self.superblock().log_bytes;
        self.ring = vec![0; log_bytes as usize];
        let reads = (0..log_bytes).step_by(LOG_READ_BYTES as usize);
        let reads = reads.map(|at| (LOG_AT + at, (log_bytes - at).min(LOG_READ_BYTES) as u32)).collect();
        self.fetch(Step::Log, reads);
    }

    fn on_log(&mut self, cx: &mut MountContext<'_>, results: Vec<DiskResult>) -> Result<(), StoreError> {
        let mut again = Vec::new();
        for ((at, len), result) in self.reads.clone().into_iter().zip(results) {
            match result {
                // In the ring since it came.
                Ok(_) => {}
                Err(_) => again.extend((at..at + u64::from(len)).step_by(PAGE_BYTES).map(|at| (at, PAGE_BYTES as u32))),
            }
        }
        if again.is_empty() {
            return self.replay(cx);
        }
        self.fetch(Step::LogPieces, again);
        Ok(())
    }

    /// Pages of zeroes, which is what a log is made of before its first round, stay unwritten and take no memory.
    fn fill_ring(&mut self, at: u64, bytes: &[u8]) {
        let from = (at - LOG_AT) as usize;
        for (page, new) in self.ring[from..from + bytes.len()].chunks_mut(PAGE_BYTES).zip(bytes.chunks(PAGE_BYTES)) {
            if !is_blank(new) {
                page.copy_from_slice(new);
            }
        }
    }

    fn on_log_pieces(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        for ((at, len), result) in self.reads.clone().into_iter().zip(results) {
            match result {
                Ok(bytes) if bytes.len() == len as usize => self.fill_ring(at, bytes),
                // Stays zero: the scan tells whether anything durable was there.
                _ => self.report.findings.push(format!("the log cannot be read at {at}")),
            }
        }
        self.replay(cx)
    }

    fn replay(&mut self, cx: &mut MountContext<'_>) -> Result<(), StoreError> {
        let superblock = self.superblock();
        let ring = std::mem::take(&mut self.ring);
        let scan = scan(&Ring(&ring), &superblock);
        if scan.checkpoint_seen > superblock.seq {
            let detail = format!(
                "the log refers to checkpoint {}, but the newest valid superblock has checkpoint {}",
                scan.checkpoint_seen, superblock.seq
            );
            return Err(StoreError::Corrupt { structure: "superblock", at: superblock.slot(), detail });
        }
        if let Some(damage) = &scan.damage {
            self.report.findings.push(damage.clone());
            self.wants_checkpoint = true;
        }
        self.report.torn_bytes = if scan.damage.is_none() { scan.torn_bytes } else { 0 };
        let body = std::mem::take(&mut self.body);
        cx.state.expect_replay();
        let mut replay = Replay::new(ring, scan, body, cx.state);
        replay.run(&superblock, cx.state)?;
        self.report.records = replay.records();
        let reads = replay.unproven(cx.state, superblock.capacity);
        self.replay = Some(replay);
        self.fetch(Step::Data, reads);
        Ok(())
    }

    fn on_data(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        let superblock = self.superblock();
        let replay = self.replay.as_mut().expect("the log was replayed");
        let Suspicion { suspect, undone } = replay.judge(&superblock, cx.state, results)?;
        self.report.suspect = suspect.len() as u64;
        let again = (!undone.is_empty()).then(|| replay.unproven(cx.state, superblock.capacity));
        for what in suspect.into_iter().chain(undone) {
            self.report.findings.push(what);
            self.wants_checkpoint = true;
        }
        if let Some(reads) = again {
            self.fetch(Step::Data, reads);
            return Ok(());
        }
        cx.cache.leave_to_others(cx.state.changes_bytes(0));
        // The blocks that replay has released are not taken in the first place.
        cx.state.freed.released.clear();
        if let Some(mut allocator) = self.allocator.take() {
            match self.take_unindexed(&mut allocator, cx.state) {
                Ok(()) => {
                    self.allocator = Some(allocator);
                    self.fetch(Step::Done, Vec::new());
                    return Ok(());
                }
                Err(addr) => self.distrust_space_map(format!("the space map disagrees with the log about {addr}")),
            }
        }
        self.begin_scan(cx)
    }

    /// Takes the blocks that are in use but not indexed (SM1). Returns one that is in use already.
    fn take_unindexed(&self, allocator: &mut Allocator, state: &State) -> Result<(), BlockAddr> {
        let borrowed: BTreeSet<BlockAddr> = state.borrowed_blocks().collect();
        if let Some(addr) = borrowed.iter().find(|addr| !allocator.is_indexed(**addr)) {
            return Err(*addr);
        }
        let in_memory = state.blocks_in_memory().filter(|addr| !borrowed.contains(addr));
        let single = self.chain.iter().chain(&self.leaves).copied().chain(in_memory).map(Run::one);
        let mut runs = single.chain(self.tables.fences.runs()).chain(self.tables.space_map.runs());
        runs.find(|run| !allocator.take_run(*run)).map_or(Ok(()), |run| Err(run.first))
    }

    fn begin_scan(&mut self, cx: &mut MountContext<'_>) -> Result<(), StoreError> {
        let Superblock { capacity, log_bytes, .. } = self.superblock();
        self.report.has_scanned_index = true;
        // Blocks that only dropped pages refer to are free at once, since nothing else takes them.
        cx.state.freed.clear();
        cx.state.purge.clear();
        (cx.state.dropped, cx.state.summaries) = Default::default();
        // The next checkpoint begins a new map, and frees this one.
        let map = std::mem::take(&mut self.tables.space_map);
        self.chain.extend(map.runs().flat_map(Run::blocks));
        let allocator = self.allocator.insert(Allocator::new(capacity / PAGE_BYTES as u64));
        take_indexed(allocator, Run { first: BlockAddr(0), count: fixed_blocks(log_bytes) as u32 })?;
        cx.state.borrowed_blocks().try_for_each(|addr| take_indexed(allocator, Run::one(addr)))?;
        self.on_pages(cx, &[])
    }

    fn on_pages(&mut self, cx: &mut MountContext<'_>, results: &[DiskResult]) -> Result<(), StoreError> {
        self.scan.on_reads(cx, self.allocator.as_mut().expect("the scan has made it"), results)?;
        let reads = self.scan.next_reads(cx.state);
        if !reads.is_empty() {
            self.fetch(Step::Pages, reads);
            return Ok(());
        }
        let mut allocator = self.allocator.take().expect("the scan has made it");
        self.take_unindexed(&mut allocator, cx.state).map_err(referenced_twice)?;
        self.allocator = Some(allocator);
        self.wants_checkpoint |= !self.scan.findings.is_empty();
        self.report.findings.append(&mut self.scan.findings);
        cx.state.count_anew();
        self.fetch(Step::Done, Vec::new());
        Ok(())
    }

    fn finish(&mut self, cx: &mut MountContext<'_>) -> Mounted {
        let superblock = self.superblock();
        let replay = self.replay.take().expect("the log was replayed");
        self.report.damaged = cx.state.damaged;
        let pending = Pending {
            report: std::mem::take(&mut self.report),
            wants_checkpoint: self.wants_checkpoint,
            is_flushed: false,
        };
        let Tables { fences, space_map, .. } = std::mem::take(&mut self.tables);
        Mounted {
            superblock,
            root: Root { leaves: std::mem::take(&mut self.leaves), chain: std::mem::take(&mut self.chain), fences },
            log: Log::new(superblock.identity, superblock.log_bytes, superblock.log_position, head(replay.scan())),
            allocator: self.allocator.take().expect("it was made before"),
            map: SpaceMap::new(space_map),
            pending,
        }
    }
}

fn page_reads(pages: &[LeafRef]) -> Vec<(u64, u32)> {
    pages.iter().map(|page| (page.addr.byte_offset(), PAGE_BYTES as u32)).collect()
}

/// The segments that are read together after the first `done`.
fn next_segments(table: &Table, done: usize) -> Vec<&Segment> {
    let mut pages = 0;
    let fits = |segment: &&Segment| {
        let more: usize = segment.runs.iter().map(|run| run.count as usize).sum();
        pages += more;
        pages - more < PAGES_PER_STEP
    };
    table.segments.range(done..).take_while(fits).collect()
}

fn segment_reads(segments: Vec<&Segment>) -> Vec<(u64, u32)> {
    let runs = segments.into_iter().flat_map(|segment| &segment.runs);
    runs.map(|run| (run.first.byte_offset(), run.bytes() as u32)).collect()
}

fn apply_segments(
    segments: Vec<&Segment>,
    results: &[DiskResult],
    identity: Identity,
    mut apply: impl FnMut(&[u8]) -> Result<(), FormatError>,
) -> Result<(), Damage> {
    let mut results = results.iter();
    segments.into_iter().try_for_each(|segment| {
        let bytes = read_segment(segment, identity, |_| results.next()?.as_ref().ok())?;
        apply(&bytes).map_err(|error| (first_page(segment), error))
    })
}

/// Where the log goes on: behind the chain; behind everything that was ever sent, if the chain was cut short.
pub(super) fn head(scan: &LogScan) -> LogPoint {
    if scan.damage.is_some() {
        return LogPoint { position: scan.position_seen, seq: scan.seq_seen + 1, previous: scan.previous };
    }
    LogPoint { position: scan.position, seq: scan.seq, previous: scan.previous }
}

fn read_ok(results: &[DiskResult], nth: usize) -> Option<&Bytes> {
    results.get(nth).and_then(|r| r.as_ref().ok())
}

fn corrupt(structure: &'static str, at: BlockAddr, error: FormatError) -> StoreError {
    StoreError::Corrupt { structure, at: at.byte_offset(), detail: error.to_string() }
}

/// The best of the superblocks, if it is ours.
pub(super) fn choose_superblock(results: &[DiskResult], identity: Identity) -> Result<Superblock, StoreError> {
    let mut found = Vec::new();
    let mut details = Vec::new();
    for (nth, at) in SUPERBLOCKS.iter().enumerate() {
        let Some(result) = results.get(nth) else { continue };
        if let Ok(Ok(Label { identity: owner, medium, .. })) = result.as_deref().map(Label::decode) {
            return Err(StoreError::Pair(match medium {
                _ if owner != identity => PairError::Foreign { medium, cluster: owner.cluster, osd: owner.osd },
                Medium::Disk => PairError::Missing,
                Medium::Flash => PairError::Swapped,
            }));
        }
        match result.as_ref().map(|bytes| Superblock::decode(bytes)) {
            Ok(Ok(superblock)) if superblock.slot() == *at => found.push(superblock),
            Ok(Ok(_)) => details.push(format!("at {at}: it belongs in the other slot")),
            Ok(Err(FormatError::Version { found })) => {
                return Err(StoreError::UnknownVersion { found, known: VERSION_MAX });
            }
            Ok(Err(error)) => details.push(format!("at {at}: {error}")),
            Err(error) => details.push(format!("at {at}: {error}")),
        }
    }
    let Some(best) = found.into_iter().max_by_key(|s| s.seq) else {
        return Err(StoreError::NotAnOsd { detail: details.join("; ") });
    };
    if best.identity != identity {
        return Err(StoreError::Foreign {
            cluster: identity.cluster,
            osd: identity.osd,
            found_cluster: best.identity.cluster,
            found_osd: best.identity.osd,
        });
    }
    Ok(best)
}
