//! The running time by which snapshots' locks end (C2 in state/volumes/layers/locks.rs). Each leader goes on from the time that the state
//! has, so time without a leader, and what a former leader has not recorded, only lengthen a lock.

use super::MetadataNode;
use crate::state::Command;
use ashlar_types::Tick;
use ashlar_types::lock::LockTime;

/// The running time at one tick of this node, while it leads in this term.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    term: u64,
    running: u64,
    at: Tick,
    /// The running time that was last proposed.
    proposed: Option<u64>,
}

impl MetadataNode {
    /// Only for a leader.
    pub(super) fn lock_time(&mut self, now: Tick) -> LockTime {
        let (term, recorded) = (self.term(), self.state.lock_time());
        let running = |origin: Origin| origin.running + (now - origin.at).as_micros() / 1_000_000;
        // The entries of a former leader may be applied only after this one has begun to count.
        let origin = self.lock_origin.filter(|origin| origin.term == term && running(*origin) >= recorded.running);
        let origin = *self.lock_origin.insert(origin.unwrap_or(Origin {
            term,
            running: recorded.running,
            at: now,
            proposed: None,
        }));
        LockTime { running: running(origin), unix: self.wall.unix.unwrap_or(recorded.unix) }
    }

    pub(super) fn advance_locks(&mut self, now: Tick) {
        if self.is_leader() {
            let now = self.lock_time(now);
            if self.state.is_lock_clock_due(now)
                && let Some(origin) = &mut self.lock_origin
                && origin.proposed.replace(now.running) != Some(now.running)
            {
                self.propose_own(Command::LockClock { now });
            }
        }
    }
}
