//! Real daemons while many volumes do the same at once: a restart in place, a host's evacuation, the boot storm after a
//! power cut, and a schedule.

use super::schedule::Scheduler;
use super::{PATIENCE, count_downs, metric, name, wait_for_pending_work};
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::library::{all_in_order, create_volumes, load_runtime};
use crate::noise::median;
use crate::progress;
use crate::report::{Bar, Verdict};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlRequest};
use ashlar_types::view::PoolInfo;
use ashlar_wire_control::ControlClient;
use nbd::client::NbdClient;
use serde_json::{Value, json};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::runtime::Runtime;

const FEW_VOLUMES: u32 = 10;
const VOLUME_BYTES: u64 = 1 << 30;
const OSD_BYTES: u64 = 4 << 30;
const RESTARTS: usize = 5;
/// The number of PGs that a pool gets by itself from 13 OSDs on.
const GUEST_PGS: &str = "256";
const SCHEDULE_OSDS: [usize; 2] = [8, 64];

type Guest = NbdClient<UnixStream>;

struct Herd {
    cluster: Cluster,
    disks: Disks,
    runtime: Runtime,
    control: ControlClient,
}

pub fn run(sandbox: &Sandbox, settings: &Settings, volumes: u32) -> Result<Verdict, BenchError> {
    crate::process::raise_open_file_limit()?;
    let (mut bars, mut details) = (Vec::new(), json!({}));
    Herd::start(sandbox, settings, 3, volumes)?.measure_guests(volumes, &mut bars, &mut details)?;
    let mut flushes = Vec::new();
    for osds in SCHEDULE_OSDS {
        let herd = Herd::start(sandbox, settings, osds, volumes)?;
        let each = herd.flushes_of_a_schedule(osds, &mut bars)? / f64::from(volumes);
        note(&mut details, &format!("flushes per volume in a schedule, {osds} OSDs"), each);
        flushes.push(each);
    }
    bars.push(Bar::at_most("flushes of a schedule, 64 OSDs against 8", flushes[1] / flushes[0], 2.0, "times as many"));
    Ok(Verdict { bars, details })
}

fn note(details: &mut Value, what: &str, value: f64) {
    println!("{what}: {value:.2}");
    details[what] = json!(value);
}

impl Herd {
    fn start(sandbox: &Sandbox, settings: &Settings, osds: usize, volumes: u32) -> Result<Herd, BenchError> {
        println!("== {volumes} volumes on {osds} OSDs");
        let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, osds, OSD_BYTES, 1 << 20)?;
        let cluster = Cluster::up_with(sandbox, &settings.ashlar, &disks, &["--gateways=2".to_owned()])?;
        let names = (0..volumes).map(|number| name("volume", number).to_string());
        create_volumes(cluster.mds(), names.collect(), VOLUME_BYTES)?;
        let runtime = load_runtime()?;
        let control = runtime.block_on(async { ControlClient::of_user(cluster.mds().iter().cloned()) })?;
        Ok(Herd { cluster, disks, runtime, control })
    }

    fn measure_guests(self, volumes: u32, bars: &mut Vec<Bar>, details: &mut Value) -> Result<(), BenchError> {
        self.cluster.ashlar(&["pool", "set", "default", "--pgs", GUEST_PGS])?;
        self.wait_for_pgs(GUEST_PGS)?;
        let downs = self.runtime.block_on(async { count_downs(&self.control) });
        let (mut guests, mut pauses) = (Vec::new(), Vec::new());
        for numbers in [0..FEW_VOLUMES, FEW_VOLUMES..volumes] {
            guests.extend(connect_all(&self.attach(numbers, "gateway.1", AttachMode::Exclusive)?, 0)?);
            let all = (0..RESTARTS).map(|_| self.restart(&mut guests)).collect::<Result<Vec<_>, _>>()?;
            note(details, &format!("pause of a restart with {} volumes, ms", guests.len()), median(&all));
            pauses.push(median(&all));
        }
        let what = format!("pause of a restart, {volumes} volumes against {FEW_VOLUMES}");
        bars.push(Bar::at_most(what, pauses[1] / pauses[0], 5.0, "times as long"));

        progress::say("moving all guests to another gateway");
        let began = Instant::now();
        let moved = self.attach(0..volumes, "gateway.2", AttachMode::Force)?;
        guests.extend(connect_all(&moved, 1)?);
        note(details, "an evacuation, s", began.elapsed().as_secs_f64());
        bars.push(Bar::at_most("OSDs marked down", downs.load(Ordering::Relaxed) as f64, 0.0, ""));

        progress::say("killing all daemons, and starting all guests at once");
        self.kill_all();
        Cluster::up(self.cluster.sandbox(), self.cluster.program(), &self.disks)?;
        let (began, downs) = (Instant::now(), self.runtime.block_on(async { count_downs(&self.control) }));
        connect_all(&moved, 1)?;
        note(details, "a boot storm, s", began.elapsed().as_secs_f64());
        bars.push(Bar::at_most("OSDs marked down in a boot storm", downs.load(Ordering::Relaxed) as f64, 0.0, ""));
        self.cluster.destroy()
    }

    fn kill_all(&self) {
        let processes: Vec<_> = self.cluster.daemons().iter().filter_map(|daemon| daemon.open()).collect();
        processes.iter().for_each(|process| process.kill());
        processes.iter().for_each(|process| _ = process.wait(PATIENCE));
    }

    fn wait_for_pgs(&self, count: &str) -> Result<(), BenchError> {
        let began = Instant::now();
        while self.cluster.ashlar(&["status"])?["pgs"]["active"].as_u64() != count.parse().ok() {
            if began.elapsed() > PATIENCE {
                return Err(BenchError::Late { what: "splitting the PGs".to_owned(), waited: PATIENCE });
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        Ok(())
    }

    fn attach(&self, numbers: Range<u32>, gateway: &str, mode: AttachMode) -> Result<Vec<AttachmentInfo>, BenchError> {
        let attach = |number| {
            let (name, gateway, policy) = (name("volume", number).into(), gateway.to_owned(), Box::default());
            let (control, request) =
                (self.control.clone(), ControlRequest::Attach { name, gateway, mode, read_only: false, policy });
            async move { Ok(control.call(request).await?) }
        };
        self.runtime.block_on(async { all_in_order(numbers.map(attach)).await })
    }

    /// Returns the milliseconds until the last guest was served again. The command fails if it loses a connection.
    fn restart(&self, guests: &mut [Guest]) -> Result<f64, BenchError> {
        let restarted = self.cluster.ashlar(&["gateway", "restart", "gateway.1"])?;
        for guest in guests {
            replace_block(guest, 1).map_err(BenchError::file("use", "a connection after the restart"))?;
        }
        restarted[0]["milliseconds"].as_f64().ok_or_else(|| BenchError::Wrong(format!("no time in {restarted}")))
    }

    /// The flushes of all OSDs in one run that takes a snapshot of each volume and deletes the previous one. Writes count
    /// as flushes, because an OSD writes its log through to the medium, and no guest writes meanwhile.
    fn flushes_of_a_schedule(self, osd_count: usize, bars: &mut Vec<Bar>) -> Result<f64, BenchError> {
        self.cluster.wait_in_sync(PATIENCE)?;
        // The API daemon would take part in the runs of the schedule.
        self.cluster.process("api")?.kill();
        let listed = self.cluster.ashlar(&["metrics"])?;
        let osds = listed["daemons"].as_array().into_iter().flatten().filter(|daemon| daemon["role"] == "osd");
        let urls = osds.map(|osd| osd["url"].as_str().unwrap_or_default());
        let addresses: Vec<_> =
            urls.map(|url| url.trim_start_matches("http://").trim_end_matches("/metrics")).collect();
        let downs = self.runtime.block_on(async { count_downs(&self.control) });
        let flushes = self.runtime.block_on(async {
            let pools: Vec<PoolInfo> = self.control.call(ControlRequest::PoolList).await?;
            let (mut scheduler, mut totals) = (Scheduler::new(&self.control, &pools[0], 1).await?, [0.0; 2]);
            for total in &mut totals {
                let (began, taken) = (Instant::now(), scheduler.run().await?);
                wait_for_pending_work(&self.control).await?;
                progress::say(&format!("{taken} snapshots in {:.0} s", began.elapsed().as_secs_f64()));
                for address in &addresses {
                    *total += metric(address, "osd_disk_flushes_total").await?;
                    *total += metric(address, "osd_disk_writes_total").await?;
                }
            }
            Ok::<_, BenchError>(totals[1] - totals[0])
        })?;
        if flushes == 0.0 {
            return Err(BenchError::Wrong("the OSDs have counted no flush, so there is nothing to compare".to_owned()));
        }
        let what = format!("OSDs marked down in a schedule, of {osd_count}");
        bars.push(Bar::at_most(what, downs.load(Ordering::Relaxed) as f64, 0.0, ""));
        self.cluster.destroy().map(|()| flushes)
    }
}

/// Connects a guest to each volume at the same time. Its first block must hold `expected` in every byte.
fn connect_all(attachments: &[AttachmentInfo], expected: u8) -> Result<Vec<Guest>, BenchError> {
    let connect = |attachment: &AttachmentInfo| {
        let stream = UnixStream::connect(&attachment.nbd_socket)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let export = nbd::client::handshake(&stream, attachment.name.to_string().as_bytes())?;
        let mut guest = NbdClient::new(stream, &export);
        replace_block(&mut guest, expected).map(|()| guest)
    };
    std::thread::scope(|threads| {
        let guests: Vec<_> = attachments.iter().map(|it| (it, threads.spawn(move || connect(it)))).collect();
        let joined = guests.into_iter().map(|(it, guest)| (it, guest.join().expect("it does not panic")));
        joined.map(|(it, guest)| guest.map_err(BenchError::file("use", it.name.to_string()))).collect()
    })
}

/// Checks the first block, and fills it with ones.
fn replace_block(guest: &mut Guest, expected: u8) -> io::Result<()> {
    let mut block = [0; 4096];
    guest.seek(SeekFrom::Start(0))?;
    guest.read_exact(&mut block)?;
    if block != [expected; 4096] {
        return Err(io::Error::other("the first block has the wrong data"));
    }
    guest.seek(SeekFrom::Start(0))?;
    guest.write_all(&[1; 4096])
}
