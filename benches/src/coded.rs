//! An erasure-coded pool beside a replicated one and the raw device, on disks of the same kind: the jobs, reads without a shard, destaging and space.

use crate::accounting::{Snapshot, Usage};
use crate::bare;
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::error::BenchError;
use crate::library::Library;
use crate::measure::{self, COPIES, Kind, RAW_UNUSED, READ_1M, READ_QD1, READ_QD32, WRITE_1M, WRITE_QD1, WRITE_QD32};
use crate::progress;
use crate::report::{Row, Verdict, table};
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use ashlar_types::OsdId;
use ashlar_types::erasure::Code;
use serde_json::json;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(600);
/// Between two looks at the overlay, and as long as the OSDs take to tell of it.
const LOOK: Duration = Duration::from_secs(1);
/// Reads first, while all data is in stripes.
const JOBS: [Kind; 6] = [READ_QD1, READ_QD32, READ_1M, WRITE_1M, WRITE_QD1, WRITE_QD32];
const MIB: f64 = (1 << 20) as f64;

pub fn run(sandbox: &Sandbox, settings: &Settings, code: Code) -> Result<Verdict, BenchError> {
    let keep = sandbox.len();
    let time = Duration::from_secs(settings.seconds);
    let raw = raw(sandbox, settings, time)?;
    let bare = bare_writes(sandbox, settings, code, time)?;
    sandbox.clean_to(keep);

    let (cluster, mut library) = filled(sandbox, settings, None)?;
    let replicated = jobs(&cluster, &mut library, time, "3 copies")?;
    library.detach()?;
    cluster.down()?;
    sandbox.clean_to(keep);

    let (cluster, mut library) = filled(sandbox, settings, Some(code))?;
    let coded = jobs(&cluster, &mut library, time, &code.to_string())?;
    let (destaged, destaging) = destage(&cluster)?;
    // What destaging has replaced is free at the next checkpoint.
    std::thread::sleep(measure::CALM);
    let space = sum_of_osds(&cluster, &["data", "index"])? / settings.volume_bytes as f64;
    let in_order = Kind { name: "4k write QD32 in order", random: false, ..WRITE_QD32 };
    let in_order = job(&cluster, &mut library, &in_order, time, &code.to_string())?;
    let (dense, destaging_dense) = destage(&cluster)?;
    let degraded = read_degraded(&cluster, &mut library, time)?;
    library.detach()?;
    cluster.down()?;

    let rows: Vec<Row> = raw.into_iter().chain(replicated).chain(coded).chain([in_order, degraded]).collect();
    print!("{}", table(&rows));
    for (members, us) in bare {
        println!("a bare 4k write at QD1, only sockets and {members} disks: {us:.0} us");
    }
    for (what, bytes, usage) in [("scattered blocks", destaged, &destaging), ("whole rows", dense, &destaging_dense)] {
        let (mib, seconds) = (bytes / MIB, usage.seconds);
        println!(
            "{mib:.0} MiB of {what} were destaged in {seconds:.0} s, {:.1} ms of processor time each",
            usage.osds * 1e3 / mib
        );
    }
    println!("after destaging, data and index take {space:.2} times the volume's size");
    let details = json!({ "rows": rows, "destaging": destaging, "space": space, "bare_write_us": bare });
    Ok(Verdict { bars: Vec::new(), details })
}

/// One more disk of the kind that the OSDs get.
fn raw(sandbox: &Sandbox, settings: &Settings, time: Duration) -> Result<Vec<Row>, BenchError> {
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, 0, 0, settings.volume_bytes)?;
    measure::raw(sandbox, &disks.raw, settings.volume_bytes, time)
}

/// With all members, for whom our writes wait (decision 063), and with the holders of the overlay alone.
fn bare_writes(
    sandbox: &Sandbox,
    settings: &Settings,
    code: Code,
    time: Duration,
) -> Result<[(usize, f64); 2], BenchError> {
    let [all, holders] = [code.shards(), code.parity() + 1].map(usize::from);
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, all, RAW_UNUSED, RAW_UNUSED)?.osds;
    Ok([(all, bare::write_us(&disks, time)?), (holders, bare::write_us(&disks[..holders], time)?)])
}

fn filled(sandbox: &Sandbox, settings: &Settings, code: Option<Code>) -> Result<(Cluster, Library), BenchError> {
    let osds = code.map_or(COPIES, |code| code.shards().into());
    let disks = Disks::make(sandbox, settings.medium, &settings.file_parent, osds, settings.osd_bytes, RAW_UNUSED)?;
    let options: Vec<String> = code.map(|code| format!("--ec={code}")).into_iter().collect();
    println!("\n== {osds} OSDs on {} {}", disks.description, options.concat());
    let cluster = Cluster::up_for_rates(sandbox, settings, &disks, &options)?;
    let mut library = measure::make_volume(&cluster, "bench", settings.volume_bytes)?;
    measure::fill(&mut library, false)?;
    Ok((cluster, library))
}

fn jobs(cluster: &Cluster, library: &mut Library, time: Duration, pool: &str) -> Result<Vec<Row>, BenchError> {
    JOBS.iter().map(|kind| job(cluster, library, kind, time, pool)).collect()
}

fn job(cluster: &Cluster, library: &mut Library, kind: &Kind, time: Duration, pool: &str) -> Result<Row, BenchError> {
    let name = format!("{}, {pool}", kind.name);
    progress::say(&name);
    let job = kind.job(library.blocks(), time, false);
    measure::library_row(cluster, library, &name, job)
}

/// Waits until the overlay is empty. Gives how many bytes it had, and what that took.
fn destage(cluster: &Cluster) -> Result<(f64, Usage), BenchError> {
    progress::say("destaging");
    let overlay = || cluster.ashlar(&["status"]).map(|status| status["overlay"]["bytes"].as_f64().unwrap_or(f64::NAN));
    std::thread::sleep(LOOK);
    let (bytes, before, begin) = (overlay()?, Snapshot::take(Some(cluster)), Instant::now());
    while overlay()? != 0.0 {
        if begin.elapsed() > PATIENCE {
            return Err(BenchError::Late { what: "destaging".to_owned(), waited: PATIENCE });
        }
        std::thread::sleep(LOOK);
    }
    Ok((bytes, before.until(&Snapshot::take(Some(cluster)), 0.0)))
}

fn sum_of_osds(cluster: &Cluster, parts: &[&str]) -> Result<f64, BenchError> {
    let status = cluster.ashlar(&["status"])?;
    let spaces = status["osds"].as_array().into_iter().flatten().map(|osd| &osd["space"]);
    Ok(spaces.flat_map(|space| parts.iter().map(|part| space[*part].as_f64().unwrap_or(f64::NAN))).sum())
}

fn read_degraded(cluster: &Cluster, library: &mut Library, time: Duration) -> Result<Row, BenchError> {
    let osd = cluster.osds().next().map(OsdId).ok_or_else(|| BenchError::Wrong("there is no OSD".to_owned()))?;
    cluster.kill_osd(osd.0)?;
    library.watcher().wait_for(&format!("going on without {osd}"), PATIENCE, |view| {
        view.pgs.values().all(|pg| pg.primary.is_some_and(|primary| primary != osd))
    })?;
    // New primaries look at all their chunks first.
    library.run(READ_QD32.job(library.blocks(), LOOK, false))?;
    job(cluster, library, &READ_QD32, time, "a shard lost")
}
