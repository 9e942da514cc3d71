//! Reads: of committed state, at one moment. The index pages are brought into memory first; then, at once, states and places are
//! taken for the whole range, and the data read and verified. A block that fails is reported as bad, never handed over.

use super::api::{ReadKind, ReadOutcome, StoreEvent, Token};
use super::cache::{CachedPage, PageCache};
use super::device::{Device, IoClass, Purpose};
use super::hybrid::{Admission, Place};
use super::log::Log;
use super::space::SpaceKeeper;
use super::state::{State, quarters};
use crate::format::index_page::{IndexPage, PagePlace, Slot};
use crate::format::placeholder::is_placeholder;
use crate::format::{BlockAddr, Identity, PAGE_BYTES};
use crate::{DiskOp, DiskResult};
use ashlar_types::{BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Crc, FlatMap, PgId, Version};
use ashlar_wire::{BlockState, Change, Content, Entry};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Neighbouring blocks are read together up to this many.
const BLOCKS_PER_READ_MAX: u16 = 256;
/// A client's read is a large one if it has this many blocks, or needs more device reads than that.
const LARGE_READ_BLOCKS: usize = 64;
const SMALL_READ_RUNS: usize = 8;
/// The scattered chunks that are remembered for the rewrite, which are 256 GiB of data.
const SCATTERED_MAX: usize = 65_536;

#[derive(Debug)]
struct ReadOp {
    class: IoClass,
    token: Token,
    pg: PgId,
    kind: ReadKind,
    outcome: ReadOutcome,
    /// Pages brought in for it, kept until it has all.
    pages: Vec<(BlockAddr, CachedPage)>,
    outstanding: u32,
    /// Set for a client's read of a hybrid store. Other reads neither use nor make copies of data.
    admission: Option<Admission>,
}

impl ReadOp {
    /// A scrub also reads a page whose entries have all been overwritten, because the next checkpoint needs it.
    #[inline]
    fn reads_every_page(&self) -> bool {
        self.class == IoClass::Scrub && self.outcome.range == BlockRange::WHOLE
    }

    /// Starts one device read for each run of adjacent blocks.
    fn read_blocks(&mut self, cx: &mut ReadContext<'_>, number: u64, addrs: &[Option<BlockAddr>]) {
        if self.kind != ReadKind::Verify {
            self.outcome.data = addrs.iter().map(|_| Bytes::new()).collect();
        }
        // All of it joins one sweep, because a part that went ahead would take the head away from that.
        let is_large = |blocks| blocks >= LARGE_READ_BLOCKS || count_runs(addrs) > SMALL_READ_RUNS;
        if addrs.len() > SMALL_READ_RUNS && self.class == IoClass::Client && is_large(addrs.len()) {
            self.class = IoClass::LargeRead;
        }
        let mut last: Option<DataRun> = None;
        for (nth, addr) in addrs.iter().enumerate() {
            let Some(at) = *addr else { continue };
            // A placeholder has to fail its checksum, and only what comes from the disk is verified.
            if let Some(bytes) = cx.log.unwritten(at)
                && !self.outcome.states[nth].crc.is_some_and(|crc| is_placeholder(&bytes, crc))
            {
                if let Some(data) = self.outcome.data.get_mut(nth) {
                    *data = bytes;
                }
            } else if let Some(run) = last.as_mut().filter(|run| run.continues_with(nth, at)) {
                run.count += 1;
            } else if let Some(run) = last.replace(DataRun { first: nth as u16, count: 1, at }) {
                self.start_run(cx.device, number, run);
            }
        }
        if let Some(run) = last {
            self.start_run(cx.device, number, run);
        }
    }

    fn start_run(&mut self, device: &mut Device, number: u64, run: DataRun) {
        self.outstanding += 1;
        let read = DiskOp::Read { at: run.at.byte_offset(), len: u32::from(run.count) * BLOCK_BYTES };
        device.start_with(self.class, Purpose::Data { read: number, run }, read, self.admission.is_some());
    }
}

fn count_runs(addrs: &[Option<BlockAddr>]) -> usize {
    let runs = addrs.chunk_by(|a, b| a.zip(*b).is_some_and(|(a, b)| a.0 + 1 == b.0));
    runs.filter(|run| run[0].is_some()).count()
}

/// Neighbours in the range of a read that are neighbours on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DataRun {
    /// Counted from the beginning of the range.
    first: u16,
    count: u16,
    at: BlockAddr,
}

impl DataRun {
    fn continues_with(&self, nth: usize, addr: BlockAddr) -> bool {
        usize::from(self.first + self.count) == nth
            && self.at.0 + u64::from(self.count) == addr.0
            && self.count < BLOCKS_PER_READ_MAX
    }
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    active: FlatMap<u64, Box<ReadOp>>,
    /// Reads that wait for a page.
    loading: FlatMap<BlockAddr, Vec<u64>>,
    next: u64,
    oldest: u64,
    /// Where the blocks of the read that is being resolved are. Kept between reads only for its memory.
    addrs: Vec<Option<BlockAddr>>,
    /// The chunks in which a client's read has needed many device reads. The rewrite takes them first.
    pub scattered: BTreeSet<(PgId, ChunkId)>,
}

/// The parts of the store that reads use.
pub(super) struct ReadContext<'a> {
    pub identity: Identity,
    pub state: &'a mut State,
    pub cache: &'a mut PageCache,
    pub device: &'a mut Device,
    pub events: &'a mut Vec<StoreEvent>,
    pub log: &'a Log,
    pub space: &'a mut SpaceKeeper,
}

impl Reads {
    /// The number that the next read will have.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// All reads with lower numbers have ended.
    pub(super) fn oldest(&self) -> u64 {
        self.oldest
    }

    /// Returns a number for a read that another part of the store performs and tracks.
    pub(super) fn skip_number(&mut self) -> u64 {
        self.next += 1;
        if self.active.is_empty() {
            self.oldest = self.next;
        }
        self.next - 1
    }

    pub(super) fn is_idle(&self) -> bool {
        self.active.is_empty()
    }

    /// A read that waits for a page would take a chunk that a split has moved for unwritten.
    pub(super) fn redirect(&mut self, follow: impl Fn(&mut PgId, ChunkId)) {
        self.active.values_mut().for_each(|op| follow(&mut op.pg, op.outcome.chunk));
    }

    pub(super) fn start(
        &mut self,
        cx: &mut ReadContext<'_>,
        class: IoClass,
        token: Token,
        pg: PgId,
        outcome: ReadOutcome,
        kind: ReadKind,
    ) {
        let number = self.next;
        self.next += 1;
        let hybrid = cx.device.hybrid.as_mut().filter(|_| kind == ReadKind::Data && class <= IoClass::LargeRead);
        let admission = hybrid.map(|hybrid| hybrid.scans.classify(outcome.chunk, outcome.range));
        self.advance(
            cx,
            number,
            Box::new(ReadOp { class, token, pg, kind, outcome, pages: Vec::new(), outstanding: 0, admission }),
        );
    }

    /// Takes the states and places of all blocks at this moment and starts reading, or else asks for the missing index pages.
    fn advance(&mut self, cx: &mut ReadContext<'_>, number: u64, mut op: Box<ReadOp>) {
        self.addrs.clear();
        if let ReadKind::Prepared(version) = op.kind {
            self.addrs = prepared_states(cx.state, op.pg, version, &mut op.outcome);
        } else if !committed_states(cx, &mut op, &mut self.addrs) {
            self.load_pages(cx, number, &mut op);
            self.active.insert(number, op);
            return;
        }
        op.pages.clear();
        if matches!(op.kind, ReadKind::States | ReadKind::Verify) {
            check_allocated(cx, &op, &self.addrs);
        }
        if op.kind != ReadKind::States {
            op.read_blocks(cx, number, &self.addrs);
        }
        let is_scattered = op.outstanding as usize > SMALL_READ_RUNS && op.class <= IoClass::LargeRead;
        if is_scattered && self.scattered.len() < SCATTERED_MAX {
            self.scattered.insert((op.pg, op.outcome.chunk));
        }
        if op.outstanding == 0 {
            self.finish(cx, number, *op);
        } else {
            self.active.insert(number, op);
        }
    }

    /// Asks for the index pages that a read lacks. It holds on to the others, which the cache may evict meanwhile.
    fn load_pages(&mut self, cx: &mut ReadContext<'_>, number: u64, op: &mut ReadOp) {
        let (chunk, pg) = (op.outcome.chunk, op.pg);
        for (quarter, first, count) in quarters(op.outcome.range) {
            let Some(view) = cx.state.view(pg, chunk, quarter) else { continue };
            let page = view.page;
            if page.is_none() || !(op.reads_every_page() || view.needs_page(&cx.state.summaries, first, count)) {
                continue;
            }
            if op.pages.iter().any(|(addr, _)| *addr == page.addr()) {
                continue;
            }
            if let Some(cached) = cx.cache.get(page.addr()) {
                op.pages.push((page.addr(), cached));
                continue;
            }
            op.outstanding += 1;
            let waiting = self.loading.entry(page.addr()).or_default();
            waiting.push(number);
            if waiting.len() == 1 {
                let place = PagePlace::of(chunk, quarter, page);
                let read = DiskOp::Read { at: page.addr().byte_offset(), len: PAGE_BYTES as u32 };
                let purpose = Purpose::Page { pg, addr: page.addr(), place };
                let is_deep_scrub =
                    matches!((op.kind, op.class), (ReadKind::Verify, _) | (ReadKind::Data, IoClass::Scrub));
                cx.device.start_with(op.class, purpose, read, !is_deep_scrub);
            } else {
                cx.device.promote_page(page.addr(), op.class);
            }
        }
        assert!(op.outstanding > 0, "a page was missing");
    }

    /// A page has come.
    pub(super) fn on_page(
        &mut self,
        cx: &mut ReadContext<'_>,
        pg: PgId,
        addr: BlockAddr,
        place: PagePlace,
        result: DiskResult,
    ) {
        let page = check_page(result, cx.identity, Some(pg), place, cx.events);
        match (&mut cx.device.hybrid, &page) {
            (Some(hybrid), CachedPage::Good(bytes)) => {
                hybrid.offer(addr, bytes, Admission::Page, Some(&cx.space.allocator))
            }
            (Some(hybrid), CachedPage::Damaged) => hybrid.on_damaged(addr),
            (None, _) => {}
        }
        let mut is_cached = true;
        if page == CachedPage::Damaged {
            cx.device.stats.bad_pages += 1;
            // A split or a merge may have moved the page since it was asked for. The next read then finds the damage again.
            let waiting = self.loading.get(&addr).and_then(|reads| self.active.get(reads.first()?));
            let mem = cx.state.pg_mut(waiting.map_or(pg, |op| op.pg));
            is_cached =
                mem.directory.get(place.chunk).is_some_and(|e| e.pages[usize::from(place.quarter)].addr() == addr);
            if is_cached {
                mem.directory.get_mut(place.chunk).expect("it was just found").set_lost();
                cx.state.has_lost_chunks = true;
            }
        }
        if is_cached {
            cx.cache.insert(addr, page.clone());
        }
        for number in self.loading.remove(&addr).unwrap_or_default() {
            let op = self.active.get_mut(&number).expect("a read that waits is active");
            op.pages.push((addr, page.clone()));
            op.outstanding -= 1;
            if op.outstanding == 0 {
                let op = self.active.remove(&number).expect("it was just looked at");
                self.advance(cx, number, op);
            }
        }
    }

    pub(super) fn on_data(&mut self, cx: &mut ReadContext<'_>, number: u64, run: DataRun, result: DiskResult) {
        let DataRun { first, count, at } = run;
        let op = self.active.get_mut(&number).expect("a read under way is active");
        op.outstanding -= 1;
        if result.is_err() && count > 1 {
            // One bad sector fails the whole read. Its neighbours must not count as damaged: they may be the last copies.
            let single = |i| DataRun { first: first + i, count: 1, at: BlockAddr(at.0 + u64::from(i)) };
            op.class = op.class.max(IoClass::LargeRead);
            return (0..count).for_each(|i| op.start_run(cx.device, number, single(i)));
        }
        let mut bytes = result.ok().filter(|b| b.len() == usize::from(count) * BLOCK_BYTES as usize);
        for i in 0..count {
            let at = usize::from(first + i);
            let expected = op.outcome.states[at].crc.expect("only present blocks are read");
            let from = usize::from(i) * BLOCK_BYTES as usize;
            let block =
                if count == 1 { bytes.take() } else { bytes.as_ref().map(|b| b.slice(from..from + PAGE_BYTES)) };
            let block = block.filter(|b| Crc::of(b) == expected);
            if let Some(hybrid) = &mut cx.device.hybrid {
                let addr = BlockAddr(run.at.0 + u64::from(i));
                match (&block, op.admission) {
                    (Some(good), Some(why)) => {
                        hybrid.offer(addr, good, why, Some(&cx.space.allocator));
                        let block = BlockIndex(op.outcome.range.first().0 + first + i);
                        hybrid.on_used(Place::of(op.pg, op.outcome.chunk, block), addr);
                    }
                    (Some(_), None) => {}
                    (None, _) => hybrid.on_damaged(addr),
                }
            }
            match block {
                Some(_) if op.outcome.data.is_empty() => {}
                Some(good) => op.outcome.data[at] = good,
                None => op.outcome.bad.push(BlockIndex(op.outcome.range.first().0 + first + i)),
            }
        }
        let is_longest = |bytes: &Bytes| count > 1 && !op.outcome.data.is_empty() && bytes.len() > op.outcome.run.len();
        if let Some(bytes) = bytes.filter(is_longest) {
            op.outcome.run = bytes;
        }
        if op.outstanding == 0 {
            let op = self.active.remove(&number).expect("it was just looked at");
            self.finish(cx, number, *op);
        }
    }

    #[inline]
    fn finish(&mut self, cx: &mut ReadContext<'_>, number: u64, mut op: ReadOp) {
        if self.active.is_empty() {
            self.oldest = self.next;
        } else if number == self.oldest {
            self.oldest = (number + 1..self.next).find(|later| self.active.contains_key(later)).expect("one is active");
        }
        op.outcome.bad.sort_unstable();
        cx.device.stats.bad_blocks += op.outcome.bad.len() as u64;
        cx.events.push(StoreEvent::Read(op.token, op.outcome));
    }
}

/// Fills in the states of a read's range, and adds the places of its blocks to `addrs`. Returns false, with no states, if an index page is missing.
fn committed_states(cx: &mut ReadContext<'_>, op: &mut ReadOp, addrs: &mut Vec<Option<BlockAddr>>) -> bool {
    let reads_every_page = op.reads_every_page();
    let outcome = &mut op.outcome;
    outcome.states = Vec::with_capacity(outcome.range.count().into());
    let mut runs = outcome.runs.iter().peekable();
    for (quarter, first, blocks) in quarters(outcome.range) {
        let view = cx.state.view(op.pg, outcome.chunk, quarter);
        outcome.committed = view.as_ref().map_or(Version::NONE, |view| view.committed);
        let mut page = None;
        if let Some(view) = view.as_ref().filter(|view| !view.page.is_none()) {
            let addr = view.page.addr();
            let held = op.pages.iter().find(|(at, _)| *at == addr).map(|(_, page)| page);
            page = held.or_else(|| cx.cache.get_ref(addr));
            if page.is_none() && (reads_every_page || view.needs_page(&cx.state.summaries, first, blocks)) {
                outcome.states.clear();
                outcome.bad.clear();
                outcome.remote.clear();
                return false;
            }
        }
        for block in u16::from(first)..u16::from(first) + blocks {
            let at = BlockIndex(outcome.range.first().0 + addrs.len() as u16);
            runs.next_if(|run| run.end() == at.0);
            let slot = match view.as_ref().filter(|_| runs.peek().is_none_or(|run| run.contains(at))) {
                None => Slot::Never,
                Some(view) => view.slot(page, block as u8),
            };
            if slot == Slot::Lost {
                outcome.bad.push(at);
            }
            addrs.push(slot.addr());
            let (stamp, content) = slot.written().unwrap_or((Version::NONE, Content::Zero));
            if matches!(content, Content::Elsewhere(_) | Content::Striped(_)) {
                outcome.remote.push(Entry { at, content });
            }
            outcome.states.push(BlockState { stamp, crc: content.crc() });
        }
    }
    true
}

/// Has scrubs check the allocator, which may come from the space map: every block of the index must be in use.
fn check_allocated(cx: &mut ReadContext<'_>, op: &ReadOp, addrs: &[Option<BlockAddr>]) {
    let allocator = &cx.space.allocator;
    let free = addrs.iter().flatten().find(|addr| addr.0 >= allocator.blocks() || allocator.is_free(**addr));
    // A page that could not be read at mount owns no blocks.
    let is_lost = || cx.state.pgs[&op.pg].directory.get(op.outcome.chunk).is_some_and(|entry| entry.is_lost());
    if let Some(addr) = free.filter(|_| !is_lost()) {
        cx.space.map.disagreement.get_or_insert(*addr);
    }
}

/// As [`committed_states`] for a prepared write; all bad if it is not there.
fn prepared_states(state: &State, pg: PgId, version: Version, outcome: &mut ReadOutcome) -> Vec<Option<BlockAddr>> {
    outcome.committed = state.versions(pg, outcome.chunk).committed;
    let entry = state.pgs.get(&pg).and_then(|m| m.prepared.get(&(outcome.chunk, version)));
    match entry.map(|e| (&e.public.write.change, &e.runs)) {
        Some((Change::Write { range, crcs }, runs)) if *range == outcome.range => {
            outcome.states.extend(crcs.iter().map(|crc| BlockState { stamp: version, crc: Some(*crc) }));
            runs.iter().flat_map(|run| run.blocks()).map(Some).collect()
        }
        // A merge has no data of its own.
        Some((Change::Zero { range }, _)) if *range == outcome.range => {
            outcome.states = vec![BlockState { stamp: version, crc: None }; range.count().into()];
            vec![None; range.count().into()]
        }
        _ => {
            outcome.states = vec![BlockState::default(); outcome.range.count().into()];
            outcome.bad = outcome.range.iter().collect();
            vec![None; outcome.range.count().into()]
        }
    }
}

/// The line for the log about an index page that cannot be read. A deleted chunk has no PG.
pub(super) fn damaged_page(pg: Option<PgId>, PagePlace { chunk, quarter, addr, .. }: PagePlace) -> String {
    let pg = pg.map_or_else(|| "deleted".to_owned(), |pg| pg.to_string());
    format!("the index page of quarter {quarter} of {chunk} ({pg}) at {addr} is damaged")
}

/// Checks an index page, and reports damage at once: after a checkpoint has replaced the page, its address is unknown.
pub(super) fn check_page(
    result: DiskResult,
    identity: Identity,
    pg: Option<PgId>,
    place: PagePlace,
    events: &mut Vec<StoreEvent>,
) -> CachedPage {
    match result {
        Ok(bytes) if IndexPage::decode(&bytes, identity, place).is_ok() => CachedPage::Good(bytes.slice(..PAGE_BYTES)),
        _ => {
            events.push(StoreEvent::DamagedPage(damaged_page(pg, place)));
            CachedPage::Damaged
        }
    }
}
