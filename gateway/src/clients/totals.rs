//! Counts of completed requests, which add up over clients and over time.

use ashlar_metrics::Latencies;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub read: Transfers,
    pub write: Transfers,
    /// Requests that transfer no data, such as flushes and discards.
    pub others: u64,
    pub errors: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transfers {
    pub bytes: u64,
    pub latencies: Latencies,
}

impl Totals {
    pub fn requests(&self) -> u64 {
        self.read.latencies.count() + self.write.latencies.count() + self.others
    }

    pub fn merge(&mut self, more: &Totals) {
        for (own, more) in [(&mut self.read, &more.read), (&mut self.write, &more.write)] {
            own.bytes += more.bytes;
            own.latencies.merge(&more.latencies);
        }
        self.others += more.others;
        self.errors += more.errors;
    }
}

impl Transfers {
    pub fn add(&mut self, bytes: u64, micros: u64) {
        self.bytes += bytes;
        self.latencies.add(micros);
    }
}
