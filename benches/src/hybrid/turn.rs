//! The steps that each system goes through. The HDD model delays requests only while a rate is measured.

use super::target::{Done, Load, Target};
use super::{HybridArgs, MIB, System};
use crate::disks::Disks;
use crate::error::BenchError;
use crate::measure::{Kind, READ_1M, READ_QD32, WRITE_1M, WRITE_QD1, WRITE_QD32};
use crate::noise::median;
use crate::{age, progress};
use ashlar_powerloss::{Drive, PowerLossFs};
use ashlar_types::BLOCK_BYTES;
use serde::Serialize;
use std::time::Duration;

/// The warm-up writes this many times the size of the flash.
pub const FILLS: u64 = 3;
/// Long enough for a write buffer to be emptied.
const REST: Duration = Duration::from_millis(2500);
/// Random reads miss some blocks. After ten for each block, 99.95 % have been read twice.
const WARMING_READS: u64 = 10;
const SETTLE_LIMIT: Duration = Duration::from_secs(300);
const UNLIMITED_TIME: Duration = Duration::from_secs(86_400);
const UNLIMITED_BYTES: u64 = 1 << 50;

#[derive(Debug, Serialize)]
pub struct Figures {
    pub system: &'static str,
    pub burst_iops: f64,
    pub long_burst_iops: f64,
    pub sustained: Sustained,
    /// Only for hybrid OSDs.
    pub reads: Option<Reads>,
}

#[derive(Debug, Serialize)]
pub struct Sustained {
    pub iops: f64,
    /// Includes the warm-up, in which the buffer fills.
    pub slowest_iops: f64,
    pub fills: Option<f64>,
    pub each_second: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Reads {
    pub fresh_mb_per_second: f64,
    pub unsettled_mb_per_second: f64,
    pub settled_mb_per_second: f64,
    /// Bytes written to the HDD while settling, relative to the volume's size.
    pub rewritten: f64,
    pub hit_percent: f64,
    pub hit_percent_after_scan: f64,
    pub hot_iops: f64,
}

pub(super) struct Turn<'a> {
    pub system: System<'a>,
    pub args: &'a HybridArgs,
    pub time: Duration,
    pub fs: &'a PowerLossFs,
    /// The device that holds the volume.
    pub data: &'a Disks,
    pub flash: &'a Disks,
}

impl Turn<'_> {
    pub fn run(&self, target: &mut dyn Target) -> Result<Figures, BenchError> {
        let is_hybrid = matches!(self.system, System::Hybrid | System::Vitastor(_));
        target.apply(self.load(WRITE_1M, self.args.volume_bytes()))?;
        let fresh = is_hybrid.then(|| self.sequential_read(target)).transpose()?;
        progress::say("  ageing");
        self.overwrite(target, self.args.overwrite)?;
        self.settle()?;
        let reads = fresh.map(|fresh| self.reads(target, fresh)).transpose()?;
        let burst_iops = self.bursts(target, 3, self.args.flash / 64)?;
        let long_burst_iops = self.bursts(target, 1, self.args.flash / 16)?;
        let sustained = self.sustained(target, is_hybrid)?;
        target.verify()?;
        Ok(Figures { system: self.system.name(), burst_iops, long_burst_iops, sustained, reads })
    }

    fn reads(&self, target: &mut dyn Target, fresh_mb_per_second: f64) -> Result<Reads, BenchError> {
        let volume = self.args.volume_bytes();
        self.overwrite(target, 10)?;
        let unsettled_mb_per_second = self.sequential_read(target)?;
        let rewritten = self.settle()? as f64 / volume as f64;
        let settled_mb_per_second = self.sequential_read(target)?;

        let span = self.args.flash / 2;
        let hot = |bytes| Load { span, ..self.load(READ_QD32, bytes) };
        // The sample is small, so that it cannot refill a cache that the scan has emptied.
        let sample = hot(span / 4);
        target.apply(hot(span * WARMING_READS))?;
        let hit_percent = self.hit_percent(target, sample)?;
        target.apply(self.load(READ_1M, volume))?;
        let hit_percent_after_scan = self.hit_percent(target, sample)?;
        let hot_iops = self.timed(target, Load { time: self.time / 2, ..hot(UNLIMITED_BYTES) })?.iops();
        Ok(Reads {
            fresh_mb_per_second,
            unsettled_mb_per_second,
            settled_mb_per_second,
            rewritten,
            hit_percent,
            hit_percent_after_scan,
            hot_iops,
        })
    }

    /// Counts at the HDD, so that no system's own statistics have to be trusted.
    fn hit_percent(&self, target: &mut dyn Target, load: Load) -> Result<f64, BenchError> {
        let before = age::counts(self.data)?.reads;
        let requests = target.apply(load)?.requests;
        let misses = age::counts(self.data)?.reads - before;
        Ok(requests.saturating_sub(misses) as f64 * 100.0 / requests as f64)
    }

    fn sequential_read(&self, target: &mut dyn Target) -> Result<f64, BenchError> {
        let load = Load { time: self.time, ..self.load(READ_1M, self.args.volume_bytes()) };
        Ok(self.timed(target, load)?.iops() * MIB as f64 / 1e6)
    }

    fn bursts(&self, target: &mut dyn Target, count: usize, bytes: u64) -> Result<f64, BenchError> {
        let load = Load { time: self.time / 3, ..self.load(WRITE_QD1, bytes) };
        let mut rates = Vec::new();
        for _ in 0..count {
            rates.push(self.timed(target, load)?.iops());
            std::thread::sleep(REST);
        }
        Ok(median(&rates))
    }

    fn sustained(&self, target: &mut dyn Target, is_hybrid: bool) -> Result<Sustained, BenchError> {
        let (mut each_second, mut fills) = (Vec::new(), None);
        // The delays stay on between the two jobs, or the buffer would drain.
        self.start_delays()?;
        if is_hybrid {
            let time = Duration::from_secs(self.args.warm_up);
            let done = target.apply(Load { time, ..self.load(WRITE_QD32, self.args.flash * FILLS) })?;
            each_second.extend_from_slice(done.timeline.whole_seconds(time));
            fills = Some((done.requests * u64::from(BLOCK_BYTES)) as f64 / self.args.flash as f64);
        }
        let time = if is_hybrid { self.time * 3 } else { self.time };
        let done = self.finish_delays(target, Load { time, ..self.load(WRITE_QD32, UNLIMITED_BYTES) })?;
        each_second.extend_from_slice(done.timeline.whole_seconds(time));
        let slowest_iops = each_second.iter().min().map_or(done.iops(), |requests| *requests as f64);
        Ok(Sustained { iops: done.iops(), slowest_iops, fills, each_second })
    }

    fn overwrite(&self, target: &mut dyn Target, percent: u64) -> Result<(), BenchError> {
        target.apply(self.load(WRITE_QD32, self.args.volume_bytes() * percent / 100)).map(drop)
    }

    /// Waits for the end of the background work, and returns the bytes that it wrote.
    fn settle(&self) -> Result<u64, BenchError> {
        progress::say("  settling");
        let before = age::counts(self.data)?.written_bytes;
        age::settle(self.data, SETTLE_LIMIT)?;
        // Nothing flushes a write-through device, so the file system would keep the old versions of its pages.
        self.fs.sync_all().expect("the power stays on");
        Ok(age::counts(self.data)?.written_bytes - before)
    }

    fn load(&self, kind: Kind, bytes: u64) -> Load {
        Load { kind, span: self.args.volume_bytes(), bytes, time: UNLIMITED_TIME }
    }

    fn timed(&self, target: &mut dyn Target, load: Load) -> Result<Done, BenchError> {
        self.start_delays()?;
        self.finish_delays(target, load)
    }

    fn start_delays(&self) -> Result<(), BenchError> {
        self.flash.fill_holes()?;
        self.fs.rotate(Some(Drive::RPM_7200));
        Ok(())
    }

    /// Runs a job, and then turns the delays off.
    fn finish_delays(&self, target: &mut dyn Target, load: Load) -> Result<Done, BenchError> {
        let done = target.apply(load);
        self.fs.rotate(None);
        done.inspect(|done| progress::say(&format!("  {}: {:.0} IOPS", load.kind.name, done.iops())))
    }
}
