//! What a large cluster costs its metadata leader: when idle, after stalls, for commands and for snapshots.

use super::hollow::{self, Osd};
use super::nodes::Nodes;
use super::schedule::Scheduler;
use super::{OSDS_PER_HOST, count_downs, metric, name, power_cut, wait_for_pending_work};
use crate::accounting::Snapshot;
use crate::error::BenchError;
use crate::library::{all_in_order, load_runtime};
use crate::progress;
use crate::report::{Bar, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_trust::Role;
use ashlar_types::control::{AttachMode, ControlRequest, Provision, VolumeInfo};
use ashlar_types::view::PoolInfo;
use clap::Args;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::time::sleep;

const FEW_VOLUMES: u32 = 500;
/// So many OSDs report blocks of each volume.
const OSDS_PER_VOLUME: u32 = 24;
/// Lets the OSDs find a new leader, and one that they do not find mark them down.
const SETTLE: Duration = Duration::from_secs(15);
/// One thread decodes the first view for all hollow OSDs of a host meanwhile.
const HOST_START_GAP: Duration = Duration::from_millis(500);
/// The schedule's cost is stated for an hourly run over this many volumes.
const SCHEDULED_VOLUMES: f64 = 50_000.0;
/// The metric shows only the turns since the first scrape after this time.
const TURN_REMEMBERED: Duration = Duration::from_secs(65);
const READ_GAP: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Args)]
pub struct LargeArgs {
    /// With 20 hollow OSDs and a hollow gateway each
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(3..=500))]
    hosts: u32,
    /// All are attached, and have data
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(500..=100_000))]
    volumes: u32,
    /// Snapshots that each volume has when commands and turns are timed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=24))]
    snapshots: u32,
    /// Seconds for which the leader is stopped, in turn
    #[arg(long, value_delimiter = ',', default_value = "1,5,30")]
    stalls: Vec<u64>,
    /// Measure only how the whole cluster returns after a power cut
    #[arg(long, conflicts_with_all = ["snapshots", "stalls"])]
    power_cut: bool,
}

struct Bench<'a> {
    settings: &'a Settings,
    nodes: Nodes,
    scheduler: Scheduler,
    osds: Vec<Osd>,
    hosts: u32,
    downs: Arc<AtomicU64>,
    idle_cores: f64,
    bars: Vec<Bar>,
    details: Value,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &LargeArgs) -> Result<Verdict, BenchError> {
    crate::process::raise_open_file_limit()?;
    println!("== three metadata nodes with {} hollow OSDs", args.hosts * OSDS_PER_HOST);
    // Real daemons decode their views on their own cores, so that work must not delay the heartbeats here.
    let (decoder, runtime) = (load_runtime()?, load_runtime()?);
    let mut bench = runtime.block_on(Bench::start(sandbox, settings, args, decoder.handle()))?;
    if args.power_cut {
        runtime.block_on(bench.create_volumes(0..args.volumes))?;
        bench.nodes.kill();
        drop((runtime, decoder));
        return power_cut::run(sandbox, settings, bench.nodes, bench.osds);
    }
    runtime.block_on(async {
        bench.create_volumes(0..FEW_VOLUMES).await?;
        sleep(SETTLE).await;
        let (cores, _) = bench.leader_cost(sleep(SETTLE)).await?;
        bench.idle_cores = cores / SETTLE.as_secs_f64();
        bench.judge("idle leader", bench.idle_cores, 0.25, "cores");
        bench.judge("OSDs marked down at the start", bench.downs.load(Ordering::Relaxed) as f64, 0.0, "");
        for seconds in &args.stalls {
            bench.stall(Some(Duration::from_secs(*seconds))).await?;
        }
        bench.run_schedule(args.snapshots).await?;
        bench.time_a_run_with_expiry().await?;
        let few = bench.times_under_reads().await?;
        bench.create_volumes(FEW_VOLUMES..args.volumes).await?;
        sleep(SETTLE).await;
        if args.snapshots > 1 {
            bench.run_schedule(args.snapshots).await?;
        }
        for ((what, few), (_, many)) in few.into_iter().zip(bench.times_under_reads().await?) {
            bench.note(&format!("{what} with {FEW_VOLUMES} volumes, ms"), few * 1e3);
            let what = format!("{what}, {} volumes against {FEW_VOLUMES}", args.volumes);
            bench.judge(&what, many / few, 3.0, "times as long");
        }
        bench.stall(None).await?;
        let downs = bench.downs.load(Ordering::Relaxed) as f64;
        bench.judge("OSDs marked down in the whole run", downs, 0.0, "");
        Ok(Verdict { bars: bench.bars, details: bench.details })
    })
}

impl Bench<'_> {
    async fn start<'a>(
        sandbox: &Sandbox,
        settings: &'a Settings,
        &LargeArgs { hosts, snapshots, .. }: &LargeArgs,
        decoder: &Handle,
    ) -> Result<Bench<'a>, BenchError> {
        let nodes = Nodes::start(sandbox, &settings.ashlar, &settings.file_parent)?;
        nodes.wait_until_ready().await?;
        let (downs, mut osds) = (count_downs(&nodes.admin), Vec::new());
        progress::say("starting the hollow daemons");
        let host_names = (0..hosts).map(|number| name("host", number).to_string());
        for host in host_names.clone() {
            let credentials = nodes.issue(Role::Osd, &host)?;
            let clients = (0..OSDS_PER_HOST).map(|_| nodes.client(&credentials)).collect::<Result<Vec<_>, _>>()?;
            osds.extend(all_in_order(clients.into_iter().map(|client| Osd::start(client, host.clone()))).await?);
        }
        // The pool would otherwise split its PGs during the measurements.
        nodes.admin.request(ControlRequest::BalancePause { paused: true }).await?;
        let pool: PoolInfo = nodes.admin.call(ControlRequest::pool_create(name("pool", 0), 3, None, None)).await?;
        nodes.admin.request(ControlRequest::PoolSetPgs { name: pool.name.clone(), pgs: Some(pool.pg_count) }).await?;
        nodes.admin.request(ControlRequest::BalancePause { paused: false }).await?;
        let scheduler = Scheduler::new(&nodes.admin, &pool, snapshots).await?;
        // Each new OSD resends all locations, so the watches begin only now.
        for (host, own) in host_names.zip(osds.chunks(OSDS_PER_HOST as usize)) {
            own.iter().for_each(|osd| drop(decoder.spawn(osd.clone().follow_view(osds.len()))));
            hollow::start_gateway(
                nodes.client(&nodes.issue(Role::Gateway, &host)?)?,
                host,
                hollow::FIRST_BOOT,
                decoder,
            )
            .await?;
            sleep(HOST_START_GAP).await;
        }
        Ok(Bench {
            settings,
            nodes,
            scheduler,
            osds,
            hosts,
            downs,
            idle_cores: 0.0,
            bars: Vec::new(),
            details: json!({}),
        })
    }

    fn judge(&mut self, what: &str, value: f64, at_most: f64, unit: &'static str) {
        progress::say(&format!("{what}: {value:.2} {unit}"));
        self.bars.push(Bar::at_most(what, value, at_most, unit));
    }

    fn note(&mut self, what: &str, value: f64) {
        println!("{what}: {value:.2}");
        self.details[what] = json!(value);
    }

    async fn create_volumes(&self, numbers: Range<u32>) -> Result<(), BenchError> {
        progress::say(&format!("creating and attaching {} volumes", numbers.len()));
        let create = |number: u32| {
            let (admin, gateway) = (self.nodes.admin.clone(), name("host", number % self.hosts).to_string());
            let (name, pool) = (name("volume", number), Some(name("pool", 0)));
            let (size, provision, mode) = (20 << 30, Provision::Thin, AttachMode::Exclusive);
            async move {
                let create = ControlRequest::VolumeCreate { name, size, pool, provision, wipe_freed: false };
                let volume: VolumeInfo = admin.call(create).await?;
                let (name, policy) = (volume.name.into(), Box::default());
                admin.request(ControlRequest::Attach { name, gateway, mode, read_only: false, policy }).await?;
                Ok((number, volume.layers[0]))
            }
        };
        for (number, layer) in all_in_order(numbers.map(create)).await? {
            let places = number * OSDS_PER_VOLUME..(number + 1) * OSDS_PER_VOLUME;
            places.for_each(|place| self.osds[place as usize % self.osds.len()].store(layer, 1024));
        }
        Ok(())
    }

    /// The leader's CPU seconds during `work`, and its result.
    async fn leader_cost<T>(&self, work: impl Future<Output = T>) -> Result<(f64, T), BenchError> {
        let leader = [self.nodes.leader().await?.daemon.clone()];
        let (before, result) = (Snapshot::of_daemons(&leader), work.await);
        Ok((before.until(&Snapshot::of_daemons(&leader), 0.0).mds, result))
    }

    /// The median seconds of each command, and the longest turn of the Raft thread under lists and scrapes.
    async fn times_under_reads(&self) -> Result<Vec<(String, f64)>, BenchError> {
        progress::say("timing commands and turns");
        let mut times = Vec::new();
        for line in ["volume show volume-7", "status", "health"] {
            let mut runs = Vec::new();
            for _ in 0..5 {
                // The heartbeats of the hollow OSDs need this thread meanwhile.
                let (began, mut command) = (Instant::now(), self.nodes.command(&self.settings.ashlar, line));
                let output = tokio::task::spawn_blocking(move || command.output()).await.expect("it does not panic");
                let output = output.map_err(BenchError::file("run", &self.settings.ashlar))?;
                // The exit status of `health` only reflects the cluster's health.
                if output.stdout.is_empty() {
                    return Err(BenchError::Wrong(format!("{line}: {}", String::from_utf8_lossy(&output.stderr))));
                }
                runs.push(began.elapsed());
            }
            times.push((format!("`{line}`"), runs.select_nth_unstable(2).1.as_secs_f64()));
        }
        let (address, began) = (&self.nodes.leader().await?.metrics_address, Instant::now());
        let mut turn = metric(address, "raft_longest_turn_seconds").await?;
        while began.elapsed() < TURN_REMEMBERED {
            self.nodes.admin.request(ControlRequest::VolumeList).await?;
            sleep(READ_GAP).await;
            turn = metric(address, "raft_longest_turn_seconds").await?;
        }
        times.push(("the longest turn".to_owned(), turn));
        Ok(times)
    }

    /// Stops the leader for `span`, or kills it.
    async fn stall(&mut self, span: Option<Duration>) -> Result<(), BenchError> {
        let what = span.map_or("killed leader".to_owned(), |span| format!("stall of {} s", span.as_secs()));
        progress::say(&what);
        let leader = self.nodes.leader().await?.daemon.open();
        let leader = leader.ok_or_else(|| BenchError::Wrong("the leader has exited".to_owned()))?;
        let (downs, connections) = (self.downs.load(Ordering::Relaxed), accepted_connections()?);
        leader.signal(if span.is_some() { Signal::STOP } else { Signal::KILL });
        sleep(span.unwrap_or_default()).await;
        leader.signal(Signal::CONT);
        sleep(SETTLE).await;
        let each = (accepted_connections()? - connections) / f64::from(self.hosts * (OSDS_PER_HOST + 1));
        let downs = (self.downs.load(Ordering::Relaxed) - downs) as f64;
        self.judge(&format!("{what}: OSDs marked down"), downs, 0.0, "");
        self.judge(&format!("{what}: new connections"), each, 2.0, "per daemon");
        Ok(())
    }

    async fn time_a_run_with_expiry(&mut self) -> Result<(), BenchError> {
        let leader = self.nodes.leader().await?;
        let (address, leader) = (leader.metrics_address.clone(), [leader.daemon.clone()]);
        let (entries, began) = (metric(&address, "raft_applied_index").await?, Instant::now());
        let before = Snapshot::of_daemons(&leader);
        let volumes = self.run_schedule(1).await? as f64;
        let (seconds, cpu) = (began.elapsed().as_secs_f64(), before.until(&Snapshot::of_daemons(&leader), 0.0).mds);
        let entries = metric(&address, "raft_applied_index").await? - entries;
        let scale = SCHEDULED_VOLUMES / volumes;
        self.note("a run with expiry, scaled to 50,000 volumes: minutes", seconds * scale / 60.0);
        let cores = (cpu * scale + self.idle_cores * (3600.0 - seconds * scale).max(0.0)) / 3600.0;
        self.judge("an hourly schedule, scaled to 50,000 volumes", cores, 0.5, "cores");
        self.judge("a snapshot and its expiry", entries / volumes, 4.0, "log entries");
        Ok(())
    }

    /// Returns the snapshots of the last run, once all barriers and merges have ended.
    async fn run_schedule(&mut self, runs: u32) -> Result<u64, BenchError> {
        let mut taken = 0;
        for _ in 0..runs {
            taken = self.scheduler.run().await?;
            progress::say(&format!("the schedule has taken {taken} snapshots"));
        }
        wait_for_pending_work(&self.nodes.admin).await?;
        Ok(taken)
    }
}

/// By all programs in this network namespace.
fn accepted_connections() -> Result<f64, BenchError> {
    let path = "/proc/net/snmp";
    let text = std::fs::read_to_string(path).map_err(BenchError::file("read", path))?;
    let mut rows = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let mut columns = rows.next().into_iter().flatten().zip(rows.next().into_iter().flatten());
    let count = columns.find(|(name, _)| *name == "PassiveOpens").and_then(|(_, count)| count.parse().ok());
    count.ok_or_else(|| BenchError::Wrong(format!("{path} has no PassiveOpens")))
}
