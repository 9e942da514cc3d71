//! Decides which part limits a test. It does no I/O.

use super::load::{Kind, Measured, Test};
use super::threads::CpuUse;
use ashlar_types::perf::{PerfReport, Stage};
use ashlar_types::{Histogram, OsdId};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;

/// An OSD does not count its system calls, which take about as long as the rest.
const OSD_SATURATED: f64 = 0.5;
/// A test that is much faster than the probes shows that something else has limited those.
const NETWORK_SATURATED: Range<f64> = 0.8..1.2;
/// A disk is named if it takes this many times as long as the median one.
const OUTLIER: f64 = 2.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    HostCpu,
    ClientCpu,
    OsdCpu,
    ClientNetwork,
    OsdNetwork,
    Disks,
}

#[derive(Debug, Serialize)]
pub struct Limit {
    pub part: Part,
    pub evidence: String,
}

pub struct Evidence<'a> {
    pub test: Test,
    pub measured: &'a Measured,
    /// The like measurement of the network alone.
    pub alone: &'a Measured,
    /// What each OSD has recorded during the test.
    pub osds: &'a BTreeMap<OsdId, PerfReport>,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Part::HostCpu => "this host's CPUs",
            Part::ClientCpu => "the client's CPU",
            Part::OsdCpu => "the OSDs' CPUs",
            Part::ClientNetwork => "the network to the OSDs",
            Part::OsdNetwork => "the network between the OSDs",
            Part::Disks => "the disks",
        }
    }
}

impl Evidence<'_> {
    pub fn limit(&self) -> Limit {
        self.saturated().unwrap_or_else(|| self.largest_share())
    }

    /// A part that is used up limits the rate, wherever the requests queue for it. A lack of CPU also slows the probes,
    /// so it is checked before the network.
    fn saturated(&self) -> Option<Limit> {
        let found = |part, evidence| Some(Limit { part, evidence });
        let cpu @ CpuUse { busiest_thread, host, waiting } = self.measured.cpu;
        let micros = self.measured.elapsed.as_micros() as f64;
        let busy = self.osds.iter().filter_map(|(osd, stages)| Some((stages.get(&Stage::TurnBusy)?.sum(), osd))).max();
        let busy = busy.map(|(sum, osd)| (sum as f64 / micros, osd)).filter(|(share, _)| *share >= OSD_SATURATED);
        let of_network = self.measured.bytes_per_second() / self.alone.bytes_per_second();
        match busy {
            _ if cpu.is_host_saturated() => {
                let waited = waiting.map(|share| format!(", and a thread waited {} of the time", percent(share)));
                found(Part::HostCpu, format!("they were {} busy{}", percent(host), waited.unwrap_or_default()))
            }
            // A single request saturates nothing, and threads poll for it.
            _ if self.test.kind == Kind::Latency => None,
            _ if busiest_thread >= CpuUse::SATURATED => {
                found(Part::ClientCpu, format!("a thread was {} busy; raise --jobs", percent(busiest_thread)))
            }
            Some((share, osd)) => {
                found(Part::OsdCpu, format!("{osd} was {} busy, without its system calls", percent(share)))
            }
            None if NETWORK_SATURATED.contains(&of_network) && !self.alone.cpu.is_saturated() => {
                found(Part::ClientNetwork, format!("the test reached {} of its rate", percent(of_network)))
            }
            None => None,
        }
    }

    /// Divides the mean latency among the parts.
    fn largest_share(&self) -> Limit {
        let (latency, mean) = (self.measured.latencies.mean(), |stage| self.mean(stage));
        let (inside, disks, between) = if self.test.writes {
            // Members work while the primary's disk does, so only the rest of their time is waited for.
            let (own, rest) = (mean(Stage::WriteStore), mean(Stage::WriteMembers));
            let between = (mean(Stage::PeerPrepare) - mean(Stage::Member)).clamp(0.0, rest);
            (mean(Stage::Write), own + rest - between, between)
        } else {
            (mean(Stage::Read), mean(Stage::ReadStore), mean(Stage::ReadLease))
        };
        let outside = (latency - inside).max(0.0);
        // With many requests in flight, those outside the OSDs wait in sockets.
        let network = if self.test.kind == Kind::Latency { self.alone.latencies.mean().min(outside) } else { outside };
        let shares = [
            (Part::ClientCpu, outside - network),
            (Part::OsdCpu, inside - disks - between),
            (Part::ClientNetwork, network),
            (Part::OsdNetwork, between),
            (Part::Disks, disks),
        ];
        let (part, micros) = shares.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).expect("there are five");
        let mut evidence = format!("{} of the latency", percent((micros / latency).min(1.0)));
        if let Some((osd, times)) = self.slow_disk().filter(|_| part == Part::Disks) {
            evidence += &format!("; {osd} takes {times:.1} times as long as the median OSD");
        }
        Limit { part, evidence }
    }

    fn mean(&self, stage: Stage) -> f64 {
        let mut sum = Histogram::default();
        self.osds.values().filter_map(|stages| stages.get(&stage)).for_each(|histogram| sum.merge(histogram));
        if sum.count() == 0 { 0.0 } else { sum.mean() }
    }

    fn slow_disk(&self) -> Option<(OsdId, f64)> {
        let stage = if self.test.writes { Stage::DiskWrite } else { Stage::DiskRead };
        let mean = |stages: &PerfReport| stages.get(&stage).filter(|it| it.count() > 0).map(Histogram::mean);
        let mut means: Vec<_> = self.osds.iter().filter_map(|(osd, stages)| Some((*osd, mean(stages)?))).collect();
        means.sort_by(|a, b| a.1.total_cmp(&b.1));
        let (osd, slowest) = *means.last()?;
        Some((osd, slowest / means[(means.len() - 1) / 2].1.max(1.0))).filter(|(_, times)| *times >= OUTLIER)
    }
}

fn percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Stage::*;
    use std::time::Duration;

    fn histogram(micros: u64) -> Histogram {
        let mut histogram = Histogram::default();
        histogram.add(micros);
        histogram
    }

    /// A test of one second moves 100 bytes with a latency of 1,000 µs. The third OSD's disk is slow.
    fn limit(test: (Kind, bool), alone: (u64, u64), cpu: (f64, f64), stages: &[(Stage, u64)]) -> Limit {
        // A thread waits for a CPU about as long as it runs.
        let cpu = CpuUse { busiest_thread: cpu.0, host: cpu.1, waiting: Some(cpu.0) };
        let elapsed = Duration::from_secs(1);
        let measured = |micros, bytes, cpu| Measured { latencies: histogram(micros), bytes, elapsed, cpu };
        let report =
            |disk| stages.iter().chain(&[(DiskWrite, disk)]).map(|(at, micros)| (*at, histogram(*micros))).collect();
        let osds = (1..).map(OsdId).zip([100, 110, 550].map(report)).collect();
        let (test, alone) = (Test { kind: test.0, writes: test.1 }, measured(alone.0, alone.1, CpuUse::default()));
        Evidence { test, measured: &measured(1000, 100, cpu), alone: &alone, osds: &osds }.limit()
    }

    #[test]
    fn a_saturated_part_is_named_wherever_requests_wait() {
        let (test, waits_for_disks) = ((Kind::Iops, false), [(Read, 900), (ReadStore, 850)]);
        assert_eq!(limit(test, (50, 1000), (0.5, 0.5), &waits_for_disks).part, Part::Disks);
        assert_eq!(limit(test, (50, 110), (0.5, 0.5), &waits_for_disks).part, Part::ClientNetwork);
        assert_eq!(limit(test, (50, 60), (0.5, 0.5), &waits_for_disks).part, Part::Disks);
        assert_eq!(limit(test, (50, 110), (0.95, 0.5), &waits_for_disks).part, Part::ClientCpu);
        assert_eq!(limit(test, (50, 110), (0.95, 0.95), &waits_for_disks).part, Part::HostCpu);
        assert_eq!(limit(test, (50, 110), (0.05, 1.0), &waits_for_disks).part, Part::ClientNetwork);
        assert_eq!(limit(test, (50, 110), (0.5, 0.5), &[(TurnBusy, 600_000)]).part, Part::OsdCpu);
    }

    #[test]
    fn a_latency_is_limited_by_its_largest_share() {
        let write = |alone, stages: &[(Stage, u64)]| limit((Kind::Latency, true), (alone, 1), (1.0, 0.5), stages);
        let disks =
            write(50, &[(Write, 900), (WriteStore, 200), (WriteMembers, 650), (PeerPrepare, 850), (Member, 800)]);
        assert_eq!(disks.evidence, "80% of the latency; osd.3 takes 5.0 times as long as the median OSD");
        let far = write(50, &[(Write, 900), (WriteStore, 200), (WriteMembers, 650), (PeerPrepare, 850), (Member, 200)]);
        assert_eq!((disks.part, far.part), (Part::Disks, Part::OsdNetwork));
        assert_eq!(write(700, &[(Write, 250), (WriteStore, 200)]).part, Part::ClientNetwork);
        assert_eq!(write(50, &[(Write, 250), (WriteStore, 200)]).part, Part::ClientCpu);
        assert_eq!(write(50, &[(Write, 900), (WriteStore, 200)]).part, Part::OsdCpu);
    }
}
