//! Two clusters, and the steps of their mirrors. Steps are control requests, because a command's start-up and polling
//! would blur the times.

use super::relay::Relay;
use crate::accounting::Snapshot;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::library::{all_in_order, gateway_name, load_runtime};
use crate::load::noise;
use crate::measure::{COPIES, RAW_UNUSED};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_client::{Disk, OpenError};
use ashlar_test_kit::process::Daemon;
use ashlar_types::control::{AttachMode, ControlReply, ControlRequest};
use ashlar_types::mirror::{
    Mirror, MirrorAction, MirrorChange, MirrorId, MirrorList, MirrorQuery, MirrorSettings, PointId,
};
use ashlar_types::{BootId, Name};
use ashlar_wire_control::ControlClient;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::runtime::Runtime;

/// An RPO at which only the benchmark takes points.
pub const MANUAL_RPO: u64 = 86_400;
const PATIENCE: Duration = Duration::from_secs(600);

/// Real sites do not compete for CPUs. This process and its commands run on those of the source.
pub struct Cpus {
    source: CpuSet,
    replica: CpuSet,
}

impl Cpus {
    pub fn of_sites(are_shared: bool) -> Result<Cpus, BenchError> {
        let all =
            sched_getaffinity(None).map_err(|errno| BenchError::file("read", "the CPU affinity")(errno.into()))?;
        let mut cpus = Cpus { source: all, replica: all };
        if !are_shared {
            if all.count() < 2 {
                return Err(BenchError::Wrong("one CPU cannot be divided; use --shared-cpus".to_owned()));
            }
            for (nth, cpu) in (0..).zip((0..CpuSet::MAX_CPU).filter(|cpu| all.is_set(*cpu))) {
                if nth < all.count() / 2 { cpus.replica.unset(cpu) } else { cpus.source.unset(cpu) }
            }
        }
        Ok(cpus)
    }
}

/// New threads and processes inherit it.
fn pin(cpus: &CpuSet) -> Result<(), BenchError> {
    sched_setaffinity(None, cpus).map_err(|errno| BenchError::file("set", "the CPU affinity")(errno.into()))
}

pub struct Site {
    pub cluster: Cluster,
    pub disks: Disks,
    endpoint: SocketAddr,
    control: ControlClient,
    runtime: Runtime,
}

/// East is the primary, unless a part fails over.
pub struct Sites {
    pub east: Site,
    pub west: Site,
}

impl Sites {
    pub fn up(sandbox: &Sandbox, settings: &Settings, cpus: &Cpus, prefills: bool) -> Result<Sites, BenchError> {
        let start = |cpus| pin(cpus).and_then(|()| Site::up(sandbox, settings, prefills));
        let west = start(&cpus.replica)?;
        Ok(Sites { east: start(&cpus.source)?, west })
    }

    pub fn pair(&self, relay: Option<&Relay>) -> Result<(), BenchError> {
        let address = |site: &Site| {
            let address = relay.map_or(Ok(site.endpoint), |relay| relay.forward_to(site.endpoint));
            address.map(|address| address.to_string()).map_err(BenchError::file("start", "the relay"))
        };
        let issued =
            self.east.cluster.ashlar(&["mirror", "peer", "token", "west", "--advertise", &address(&self.east)?])?;
        let token = issued["token"].as_str().unwrap_or_default();
        self.west
            .cluster
            .ashlar(&["mirror", "peer", "add", "east", token, "--advertise", &address(&self.west)?])
            .map(drop)
    }

    /// The CPU time of both clusters so far.
    pub fn accounts(&self) -> Snapshot {
        let daemons = [&self.east, &self.west].into_iter().flat_map(|site| site.cluster.daemons());
        let unique = |daemon: Daemon| Daemon { name: format!("{}.{}", daemon.name, daemon.pid), ..daemon };
        Snapshot::of_daemons(&daemons.map(unique).collect::<Vec<_>>())
    }

    pub fn enable(&self, volume: &str, rpo_seconds: u64) -> Result<(), BenchError> {
        let settings = MirrorSettings { rpo_seconds, keep: 1, pool: None, notes: Default::default() };
        let action = MirrorAction::Enable { peer: name("west")?, volumes: vec![name(volume)?], settings };
        let change = MirrorChange { id: MirrorId(random()), name: name(volume)?, expected: None, at: now_ms(), action };
        self.east.ask(change.into()).map(drop)
    }

    /// Enables a mirror and waits for its first copy.
    pub fn copy(&self, volume: &str, rpo_seconds: u64) -> Result<Mirror, BenchError> {
        self.enable(volume, rpo_seconds)?;
        self.west.wait(volume, "the first copy", |mirror| mirror.newest().is_some())
    }

    /// Takes a point, and returns the replica once it has arrived.
    pub fn cycle(&self, volume: &str) -> Result<Mirror, BenchError> {
        let point = PointId(random());
        self.east.change(volume, MirrorAction::Take { point })?;
        self.west.wait(volume, "a cycle", |mirror| mirror.point(point).is_some())
    }

    /// Waits until so many mirrors have nothing left to send, and both clusters have merged their old points.
    pub fn settle(&self, mirrors: usize) -> Result<(), BenchError> {
        let is_sent = |mirror: &&Mirror| mirror.points.len() == 1 && mirror.common_point().is_some();
        poll("catching up", Duration::from_millis(100 + mirrors as u64), || {
            let mut is_settled = true;
            for site in [&self.east, &self.west] {
                let list = site.list(None)?;
                let view = site.ask(ControlRequest::ViewSince { revision: Default::default() })?;
                is_settled &= list.changed.is_empty()
                    && list.mirrors.iter().filter(is_sent).count() == mirrors
                    && matches!(view, ControlReply::View(view) if view.merges.is_empty() && view.barriers.is_empty());
            }
            Ok(is_settled.then_some(()))
        })
    }

    /// Fails unless both sides have the same data.
    pub fn verify(&self, volume: &str) -> Result<(), BenchError> {
        self.east.cluster.ashlar(&["mirror", "verify", volume]).map(drop)
    }
}

impl Site {
    fn up(sandbox: &Sandbox, settings: &Settings, prefills: bool) -> Result<Site, BenchError> {
        let disks =
            Disks::make(sandbox, settings.medium, &settings.file_parent, COPIES, settings.osd_bytes, RAW_UNUSED)?;
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let endpoint = free.map_err(BenchError::file("find", "a free port"))?;
        let options = ["--mirror-listen".to_owned(), endpoint.to_string()];
        let cluster = Cluster::up_with(sandbox, &settings.ashlar, &disks, &options)?;
        if prefills {
            disks.fill_holes()?;
        }
        let control = ControlClient::of_user(cluster.mds().iter().cloned())?;
        Ok(Site { cluster, disks, endpoint, control, runtime: load_runtime()? })
    }

    fn ask(&self, request: ControlRequest) -> Result<ControlReply, BenchError> {
        Ok(self.runtime.block_on(self.control.request(request))?)
    }

    pub fn list(&self, volume: Option<&str>) -> Result<MirrorList, BenchError> {
        let query = MirrorQuery { name: volume.map(name).transpose()?, ..MirrorQuery::default() };
        match self.ask(ControlRequest::MirrorList(Box::new(query)))? {
            ControlReply::Mirrors(list) => Ok(*list),
            other => Err(BenchError::Wrong(format!("expected a list of mirrors, but got {other:?}"))),
        }
    }

    pub fn mirror(&self, volume: &str) -> Result<Mirror, BenchError> {
        self.list(Some(volume))?.mirrors.pop().ok_or_else(|| BenchError::Wrong(format!("{volume} is not mirrored")))
    }

    pub fn change(&self, volume: &str, action: MirrorAction) -> Result<(), BenchError> {
        self.ask(self.mirror(volume)?.change(now_ms(), action).into()).map(drop)
    }

    pub fn wait(&self, volume: &str, what: &str, holds: impl Fn(&Mirror) -> bool) -> Result<Mirror, BenchError> {
        poll(what, Duration::from_millis(20), || Ok(self.list(Some(volume))?.mirrors.pop().filter(&holds)))
    }

    pub fn create(&self, volume: &str, bytes: u64) -> Result<(), BenchError> {
        self.cluster.ashlar(&["volume", "create", volume, "--size", &bytes.to_string()]).map(drop)
    }

    /// Writes `len` incompressible bytes at each offset of a detached volume, and returns their sum.
    pub fn write(&self, volume: &str, offsets: impl Iterator<Item = u64>, len: u32) -> Result<u64, BenchError> {
        let (name, noise) = (name(volume)?.into(), noise(random()));
        self.runtime.block_on(async {
            let attach =
                Disk::attach(&self.control, &name, gateway_name(), BootId(random()), AttachMode::Exclusive, false);
            let disk = attach.await.map_err(|error| BenchError::Wrong(format!("cannot attach {volume}: {error}")))?;
            // The noise is longer than a page, so no page contains a repetition.
            let writes = offsets.zip(noise.chunks_exact(len as usize).cycle()).map(|(offset, data)| {
                let (disk, data) = (disk.clone(), noise.slice_ref(data));
                async move {
                    disk.write(offset, data).await.map_err(|reason| BenchError::Io { op: "write", offset, len, reason })
                }
            });
            let count = all_in_order(writes).await?.len() as u64;
            disk.detach().await?;
            Ok(count * u64::from(len))
        })
    }

    pub fn create_full(&self, volume: &str, bytes: u64) -> Result<u64, BenchError> {
        self.create(volume, bytes)?;
        self.write(volume, (0..bytes >> 20).map(|mib| mib << 20), 1 << 20)
    }
}

fn poll<T>(what: &str, pause: Duration, find: impl Fn() -> Result<Option<T>, BenchError>) -> Result<T, BenchError> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        if let Some(found) = find()? {
            return Ok(found);
        }
        std::thread::sleep(pause);
    }
    Err(BenchError::Late { what: what.to_owned(), waited: PATIENCE })
}

fn name(text: &str) -> Result<Name, BenchError> {
    Ok(Name::new(text).map_err(OpenError::from)?)
}

pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}

pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
