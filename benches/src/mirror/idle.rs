//! The CPU time that idle mirrors add to both clusters, at the lowest RPO.

use super::Measured;
use super::sites::{Sites, now_ms};
use crate::error::BenchError;
use crate::library::{Attachments, Library, create_volumes};
use crate::measure::CALM;
use crate::report::Bar;
use crate::settings::Settings;
use ashlar_types::control::AttachMode;
use ashlar_types::mirror::MirrorSettings;
use serde_json::json;
use std::time::{Duration, Instant};

const RPO_SECONDS: u64 = MirrorSettings::RPO_SECONDS_MIN;

pub fn cpu(sites: &Sites, settings: &Settings, volumes: u32) -> Measured {
    let (mds, names) = (sites.east.cluster.mds(), (0..volumes).map(|nth| format!("v{nth}")).collect::<Vec<_>>());
    let attach = || Library::attach_all(&Attachments::new(mds, &names), AttachMode::Exclusive, None);
    // This process has the sessions, so its time counts as a gateway's would.
    let cores = |what: &str| {
        std::thread::sleep(CALM);
        let before = sites.accounts();
        std::thread::sleep(Duration::from_secs(2 * settings.seconds));
        let usage = before.until(&sites.accounts(), 0.0);
        let [all, mds, api, osds] =
            [usage.processes(), usage.mds, usage.api, usage.osds].map(|cpu| cpu / usage.seconds);
        println!("{what}: {all:.3} cores (metadata {mds:.3}, API {api:.3}, OSDs {osds:.3})");
        all
    };
    create_volumes(mds, names.clone(), 4 << 20)?;
    let detached = cores("detached, no peer");
    let library = attach()?;
    let attached = cores("attached, no peer");
    library.detach()?;
    sites.pair(None)?;
    names.iter().try_for_each(|volume| sites.enable(volume, RPO_SECONDS))?;

    let (mut bars, mut details) = (Vec::new(), json!({}));
    let mut measure = |state: &str, without: f64| {
        let began = Instant::now();
        sites.settle(names.len())?;
        println!("all mirrors were up to date after {:.0} s", began.elapsed().as_secs_f64());
        let revision = sites.west.list(None)?.revision;
        let with = cores(&format!("{state}, mirrored"));
        let (replicas, now) = (sites.west.list(None)?.mirrors, now_ms());
        let active = replicas.iter().filter(|mirror| mirror.revision > revision).count();
        let lag_ms = replicas.iter().map(|mirror| mirror.lag_ms(now).unwrap_or(u64::MAX)).max().unwrap_or(0);
        println!("{active} replicas changed meanwhile");
        bars.push(Bar::at_most(
            format!("{volumes} idle mirrors, {state}: added CPU"),
            (with - without) * 100.0,
            5.0,
            "% of a core",
        ));
        bars.push(Bar::at_most(
            format!("{volumes} idle mirrors, {state}: lag"),
            lag_ms as f64 / 1e3,
            RPO_SECONDS as f64,
            "s",
        ));
        details[state] =
            json!({ "cores": with, "cores_without": without, "lag_ms": lag_ms, "changed_replicas": active });
        Ok::<_, BenchError>(())
    };
    measure("detached", detached)?;
    let library = attach()?;
    measure("attached", attached)?;
    library.close();
    Ok((bars, details))
}
