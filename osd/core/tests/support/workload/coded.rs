//! What one member of an erasure-coded PG is told to store. The store knows no code, so a shard is a block with a number like any other.

use super::Workload;
use crate::support::model::{Model, Op, Tag, crc_of};
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Crc, PgId, Version};
use ashlar_wire::{Change, Coded, Content, Entry, PushedStripes};
use std::collections::BTreeSet;

/// Its number and its blocks.
type Row = (BlockIndex, BlockRange);

/// So many rows are destaged by one record at most.
const DESTAGED_ROWS_MAX: u64 = 6;

impl Workload {
    /// In rows of two, three or four blocks: the first has shards in two index pages, the second a short last row.
    pub fn coded(seed: u64) -> Workload {
        Workload { row_blocks: Some(2 + (seed % 3) as u16), ..Workload::new(seed) }
    }

    pub(super) fn prepare_coded(&mut self, model: &Model, pg: PgId, chunk: ChunkId, row_blocks: u16) -> Op {
        let mut tags = Vec::new();
        let coded = match self.rng.one_in(3) {
            true => self.destage(model, pg, chunk, row_blocks, &mut tags),
            false => self.write_coded(row_blocks, &mut tags),
        };
        assert!(coded.is_well_formed(), "{coded:?}");
        self.prepare_change(model, pg, chunk, Change::Coded(Box::new(coded)), tags)
    }

    /// Whole rows become stripes, the rest goes into the overlay; or all of it is zeroed.
    fn write_coded(&mut self, row_blocks: u16, tags: &mut Vec<Tag>) -> Coded {
        let mut range = self.range();
        if self.rng.one_in(8) {
            // Where the pages of the shards meet, if there are two.
            let first = (256 * row_blocks).min(1000) - range.count() / 2;
            range = BlockRange::new(BlockIndex(first), range.count()).unwrap_or(range);
        }
        let (is_zero, is_holder) = (self.rng.one_in(6), !self.rng.one_in(3));
        let rows: Vec<Row> = whole_rows(range, row_blocks).collect();
        let entry = |at| {
            let content = match (is_zero, rows.iter().any(|(_, row)| row.contains(at)), is_holder) {
                (true, ..) => Content::Zero,
                (false, true, _) => Content::Striped(self.remote()),
                (false, false, true) => self.here(tags),
                (false, false, false) => Content::Elsewhere(self.remote()),
            };
            Entry { at, content }
        };
        let blocks: Vec<Entry> = range.iter().map(entry).collect();
        let shard = |(at, _): &Row| Entry { at: *at, content: if is_zero { Content::Zero } else { self.shard(tags) } };
        let shards = rows.iter().map(shard).collect();
        Coded { range, blocks, shards, is_destage: false, leaves_clean: self.rng.one_in(4) }
    }

    /// Of the first rows that have an overlay. Without any, the record only says that the chunk is clean.
    fn destage(&mut self, model: &Model, pg: PgId, chunk: ChunkId, row_blocks: u16, tags: &mut Vec<Tag>) -> Coded {
        let committed = model.pgs.get(&pg).and_then(|p| p.chunks.get(&chunk)).into_iter().flat_map(|c| &c.blocks);
        let contents: Vec<(u16, Content)> = committed.map(|(at, block)| (*at, block.content())).collect();
        let due: BTreeSet<u16> =
            contents.iter().filter(|(_, c)| c.is_overlay()).map(|(at, _)| at / row_blocks).collect();
        let rows: Vec<u16> = due.iter().copied().take(1 + self.rng.below(DESTAGED_ROWS_MAX) as usize).collect();
        let striped = |(at, content): &(u16, Content)| {
            Some(Entry { at: BlockIndex(*at), content: Content::Striped(content.crc()?) })
        };
        let blocks = contents.iter().filter(|(at, _)| rows.contains(&(at / row_blocks))).filter_map(striped).collect();
        let shards = rows.iter().map(|row| Entry { at: BlockIndex(*row), content: self.shard(tags) }).collect();
        Coded { range: BlockRange::WHOLE, blocks, shards, is_destage: true, leaves_clean: rows.len() == due.len() }
    }

    /// The rows that a push of this range brings as stripes: most of those that it touches.
    pub(super) fn striped_rows(&mut self, range: BlockRange) -> Vec<Row> {
        let Some(row_blocks) = self.row_blocks else { return Vec::new() };
        rows_of(range, row_blocks).filter(|_| !self.rng.one_in(3)).collect()
    }

    pub(super) fn pushed_stripes(&mut self, rows: &[Row], stamp: Version, tags: &mut Vec<Tag>) -> PushedStripes {
        let blocks = rows.iter().flat_map(|(_, row)| row.iter());
        let blocks = blocks.map(|at| (stamp, Entry { at, content: Content::Striped(self.remote()) })).collect();
        let shards = rows.iter().map(|(at, _)| (stamp, Entry { at: *at, content: self.shard(tags) })).collect();
        PushedStripes { blocks, shards }
    }

    /// A shard of data is zero where its block is.
    fn shard(&mut self, tags: &mut Vec<Tag>) -> Content {
        if self.rng.one_in(5) { Content::Zero } else { self.here(tags) }
    }

    fn here(&mut self, tags: &mut Vec<Tag>) -> Content {
        let tag = self.tags(1)[0];
        tags.push(tag);
        Content::Here(crc_of(tag))
    }

    fn remote(&mut self) -> Crc {
        Crc(self.rng.next_u64() as u32)
    }
}

fn rows_of(range: BlockRange, row_blocks: u16) -> impl Iterator<Item = Row> {
    (range.first().0 / row_blocks..range.end().div_ceil(row_blocks)).map(move |row| {
        let first = row * row_blocks;
        (BlockIndex(row), BlockRange::new(BlockIndex(first), row_blocks.min(1024 - first)).expect("within the chunk"))
    })
}

fn whole_rows(range: BlockRange, row_blocks: u16) -> impl Iterator<Item = Row> {
    rows_of(range, row_blocks).filter(move |(_, row)| row.iter().all(|block| range.contains(block)))
}
