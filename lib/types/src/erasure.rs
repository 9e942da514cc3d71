//! The geometry of erasure-coded pools: codes, rows, and which member of a PG keeps which shard (docs/guide/erasure-coding.md).

use crate::{BLOCKS_PER_CHUNK, BlockIndex, BlockRange, ChunkId, LayerId, OsdId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A Reed-Solomon code, `k+m`. A *row* is `k` neighbouring blocks of a chunk, the last row of a chunk maybe fewer; its *stripe* is those blocks and
/// `m` of parity, one *shard* for each member of the PG. Any `k` shards give all the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "(u8, u8)", into = "(u8, u8)")]
pub struct Code {
    data: u8,
    parity: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid erasure code: use K+M, such as 4+2, with 2 to {data} data and 1 to {parity} parity shards",
    data = Code::DATA_MAX,
    parity = Code::PARITY_MAX
)]
pub struct CodeError(String);

impl Code {
    pub const DATA_MAX: u8 = 16;
    pub const PARITY_MAX: u8 = 4;

    /// One data shard would be replication.
    pub fn new(data: u8, parity: u8) -> Result<Code, CodeError> {
        let fits = (2..=Code::DATA_MAX).contains(&data) && (1..=Code::PARITY_MAX).contains(&parity);
        if fits { Ok(Code { data, parity }) } else { Err(CodeError(format!("{data}+{parity}"))) }
    }

    /// `k`
    pub fn data(self) -> u8 {
        self.data
    }

    /// `m`
    pub fn parity(self) -> u8 {
        self.parity
    }

    /// `k + m`
    pub fn shards(self) -> u8 {
        self.data + self.parity
    }

    pub fn rows_per_chunk(self) -> u16 {
        BlockRange::WHOLE.count().div_ceil(self.data.into())
    }

    /// The row of a block, and the position of the shard that is the block itself.
    pub fn locate(self, block: BlockIndex) -> (Row, u8) {
        let k = u16::from(self.data);
        (Row(block.0 / k), (block.0 % k) as u8)
    }

    /// # Panics
    /// If a chunk has no such row.
    pub fn blocks_of(self, row: Row) -> BlockRange {
        let first = row.0 * u16::from(self.data);
        let count = u16::from(self.data).min(BlockRange::WHOLE.count() - first);
        BlockRange::new(BlockIndex(first), count).expect("a row of a chunk")
    }

    /// The rows that lie in a range with all their blocks.
    pub fn rows_within(self, range: BlockRange) -> impl ExactSizeIterator<Item = Row> + Clone {
        let k = u16::from(self.data);
        let end = if u32::from(range.end()) == BLOCKS_PER_CHUNK { self.rows_per_chunk() } else { range.end() / k };
        (range.first().0.div_ceil(k)..end).map(Row)
    }
}

impl TryFrom<(u8, u8)> for Code {
    type Error = CodeError;
    fn try_from((data, parity): (u8, u8)) -> Result<Code, CodeError> {
        Code::new(data, parity)
    }
}

impl From<Code> for (u8, u8) {
    fn from(code: Code) -> (u8, u8) {
        (code.data, code.parity)
    }
}

impl FromStr for Code {
    type Err = CodeError;
    fn from_str(text: &str) -> Result<Code, CodeError> {
        let numbers = text.split_once('+').and_then(|(k, m)| Some((k.parse().ok()?, m.parse().ok()?)));
        numbers.ok_or_else(|| CodeError(text.to_owned()))?.try_into()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.data, self.parity)
    }
}

/// A row of a chunk, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row(pub u16);

impl Row {
    /// Where a member keeps its shard of this row in [`ChunkId::shards`].
    pub fn slot(self) -> BlockIndex {
        BlockIndex(self.0)
    }
}

/// How a PG is erasure-coded. Positions change only together with its epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coding {
    pub code: Code,
    /// Which shard of each stripe each member keeps: data from 0, parity from `k`. A member keeps its position as long as it is one. A joining
    /// member has the position of the one that it replaces; no two in-sync members have the same.
    pub positions: BTreeMap<OsdId, u8>,
    /// It has lost more than `m` members and an operator has accepted that: fewer than `k` may be in sync, and any number of its blocks lost. Until a deep
    /// scrub finds none.
    pub is_salvaged: bool,
}

/// The most of an OSD's disk that the overlays of its PGs take: one part in so many.
pub const OVERLAY_PART: u64 = 32;

/// Layer ids count up from 1, so none has it.
const SHARDS_BIT: u64 = 1 << 63;

impl ChunkId {
    /// Under this id a store keeps its shards of the chunk's stripes, one block for each row. They come, go and move with the chunk.
    pub fn shards(self) -> ChunkId {
        ChunkId { layer: LayerId(self.layer.0 | SHARDS_BIT), ..self }
    }

    pub fn is_shards(self) -> bool {
        self.layer.0 & SHARDS_BIT != 0
    }

    /// The chunk whose shards these are; of any other chunk, itself.
    pub fn owner(self) -> ChunkId {
        ChunkId { layer: self.data_layer(), ..self }
    }

    /// The layer to whose account its blocks go.
    pub fn data_layer(self) -> LayerId {
        LayerId(self.layer.0 & !SHARDS_BIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_codes_within_the_limits_are_read() {
        assert_eq!("16+4".parse::<Code>().map(|code| code.to_string()).as_deref(), Ok("16+4"));
        for text in ["", "4", "1+1", "17+2", "4+0", "4+5", "4+2+1", "-4+2", "300+1", "k+m"] {
            assert!(text.parse::<Code>().is_err(), "{text}");
        }
    }

    #[test]
    fn rows_cover_a_chunk_once_whatever_the_code() {
        for code in (2..=Code::DATA_MAX).map(|k| Code::new(k, 1).expect("within the limits")) {
            let rows = code.rows_within(BlockRange::WHOLE);
            let located = rows.flat_map(|row| (0..).zip(code.blocks_of(row).iter()).map(move |(at, b)| (b, (row, at))));
            assert!(located.eq(BlockRange::WHOLE.iter().map(|block| (block, code.locate(block)))), "{code}");
        }
    }

    #[test]
    fn rows_that_a_range_covers_partly_are_not_within_it() {
        let code = Code::new(4, 2).expect("within the limits");
        let within = |first, count| {
            code.rows_within(BlockRange::new(BlockIndex(first), count).expect("inside")).collect::<Vec<_>>()
        };
        assert_eq!(within(3, 10), [Row(1), Row(2)]);
        assert_eq!(within(5, 2), []);
    }
}
