//! The samples of a comparison, their medians and ratios, and the tables that show them.

use super::plan::{Row, Workload};
use crate::noise::range;
use crate::report::markdown;
use crate::sample::{Sample, Summary};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    Ashlar,
    Vitastor,
    /// An estimate: see [`Results::estimate_guest`].
    VitastorGuest,
    /// With its index among the `--baseline` options.
    Baseline(usize),
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            System::Ashlar => f.write_str("Ashlar"),
            System::Vitastor => f.write_str("Vitastor"),
            System::VitastorGuest => f.write_str("Vitastor's guest (estimate)"),
            System::Baseline(index) => write!(f, "baseline {}", index + 1),
        }
    }
}

impl Serialize for System {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Debug, Default, Serialize)]
pub struct Footprint {
    /// The highest resident memory of any OSD in any round.
    pub osd_peak_bytes: u64,
    /// Of all daemons together.
    pub idle_cores: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Results {
    /// One sample per round.
    samples: BTreeMap<(Row, Workload, System), Vec<Sample>>,
    footprints: BTreeMap<String, Footprint>,
}

#[derive(Debug, Serialize)]
struct Line {
    row: Row,
    job: Workload,
    system: System,
    #[serde(flatten)]
    summary: Summary,
}

/// Ashlar's medians divided by those of another system.
#[derive(Debug, Serialize)]
pub struct Ratio {
    pub row: Row,
    pub job: Workload,
    pub against: System,
    pub rate: f64,
    /// The lowest and highest ratio of two rates from the same round.
    pub rate_range: (f64, f64),
    pub p99: f64,
    pub machine_cpu: f64,
}

#[derive(Debug, Serialize)]
pub struct Report {
    lines: Vec<Line>,
    /// Grouped by the other system, with Vitastor first.
    pub ratios: Vec<Ratio>,
    footprints: BTreeMap<String, Footprint>,
}

impl Results {
    pub fn add(&mut self, system: System, row: Row, workload: Workload, sample: Sample) {
        self.samples.entry((row, workload, system)).or_default().push(sample);
    }

    /// Adds the cost of a virtio driver on QEMU with a null device to Vitastor's last sample. QEMU counts as the hop's
    /// gateway. The driver's CPU time is left out, because that sample includes fio's. The sum of the p99s is too high.
    pub fn estimate_guest(&mut self, workload: Workload, hop: &Sample) {
        let library = self.samples.get(&(Row::Library, workload, System::Vitastor)).and_then(|all| all.last());
        let library = library.expect("its library has run the jobs of all rows").clone();
        let cpu_us = hop.gateway_cpu_us;
        let iops = match workload.kind().depth {
            1 => 1.0 / (1.0 / library.iops + 1.0 / hop.iops),
            // All CPUs are busy then.
            _ => library.iops * library.machine_cpu_us / (library.machine_cpu_us + cpu_us),
        };
        let guest = Sample {
            iops,
            p99_us: library.p99_us + hop.p99_us,
            machine_cpu_us: library.machine_cpu_us + cpu_us,
            process_cpu_us: library.process_cpu_us + cpu_us,
            client_cpu_us: library.client_cpu_us + cpu_us,
            switches: library.switches + hop.switches,
            ..library
        };
        self.add(System::VitastorGuest, Row::VhostUser, workload, guest);
    }

    pub fn footprint(&mut self, cluster: &str) -> &mut Footprint {
        self.footprints.entry(cluster.to_owned()).or_default()
    }

    pub fn report(self) -> Report {
        let line = |((row, job, system), samples)| Line { row, job, system, summary: Summary::of(samples) };
        let mut lines: Vec<Line> = self.samples.into_iter().map(line).collect();
        lines.sort_by_key(|line| (line.row, line.job.kind().request_bytes, line.job.kind().depth));
        let (ours, others): (Vec<&Line>, Vec<&Line>) = lines.iter().partition(|line| line.system == System::Ashlar);
        let mut ratios: Vec<Ratio> =
            ours.iter().flat_map(|ours| others.iter().filter_map(|other| ours.against(other))).collect();
        ratios.sort_by_key(|ratio| ratio.against);
        Report { lines, ratios, footprints: self.footprints }
    }
}

impl Line {
    /// `None` unless `other` is this line's counterpart.
    fn against(&self, other: &Line) -> Option<Ratio> {
        let (ours, theirs) = (&self.summary, &other.summary);
        (self.job == other.job && self.row.counterpart(other.system) == other.row).then(|| Ratio {
            row: self.row,
            job: self.job,
            against: other.system,
            rate: ours.iops / theirs.iops,
            rate_range: range(ours.rounds.iter().zip(&theirs.rounds).map(|(ours, theirs)| ours.iops / theirs.iops)),
            p99: ours.p99_us / theirs.p99_us,
            machine_cpu: ours.machine_cpu_us / theirs.machine_cpu_us,
        })
    }

    fn cells(&self) -> Vec<String> {
        let kind = self.job.kind();
        let names = vec![self.row.label().to_owned(), kind.name.to_owned(), self.system.to_string()];
        [names, self.summary.cells(&kind)].concat()
    }
}

impl Ratio {
    fn cells(&self) -> Vec<String> {
        let Ratio { row, job, rate, rate_range: (low, high), p99, machine_cpu, .. } = self;
        vec![
            row.label().to_owned(),
            job.kind().name.to_owned(),
            format!("{rate:.2}"),
            format!("{low:.2}–{high:.2}"),
            format!("{p99:.2}"),
            format!("{machine_cpu:.2}"),
        ]
    }
}

impl Report {
    pub fn markdown(&self) -> String {
        let header = [&["path", "job", "system"], &Summary::HEADER[..]].concat();
        let mut tables = vec![markdown(&header, self.lines.iter().map(Line::cells))];
        for ratios in self.ratios.chunk_by(|a, b| a.against == b.against) {
            let title = format!("Ashlar ÷ {}", ratios[0].against);
            let header = [&title, "job", "rate", "range", "p99", "machine CPU"];
            tables.push(markdown(&header, ratios.iter().map(Ratio::cells)));
        }
        let footprints = self.footprints.iter().map(|(cluster, footprint)| {
            let idle = footprint.idle_cores.map_or("–".to_owned(), |cores| format!("{cores:.4}"));
            vec![cluster.clone(), (footprint.osd_peak_bytes >> 20).to_string(), idle]
        });
        tables.push(markdown(&["cluster", "peak OSD memory, MiB", "idle CPU, cores"], footprints));
        tables.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(lines: &[(System, Row, Workload, [f64; 3])]) -> Report {
        let mut results = Results::default();
        for &(system, row, workload, rates) in lines {
            for iops in rates {
                let sample = Sample { iops, p99_us: 1e6 / iops, machine_cpu_us: 30.0, ..Sample::default() };
                results.add(system, row, workload, sample);
            }
        }
        results.report()
    }

    #[test]
    fn a_ratio_divides_medians_and_its_range_pairs_rounds() {
        let text = report(&[
            (System::Ashlar, Row::Library, Workload::ReadQd1, [100.0, 900.0, 200.0]),
            (System::Vitastor, Row::Library, Workload::ReadQd1, [100.0, 300.0, 50.0]),
        ])
        .markdown();
        assert!(text.contains("| Ashlar ÷ Vitastor | job |"), "{text}");
        assert!(text.contains("| library | 4k read QD1 | 2.00 | 1.00–4.00 | 0.50 | 1.00 |"), "{text}");
    }

    #[test]
    fn vitastors_guest_pays_for_its_library_and_for_qemu() {
        let mut results = Results::default();
        let sample =
            |iops, cpu_us| Sample { iops, machine_cpu_us: cpu_us, process_cpu_us: cpu_us, ..Sample::default() };
        for job in [Workload::ReadQd1, Workload::ReadQd32] {
            results.add(System::Ashlar, Row::QemuNbd, job, sample(8000.0, 25.0));
            results.add(System::Vitastor, Row::Library, job, sample(10_000.0, 40.0));
            results.estimate_guest(job, &Sample { gateway_cpu_us: 10.0, ..sample(40_000.0, 15.0) });
        }
        let text = results.report().markdown();
        let estimate = text.split("Ashlar ÷ Vitastor's guest (estimate)").nth(1).expect("it has a table");
        assert_eq!(estimate.matches("| 1.00 | 1.00–1.00 | NaN | 0.50 |").count(), 2, "{text}");
    }

    #[test]
    fn a_front_end_is_compared_with_vitastors_library_and_a_baselines_front_end() {
        let report = report(&[
            (System::Ashlar, Row::Nbd, Workload::WriteQd32, [60.0; 3]),
            (System::Ashlar, Row::Ec, Workload::WriteQd32, [60.0; 3]),
            (System::Baseline(0), Row::Library, Workload::WriteQd32, [1.0; 3]),
            (System::Baseline(0), Row::Nbd, Workload::WriteQd32, [15.0; 3]),
            (System::Vitastor, Row::Library, Workload::ReadQd1, [1.0; 3]),
            (System::Vitastor, Row::Library, Workload::WriteQd32, [30.0; 3]),
            (System::Vitastor, Row::Ec, Workload::WriteQd32, [20.0; 3]),
        ]);
        let ratios: Vec<_> = report.ratios.iter().map(|ratio| (ratio.against, ratio.row, ratio.rate)).collect();
        let expected =
            [(System::Vitastor, Row::Nbd, 2.0), (System::Vitastor, Row::Ec, 3.0), (System::Baseline(0), Row::Nbd, 4.0)];
        assert_eq!(ratios, expected);
    }
}
