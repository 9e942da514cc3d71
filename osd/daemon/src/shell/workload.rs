//! Whether the current workload gains from busy polling: docs/internals/osd.md#busy-polling.

use ashlar_spare_cores::SpareCores;
use ashlar_types::{Duration, Tick};

/// Disk operations in flight from which reads count as concurrent.
const CONCURRENT_OPS_MIN: usize = 3;
/// How long a workload is remembered. It bridges the gaps between the batches of a steady load.
const MEMORY: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Workload {
    gains_until: Tick,
    spare: Option<SpareCores>,
}

impl Workload {
    pub(super) fn new(spare: Option<SpareCores>) -> Workload {
        Workload { gains_until: Tick(0), spare }
    }

    /// Records a turn: how many disk writes and requests to other OSDs it `started`, and the disk operations in flight after it.
    pub(super) fn on_turn(&mut self, now: Tick, started: usize, disk_ops: usize) {
        // A lone read gains too little to be worth a core that a guest could use.
        let is_lone_read_polled = |spare: &mut SpareCores| disk_ops > 0 && spare.has_spare(now);
        if started > 0 || disk_ops >= CONCURRENT_OPS_MIN || self.spare.as_mut().is_some_and(is_lone_read_polled) {
            self.gains_until = now + MEMORY;
        }
    }

    pub(super) fn gains_from_polling(&self, now: Tick) -> bool {
        now < self.gains_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Tick = Tick(1_000_000);

    #[test]
    fn writes_and_concurrent_reads_gain_for_a_while_and_single_reads_do_not() {
        for (started, disk_ops, gains) in [(0, 0, false), (0, 1, false), (0, 3, true), (2, 2, true), (1, 0, true)] {
            let mut workload = Workload::new(SpareCores::new(8, || Some(8)));
            workload.on_turn(NOW, started, disk_ops);
            let soon = NOW + Duration::from_millis(1);
            workload.on_turn(soon, 0, 1);
            assert_eq!(workload.gains_from_polling(soon), gains, "{started} started, {disk_ops} in flight");
            assert!(!workload.gains_from_polling(NOW + MEMORY));
        }
    }

    #[test]
    fn with_spare_cores_a_single_read_gains_but_an_idle_disk_does_not() {
        let mut workload = Workload::new(SpareCores::new(8, || Some(2)));
        workload.on_turn(NOW, 0, 0);
        assert!(!workload.gains_from_polling(NOW));
        workload.on_turn(NOW, 0, 1);
        assert!(workload.gains_from_polling(NOW));
    }
}
