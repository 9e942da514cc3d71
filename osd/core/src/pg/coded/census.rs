//! A new primary counts the overlay that its predecessors have left, so that the bound holds across a failover. It reads the indexes of the chunks that
//! are not clean, a few at a time, and serves meanwhile.
//!
//! What it finds may have been destaged since. Too much is counted then, until the chunk's next round; never too little.

use crate::env::Env;
use crate::pg::{Pending, Pg};
use crate::policy::Policy;
use crate::store::api::{ReadKind, ReadOutcome};
use ashlar_types::{BlockRange, ChunkId, Epoch};

/// Chunks whose index one PG reads at a time.
const AT_A_TIME: usize = 4;

impl Pg {
    pub(in crate::pg) fn begin_destage<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let Some(destage) = self.destage().filter(|_| is_coded) else { return };
        let unclean: Vec<ChunkId> = env.store.unclean_chunks(pg).collect();
        unclean.iter().for_each(|chunk| destage.overlay.schedule(*chunk, env.now));
        destage.uncounted = unclean;
        (0..AT_A_TIME).for_each(|_| self.count_next(env));
        self.drive_destage(env);
    }

    fn count_next<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        if let Some(chunk) = self.destage().and_then(|destage| destage.uncounted.pop()) {
            env.read(pg, chunk, BlockRange::WHOLE, ReadKind::States, Pending::Census { epoch });
        }
    }

    pub(in crate::pg) fn on_counted<P: Policy>(&mut self, epoch: Epoch, index: &ReadOutcome, env: &mut Env<P>) {
        let Some(primary) = self.primary().filter(|primary| primary.epoch == epoch) else { return };
        let found = index.contents().filter(|(_, _, content)| content.is_overlay()).map(|(block, ..)| (block, true));
        if primary.destage.overlay.is_dirty(index.chunk) {
            primary.destage.overlay.recount(index.chunk, found);
        }
        self.count_next(env);
        self.drive_destage(env);
    }
}
