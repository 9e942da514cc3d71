//! What is different in an erasure-coded PG (docs/internals/replication.md#erasure-coding,
//! docs/decisions/063-one-index-for-all-shards.md). R1 to R12 hold as they are: every member takes every record and has
//! the whole index. Only the data is divided.
//!
//! EC1: `in_sync` never has fewer than `k` members (the metadata service sees to it), and at most `k - 1` members have a block of the overlay without its
//!      data. So those in sync can give every block. The exception is a PG that is salvaged: while it is *stranded* with fewer, it serves no client
//!      and changes no data, and members join with placeholders for what they lack (U5 in unreadable.rs).
//! EC2: a row's shards change only all together, in one record with the entries of the blocks that are in them. The version of that record is the
//!      stripe's *generation* and the stamp of those blocks. There is no write hole, and shards of different generations are never decoded together.
//! EC3: whatever is fetched or decoded for a block must have the checksum that the primary's own index has.
//! EC4: a write that is undecided is kept only if `k` members have it good, and a member that has it torn leaves `in_sync` (`activation`).
//! EC5: no joining member can be given an undecided write, so activation commits what it keeps even below `min_size`. Until the PG has `min_size` members
//!      again, it acknowledges no write, not even a committed one, and destages nothing, since a new stripe would replace one that more members have.
//!
//! `spread`: who gets what of a write. `gather`: fetching and decoding, for reads (`read`) and for joins, repairs and scrubs (`rebuild`).
//! `member_read`: reads that don't pass the primary. `overlay`: what waits for a destage, of which `census` tells a new primary. `plan`: which rows that takes. `destage`: doing it.

mod census;
mod destage;
mod gather;
mod member_read;
mod overlay;
mod plan;
mod read;
mod rebuild;
mod spread;

pub(super) use destage::Destage;
pub(super) use gather::{Gathers, class_of};
pub(super) use member_read::BlockSearch;
pub(super) use spread::{Shards, Spread, cost_of};

use super::Pg;
use crate::env::Env;
use crate::erasure::Codec;
use ashlar_types::erasure::{Code, Coding};
use ashlar_types::{BlockIndex, BlockRange, OsdId};
use std::sync::Arc;

/// The coding of a PG in the epoch of its configuration, ready for use.
#[derive(Debug)]
pub(super) struct Scheme {
    coding: Coding,
    codec: Arc<Codec>,
}

impl Scheme {
    pub(super) fn code(&self) -> Code {
        self.coding.code
    }

    /// Every member has one.
    fn position(&self, member: OsdId) -> Option<usize> {
        self.coding.positions.get(&member).map(|position| usize::from(*position))
    }
}

impl Pg {
    /// The configuration has just been taken from the view.
    pub(super) fn take_coding(&mut self, env: &mut Env) {
        let Some(coding) = env.view.codings.get(&self.id) else { return };
        if self.scheme.as_ref().is_none_or(|scheme| scheme.coding != *coding) {
            let coding = coding.clone();
            let codec = env.codecs.entry(coding.code).or_insert_with(|| Arc::new(Codec::new(coding.code))).clone();
            self.scheme = Some(Arc::new(Scheme { coding, codec }));
        }
    }

    /// R2, EC1: so many members stay in sync whatever befalls them.
    pub(super) fn in_sync_min(&self) -> usize {
        self.scheme.as_ref().map_or(1, |scheme| scheme.code().data().into())
    }

    pub(super) fn is_salvaged(&self) -> bool {
        self.scheme.as_ref().is_some_and(|scheme| scheme.coding.is_salvaged)
    }

    /// EC1
    pub(super) fn is_stranded(&self) -> bool {
        self.is_salvaged() && self.config.in_sync.len() < self.in_sync_min()
    }
}

/// Rising blocks as runs.
pub(super) fn runs_of(blocks: impl Iterator<Item = BlockIndex>) -> Vec<BlockRange> {
    let mut runs: Vec<BlockRange> = Vec::new();
    for block in blocks {
        match runs.last_mut() {
            Some(run) if run.end() == block.0 => {
                *run = BlockRange::new(run.first(), run.count() + 1).expect("blocks of one chunk");
            }
            _ => runs.push(BlockRange::new(block, 1).expect("a block of the chunk")),
        }
    }
    runs
}
