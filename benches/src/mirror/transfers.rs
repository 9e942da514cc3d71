//! The bytes and the time of single transfers. Each result is checked with `ashlar mirror verify`.

use super::Measured;
use super::relay::Relay;
use super::sites::{MANUAL_RPO, Sites, now_ms, random};
use crate::error::BenchError;
use crate::noise::median;
use crate::report::Bar;
use crate::settings::Settings;
use ashlar_types::BLOCK_BYTES;
use ashlar_types::mirror::{MirrorAction, MirrorRole, MirrorState, PointId, Resync};
use serde_json::json;
use std::time::Instant;

const MIB: u64 = 1 << 20;
const CYCLES: u64 = 9;

/// The offsets of blocks that are spread evenly, from block `first` on. Single blocks have the most overhead.
fn scattered(size: u64, count: u64, first: u64) -> impl Iterator<Item = u64> {
    (0..count).map(move |nth| nth * (size / count) + first * u64::from(BLOCK_BYTES))
}

pub fn link_bytes(sites: &Sites) -> Measured {
    const SIZE: u64 = 256 * MIB;
    const BLOCKS: u64 = 4096;
    let (Sites { east, west }, relay) = (sites, Relay::default());
    sites.pair(Some(&relay))?;
    east.create_full("v", SIZE)?;
    sites.copy("v", MANUAL_RPO)?;
    let changed = east.write("v", scattered(SIZE, BLOCKS, 0), BLOCK_BYTES)?;
    relay.take_bytes();
    sites.cycle("v")?;
    sites.settle(1)?;
    let cycle = relay.take_bytes();
    sites.verify("v")?;

    // Both sides are written after a forced failover, and only the survivor's writes have to travel.
    west.change("v", MirrorAction::Promote { force: true, point: None })?;
    east.write("v", scattered(SIZE, BLOCKS, 2), BLOCK_BYTES)?;
    west.write("v", scattered(SIZE, BLOCKS, 4), BLOCK_BYTES)?;
    relay.take_bytes();
    east.change("v", MirrorAction::Demote { point: PointId(random()), hand_over: false, force: false })?;
    east.wait("v", "noticing the divergence", |mirror| mirror.state() == MirrorState::Diverged)?;
    east.change("v", MirrorAction::Resync(Resync::Difference))?;
    east.wait("v", "the resync", |mirror| mirror.state() == MirrorState::Mirroring)?;
    east.change("v", MirrorAction::Claim { until: now_ms() + 600_000 })?;
    east.wait("v", "the handover", |mirror| mirror.role == MirrorRole::Primary && mirror.is_flowing())?;
    let failback = relay.take_bytes();
    sites.verify("v")?;

    println!("{changed} bytes changed; the link carried {cycle} for a cycle and {failback} for a failback");
    if cycle.min(failback) < changed {
        return Err(BenchError::Wrong("the data was compressible, or has bypassed the relay".to_owned()));
    }
    let bar = |what, bytes| Bar::at_most(what, bytes as f64 / changed as f64, 1.05, "of the changed bytes");
    let bars = vec![bar("link bytes of a cycle", cycle), bar("link bytes of a failback", failback)];
    Ok((bars, json!({ "changed_bytes": changed, "cycle_bytes": cycle, "failback_bytes": failback })))
}

pub fn cycle_time(sites: &Sites) -> Measured {
    let volumes = [("small", 1 << 30), ("large", 1 << 40)];
    sites.pair(None)?;
    for (volume, size) in volumes {
        sites.east.create(volume, size)?;
        // Both are equally dense, so the large one has 1 GiB of data in 4,096 chunks.
        sites.east.write(volume, scattered(size, size / (256 * MIB), 0), 256 << 10)?;
        sites.copy(volume, MANUAL_RPO)?;
    }
    // Polling dominates a cycle, so the transfer and the CPU time are compared too. The latter includes the merges.
    let mut samples: [[Vec<f64>; 2]; 3] = Default::default();
    for round in 0..CYCLES {
        for (nth, (volume, size)) in volumes.into_iter().enumerate() {
            sites.east.write(volume, scattered(size, MIB / u64::from(BLOCK_BYTES), round), BLOCK_BYTES)?;
            let (before, began) = (sites.accounts(), Instant::now());
            let replica = sites.cycle(volume)?;
            samples[0][nth].push(began.elapsed().as_secs_f64() * 1e3);
            samples[1][nth].push(replica.last_transfer.unwrap_or_default().millis as f64);
            sites.settle(volumes.len())?;
            let usage = before.until(&sites.accounts(), 0.0);
            samples[2][nth].push((usage.processes() - usage.client) * 1e3);
        }
    }
    volumes.iter().try_for_each(|(volume, _)| sites.verify(volume))?;
    let (mut bars, mut details) = (Vec::new(), json!({}));
    for (what, samples) in ["cycle", "transfer", "cpu"].into_iter().zip(samples) {
        let [small, large] = [median(&samples[0]), median(&samples[1])];
        println!("{what}: {small:.0} ms for 1 GiB, {large:.0} ms for 1 TiB; medians of {CYCLES}");
        bars.push(Bar::at_most(format!("1 MiB changed in 1 TiB: {what} time"), large / small, 2.0, "of 1 GiB"));
        details[format!("{what}_ms")] = json!(samples);
    }
    Ok((bars, details))
}

pub fn first_copy(sites: &Sites, settings: &Settings) -> Measured {
    sites.pair(None)?;
    let megabytes = (settings.volume_bytes / MIB * MIB) as f64 / 1e6;
    let rate = |began: Instant| megabytes / began.elapsed().as_secs_f64();
    let began = Instant::now();
    sites.east.create_full("v", settings.volume_bytes)?;
    let write = rate(began);
    let image = sites.east.disks.folder.join("export.raw");
    let mut exports = Vec::new();
    for _ in 0..3 {
        let began = Instant::now();
        sites.east.cluster.ashlar(&["volume", "export", "v", &image.to_string_lossy()])?;
        exports.push(rate(began));
        std::fs::remove_file(&image).map_err(BenchError::file("remove", &image))?;
    }
    let (before, began) = (sites.accounts(), Instant::now());
    let traffic = sites.copy("v", MANUAL_RPO)?.last_transfer.unwrap_or_default();
    let (copy, transfer, export) = (rate(began), megabytes * 1e3 / traffic.millis as f64, median(&exports));
    let usage = before.until(&sites.accounts(), 0.0);
    sites.settle(1)?;
    sites.verify("v")?;
    println!(
        "MB/s: first copy {copy:.0}, its transfer alone {transfer:.0}, export {export:.0}, local writes {write:.0}"
    );
    println!(
        "CPU seconds of the copy: API {:.2}, OSDs {:.2}, metadata {:.2}, kernel threads {:.2}",
        usage.api, usage.osds, usage.mds, usage.kernel_threads
    );
    let rates = json!({ "copy": copy, "transfer": transfer, "exports": exports, "write": write });
    Ok((
        vec![Bar::at_least("rate of the first copy", copy / export, 0.7, "of an export")],
        json!({ "mb_per_s": rates, "usage": usage }),
    ))
}
