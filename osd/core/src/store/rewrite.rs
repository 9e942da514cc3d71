//! The background rewrite, which keeps data and free space contiguous (docs/internals/osd.md#the-background-rewrite).
//! A *pass* goes once through the directories, and hands a batch of quarters to each of its checkpoints. A scattered quarter
//! is copied whole into free extents. Where those are scarce, the pass also empties a *zone* of the disk into the holes outside
//! it, which gives the next pass its extents. Nothing maps addresses back to chunks, so that takes the same walk.
//! RW2: a merge records addresses. So a chunk is not rewritten while a merge of it is prepared, nor merged while it is rewritten.
//! `crate::rewriting` sets the pace.

mod copy;

pub(super) use copy::Rewrite;

use super::allocator::{Allocator, EXTENT_BLOCKS};
use super::running::Running;
use super::state::State;
use super::{Phase, Store};
use crate::format::index_page::SLOTS;
use crate::policy::{Bug, Policy};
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
}

#[derive(Debug)]
struct Pass {
    /// `None` after the last quarter.
    next: Option<Quarter>,
    has_zone: bool,
    has_rewritten: bool,
    /// When it began.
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
        if let Some((pass, quarter)) = self.pass.as_mut().zip(rewrite.resume_at) {
            pass.next = Some(quarter);
        }
    }

    pub(super) fn is_overtaken(&self, activity: u64) -> bool {
        self.activity.is_some_and(|before| before != activity)
    }

    fn begin_pass(&mut self, allocator: &mut Allocator, scattered_blocks: u64, records: u64) -> Pass {
        let (free, contiguous_free) = (allocator.free_blocks(), allocator.contiguous_free_blocks());
        let has_zone = contiguous_free < scattered_blocks.max(free / 4);
        if has_zone {
            // The zone's data has to fit into the holes outside it.
            self.next_zone = allocator.avoid_holes_from(self.next_zone, free / 4 * 3);
        }
        Pass {
            next: Some(Quarter::default()),
            has_zone,
            has_rewritten: false,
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
            // RW2
            let is_movable = !entry.is_lost() && !mem.merges.contains_key(&chunk.owner());
            if nth == ENTRIES_PER_STEP {
                self.next = Some((pg, chunk, 0));
                return jobs;
            }
            for (quarter, page) in entry.page_refs().filter(|(quarter, _)| is_movable && (pg, chunk, *quarter) >= from)
            {
                if blocks >= blocks_max || jobs.len() == jobs_max {
                    self.next = Some((pg, chunk, quarter));
                    return jobs;
                }
                let summary = state.summaries.get(page.addr());
                let is_scattered = summary.extents > extents_max;
                let has_small_extents = u64::from(summary.extents) * EXTENT_BLOCKS > u64::from(summary.blocks);
                if is_scattered || (self.has_zone && has_small_extents) {
                    blocks += u64::from(summary.blocks);
                    jobs.push(Job { quarter: (pg, chunk, quarter), blocks: summary.blocks, is_scattered });
                }
            }
        }
        jobs
    }
}

impl Running {
    fn wants_rewrite(&self, state: &State, extents_max: u16) -> bool {
        self.rewriter.pass.is_some()
            || state.summaries.scattered_blocks(extents_max) > 0
            || is_free_space_fragmented(&self.space.allocator, self.space.reserve())
    }

    fn end_pass(&mut self, pass: &Pass, state: &State, extents_max: u16) -> RewriteStep {
        self.space.allocator.avoid_nothing();
        let has_improved = state.summaries.scattered_blocks(extents_max) < pass.scattered_blocks
            || self.space.allocator.contiguous_free_blocks() >= pass.contiguous_free + SLOTS as u64;
        if has_improved && pass.has_rewritten { RewriteStep::Looked } else { RewriteStep::Fruitless }
    }
}

impl<P: Policy> Store<P> {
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
        let jobs = pass.next_jobs(state, limits.extents_max, blocks_max, jobs_max);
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
        running.checkpoint_mut().rewrite = Some(Rewrite::new(jobs, allowance, limits.yields && !is_seeking));
        if P::has(Bug::MergeDuringRewrite) {
            running.rewriter.chunks = BTreeSet::from([ChunkId::default()]);
        }
        RewriteStep::Begun
    }
}
