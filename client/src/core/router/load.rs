//! Finds busy OSDs by the latency of a session's reads, and divides reads between such an OSD and faster copies.
//! As in CoDel, only a delay that lasts counts: one fast reply shows that a queue was a burst.

use ashlar_types::{Duration, OpNumber, OsdId, Tick};
use std::collections::BTreeMap;

/// Faster OSDs are not tracked, and are assumed to take half of this.
pub(super) const SLOW: Duration = Duration::from_millis(2);
/// An OSD becomes busy when all reads are slow for this long, and at least this many.
const STREAK: Duration = Duration::from_millis(100);
const STREAK_READS: u32 = 8;
/// Spreading shortens the queue that caused it, so it goes on for this long.
const BUSY_FOR: Duration = Duration::from_millis(1000);
/// A copy that was too slow to get reads is tried again after this time at the latest.
const REMEMBERED: Duration = Duration::from_millis(5000);

#[derive(Clone, Copy, Debug)]
struct Load {
    /// Moving average of the latency.
    micros: u64,
    measured_at: Tick,
    slow_since: Tick,
    slow_reads: u32,
    busy_until: Tick,
}

#[derive(Debug, Default)]
pub(super) struct Loads(BTreeMap<OsdId, Load>);

impl Loads {
    pub(super) fn is_of_interest(&self, latency: Duration) -> bool {
        latency >= SLOW || !self.0.is_empty()
    }

    /// Records a read, which is slow if it reaches `limit`.
    pub(super) fn add(&mut self, now: Tick, osd: OsdId, latency: Duration, limit: Duration) {
        let new = Load { micros: latency.0, measured_at: now, slow_since: now, slow_reads: 0, busy_until: Tick(0) };
        let mut load = self.recent(osd, now).copied().unwrap_or(new);
        (load.micros, load.measured_at) = ((load.micros * 7 + latency.0) / 8, now);
        if load.slow_reads == 0 {
            load.slow_since = now;
        }
        load.slow_reads = if latency >= limit { load.slow_reads.saturating_add(1) } else { 0 };
        let becomes_busy = load.slow_reads >= STREAK_READS && load.slow_since + STREAK <= now;
        if becomes_busy || (now < load.busy_until && load.micros >= limit.0) {
            load.busy_until = now + BUSY_FOR;
        }
        if load.micros >= SLOW.0 || now < load.busy_until {
            self.0.insert(osd, load);
        } else {
            self.0.remove(&osd);
        }
    }

    pub(super) fn is_busy(&self, osd: OsdId, now: Tick) -> bool {
        self.0.get(&osd).is_some_and(|load| now < load.busy_until)
    }

    fn recent(&self, osd: OsdId, now: Tick) -> Option<&Load> {
        self.0.get(&osd).filter(|load| now < load.measured_at + REMEMBERED)
    }

    /// Returns `nearest` unless it is busy. It then shares the reads with the `copies` that are twice as fast, in
    /// proportion to their speed. So reads stay on their host in a cluster that is evenly slow.
    pub(super) fn spread(
        &self,
        nearest: OsdId,
        copies: impl Iterator<Item = OsdId> + Clone,
        leaves_host: impl Fn(OsdId) -> bool,
        read: OpNumber,
        now: Tick,
    ) -> OsdId {
        if !self.is_busy(nearest, now) {
            return nearest;
        }
        let micros = |osd| self.recent(osd, now).map_or(0, |load| load.micros).max(SLOW.0 / 2);
        // The queue of a copy that gets no reads drains. But it may be its disk that is slow, and finding that out again
        // and again is not worth the network.
        let drained =
            |osd| self.recent(osd, now).filter(|_| !leaves_host(osd)).map_or(0, |load| (now - load.measured_at).0);
        let expected = |osd| micros(osd).saturating_sub(drained(osd)).max(SLOW.0 / 2);
        let candidates = copies.filter(|osd| *osd == nearest || expected(*osd) * 2 <= micros(nearest));
        let speeds = candidates.map(|osd| (osd, (1 << 30) / micros(osd)));
        let total: u64 = speeds.clone().map(|(_, speed)| speed).sum();
        // Multiples of the golden ratio cover the range evenly, without a random source.
        let mut point = ((read.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) * total) >> 32;
        for (osd, speed) in speeds {
            if point < speed {
                return osd;
            }
            point -= speed;
        }
        nearest
    }
}
