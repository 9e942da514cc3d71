//! The output of a benchmark. The field names are those of its JSON.

use super::limit::Limit;
use super::load::{Kind, Measured, Test};
use crate::commands::monitoring::perf::micros;
use crate::output::{Output, Table};
use ashlar_types::{Name, format_bytes};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
pub struct Report {
    pub pool: Name,
    pub jobs: usize,
    pub size: u64,
    pub seconds: u64,
    pub tests: Vec<Row>,
    #[serde(rename = "round_trip_microseconds")]
    pub hosts: BTreeMap<String, f64>,
}

#[derive(Serialize)]
pub struct Row {
    kind: Kind,
    operation: &'static str,
    request_bytes: u32,
    depth: usize,
    cluster: Figures,
    network: Figures,
    limit: Limit,
}

#[derive(Serialize)]
struct Figures {
    requests: u64,
    requests_per_second: f64,
    bytes_per_second: f64,
    mean_microseconds: f64,
    p99_microseconds: u64,
    /// A thread or the whole host was saturated.
    cpu_bound: bool,
}

impl Figures {
    fn of(measured: &Measured) -> Figures {
        let Measured { latencies, elapsed, .. } = measured;
        Figures {
            requests: latencies.count(),
            requests_per_second: latencies.count() as f64 / elapsed.as_secs_f64(),
            bytes_per_second: measured.bytes_per_second(),
            mean_microseconds: latencies.mean(),
            p99_microseconds: latencies.quantile(990),
            cpu_bound: measured.cpu.is_saturated(),
        }
    }

    fn show(&self, kind: Kind) -> String {
        match kind {
            Kind::Latency => {
                format!("{}, p99 {}", micros(self.mean_microseconds), micros(self.p99_microseconds as f64))
            }
            Kind::Iops => format!("{:.0}/s", self.requests_per_second),
            Kind::Bandwidth => format!("{}/s", format_bytes(self.bytes_per_second as u64)),
        }
    }
}

impl Row {
    pub fn new(test: Test, measured: &Measured, alone: &Measured, limit: Limit) -> Row {
        let (operation, cluster, network) =
            (if test.writes { "write" } else { "read" }, Figures::of(measured), Figures::of(alone));
        Row { kind: test.kind, operation, request_bytes: test.bytes(), depth: test.depth(), cluster, network, limit }
    }
}

impl Report {
    pub fn output(self) -> Output {
        let mut table = Table::new(&["TEST", "CLUSTER", "NETWORK ALONE", "LIMITED BY"]);
        for Row { kind, operation, cluster, network, limit, .. } in &self.tests {
            let what = match kind {
                Kind::Latency => "latency",
                Kind::Iops => "IOPS",
                Kind::Bandwidth => "bandwidth",
            };
            let limit = format!("{}: {}", limit.part.name(), limit.evidence);
            let alone = format!("{}{}", if network.cpu_bound { "over " } else { "" }, network.show(*kind));
            table.row([format!("{operation} {what}"), cluster.show(*kind), alone, limit]);
        }
        let mut text = table.render();
        let by_time = |a: &(&String, &f64), b: &(&String, &f64)| a.1.total_cmp(b.1);
        let ends = self.hosts.iter().min_by(by_time).zip(self.hosts.iter().max_by(by_time));
        if let Some(((near, least), (far, most))) = ends.filter(|_| self.hosts.len() > 1) {
            text += &format!(
                "\nround trips: from {} to host {near}, up to {} to host {far}",
                micros(*least),
                micros(*most)
            );
        }
        Output::new(text, self)
    }
}
