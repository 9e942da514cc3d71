//! The I/O counters of one volume or of the whole gateway, and their metric families.

use crate::clients::{Totals, Transfers};
use ashlar_client::core::Delay;
use ashlar_metrics::{Labels, Page, seconds};
use ashlar_types::monitoring::{IoLoad, OpLoad};

#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    pub completed: Totals,
    pub throttled: Delay,
    pub in_flight: usize,
}

impl Counters {
    pub fn merge(&mut self, more: &Counters) {
        self.completed.merge(&more.completed);
        self.throttled.requests += more.throttled.requests;
        self.throttled.micros = self.throttled.micros.saturating_add(more.throttled.micros);
        self.in_flight += more.in_flight;
    }

    /// Requests in flight count too, so a volume that is stuck is not taken for idle.
    pub fn activity(&self) -> u64 {
        self.completed.requests() + self.in_flight as u64
    }

    pub fn load(&self) -> IoLoad {
        let of = |Transfers { bytes, latencies }: &Transfers| OpLoad {
            ops: latencies.count(),
            bytes: *bytes,
            micros: latencies.micros(),
        };
        IoLoad {
            read: of(&self.completed.read),
            write: of(&self.completed.write),
            throttled_micros: self.throttled.micros,
        }
    }

    /// Adds the counters to the families whose names begin with `scope`.
    pub fn collect(&self, page: &mut Page, scope: &str, labels: &Labels<'_>) {
        let name = |rest: &str| format!("{scope}_{rest}");
        let with_op = |op| [labels, &[("op", op)]].concat();
        let Totals { read, write, others, errors } = &self.completed;
        let requests = page.counter(&name("requests"), "Completed requests.");
        for (op, count) in [("read", read.latencies.count()), ("write", write.latencies.count()), ("other", *others)] {
            requests.add(&with_op(op), count as f64);
        }
        for (op, Transfers { bytes, latencies }) in [("read", read), ("write", write)] {
            page.counter(&name("bytes"), "Bytes transferred.").add(&with_op(op), *bytes as f64);
            page.histogram(&name("request_duration_seconds"), "Latency at the gateway, including throttling.")
                .add(&with_op(op), latencies);
        }
        for (rest, help, value) in [
            ("errors", "Requests that failed.", *errors as f64),
            ("throttled_requests", "Requests that a QoS limit delayed.", self.throttled.requests as f64),
            ("throttled_seconds", "Time that requests waited for QoS limits.", seconds(self.throttled.micros)),
        ] {
            page.counter(&name(rest), help).add(labels, value);
        }
        page.gauge(&name("requests_in_flight"), "Requests that have not completed.").add(labels, self.in_flight as f64);
    }
}
