//! Measures the paths from this host to a pool's OSDs with probes, which touch no disk and no replica.

use super::load::{Kind, Measured, Test};
use super::threads::Threads;
use crate::control::Control;
use crate::error::{CliError, reasons};
use ashlar_client::shell::{Echo, EchoError, EchoSession};
use ashlar_client::{AttachError, Cluster};
use ashlar_types::control::{AttachMode, ControlRequest, VolumeInfo};
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_types::{BLOCK_BYTES, BootId, DiskName, PoolId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// More would not raise the result, which this host's own link bounds.
const OSDS_MAX: usize = 64;

pub struct Network {
    latency: Measured,
    iops: Measured,
    bandwidth: Measured,
    /// The mean round trip to each host that was probed, in microseconds.
    pub hosts: BTreeMap<String, f64>,
}

struct Path {
    osd: OsdInfo,
    echo: Echo,
}

impl Network {
    pub fn like(&self, test: Test) -> &Measured {
        match test.kind {
            Kind::Latency => &self.latency,
            Kind::Iops => &self.iops,
            Kind::Bandwidth => &self.bandwidth,
        }
    }
}

/// `volume` must be detached. It stays attached to a gateway of its own name.
pub async fn measure(
    control: &Control,
    volume: &VolumeInfo,
    threads: &Threads,
    span: Duration,
) -> Result<Network, CliError> {
    let (name, gateway) = (DiskName { volume: volume.name.clone(), snapshot: None }, volume.name.to_string());
    let (mode, policy) = (AttachMode::Exclusive, Box::default());
    control
        .ask(ControlRequest::Attach { name: name.clone(), gateway: gateway.clone(), mode, read_only: true, policy })
        .await?;
    let cluster = Cluster::connect(Arc::new(control.client().clone())).await?;
    let session =
        EchoSession::open(&cluster, &name, &gateway, BootId(1)).await.map_err(|it| AttachError::from(Box::new(it)))?;
    let osds = chosen(&cluster.view(), volume.pool);
    let count = threads.count().min(osds.len());
    let shares = (0..count).map(|first| osds.iter().skip(first).step_by(count).cloned().collect());
    let mut groups = threads.run(shares.map(|osds| connect(session.clone(), osds))).await?;

    // One probe at a time, and so one thread at a time.
    let (mut by_host, each) = (BTreeMap::<String, Vec<Measured>>::new(), span / osds.len().max(1) as u32);
    for turn in 0..count {
        let turns = groups.into_iter().enumerate().map(|(at, paths)| one_by_one(paths, (at == turn).then_some(each)));
        let measured: Vec<Vec<(String, Measured)>>;
        (groups, measured) = threads.run(turns).await?.into_iter().unzip();
        measured.into_iter().flatten().for_each(|(host, part)| by_host.entry(host).or_default().push(part));
    }
    let hosts: BTreeMap<_, _> = by_host.into_iter().map(|(host, parts)| (host, Measured::sum(parts))).collect();
    let latency = Measured { elapsed: span, ..Measured::sum(hosts.values().cloned()) };

    let mut rates = Vec::new();
    for (kind, bytes) in [(Kind::Iops, BLOCK_BYTES as usize), (Kind::Bandwidth, Echo::BYTES_MAX)] {
        // As many bytes are in flight as in the test of the cluster.
        let test = Test { kind, writes: true };
        let depth = (threads.count() * test.depth() * test.bytes() as usize / bytes).div_ceil(osds.len().max(1));
        let (ended, cpu) = threads.time(groups.into_iter().map(|paths| together(paths, bytes, depth, span))).await?;
        let measured: Vec<Measured>;
        (groups, measured) = ended.into_iter().unzip();
        rates.push(Measured { cpu, ..Measured::sum(measured) });
    }
    let [iops, bandwidth] = rates.try_into().expect("two were measured");
    let hosts = hosts.into_iter().map(|(host, measured)| (host, measured.latencies.mean())).collect();
    Ok(Network { latency, iops, bandwidth, hosts })
}

/// The running OSDs of the pool, one of each host before a second one of any.
fn chosen(view: &ClusterView, pool: PoolId) -> Vec<OsdInfo> {
    let members: BTreeSet<_> = view.pgs.values().filter(|it| it.pg.pool == pool).flat_map(|it| &it.members).collect();
    let mut seen = BTreeMap::<&str, usize>::new();
    let running = view.osds.values().filter(|osd| osd.up && members.contains(&osd.id));
    let mut ranked: Vec<_> =
        running.map(|osd| (*seen.entry(&osd.host).and_modify(|it| *it += 1).or_default(), osd)).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(OSDS_MAX).map(|(_, osd)| osd.clone()).collect()
}

async fn connect(session: EchoSession, osds: Vec<OsdInfo>) -> Result<Vec<Path>, CliError> {
    let mut paths = Vec::new();
    for osd in osds {
        paths.push(Path { echo: session.connect(&osd).await.map_err(|error| failed(&osd, &error))?, osd });
    }
    Ok(paths)
}

async fn one_by_one(
    mut paths: Vec<Path>,
    each: Option<Duration>,
) -> Result<(Vec<Path>, Vec<(String, Measured)>), CliError> {
    let mut measured = Vec::new();
    for (path, span) in paths.iter_mut().filter_map(|path| Some((path, each?))) {
        measured.push((path.osd.host.clone(), path.probe(BLOCK_BYTES as usize, 1, span).await?));
    }
    Ok((paths, measured))
}

async fn together(
    paths: Vec<Path>,
    bytes: usize,
    depth: usize,
    span: Duration,
) -> Result<(Vec<Path>, Measured), CliError> {
    let probe = |mut path: Path| async move { path.probe(bytes, depth, span).await.map(|measured| (path, measured)) };
    let ended = paths.into_iter().map(probe).collect::<JoinSet<_>>().join_all().await;
    let (paths, measured): (Vec<_>, Vec<_>) = ended.into_iter().collect::<Result<_, _>>()?;
    Ok((paths, Measured::sum(measured)))
}

impl Path {
    async fn probe(&mut self, bytes: usize, depth: usize, span: Duration) -> Result<Measured, CliError> {
        let (mut measured, began) = (Measured::default(), Instant::now());
        let mut in_flight = VecDeque::from(vec![began; depth]);
        (0..depth).for_each(|_| self.echo.send(bytes));
        while let Some(sent) = in_flight.pop_front() {
            self.echo.receive().await.map_err(|error| failed(&self.osd, &error))?;
            measured.add(bytes, sent, began);
            if measured.elapsed < span {
                in_flight.push_back(Instant::now());
                self.echo.send(bytes);
            }
        }
        Ok(measured)
    }
}

fn failed(osd: &OsdInfo, error: &EchoError) -> CliError {
    let OsdInfo { id, address, .. } = osd;
    CliError::Unavailable { what: format!("cannot probe {id} at {address}: {}; run `ashlar doctor`", reasons(error)) }
}
