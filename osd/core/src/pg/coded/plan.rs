//! Which rows of a chunk get a new generation, and of which blocks. Looks at indexes only.
//!
//! A row is dirty if a block of it is in the overlay, or was zeroed after the row's generation: its old data is then still in the stripe.
//! Before a merge, rows that both layers have something of are written into the upper one. For the store moves each block and each shard that the upper
//! layer lacks, by itself; that is right if a stripe moves whole into a row that is empty, or no block that is in it moves (EC2).

use crate::store::api::ReadOutcome;
use ashlar_types::erasure::{Code, Row};
use ashlar_types::{BlockIndex, ChunkId, Version};
use ashlar_wire::Content;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Blocks of the rows of one round: writes to the chunk wait while they are read.
const ROUND_BLOCKS: usize = 256;

/// The committed state of one chunk.
#[derive(Debug)]
pub(super) struct Index {
    chunk: ChunkId,
    blocks: Vec<(Version, Content)>,
    /// By row; `Version::NONE` where there never was a stripe.
    generations: Vec<Version>,
}

impl Index {
    /// From all states of a chunk and of its shards.
    pub(super) fn new(blocks: &ReadOutcome, shards: &ReadOutcome) -> Index {
        Index {
            chunk: blocks.chunk,
            blocks: blocks.contents().map(|(_, stamp, content)| (stamp, content)).collect(),
            generations: shards.states.iter().map(|state| state.stamp).collect(),
        }
    }

    fn row(&self, code: Code, row: Row) -> &[(Version, Content)] {
        let blocks = code.blocks_of(row);
        &self.blocks[blocks.first().0.into()..blocks.end().into()]
    }

    fn generation(&self, row: Row) -> Version {
        self.generations[usize::from(row.0)]
    }

    fn is_dirty(&self, code: Code, row: Row) -> bool {
        let generation = self.generation(row);
        let is_newer = |stamp: Version| generation != Version::NONE && stamp > generation;
        self.row(code, row).iter().any(|(stamp, content)| content.is_overlay() || is_newer(*stamp))
    }
}

/// Where a block of a new stripe comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// It has no data, and its entry stays as it is.
    Nothing,
    /// The layer below has it as zeroes.
    Zero,
    Data(ChunkId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RowPlan {
    pub row: Row,
    /// Each block of the row.
    pub blocks: Vec<(BlockIndex, Source)>,
}

impl RowPlan {
    pub(super) fn has_data(&self) -> bool {
        self.blocks.iter().any(|(_, source)| matches!(source, Source::Data(_)))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// Rising.
    pub rows: Vec<RowPlan>,
    /// The chunk has no other dirty row.
    pub is_all: bool,
}

fn rows(code: Code) -> impl Iterator<Item = Row> {
    (0..code.rows_per_chunk()).map(Row)
}

/// Which dirty rows go first where a round can't take them all.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    /// Those with the most in the overlay: they free the most and read the least, and the others may still fill.
    Fullest,
    /// From this one on and round the end, so that rows that can't be read hold up no others.
    From(Row),
}

/// Dirty rows, and `misfits`. Those without data go first and alone: they need no space, so discards work on a full disk.
pub(super) fn destage(code: Code, index: &Index, misfits: &BTreeSet<Row>, order: Order) -> Plan {
    let plan = |row| {
        let source = |content: Content| content.crc().map_or(Source::Nothing, |_| Source::Data(index.chunk));
        let sources = index.row(code, row).iter().map(|(_, content)| source(*content));
        RowPlan { row, blocks: code.blocks_of(row).iter().zip(sources).collect() }
    };
    let dirty = rows(code).filter(|row| index.is_dirty(code, *row) || misfits.contains(row)).map(plan);
    let (mut filled, empty): (Vec<RowPlan>, Vec<RowPlan>) = dirty.partition(RowPlan::has_data);
    if !empty.is_empty() {
        return Plan { rows: empty, is_all: filled.is_empty() };
    }
    let most = ROUND_BLOCKS / usize::from(code.data());
    if filled.len() <= most {
        return Plan { rows: filled, is_all: true };
    }
    let overlay_of = |row| index.row(code, row).iter().filter(|(_, content)| content.is_overlay()).count();
    match order {
        Order::Fullest => filled.sort_by_cached_key(|plan| Reverse(overlay_of(plan.row))),
        Order::From(first) => filled.sort_by_key(|plan| plan.row < first),
    }
    filled.truncate(most);
    filled.sort_by_key(|plan| plan.row);
    Plan { rows: filled, is_all: false }
}

/// The rows that keep `lower` from being merged into `upper`.
pub(super) fn pull_up(code: Code, upper: &Index, lower: &Index) -> Plan {
    let pairs = |row| upper.row(code, row).iter().zip(lower.row(code, row));
    let is_shared = |row: &Row| match (upper.generation(*row), lower.generation(*row)) {
        (_, Version::NONE) => false,
        (Version::NONE, _) => pairs(*row).any(|(above, _)| above.0 != Version::NONE),
        _ => pairs(*row).any(|(above, below)| above.0 == Version::NONE && below.1.is_striped()),
    };
    let source = |(above, below): (&(Version, Content), &(Version, Content))| match (above, below) {
        ((Version::NONE, _), (Version::NONE, _)) => Source::Nothing,
        ((Version::NONE, _), (_, Content::Zero)) => Source::Zero,
        ((Version::NONE, _), _) => Source::Data(lower.chunk),
        ((_, Content::Zero), _) => Source::Nothing,
        _ => Source::Data(upper.chunk),
    };
    let plan = |row| RowPlan { row, blocks: code.blocks_of(row).iter().zip(pairs(row).map(source)).collect() };
    Plan { rows: rows(code).filter(is_shared).map(plan).collect(), is_all: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ChunkIndex, Crc, LayerId};

    /// Rows of 2+1. `S`: in a stripe; `o`: in the overlay; `z`: zeroed; `.`: never written. A row that ends with `*` has a stripe, which is older than `o` and `z`.
    fn index(layer: u64, rows: &str) -> Index {
        let chunk = ChunkId { layer: LayerId(layer), index: ChunkIndex(0) };
        let (old, new) = (Version::from_bits(1), Version::from_bits(2));
        let mut index =
            Index { chunk, blocks: vec![(Version::NONE, Content::Zero); 1024], generations: vec![Version::NONE; 512] };
        for (row, text) in rows.split(' ').enumerate() {
            for (at, letter) in text.chars().enumerate() {
                match letter {
                    'S' => index.blocks[2 * row + at] = (old, Content::Striped(Crc(1))),
                    'o' => index.blocks[2 * row + at] = (new, Content::Elsewhere(Crc(2))),
                    'z' => index.blocks[2 * row + at] = (new, Content::Zero),
                    '*' => index.generations[row] = old,
                    _ => {}
                }
            }
        }
        index
    }

    fn code() -> Code {
        Code::new(2, 1).expect("a code")
    }

    fn planned(plan: &Plan) -> Vec<u16> {
        plan.rows.iter().map(|plan| plan.row.0).collect()
    }

    #[test]
    fn rows_with_an_overlay_or_with_data_that_was_zeroed_are_destaged() {
        let plan = destage(code(), &index(1, "SS* So* o. Sz* zz .."), &BTreeSet::new(), Order::Fullest);
        assert_eq!((planned(&plan), plan.is_all), (vec![1, 2, 3], true));
    }

    #[test]
    fn rows_that_need_no_space_go_first_and_alone() {
        let plan = destage(code(), &index(1, "oo zz* So*"), &BTreeSet::new(), Order::Fullest);
        assert_eq!((planned(&plan), plan.is_all), (vec![1], false));
    }

    #[test]
    fn a_round_is_bounded_and_begins_where_the_last_ended() {
        let plan = destage(code(), &index(1, &["oo"; 200].join(" ")), &BTreeSet::new(), Order::From(Row(190)));
        assert_eq!((planned(&plan), plan.is_all), ((0..118).chain(190..200).collect(), false));
    }

    #[test]
    fn full_rows_go_before_those_that_must_be_read() {
        let plan = destage(
            code(),
            &index(1, &[["So*"; 100], ["oo"; 100]].concat().join(" ")),
            &BTreeSet::new(),
            Order::Fullest,
        );
        assert_eq!(planned(&plan), (0..28).chain(100..200).collect::<Vec<_>>());
    }

    #[test]
    fn only_rows_that_both_layers_share_are_encoded_for_a_merge() {
        let (upper, lower) = (index(2, ".. SS* S.* .z o. S.*"), index(1, "SS* SS* SS* SS* .. S.*"));
        let plan = pull_up(code(), &upper, &lower);
        assert_eq!(planned(&plan), [2, 3]);
        let sources = |nth: usize| plan.rows[nth].blocks.iter().map(|(_, source)| *source).collect::<Vec<_>>();
        assert_eq!(sources(0), [Source::Data(upper.chunk), Source::Data(lower.chunk)]);
        assert_eq!(sources(1), [Source::Data(lower.chunk), Source::Nothing]);
    }
}
