//! On a seeking disk, a chunk is read for a joining member before it is pinned. Reading a scattered chunk takes seconds, and clients'
//! writes wait for as long as it is pinned (J1).
//!
//! J5: a prefetch is only a cache. The chunk stays in `todo`, and the push takes a prefetched block or shard only if the index still has
//!     the same version of it.

use crate::env::Env;
use crate::format::placeholder::is_placeholder;
use crate::pg::coded::runs_of;
use crate::pg::{Pending, Pg};
use crate::store::IoClass;
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Epoch, OsdId, Version};
use ashlar_wire::{BlockState, Content, Entry};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    pub awaited: BTreeSet<Token>,
    blocks: BTreeMap<BlockIndex, (BlockState, Bytes)>,
    /// Erasure-coded: the member's shard of each row, with its generation.
    shards: BTreeMap<BlockIndex, (Version, Content, Bytes)>,
}

impl Prefetch {
    /// J5
    pub(super) fn block(&self, block: BlockIndex, state: BlockState) -> Option<Bytes> {
        self.blocks.get(&block).filter(|(had, _)| *had == state).map(|(_, data)| data.clone())
    }

    /// J5
    pub(super) fn shard(&self, row: BlockIndex, generation: Version) -> Option<(Version, Content, Bytes)> {
        self.shards.get(&row).filter(|(had, ..)| *had == generation).cloned()
    }

    pub(super) fn add_shards(&mut self, shards: Vec<(Version, Entry, Bytes)>) {
        for (generation, Entry { at, content }, data) in shards {
            if !content.crc().is_some_and(|crc| is_placeholder(&data, crc)) {
                self.shards.insert(at, (generation, content, data));
            }
        }
    }
}

impl Pg {
    /// Requires a push slot, which the push takes over.
    pub(super) fn start_prefetch(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(join) = self.primary().and_then(|p| p.joins.get_mut(&member)) else { return };
        if join.slots() == 0 {
            join.heard = env.now;
        }
        let pending = Pending::Prefetch { epoch, member, join: join.number };
        let token = env.read(pg, chunk, BlockRange::WHOLE, ReadKind::States, pending);
        join.prefetching.entry(chunk).or_default().awaited.insert(token);
    }

    /// The index has been read, or the data after it. Damage is left to the push, which reads those blocks again.
    pub(in crate::pg) fn on_prefetch_read(
        &mut self,
        token: Token,
        epoch: Epoch,
        member: OsdId,
        number: u32,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        let (pg, chunk) = (self.id, outcome.chunk);
        let Some(join) = self.join_of(member, epoch, number) else { return };
        let from = join.todo.get(&chunk).copied().unwrap_or_default();
        let Some(prefetch) = join.prefetching.get_mut(&chunk) else { return };
        if !prefetch.awaited.remove(&token) {
            return;
        }
        if !outcome.data.is_empty() {
            let good = outcome.range.iter().zip(&outcome.data).filter(|(_, data)| !data.is_empty());
            prefetch.blocks.extend(good.map(|(block, data)| (block, (outcome.state(block), data.clone()))));
            return self.push_when_prefetched(member, chunk, env);
        }
        let (mut whole, mut striped) = (Vec::new(), Vec::new());
        for (at, stamp, content) in outcome.contents().filter(|(_, stamp, _)| *stamp > from) {
            match content {
                Content::Striped(_) => striped.push((stamp, Entry { at, content })),
                _ => whole.extend(content.crc().map(|_| at)),
            }
        }
        if !whole.is_empty() {
            let (token, pending) = (env.new_token(), Pending::Prefetch { epoch, member, join: number });
            prefetch.awaited.insert(token);
            env.read_runs(token, pg, chunk, &runs_of(whole.into_iter()), pending);
        }
        if striped.is_empty() {
            return self.push_when_prefetched(member, chunk, env);
        }
        let token = env.new_token();
        prefetch.awaited.insert(token);
        self.rebuild_for_join(token, (member, number), chunk, &striped, IoClass::Recovery, env);
    }

    pub(super) fn push_when_prefetched(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        let Some(join) = primary.joins.get_mut(&member) else { return };
        if join.prefetching.get(&chunk).is_none_or(|prefetch| !prefetch.awaited.is_empty()) {
            return;
        }
        let prefetched = join.prefetching.remove(&chunk).unwrap_or_default();
        if join.sent.is_empty() {
            join.heard = env.now;
        }
        match join.todo.get(&chunk).copied().filter(|_| join.is_ready(chunk, &primary.chunks)) {
            Some(from) => _ = self.start_push(member, chunk, from, prefetched, env),
            None => {
                // J4: a merge has begun meanwhile. The chunk below may need the slot.
                env.release_push_slots(1);
                env.wake(self.id, env.now);
            }
        }
    }
}
