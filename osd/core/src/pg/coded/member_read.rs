//! Finds a block among the overlay and the shards that this member keeps, for a read that bypasses the primary
//! (pg/member_read.rs).

use crate::env::Env;
use crate::net::Below;
use crate::pg::Pg;
use crate::pg::member_read::Step;
use crate::store::NextBelow;
use crate::store::api::ReadOutcome;
use ashlar_types::{BlockRange, ChunkId, Version};
use ashlar_wire::{BlockState, Content};

#[derive(Debug)]
pub(in crate::pg) struct BlockSearch {
    /// How many layers below the top were looked at.
    looked_at: usize,
    sought: Sought,
}

#[derive(Clone, Copy, Debug)]
enum Sought {
    /// The block's entry in a layer. `is_expected`: the resolved index has it there.
    Entry { is_expected: bool },
    /// The shard that is the block (EC2, EC3).
    Shard(BlockState),
}

impl BlockSearch {
    pub(in crate::pg) fn new() -> BlockSearch {
        BlockSearch { looked_at: 0, sought: Sought::Entry { is_expected: false } }
    }
}

impl Pg {
    /// Returns `None` if the block is not here.
    pub(in crate::pg) fn seek_block(
        &self,
        search: &mut BlockSearch,
        below: &Below,
        outcome: ReadOutcome,
        env: &mut Env,
    ) -> Option<Step> {
        let scheme = self.scheme.as_ref()?;
        let (block, stamp, content) = outcome.contents().next()?;
        match (search.sought, content) {
            (Sought::Shard(state), Content::Here(_)) if outcome.states[0] == state => Some(Step::Found(outcome)),
            (Sought::Shard(_), _) | (_, Content::Elsewhere(_)) => None,
            (_, Content::Striped(_)) => {
                let (row, position) = scheme.code().locate(block);
                let is_kept_here = scheme.position(env.me()) == Some(position.into());
                let slot = BlockRange::new(row.slot(), 1).filter(|_| is_kept_here)?;
                search.sought = Sought::Shard(outcome.states[0]);
                Some(Step::Read(outcome.chunk.shards(), slot))
            }
            _ if stamp != Version::NONE => Some(Step::Found(outcome)),
            (Sought::Entry { is_expected: true }, _) => {
                env.store.forget_resolved(self.id, outcome.chunk);
                None
            }
            (Sought::Entry { is_expected: false }, _) => {
                let (Some(below), index) = (below, outcome.chunk.index) else { return Some(Step::Found(outcome)) };
                let next = env.store.next_below(self.id, below, search.looked_at, index, std::iter::once(block));
                let Some(NextBelow { nth, is_resolved, .. }) = next else { return Some(Step::Found(outcome)) };
                (search.looked_at, search.sought) = (nth + 1, Sought::Entry { is_expected: is_resolved });
                Some(Step::Read(ChunkId { layer: below[nth], index }, outcome.range))
            }
        }
    }
}
