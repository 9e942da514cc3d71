//! One interface to the load generators, so that all paths and systems are timed and accounted alike.

use crate::accounting::{Snapshot, children_cpu_seconds};
use crate::error::BenchError;
use crate::fio::{self, FioOutcome};
use crate::library::Library;
use crate::load::{Job, Until};
use crate::measure::{Kind, WRITE_1M, WRITE_QD32};
use crate::report::Latency;
use crate::sample::Sample;
use crate::sandbox::Sandbox;
use ashlar_test_kit::process::Daemon;
use ashlar_types::BLOCK_BYTES;
use std::time::Duration;

/// The part of a volume that [`Client::check_data`] overwrites.
pub const CHECKED_BYTES: u64 = 8 << 20;

#[derive(Debug)]
pub struct Run {
    pub requests: u64,
    pub seconds: f64,
    /// From before submission to completion.
    pub p99_us: f64,
    /// What a child process used for the job itself; zero for a generator in this process.
    pub child_cpu_seconds: f64,
}

pub trait Client {
    /// Runs a job without generating or comparing data.
    fn timed(&mut self, kind: &Kind, time: Duration) -> Result<Run, BenchError>;

    /// Writes new data to the first [`CHECKED_BYTES`] at the size and depth of `kind`, reads it back and compares it.
    fn round_trip(&mut self, kind: &Kind) -> Result<(), BenchError>;

    fn check_data(&mut self) -> Result<(), BenchError> {
        [WRITE_1M, WRITE_QD32].iter().try_for_each(|kind| self.round_trip(kind))
    }

    fn sample(&mut self, kind: &Kind, time: Duration, daemons: &[Daemon]) -> Result<Sample, BenchError> {
        let (children_before, before) = (children_cpu_seconds(), Snapshot::of_daemons(daemons));
        let run = self.timed(kind, time)?;
        let children = children_cpu_seconds() - children_before;
        let usage = before.until(&Snapshot::of_daemons(daemons), children);
        if run.requests == 0 {
            return Err(BenchError::Wrong(format!("the job {} completed no request", kind.name)));
        }
        Ok(Sample::new(&run, &usage, children - run.child_cpu_seconds))
    }
}

impl Client for Library {
    fn timed(&mut self, kind: &Kind, time: Duration) -> Result<Run, BenchError> {
        let outcome = self.run(kind.job(self.blocks(), time, false))?;
        let (seconds, p99_us) = (outcome.elapsed.as_secs_f64(), Latency::from(&outcome).p99);
        Ok(Run { requests: outcome.requests(), seconds, p99_us, child_cpu_seconds: 0.0 })
    }

    fn round_trip(&mut self, kind: &Kind) -> Result<(), BenchError> {
        for write_percent in [100, 0] {
            let until = Until::Requests(CHECKED_BYTES / u64::from(kind.request_bytes));
            let job = kind.job(CHECKED_BYTES / u64::from(BLOCK_BYTES), Duration::ZERO, true);
            self.run(Job { write_percent, random: false, until, ..job })?;
        }
        Ok(())
    }
}

/// fio on one volume.
#[derive(Debug)]
pub struct Fio {
    sandbox: Sandbox,
    /// The options that select the engine and the volume.
    engine: Vec<String>,
    bytes: u64,
}

impl Fio {
    pub fn new(sandbox: &Sandbox, engine: &[String], bytes: u64) -> Fio {
        Fio { sandbox: sandbox.clone(), engine: engine.to_vec(), bytes }
    }

    /// Writes the whole volume.
    pub fn fill(&self) -> Result<(), BenchError> {
        self.run_line(&format!("--rw=write --bs=1M --iodepth=8 --size={}", self.bytes))
    }

    fn run_line(&self, options: &str) -> Result<(), BenchError> {
        self.run(options.split(' ').map(str::to_owned).collect()).map(drop)
    }

    pub fn run(&self, job: Vec<String>) -> Result<FioOutcome, BenchError> {
        // Some engines send while they queue, so only the total latency is comparable.
        let common = ["--thread", "--direct=1", "--disk_util=0", "--scramble_buffers=0", "--lat_percentiles=1"];
        fio::run(&self.sandbox, &[&self.engine[..], &common.map(str::to_owned), &job].concat())
    }
}

impl Client for Fio {
    fn timed(&mut self, kind: &Kind, time: Duration) -> Result<Run, BenchError> {
        let FioOutcome { requests, seconds, p99, cpu_seconds, .. } = self.run(kind.fio_args(self.bytes, time))?;
        Ok(Run { requests, seconds, p99_us: p99, child_cpu_seconds: cpu_seconds })
    }

    fn round_trip(&mut self, Kind { request_bytes, depth, .. }: &Kind) -> Result<(), BenchError> {
        self.run_line(&format!(
            "--rw=randwrite --bs={request_bytes} --iodepth={depth} --size={CHECKED_BYTES} --verify=crc32c"
        ))
    }
}
