//! The volume API over HTTP: what clouds ask of it all day. Lists of a project, single volumes, and new ones until they are there.

pub mod client;

use crate::accept::Verdict;
use crate::accounting::{Snapshot, Usage};
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::figures::{Figure, Subject};
use crate::library::control_runtime;
use crate::load::latencies;
use crate::measure::{COPIES, RAW_UNUSED};
use crate::progress;
use crate::report::{Latency, render};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use client::{Access, Client};
use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, LocalSet};

const CLIENTS: usize = 4;
const MIB: f64 = (1 << 20) as f64;

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// In the project; a list has all of them in one page.
    pub volumes: usize,
    pub osd_bytes: u64,
    /// Of each kind of reads.
    pub time: Duration,
}

impl Shape {
    pub fn whole(settings: &Settings) -> Shape {
        Shape { volumes: 1_000, osd_bytes: settings.osd_bytes, time: Duration::from_secs(settings.seconds) }
    }
}

/// One kind of request.
#[derive(Clone, Debug, Serialize)]
struct Row {
    request: &'static str,
    clients: usize,
    requests: u64,
    per_second: f64,
    /// Microseconds.
    latency: Latency,
    /// Microseconds of processor time for each request.
    cpu_api: f64,
    cpu_mds: f64,
    /// Of who asks.
    cpu_client: f64,
    /// Processors that the API's process kept busy.
    cores_api: f64,
    others_cores: f64,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, shape: &Shape) -> Result<Verdict, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, shape.osd_bytes, RAW_UNUSED)?;
    println!("\n== the volume API, {} volumes; the cluster on {}", shape.volumes, disks.description);
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    let runtime = control_runtime()?;
    let access = runtime.block_on(open_project(&cluster))?;
    let bench = Bench { cluster: &cluster, runtime, access };
    let created = bench.create(shape.volumes)?;
    let listed = bench.list(shape)?;
    let shown = bench.show(shape)?;
    let memory = cluster.memory().into_iter().find(|(name, ..)| name == "api");
    let (_, now, most) = memory.ok_or_else(|| BenchError::Wrong("the API has ended".to_owned()))?;
    cluster.down()?;
    let rows = [created, listed, shown];
    print!("{}", table(&rows));
    println!("memory: api {:.0} MiB, at most {:.0}", now as f64 / MIB, most as f64 / MIB);
    let [created, listed, shown] = &rows;
    let figures = vec![
        Figure::new(Subject::ApiList, listed.per_second, listed.others_cores),
        Figure::new(Subject::ApiShow, shown.per_second, shown.others_cores),
        Figure::new(Subject::ApiShowSlow, shown.latency.p99 / 1e3, shown.others_cores),
        Figure::new(Subject::ApiCreate, created.per_second, created.others_cores),
        Figure::new(Subject::ApiMemory, most as f64 / MIB, 0.0),
    ];
    let details = json!({ "disks": disks.description, "rows": rows, "memory": { "bytes": now, "bytes_most": most } });
    Ok(Verdict { bars: Vec::new(), figures, details })
}

/// Its quotas end nothing that is measured.
pub async fn open_project(cluster: &Cluster) -> Result<Access, BenchError> {
    let access = Access::sign_in(cluster).await?;
    let path = format!("/v3/os-quota-sets/{}", access.project);
    let limits = json!({ "quota_set": { "volumes": -1, "gigabytes": -1 } });
    Client::connect(&access).await?.ask("PUT", &path, &limits).await?;
    Ok(access)
}

struct Bench<'a> {
    cluster: &'a Cluster,
    runtime: Runtime,
    access: Access,
}

impl Bench<'_> {
    /// Each is asked for until it is `available`.
    fn create(&self, volumes: usize) -> Result<Row, BenchError> {
        let left = Cell::new(volumes);
        self.load("POST a volume, until available", CLIENTS, None, async move |client: &mut Client| {
            let Some(rest) = left.get().checked_sub(1) else { return Ok(false) };
            left.set(rest);
            let body = json!({ "volume": { "size": 1, "name": format!("volume {rest}") } });
            let made = client.ask("POST", "/v3/volumes", &body).await?;
            let path = format!("/v3/volumes/{}", made["volume"]["id"].as_str().unwrap_or_default());
            loop {
                let volume = client.get_json(&path).await?;
                match volume["volume"]["status"].as_str() {
                    Some("available") => return Ok(true),
                    Some("creating") => {}
                    _ => return Err(BenchError::Wrong(format!("a new volume is {volume}"))),
                }
            }
        })
    }

    fn list(&self, shape: &Shape) -> Result<Row, BenchError> {
        let path = "/v3/volumes/detail";
        let first = self.runtime.block_on(async { Client::connect(&self.access).await?.get(path).await })?;
        let list: Value = serde_json::from_slice(&first).unwrap_or_default();
        let count = list["volumes"].as_array().map_or(0, Vec::len);
        if count != shape.volumes {
            return Err(BenchError::Wrong(format!("{} volumes were made, and {count} are listed", shape.volumes)));
        }
        self.load("GET all volumes with details", 1, Some(shape.time), async move |client: &mut Client| {
            // Nothing changes meanwhile.
            match client.get(path).await? == first {
                true => Ok(true),
                false => Err(BenchError::Wrong("the list has changed".to_owned())),
            }
        })
    }

    /// One after the other.
    fn show(&self, shape: &Shape) -> Result<Row, BenchError> {
        let list =
            self.runtime.block_on(async { Client::connect(&self.access).await?.get_json("/v3/volumes").await })?;
        let ids = list["volumes"].as_array().into_iter().flatten().filter_map(|volume| volume["id"].as_str());
        let paths: Vec<(String, String)> =
            ids.map(|id| (format!("/v3/volumes/{id}"), format!("\"id\":\"{id}\""))).collect();
        let next = Cell::new(0);
        self.load("GET a volume", CLIENTS, Some(shape.time), async move |client: &mut Client| {
            let (path, id) = &paths[next.replace((next.get() + 1) % paths.len())];
            let volume = client.get(path).await?;
            match volume.windows(id.len()).any(|part| part == id.as_bytes()) {
                true => Ok(true),
                false => Err(BenchError::Wrong(format!("{path} is another volume"))),
            }
        })
    }

    /// Clients that do it again and again until the time is over, or until it says that nothing is left to do. All of them share one thread.
    fn load(
        &self,
        request: &'static str,
        clients: usize,
        time: Option<Duration>,
        once: impl AsyncFn(&mut Client) -> Result<bool, BenchError> + 'static,
    ) -> Result<Row, BenchError> {
        progress::say(request);
        let once = Rc::new(once);
        let load = async {
            let mut connected = Vec::new();
            for _ in 0..clients {
                connected.push(Client::connect(&self.access).await?);
            }
            let before = Snapshot::take(Some(self.cluster));
            let begin = Instant::now();
            let mut running = JoinSet::new();
            for mut client in connected {
                let once = once.clone();
                running.spawn_local(async move {
                    let mut latency = latencies();
                    while time.is_none_or(|time| begin.elapsed() < time) {
                        let sent = Instant::now();
                        if !once(&mut client).await? {
                            break;
                        }
                        latency.saturating_record(u64::try_from(sent.elapsed().as_nanos()).unwrap_or(u64::MAX));
                    }
                    Ok::<Histogram<u64>, BenchError>(latency)
                });
            }
            let mut latency = latencies();
            while let Some(ended) = running.join_next().await {
                let ended = ended.map_err(|error| BenchError::Wrong(format!("a client ended: {error}")))?;
                latency += &ended?;
            }
            Ok::<_, BenchError>((latency, before.until(&Snapshot::take(Some(self.cluster)), 0.0)))
        };
        let (latency, usage) = LocalSet::new().block_on(&self.runtime, load)?;
        Ok(Row::new(request, clients, &latency, &usage))
    }
}

impl Row {
    fn new(request: &'static str, clients: usize, latency: &Histogram<u64>, usage: &Usage) -> Row {
        let requests = latency.len();
        let each = |seconds: f64| seconds * 1e6 / (requests as f64).max(1.0);
        Row {
            request,
            clients,
            requests,
            per_second: requests as f64 / usage.seconds,
            latency: latency.into(),
            cpu_api: each(usage.api),
            cpu_mds: each(usage.mds),
            cpu_client: each(usage.client),
            cores_api: usage.api / usage.seconds,
            others_cores: usage.others_cores + usage.steal_cores,
        }
    }
}

const HEADER: [&str; 11] =
    ["request", "clients", "1/s", "p50 ms", "p99 ms", "max ms", "cpu us: api", "mds", "client", "api cores", "others"];

fn table(rows: &[Row]) -> String {
    let mut cells = vec![HEADER.map(str::to_owned).to_vec()];
    cells.extend(rows.iter().map(|row| {
        let Row { latency, .. } = row;
        let mut cells = vec![row.request.to_owned(), row.clients.to_string(), format!("{:.0}", row.per_second)];
        cells.extend([latency.p50, latency.p99, latency.max].map(|us| format!("{:.2}", us / 1e3)));
        cells.extend([row.cpu_api, row.cpu_mds, row.cpu_client].map(|us| format!("{us:.0}")));
        cells.extend([row.cores_api, row.others_cores].map(|cores| format!("{cores:.2}")));
        cells
    }));
    render(&cells)
}
