//! `ashlar-bench hybrid`: a hybrid OSD on the HDD model, beside each of its devices alone and beside Vitastor's.
//!
//! Each system gets new devices and one OSD, and goes through the same [steps](turn).

mod target;
mod turn;

use crate::cluster::Cluster;
use crate::disks::{Disks, WriteCache};
use crate::error::BenchError;
use crate::report::{Bar, Verdict, markdown};
use crate::sandbox::Sandbox;
use crate::settings::{Settings, size};
use crate::vitastor::{self, JOURNAL_OFFSET, Vitastor};
use crate::{measure, progress};
use ashlar_powerloss::{Options, PowerLossFs};
use clap::Args;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use target::LoggedFio;
use turn::{Figures, Turn};

const MIB: u64 = 1 << 20;

#[derive(Clone, Debug, Args)]
pub struct HybridArgs {
    /// Directory with Vitastor's vitastor-osd, libfio_vitastor.so and mon/
    #[arg(long, value_name = "DIR")]
    vitastor: Option<PathBuf>,
    /// Size of the flash, including the log; the volume is ten times as large, and all is in memory
    #[arg(long, value_name = "SIZE", value_parser = flash_size, default_value = "96MiB")]
    flash: u64,
    /// Random 4 KiB overwrites that age the volume, in percent of its blocks
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    overwrite: u64,
    /// Time limit in seconds for filling the flash three times before the sustained writes
    #[arg(long, value_name = "S", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    warm_up: u64,
}

fn flash_size(text: &str) -> Result<u64, String> {
    let bytes = size(text)?;
    if (32 * MIB..=64 << 30).contains(&bytes) { Ok(bytes) } else { Err(format!("{text} is not 32MiB to 64GiB")) }
}

impl HybridArgs {
    fn volume_bytes(&self) -> u64 {
        self.flash * 10
    }

    fn disk_bytes(&self) -> u64 {
        (self.volume_bytes() * 5 / 4).next_multiple_of(MIB)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum System<'a> {
    Hybrid,
    Flash,
    Hdd,
    Vitastor(&'a Path),
}

impl System<'_> {
    fn name(self) -> &'static str {
        match self {
            System::Hybrid => "hybrid",
            System::Flash => "flash alone",
            System::Hdd => "HDD alone",
            System::Vitastor(_) => "Vitastor hybrid",
        }
    }
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &HybridArgs) -> Result<Verdict, BenchError> {
    args.vitastor.as_deref().map_or(Ok(()), vitastor::check)?;
    if !rustix::process::geteuid().is_root() || !Path::new("/dev/fuse").exists() {
        return Err(BenchError::Wrong("hybrid needs root and /dev/fuse".to_owned()));
    }
    let [volume, disk, flash] = [args.volume_bytes(), args.disk_bytes(), args.flash].map(|bytes| bytes / MIB);
    let setup = format!("emulated: {volume} MiB of data on an HDD model of {disk} MiB, {flash} MiB of flash in RAM");
    println!("\n== one OSD, {setup}");
    let (keep, mut all) = (sandbox.len(), Vec::new());
    let peer = args.vitastor.as_deref().map(System::Vitastor);
    for system in [System::Hybrid, System::Flash, System::Hdd].into_iter().chain(peer) {
        progress::say(system.name());
        all.push(measure_system(sandbox, settings, args, system)?);
        sandbox.clean_to(keep);
    }
    println!("\n{}\nall data checks passed\n", table(&all));
    let bars = bars(&all[0], &all[1], &all[2], all.get(3));
    Ok(Verdict { bars, details: json!({ "setup": setup, "systems": all }) })
}

fn measure_system(
    sandbox: &Sandbox,
    settings: &Settings,
    args: &HybridArgs,
    system: System,
) -> Result<Figures, BenchError> {
    let fs = PowerLossFs::new(Options::default());
    let hdd = Disks::rotating(sandbox, &fs, 1, args.disk_bytes(), WriteCache::Off)?;
    let is_flash_alone = system == System::Flash;
    let flash = Disks::write_through(sandbox, 1, if is_flash_alone { args.disk_bytes() } else { args.flash })?;
    let data = if is_flash_alone { &flash } else { &hdd };
    let turn = Turn { system, args, time: Duration::from_secs(settings.seconds), fs: &fs, data, flash: &flash };
    if let System::Vitastor(programs) = system {
        return measure_vitastor(sandbox, programs, &turn);
    }
    let cache = (system == System::Hybrid).then(|| format!("--cache={}", flash.osds[0].path.display()));
    let cluster = Cluster::up_over_tcp(sandbox, &settings.ashlar, data, cache.as_slice())?;
    let mut library = measure::make_volume(&cluster, "bench", args.volume_bytes())?;
    let figures = turn.run(&mut library)?;
    library.detach()?;
    Ok(figures)
}

fn measure_vitastor(sandbox: &Sandbox, programs: &Path, turn: &Turn) -> Result<Figures, BenchError> {
    let Turn { args, data, flash, .. } = *turn;
    let mut cluster = Vitastor::start_etcd(sandbox, programs, &flash.folder)?;
    // What `vitastor-disk prepare --hybrid` sets, and the model's rates for the throttle, as Vitastor's manual advises.
    let options = [
        ("--block_size", MIB),
        ("--atomic_write_size", 0),
        ("--journal_no_same_sector_overwrites", 1),
        ("--journal_sector_buffer_count", 1024),
        ("--throttle_small_writes", 1),
        ("--throttle_target_iops", 180),
        ("--throttle_target_mbs", 200),
    ];
    cluster.start_osd(&data.osds[0].path, &flash.osds[0].path, JOURNAL_OFFSET + args.flash / 8 * 7, &options)?;
    let pool = json!({ "name": "hybrid", "scheme": "replicated", "pg_size": 1, "pg_minsize": 1, "block_size": MIB });
    cluster.start_pools(vec![pool])?;
    turn.run(&mut LoggedFio { fio: cluster.create_image(1, args.volume_bytes())?, directory: &flash.folder })
}

type Figure = fn(&Figures) -> Option<f64>;

fn table(all: &[Figures]) -> String {
    let rows: [(&str, usize, Figure); 12] = [
        ("4 KiB writes at QD1 in a burst of 1/64 of the flash, IOPS", 0, |it| Some(it.burst_iops)),
        ("in a burst of 1/16, IOPS", 0, |it| Some(it.long_burst_iops)),
        ("sustained 4 KiB writes at QD32, IOPS", 0, |it| Some(it.sustained.iops)),
        ("their slowest second, IOPS", 0, |it| Some(it.sustained.slowest_iops)),
        ("fills of the flash before them", 1, |it| it.sustained.fills),
        ("4 KiB reads of the hot set at QD32, IOPS", 0, |it| Some(it.reads?.hot_iops)),
        ("hits, %", 1, |it| Some(it.reads?.hit_percent)),
        ("hits after a scan, %", 1, |it| Some(it.reads?.hit_percent_after_scan)),
        ("sequential read when fresh, MB/s", 0, |it| Some(it.reads?.fresh_mb_per_second)),
        ("after 10 % overwrites, MB/s", 0, |it| Some(it.reads?.unsettled_mb_per_second)),
        ("after settling, MB/s", 0, |it| Some(it.reads?.settled_mb_per_second)),
        ("written to the HDD to settle, in volumes", 1, |it| Some(it.reads?.rewritten)),
    ];
    let header: Vec<&str> = ["emulated"].into_iter().chain(all.iter().map(|it| it.system)).collect();
    let rows = rows.map(|(name, digits, figure)| {
        let cells = all.iter().map(|it| figure(it).map_or_else(String::new, |value| format!("{value:.digits$}")));
        [name.to_owned()].into_iter().chain(cells).collect::<Vec<_>>()
    });
    markdown(&header, rows)
}

fn bars(hybrid: &Figures, flash: &Figures, hdd: &Figures, vitastor: Option<&Figures>) -> Vec<Bar> {
    let ratio = |what: &str, ours: f64, base: f64, bar| Bar::at_least(what, ours / base, bar, "x");
    let reads_of = |figures: &Figures| figures.reads.expect("hybrid OSDs run the read jobs");
    let (writes, reads) = (&hybrid.sustained, reads_of(hybrid));
    let mut bars = vec![
        ratio("burst against flash alone", hybrid.burst_iops, flash.burst_iops, 0.7),
        ratio("sustained writes against the HDD alone", writes.iops, hdd.sustained.iops, 3.0),
        Bar::at_least("fills of the flash within --warm-up", writes.fills.unwrap_or(0.0), turn::FILLS as f64, "x"),
        ratio("slowest second against the mean", writes.slowest_iops, writes.iops, 1.0 / 3.0),
        Bar::at_least("hits for the hot set", reads.hit_percent, 90.0, "%"),
        Bar::at_least("hits after a scan", reads.hit_percent_after_scan, 90.0, "%"),
        ratio("settled sequential read against fresh", reads.settled_mb_per_second, reads.fresh_mb_per_second, 0.5),
    ];
    if let Some(peer) = vitastor {
        let jobs = [
            ("burst", hybrid.burst_iops, peer.burst_iops),
            ("sustained writes", writes.iops, peer.sustained.iops),
            ("slowest second", writes.slowest_iops, peer.sustained.slowest_iops),
            ("reads of the hot set", reads.hot_iops, reads_of(peer).hot_iops),
            ("settled sequential read", reads.settled_mb_per_second, reads_of(peer).settled_mb_per_second),
        ];
        bars.extend(jobs.map(|(job, ours, theirs)| ratio(&format!("{job} against Vitastor"), ours, theirs, 1.0)));
    }
    bars
}
