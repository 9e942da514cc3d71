//! Whether the current workload gains from busy polling: docs/internals/osd.md#busy-polling.

use ashlar_types::{Duration, Tick};

/// Disk operations in flight from which reads count as concurrent.
const CONCURRENT_OPS_MIN: usize = 3;
/// How long a workload is remembered. It bridges the gaps between the batches of a steady load.
const MEMORY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Workload {
    gains_until: Tick,
}

impl Workload {
    /// Records a turn: how many disk writes and requests to other OSDs it `started`, and the disk operations in flight after it.
    pub(super) fn on_turn(&mut self, now: Tick, started: usize, disk_ops: usize) {
        if started > 0 || disk_ops >= CONCURRENT_OPS_MIN {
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
            let mut workload = Workload::default();
            workload.on_turn(NOW, started, disk_ops);
            let soon = NOW + Duration::from_millis(1);
            workload.on_turn(soon, 0, 1);
            assert_eq!(workload.gains_from_polling(soon), gains, "{started} started, {disk_ops} in flight");
            assert!(!workload.gains_from_polling(NOW + MEMORY));
        }
    }
}
