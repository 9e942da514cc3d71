//! What the disks write when a snapshot in the middle is deleted whose layer holds data that the next one still reads: it is merged into that.

use super::control::Control;
use super::{Found, MIB, PATIENCE, Shape, fresh_cluster};
use crate::accounting::{Snapshot, Usage};
use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::figures::{Figure, Subject};
use crate::load::{Job, Until};
use crate::measure::{self, COPIES, make_volume};
use crate::progress;
use crate::sandbox::Sandbox;
use crate::settings::Settings;
use serde::Serialize;
use serde_json::json;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(20);
/// To each of the layers above, so that they are not empty.
const WRITES_ABOVE: u64 = 256;

/// The deletion of a snapshot that holds a whole volume.
#[derive(Debug, Serialize)]
pub struct Merged {
    pub seconds: f64,
    pub merge: Usage,
    /// As long a time of nothing.
    pub idle: Usage,
}

pub(super) fn run(sandbox: &Sandbox, settings: &Settings, shape: &Shape) -> Result<Found, BenchError> {
    let cluster = fresh_cluster(sandbox, settings, shape, "deleting a snapshot that holds data")?;
    let Merged { seconds, merge: usage, idle } = merge(&cluster, "merged", shape.volume_bytes, 4096, shape.settle)?;
    cluster.down()?;
    let data = shape.volume_bytes * COPIES as u64;
    let percent = usage.device_bytes.map_or(f64::NAN, |bytes| bytes as f64 / data as f64 * 100.0);
    let mib = |bytes: Option<u64>| bytes.map_or(f64::NAN, |bytes| bytes as f64 / MIB as f64);
    println!(
        "{} MiB in three copies merged in {seconds:.2} s: the disks wrote {:.1} MiB and read {:.1}; in {} s of nothing, {:.2}",
        shape.volume_bytes / MIB,
        mib(usage.device_bytes),
        mib(usage.device_read_bytes),
        idle.seconds.round(),
        mib(idle.device_bytes),
    );
    // Files in RAM are counted by nobody.
    let figures = usage.device_bytes.map(|_| Figure::new(Subject::MergeBytes, percent, usage.others_cores));
    let details = json!({ "data_bytes": data, "seconds": seconds, "merge": usage, "idle": idle });
    Ok(Found { figures: figures.into_iter().collect(), details })
}

/// On a new volume; the layers above the one that goes have a few writes of `request_bytes` each. `settle`: until the disks are quiet.
pub fn merge(
    cluster: &Cluster,
    volume: &str,
    volume_bytes: u64,
    request_bytes: u32,
    settle: Duration,
) -> Result<Merged, BenchError> {
    let control = Control::connect(cluster.mds())?;
    let mut library = make_volume(cluster, volume, volume_bytes)?;
    for (snapshot, writes) in
        [("below", None), ("middle", None), ("above", Some(WRITES_ABOVE)), ("", Some(WRITES_ABOVE))]
    {
        progress::say(&format!("writing what snapshot {snapshot:?} will hold"));
        match writes {
            None => measure::fill(&mut library, true)?,
            Some(count) => {
                let job = Job { random: true, request_bytes, ..measure::sequential(true, library.blocks(), 1, true) };
                library.run(Job { until: Until::Requests(count), ..job }).map(|_| ())?;
            }
        }
        if !snapshot.is_empty() {
            control.snapshot(volume, snapshot)?;
        }
    }
    begin_anew(cluster, settle)?;
    let idle = over(cluster, || {
        std::thread::sleep(settle);
        Ok(())
    })?
    .0;
    let layers = control.volume(volume)?.layers.len();
    progress::say("deleting the middle one");
    let begin = Instant::now();
    let (merge, seconds) = over(cluster, || {
        control.delete_snapshot(volume, "middle")?;
        control.wait_for("merging a layer", PAUSE, |control| {
            let is_gone = control.volume(volume)?.layers.len() < layers && control.view()?.merges.is_empty();
            Ok(is_gone.then_some(()))
        })?;
        let seconds = begin.elapsed().as_secs_f64();
        std::thread::sleep(settle);
        Ok(seconds)
    })?;
    measure::read_back(&mut library)?;
    library.detach()?;
    Ok(Merged { seconds, merge, idle })
}

/// An OSD that has started has written a checkpoint: pages of the index that what was written before has made due are not written during the merge.
fn begin_anew(cluster: &Cluster, settle: Duration) -> Result<(), BenchError> {
    for osd in cluster.osds() {
        cluster.kill_osd(osd)?;
        cluster.start_osd(osd)?;
        cluster.wait_in_sync(PATIENCE)?;
    }
    std::thread::sleep(settle);
    Ok(())
}

fn over<T>(cluster: &Cluster, act: impl FnOnce() -> Result<T, BenchError>) -> Result<(Usage, T), BenchError> {
    let before = Snapshot::take(Some(cluster));
    let result = act()?;
    Ok((before.until(&Snapshot::take(Some(cluster)), 0.0), result))
}
