//! Carries out on this disk the splits that the view tells of. Each OSD does so by itself, whenever it hears of them; R4 then runs in
//! both halves as in any new epoch (docs/decisions/057-pg-splits.md).
//!
//! X1: no epoch after a split is promised, in either half, before the split is in the log; none before it is afterwards. So all who take
//!     part in an epoch agree on which chunks the PG has.
//! X2: a split skips an epoch. So the epoch right after one that this OSD knows hides no split; for a later one it waits for the view.
//! X3: a split is in the store if and only if its child has promised something.
//! X4: leases granted for the parent hold back promises in both halves (R5).

use crate::ConnId;
use crate::env::Env;
use crate::pg::{Pending, promised};
use crate::store::api::StoreOp;
use ashlar_types::control::ControlRequest;
use ashlar_types::split::{LAYERS_ASKED_MAX, Split, lineage, placement_key};
use ashlar_types::view::place_chunk;
use ashlar_types::{ChunkId, ChunkIndex, Duration, Epoch, LayerId, PgId, Tick};
use ashlar_wire::{IoRequest, Promise};
use std::collections::{BTreeMap, BTreeSet};

/// Clients wait meanwhile.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Between the splits of large PGs.
const REST: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(crate) struct Splitting {
    /// PGs that this OSD is a member of or has chunks of, and whose splits are not all in the store.
    behind: BTreeSet<PgId>,
    /// What the metadata service has answered, kept while any PG is behind. A layer never changes its placement key.
    keys: BTreeMap<LayerId, Option<u64>>,
    act_at: Tick,
    /// The newest request of each PG that waits for X1 or X2.
    deferred: BTreeMap<PgId, (ConnId, Promise)>,
}

impl Splitting {
    /// The view is new.
    pub(crate) fn look(&mut self, members: impl Iterator<Item = PgId>, env: &Env) {
        if env.view.splits.is_empty() {
            return;
        }
        let held = env.store.pgs().filter(|pg| !env.store.chunks(*pg, None, 1).is_empty());
        for pg in members.chain(held).filter(|pg| is_behind(env, *pg)) {
            if self.behind.insert(pg) {
                self.act_at = env.now;
            }
        }
    }

    pub(crate) fn on_keys(&mut self, keys: Vec<(LayerId, Option<u64>)>, now: Tick) {
        if !self.behind.is_empty() && keys.iter().any(|(layer, _)| !self.keys.contains_key(layer)) {
            self.keys.extend(keys);
            self.act_at = now;
        }
    }

    pub(crate) fn next(&self) -> Option<Tick> {
        (!self.behind.is_empty()).then_some(self.act_at)
    }

    /// Submits and returns the splits whose layers are all known, and asks about the others.
    pub(crate) fn act(&mut self, env: &mut Env) -> Vec<Split> {
        let (mut done, mut unknown) = (Vec::new(), BTreeSet::new());
        let mut visited = 0;
        for pg in self.behind.clone() {
            while let Some(split) = next_split(env, pg).filter(|_| unknown.len() < LAYERS_ASKED_MAX) {
                // A split is atomic, but an OSD that was absent may have one for each of its PGs.
                if visited > env.config.scan_page {
                    self.act_at = env.now + REST;
                    return done;
                }
                let layers = self.unknown_layers(split.parent, env);
                if !layers.is_empty() {
                    unknown.extend(layers);
                    break;
                }
                visited += self.submit(split, env);
                done.push(split);
            }
        }
        self.behind.retain(|pg| is_behind(env, *pg));
        if self.behind.is_empty() {
            self.keys.clear();
        } else {
            env.control(ControlRequest::LayerVolumes { layers: unknown.into_iter().take(LAYERS_ASKED_MAX).collect() });
            self.act_at = env.now + ASK_AGAIN;
        }
        done
    }

    fn unknown_layers(&self, pg: PgId, env: &Env) -> Vec<LayerId> {
        let layer_after = |after| env.store.chunks(pg, after, 1).first().map(|(chunk, _)| chunk.layer);
        let next = |layer: &LayerId| layer_after(Some(ChunkId { layer: *layer, index: ChunkIndex(u32::MAX) }));
        std::iter::successors(layer_after(None), next).filter(|layer| !self.keys.contains_key(layer)).collect()
    }

    /// Chunks of a retired layer stay with the parent. Only an OSD that missed the layer's barrier has any, and drops them when it joins
    /// the parent or leaves it. Returns the number of the parent's chunks and floors.
    fn submit(&self, split: Split, env: &mut Env) -> usize {
        let Split { parent, child, epoch } = split;
        let moves = |chunk: &ChunkId| {
            let key = self.keys[&chunk.layer];
            key.is_some_and(|key| place_chunk(key, chunk.index, child.index + 1) == child.index)
        };
        let all = env.store.chunks(parent, None, usize::MAX);
        let size = all.len() + env.store.pg(parent).map_or(0, |state| state.fences.floors.len());
        let chunks = all.into_iter().map(|(c, _)| c).filter(moves).collect();
        env.grants.inherit(parent, child);
        env.credit.begin_epoch(parent, epoch);
        // Whatever relies on it waits for a promise that is behind it in the log.
        env.store(parent, StoreOp::Split { split, chunks }, Pending::Nothing);
        size
    }

    pub(crate) fn defer(&mut self, conn: ConnId, promise: Promise) {
        let pg = promise.config.pg;
        if self.deferred.get(&pg).is_none_or(|(_, other)| other.config.epoch <= promise.config.epoch) {
            self.deferred.insert(pg, (conn, promise));
        }
    }

    pub(crate) fn take_deferred(&mut self) -> Vec<(ConnId, Promise)> {
        std::mem::take(&mut self.deferred).into_values().collect()
    }
}

/// X3
fn next_split(env: &Env, pg: PgId) -> Option<Split> {
    env.view.splits_of(pg).find(|split| promised(env, split.child) == Epoch(0))
}

/// X1: whether the view tells of a split that shapes this PG and is not in the store.
pub(crate) fn is_behind(env: &Env, pg: PgId) -> bool {
    !env.view.splits.is_empty() && next_split(env, pg).is_some()
}

/// Whether the store has a split that the view lacks, as when metadata is restored from before it. Serving the PG would give zeroes for
/// the other half.
fn is_ahead(env: &Env, pg: PgId) -> bool {
    let Some(pool) = env.view.pools.get(&pg.pool) else { return false };
    lineage(pg).find(|child| child.index >= pool.pg_count).is_some_and(|child| promised(env, child) > Epoch(0))
}

/// Whether store and view agree on which chunks the PG has. One that is ahead must not get in sync either: it would pass over the split
/// when that is made again (X3), and have the child as it was before the restore.
pub(crate) fn is_split_alike(env: &Env, pg: PgId) -> bool {
    !is_behind(env, pg) && !is_ahead(env, pg)
}

/// X1, X2
pub(crate) fn may_promise(env: &Env, pg: PgId, epoch: Epoch) -> bool {
    let known = env.view.pgs.get(&pg).map_or(Epoch(0), |config| config.epoch).max(promised(env, pg));
    epoch.0 <= known.0.saturating_add(1) && is_split_alike(env, pg)
}

/// Whether a request names a chunk outside its PG. Only a faulty client does: the view that tells it the epoch tells it the split.
pub(crate) fn is_misplaced(env: &Env, request: &IoRequest, slice_key: Option<u64>) -> bool {
    let key = || slice_key.unwrap_or_else(|| placement_key(env.view.cluster, request.volume));
    !env.view.splits.is_empty() && env.view.pg_of(request.pg.pool, key(), request.chunk.index) != Some(request.pg)
}
