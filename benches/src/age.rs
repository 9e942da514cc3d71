//! `ashlar-bench age`: what random overwrites leave behind, beside a fresh cluster in the same run.
//!
//! Each turn has a new cluster, because measuring random writes ages the volume.

use crate::cluster::Cluster;
use crate::disks::{DeviceCounts, Disks};
use crate::error::BenchError;
use crate::library::Library;
use crate::load::{Job, Until};
use crate::measure::{self, CALM, COPIES, RAW_UNUSED, READ_QD32, WRITE_QD32};
use crate::noise::median;
use crate::progress;
use crate::report::{Bar, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use crate::turns::{self, Compared};
use ashlar_types::BLOCK_BYTES;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const OVERWRITE_DEPTH: usize = 64;
/// OSDs tell how full they are with their heartbeats, a few each second.
const USAGE_AGE_MAX: Duration = Duration::from_secs(2);
/// A page of the index for 256 blocks.
const INDEX_SHARE: f64 = 257.0 / 256.0;
const READS_PER_MIB_BAR: f64 = 16.0;
const RATE_BAR: f64 = 0.85;

#[derive(Clone, Debug, Args)]
pub struct AgeArgs {
    /// Random 4 KiB overwrites, in percent of the volume's blocks
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub overwrite: u64,
    /// Used share of each disk
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u32).range(1..=90))]
    pub fill: u32,
    /// Longest wait for the background work to end after the overwrites
    #[arg(long, value_name = "S", default_value_t = 600)]
    pub settle: u64,
    /// Number of fresh clusters, and of aged ones
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
}

#[derive(Debug, Serialize)]
struct Turn {
    settle_seconds: f64,
    /// Bytes that each OSD wrote while it settled, relative to the volume's size.
    rewritten: f64,
    reads_per_mib: f64,
    read_iops: f64,
    write_iops: f64,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &AgeArgs) -> Result<Verdict, BenchError> {
    println!("\n== ageing: disks {} % full, random overwrites of {} %", args.fill, args.overwrite);
    let (keep, mut sides) = (sandbox.len(), [Vec::new(), Vec::new()]);
    for round in 0..args.rounds as usize {
        for side in [round % 2, 1 - round % 2] {
            progress::say(&format!("round {} of {}: {}", round + 1, args.rounds, ["fresh", "aged"][side]));
            sides[side].push(turn(sandbox, settings, args, [0, args.overwrite][side])?);
            sandbox.clean_to(keep);
        }
    }
    let both = |figure: fn(&Turn) -> f64| sides.each_ref().map(|turns| turns.iter().map(figure).collect::<Vec<_>>());
    let compared = |what, [fresh, aged]: [Vec<f64>; 2]| Compared::of(what, &fresh, &aged);
    let rates = [
        compared(READ_QD32.name, both(|turn| turn.read_iops)),
        compared(WRITE_QD32.name, both(|turn| turn.write_iops)),
    ];
    let medians = |figure| both(figure).map(|values| median(&values));
    let [fresh_reads, aged_reads] = medians(|turn| turn.reads_per_mib);
    let ([_, seconds], [_, rewritten]) = (medians(|turn| turn.settle_seconds), medians(|turn| turn.rewritten));
    print!("{}", turns::table("IOPS", &rates));
    println!("device reads per sequential MiB: {fresh_reads:.1} fresh, {aged_reads:.1} aged");
    println!("settling took {seconds:.0} s, in which each OSD wrote {rewritten:.2} times the volume");
    let bars = vec![
        Bar::at_most("aged: device reads per sequential MiB", aged_reads, READS_PER_MIB_BAR, "reads"),
        Bar::at_least("aged against fresh: 4k read QD32", rates[0].ratio, RATE_BAR, "x"),
        Bar::at_least("aged against fresh: 4k write QD32", rates[1].ratio, RATE_BAR, "x"),
    ];
    Ok(Verdict { bars, details: json!({ "iops": rates, "fresh": sides[0], "aged": sides[1] }) })
}

fn turn(sandbox: &Sandbox, settings: &Settings, args: &AgeArgs, percent: u64) -> Result<Turn, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
    // Fails before the cluster starts if the disks have no counters.
    counts(&disks)?;
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let mut library = measure::make_volume(&cluster, "bench", settings.osd_bytes)?;
    let bytes = bytes_to_write(&library, args.fill.into())?;
    let (blocks, mib) = (bytes / u64::from(BLOCK_BYTES), bytes / MIB);
    library.run(measure::sequential(true, blocks, mib, true))?;
    overwrite(&mut library, blocks, percent, 1, true)?;

    let (began, before) = (Instant::now(), counts(&disks)?);
    settle(&disks, Duration::from_secs(args.settle))?;
    let (settle_seconds, settled) = (began.elapsed().as_secs_f64(), counts(&disks)?);
    library.run(measure::sequential(false, blocks, mib, true))?;
    let reads_per_mib = (counts(&disks)?.reads - settled.reads) as f64 / mib as f64;

    if settings.prefills() {
        disks.fill_holes()?;
    }
    let mut iops = |kind: measure::Kind| {
        let outcome = library.run(kind.job(blocks, Duration::from_secs(settings.seconds), false))?;
        Ok::<_, BenchError>(outcome.requests() as f64 / outcome.elapsed.as_secs_f64())
    };
    let (read_iops, write_iops) = (iops(READ_QD32)?, iops(WRITE_QD32)?);
    // A degraded cluster writes fewer copies, and would look faster.
    cluster.wait_in_sync(Duration::ZERO)?;
    library.detach()?;
    let rewritten = (settled.written_bytes - before.written_bytes) as f64 / (bytes * COPIES as u64) as f64;
    Ok(Turn { settle_seconds, rewritten, reads_per_mib, read_iops, write_iops })
}

/// Until the fullest OSD is `full_percent` full, in whole MiB.
fn bytes_to_write(library: &Library, full_percent: f64) -> Result<u64, BenchError> {
    std::thread::sleep(USAGE_AGE_MAX);
    let usage = library.watcher().usage()?;
    let free = usage.iter().map(|(used, total)| *total as f64 * full_percent / 100.0 - *used as f64);
    let bytes = free.fold(f64::INFINITY, f64::min) / INDEX_SHARE;
    if !bytes.is_finite() || bytes < MIB as f64 {
        return Err(BenchError::Wrong(format!("there is no space to fill up to {full_percent} %: {usage:?}")));
    }
    Ok(bytes as u64 / MIB * MIB)
}

/// Writes `percent` of `blocks` 4 KiB blocks at random. A block can be hit again, so 100 % changes about 63 % of them.
pub fn overwrite(library: &mut Library, blocks: u64, percent: u64, seed: u64, verify: bool) -> Result<(), BenchError> {
    let until = Until::Requests(blocks * percent / 100);
    library.run(Job { depth: OVERWRITE_DEPTH, until, seed, ..WRITE_QD32.job(blocks, Duration::ZERO, verify) }).map(drop)
}

/// Waits until the OSDs have read nothing for [`CALM`]. An idle OSD still writes, but a rewrite has to read.
pub fn settle(disks: &Disks, limit: Duration) -> Result<(), BenchError> {
    let (began, mut changed, mut reads) = (Instant::now(), Instant::now(), counts(disks)?.reads);
    while changed.elapsed() < CALM {
        if began.elapsed() >= limit {
            progress::say("the background work has not ended in time; its reads are counted too");
            break;
        }
        std::thread::sleep(Duration::from_millis(250));
        let now = counts(disks)?.reads;
        if now != reads {
            (changed, reads) = (Instant::now(), now);
        }
    }
    Ok(())
}

/// The sums over all OSDs.
pub fn counts(disks: &Disks) -> Result<DeviceCounts, BenchError> {
    disks.osds.iter().try_fold(DeviceCounts::default(), |sum, disk| {
        let counts = disk.loop_name.as_deref().and_then(DeviceCounts::of).ok_or_else(|| {
            BenchError::Wrong("cannot count device reads without loop devices; run as root with --medium ram".into())
        })?;
        Ok(DeviceCounts {
            reads: sum.reads + counts.reads,
            written_bytes: sum.written_bytes + counts.written_bytes,
            ..sum
        })
    })
}
