//! What members of an erasure-coded PG say beside the messages of replication (docs/guide/erasure-coding.md).

use crate::message::{BlockState, Outcome, Push};
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Crc, Epoch, PgId, Version};
use bytes::Bytes;

/// What a block is at one member. All members know the checksum of each block, wherever its data is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// It reads as zeroes and takes no space.
    Zero,
    /// This member keeps its data.
    Here(Crc),
    /// It is in the overlay, which other members hold.
    Elsewhere(Crc),
    /// It is in the stripe of its row, whose generation is the block's stamp.
    Striped(Crc),
}

impl Content {
    pub fn crc(self) -> Option<Crc> {
        match self {
            Content::Zero => None,
            Content::Here(crc) | Content::Elsewhere(crc) | Content::Striped(crc) => Some(crc),
        }
    }

    /// The checksum, if its data comes along and is kept.
    pub fn local(self) -> Option<Crc> {
        if let Content::Here(crc) = self { Some(crc) } else { None }
    }

    pub fn is_overlay(self) -> bool {
        matches!(self, Content::Here(_) | Content::Elsewhere(_))
    }

    pub fn is_striped(self) -> bool {
        matches!(self, Content::Striped(_))
    }
}

/// A block of a chunk, or a member's shard of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub at: BlockIndex,
    pub content: Content,
}

/// A write to an erasure-coded chunk, as one member takes it. New shards, and that blocks are in them, take effect together or not at all.
/// The payload is the data of the entries that are `Here`: of `blocks`, then of `shards`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coded {
    /// All of `blocks` lie in it.
    pub range: BlockRange,
    /// Rising.
    pub blocks: Vec<Entry>,
    /// This member's part of the rows that get a new generation; rising, each `Here` or `Zero`.
    pub shards: Vec<Entry>,
    /// No client asked for it, and it changes no byte that anybody reads.
    pub is_destage: bool,
    /// Nothing of the chunk is left to destage afterwards.
    pub leaves_clean: bool,
}

impl Coded {
    /// Of the blocks in its payload.
    pub fn local_crcs(&self) -> impl Iterator<Item = Crc> {
        self.blocks.iter().chain(&self.shards).filter_map(|entry| entry.content.local())
    }

    pub fn is_well_formed(&self) -> bool {
        self.blocks.iter().all(|entry| self.range.contains(entry.at))
            && are_well_formed(self.blocks.iter(), self.shards.iter())
    }
}

/// R8: the stripes that a joining member lacks of a chunk, each entry with its stamp.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushedStripes {
    /// Rising, each `Striped`.
    pub blocks: Vec<(Version, Entry)>,
    /// As in [`Coded`].
    pub shards: Vec<(Version, Entry)>,
}

impl PushedStripes {
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.shards.is_empty()
    }

    pub fn local_crcs(&self) -> impl Iterator<Item = Crc> {
        self.shards.iter().filter_map(|(_, entry)| entry.content.local())
    }

    pub fn is_well_formed(&self) -> bool {
        self.blocks.iter().all(|(_, entry)| entry.content.is_striped())
            && are_well_formed(self.blocks.iter().map(|(_, e)| e), self.shards.iter().map(|(_, e)| e))
    }
}

fn are_well_formed<'a>(
    blocks: impl Iterator<Item = &'a Entry>,
    shards: impl Iterator<Item = &'a Entry> + Clone,
) -> bool {
    shards.clone().all(|entry| matches!(entry.content, Content::Here(_) | Content::Zero))
        && blocks.is_sorted_by(|a, b| a.at < b.at)
        && shards.is_sorted_by(|a, b| a.at < b.at)
}

/// A [`Push`] whose payload ends with the member's shards; one record with them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodedPush {
    pub push: Push,
    pub stripes: PushedStripes,
}

/// Asks a member for the committed data that it keeps of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRequest {
    pub pg: PgId,
    pub epoch: Epoch,
    /// The asker's number, handed back.
    pub question: u64,
    /// A chunk, for its overlay; or [`ChunkId::shards`], and the range is of rows.
    pub chunk: ChunkId,
    pub range: BlockRange,
    /// What is found damaged for it is not repaired in turn: two members with bad shards would ask each other without end.
    pub is_for_repair: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardReply {
    pub request: ShardRequest,
    /// `WrongEpoch` if the member has promised a later one: it may have dropped what is asked for, and the rest says nothing.
    pub outcome: Outcome,
    /// One for each block of the range; the default where the member can't give it.
    pub states: Vec<BlockState>,
    /// Those that it should have and could not read.
    pub bad: Vec<BlockIndex>,
    /// The blocks that have a checksum in `states`.
    pub payload: Bytes,
}
