//! Where the requests of a session have spent their time.

use ashlar_types::{Duration, OsdId, PoolId};
use std::collections::BTreeMap;

/// A number of requests and the sum of their waiting times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    pub requests: u64,
    pub micros: u64,
}

impl Delay {
    pub(super) fn add(&mut self, waited: Duration) {
        self.requests += 1;
        self.micros = self.micros.saturating_add(waited.as_micros());
    }
}

/// The delays of one session over an interval.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delays {
    /// The pool that the volume is in at the end of the interval.
    pub pool: PoolId,
    /// Requests that a QoS limit held back.
    pub throttled: Delay,
    /// Round trips to each OSD. A request makes one for each chunk that it touches.
    pub osds: BTreeMap<OsdId, Delay>,
}
