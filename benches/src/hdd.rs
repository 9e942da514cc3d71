//! `ashlar-bench hdd`: a catch-up and a deep scrub of an aged volume beside a client, with real daemons on the HDD model.
//!
//! The run fails if the work does not finish, a PG loses a member or the client reads wrong data. Latency is only reported.

use crate::age;
use crate::cluster::Cluster;
use crate::disks::{Disks, WriteCache};
use crate::error::BenchError;
use crate::library::{self, Library, Watcher, is_in_sync};
use crate::load::{Job, Rate, Until};
use crate::measure::{self, COPIES, WRITE_QD32};
use crate::progress;
use crate::report::{Bar, Verdict, render};
use crate::sandbox::Sandbox;
use crate::settings::{Settings, size};
use ashlar_powerloss::{Drive, Options, PowerLossFs};
use ashlar_types::view::ClusterView;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use std::num::NonZeroU64;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Only work that never ends should reach this.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Shorter than the join of a dropped member, which takes several flushes.
const POLL: Duration = Duration::from_millis(20);
const OSD_BYTES_MIN: u64 = 512 << 20;
const P99_BAR: f64 = 3.0;
const ABSENT_OSD: u32 = 3;

#[derive(Clone, Debug, Args)]
pub struct HddArgs {
    /// Size of the volume; the disks are in memory, and hold three copies
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "96MiB")]
    pub bytes: u64,
    /// The client's random 4 KiB requests a second, half of which are writes
    #[arg(long, value_name = "N", default_value = "10")]
    pub rate: NonZeroU64,
}

#[derive(Debug, Serialize)]
struct Phase {
    name: &'static str,
    seconds: f64,
    requests: u64,
    p50_ms: f64,
    p99_ms: f64,
    slowest_ms: f64,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &HddArgs) -> Result<Verdict, BenchError> {
    if !rustix::process::geteuid().is_root() || !std::path::Path::new("/dev/fuse").exists() {
        println!("SKIPPED: hdd needs root and /dev/fuse");
        return Ok(Verdict { bars: Vec::new(), details: json!({}) });
    }
    let fs = PowerLossFs::new(Options::default());
    let disks = Disks::rotating(sandbox, &fs, COPIES, OSD_BYTES_MIN.max(args.bytes * 2), WriteCache::On)?;
    println!("\n== an aged volume of {} MiB; three OSDs on {}", args.bytes >> 20, disks.description);
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let mut library = measure::make_volume(&cluster, "bench", args.bytes)?;
    measure::fill(&mut library, true)?;
    let mut bench = Bench { fs, library, rate: Rate(args.rate) };

    // Before the ageing, so that no background rewrite raises the baseline.
    std::thread::sleep(measure::CALM);
    let alone = bench.beside_client("alone", || {
        let end = Instant::now() + Duration::from_secs(settings.seconds * 5);
        Ok(move |_: &ClusterView| Instant::now() >= end)
    })?;

    cluster.ashlar(&["osd", "kill", &ABSENT_OSD.to_string()])?;
    bench.age(1)?;
    let catch_up = bench.beside_client("catch-up", || cluster.start_osd(ABSENT_OSD).map(|()| is_in_sync))?;

    library::wait_for_usual_primaries(cluster.mds())?;
    // The catch-up has written one copy in order, and the rewrite has worked on the others.
    bench.age(2)?;
    let mut command = Command::new(cluster.program());
    command.args(["scrub", "--deep", "--wait", "--cluster"]).arg(cluster.folder());
    let (sandbox, mut scrub) = (sandbox.clone(), None);
    let deep_scrub = bench.beside_client("deep scrub", || {
        let thread = &*scrub.insert(std::thread::spawn(move || sandbox.run(&mut command)));
        Ok(move |_: &ClusterView| thread.is_finished())
    })?;
    scrub.expect("the phase has started it").join().expect("the thread does not panic")?;

    measure::read_back(&mut bench.library)?;
    bench.library.detach()?;
    cluster.down()?;
    let ratio = |phase: &Phase| {
        Bar::at_most(format!("client p99 beside the {}", phase.name), phase.p99_ms / alone.p99_ms, P99_BAR, "x")
    };
    let bars = vec![ratio(&catch_up), ratio(&deep_scrub)];
    let phases = [alone, catch_up, deep_scrub];
    print!("{}", table(&phases));
    println!("no member was dropped, and all data was right");
    Ok(Verdict { bars, details: json!(phases) })
}

/// The disks are slow only during the phases.
struct Bench {
    fs: PowerLossFs,
    library: Library,
    rate: Rate,
}

impl Bench {
    fn age(&mut self, seed: u64) -> Result<(), BenchError> {
        let blocks = self.library.blocks();
        age::overwrite(&mut self.library, blocks, 100, seed, true)
    }

    /// Runs the client during some work. `start` begins the work, and returns the test for its end.
    fn beside_client<D: Fn(&ClusterView) -> bool>(
        &mut self,
        name: &'static str,
        start: impl FnOnce() -> Result<D, BenchError>,
    ) -> Result<Phase, BenchError> {
        progress::say(name);
        let (watcher, stop) = (self.library.watcher(), Arc::new(AtomicBool::new(false)));
        let before = watcher.view()?;
        self.fs.rotate(Some(Drive::RPM_7200));
        let job = WRITE_QD32.job(self.library.blocks(), Duration::ZERO, true);
        let client = self.library.start(Job {
            write_percent: 50,
            rate: Some(self.rate),
            until: Until::Told(stop.clone()),
            ..job
        })?;
        let watched = start().and_then(|is_done| watch(name, &watcher, before, is_done));
        stop.store(true, Ordering::Relaxed);
        // The requests in flight still count with their full latency.
        let outcome = watched.and_then(|()| self.library.finish(client));
        self.fs.rotate(None);
        let outcome = outcome?;
        let ms = |quantile| outcome.latency.value_at_quantile(quantile) as f64 / 1e6;
        let (seconds, requests) = (outcome.elapsed.as_secs_f64(), outcome.requests());
        Ok(Phase { name, seconds, requests, p50_ms: ms(0.5), p99_ms: ms(0.99), slowest_ms: ms(1.0) })
    }
}

/// Waits for the end of the work, and fails as soon as a member that was in sync no longer is.
fn watch(
    name: &str,
    watcher: &Watcher,
    mut before: ClusterView,
    is_done: impl Fn(&ClusterView) -> bool,
) -> Result<(), BenchError> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        let view = watcher.view()?;
        for (old, new) in before.pgs.values().filter_map(|old| Some((old, view.pgs.get(&old.pg)?))) {
            if let Some(osd) = old.in_sync.iter().find(|osd| !new.is_in_sync(**osd)) {
                let seconds = began.elapsed().as_secs();
                return Err(BenchError::Wrong(format!("{name}: {osd} was dropped from {} after {seconds} s", old.pg)));
            }
        }
        if is_done(&view) {
            return Ok(());
        }
        before = view;
        std::thread::sleep(POLL);
    }
    Err(BenchError::Late { what: format!("the {name}"), waited: TIMEOUT })
}

fn table(phases: &[Phase]) -> String {
    let header = ["client", "", "seconds", "requests", "p50, ms", "p99, ms", "slowest, ms"];
    let mut cells = vec![header.map(str::to_owned).to_vec()];
    cells.extend(phases.iter().map(|phase| {
        let figures = [phase.seconds, phase.requests as f64, phase.p50_ms, phase.p99_ms, phase.slowest_ms];
        [phase.name.to_owned(), String::new()].into_iter().chain(figures.map(|figure| format!("{figure:.0}"))).collect()
    }));
    render(&cells)
}
