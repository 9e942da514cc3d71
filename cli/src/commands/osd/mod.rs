//! `ashlar osd`: the OSDs of the cluster, those of this machine, and their disks.

pub mod adopt;
pub mod disk;
pub mod disk_list;
pub mod drain;
pub mod inspect;
pub mod osd_cache;
pub mod osd_set;
pub mod scrub;

use super::pool::space;
use crate::control::{Control, ServiceStatus};
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::placement;
use ashlar_deploy::cluster_file::ClusterFile;
use ashlar_deploy::layout::Layout;
use ashlar_deploy::place::Place;
use ashlar_deploy::up::Services;
use ashlar_deploy::{DeployError, process};
use ashlar_types::control::{CacheReport, CacheStats, Fragmentation};
use ashlar_types::layout::{OsdPlace, Out};
use ashlar_types::monitoring::{MonitorStatus, Startup};
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_types::{OsdId, format_bytes};
use rustix::process::Signal;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

const FOLDER_PATIENCE: Duration = Duration::from_secs(90);
const KILL_PATIENCE: Duration = Duration::from_secs(10);

pub async fn list(control: &Control) -> Result<Output, CliError> {
    let view = control.view().await?;
    let service = control.status().await?;
    let monitor = control.monitor_status().await;
    Ok(Output::new(osd_table(&view, &service, &monitor).render(), osds_json(&view, &service, &monitor)))
}

pub fn osd_table(view: &ClusterView, service: &ServiceStatus, monitor: &MonitorStatus) -> Table {
    let mut head = vec![
        "OSD",
        "STATE",
        "IN",
        "USED",
        "SIZE",
        "COPIES",
        "HOST",
        "RACK",
        "ZONE",
        "CLASS",
        "ADDRESS",
        "EXTENTS/MIB",
        "FREE FRAG",
    ];
    if view.osds.keys().any(|osd| view.drives().has_cache(*osd)) {
        head.extend(["CACHE", "HITS", "DIRTY", "WEAR"]);
    }
    let (mut table, copies) = (Table::new(&head), placement::copies_by_osd(view));
    for osd in view.osds.values() {
        let usage = service.usage.get(&osd.id);
        // The leader keeps the last report of an OSD that is down.
        let age = if osd.up { "" } else { " (last seen)" };
        let used = usage.map_or("-".to_owned(), |usage| format_bytes(usage.used) + age);
        let place = placement::place(view, osd.id);
        let copies = copies.get(&osd.id).unwrap_or(&0).to_string();
        let cells = [
            osd.id.to_string(),
            state(osd, monitor).to_owned(),
            describe_in(&place),
            used,
            format_bytes(osd.capacity),
            copies,
        ];
        let stands = [&osd.host, &place.rack, &place.zone, &placement::class(view, osd.id), &osd.address]
            .map(|text| or_dash(text));
        let fragmentation = monitor.fragmentation.get(&osd.id).copied().unwrap_or_default();
        let scattering = [
            fragmentation.extents_per_mib().map(|extents| format!("{extents:.1}")),
            fragmentation.free_fragmented_percent().map(|percent| format!("{percent:.0} %")),
        ];
        let cache = monitor.caches.get(&osd.id).map(cache_cells).unwrap_or_default();
        let figures = scattering.into_iter().chain(cache).map(|cell| or_dash(&cell.unwrap_or_default()));
        table.row(cells.into_iter().chain(stands).chain(figures).take(head.len()));
    }
    table
}

fn cache_cells(CacheReport { stats, wear_percent, .. }: &CacheReport) -> [Option<String>; 4] {
    [
        Some(format_bytes(stats.size_bytes)),
        stats.hit_percent().map(|percent| format!("{percent:.0} %")),
        Some(format_bytes(stats.dirty_bytes)),
        wear_percent.map(|percent| format!("{percent} %")),
    ]
}

fn cache_json(drives: BTreeSet<String>, report: Option<&CacheReport>) -> Option<CacheJson> {
    (!drives.is_empty()).then(|| CacheJson {
        drives,
        hit_percent: report.and_then(|report| report.stats.hit_percent()),
        wear_percent: report.and_then(|report| report.wear_percent),
        smart_passed: report.and_then(|report| report.smart_passed),
        stats: report.map(|report| report.stats),
    })
}

fn state(osd: &OsdInfo, monitor: &MonitorStatus) -> &'static str {
    match monitor.starting.get(&osd.id) {
        _ if osd.up => "up",
        Some(startup) if startup.is_stuck() => "stuck",
        Some(_) => "starting",
        None => "down",
    }
}

fn fragmentation_json(of: Fragmentation) -> FragmentationJson {
    FragmentationJson {
        extents_per_mib: of.extents_per_mib(),
        free_fragmented_percent: of.free_fragmented_percent(),
        counts: of,
    }
}

/// How much it takes, or why nothing.
fn describe_in(place: &OsdPlace) -> String {
    match place.out {
        Some(out) => format!("out: {}", out_word(out)),
        None => format!("{} %", place.weight),
    }
}

pub fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

pub fn out_word(out: Out) -> &'static str {
    match out {
        Out::Asked => "asked",
        Out::Silent => "silent",
        Out::Removed => "removed",
    }
}

pub fn out_reason(out: Out) -> &'static str {
    match out {
        Out::Asked => "an operator marked it out",
        Out::Silent => "it was down for too long",
        Out::Removed => "it was removed",
    }
}

pub fn osds_json(view: &ClusterView, service: &ServiceStatus, monitor: &MonitorStatus) -> Vec<OsdJson> {
    let copies = placement::copies_by_osd(view);
    let describe = |osd: &OsdInfo| {
        let usage = service.usage.get(&osd.id);
        let place = placement::place(view, osd.id);
        let fragmentation = monitor.fragmentation.get(&osd.id).copied().unwrap_or_default();
        let hardware = monitor.hardware.get(&osd.id).cloned().unwrap_or_default();
        OsdJson {
            id: osd.id.0,
            up: osd.up,
            state: state(osd, monitor),
            starting: monitor.starting.get(&osd.id).copied(),
            address: osd.address.clone(),
            host: osd.host.clone(),
            rack: place.rack.clone(),
            zone: place.zone.clone(),
            class: placement::class(view, osd.id),
            weight: place.weight,
            out: place.out.map(out_word),
            capacity: osd.capacity,
            used: usage.map(|usage| usage.used),
            repaired_blocks: usage.map(|usage| usage.repaired_blocks),
            space: usage.map(space::osd_json),
            lost_blocks: usage.map(|usage| usage.lost_blocks),
            pgs: copies.get(&osd.id).copied().unwrap_or(0),
            fragmentation: usage.map(|_| fragmentation_json(fragmentation)),
            drives: hardware.disk,
            cache: cache_json(hardware.cache, monitor.caches.get(&osd.id)),
        }
    };
    view.osds.values().map(describe).collect()
}

pub fn kill(place: Option<Place>, id: OsdId) -> Result<Output, CliError> {
    let (layout, cluster) = Place::local(place, "osd kill")?;
    let service = cluster.osd_service(id)?;
    let _lock = process::lock_folder(&layout.lock_file(), layout.root(), FOLDER_PATIENCE)?;
    let stopped = layout.stopped_file(service);
    // First, so that no supervisor starts it again in between.
    match std::fs::write(&stopped, "by `ashlar osd kill`\n") {
        // An empty file serves as well.
        Err(error) if ashlar_host_space::is_full(&error) && stopped.exists() => {}
        written => written.map_err(|source| CliError::File { action: "write", path: stopped, source })?,
    }
    let Some(running) = process::running(&layout.pid_file(service))? else {
        return Ok(Output::new(
            format!("{service} was not running"),
            KilledJson { osd: id.0, killed: false, pid: None },
        ));
    };
    running.signal(Signal::KILL)?;
    running.wait(KILL_PATIENCE)?;
    let text = format!("{service} killed; restart it with `ashlar osd start {}`", id.0);
    Ok(Output::new(text, KilledJson { osd: id.0, killed: true, pid: Some(running.pid) }))
}

pub async fn start(place: Option<Place>, id: OsdId) -> Result<Output, CliError> {
    let (layout, _) = Place::local(place, "osd start")?;
    let _lock = process::lock_folder(&layout.lock_file(), layout.root(), FOLDER_PATIENCE)?;
    let cluster = load(&layout)?;
    let service = cluster.osd_service(id)?;
    let was_running = process::running(&layout.pid_file(service))?.is_some();
    let mut services = Services::new(&layout, cluster);
    if let Some(failure) = services.bring_up(&[service]).await?.into_iter().next() {
        return Err(failure.into());
    }
    let text = if was_running { format!("{service} is already running") } else { format!("{service} is up") };
    Ok(Output::new(text, StartedJson { osd: id.0, started: !was_running }))
}

/// Under the folder's lock, so that nobody changes it any more.
fn load(layout: &Layout) -> Result<ClusterFile, CliError> {
    ClusterFile::load(layout)?.ok_or_else(|| DeployError::NoCluster { folder: layout.root().to_owned() }.into())
}

#[derive(Serialize)]
pub struct OsdJson {
    id: u32,
    up: bool,
    state: &'static str,
    starting: Option<Startup>,
    address: String,
    host: String,
    rack: String,
    zone: String,
    class: String,
    weight: u32,
    out: Option<&'static str>,
    capacity: u64,
    used: Option<u64>,
    repaired_blocks: Option<u64>,
    space: Option<space::OsdSpaceJson>,
    lost_blocks: Option<u64>,
    pgs: usize,
    fragmentation: Option<FragmentationJson>,
    drives: BTreeSet<String>,
    cache: Option<CacheJson>,
}

#[derive(Serialize)]
struct CacheJson {
    drives: BTreeSet<String>,
    hit_percent: Option<f64>,
    wear_percent: Option<u8>,
    smart_passed: Option<bool>,
    #[serde(flatten)]
    stats: Option<CacheStats>,
}

#[derive(Serialize)]
struct FragmentationJson {
    extents_per_mib: Option<f64>,
    free_fragmented_percent: Option<f64>,
    #[serde(flatten)]
    counts: Fragmentation,
}

#[derive(Serialize)]
struct KilledJson {
    osd: u32,
    killed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
}

#[derive(Serialize)]
struct StartedJson {
    osd: u32,
    started: bool,
}
