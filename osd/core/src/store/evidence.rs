//! What the store can show of how far it has got, to the metadata service (R14, R15) and to other members (R16).

use super::{Phase, Store};
use ashlar_types::history::{DiskEvidence, DiskMark, Position};
use ashlar_types::{ChunkId, PgId};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

/// How many chunks [`Store::recent_chunks`] takes by version, and how many sessions it looks at.
const RECENT_MAX: usize = 64;
/// How many of a session's last writes it takes.
const RECENT_PER_SESSION: usize = 4;

impl Store {
    /// The newest view that is recorded, durably or not.
    pub fn seen(&self) -> Position {
        self.state.seen
    }

    /// The sequence number of the last durable log batch.
    pub fn durable_batch(&self) -> u64 {
        match &self.phase {
            Phase::Running(running) => running.log.durable(),
            Phase::New | Phase::Mounting(_) | Phase::Failed => 0,
        }
    }

    /// To be called right after mounting, when everything is durable.
    pub fn evidence(&self) -> DiskEvidence {
        let pgs = || self.state.pgs.values();
        let stored = pgs().flat_map(|mem| mem.directory.iter()).map(|entry| entry.chunk().data_layer());
        let retired = pgs().flat_map(|mem| mem.state.fences.retired.ranges()).map(|(_, last)| last);
        let sessions = pgs().flat_map(|mem| mem.state.sessions.keys().copied()).filter(|session| !session.is_drawn());
        DiskEvidence {
            mark: DiskMark::new(self.seen(), self.durable_batch()),
            is_damaged: self.state.damaged,
            highest_layer: stored.chain(retired).max().unwrap_or_default(),
            highest_session: sessions.max().unwrap_or_default(),
            promises: self.state.pgs.iter().map(|(pg, mem)| (*pg, mem.state.promised)).collect(),
        }
    }

    /// A bounded sample of the chunks that were written last. Versions order the writes of different epochs, and
    /// retry ids those of one session.
    pub fn recent_chunks(&self, pg: PgId) -> BTreeSet<ChunkId> {
        let Some(mem) = self.state.pgs.get(&pg) else { return BTreeSet::new() };
        let mut highest = BinaryHeap::with_capacity(RECENT_MAX);
        for entry in mem.directory.newest_leaves(RECENT_MAX) {
            let entry = Reverse((entry.committed, entry.chunk()));
            if highest.len() < RECENT_MAX {
                highest.push(entry);
            } else if let Some(mut lowest) = highest.peek_mut().filter(|lowest| entry < **lowest) {
                *lowest = entry;
            }
        }
        let sessions = mem.state.sessions.values().rev().take(RECENT_MAX);
        let last_writes = sessions.flat_map(|session| session.writes.values().rev().take(RECENT_PER_SESSION));
        highest.into_iter().map(|Reverse((_, chunk))| chunk).chain(last_writes.map(|(chunk, _)| *chunk)).collect()
    }
}
