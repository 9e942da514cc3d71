//! `ashlar bench`: measures a pool with volumes of its own, beside the network to its OSDs (docs/guide/bench.md).

mod limit;
mod load;
mod network;
mod report;
mod threads;

use crate::args::BenchArgs;
use crate::commands::monitoring::perf;
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::{Output, note};
use crate::transfer::{Disk, Progress, Unit, attach, interrupts};
use ashlar_system::random;
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlRequest, Provision, VolumeInfo};
use ashlar_types::{CHUNK_BYTES, DiskName, Name, format_bytes};
use limit::Evidence;
use load::{Measured, Test};
use report::{Report, Row};
use std::time::Duration;
use threads::Threads;

/// Starts the names of the volumes, and of the gateways that they are attached to.
const PREFIX: &str = "ashlar-bench-";
const DEFAULT_JOBS_MAX: usize = 8;
/// OSDs report their histograms once a second, with the next heartbeat.
const REPORT_DELAY: Duration = Duration::from_millis(2500);

pub async fn run(control: &Control, args: BenchArgs) -> Result<Output, CliError> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = args.jobs.map_or((cpus / 2).clamp(1, DEFAULT_JOBS_MAX), usize::from);
    let (chunk, smallest) = (u64::from(CHUNK_BYTES), jobs as u64 * u64::from(CHUNK_BYTES));
    if args.size < smallest {
        return Err(CliError::Usage { what: format!("--size must be at least {}", format_bytes(smallest)) });
    }
    check_attachments(control, args.force).await?;
    let mut run = [0; 4];
    random::fill(&mut run)?;
    let name = |job| Name::new(&format!("{PREFIX}{:08x}-{job}", u32::from_le_bytes(run))).expect("a valid name");
    let names: Vec<Name> = (1..=jobs).map(name).collect();

    let mut interrupt = interrupts()?;
    let measured = tokio::select! {
        measured = measure(control, &args, &names, args.size / smallest * chunk) => measured,
        _ = interrupt.recv() => Err(CliError::Unavailable { what: "interrupted".into() }),
    };
    for name in names {
        if let Err(error) = delete(control, name.clone()).await {
            note(&format!("cannot delete volume {name}: {}; {}", reasons(&error), how_to_delete(&name)));
        }
    }
    Ok(measured?.output())
}

async fn check_attachments(control: &Control, is_forced: bool) -> Result<(), CliError> {
    let all: Vec<AttachmentInfo> = control.call(ControlRequest::AttachmentList { gateway: None }).await?;
    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.gateway.starts_with(PREFIX));
    for AttachmentInfo { name, .. } in own {
        note(&format!(
            "volume {name} belongs to another benchmark; if that was killed, {}",
            how_to_delete(&name.volume)
        ));
    }
    match others.first().filter(|_| !is_forced) {
        Some(other) => Err(CliError::Precondition {
            what: format!(
                "volume {} is attached, and a benchmark slows down all clients; add --force to run it anyway",
                other.name
            ),
        }),
        None => Ok(()),
    }
}

fn how_to_delete(name: &Name) -> String {
    format!("run `ashlar volume detach {name}` and `ashlar volume delete {name} --now`")
}

/// The volume may not exist yet, or may not be attached.
async fn delete(control: &Control, name: Name) -> Result<(), CliError> {
    let disk = DiskName { volume: name.clone(), snapshot: None };
    let _ = control.ask(ControlRequest::Detach { name: disk, gateway: Some(name.to_string()) }).await;
    let deleted =
        control.client().request_within(ControlRequest::VolumeDelete { name, with_snapshots: true }, control.timeout());
    Ok(ashlar_wire_control::if_found(deleted.await).map(drop)?)
}

async fn measure(control: &Control, args: &BenchArgs, names: &[Name], size: u64) -> Result<Report, CliError> {
    let mut volumes: Vec<VolumeInfo> = Vec::new();
    for name in names {
        let (name, pool, provision) = (name.clone(), args.pool.clone(), Provision::Thin);
        volumes
            .push(control.call(ControlRequest::VolumeCreate { name, size, pool, provision, wipe_freed: false }).await?);
    }
    let (threads, span) = (Threads::start(names.len())?, Duration::from_secs(args.seconds));
    let disks = threads.run(names.iter().map(|name| open(control.clone(), name.clone()))).await?;
    // Overwritten blocks are freed a little later than the new ones are taken.
    let total = size * names.len() as u64;
    if let Some(shortage) = disks[0].shortage(2 * total).await {
        let (needed, room) = (format_bytes(2 * total), format_bytes(shortage.room));
        let what = format!("the benchmark needs {needed}, and the pool has room for {room}; give a smaller --size");
        return Err(CliError::Precondition { what });
    }
    let mut progress = Progress::new("filling the volumes".to_owned(), 0);
    threads.run(disks.iter().map(|disk| load::fill(disk.sparing_guests()))).await?;
    progress.end();

    let unit = Unit::Items { plural: "tests", bytes_each: 0 };
    let progress = Progress::starting_at("measuring".to_owned(), unit, 0, Test::ALL.len() as u64);
    tokio::time::sleep(REPORT_DELAY).await;
    let mut results = Vec::new();
    let mut before = perf::look(control, None).await?;
    for test in Test::ALL {
        let used = if test.depth() == 1 { &disks[..1] } else { &disks };
        let (parts, cpu) = threads.time(used.iter().map(|disk| load::run(disk.clone(), test, span))).await?;
        tokio::time::sleep(REPORT_DELAY).await;
        let now = perf::look(control, None).await?;
        results.push((test, Measured { cpu, ..Measured::sum(parts) }, now.since(&before).stages()));
        before = now;
        progress.add(1);
    }
    threads.run(disks.into_iter().map(async |disk| Ok(disk.detach().await?))).await?;
    let network = network::measure(control, &volumes[0], &threads, span).await?;

    let rows = results.into_iter().map(|(test, measured, osds)| {
        let alone = network.like(test);
        let limit = Evidence { test, measured: &measured, alone, osds: &osds }.limit();
        Row::new(test, &measured, alone, limit)
    });
    let pool = volumes.swap_remove(0).pool_name;
    Ok(Report {
        pool,
        jobs: names.len(),
        size: total,
        seconds: args.seconds,
        tests: rows.collect(),
        hosts: network.hosts,
    })
}

async fn open(control: Control, name: Name) -> Result<Disk, CliError> {
    let disk = DiskName { volume: name.clone(), snapshot: None };
    attach(&control, &disk, name.to_string(), AttachMode::Exclusive, false).await
}
