//! A lane queues the reads or the writes for one PG, and paces their retries. After a refusal, one part at a time
//! probes the PG with exponential backoff. When a probe succeeds, the other parts follow. So a PG that is being
//! reconfigured sees only an occasional request, however many are waiting.

use super::ClientLimits;
use super::limits::Backoff;
use ashlar_types::{OpNumber, Tick};
use std::collections::BTreeSet;

/// Reads and writes have separate lanes, because a PG below `min_size` serves reads but refuses writes (R12).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LaneId {
    /// The PG's index in the volume's pool.
    pub(super) pg: u32,
    pub(super) writes: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The unsent parts, lowest number first.
    pub(super) waiting: BTreeSet<OpNumber>,
    pub(super) gate: Gate,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Gate {
    /// Parts are sent as they arrive.
    #[default]
    Open,
    /// Nothing is sent before `until`, and then one probe.
    Paused { until: Tick },
    /// One part may be sent as a probe.
    Probe,
    /// The probe is in flight. Refusals come at once while a write may take long, so no reply by `until` means that the
    /// probe was accepted.
    Probing { number: OpNumber, until: Tick },
}

impl Lane {
    /// Whether a new part may be sent at once.
    pub(super) fn is_free(&self) -> bool {
        self.gate == Gate::Open && self.waiting.is_empty()
    }

    /// Whether the lane can be dropped, because a new one would serve as well.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.gate, Gate::Open | Gate::Probe) && self.waiting.is_empty()
    }

    /// Queues an unsent part.
    pub(super) fn wait(&mut self, number: OpNumber) {
        self.waiting.insert(number);
    }

    /// Records that a part is no longer in flight. If it was the probe, another part may probe.
    pub(super) fn probe_lost(&mut self, part: OpNumber) {
        if matches!(self.gate, Gate::Probing { number, .. } if number == part) {
            self.gate = Gate::Probe;
        }
    }

    /// Records that the PG refused a part. All refusals of one burst cause a single pause.
    pub(super) fn refused(&mut self, now: Tick, limits: &ClientLimits) {
        match self.gate {
            Gate::Paused { .. } | Gate::Probing { .. } => {}
            Gate::Open | Gate::Probe => {
                self.gate = Gate::Paused { until: now + self.backoff.pause(limits.retry_min, limits.retry_max) };
            }
        }
    }

    /// The PG answered a part.
    pub(super) fn answered(&mut self, part: OpNumber) {
        if matches!(self.gate, Gate::Probing { number, .. } if number == part) {
            self.gate = Gate::Open;
            self.backoff.reset();
        }
    }

    /// Allows an immediate probe of a new configuration. For the `first` known configuration, all parts may be sent.
    pub(super) fn reconfigured(&mut self, first: bool) {
        self.gate = if first { Gate::Open } else { Gate::Probe };
        self.backoff.reset();
    }
}
