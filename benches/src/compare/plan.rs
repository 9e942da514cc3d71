//! What a comparison measures, and in which order.

use super::results::System;
use crate::accounting::available_memory;
use crate::client::CHECKED_BYTES;
use crate::disks::Medium;
use crate::error::BenchError;
use crate::measure::{self, COPIES, Kind};
use crate::settings::Settings;
use crate::vitastor;
use clap::{Args, ValueEnum};
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub struct CompareArgs {
    /// Directory with Vitastor's vitastor-osd, libfio_vitastor.so and mon/
    #[arg(long, value_name = "DIR")]
    vitastor: Option<PathBuf>,
    /// Another `ashlar` binary to measure; may be repeated. The client library is always the one in this program
    #[arg(long, value_name = "PATH")]
    baseline: Vec<PathBuf>,
    /// Rows to measure, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "ROWS")]
    only: Vec<Row>,
    /// Jobs for every row, separated by commas [default: each row's usual jobs, and idle CPU]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "JOBS")]
    jobs: Vec<Workload>,
    /// Number of turns that each system gets
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// SVG file for a chart of the ratios
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// The client library, with TCP to and between the OSDs
    Library,
    /// A virtio driver on the gateway's vhost-user socket, with TCP to and between the OSDs
    VhostUser,
    /// The same driver on QEMU's NBD client, as in a Proxmox guest
    QemuNbd,
    /// An iSCSI initiator, with TCP throughout
    Iscsi,
    /// An NVMe/TCP host, with TCP throughout
    Nvme,
    /// Like vhost-user, with a gateway that polls
    // The gateway keeps the setting, so this is the last row of its cluster.
    Polling,
    /// fio over NBD, with Unix sockets throughout
    Nbd,
    /// The client library on a 2+1 erasure-coded pool, with Unix sockets throughout
    Ec,
}

impl Row {
    pub fn label(self) -> &'static str {
        match self {
            Row::Library => "library",
            Row::VhostUser => "vhost-user",
            Row::QemuNbd => "QEMU, NBD",
            Row::Iscsi => "iSCSI",
            Row::Nvme => "NVMe/TCP",
            Row::Polling => "polling",
            Row::Nbd => "NBD",
            Row::Ec => "EC 2+1",
        }
    }

    pub fn transport(self) -> Transport {
        match self {
            Row::Library | Row::VhostUser | Row::QemuNbd | Row::Iscsi | Row::Nvme | Row::Polling => Transport::Tcp,
            Row::Nbd | Row::Ec => Transport::Unix,
        }
    }

    /// The row of `system` that this one is compared with. Vitastor is measured only through its library.
    pub fn counterpart(self, system: System) -> Row {
        match system {
            System::Vitastor if self != Row::Ec => Row::Library,
            System::VitastorGuest if self == Row::QemuNbd => Row::VhostUser,
            _ => self,
        }
    }

    fn usually_runs(self, workload: Workload) -> bool {
        match self {
            Row::Library | Row::Nbd => true,
            Row::VhostUser | Row::QemuNbd | Row::Iscsi | Row::Nvme | Row::Polling => workload.kind().random,
            Row::Ec => matches!(workload, Workload::Write1m | Workload::WriteQd32),
        }
    }
}

/// In running order. Random writes come last, so that reads find the same layout whichever jobs are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    ReadQd1,
    ReadQd32,
    #[value(name = "read-1m")]
    #[serde(rename = "read-1m")]
    Read1m,
    #[value(name = "write-1m")]
    #[serde(rename = "write-1m")]
    Write1m,
    WriteQd1,
    WriteQd32,
}

impl Workload {
    pub fn kind(self) -> Kind {
        match self {
            Workload::ReadQd1 => measure::READ_QD1,
            Workload::ReadQd32 => measure::READ_QD32,
            Workload::Read1m => measure::READ_1M,
            Workload::Write1m => measure::WRITE_1M,
            Workload::WriteQd1 => measure::WRITE_QD1,
            Workload::WriteQd32 => measure::WRITE_QD32,
        }
    }
}

/// How Ashlar's OSDs are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Unix,
}

/// One cluster, from its start to its end.
#[derive(Debug)]
pub enum Turn<'a> {
    Ashlar { system: System, binary: &'a Path, transport: Transport },
    Vitastor { directory: &'a Path },
}

impl Turn<'_> {
    pub fn system(&self) -> System {
        match self {
            Turn::Ashlar { system, .. } => *system,
            Turn::Vitastor { .. } => System::Vitastor,
        }
    }
}

impl fmt::Display for Turn<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_unix = matches!(self, Turn::Ashlar { transport: Transport::Unix, .. });
        write!(f, "{} ({})", self.system(), if is_unix { "Unix sockets" } else { "TCP" })
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    pub vitastor: Option<PathBuf>,
    pub baselines: Vec<PathBuf>,
    /// Empty means all rows.
    pub only: Vec<Row>,
    /// Empty means each row's usual jobs.
    pub jobs: Vec<Workload>,
    pub rounds: u32,
    pub time: Duration,
    pub chart: Option<PathBuf>,
}

impl Plan {
    pub fn new(args: CompareArgs, seconds: u64) -> Result<Plan, BenchError> {
        let CompareArgs { vitastor, baseline, only, jobs, rounds, chart } = args;
        let find = |path: PathBuf| path.canonicalize().map_err(BenchError::file("find", path));
        let vitastor = vitastor.map(find).transpose()?;
        let baselines = baseline.into_iter().map(find).collect::<Result<_, _>>()?;
        Ok(Plan { vitastor, baselines, only, jobs, rounds, time: Duration::from_secs(seconds), chart })
    }

    /// Refuses a run that would fail only after minutes.
    pub(super) fn check(&self, settings: &Settings) -> Result<(), BenchError> {
        let refuse = |reason: &str| Err(BenchError::Wrong(format!("cannot compare: {reason}")));
        if self.chart.is_some() && self.vitastor.is_none() && self.baselines.is_empty() {
            return refuse("--chart shows ratios, so it needs --vitastor or --baseline");
        }
        if let Some(chart) = &self.chart
            && (chart.is_dir() || !chart.with_file_name(".").is_dir())
        {
            return refuse(&format!("--chart {} must name a file in an existing directory", chart.display()));
        }
        if settings.medium != Medium::Ram {
            return refuse("the disks are always in RAM; leave out --medium");
        }
        if settings.volume_bytes < CHECKED_BYTES || settings.volume_bytes.saturating_mul(5) / 2 > settings.osd_bytes {
            let least = CHECKED_BYTES >> 20;
            return refuse(&format!("--volume-size must be between {least}MiB and 40 % of --osd-size"));
        }
        self.vitastor.as_deref().map_or(Ok(()), vitastor::check)?;
        let needed = settings.osd_bytes.saturating_mul(COPIES as u64).saturating_add(1 << 30);
        if available_memory().is_some_and(|available| available < needed) {
            return refuse(&format!("{} MiB of free memory are needed; lower --osd-size", needed >> 20));
        }
        if !rustix::process::geteuid().is_root() {
            return refuse("the disks are loop devices, which only root can create");
        }
        Ok(())
    }

    /// Waiting for a cluster to settle would dominate a short run of selected jobs.
    pub(super) fn measures_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        Row::value_variants().iter().copied().filter(|row| self.only.is_empty() || self.only.contains(row))
    }

    /// The jobs that `system` runs in `row`: those of all selected rows that are compared with it.
    pub(super) fn workloads(&self, system: System, row: Row) -> Vec<Workload> {
        let runs = |row: Row, job| if self.jobs.is_empty() { row.usually_runs(job) } else { self.jobs.contains(&job) };
        let is_needed = |job: &Workload| self.rows().any(|ours| ours.counterpart(system) == row && runs(ours, *job));
        Workload::value_variants().iter().copied().filter(is_needed).collect()
    }

    /// One round. Vitastor runs in the middle, close in time to both kinds of Ashlar's clusters.
    pub(super) fn turns<'a>(&'a self, ashlar: &'a Path) -> Vec<Turn<'a>> {
        let ours = |transport: Transport| {
            let is_needed = self.rows().any(|row| row.transport() == transport);
            let baselines = self.baselines.iter().enumerate().map(|(index, path)| (System::Baseline(index), &**path));
            let builds = baselines.chain([(System::Ashlar, ashlar)]).filter(move |_| is_needed);
            builds.map(move |(system, binary)| Turn::Ashlar { system, binary, transport })
        };
        let vitastor = self.vitastor.as_deref().map(|directory| Turn::Vitastor { directory });
        ours(Transport::Tcp).chain(vitastor).chain(ours(Transport::Unix).rev()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vitastor_runs_the_jobs_that_the_selected_rows_are_compared_with() {
        let plan = Plan { only: vec![Row::Iscsi], ..Plan::default() };
        let small = [Workload::ReadQd1, Workload::ReadQd32, Workload::WriteQd1, Workload::WriteQd32];
        assert_eq!(plan.workloads(System::Ashlar, Row::Iscsi), small);
        assert_eq!(plan.workloads(System::Vitastor, Row::Library), small);
        assert_eq!(plan.workloads(System::Vitastor, Row::Ec), []);
    }

    #[test]
    fn selected_jobs_run_once_with_reads_first() {
        let plan = Plan { jobs: vec![Workload::WriteQd1, Workload::Read1m, Workload::WriteQd1], ..Plan::default() };
        assert_eq!(plan.workloads(System::Ashlar, Row::Ec), [Workload::Read1m, Workload::WriteQd1]);
    }

    #[test]
    fn only_the_clusters_of_selected_rows_get_a_turn() {
        let turns = |plan: Plan| plan.turns(Path::new("new")).iter().map(Turn::to_string).collect::<Vec<_>>();
        let all = Plan { vitastor: Some("peer".into()), ..Plan::default() };
        assert_eq!(turns(all), ["Ashlar (TCP)", "Vitastor (TCP)", "Ashlar (Unix sockets)"]);
        let one = Plan { baselines: vec!["old".into()], only: vec![Row::Iscsi], ..Plan::default() };
        assert_eq!(turns(one), ["baseline 1 (TCP)", "Ashlar (TCP)"]);
    }
}
