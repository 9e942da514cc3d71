//! A new primary counts the overlay that its predecessors have left, so that the bound holds across a failover. It reads the indexes of the chunks that
//! are not clean, a few at a time, and serves meanwhile.
//!
//! What it finds may have been destaged since. Too much is counted then, until the chunk's next round; never too little.

use crate::env::Env;
use crate::pg::{Pending, Pg};
use crate::policy::Policy;
use crate::store::api::{ReadKind, ReadOutcome};
use ashlar_types::{BlockRange, ChunkId, Duration, Epoch, Tick};

/// Chunks whose index one PG reads at a time,
const AT_A_TIME: usize = 4;
/// and how long it rests between: indexes that are in memory would all be read in one turn.
const REST: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Census {
    uncounted: Vec<ChunkId>,
    reading: usize,
    rest_until: Tick,
}

impl Pg {
    pub(in crate::pg) fn begin_destage<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let Some(destage) = self.destage().filter(|_| is_coded) else { return };
        let unclean: Vec<ChunkId> = env.store.unclean_chunks(pg).collect();
        unclean.iter().for_each(|chunk| destage.overlay.schedule(*chunk, env.now));
        destage.census.uncounted = unclean;
        self.drive_census(env);
        self.drive_destage(env);
    }

    pub(in crate::pg) fn drive_census<P: Policy>(&mut self, env: &mut Env<P>) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let census = self.destage().map(|destage| &mut destage.census);
        let Some(census) = census.filter(|census| census.reading == 0 && census.rest_until <= env.now) else { return };
        for chunk in census.uncounted.drain(census.uncounted.len().saturating_sub(AT_A_TIME)..) {
            census.reading += 1;
            env.read(pg, chunk, BlockRange::WHOLE, ReadKind::States, Pending::Census { epoch });
        }
    }

    pub(in crate::pg) fn on_counted<P: Policy>(&mut self, epoch: Epoch, index: &ReadOutcome, env: &mut Env<P>) {
        let Some(primary) = self.primary().filter(|primary| primary.epoch == epoch) else { return };
        let found = index.contents().filter(|(_, _, content)| content.is_overlay()).map(|(block, ..)| (block, true));
        if primary.destage.overlay.is_dirty(index.chunk) {
            primary.destage.overlay.recount(index.chunk, found);
        }
        let census = &mut primary.destage.census;
        (census.reading, census.rest_until) = (census.reading - 1, env.now + REST);
        env.wake_in(self.id, REST);
    }
}
