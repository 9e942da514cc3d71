//! What a mirror costs the source of a busy volume, with its peer up and down.

use super::Measured;
use super::sites::{Sites, now_ms, random};
use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::library::Library;
use crate::load::{Job, Outcome};
use crate::measure::{self, CALM, COPIES, Kind, WRITE_QD1, WRITE_QD32};
use crate::report::Bar;
use crate::settings::Settings;
use ashlar_types::mirror::{MirrorAction, PointId};
use serde_json::json;
use std::time::Duration;

const RPO_SECONDS: u64 = 30;
/// The time between two points.
const CYCLE: Duration = Duration::from_secs(RPO_SECONDS / 2);

fn job(library: &Library, kind: &Kind, time: Duration) -> Job {
    Job { seed: random(), ..kind.job(library.blocks(), time, false) }
}

fn rate(outcome: Outcome) -> f64 {
    outcome.requests() as f64 / outcome.elapsed.as_secs_f64()
}

fn write(library: &mut Library, kind: &Kind, time: Duration) -> Result<f64, BenchError> {
    library.run(job(library, kind, time)).map(rate)
}

/// Two full cycles, between two runs on a volume without a mirror.
pub fn iops(sites: &Sites, settings: &Settings, depths: &[u16]) -> Measured {
    sites.pair(None)?;
    let open = |volume| {
        // The mirrored volume takes up to three times its size.
        sites.east.create_full(volume, settings.volume_bytes / 2)?;
        Library::attach(sites.east.cluster.mds(), volume, None)
    };
    let (mut plain, mut mirrored) = (open("plain")?, open("v")?);
    sites.copy("v", RPO_SECONDS)?;
    let (mut bars, mut details, time) = (Vec::new(), json!({}), Duration::from_secs(settings.seconds));
    for depth in depths {
        let (kind, name) = (Kind { depth: usize::from(*depth), ..WRITE_QD1 }, format!("4k write QD{depth}"));
        let before = write(&mut plain, &kind, time)?;
        write(&mut mirrored, &kind, CYCLE)?;
        let (running, mut lag_ms) = (mirrored.start(job(&mirrored, &kind, 2 * CYCLE))?, 0);
        for _ in 0..RPO_SECONDS {
            std::thread::sleep(Duration::from_secs(1));
            lag_ms = lag_ms.max(sites.west.mirror("v")?.lag_ms(now_ms()).unwrap_or(u64::MAX));
        }
        let with = rate(mirrored.finish(running)?);
        sites.east.change("v", MirrorAction::Sync)?;
        sites.settle(1)?;
        let after = write(&mut plain, &kind, time)?;
        println!("{name}: {with:.0} IOPS mirrored, {before:.0} before and {after:.0} after");
        bars.push(Bar::at_least(format!("{name}: IOPS"), 2.0 * with / (before + after), 0.85, "of unmirrored"));
        bars.push(Bar::at_most(format!("{name}: worst lag"), lag_ms as f64 / 1e3, RPO_SECONDS as f64, "s"));
        details[name] = json!({ "mirrored_iops": with, "plain_iops": [before, after], "lag_ms": lag_ms });
    }
    sites.verify("v")?;
    Ok((bars, details))
}

/// Compares the source early in an outage with the source after five times as many seconds of writes.
pub fn outage(sites: &Sites, settings: &Settings) -> Measured {
    const SIZE: u64 = 128 << 20;
    let Sites { east, west } = sites;
    sites.pair(None)?;
    east.create_full("v", SIZE)?;
    sites.copy("v", 5)?;
    let mut library = Library::attach(east.cluster.mds(), "v", None)?;
    sites.settle(1)?;
    west.cluster.down()?;
    // The worst case: a point that changes every block has just missed the peer, and every block changes again.
    measure::fill(&mut library, false)?;
    east.change("v", MirrorAction::Take { point: PointId(random()) })?;
    measure::fill(&mut library, false)?;
    let mut sample = |seconds| {
        let iops = write(&mut library, &WRITE_QD32, Duration::from_secs(seconds))?;
        std::thread::sleep(CALM);
        let used: u64 = library.watcher().usage()?.iter().map(|(used, _)| used).sum();
        let memory: u64 = east.cluster.memory().iter().map(|(_, resident, _)| resident).sum();
        println!(
            "{seconds} s at {iops:.0} IOPS: {} MiB used on each OSD, {} MiB resident",
            (used / COPIES as u64) >> 20,
            memory >> 20
        );
        Ok::<_, BenchError>([used as f64, memory as f64, iops])
    };
    let (early, late) = (sample(2 * settings.seconds)?, sample(8 * settings.seconds)?);
    let points = east.mirror("v")?.points.len();
    Cluster::up(west.cluster.sandbox(), &settings.ashlar, &west.disks)?;
    sites.settle(1)?;
    sites.verify("v")?;
    let bars = vec![
        Bar::at_most("peer down: points", points as f64, 2.0, "snapshots"),
        Bar::at_most("peer down: space", late[0] / early[0], 1.05, "of early in the outage"),
        Bar::at_most("peer down: memory", late[1] / early[1], 1.1, "of early in the outage"),
    ];
    let pair = |nth: usize| [early[nth], late[nth]];
    Ok((bars, json!({ "used_bytes": pair(0), "resident_bytes": pair(1), "iops": pair(2) })))
}
