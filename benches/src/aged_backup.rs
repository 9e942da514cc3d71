//! `ashlar-bench aged-backup`: the rate of a full backup right after random overwrites, beside that of the fresh volume.
//! One OSD runs on the HDD model, alone or behind flash.

use crate::cluster::Cluster;
use crate::disks::{Disks, WriteCache};
use crate::error::BenchError;
use crate::load::{Job, Rate, Until};
use crate::measure::{self, WRITE_QD32};
use crate::report::{Bar, Verdict, markdown};
use crate::sandbox::Sandbox;
use crate::settings::{Settings, size};
use crate::{age, progress};
use ashlar_powerloss::{Drive, Options, PowerLossFs};
use clap::Args;
use serde_json::json;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

const FLASH_BYTES: u64 = 96 << 20;
const DISK_BYTES_MIN: u64 = 512 << 20;
const SETTLE_LIMIT: Duration = Duration::from_secs(300);
const RATIO_BAR: f64 = 0.5;

#[derive(Clone, Debug, Args)]
pub struct AgedBackupArgs {
    /// Size of the volume; the disk and the backups are in memory
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "512MiB")]
    bytes: u64,
    /// Random 4 KiB overwrites, in percent of the volume's blocks
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    overwrite: u64,
    /// Overwrites a second [default: as many as the OSD takes]
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU64>,
    /// Put flash in front of the disk
    #[arg(long)]
    cache: bool,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &AgedBackupArgs) -> Result<Verdict, BenchError> {
    if !rustix::process::geteuid().is_root() || !std::path::Path::new("/dev/fuse").exists() {
        return Err(BenchError::Wrong("aged-backup needs root and /dev/fuse".to_owned()));
    }
    let fs = PowerLossFs::new(Options::default());
    let hdd = Disks::rotating(sandbox, &fs, 1, DISK_BYTES_MIN.max(args.bytes / 2 * 3), WriteCache::Off)?;
    let flash = args.cache.then(|| Disks::write_through(sandbox, 1, FLASH_BYTES)).transpose()?;
    let cache = flash.as_ref().map(|flash| format!("--cache={}", flash.osds[0].path.display()));
    let cluster = Cluster::up_with(sandbox, &settings.ashlar, &hdd, cache.as_slice())?;
    let mut library = measure::make_volume(&cluster, "bench", args.bytes)?;
    measure::fill(&mut library, true)?;
    let back_up = |name: &str| {
        progress::say(&format!("backup: {name}"));
        let repository = sandbox.folder(&hdd.folder)?;
        fs.rotate(Some(Drive::RPM_7200));
        let began = Instant::now();
        let created = cluster.ashlar(&["backup", "create", "bench", "--repository", &repository.to_string_lossy()]);
        let rate = args.bytes as f64 / 1e6 / began.elapsed().as_secs_f64();
        fs.rotate(None);
        created.map(|_| rate)
    };
    age::settle(&hdd, SETTLE_LIMIT)?;
    let fresh = back_up("fresh")?;

    progress::say("ageing");
    // Without the model's delays, the background rewrite would undo the ageing as fast as it happens.
    fs.rotate(Some(Drive::RPM_7200));
    let (blocks, rate) = (library.blocks(), args.rate.map(Rate));
    let until = Until::Requests(blocks * args.overwrite / 100);
    let ageing = library.run(Job { until, rate, ..WRITE_QD32.job(blocks, Duration::ZERO, true) })?;
    let writes_per_second = ageing.requests() as f64 / ageing.elapsed.as_secs_f64();
    let aged = back_up("aged")?;
    age::settle(&hdd, SETTLE_LIMIT)?;
    let settled = back_up("after the rewrite")?;
    measure::read_back(&mut library)?;
    library.detach()?;

    println!("\n== {} MiB, {} % overwritten at {writes_per_second:.0} a second", args.bytes >> 20, args.overwrite);
    let rows = [("fresh", fresh), ("aged", aged), ("after the rewrite", settled)];
    let cells = rows.map(|(name, rate)| vec![name.to_owned(), format!("{rate:.1}"), format!("{:.2}", rate / fresh)]);
    println!("{}", markdown(&["full backup", "MB/s", "against fresh"], cells));
    let bars = vec![Bar::at_least("backup of an aged volume against a fresh one", aged / fresh, RATIO_BAR, "x")];
    let details = json!({ "writes_per_second": writes_per_second, "fresh": fresh, "aged": aged, "settled": settled });
    Ok(Verdict { bars, details })
}
