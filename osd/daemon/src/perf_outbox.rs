//! Queues histograms for the metadata service. The leader keeps what it receives, so only changed stages are sent,
//! unless the leader may have changed.

use ashlar_types::perf::{PerfReport, Stage};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct PerfOutbox {
    /// The latest histograms, which count from the start of this process.
    known: PerfReport,
    unsent: BTreeSet<Stage>,
}

impl PerfOutbox {
    /// Adds a report from the data thread.
    pub(crate) fn add(&mut self, report: PerfReport) {
        self.unsent.extend(report.keys());
        self.known.extend(report);
    }

    /// Returns the histograms for the next heartbeat.
    pub(crate) fn take(&mut self) -> PerfReport {
        let unsent = std::mem::take(&mut self.unsent);
        unsent.into_iter().filter_map(|stage| Some((stage, self.known.get(&stage)?.clone()))).collect()
    }

    /// Queues all stages again, after a lost heartbeat or a possible change of leader.
    pub(crate) fn send_all(&mut self) {
        self.unsent.extend(self.known.keys());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::Histogram;

    fn of(stages: &[Stage], value: u64) -> PerfReport {
        let mut histogram = Histogram::default();
        histogram.add(value);
        stages.iter().map(|stage| (*stage, histogram.clone())).collect()
    }

    #[test]
    fn only_what_has_changed_is_sent_and_everything_after_a_loss() {
        let mut outbox = PerfOutbox::default();
        outbox.send_all();
        assert_eq!(outbox.take(), PerfReport::new());
        outbox.add(of(&[Stage::Read, Stage::Write], 1));
        outbox.add(of(&[Stage::Read], 2));
        let newest: PerfReport = of(&[Stage::Read], 2).into_iter().chain(of(&[Stage::Write], 1)).collect();
        assert_eq!(outbox.take(), newest);
        assert_eq!(outbox.take(), PerfReport::new());
        outbox.add(of(&[Stage::Write], 1));
        assert_eq!(outbox.take(), of(&[Stage::Write], 1));
        outbox.send_all();
        assert_eq!(outbox.take(), newest);
    }
}
