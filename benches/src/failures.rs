//! What failures cost on five hosts that are network namespaces: stalls of a writer, the loss of the metadata leader, rebuilds with and without a
//! client; and how many commands three metadata nodes decide. All that the writers write is verified.

use crate::accept::Verdict;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::fio;
use crate::library::control_runtime;
use crate::measure::nbd_device;
use crate::report::Bar;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_hosts::{Cluster, Daemon, Guest, Host, HostsError, Load, Network};
use ashlar_trust::Credentials;
use ashlar_types::control::{ControlReply, ControlRequest, Provision};
use ashlar_types::{Name, OsdId, Revision};
use ashlar_wire_control::{ControlClient, ControlClientError};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Enough to meet every PG.
const WRITES: u64 = 2000;
const CREATORS: u32 = 64;
const CREATES_EACH: u32 = 200;
const REBUILD_PATIENCE: Duration = Duration::from_secs(300);
/// Less than the shortest election: a write that had waited for one would show.
const UNNOTICED_S: f64 = 0.1;

struct Bench {
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
    control: ControlClient,
    rounds: u8,
    bars: Vec<Bar>,
    details: Value,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, rounds: u8) -> Result<Verdict, BenchError> {
    in_thread(|| measure(sandbox, settings, rounds))
}

/// For work that enters a network namespace, since its thread stays there.
pub fn in_thread<T: Send>(work: impl FnOnce() -> Result<T, BenchError> + Send) -> Result<T, BenchError> {
    let ended = std::thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|_| Err(BenchError::Wrong("the measuring thread panicked".to_owned())))
}

fn measure(sandbox: &Sandbox, settings: &Settings, rounds: u8) -> Result<Verdict, BenchError> {
    let network = Network::new()?;
    network.enter()?;
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 6, settings.osd_bytes, 1 << 20)?;
    println!("== failures: five hosts, six OSDs on {}", disks.description);
    let paths: Vec<_> = disks.osds.iter().map(|disk| disk.path.clone()).collect();
    let cluster = Cluster::new(network, &settings.ashlar, &disks.folder, &paths)?;
    let credentials = Credentials::load(&cluster.credentials()).map_err(ControlClientError::from)?;
    let control = ControlClient::with_credentials(Cluster::mds_addresses(), Some(credentials))?;
    let mut bench =
        Bench { cluster, runtime: control_runtime()?, control, rounds, bars: Vec::new(), details: json!({}) };

    let mut writer = Guest::start(&bench.cluster, 1, 1, Load::Writes)?;
    bench.stall(&mut writer, "OSD killed", 0.3, |cluster, round| {
        cluster.kill(Daemon::Osd(1 + round % 6));
        Ok(())
    })?;
    bench.stall(&mut writer, "OSD hung", 3.0, |cluster, round| cluster.hang(Daemon::Osd(6 - round % 6)))?;
    bench.stall(&mut writer, "host cut off one way", 3.0, |cluster, round| {
        // The leader's host first, which is the worst; inbound and outbound in turn.
        let host = Host::Storage(1 + (cluster.leader()? - 1 + round / 2) % 3);
        let (one, all) = (vec![host], host.others());
        if round % 2 == 0 { cluster.network.cut(&all, &one) } else { cluster.network.cut(&one, &all) }
    })?;
    bench.lose_leader(&mut writer, false)?;
    bench.lose_leader(&mut writer, true)?;
    writer.finish()?;
    bench.rebuilds(sandbox, settings)?;
    bench.creates()?;
    Ok(Verdict { bars: bench.bars, figures: Vec::new(), details: bench.details })
}

fn create(name: &str) -> ControlRequest {
    let name = Name::new(name).expect("letters, digits and dashes");
    ControlRequest::VolumeCreate { name, size: 1 << 30, pool: None, provision: Provision::Thin, wipe_freed: false }
}

/// Seconds, since the last call.
fn longest_write(writer: &mut Guest) -> Result<f64, BenchError> {
    writer.wait_for(WRITES)?;
    Ok(writer.take_latencies().max() as f64 / 1e6)
}

impl Bench {
    fn ask(&self, request: ControlRequest) -> Result<ControlReply, BenchError> {
        Ok(self.runtime.block_on(self.control.request(request))?)
    }

    fn note_worst(&mut self, what: &str, seconds: &[f64], bar: f64) {
        println!("{what}: {seconds:.3?} s");
        self.details[what] = json!(seconds);
        let worst = seconds.iter().copied().fold(0.0, f64::max);
        self.bars.push(Bar::at_most(format!("{what}, worst of {}", seconds.len()), worst, bar, "s"));
    }

    fn stall(
        &mut self,
        writer: &mut Guest,
        what: &str,
        bar: f64,
        fault: impl Fn(&mut Cluster, u8) -> Result<(), HostsError>,
    ) -> Result<(), BenchError> {
        let mut stalls = Vec::new();
        for round in 0..self.rounds {
            longest_write(writer)?;
            fault(&mut self.cluster, round)?;
            stalls.push(longest_write(writer)?);
            self.cluster.mend()?;
            self.cluster.wait_healthy()?;
        }
        self.note_worst(&format!("stall, {what}"), &stalls, bar);
        Ok(())
    }

    /// Control is back when a client that was connected to the old leader has created a volume.
    fn lose_leader(&mut self, writer: &mut Guest, hangs: bool) -> Result<(), BenchError> {
        let (how, mut data, mut control) = (if hangs { "hung" } else { "killed" }, Vec::new(), Vec::new());
        for round in 0..self.rounds {
            let leader = Daemon::Mds(self.cluster.leader()?);
            longest_write(writer)?;
            self.ask(ControlRequest::PoolList)?;
            let begin = Instant::now();
            if hangs {
                self.cluster.hang(leader)?
            } else {
                self.cluster.kill(leader)
            }
            // A read finds the new leader; a creation that went to the old one would not be sent again.
            self.ask(ControlRequest::PoolList)?;
            self.ask(create(&format!("{how}-{round}")))?;
            control.push(begin.elapsed().as_secs_f64());
            // OSDs that had not found the new leader would be taken for dead by then.
            std::thread::sleep(Duration::from_secs(2));
            data.push(longest_write(writer)?);
            self.cluster.mend()?;
        }
        self.note_worst(&format!("mds leader {how}, longest write"), &data, UNNOTICED_S);
        self.note_worst(&format!("mds leader {how}, control"), &control, 2.0);
        Ok(())
    }

    fn rebuilds(&mut self, sandbox: &Sandbox, settings: &Settings) -> Result<(), BenchError> {
        let mut args = nbd_device(&self.cluster.volume("full", settings.volume_bytes, 2)?).to_vec();
        args.extend([
            "--rw=write".into(),
            "--bs=1m".into(),
            "--iodepth=8".into(),
            format!("--size={}", settings.volume_bytes),
        ]);
        let written = fio::run(sandbox, &args)?;
        let writes = written.bytes as f64 / written.seconds / 1e6;
        let bytes = self.lose_disk(1)?;
        let idle = bytes / self.rebuild(1)? / 1e6;

        let mut writer = Guest::start(&self.cluster, 2, 1, Load::Writes)?;
        longest_write(&mut writer)?;
        writer.wait_for(10 * WRITES)?;
        let usual = writer.take_latencies().quantile(990);
        let bytes = self.lose_disk(3)?;
        longest_write(&mut writer)?;
        let paced = bytes / self.rebuild(3)? / 1e6;
        let beside = writer.take_latencies().quantile(990);
        writer.finish()?;

        println!(
            "1 MiB writes {writes:.0} MB/s; rebuild {idle:.0} MB/s at idle, {paced:.0} MB/s beside a writer, whose p99 goes from {usual} to {beside} us"
        );
        self.details["rebuild"] =
            json!({ "writes_mb_s": writes, "idle_mb_s": idle, "paced_mb_s": paced, "p99_us": [usual, beside] });
        self.bars.push(Bar::at_least("rebuild at idle against 1 MiB writes", 100.0 * idle / writes, 80.0, "%"));
        self.bars.push(Bar::at_most("p99 during a rebuild against before", beside as f64 / usual as f64, 1.5, "x"));
        Ok(())
    }

    /// The bytes of data that it had.
    fn lose_disk(&mut self, id: u8) -> Result<f64, BenchError> {
        // Its next heartbeats tell of the last writes.
        std::thread::sleep(Duration::from_secs(1));
        let usage = match self.ask(ControlRequest::ServiceStatus)? {
            ControlReply::Status(status) => status.usage.into_iter().find(|(osd, _)| *osd == OsdId(id.into())),
            _ => None,
        };
        let (_, usage) = usage.ok_or_else(|| BenchError::Wrong(format!("the leader has not heard of osd.{id}")))?;
        self.cluster.kill(Daemon::Osd(id));
        self.cluster.wait_for("the OSD is down", "osd list", |osds| osds[usize::from(id - 1)]["up"] == false)?;
        Ok(usage.data as f64)
    }

    /// Seconds from `osd out` until every PG has three copies again.
    fn rebuild(&self, id: u8) -> Result<f64, BenchError> {
        let begin = Instant::now();
        self.cluster.ask(&format!("osd out {id}"))?;
        let whole = async {
            let (mut views, mut view) = (self.control.watch(Revision(0)), ashlar_types::view::ClusterView::default());
            while let Some(news) = views.recv().await {
                view.apply(news);
                if view.pgs.values().all(|pg| pg.in_sync.len() == 3) {
                    break;
                }
            }
        };
        let waited = self.runtime.block_on(async { tokio::time::timeout(REBUILD_PATIENCE, whole).await });
        waited.map_err(|_| BenchError::Late { what: format!("rebuilding osd.{id}"), waited: REBUILD_PATIENCE })?;
        Ok(begin.elapsed().as_secs_f64())
    }

    /// By callers that each wait for their own answer, over one connection as in an instance of the volume API.
    fn creates(&mut self) -> Result<(), BenchError> {
        self.ask(ControlRequest::PoolList)?;
        let (begin, mut creators) = (Instant::now(), tokio::task::JoinSet::new());
        for creator in 0..CREATORS {
            let control = self.control.clone();
            let work = async move {
                for nth in 0..CREATES_EACH {
                    control.request(create(&format!("new-{creator}-{nth}"))).await?;
                }
                Ok::<_, BenchError>(())
            };
            creators.spawn_on(work, self.runtime.handle());
        }
        self.runtime.block_on(creators.join_all()).into_iter().collect::<Result<(), _>>()?;
        let rate = f64::from(CREATORS * CREATES_EACH) / begin.elapsed().as_secs_f64();
        self.bars.push(Bar::at_least(format!("volume creates, {CREATORS} callers, three nodes"), rate, 3000.0, "1/s"));
        Ok(())
    }
}
