//! A new primary counts the overlay that its predecessors have left, so that the bound holds across a failover. It reads the indexes of the chunks that
//! are not clean, a few at a time, and serves meanwhile.
//!
//! What it finds may have been destaged since. Too much is counted then, until the chunk's next round; never too little.

use super::Destage;
use crate::env::Env;
use crate::pg::{Pending, Pg};
use crate::store::api::{ReadKind, ReadOutcome};
use ashlar_types::{BlockRange, ChunkId, Duration, Epoch, PgId, Tick};

/// Chunks whose index one PG reads at a time,
const AT_A_TIME: usize = 4;
/// and how long it rests between: indexes that are in memory would all be read in one turn.
const REST: Duration = Duration::from_millis(1);
/// Between two pages of the directory. After a failover, many PGs search at once.
const SEARCH_REST: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Census {
    /// Whether the directory beyond `after` may have unclean chunks that the overlay does not know.
    is_searching: bool,
    after: Option<ChunkId>,
    uncounted: Vec<ChunkId>,
    reading: usize,
    rest_until: Tick,
}

impl Census {
    pub(super) fn is_searching(&self) -> bool {
        self.is_searching
    }

    /// Whether the chunk is unclean, and the search has yet to reach it.
    pub(super) fn will_find(&self, pg: PgId, chunk: ChunkId, env: &Env) -> bool {
        self.is_searching && self.after < Some(chunk) && env.store.is_unclean(pg, chunk)
    }
}

impl Pg {
    pub(in crate::pg) fn begin_destage(&mut self, env: &mut Env) {
        let is_coded = self.scheme.is_some();
        let Some(destage) = self.destage().filter(|_| is_coded) else { return };
        destage.census.is_searching = true;
        self.drive_census(env);
        self.drive_destage(env);
    }

    pub(in crate::pg) fn drive_census(&mut self, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(Destage { census, overlay, .. }) = self.destage() else { return };
        if census.reading > 0 || env.now < census.rest_until {
            return;
        }
        if census.is_searching {
            let page = env.store.chunks(pg, census.after, env.config.scan_page);
            (census.is_searching, census.after) = (page.len() == env.config.scan_page, page.last().map(|last| last.0));
            for (chunk, _) in page.into_iter().filter(|(chunk, _)| env.store.is_unclean(pg, *chunk)) {
                overlay.schedule(chunk, env.now);
                census.uncounted.push(chunk);
            }
        }
        if census.is_searching {
            census.rest_until = env.now + SEARCH_REST;
            env.wake_in(pg, SEARCH_REST);
        }
        for chunk in census.uncounted.drain(census.uncounted.len().saturating_sub(AT_A_TIME)..) {
            census.reading += 1;
            env.read(pg, chunk, BlockRange::WHOLE, ReadKind::States, Pending::Census { epoch });
        }
    }

    pub(in crate::pg) fn on_counted(&mut self, epoch: Epoch, index: &ReadOutcome, env: &mut Env) {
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
