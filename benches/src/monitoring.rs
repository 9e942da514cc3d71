//! How the time of a scrape and of the dashboard's requests grows from 1,000 to 10,000 volumes.
//!
//! Both clusters run at once and are asked in turn, so other load on the machine affects them equally. Every volume
//! belongs to one project and is open at the gateway, and every tenth has been read.

use crate::accept::Verdict;
use crate::api::client::{Access, Client};
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::library::{all_in_order, control_runtime};
use crate::measure::{COPIES, RAW_UNUSED};
use crate::progress;
use crate::report::{Bar, render};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_types::control::{AttachMode, ControlRequest};
use ashlar_wire_control::ControlClient;
use serde_json::{Value, json};
use std::io::{self, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const CLIENTS: usize = 4;
const ROUNDS: usize = 101;
/// Lets the gateway report the last volumes, and the API fetch them.
const SETTLE: Duration = Duration::from_secs(10);
const PAGE_REQUESTS: [&str; 15] = [
    "overview",
    "history?range=24h",
    "topology",
    "pools",
    "volumes",
    // The smaller cluster has only 11 matches, and both replies should have the same size.
    "volumes?search=disk-77&limit=10",
    "volumes/ID",
    "volumes/ID/tree",
    "volumes/ID/history?range=1h",
    "volumes/ID/latency",
    "bin",
    "jobs",
    "backups",
    "events",
    "audit",
];

struct Subject {
    cluster: Cluster,
    requests: Vec<Request>,
    /// They keep the volumes open.
    connections: Vec<TcpStream>,
}

struct Request {
    name: String,
    access: Access,
    path: String,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, volumes: usize) -> Result<Verdict, BenchError> {
    crate::process::raise_open_file_limit()?;
    let fewer = volumes / 10;
    println!("\n== scrapes and dashboard requests with {fewer} and {volumes} volumes; medians of {ROUNDS}");
    let runtime = control_runtime()?;
    let small = runtime.block_on(prepare(sandbox, settings, fewer))?;
    let large = runtime.block_on(prepare(sandbox, settings, volumes))?;
    std::thread::sleep(SETTLE);
    let mut cells = vec![vec!["request".to_owned(), format!("ms at {fewer}"), format!("ms at {volumes}")]];
    let (mut bars, mut details) = (Vec::new(), json!({}));
    for (at_small, at_large) in small.requests.iter().zip(&large.requests) {
        let [small_ms, large_ms] = runtime.block_on(median_ms([at_small, at_large]))?;
        cells.push(vec![at_small.name.clone(), format!("{small_ms:.2}"), format!("{large_ms:.2}")]);
        bars.push(Bar::at_most(&at_small.name, large_ms / small_ms, 2.0, "times as long"));
        details[&at_small.name] = json!({ "ms": [small_ms, large_ms] });
    }
    print!("{}", render(&cells));
    for subject in [small, large] {
        drop(subject.connections);
        subject.cluster.down()?;
    }
    Ok(Verdict { bars, figures: Vec::new(), details })
}

async fn median_ms(requests: [&Request; 2]) -> Result<[f64; 2], BenchError> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (request, times) in requests.iter().zip(&mut times) {
            let mut client = Client::connect(&request.access).await?;
            let began = Instant::now();
            client.get(&request.path).await?;
            times.push(began.elapsed());
        }
    }
    Ok(times.map(|mut times| times.select_nth_unstable(ROUNDS / 2).1.as_secs_f64() * 1e3))
}

async fn prepare(sandbox: &Sandbox, settings: &Settings, volumes: usize) -> Result<Subject, BenchError> {
    progress::say(&format!("creating and opening {volumes} volumes"));
    let cluster = start(sandbox, settings, volumes)?;
    let access = crate::api::open_project(&cluster).await?;
    all_in_order((0..CLIENTS).map(|first| create(access.clone(), (first..volumes).step_by(CLIENTS)))).await?;
    let names: Vec<String> = texts(&cluster.ashlar(&["volume", "list"])?, "name");
    if names.len() != volumes {
        return Err(BenchError::Wrong(format!("{volumes} volumes were created, and {} are listed", names.len())));
    }
    let connections = open_all(&cluster, &names).await?;
    let mut requests = scrapes(&cluster)?;
    requests.extend(PAGE_REQUESTS.map(|page| Request {
        name: format!("GET {page}"),
        access: access.clone(),
        path: format!("/admin/v1/{}", page.replace("ID", &names[0])),
    }));
    Ok(Subject { cluster, requests, connections })
}

async fn create(access: Access, numbers: impl Iterator<Item = usize>) -> Result<(), BenchError> {
    let mut client = Client::connect(&access).await?;
    for number in numbers {
        let body = json!({ "volume": { "size": 1, "name": format!("disk-{number}") } });
        client.ask("POST", "/v3/volumes", &body).await?;
    }
    Ok(())
}

/// Starts a cluster whose gateway accepts a connection to each volume.
fn start(sandbox: &Sandbox, settings: &Settings, volumes: usize) -> Result<Cluster, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
    let cluster = Cluster::up(sandbox, &settings.ashlar, &disks)?;
    cluster.down()?;
    let path = cluster.folder().join("gateway/config.toml");
    let config = std::fs::read_to_string(&path).map_err(BenchError::file("read", &path))?;
    let others: Vec<&str> = config.lines().filter(|line| !line.starts_with("nbd_connections_max")).collect();
    let config = format!("nbd_connections_max = {}\n{}\n", 2 * volumes, others.join("\n"));
    std::fs::write(&path, config).map_err(BenchError::file("write", &path))?;
    Cluster::up(sandbox, &settings.ashlar, &disks)
}

async fn open_all(cluster: &Cluster, names: &[String]) -> Result<Vec<TcpStream>, BenchError> {
    let control = ControlClient::of_user(cluster.mds().iter().cloned())?;
    let gateways = cluster.ashlar(&["gateway", "list"])?;
    let (gateway, address) = (texts(&gateways, "name").concat(), texts(&gateways, "nbd_address").concat());
    let open = |(number, export): (usize, String)| {
        let (control, gateway, address) = (control.clone(), gateway.clone(), address.clone());
        async move {
            let name = export.parse().map_err(ashlar_client::OpenError::from)?;
            let (mode, policy) = (AttachMode::Exclusive, Box::default());
            control.request(ControlRequest::Attach { name, gateway, mode, read_only: false, policy }).await?;
            let opened = tokio::task::spawn_blocking(move || connect(&address, &export, number % 10 == 0)).await;
            opened.unwrap_or_else(|error| Err(error.into())).map_err(BenchError::file("read from", "the gateway"))
        }
    };
    all_in_order(names.iter().cloned().enumerate().map(open)).await
}

fn connect(address: &str, export: &str, reads: bool) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let export = nbd::client::handshake(&stream, export.as_bytes())?;
    if reads {
        nbd::client::NbdClient::new(&stream, &export).read_exact(&mut [0; 4096])?;
    }
    Ok(stream)
}

fn scrapes(cluster: &Cluster) -> Result<Vec<Request>, BenchError> {
    let listed = cluster.ashlar(&["metrics"])?;
    let scrape = |role: &str| {
        let daemon = listed["daemons"].as_array()?.iter().find(|daemon| daemon["role"] == role)?;
        let address = daemon["url"].as_str()?.strip_prefix("http://")?.strip_suffix("/metrics")?;
        Some(Request { name: format!("scrape {role}"), access: Access::anonymous(address), path: "/metrics".into() })
    };
    let scrapes: Option<Vec<Request>> = ["mds", "osd", "gateway", "api"].into_iter().map(scrape).collect();
    scrapes.ok_or_else(|| BenchError::Wrong(format!("a daemon serves no metrics: {listed}")))
}

fn texts(list: &Value, key: &str) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|item| item[key].as_str().map(str::to_owned)).collect()
}
