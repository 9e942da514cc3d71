//! A few seconds over everything that the measurements use. Right or wrong is asserted, time isn't.

use crate::age::{self, AgeArgs};
use crate::cluster::Cluster;
use crate::compare::{self, Plan, Workload};
use crate::disks::{Disks, Medium};
use crate::error::BenchError;
use crate::fio;
use crate::library::create_volumes;
use crate::load::{Job, Until};
use crate::load_command;
use crate::local_reads;
use crate::measure::{self, attach_nbd, make_volume, nbd_device};
use crate::report::{Row, table};
use crate::sandbox::Sandbox;
use crate::settings::{LoadArgs, Settings};
use ashlar_types::BLOCK_BYTES;
use clap::ValueEnum;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const VOLUME_BYTES: u64 = 64 * MIB;
const OSD_BYTES: u64 = 1 << 30;
const PATIENCE: Duration = Duration::from_secs(60);

pub fn run(sandbox: &Sandbox, settings: &Settings) -> Result<(), BenchError> {
    let keep = sandbox.len();
    one_cluster(sandbox, settings)?;
    sandbox.clean_to(keep);
    let time = Duration::from_millis(300);
    let small = Settings { osd_bytes: OSD_BYTES, volume_bytes: VOLUME_BYTES, is_sparse: true, ..settings.clone() };
    compare_all_rows(sandbox, &small, time)?;
    sandbox.clean_to(keep);
    read_locally(sandbox, &small, time)?;
    sandbox.clean_to(keep);
    age_briefly(sandbox, &small)?;
    println!("smoke: all data was right");
    Ok(())
}

/// Uses ordinary disks, which need neither root nor a writable sysfs.
fn compare_all_rows(sandbox: &Sandbox, settings: &Settings, time: Duration) -> Result<(), BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 3, OSD_BYTES, measure::RAW_UNUSED)?;
    let plan = Plan { jobs: vec![Workload::ReadQd1, Workload::WriteQd32], rounds: 1, time, ..Plan::default() };
    let report = compare::run_on(sandbox, settings, &plan, &disks)?;
    let lines = report["results"]["lines"].as_array().into_iter().flatten();
    let whole =
        lines.filter(|line| ["iops", "p99_us", "process_cpu_us"].iter().all(|key| line[key].as_f64() > Some(0.0)));
    match whole.count() == compare::Row::value_variants().len() * plan.jobs.len() {
        true => Ok(()),
        false => Err(BenchError::Wrong(format!("figures of some rows are missing: {report}"))),
    }
}

fn age_briefly(sandbox: &Sandbox, settings: &Settings) -> Result<(), BenchError> {
    if !rustix::process::geteuid().is_root() {
        println!("SKIPPED: age, since it needs root for loop devices");
        return Ok(());
    }
    let settings = Settings { medium: Medium::Ram, osd_bytes: 256 * MIB, seconds: 1, ..settings.clone() };
    let verdict = age::run(sandbox, &settings, &AgeArgs { overwrite: 50, fill: 50, settle: 0, rounds: 1 })?;
    match verdict.bars.iter().find(|bar| !bar.measured.is_normal()) {
        Some(bar) => Err(BenchError::Wrong(format!("{} is {}", bar.what, bar.measured))),
        None => Ok(()),
    }
}

fn read_locally(sandbox: &Sandbox, settings: &Settings, time: Duration) -> Result<(), BenchError> {
    let network = match ashlar_test_kit::hosts::Network::new() {
        Ok(network) => network,
        Err(error) => {
            println!("SKIPPED: local-reads, since it needs network namespaces: {error}");
            return Ok(());
        }
    };
    let shape = local_reads::Shape { kinds: &[measure::READ_1M], rounds: 1, time };
    // On a busy machine reads leave a slow local copy, so only the primaries' traffic is certain.
    match &local_reads::run(sandbox, settings, network, &shape)?[..] {
        [_local, primary] if primary.network_bytes_per_byte > 0.0 => Ok(()),
        lines => Err(BenchError::Wrong(format!("no network traffic was counted: {lines:?}"))),
    }
}

/// Load of every kind on one cluster, also while an OSD is killed and comes back.
fn one_cluster(sandbox: &Sandbox, settings: &Settings) -> Result<(), BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 3, OSD_BYTES, VOLUME_BYTES)?;
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let mut library = make_volume(&cluster, "smoke", VOLUME_BYTES)?;
    println!("contents: new blocks are zeroes, what is written is read");
    measure::read_back(&mut library)?;
    measure::fill(&mut library, true)?;
    let mut rows: Vec<Row> = Vec::new();
    for (name, write_percent, request_bytes, depth) in [
        ("4k mixed QD1", 50, BLOCK_BYTES, 1),
        ("4k mixed QD32", 70, BLOCK_BYTES, 32),
        ("64k mixed QD8", 50, 16 * BLOCK_BYTES, 8),
    ] {
        let job = mixed(write_percent, request_bytes, depth, library.blocks());
        rows.push(measure::library_row(&cluster, &mut library, name, job)?);
    }
    check_accounting(&rows)?;
    println!("an OSD is killed under load and comes back");
    let osds: Vec<u32> = cluster.osds().collect();
    let victim = osds[0];
    let (killed, outcome) = std::thread::scope(|scope| {
        let killer = scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(300));
            cluster.kill_osd(victim)
        });
        let job = Job { until: Until::Elapsed(Duration::from_secs(2)), ..mixed(70, BLOCK_BYTES, 32, library.blocks()) };
        let outcome = library.run(job);
        (killer.join(), outcome)
    });
    killed.map_err(|_| BenchError::Wrong("the killing thread panicked".to_owned()))??;
    outcome?;
    cluster.start_osd(victim)?;
    cluster.wait_in_sync(PATIENCE)?;
    measure::read_back(&mut library)?;
    library.detach()?;
    println!("fio over NBD, verified");
    let uri = attach_nbd(&cluster, "smoke")?;
    let mut args = nbd_device(&uri).to_vec();
    args.extend(["--rw=randwrite", "--bs=4k", "--iodepth=16", "--size=16M", "--verify=crc32c"].map(str::to_owned));
    fio::run(sandbox, &args)?;
    read_clones(&cluster)?;
    println!("several clients and volumes, at a rate");
    let names = ["load-a", "load-b"].map(str::to_owned).to_vec();
    create_volumes(cluster.mds(), names.clone(), 16 * MIB)?;
    let mds = cluster.mds().first().cloned().unwrap_or_default();
    load_command::run(sandbox, &loads(mds, names), 1)?;
    cluster.down()?;
    print!("{}", table(&rows));
    Ok(())
}

/// Clones of one gateway share a cache of their parent, and here they ask it for the same blocks at the same time.
fn read_clones(cluster: &Cluster) -> Result<(), BenchError> {
    println!("clones read what fio wrote, all at once");
    cluster.ashlar(&["snapshot", "create", "smoke@base"])?;
    let mut jobs = Vec::new();
    for name in ["clone-a", "clone-b", "clone-c", "clone-d"] {
        cluster.ashlar(&["volume", "clone", "smoke@base", name])?;
        let mut args = nbd_device(&attach_nbd(cluster, name)?).to_vec();
        args.extend(["--rw=read", "--bs=4k", "--iodepth=16", "--size=16M", "--verify=crc32c"].map(str::to_owned));
        jobs.push(args);
    }
    let sandbox = cluster.sandbox();
    std::thread::scope(|scope| {
        let readers: Vec<_> = jobs.iter().map(|args| scope.spawn(move || fio::run(sandbox, args))).collect();
        readers.into_iter().try_for_each(|reader| reader.join().expect("the thread does not panic").map(drop))
    })
}

fn mixed(write_percent: u32, request_bytes: u32, depth: usize, blocks: u64) -> Job {
    Job {
        write_percent,
        request_bytes,
        depth,
        rate: None,
        random: true,
        verify: true,
        blocks: 0..blocks,
        until: Until::Elapsed(Duration::from_secs(1)),
        seed: u64::from(write_percent),
    }
}

fn loads(mds: String, volume: Vec<String>) -> LoadArgs {
    LoadArgs {
        mds,
        volume,
        request_size: u64::from(BLOCK_BYTES),
        depth: 8,
        write_percent: 70,
        sequential: false,
        rate: Some(500),
        clients: 2,
        size: Some(24 * MIB),
        verify: true,
    }
}

/// What the figures stand on: requests were made, processes were found, disks counted.
fn check_accounting(rows: &[Row]) -> Result<(), BenchError> {
    let is_whole = |row: &Row| {
        let bytes = row.device_bytes_per_client_byte_per_copy;
        row.iops > 0.0 && row.cpu.osds > 0.0 && row.cpu.client > 0.0 && bytes.is_none_or(|bytes| bytes >= 1.0)
    };
    match rows.iter().find(|row| !is_whole(row)) {
        Some(row) => Err(BenchError::Wrong(format!("the accounting of {:?} is not plausible: {row:?}", row.job))),
        None => Ok(()),
    }
}
