//! `ashlar-bench`: each subcommand measures a cluster of its own, and prints tables and JSON.
//!
//! - [`jobs`] and [`measure`] have the jobs, beside the raw disk; [`smoke`] is the short run for CI.
//! - [`compare`] measures beside Vitastor and other builds, [`local_reads`] reads from a copy on the same host; both through a [`client`].
//! - [`tls`], [`encryption`] and [`coded`] measure what TLS on the data path, encrypted volumes and erasure-coded pools cost.
//! - [`age`] measures what random overwrites leave behind; [`hdd`] recovery and scrubs, and [`aged_backup`] backups, on rotating disks.
//! - [`hybrid`] measures flash in front of a rotating disk, [`mirror`] mirroring between two clusters.
//! - [`overload`] measures real metadata nodes with hollow OSDs, and a cluster that lacks CPU time.
//! - [`scale`] measures the metadata service of a simulated cluster of 10,000 OSDs.
//! - [`load`] makes the load over the library, [`contents`] knows what a volume should hold; [`load_command`] does so on others' clusters.
//! - [`accounting`] says what it cost, [`turns`] compares two things, [`sandbox`] takes everything away again.

#![forbid(unsafe_code)]

mod accounting;
mod age;
mod aged_backup;
mod bare;
mod client;
mod cluster;
mod coded;
mod compare;
mod contents;
mod disks;
mod encryption;
mod error;
mod fio;
mod hdd;
mod hybrid;
mod initiator;
mod jobs;
mod joined;
mod library;
mod load;
mod load_command;
mod local_reads;
mod measure;
mod mirror;
mod noise;
mod overload;
mod process;
mod progress;
mod report;
mod sample;
mod sandbox;
mod scale;
mod settings;
mod smoke;
mod surcharge;
mod tls;
mod turns;
mod vitastor;

/// The one of the gateway, since the client code that is measured runs here.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

use error::BenchError;
use jobs::Wanted;
use report::Verdict;
use sandbox::Sandbox;
use serde_json::{Value, json};
use settings::{Command, CommandLine, Common, Settings};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

fn main() -> ExitCode {
    let command_line = CommandLine::parse();
    let sandbox = match Sandbox::guarded() {
        Ok(sandbox) => sandbox,
        Err(error) => return failed(&error),
    };
    let result = run(&sandbox, command_line);
    sandbox.clean();
    match (sandbox.signal(), result) {
        // What was under way was ended by that, and failed for no other reason.
        (Some(signal), _) => ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX)),
        (None, Ok(())) => ExitCode::SUCCESS,
        (None, Err(error)) => failed(&error),
    }
}

fn failed(error: &BenchError) -> ExitCode {
    eprintln!("ashlar-bench: {error}");
    ExitCode::FAILURE
}

fn run(sandbox: &Sandbox, CommandLine { common, command }: CommandLine) -> Result<(), BenchError> {
    if let Some(Command::Load(args)) = &command {
        return load_command::run(sandbox, args, common.seconds);
    }
    let settings = settings(sandbox, &common)?;
    if common.smoke {
        return smoke::run(sandbox, &settings);
    }
    let Some(command) = command else {
        return Err(BenchError::Wrong("name a benchmark, or give --smoke; --help lists the benchmarks".to_owned()));
    };
    println!("{}", machine_line());
    let mut report = json!({ "machine": machine(), "seconds_per_job": common.seconds });
    let mut bars = Vec::new();
    let mut take = |name: &str, verdict: Verdict| {
        if !verdict.bars.is_empty() {
            print!("{}", report::bars(&verdict.bars));
        }
        report[name] = json!({ "bars": verdict.bars, "figures": verdict.details });
        bars.extend(verdict.bars);
    };
    match command {
        Command::Jobs { no_nbd, no_raw, verify } => {
            take("jobs", jobs::run(sandbox, &settings, &Wanted { nbd: !no_nbd, raw: !no_raw, verify })?);
        }
        Command::Compare(args) => {
            report["compare"] = compare::run(sandbox, &settings, &compare::Plan::new(args, settings.seconds)?)?;
        }
        Command::LocalReads { rounds } => {
            let kinds = &[measure::READ_QD1, measure::READ_QD32, measure::READ_1M];
            let shape = local_reads::Shape { kinds, rounds, time: Duration::from_secs(settings.seconds) };
            report["local-reads"] =
                json!(local_reads::run(sandbox, &settings, ashlar_test_kit::hosts::Network::new()?, &shape)?);
        }
        Command::Age(args) => take("age", age::run(sandbox, &settings, &args)?),
        Command::AgedBackup(args) => take("aged-backup", aged_backup::run(sandbox, &settings, &args)?),
        Command::Hdd(args) => take("hdd", hdd::run(sandbox, &settings, &args)?),
        Command::Hybrid(args) => take("hybrid", hybrid::run(sandbox, &settings, &args)?),
        Command::Tls { rounds } => take("tls", tls::run(sandbox, &settings, rounds as usize)?),
        Command::Encryption { rounds } => take("encryption", encryption::run(sandbox, &settings, rounds as usize)?),
        Command::Coded { ec } => take("coded", coded::run(sandbox, &settings, ec)?),
        Command::Mirror(args) => take("mirror", mirror::run(sandbox, &settings, &args)?),
        Command::Hollow(args) => take("hollow", overload::large::run(sandbox, &settings, &args)?),
        Command::Herds { volumes } => take("herds", overload::herds::run(sandbox, &settings, volumes)?),
        Command::Starved { percent, minutes } => {
            take("starved", overload::starved::run(sandbox, &settings, percent, Duration::from_secs(60 * minutes))?);
        }
        Command::Scale { hosts, volumes } => report["scale"] = scale::run(hosts, volumes)?,
        Command::Load(_) => unreachable!("done above"),
    }
    write_json(&common, &report)?;
    let missed: Vec<&str> = bars.iter().filter(|bar| !bar.met).map(|bar| bar.what.as_str()).collect();
    if common.assert && !missed.is_empty() {
        return Err(BenchError::Missed(missed.join("; ")));
    }
    Ok(())
}

fn settings(sandbox: &Sandbox, common: &Common) -> Result<Settings, BenchError> {
    Ok(Settings {
        ashlar: find_ashlar(sandbox, common)?,
        medium: common.medium,
        file_parent: common.file_parent.clone().unwrap_or_else(std::env::temp_dir),
        osd_bytes: common.osd_size,
        is_sparse: common.sparse,
        volume_bytes: common.volume_size,
        seconds: common.seconds,
    })
}

/// The binary beside this one. Under `cargo run`, cargo builds it first, so that both are of the same source.
fn find_ashlar(sandbox: &Sandbox, common: &Common) -> Result<PathBuf, BenchError> {
    if let Some(path) = &common.ashlar {
        return std::path::absolute(path).map_err(BenchError::file("find", path));
    }
    let own = std::env::current_exe().map_err(BenchError::file("find", "this program"))?;
    let beside = own.with_file_name("ashlar");
    if let (Some(cargo), Some(package)) = (std::env::var_os("CARGO"), std::env::var_os("CARGO_MANIFEST_DIR")) {
        let mut command = std::process::Command::new(cargo);
        command.args(["build", "--quiet", "--package", "ashlar"]).current_dir(package);
        // The folder has the profile's name, but for that of `dev`.
        if let Some(profile) = own.parent().and_then(|folder| folder.file_name()).filter(|name| *name != "debug") {
            command.arg("--profile").arg(profile);
        }
        sandbox.run(&mut command)?;
    }
    match beside.exists() {
        true => Ok(beside),
        false => Err(BenchError::Wrong(format!(
            "{} does not exist; build it with `cargo build --release`, or name it with --ashlar",
            beside.display()
        ))),
    }
}

fn write_json(common: &Common, report: &Value) -> Result<(), BenchError> {
    let Some(path) = &common.json else { return Ok(()) };
    std::fs::write(path, format!("{report:#}\n")).map_err(BenchError::file("write", path))
}

fn machine() -> Value {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let memory = read("/proc/meminfo").lines().next().and_then(|line| {
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib as f64 / f64::from(1 << 20))
    });
    json!({
        "processors": std::thread::available_parallelism().map_or(0, usize::from),
        "memory_gib": memory,
        "kernel": read("/proc/sys/kernel/osrelease").trim(),
        "load_average": accounting::load_average(),
    })
}

fn machine_line() -> String {
    let machine = machine();
    format!(
        "{} processors, {:.0} GiB, Linux {}, load {}",
        machine["processors"],
        machine["memory_gib"].as_f64().unwrap_or(0.0),
        machine["kernel"].as_str().unwrap_or("?"),
        machine["load_average"].as_str().unwrap_or("?"),
    )
}
