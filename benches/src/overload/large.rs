//! What a large cluster costs its metadata leader: when idle, after stalls, for commands and for snapshots.

use super::hollow::{self, Osd};
use super::nodes::Nodes;
use super::{count_downs, metric};
use crate::accept::Verdict;
use crate::accounting::Snapshot;
use crate::error::BenchError;
use crate::library::{all_in_order, load_runtime};
use crate::progress;
use crate::report::Bar;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_trust::Role;
use ashlar_types::control::{AttachMode, ControlRequest, Provision, VolumeInfo};
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, Revision};
use clap::Args;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::time::sleep;

const OSDS_PER_HOST: u32 = 20;
const POOLS: u32 = 2;
const FEW_VOLUMES: u32 = 500;
/// So many OSDs report blocks of each volume.
const OSDS_PER_VOLUME: u32 = 24;
/// Lets the OSDs find a new leader, and one that they do not find mark them down.
const SETTLE: Duration = Duration::from_secs(15);
/// One thread decodes the first view for all hollow OSDs of a host meanwhile.
const HOST_START_GAP: Duration = Duration::from_millis(500);
const SNAPSHOTS: u32 = 10;
const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Args)]
pub struct LargeArgs {
    /// With 20 hollow OSDs and a hollow gateway each
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(3..=500))]
    hosts: u32,
    /// All are attached, and have data
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(500..=80_000))]
    volumes: u32,
    /// Seconds for which the leader is stopped, in turn
    #[arg(long, value_delimiter = ',', default_value = "1,5,30")]
    stalls: Vec<u64>,
}

struct Bench<'a> {
    settings: &'a Settings,
    nodes: Nodes,
    osds: Vec<Osd>,
    hosts: u32,
    downs: Arc<AtomicU64>,
    bars: Vec<Bar>,
    details: Value,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, args: &LargeArgs) -> Result<Verdict, BenchError> {
    crate::process::raise_open_file_limit()?;
    println!("== three metadata nodes with {} hollow OSDs", args.hosts * OSDS_PER_HOST);
    // Real daemons decode their views on their own cores, so that work must not delay the heartbeats here.
    let decoder = load_runtime()?;
    load_runtime()?.block_on(async {
        let mut bench = Bench::start(sandbox, settings, args.hosts, decoder.handle()).await?;
        bench.create_volumes(0..FEW_VOLUMES).await?;
        sleep(SETTLE).await;
        let (cores, _) = bench.leader_cost(sleep(SETTLE)).await?;
        bench.judge("idle leader", cores / SETTLE.as_secs_f64(), 0.25, "cores");
        bench.judge("OSDs marked down at the start", bench.downs.load(Ordering::Relaxed) as f64, 0.0, "");
        let few = bench.command_times()?;
        for seconds in &args.stalls {
            bench.stall(Some(Duration::from_secs(*seconds))).await?;
        }
        bench.snapshots().await?;
        bench.create_volumes(FEW_VOLUMES..args.volumes).await?;
        sleep(SETTLE).await;
        for ((line, few), (_, many)) in few.into_iter().zip(bench.command_times()?) {
            bench.note(&format!("`{line}` with {FEW_VOLUMES} volumes, ms"), few * 1e3);
            let what = format!("`{line}`, {} volumes against {FEW_VOLUMES}", args.volumes);
            bench.judge(&what, many / few, 3.0, "times as long");
        }
        bench.stall(None).await?;
        let downs = bench.downs.load(Ordering::Relaxed) as f64;
        bench.judge("OSDs marked down in the whole run", downs, 0.0, "");
        Ok(Verdict { bars: bench.bars, figures: Vec::new(), details: bench.details })
    })
}

fn name(kind: &str, number: u32) -> Name {
    Name::new(&format!("{kind}-{number}")).expect("letters, digits and a dash")
}

impl Bench<'_> {
    async fn start<'a>(
        sandbox: &Sandbox,
        settings: &'a Settings,
        hosts: u32,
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
        for pool in 0..POOLS {
            nodes.admin.request(ControlRequest::pool_create(name("pool", pool), 3, None, None)).await?;
        }
        // Each new OSD resends all locations, so the watches begin only now.
        for (host, own) in host_names.zip(osds.chunks(OSDS_PER_HOST as usize)) {
            own.iter().for_each(|osd| drop(decoder.spawn(osd.clone().follow_view())));
            hollow::start_gateway(nodes.client(&nodes.issue(Role::Gateway, &host)?)?, host, decoder).await?;
            sleep(HOST_START_GAP).await;
        }
        Ok(Bench { settings, nodes, osds, hosts, downs, bars: Vec::new(), details: json!({}) })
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
            let (name, pool) = (name("volume", number), Some(name("pool", number % POOLS)));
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

    /// The median seconds of each command.
    fn command_times(&self) -> Result<Vec<(&'static str, f64)>, BenchError> {
        let median = |line: &'static str| {
            let mut times = Vec::new();
            for _ in 0..5 {
                let (began, output) = (Instant::now(), self.nodes.command(&self.settings.ashlar, line).output());
                let output = output.map_err(BenchError::file("run", &self.settings.ashlar))?;
                // The exit status of `health` only reflects the cluster's health.
                if output.stdout.is_empty() {
                    return Err(BenchError::Wrong(format!("{line}: {}", String::from_utf8_lossy(&output.stderr))));
                }
                times.push(began.elapsed());
            }
            Ok((line, times.select_nth_unstable(2).1.as_secs_f64()))
        };
        ["volume show volume-7", "status", "health"].into_iter().map(median).collect()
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

    /// Takes a snapshot of some volumes at once, and deletes these snapshots.
    async fn snapshots(&mut self) -> Result<(), BenchError> {
        progress::say("taking and deleting snapshots");
        let address = self.nodes.leader().await?.metrics_address.clone();
        let (entries, began) = (metric(&address, "raft_applied_index").await?, Instant::now());
        let work = async {
            let name = name("snapshot", 1);
            let create =
                |volume| ControlRequest::SnapshotCreate { volume, name: name.clone(), taken_at: 0, thin: false };
            self.ask_for_each_volume(create).await?;
            self.ask_for_each_volume(|volume| ControlRequest::SnapshotDelete { volume, name: name.clone() }).await
        };
        let (seconds, result) = self.leader_cost(work).await?;
        result?;
        let entries = metric(&address, "raft_applied_index").await? - entries;
        self.note("a snapshot and its deletion: seconds", began.elapsed().as_secs_f64() / f64::from(SNAPSHOTS));
        self.note("a snapshot and its deletion: leader's CPU seconds", seconds / f64::from(SNAPSHOTS));
        self.judge("a snapshot and its deletion", entries / f64::from(SNAPSHOTS), 4.0, "log entries");
        Ok(())
    }

    /// Returns when all barriers and merges have ended.
    async fn ask_for_each_volume(&self, request: impl Fn(Name) -> ControlRequest) -> Result<(), BenchError> {
        let ask = |number| {
            let (admin, request) = (self.nodes.admin.clone(), request(name("volume", number)));
            async move { Ok(admin.request_within(request, PATIENCE).await?) }
        };
        all_in_order((0..SNAPSHOTS).map(ask)).await?;
        let (began, mut revision) = (Instant::now(), Revision(0));
        while began.elapsed() < PATIENCE {
            let view: ClusterView = self.nodes.admin.call(ControlRequest::ViewSince { revision }).await?;
            if view.barriers.is_empty() && view.merges.is_empty() {
                return Ok(());
            }
            revision = view.revision;
            sleep(Duration::from_millis(200)).await;
        }
        Err(BenchError::Late { what: "the barriers and merges".to_owned(), waited: PATIENCE })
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
