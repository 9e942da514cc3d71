//! A mounted store: when batches, flushes and checkpoints start, and how their completions are handled.

use super::api::{Accounting, MergeRefusal, Space, StoreError, StoreEvent, Token};
use super::cache::PageCache;
use super::checkpoint::{Checkpoint, CheckpointContext, Root};
use super::delta::{FreedRun, blocks_to_wipe};
use super::device::{Device, Purpose};
use super::log::{FlushInFlight, Log, Sending};
use super::merge::{WaitingMerge, retry_merges};
use super::mount::{Mounted, Pending};
use super::read::Reads;
use super::rewrite::Rewriter;
use super::scrub::Scrubs;
use super::space::{SpaceKeeper, fixed_blocks};
use super::state::State;
use super::submit::{SubmitContext, WaitingRepair, retry_repairs};
use super::wipe::{Moment, Wipe, WipeReport};
use crate::format::Identity;
use crate::format::superblock::Superblock;
use crate::{DiskOp, DiskResult};

/// This many zeroed blocks are worth a checkpoint of their own when nothing else is going on.
const ZEROED_WORTH: u64 = 1024;
/// Runs that are freed at a time while there are writes: less than a millisecond.
const RUNS_SETTLED_MAX: usize = 4096;
/// Runs that are freed at a time while the log is idle.
const RUNS_SETTLED_IDLE_MAX: usize = 65_536;
/// Blocks that dropping an index page may free: the page and its 256 data blocks.
const PAGE_WORTH: u64 = 257;
/// Blocks that a single-block index delta (lone.rs) holds: the block it replaced, and room for its page.
const LONE_WORTH: u64 = 2;

/// The state of a mounted store.
#[derive(Debug)]
pub(super) struct Running {
    pub superblock: Superblock,
    pub root: Root,
    pub log: Log,
    pub space: SpaceKeeper,
    pub reads: Reads,
    pub scrubs: Scrubs,
    pub checkpoint: Option<Checkpoint>,
    /// Records that did not fit in the ring when the running checkpoint began. The checkpoint contains them, and
    /// completes their operations. Until then no batch is sent, because a replay from the old superblock would miss
    /// them.
    subsumed: Option<Subsumed>,
    flush: Option<FlushInFlight>,
    /// The mount report, which is held back until the mounted state is durable.
    pub report: Option<Box<Pending>>,
    pub repairs: Vec<WaitingRepair>,
    pub merges: Vec<WaitingMerge>,
    /// Refusals to report in the next poll.
    pub refused_merges: Vec<(Token, MergeRefusal)>,
    wipe: Option<Wipe>,
    /// The totals of the wipes that ran without an explicit request.
    pub wiped_owed: WipeReport,
    pub rewriter: Rewriter,
}

#[derive(Debug, Default)]
struct Subsumed {
    tokens: Vec<Token>,
    released: Vec<FreedRun>,
}

impl Running {
    pub(super) fn new(mounted: Mounted) -> Running {
        let Mounted { superblock, root, log, allocator, map, pending } = mounted;
        Running {
            superblock,
            root,
            log,
            space: SpaceKeeper::new(allocator, map),
            reads: Reads::default(),
            scrubs: Scrubs::default(),
            checkpoint: None,
            subsumed: None,
            flush: None,
            report: Some(Box::new(pending)),
            repairs: Vec::new(),
            merges: Vec::new(),
            refused_merges: Vec::new(),
            wipe: None,
            wiped_owed: WipeReport::default(),
            rewriter: Rewriter::default(),
        }
    }

    pub(super) fn checkpoint_mut(&mut self) -> &mut Checkpoint {
        self.checkpoint.as_mut().expect("its operation was under way")
    }

    /// Resumes the repairs and merges that wait for a page, for space or for a rewrite.
    #[inline]
    pub(super) fn retry_waiting(
        &mut self,
        state: &mut State,
        cache: &mut PageCache,
        device: &mut Device,
        events: &mut Vec<StoreEvent>,
    ) {
        if self.repairs.is_empty() && self.merges.is_empty() && self.refused_merges.is_empty() {
            return;
        }
        let mut cx = SubmitContext { state, cache, device, running: self };
        retry_repairs(&mut cx);
        retry_merges(&mut cx);
        events.extend(self.refused_merges.drain(..).map(|(token, why)| StoreEvent::MergeRefused(token, why)));
    }

    pub(super) fn settle_log(&mut self, upto: u64, events: &mut Vec<StoreEvent>) {
        self.log.on_durable(upto, |batch| {
            events.extend(batch.tokens.drain(..).map(StoreEvent::Stored));
            if !batch.released.is_empty() {
                self.space.free_after_reads(self.reads.next(), batch.released.drain(..));
            }
        });
    }

    pub(super) fn on_flushed(&mut self, events: &mut Vec<StoreEvent>) {
        let flush = self.flush.take().expect("one flush is under way");
        self.settle_log(flush.upto, events);
        if flush.for_checkpoint {
            self.checkpoint_mut().on_flushed();
        }
        if let Some(pending) = &mut self.report {
            pending.is_flushed = true;
        }
    }

    /// The index pages still to be written: by the running checkpoint, by the next one, and for prepared writes once
    /// they commit. This excludes single-block deltas, whose pages are written later.
    #[inline]
    pub(super) fn pages_due(&self, state: &State) -> u64 {
        let running = self.checkpoint.as_ref().map_or(0, Checkpoint::pages_left);
        (running + state.active_pages + state.prepared_pages) as u64
    }

    /// The disk's space, after subtracting the index pages that are still to be written.
    #[inline]
    pub(super) fn space(&self, state: &State) -> Space {
        let rewrite = self.checkpoint.as_ref().and_then(|checkpoint| checkpoint.rewrite.as_ref());
        let pages = self.pages_due(state) + state.lone_len() as u64 + rewrite.map_or(0, |rewrite| rewrite.allowance);
        Space { unfilled: state.counts.reservation.unfilled(), ..self.space.space(pages) }
    }

    /// Starts reclaiming space, and returns whether any will become free without further action.
    pub(super) fn reclaim(&mut self, state: &mut State) -> bool {
        self.tidy(state);
        state.is_all_wanted = state.lone_len() > 0;
        state.is_space_wanted |= state.is_all_wanted;
        let is_on_its_way = || self.accounting(state).garbage > state.blocks_in_no_layer();
        state.is_space_wanted || self.checkpoint.is_some() || is_on_its_way()
    }

    pub(super) fn tidy(&mut self, state: &mut State) {
        state.is_space_wanted = state.reclaimable > 0 || state.has_dropped();
    }

    /// Whether the store is quiet, and enough was dropped since the last checkpoint began to justify another.
    #[inline]
    pub(super) fn has_dropped(&self, state: &State) -> bool {
        let has_some = state.has_dropped() || state.zeroed >= ZEROED_WORTH;
        has_some && self.log.is_idle() && self.checkpoint.is_none()
    }

    fn moment(&self, state: &State) -> Moment {
        Moment {
            checkpoint: self.superblock.seq,
            checkpoint_runs: self.checkpoint.is_some(),
            next_read: self.reads.next(),
            has_suspects: state.has_suspects(),
            has_covered: state.lone_len() > 0 || !state.dropped.is_empty(),
        }
    }

    pub(super) fn begin_wipe(&mut self) -> bool {
        if self.wipe.is_some() {
            return false;
        }
        self.wipe = Some(Wipe::begin());
        self.space.is_wiping = true;
        true
    }

    /// Starts wiping freed blocks, except during a trim: the wipe would miss blocks that the trim has taken from the
    /// allocator.
    pub(super) fn begin_owed_wipe(&mut self) -> bool {
        if self.wipe.is_some() || self.space.is_trimming() || self.space.unwiped.owed.blocks() == 0 {
            return false;
        }
        self.wipe = Some(Wipe::begin_owed(&mut self.space));
        self.space.is_wiping = true;
        true
    }

    pub(super) fn wipe_more(&mut self, device: &mut Device) {
        if let Some(wipe) = &mut self.wipe {
            wipe.next_round(&mut self.space, device);
        }
    }

    pub(super) fn wipe_left(&self) -> Option<u64> {
        self.wipe.as_ref().map(|wipe| wipe.left(&self.space))
    }

    /// The approximate number of blocks that may still hold old data.
    pub(super) fn unwiped(&self) -> u64 {
        self.space.unwiped.blocks() + self.wipe.as_ref().map_or(0, Wipe::taken_over)
    }

    /// The blocks that still have to be wiped (F4 in wiped_layers.rs).
    pub(super) fn owed(&self, state: &State) -> u64 {
        let to_be_found = state.wiped_layers.held() + state.dropped.blocks_to_wipe();
        let found = self.checkpoint.as_ref().map_or(0, Checkpoint::blocks_to_wipe) + state.freed.deferred_to_wipe;
        let in_records = self.log.blocks_to_wipe() + self.subsumed.as_ref().map_or(0, |s| blocks_to_wipe(&s.released));
        let free = self.space.unwiped.owed.blocks() + self.wipe.as_ref().map_or(0, Wipe::owed);
        to_be_found + found + in_records + self.space.blocks_to_wipe() + free
    }

    pub(super) fn on_wipe_step(&mut self, nth: usize, result: &DiskResult, device: &mut Device, uses_flush: bool) {
        let wipe = self.wipe.as_mut().expect("its operation was under way");
        wipe.on_done(nth, result, &mut self.space, device, uses_flush);
    }

    #[inline]
    pub(super) fn advance_wipe(&mut self, state: &mut State, device: &mut Device, events: &mut Vec<StoreEvent>) {
        if self.wipe.is_none() {
            return;
        }
        let now = self.moment(state);
        let Some(wipe) = &mut self.wipe else { return };
        if let Some(mut report) = wipe.advance(now, &mut self.space, device) {
            let is_of_owed = wipe.is_of_owed;
            self.wipe = None;
            self.space.is_wiping = false;
            if is_of_owed {
                self.wiped_owed.add(report);
                return;
            }
            report.damaged_pages = device.stats.bad_pages;
            events.push(StoreEvent::Wiped(report));
        } else if wipe.wants_checkpoint(now) {
            state.is_space_wanted = true;
            state.is_all_wanted |= wipe.is_waiting();
        }
    }

    /// Divides the used blocks into the layers' data (N1 in counts.rs) and the other categories.
    pub(super) fn accounting(&self, state: &State) -> Accounting {
        let fixed = fixed_blocks(self.superblock.log_bytes);
        let tables = self.root.fences.pages() + self.space.map.table.pages();
        let index = state.counts.index_pages() + (self.root.leaves.len() + self.root.chain.len()) as u64 + tables;
        let data = state.counts.total();
        let used = self.space.space(0).used;
        Accounting { fixed, index, data, garbage: used.saturating_sub(fixed + index + data) }
    }

    /// What a large checkpoint has freed becomes free in portions, which are small while a write is waiting.
    #[inline]
    pub(super) fn settle_space(&mut self) {
        if self.space.has_settled(u64::MAX) {
            return;
        }
        let most = if self.log.is_idle() { RUNS_SETTLED_IDLE_MAX } else { RUNS_SETTLED_MAX };
        self.space.settle(self.oldest_read(), most);
    }

    /// Whether further polls would free more, without anything having to end first.
    #[inline]
    pub(super) fn has_space_to_settle(&self) -> bool {
        !self.space.has_settled(self.oldest_read())
    }

    #[inline]
    fn oldest_read(&self) -> u64 {
        self.scrubs.oldest_read(self.reads.oldest())
    }

    /// Limits the page cache to the index memory that deltas do not use.
    #[inline]
    pub(super) fn share_memory(&self, state: &State, cache: &mut PageCache) {
        let merging = self.checkpoint.as_ref().map_or(0, Checkpoint::load);
        cache.leave_to_others(state.changes_bytes(merging));
    }

    /// Whether this many more pages can be borrowed from the reserve. Half of it is kept for the directory and
    /// checkpoint.
    pub(super) fn has_reserve_for(&self, pages: u64, state: &State) -> bool {
        self.pages_due(state) + pages <= self.space.reserve() / 2
    }

    #[inline]
    pub(super) fn send_batches(&mut self, state: &State, device: &mut Device, through: bool) {
        if !self.log.has_open() {
            return;
        }
        // On a nearly full disk, no write should fail for lack of blocks that an unwritten record would free.
        if self.space(state).free < self.space.reserve() {
            self.log.settle();
        }
        if !self.is_ahead_of_checkpoint(state) {
            self.send(device, Sending::Ready { through });
        }
    }

    fn send(&mut self, device: &mut Device, how: Sending) {
        if self.subsumed.is_some() {
            return;
        }
        while self.log.can_send(how) {
            self.log.send(self.superblock.seq, how, device);
        }
    }

    /// Whether new batches must wait for the running checkpoint.
    ///
    /// The pages of the next checkpoint must fit in the reserve or, if credit covered them, in the free space. The
    /// latter may grow in step with the running checkpoint's progress, so that clients of a slow disk wait for a few
    /// pages at a time, and not for the whole checkpoint.
    fn is_ahead_of_checkpoint(&self, state: &State) -> bool {
        let Some(checkpoint) = &self.checkpoint else { return false };
        let least = self.space.reserve() / 4;
        let (unpaid, all) = (state.unpaid_pages.min(state.active_pages) as u64, state.active_pages as u64);
        unpaid > least || (all > least && state.delta_load() > checkpoint.part_done(self.load_max(state)))
    }

    /// Whether there are enough deltas to justify a checkpoint. The limit on those covered by credit grows with the
    /// free space.
    fn has_many_deltas(&self, state: &State) -> bool {
        let least = self.space.reserve() / 8;
        let (unpaid, all) = (state.unpaid_pages.min(state.active_pages) as u64, state.active_pages as u64);
        unpaid > least || (all > least && state.delta_load() > self.load_max(state))
    }

    fn load_max(&self, state: &State) -> u64 {
        let (pages, free, reserve) = (state.counts.index_pages(), self.space(state).free, self.space.reserve());
        let load = state.index_memory.load_max(pages, free, reserve / 8);
        // A delta changes one page of the directory at most. Those come out of the reserve, like all that belongs to
        // the checkpoint.
        let directory = reserve / 8 * 3;
        if load > directory && state.directory_pages() > directory { directory } else { load }
    }

    /// Whether the log is half full, a checkpoint may free much space, or reclaiming was requested.
    fn checkpoint_is_due(&self, state: &State) -> bool {
        if let Some(pending) = &self.report {
            return pending.wants_checkpoint;
        }
        let deferred: u64 = state.freed.deferred.iter().map(|freed| u64::from(freed.run.count)).sum();
        let covered = LONE_WORTH * state.lone_len() as u64;
        let purgeable = PAGE_WORTH * (state.purge.len() as u64 + state.dropped.pages()) + deferred + covered;
        let space = self.space(state);
        self.log.used_bytes() > self.log.ring_bytes() / 2
            || self.log.is_blocked()
            || self.has_many_deltas(state)
            || state.reclaimable + purgeable > space.free
            || covered > space.open()
            || state.is_space_wanted
            || state.is_all_wanted
            || self.scrubs.wants_checkpoint()
            || state.dropped.backlog() > 0
            || (self.is_converting(state) && space.free > self.space.reserve())
    }

    /// Whether the tables of format 2 still have to be filled. A store without an index can wait for its first
    /// checkpoint.
    #[inline]
    fn is_converting(&self, state: &State) -> bool {
        let has_space_map = || self.space.map.has_leaked || self.space.map.table.is_complete();
        state.is_format_2 && state.counts.index_pages() > 0 && !(self.root.fences.is_complete() && has_space_map())
    }

    pub(super) fn activity(&self, device: &Device) -> u64 {
        device.stats.records + self.reads.next()
    }

    pub(super) fn can_begin_rewrite(&self) -> bool {
        let is_healthy = self.report.is_none() && self.space.map.disagreement.is_none();
        is_healthy
            && self.checkpoint.is_none()
            && self.wipe.is_none()
            && self.merges.is_empty()
            && !self.has_space_to_settle()
    }

    pub(super) fn interrupt_rewrite(&mut self) {
        if let Some(rewrite) = self.checkpoint.as_mut().and_then(|checkpoint| checkpoint.rewrite.as_mut()) {
            rewrite.interrupt();
        }
    }

    pub(super) fn maybe_begin_checkpoint(&mut self, state: &mut State, device: &mut Device) {
        match &self.checkpoint {
            None if self.checkpoint_is_due(state) => self.begin_checkpoint(state, device),
            // A rewrite must not keep a checkpoint running that others are waiting for.
            Some(Checkpoint { rewrite: Some(_), .. })
                if self.rewriter.is_overtaken(self.activity(device))
                    || self.checkpoint_is_due(state)
                    || device.is_mover_behind() =>
            {
                self.interrupt_rewrite();
            }
            None | Some(_) => {}
        }
    }

    pub(super) fn begin_checkpoint(&mut self, state: &mut State, device: &mut Device) {
        // A checkpoint must begin at the end of a batch, because an open batch has already applied its records.
        self.send(device, Sending::All);
        self.retire_lone(state);
        let (number, point) = (self.superblock.seq + 1, self.log.head());
        let damaged_fences = self.scrubs.begin_checkpoint(state, &mut self.root.fences);
        let mut checkpoint = Checkpoint::begin(state, &mut self.space, &self.root.fences, number, point);
        checkpoint.free_table(&damaged_fences);
        if self.log.has_open() {
            let mut subsumed = Subsumed::default();
            for batch in self.log.take_open() {
                subsumed.tokens.extend(batch.tokens);
                subsumed.released.extend(batch.released);
                for op in batch.data.writes(false) {
                    checkpoint.adopt_write();
                    device.start(Purpose::SubsumedWrite, op);
                }
                self.log.subsumed_data.push(batch.data);
            }
            self.subsumed = Some(subsumed);
        }
        self.checkpoint = Some(checkpoint);
    }

    /// Hands excess single-block deltas to the checkpoint that is about to begin. If all must be retired, further
    /// checkpoints follow until none is left.
    fn retire_lone(&mut self, state: &mut State) {
        let (pages, open) = (state.counts.index_pages(), self.space(state).open());
        let max = if state.is_all_wanted { 0 } else { state.index_memory.lone_max(pages, open) };
        state.retire_lone(max, usize::try_from(self.load_max(state)).unwrap_or(usize::MAX));
        state.is_all_wanted &= state.lone_len() > 0;
    }

    pub(super) fn advance_checkpoint(
        &mut self,
        identity: Identity,
        state: &mut State,
        cache: &mut PageCache,
        device: &mut Device,
        events: &mut Vec<StoreEvent>,
        uses_flush: bool,
    ) -> Result<(), StoreError> {
        let Some(checkpoint) = &mut self.checkpoint else { return Ok(()) };
        let mut cx = CheckpointContext {
            identity,
            state,
            cache,
            device,
            space: &mut self.space,
            fences: &mut self.root.fences,
            superblock: &self.superblock,
            written: self.log.written(),
        };
        checkpoint.advance(&mut cx)?;
        while checkpoint.wants_flush() && !uses_flush {
            checkpoint.on_flushed();
            checkpoint.advance(&mut cx)?;
        }
        if checkpoint.is_done() {
            self.finish_checkpoint(state, cache, device, events);
        }
        Ok(())
    }

    fn finish_checkpoint(
        &mut self,
        state: &mut State,
        cache: &mut PageCache,
        device: &mut Device,
        events: &mut Vec<StoreEvent>,
    ) {
        let checkpoint = self.checkpoint.take().expect("it is done");
        self.superblock = checkpoint.superblock(&self.superblock);
        self.log.trim(self.superblock.log_position);
        self.space.map.on_durable();
        if let Some(rewrite) = &checkpoint.rewrite {
            self.rewriter.on_done(rewrite);
        }
        let freed = checkpoint.finish(state, cache, &mut self.root);
        self.space.free_after_reads(self.reads.next(), freed);
        if let Some(subsumed) = self.subsumed.take() {
            self.log.subsumed_data.clear();
            events.extend(subsumed.tokens.into_iter().map(StoreEvent::Stored));
            self.space.free_after_reads(self.reads.next(), subsumed.released);
        }
        if let Some(pending) = &mut self.report {
            pending.wants_checkpoint = false;
            pending.is_flushed = true;
        }
        self.scrubs.end_checkpoint(events);
        device.stats.checkpoints += 1;
    }

    /// Starts a flush if one is needed and none is in flight. It covers everything written when it starts.
    #[inline]
    pub(super) fn maybe_flush(&mut self, device: &mut Device, uses_flush: bool) {
        let for_checkpoint = self.checkpoint.as_ref().is_some_and(Checkpoint::wants_flush);
        let for_mount = self.report.as_ref().is_some_and(|p| !p.is_flushed && !p.wants_checkpoint);
        let upto = self.log.written();
        if uses_flush && self.flush.is_none() && (upto > self.log.durable() || for_checkpoint || for_mount) {
            device.start(Purpose::Flush, DiskOp::Flush);
            self.flush = Some(FlushInFlight { upto, for_checkpoint });
        }
    }

    /// Reports the mount once its state is on stable storage. A replayed record may have been only in the disk's
    /// volatile cache.
    #[inline]
    pub(super) fn finish_mount(&mut self, events: &mut Vec<StoreEvent>, uses_flush: bool, hides_damage: bool) {
        let Some(pending) = &mut self.report else { return };
        if pending.wants_checkpoint || (uses_flush && !pending.is_flushed) {
            return;
        }
        let mut report = self.report.take().expect("it was just looked at").report;
        report.damaged &= !hides_damage;
        events.push(StoreEvent::Mounted(report));
    }
}
