//! The primary's account of its PG's overlay: which chunks have something to destage, how much, and which is next. It lives in memory only. A new primary
//! knows from the store which chunks are not clean, and counts what they hold (`census`).

use super::plan::Order;
use ashlar_types::erasure::Row;
use ashlar_types::{BLOCKS_PER_CHUNK, BlockIndex, ChunkId, Tick};
use ashlar_wire::Change;
use std::collections::{BTreeMap, BTreeSet};

/// One of so many rounds of a chunk takes its rows in turn: the emptiest hold what was discarded or overwritten, and must not wait for ever.
const IN_TURN_EVERY: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Overlay {
    chunks: BTreeMap<ChunkId, Dirty>,
    /// Each of `chunks` once, no later than it is due.
    queue: BTreeSet<(Tick, ChunkId)>,
    blocks: u64,
    /// Those of them in chunks whose last destage failed.
    stuck_blocks: u64,
}

#[derive(Debug, Default)]
struct Dirty {
    /// A bit for each block of the chunk that is in the overlay; empty if none ever was.
    bits: Vec<u64>,
    count: u64,
    due_at: Tick,
    queued_at: Tick,
    is_stuck: bool,
    /// Where the next round begins that takes rows in turn, and how many were planned.
    next_row: u16,
    rounds: u64,
    /// Rows whose shards a scrub has found not to fit together.
    misfits: BTreeSet<Row>,
}

impl Dirty {
    fn set(&mut self, block: BlockIndex, is_overlay: bool) {
        if is_overlay {
            self.bits.resize(BLOCKS_PER_CHUNK as usize / 64, 0);
        }
        let (word, bit) = (usize::from(block.0 / 64), 1 << (block.0 % 64));
        if let Some(word) = self.bits.get_mut(word).filter(|word| (**word & bit != 0) != is_overlay) {
            *word ^= bit;
            self.count = if is_overlay { self.count + 1 } else { self.count - 1 };
        }
    }

    /// What it adds to the sums.
    fn share(&self) -> (u64, u64) {
        (self.count, if self.is_stuck { self.count } else { 0 })
    }
}

impl Overlay {
    pub(super) fn blocks(&self) -> u64 {
        self.blocks
    }

    /// What a destage is going to take away. Writes don't wait for the rest: that would be for ever on a full disk, or beside a lost row.
    pub(super) fn movable_blocks(&self) -> u64 {
        self.blocks - self.stuck_blocks
    }

    /// Whether chunks must be destaged before they are cold. A later start gives each round more blocks and fuller rows.
    /// The rest of the quota takes the writes that arrive during a round.
    pub(super) fn is_nearly_full(&self, quota: u64) -> bool {
        self.movable_blocks() > quota * 3 / 4
    }

    pub(super) fn is_dirty(&self, chunk: ChunkId) -> bool {
        self.chunks.contains_key(&chunk)
    }

    pub(super) fn is_stuck(&self, chunk: ChunkId) -> bool {
        self.chunks.get(&chunk).is_some_and(|dirty| dirty.is_stuck)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The chunk is dirty afterwards.
    fn change(&mut self, chunk: ChunkId, change: impl FnOnce(&mut Dirty)) {
        let is_new = !self.chunks.contains_key(&chunk);
        let dirty = self.chunks.entry(chunk).or_default();
        let before = dirty.share();
        change(dirty);
        let after = dirty.share();
        self.blocks = self.blocks - before.0 + after.0;
        self.stuck_blocks = self.stuck_blocks - before.1 + after.1;
        if is_new || dirty.due_at < dirty.queued_at {
            self.queue.remove(&(dirty.queued_at, chunk));
            dirty.queued_at = dirty.due_at;
            self.queue.insert((dirty.queued_at, chunk));
        }
    }

    /// The chunk is to be looked at then.
    pub(super) fn schedule(&mut self, chunk: ChunkId, at: Tick) {
        self.change(chunk, |dirty| dirty.due_at = at);
    }

    /// The same when its destage has failed.
    pub(super) fn set_stuck(&mut self, chunk: ChunkId, until: Tick) {
        self.change(chunk, |dirty| (dirty.due_at, dirty.is_stuck) = (until, true));
    }

    /// A write has been proposed; unless another comes, the chunk is due at `cold_at`.
    pub(super) fn on_write(&mut self, chunk: ChunkId, change: &Change, cold_at: Tick) {
        if let Change::Coded(coded) = change
            && let Some(dirty) = self.chunks.get_mut(&chunk).filter(|dirty| !dirty.misfits.is_empty())
        {
            coded.shards.iter().for_each(|shard| _ = dirty.misfits.remove(&Row(shard.at.0)));
        }
        // A misfit may have been found after the round was planned.
        if matches!(change, Change::Coded(coded) if coded.leaves_clean) && self.misfits(chunk).is_empty() {
            return self.forget(chunk);
        }
        self.change(chunk, |dirty| {
            match change {
                Change::Coded(coded) => coded.blocks.iter().for_each(|e| dirty.set(e.at, e.content.is_overlay())),
                Change::Write { range, .. } => range.iter().for_each(|block| dirty.set(block, true)),
                Change::Zero { range } => range.iter().for_each(|block| dirty.set(block, false)),
                Change::Merge { .. } => {}
            }
            dirty.is_stuck &= !change.is_destage();
            // Writes must not put off the next try for ever: they don't wait for a chunk that is stuck.
            dirty.due_at = if dirty.is_stuck || !dirty.misfits.is_empty() { dirty.due_at } else { cold_at };
        });
    }

    /// What the index says is in the overlay.
    pub(super) fn recount(&mut self, chunk: ChunkId, blocks: impl Iterator<Item = (BlockIndex, bool)>) {
        self.change(chunk, |dirty| blocks.for_each(|(block, is_overlay)| dirty.set(block, is_overlay)));
    }

    /// The row is to get a new generation although nothing of it has changed.
    pub(super) fn add_misfit(&mut self, chunk: ChunkId, row: Row, now: Tick) {
        self.change(chunk, |dirty| {
            dirty.misfits.insert(row);
            dirty.due_at = now;
        });
    }

    pub(super) fn misfits(&self, chunk: ChunkId) -> BTreeSet<Row> {
        self.chunks.get(&chunk).map(|dirty| dirty.misfits.clone()).unwrap_or_default()
    }

    /// Of the chunk's next destage.
    pub(super) fn order(&self, chunk: ChunkId) -> Order {
        let is_in_turn = |dirty: &&Dirty| dirty.is_stuck || (dirty.rounds + 1).is_multiple_of(IN_TURN_EVERY);
        self.chunks.get(&chunk).filter(is_in_turn).map_or(Order::Fullest, |dirty| Order::From(Row(dirty.next_row)))
    }

    /// `last`: the highest of the rows that were taken.
    pub(super) fn on_planned(&mut self, chunk: ChunkId, last: Row) {
        let was_in_turn = matches!(self.order(chunk), Order::From(_));
        self.change(chunk, |dirty| {
            dirty.rounds += 1;
            dirty.next_row = if was_in_turn { last.0 + 1 } else { dirty.next_row };
        });
    }

    pub(super) fn forget(&mut self, chunk: ChunkId) {
        let Some(dirty) = self.chunks.remove(&chunk) else { return };
        self.queue.remove(&(dirty.queued_at, chunk));
        let (blocks, stuck) = dirty.share();
        self.blocks -= blocks;
        self.stuck_blocks -= stuck;
    }

    /// The chunk of which a destage takes away the most.
    pub(super) fn fullest(&self, may_begin: impl Fn(ChunkId) -> bool) -> Option<ChunkId> {
        let able = self.chunks.iter().filter(|(chunk, dirty)| dirty.count > 0 && !dirty.is_stuck && may_begin(**chunk));
        able.max_by_key(|(_, dirty)| dirty.count).map(|(chunk, _)| *chunk)
    }

    /// The chunk that has been due the longest; else when to look again, if ever.
    pub(super) fn coldest(&mut self, now: Tick) -> Result<ChunkId, Option<Tick>> {
        loop {
            let (at, chunk) = *self.queue.first().ok_or(None)?;
            let dirty = self.chunks.get_mut(&chunk).expect("what is queued is dirty");
            if at > now {
                return Err(Some(at));
            }
            if dirty.due_at == at {
                return Ok(chunk);
            }
            self.queue.pop_first();
            dirty.queued_at = dirty.due_at;
            self.queue.insert((dirty.queued_at, chunk));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{BlockRange, ChunkIndex, LayerId};

    fn chunk(index: u32) -> ChunkId {
        ChunkId { layer: LayerId(1), index: ChunkIndex(index) }
    }

    fn write(first: u16, count: u16) -> Change {
        Change::Write { range: BlockRange::new(BlockIndex(first), count).expect("inside"), crcs: vec![] }
    }

    #[test]
    fn a_block_counts_once_however_often_it_is_written() {
        let mut overlay = Overlay::default();
        overlay.on_write(chunk(0), &write(62, 4), Tick(9));
        overlay.on_write(chunk(0), &write(64, 3), Tick(9));
        assert_eq!(overlay.blocks(), 5);
        overlay.on_write(chunk(0), &Change::Zero { range: write(0, 64).range() }, Tick(9));
        assert_eq!(overlay.blocks(), 3);
    }

    #[test]
    fn a_chunk_that_is_written_again_waits_behind_colder_ones() {
        let mut overlay = Overlay::default();
        for (index, cold_at) in [(0, 10), (1, 20), (0, 30)] {
            overlay.on_write(chunk(index), &write(0, 1), Tick(cold_at));
        }
        assert_eq!(overlay.coldest(Tick(15)), Err(Some(Tick(20))));
        assert_eq!(overlay.coldest(Tick(40)), Ok(chunk(1)));
    }

    #[test]
    fn destaging_starts_before_writes_have_to_wait() {
        for quota in [16, 17, 1000] {
            let mut overlay = Overlay::default();
            overlay.on_write(chunk(0), &write(0, quota * 2 / 3), Tick(1));
            assert!(!overlay.is_nearly_full(quota.into()));
            overlay.on_write(chunk(0), &write(0, quota - 1), Tick(1));
            assert!(overlay.is_nearly_full(quota.into()));
            overlay.set_stuck(chunk(0), Tick(50));
            assert!(!overlay.is_nearly_full(quota.into()));
        }
    }

    #[test]
    fn nobody_waits_for_a_chunk_that_is_stuck() {
        let mut overlay = Overlay::default();
        overlay.on_write(chunk(0), &write(0, 7), Tick(1));
        overlay.on_write(chunk(1), &write(0, 2), Tick(1));
        overlay.set_stuck(chunk(0), Tick(50));
        assert_eq!((overlay.blocks(), overlay.movable_blocks(), overlay.fullest(|_| true)), (9, 2, Some(chunk(1))));
    }
}
