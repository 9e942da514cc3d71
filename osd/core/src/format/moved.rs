//! What a merge moves from the chunk below to the one above, as the log and the checkpoint's body have it. A list has sixteen bytes for each block;
//! runs, which the log has since record kind 12, little more than the CRCs where the data was written in order.

use super::codec::Reader;
use super::index_page::Slot;
use super::{BlockAddr, FormatError, coded};
use ashlar_types::{BLOCKS_PER_CHUNK, BlockIndex, ChunkId, Crc, Version};
use ashlar_wire::Content;
use bytes::BufMut;

/// A block that a merge moves. Its data stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovedBlock {
    /// See [`MovedBlock::place`].
    pub place: u16,
    pub content: Content,
    /// `BlockAddr::NONE` unless its data is here.
    pub addr: BlockAddr,
}

/// The places of a chunk's shards follow those of its blocks.
const SHARDS_FROM: u16 = BLOCKS_PER_CHUNK as u16;
/// What a run has in the place of an address where its data is not here.
const RUN_ELSEWHERE: u64 = u64::MAX;
const RUN_STRIPED: u64 = u64::MAX - 1;

impl MovedBlock {
    /// The place of a block of `part`, which is a chunk or its shards.
    pub fn place(part: ChunkId, block: BlockIndex) -> u16 {
        block.0 + if part.is_shards() { SHARDS_FROM } else { 0 }
    }

    /// The other way round.
    pub fn locate(&self, chunk: ChunkId) -> (ChunkId, BlockIndex) {
        match self.place.checked_sub(SHARDS_FROM) {
            Some(row) => (chunk.shards(), BlockIndex(row)),
            None => (chunk, BlockIndex(self.place)),
        }
    }

    pub fn addr(&self) -> Option<BlockAddr> {
        self.content.local().map(|_| self.addr)
    }

    /// What it is after the merge `stamp`.
    pub fn slot(&self, stamp: Version) -> Slot {
        Slot::new(stamp, self.content, || self.addr)
    }

    fn run_address(&self) -> u64 {
        match self.content {
            Content::Zero | Content::Here(_) => self.addr.0,
            Content::Elsewhere(_) => RUN_ELSEWHERE,
            Content::Striped(_) => RUN_STRIPED,
        }
    }

    /// Whether `next` belongs to the run that this one is part of.
    fn is_followed_by(&self, next: &MovedBlock) -> bool {
        let is_beside = self.run_address() + u64::from(self.addr().is_some()) == next.run_address();
        is_beside && self.addr().is_some() == next.addr().is_some() && self.place + 1 == next.place
    }
}

const LISTED_BYTES: usize = 16;
const OUT_OF_ORDER: FormatError = FormatError::Invalid("moved blocks out of order");

pub(super) fn put_list(out: &mut impl BufMut, moved: &[MovedBlock]) {
    put_count(out, moved.len());
    for MovedBlock { place, content, addr } in moved {
        out.put_u16_le(*place);
        coded::put_content(out, *content);
        out.put_u64_le(addr.0);
    }
}

pub(super) fn list(r: &mut Reader<'_>) -> Result<Vec<MovedBlock>, FormatError> {
    let moved = r.counted(LISTED_BYTES, listed)?;
    if moved.is_sorted_by(|a, b| a.place < b.place) { Ok(moved) } else { Err(OUT_OF_ORDER) }
}

fn listed(r: &mut Reader<'_>) -> Result<MovedBlock, FormatError> {
    let (place, content, addr) = (r.u16()?, coded::content(r)?, BlockAddr(r.u64()?));
    check_end(place.into())?;
    if content.local().is_some() == addr.is_none() || addr > BlockAddr::MAX {
        return Err(FormatError::Invalid("a moved block neither present nor absent"));
    }
    Ok(MovedBlock { place, content, addr })
}

pub(super) fn put_runs(out: &mut impl BufMut, moved: &[MovedBlock]) {
    let runs = || moved.chunk_by(MovedBlock::is_followed_by);
    put_count(out, runs().count());
    for run in runs() {
        out.put_u16_le(run[0].place);
        out.put_u16_le(u16::try_from(run.len()).expect("a chunk's blocks"));
        out.put_u64_le(run[0].run_address());
        run.iter().filter_map(|moved| moved.content.crc()).for_each(|crc| out.put_u32_le(crc.0));
    }
}

pub(super) fn runs(r: &mut Reader<'_>) -> Result<Vec<MovedBlock>, FormatError> {
    let mut moved: Vec<MovedBlock> = Vec::new();
    // However many it says there are, each has a block of its own.
    for _ in 0..r.u32()? {
        let (first, count, addr) = (r.u16()?, r.u16()?, r.u64()?);
        let last = u32::from(first) + u32::from(count.checked_sub(1).ok_or(FormatError::Invalid("an empty run"))?);
        check_end(last)?;
        if moved.last().is_some_and(|before| before.place >= first) {
            return Err(OUT_OF_ORDER);
        }
        if addr < RUN_STRIPED && addr > BlockAddr::MAX.0 - u64::from(count - 1) {
            return Err(FormatError::Invalid("a moved block beyond the maximum disk size"));
        }
        for nth in 0..count {
            let (content, addr) = match addr {
                0 => (Content::Zero, BlockAddr::NONE),
                RUN_ELSEWHERE => (Content::Elsewhere(Crc(r.u32()?)), BlockAddr::NONE),
                RUN_STRIPED => (Content::Striped(Crc(r.u32()?)), BlockAddr::NONE),
                addr => (Content::Here(Crc(r.u32()?)), BlockAddr(addr + u64::from(nth))),
            };
            moved.push(MovedBlock { place: first + nth, content, addr });
        }
    }
    Ok(moved)
}

/// A chunk has at most half as many rows as blocks.
fn check_end(block: u32) -> Result<(), FormatError> {
    match block < BLOCKS_PER_CHUNK + BLOCKS_PER_CHUNK / 2 {
        true => Ok(()),
        false => Err(FormatError::Invalid("a block past the end of its chunk")),
    }
}

fn put_count(out: &mut impl BufMut, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("a chunk's blocks"));
}
