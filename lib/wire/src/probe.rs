//! The test that a path has to pass after it has fallen silent. A hello is short, and also crosses a path that drops
//! large packets, so the caller then sends long probes, and uses the connection only when they have come back.
//! Clients and OSDs share these rules. Why: docs/decisions/058-partial-partitions.md.

use ashlar_types::{Duration, Tick};

/// The first probe is one large packet, because segmentation offload lets longer bursts cross some virtual links that
/// drop such a packet.
const FIRST_BYTES: usize = 4 << 10;
/// The second one fills a jumbo frame.
const LAST_BYTES: usize = 16 << 10;
/// The first attempt ends early, so that the second one can confirm the cause before primaries move.
const FIRST_TIMEOUT: Duration = Duration::from_millis(1000);
const TIMEOUT: Duration = Duration::from_millis(3000);
/// If a hello takes longer, congestion may explain a late probe as well.
const QUICK: Duration = Duration::from_millis(100);
/// Without a hello for this long, small packets may be lost too.
const EVIDENCE_LASTS: Duration = Duration::from_millis(10_000);

/// An OSD returns it at once as a `ProbeReply`, without using its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub padding: Vec<u8>,
}

impl Probe {
    pub fn first() -> Probe {
        Probe { padding: vec![0; FIRST_BYTES] }
    }

    /// The probe to send when this one has come back; `None` if the path has passed the test.
    pub fn following(&self) -> Option<Probe> {
        (self.padding.len() < LAST_BYTES).then(|| Probe { padding: vec![0; LAST_BYTES] })
    }
}

/// The attempts on one path, over all connections, until one succeeds.
#[derive(Clone, Copy, Debug, Default)]
pub struct PathTest {
    attempts: u32,
    quick_hellos: u32,
    began: Tick,
}

impl PathTest {
    /// Begins an attempt on a connection whose hello was answered after `round_trip`.
    pub fn begin(&mut self, now: Tick, round_trip: Duration) {
        self.attempts = self.attempts.saturating_add(1);
        self.quick_hellos = self.quick_hellos.saturating_add(u32::from(round_trip <= QUICK));
        self.began = now;
    }

    pub fn is_first_attempt(&self) -> bool {
        self.attempts <= 1
    }

    /// How long to wait for each probe of this attempt.
    pub fn timeout(&self) -> Duration {
        if self.is_first_attempt() { FIRST_TIMEOUT } else { TIMEOUT }
    }

    /// Whether two connections have carried a hello at once, and then no probe.
    pub fn drops_large_packets(&self, now: Tick) -> bool {
        self.quick_hellos >= 2 && (QUICK..EVIDENCE_LASTS).contains(&(now - self.began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Tick {
        Tick(millis * 1000)
    }

    #[test]
    fn large_packets_are_blamed_only_while_hellos_are_quick_and_probes_are_lost_twice() {
        let (mut quick, mut congested) = (PathTest::default(), PathTest::default());
        for began in [0, 1200] {
            assert!(!quick.drops_large_packets(at(began)), "one lost probe may be a pause of the peer");
            quick.begin(at(began), Duration::from_millis(1));
            congested.begin(at(began), Duration::from_millis(400));
        }
        assert_eq!([1201, 1500, 20_000].map(|now| quick.drops_large_packets(at(now))), [false, true, false]);
        assert!(!congested.drops_large_packets(at(1500)));
    }
}
