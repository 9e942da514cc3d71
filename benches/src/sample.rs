//! The figures of one timed job, and their medians over several rounds.

use crate::accounting::Usage;
use crate::client::Run;
use crate::measure::Kind;
use crate::noise::{median, range};
use serde::Serialize;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Sample {
    pub requests: u64,
    pub iops: f64,
    pub p99_us: f64,
    /// Busy time of the whole machine per request, including kernel threads and unrelated work.
    pub machine_cpu_us: f64,
    /// CPU time of the daemons and the client per request.
    pub process_cpu_us: f64,
    /// The shares of the gateway and of the client in that.
    pub gateway_cpu_us: f64,
    pub client_cpu_us: f64,
    /// Context switches of the whole machine per request.
    pub switches: f64,
    pub others_cores: f64,
    pub steal_cores: f64,
}

impl Sample {
    /// `startup`: the CPU seconds in `usage` that a load generator spent before and after its job.
    pub fn new(run: &Run, usage: &Usage, startup: f64) -> Sample {
        let per_request = |seconds: f64| (seconds - startup).max(0.0) * 1e6 / run.requests as f64;
        let others_outside_job = usage.others_cores * (usage.seconds - run.seconds);
        Sample {
            requests: run.requests,
            iops: run.requests as f64 / run.seconds,
            p99_us: run.p99_us,
            machine_cpu_us: per_request(usage.machine - others_outside_job),
            process_cpu_us: per_request(usage.processes()),
            gateway_cpu_us: usage.gateway * 1e6 / run.requests as f64,
            client_cpu_us: per_request(usage.client),
            switches: usage.switches as f64 / run.requests as f64,
            others_cores: usage.others_cores,
            steal_cores: usage.steal_cores,
        }
    }
}

/// Medians, with the samples that they come from.
#[derive(Debug, Serialize)]
pub struct Summary {
    pub iops: f64,
    pub p99_us: f64,
    pub machine_cpu_us: f64,
    pub process_cpu_us: f64,
    pub gateway_cpu_us: f64,
    pub client_cpu_us: f64,
    pub switches: f64,
    pub rounds: Vec<Sample>,
}

impl Summary {
    pub const HEADER: [&str; 10] = [
        "rate",
        "range",
        "p99, µs",
        "machine CPU, µs",
        "process CPU, µs",
        "gateway",
        "client",
        "switches",
        "others",
        "steal",
    ];

    pub fn of(rounds: Vec<Sample>) -> Summary {
        let middle = |figure: fn(&Sample) -> f64| median(&rounds.iter().map(figure).collect::<Vec<_>>());
        Summary {
            iops: middle(|sample| sample.iops),
            p99_us: middle(|sample| sample.p99_us),
            machine_cpu_us: middle(|sample| sample.machine_cpu_us),
            process_cpu_us: middle(|sample| sample.process_cpu_us),
            gateway_cpu_us: middle(|sample| sample.gateway_cpu_us),
            client_cpu_us: middle(|sample| sample.client_cpu_us),
            switches: middle(|sample| sample.switches),
            rounds,
        }
    }

    /// The cells under [`Summary::HEADER`]. Disturbances are those of the worst round, which a median would hide.
    pub fn cells(&self, kind: &Kind) -> Vec<String> {
        let (scale, unit) = if kind.random { (1.0, "IOPS") } else { (f64::from(kind.request_bytes) / 1e6, "MB/s") };
        let span = |figure: fn(&Sample) -> f64| range(self.rounds.iter().map(figure));
        let (low, high) = span(|sample| sample.iops);
        vec![
            format!("{} {unit}", grouped(self.iops * scale)),
            format!("{}–{}", grouped(low * scale), grouped(high * scale)),
            grouped(self.p99_us),
            format!("{:.1}", self.machine_cpu_us),
            format!("{:.1}", self.process_cpu_us),
            format!("{:.1}", self.gateway_cpu_us),
            format!("{:.1}", self.client_cpu_us),
            format!("{:.1}", self.switches),
            format!("{:.2}", span(|sample| sample.others_cores).1),
            format!("{:.2}", span(|sample| sample.steal_cores).1),
        ]
    }
}

/// Rounds to a whole number with thousands separators.
fn grouped(value: f64) -> String {
    let mut digits = format!("{value:.0}");
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::{READ_1M, READ_QD1};

    #[test]
    fn the_startup_of_a_load_generator_is_not_charged_to_requests() {
        let run = Run { requests: 1000, seconds: 2.0, p99_us: 7.0, child_cpu_seconds: 0.5 };
        let usage =
            Usage { seconds: 3.0, machine: 2.5, others_cores: 0.25, osds: 1.0, client: 0.75, ..Usage::default() };
        let sample = Sample::new(&run, &usage, 0.25);
        assert_eq!((sample.iops, sample.machine_cpu_us, sample.process_cpu_us), (500.0, 2000.0, 1500.0));
        assert_eq!(sample.client_cpu_us, 500.0);
    }

    #[test]
    fn a_summary_has_the_median_rate_and_the_worst_steal() {
        let sample = |(iops, steal_cores)| Sample { iops, steal_cores, ..Sample::default() };
        let summary = Summary::of([(1000.0, 0.0), (10.0, 0.8), (1200.0, 0.0)].map(sample).to_vec());
        assert_eq!(
            summary.cells(&READ_QD1),
            ["1,000 IOPS", "10–1,200", "0", "0.0", "0.0", "0.0", "0.0", "0.0", "0.00", "0.80"]
        );
        assert_eq!(summary.cells(&READ_1M)[0], "1,049 MB/s");
    }

    #[test]
    fn thousands_are_separated() {
        let expected = ["0", "999", "1,000", "123,456", "1,234,567"];
        assert_eq!([0.0, 999.4, 999.6, 123_456.0, 1_234_567.0].map(grouped), expected);
    }
}
