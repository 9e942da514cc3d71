//! The background rewrite, which keeps data and free space contiguous (docs/internals/osd.md#the-background-rewrite).
//! A *pass* goes once through the directories, and hands a batch of quarters to each of its checkpoints. The overwritten
//! blocks of a scattered quarter return to their homes, or else the quarter is copied whole into free extents. Where those
//! are scarce, the pass also empties a *zone* of the disk into the holes outside it, which gives the next pass its extents.
//! Nothing maps addresses back to chunks, so that takes the same walk.
//! RW2: a merge records addresses. So a chunk is not rewritten while a merge of it is prepared, nor merged while it is rewritten.
//! `crate::rewriting` sets the pace.

mod copy;
mod home;

pub(super) use copy::Rewrite;

use super::allocator::{Allocator, EXTENT_BLOCKS};
use super::directory::Entry;
use super::running::Running;
use super::state::{PgMem, State};
use super::{Phase, Store};
use crate::bug::Bug;
use crate::format::index_page::SLOTS;
use ashlar_types::{ChunkId, PgId};
use copy::Job;
use std::collections::BTreeSet;
use std::ops::Bound::Included;

type Quarter = (PgId, ChunkId, u8);

/// Directory entries that one step looks at.
const ENTRIES_PER_STEP: usize = 1024;
const JOBS_MAX: usize = 256;

/// What one step of the rewrite may do.
#[derive(Clone, Copy, Debug)]
pub struct RewriteLimits {
    /// The blocks that it may allocate. They must not have been promised to anybody.
    pub blocks: u64,
    /// A quarter with more extents than this power of two is scattered.
    pub extents_max: u16,
    /// Whether it ends early when the store gets other work.
    pub yields: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteStep {
    /// A checkpoint has begun to move data; see [`Store::is_rewriting`].
    Begun,
    /// The pass has gone on, or ended, without anything to move in this step.
    Looked,
    /// A checkpoint or a wipe is running, or there is too little room.
    Blocked,
    /// A whole pass without writes beside it has improved nothing.
    Fruitless,
}

#[derive(Debug, Default)]
pub(super) struct Rewriter {
    pass: Option<Pass>,
    /// Where the next zone begins.
    next_zone: u64,
    /// RW2: the chunks of the running checkpoint's batch.
    chunks: BTreeSet<ChunkId>,
    /// The store's activity when a batch that yields began.
    activity: Option<u64>,
    /// Whether the last batch had chunks that reads had found scattered, and not the next ones of the pass.
    is_out_of_turn: bool,
    /// A zone fills the holes that are other blocks' homes, so scattered data gets one only after a pass has lacked extents.
    needs_zone: bool,
}

#[derive(Debug)]
struct Pass {
    /// `None` after the last quarter.
    next: Option<Quarter>,
    has_zone: bool,
    has_rewritten: bool,
    lacks_extents: bool,
    /// This count and the next two are those of the store when the pass began.
    scattered_blocks: u64,
    contiguous_free: u64,
    records: u64,
}

/// Whether so little of the free space is in extents that large writes suffer.
fn is_free_space_fragmented(allocator: &Allocator, reserve: u64) -> bool {
    let free = allocator.free_blocks();
    allocator.contiguous_free_blocks() < free / 4 && free > 2 * reserve + 4 * SLOTS as u64
}

impl Rewriter {
    pub(super) fn has(&self, chunk: ChunkId) -> bool {
        self.chunks.contains(&chunk)
    }

    /// The checkpoint that had a batch has ended.
    pub(super) fn on_done(&mut self, rewrite: &Rewrite) {
        self.chunks.clear();
        let Some(pass) = self.pass.as_mut() else { return };
        if rewrite.resume_at.is_some() && !self.is_out_of_turn {
            pass.next = rewrite.resume_at;
        }
        pass.lacks_extents |= rewrite.lacks_extents;
    }

    pub(super) fn is_overtaken(&self, activity: u64) -> bool {
        self.activity.is_some_and(|before| before != activity)
    }

    fn begin_pass(&mut self, allocator: &mut Allocator, scattered_blocks: u64, records: u64) -> Pass {
        let (free, contiguous_free) = (allocator.free_blocks(), allocator.contiguous_free_blocks());
        let has_zone = (self.needs_zone || scattered_blocks == 0) && contiguous_free < scattered_blocks.max(free / 4);
        if has_zone {
            // The zone's data has to fit into the holes outside it.
            self.next_zone = allocator.avoid_holes_from(self.next_zone, free / 4 * 3);
        }
        Pass {
            next: Some(Quarter::default()),
            has_zone,
            has_rewritten: false,
            lacks_extents: false,
            scattered_blocks,
            contiguous_free,
            records,
        }
    }
}

impl Pass {
    /// The next quarters that may have something to move, until they have so many blocks.
    fn next_jobs(&mut self, state: &State, extents_max: u16, blocks_max: u64, jobs_max: usize) -> Vec<Job> {
        let Some(from) = self.next.take() else { return Vec::new() };
        let entries = state.pgs.iter_from(Included(from.0)).flat_map(|(pg, mem)| {
            let first = if *pg == from.0 { from.1 } else { ChunkId::default() };
            mem.directory.iter_from(first).map(move |entry| (*pg, mem, entry))
        });
        let (mut jobs, mut blocks) = (Vec::new(), 0);
        for (nth, (pg, mem, entry)) in entries.enumerate() {
            let chunk = entry.chunk();
            if nth == ENTRIES_PER_STEP {
                self.next = Some((pg, chunk, 0));
                return jobs;
            }
            for job in jobs_of(state, (pg, mem, entry), extents_max, self.has_zone).filter(|job| job.quarter >= from) {
                if blocks >= blocks_max || jobs.len() == jobs_max {
                    self.next = Some(job.quarter);
                    return jobs;
                }
                blocks += u64::from(job.blocks);
                jobs.push(job);
            }
        }
        jobs
    }
}

/// The quarters of a chunk that may have something to move.
fn jobs_of(
    state: &State,
    (pg, mem, entry): (PgId, &PgMem, &Entry),
    extents_max: u16,
    has_zone: bool,
) -> impl Iterator<Item = Job> {
    let chunk = entry.chunk();
    // RW2
    let is_movable = !entry.is_lost() && !mem.merges.contains_key(&chunk.owner());
    entry.page_refs().filter(move |_| is_movable).filter_map(move |(quarter, page)| {
        let summary = state.summaries.get(page.addr());
        let is_scattered = summary.extents > extents_max;
        let has_small_extents = u64::from(summary.extents) * EXTENT_BLOCKS > u64::from(summary.blocks);
        let job = Job { quarter: (pg, chunk, quarter), blocks: summary.blocks, is_scattered };
        (is_scattered || (has_zone && has_small_extents)).then_some(job)
    })
}

impl Running {
    /// The quarters that clients' reads have found scattered, until they have so many blocks.
    fn jobs_for_reads(&mut self, state: &State, extents_max: u16, blocks_max: u64, jobs_max: usize) -> Vec<Job> {
        let (mut jobs, mut blocks) = (Vec::new(), 0);
        for (pg, chunk) in std::iter::from_fn(|| self.reads.scattered.pop_first()).take(ENTRIES_PER_STEP) {
            let found = state.pgs.get(&pg).and_then(|mem| Some((pg, mem, mem.directory.get(chunk)?)));
            for job in found.into_iter().flat_map(|found| jobs_of(state, found, extents_max, false)) {
                blocks += u64::from(job.blocks);
                jobs.push(job);
            }
            if blocks >= blocks_max || jobs.len() >= jobs_max {
                break;
            }
        }
        jobs.truncate(jobs_max);
        jobs
    }

    fn wants_rewrite(&self, state: &State, extents_max: u16) -> bool {
        self.rewriter.pass.is_some()
            || state.summaries.scattered_blocks(extents_max) > 0
            || is_free_space_fragmented(&self.space.allocator, self.space.reserve())
    }

    fn end_pass(&mut self, pass: &Pass, state: &State, extents_max: u16) -> RewriteStep {
        self.space.allocator.avoid_nothing();
        if !std::mem::replace(&mut self.rewriter.needs_zone, pass.lacks_extents) && pass.lacks_extents {
            return RewriteStep::Looked;
        }
        let has_improved = state.summaries.scattered_blocks(extents_max) < pass.scattered_blocks
            || self.space.allocator.contiguous_free_blocks() >= pass.contiguous_free + SLOTS as u64;
        if has_improved && pass.has_rewritten { RewriteStep::Looked } else { RewriteStep::Fruitless }
    }
}

impl Store {
    /// Whether [`Store::rewrite`] has work.
    pub fn wants_rewrite(&self, extents_max: u16) -> bool {
        matches!(&self.phase, Phase::Running(running) if running.wants_rewrite(&self.state, extents_max))
    }

    pub fn is_rewriting(&self) -> bool {
        matches!(&self.phase, Phase::Running(running) if !running.rewriter.chunks.is_empty())
    }

    /// A number that changes whenever the store gets an operation or a read.
    pub fn activity(&self) -> u64 {
        match &self.phase {
            Phase::Running(running) => running.activity(&self.device),
            Phase::New | Phase::Mounting(_) | Phase::Failed => 0,
        }
    }

    /// Takes the next step of the rewrite, which the next [`Store::poll`] sends to the disk.
    pub fn rewrite(&mut self, limits: RewriteLimits) -> RewriteStep {
        let (is_seeking, records) = (self.is_seeking(), self.records());
        let Phase::Running(running) = &mut self.phase else { return RewriteStep::Blocked };
        let state = &mut self.state;
        let jobs_max = JOBS_MAX.min(running.space.reserve() as usize / 8);
        let allowance = limits.blocks.min(running.space(state).open()).saturating_sub(jobs_max as u64);
        if allowance < SLOTS as u64 || !running.can_begin_rewrite() || self.device.is_mover_behind() {
            return RewriteStep::Blocked;
        }
        let mut pass = running.rewriter.pass.take().unwrap_or_else(|| {
            let scattered_blocks = state.summaries.scattered_blocks(limits.extents_max);
            running.rewriter.begin_pass(&mut running.space.allocator, scattered_blocks, records)
        });
        if pass.next.is_none() {
            let step = running.end_pass(&pass, state, limits.extents_max);
            // Writes during the pass may have undone more than it achieved.
            return if records == pass.records { step } else { RewriteStep::Looked };
        }
        // Only a part of each quarter lies in the zone.
        let is_evacuating = running.space.allocator.contiguous_free_blocks() < allowance && pass.has_zone;
        let blocks_max = if is_evacuating { 4 * allowance } else { allowance - (SLOTS as u64 - 1) };
        // Every other batch belongs to the pass, in case the chunks that are read cannot be improved.
        let mut jobs = Vec::new();
        if !running.rewriter.is_out_of_turn {
            jobs = running.jobs_for_reads(state, limits.extents_max, blocks_max, jobs_max);
        }
        running.rewriter.is_out_of_turn = !jobs.is_empty();
        if jobs.is_empty() {
            jobs = pass.next_jobs(state, limits.extents_max, blocks_max, jobs_max);
        }
        pass.has_rewritten |= !jobs.is_empty();
        running.rewriter.pass = Some(pass);
        if jobs.is_empty() {
            return RewriteStep::Looked;
        }
        for Job { quarter: (pg, chunk, quarter), .. } in &jobs {
            state.open_delta(*pg, (*chunk, *quarter));
            running.rewriter.chunks.insert(chunk.owner());
        }
        running.rewriter.activity = limits.yields.then(|| running.activity(&self.device));
        running.begin_checkpoint(state, &mut self.device);
        let rewrite = Rewrite::new(jobs, allowance, limits.extents_max, limits.yields && !is_seeking);
        running.checkpoint_mut().rewrite = Some(rewrite);
        if Bug::MergeDuringRewrite.is_planted() {
            running.rewriter.chunks = BTreeSet::from([ChunkId::default()]);
        }
        RewriteStep::Begun
    }
}
