//! PGs of which this OSD has something that is of no use any more: it is no member now, or was none for a while. What it has is dropped, some at a time.
//! Q1: before the first chunk goes, an epoch is promised that is later than all in which this OSD was a member, and earlier than all in which it is one
//!     again. So no primary of an older epoch is told that what is gone here never was, which would undo acknowledged writes (R3, R4).
//! Q2: who becomes a member again joins only when nothing is left from before: writes that the others have rolled back since, and forgotten (R11), may be
//!     among it.

use crate::env::Env;
use crate::pg::Pending;
use crate::store::api::StoreOp;
use ashlar_types::{Duration, Epoch, IdSet, PgId, Tick};
use std::collections::BTreeSet;

const STEP_EVERY: Duration = Duration::from_millis(20);
/// Chunks in one step; fewer while clients wait for small things.
const CHUNKS: usize = 64;
const CHUNKS_BESIDE_CLIENTS: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Leaving {
    pgs: BTreeSet<PgId>,
    next_at: Tick,
}

impl Leaving {
    /// The view or what the store has of PGs is new.
    pub(crate) fn look(&mut self, env: &Env) {
        self.pgs = env.store.pgs().filter(|pg| has_useless(env, *pg)).collect();
    }

    /// Returns PGs of which nothing is left.
    pub(crate) fn act(&mut self, env: &mut Env) -> Vec<PgId> {
        let mut done = Vec::new();
        if !env.mounted || self.next_at > env.now {
            return done;
        }
        let Some(pg) = self.pgs.first().copied() else { return done };
        self.next_at = env.now + STEP_EVERY;
        let count = if env.is_busy() { CHUNKS_BESIDE_CLIENTS } else { CHUNKS };
        let Some(bar) = useless_until(env, pg) else {
            self.pgs.remove(&pg);
            return done;
        };
        if env.store.pg(pg).is_none_or(|state| state.promised < bar) {
            env.credit.begin_epoch(pg, bar);
            env.store(pg, StoreOp::Promise { pg, epoch: bar }, Pending::Nothing);
        }
        let chunks = env.store.chunks(pg, None, count);
        if chunks.len() < count {
            self.pgs.remove(&pg);
            done.push(pg);
        }
        for (chunk, _) in chunks {
            // Its layer may have gone while this OSD was away, and the view no longer tells whether it wipes as it frees.
            env.store.doubt_layers(&IdSet::range(chunk.layer, chunk.layer));
            env.store(pg, StoreOp::DropChunk { pg, chunk }, Pending::Nothing);
        }
        done
    }

    pub(crate) fn next(&self, now: Tick) -> Option<Tick> {
        (!self.pgs.is_empty()).then(|| self.next_at.max(now))
    }
}

/// Q2: whether a join must wait.
pub(crate) fn has_useless(env: &Env, pg: PgId) -> bool {
    useless_until(env, pg).is_some() && !env.store.chunks(pg, None, 1).is_empty()
}

/// The last epoch of those for which what this OSD has of a PG is of no use; `None`: it is of use.
fn useless_until(env: &Env, pg: PgId) -> Option<Epoch> {
    if env.view.is_deleted(pg.pool) {
        // No volume is left whose writes Q1 would protect, so the present promise is enough.
        return env.store.pg(pg).map(|state| state.promised);
    }
    // Before its splits the chunks may be of a PG that this OSD has not left (X1 in splitting.rs).
    let config = env.view.pgs.get(&pg).filter(|_| !crate::splitting::is_behind(env, pg))?;
    let promised = env.store.pg(pg).map_or(Epoch(0), |state| state.promised);
    if !config.is_member(env.me()) {
        // A later promise than the view tells of: it is behind.
        return (promised <= config.epoch).then_some(config.epoch);
    }
    let since = *env.view.turnovers.get(&pg)?.since.get(&env.me())?;
    (promised < since).then(|| Epoch(since.0 - 1))
}
