//! What a write waits for between its being prepared and its answer.

use super::primary::InFlight;
use crate::peers::Peers;
use crate::perf::{Lap, Perf};
use ashlar_types::perf::Stage;
use ashlar_types::{OsdId, Tick};

impl InFlight {
    /// Holds the time that a member took against that of the others.
    pub(super) fn compare(&mut self, member: OsdId, peers: &mut Peers, now: Tick) {
        let before = std::mem::replace(&mut self.answered, now);
        // A write that is sent again behind a push begins anew, for that member alone.
        if self.watch.is_some() && before >= self.since {
            peers.on_prepared(member, now - self.since, self.waiting.is_empty().then(|| before - self.since), now);
        }
    }

    /// One of those who are awaited has it durable. The wait for this OSD's own store comes first; that for the others is what they take longer.
    pub(super) fn on_prepared(&mut self, is_own: bool, perf: &mut Perf, now: Tick) {
        let Some(watch) = &mut self.watch else { return };
        if !is_own {
            perf.on_done(Stage::PeerPrepare, self.sent, now);
        }
        if self.waiting.is_empty() {
            watch.come(Lap::Answer, perf, now);
        } else if is_own {
            watch.come(Lap::Members, perf, now);
        }
    }
}
