//! Latency measurements of a write between its prepare and its reply.

use super::primary::InFlight;
use crate::peers::Peers;
use crate::perf::{Lap, Perf};
use ashlar_types::perf::Stage;
use ashlar_types::{OsdId, Tick};

impl InFlight {
    /// Records a member's latency, for comparison with that of the other members.
    pub(super) fn record_latency(&mut self, member: OsdId, peers: &mut Peers, now: Tick) {
        let before = std::mem::replace(&mut self.last_ack_at, now);
        // A write that is resent after a push restarts its clock, for that member alone.
        if self.watch.is_some() && before >= self.since {
            peers.on_prepared(member, now - self.since, self.waiting.is_empty().then(|| before - self.since), now);
        }
    }

    /// Records that the write is durable at one participant. Time counts as the local store's until that is done, and
    /// only the remainder counts as the other members'.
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
