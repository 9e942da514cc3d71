//! Limits through NBD, and shares of an OSD that has more work than it can do.

use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::fio;
use crate::load::Job;
use crate::measure::{self, RAW_UNUSED, READ_QD32, WRITE_QD32, attach_nbd, make_volume, nbd_device};
use crate::progress;
use crate::report::Bar;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::time::Duration;

const VOLUME_BYTES: u64 = 256 << 20;
const LIMIT_IOPS: u32 = 5000;
const BURST_IOPS: u32 = 10_000;
const BURST_SECONDS: u64 = 3;
const LIMIT_BAR_PERCENT: f64 = 2.0;
const SHARE_BAR_PERCENT: f64 = 10.0;
/// Of each volume: more than its part of `share_depth` (docs/guide/qos.md, "Shares").
const SHARE_DEPTH: usize = 64;

fn off_by(what: String, measured: f64, wanted: f64, bar: f64) -> Bar {
    Bar::at_most(format!("{what} is {measured:.2}, off by"), (measured / wanted - 1.0).abs() * 100.0, bar, "%")
}

pub fn limits(cluster: &Cluster, time: Duration) -> Result<Vec<Bar>, BenchError> {
    progress::say("limits");
    cluster.ashlar(&["volume", "create", "limited", "--size", &VOLUME_BYTES.to_string()])?;
    let limits = [
        format!("total_iops_sec={LIMIT_IOPS}"),
        format!("total_iops_sec_burst={BURST_IOPS}"),
        format!("total_iops_sec_burst_length={BURST_SECONDS}"),
    ];
    cluster.ashlar(&["qos", "set", "limited", &limits[0], &limits[1], &limits[2]])?;
    let uri = attach_nbd(cluster, "limited")?;
    let iops = |unmeasured: u64, measured: u64| {
        let mut args = nbd_device(&uri).to_vec();
        args.extend(["--rw=randread", "--bs=4k", "--iodepth=32", "--time_based"].map(str::to_owned));
        args.extend([format!("--ramp_time={unmeasured}"), format!("--runtime={measured}")]);
        fio::run(cluster.sandbox(), &args).map(|outcome| outcome.requests as f64 / outcome.seconds)
    };
    let in_burst = iops(0, BURST_SECONDS - 1)?;
    let sustained = iops(BURST_SECONDS, time.as_secs())?;
    Ok(vec![
        off_by(format!("a burst of {BURST_IOPS} IOPS"), in_burst, BURST_IOPS.into(), LIMIT_BAR_PERCENT),
        off_by(format!("a limit of {LIMIT_IOPS} IOPS"), sustained, LIMIT_IOPS.into(), LIMIT_BAR_PERCENT),
    ])
}

/// On a cluster of one OSD, with a processor of its own. Where it takes turns with its clients on one, it has done all that they asked
/// before they can ask again: it is not what they wait for, and has nothing to share out.
pub fn shares(sandbox: &Sandbox, settings: &Settings, time: Duration) -> Result<Vec<Bar>, BenchError> {
    progress::say("shares");
    let failed = |errno| BenchError::Wrong(format!("processors can't be kept apart: {errno}"));
    let all = sched_getaffinity(None).map_err(failed)?;
    let first = (0..CpuSet::MAX_CPU).find(|cpu| all.is_set(*cpu)).unwrap_or(0);
    let (mut of_osd, mut of_clients) = (CpuSet::new(), all);
    of_osd.set(first);
    of_clients.unset(first);
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 1, settings.osd_bytes, RAW_UNUSED)?;
    // Processes and threads inherit it.
    sched_setaffinity(None, &of_osd).map_err(failed)?;
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    sched_setaffinity(None, &of_clients).map_err(failed)?;
    let bars = compete(&cluster, time)?;
    sched_setaffinity(None, &all).map_err(failed)?;
    cluster.down().map(|()| bars)
}

fn compete(cluster: &Cluster, time: Duration) -> Result<Vec<Bar>, BenchError> {
    let weighted = |name, weight| {
        let mut library = make_volume(cluster, name, VOLUME_BYTES)?;
        cluster.ashlar(&["qos", "set", name, weight])?;
        measure::fill(&mut library, false).map(|()| library)
    };
    let (mut light, mut heavy) = (weighted("light", "weight=1000")?, weighted("heavy", "weight=3000")?);
    let mut bars = Vec::new();
    for (what, kind) in [("writes", WRITE_QD32), ("reads", READ_QD32)] {
        let job = Job { depth: SHARE_DEPTH, ..kind.job(light.blocks(), time, false) };
        let (of_light, of_heavy) = (light.start(job.clone())?, heavy.start(job)?);
        let (of_light, of_heavy) = (light.finish(of_light)?, heavy.finish(of_heavy)?);
        let ratio = of_heavy.requests() as f64 / of_light.requests() as f64;
        bars.push(off_by(format!("the ratio of 4k {what} at shares of 3:1"), ratio, 3.0, SHARE_BAR_PERCENT));
    }
    light.detach()?;
    heavy.detach()?;
    Ok(bars)
}
