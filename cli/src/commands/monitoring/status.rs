//! `ashlar status`: the state of the cluster, followed by its problems.

mod protection;

use super::health;
use crate::commands::cluster::maintenance::Maintenance;
use crate::commands::cluster::up::{self, describe_gateway};
use crate::commands::cluster::upgrade;
use crate::commands::front_end::gateway;
use crate::commands::job;
use crate::commands::layout::{balance, move_job, site};
use crate::commands::osd::{self, osd_table, osds_json, scrub};
use crate::commands::pool::{self, df, pool_json};
use crate::commands::volume::{attachment_json, describe_attachment, wipe, wipe_freed};
use crate::control::{Control, ServiceStatus};
use crate::error::CliError;
use crate::output::Output;
use crate::placement::{self, Moving};
use crate::style;
use ashlar_deploy::cluster_file::GatewayEntry;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::dashboard;
use ashlar_health::pgs::{PgState, PgSummary, pool_state, summarize};
use ashlar_health::{PoolHealth, PoolState, Problem, Report, Severity, Snapshot};
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest, ListKind, ListQuery};
use ashlar_types::dropped::DropReason;
use ashlar_types::job::{JobInfo, JobState};
use ashlar_types::monitoring::{MonitorStatus, Summary};
use ashlar_types::recovery::MoveJob;
use ashlar_types::view::ClusterView;
use ashlar_types::wipe::{WipeInfo, WipeState};
use ashlar_types::{Level, OsdId, format_bytes};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// `ashlar job list` shows all.
const JOBS_SHOWN: usize = 10;
/// `ashlar volume list` shows all.
const ATTACHMENTS_SHOWN: usize = 20;
/// A week of history says nothing about later times.
const FORECAST_DAYS_MAX: f64 = 365.0;

struct Facts {
    level: Level,
    service: ServiceStatus,
    monitor: MonitorStatus,
    view: ClusterView,
    volumes: u64,
    volume_bytes: u64,
    /// Only the first few, unless a program reads the output.
    attachments: Vec<AttachmentInfo>,
    attachment_count: usize,
    space: df::Usage,
    pgs: PgSummary,
    moving: Moving,
    report: Report,
    jobs: Vec<JobInfo>,
    moves: Vec<MoveJob>,
    wipes: Vec<WipeInfo>,
    protection: protection::Summary,
    /// Of this machine's folder, and whether they run; `None` where the cluster is known by its addresses only.
    gateways: Option<Vec<(GatewayEntry, bool)>>,
    /// Of the whole cluster.
    gateways_down: BTreeSet<String>,
}

impl Facts {
    /// Whether there is, or was, a volume that wipes as it frees.
    fn wipes_freed(&self) -> bool {
        self.view.wipe_freed.is_some()
    }
}

pub async fn run(control: &Control, place: &Place) -> Result<Output, CliError> {
    let facts = gather(control, place).await?;
    Ok(Output::new(for_people(&facts), crate::output::is_raw().then(|| for_programs(&facts))))
}

async fn gather(control: &Control, place: &Place) -> Result<Facts, CliError> {
    let snapshot = health::snapshot(control, place).await?;
    let report = ashlar_health::evaluate(&snapshot);
    let protection = protection::Summary::of(&snapshot);
    let space = df::Usage::new(&snapshot.view, &snapshot.space);
    let gateways_down = gateway::down_among(&snapshot.gateways);
    let Snapshot { view, usage, mut jobs, recovery, wipes, monitor, summary, .. } = snapshot;
    let (attachments, attachment_count) = attachments(control, &summary).await?;
    let Summary { volumes, volume_bytes, .. } = summary;
    let service = ServiceStatus { usage, ..control.status().await? };
    // Who asked for it was told, and nothing is to be done.
    jobs.retain(|job| job.state != JobState::Failed);
    let gateways = place.gateways();
    let (pgs, moving) = (summarize(&view), placement::moving(&view));
    let level = upgrade::level(control).await?;
    let moves = recovery.jobs;
    Ok(Facts {
        level,
        space,
        pgs,
        moving,
        report,
        service,
        monitor,
        view,
        volumes,
        volume_bytes,
        attachments,
        attachment_count,
        jobs,
        moves,
        wipes,
        protection,
        gateways,
        gateways_down,
    })
}

async fn attachments(control: &Control, summary: &Summary) -> Result<(Vec<AttachmentInfo>, usize), CliError> {
    let count = summary.attachments as usize;
    if count > ATTACHMENTS_SHOWN && !crate::output::is_raw() {
        let mut query = ListQuery::new(ListKind::Attachments);
        query.limit = ATTACHMENTS_SHOWN as u32;
        if let ControlReply::Page { items, .. } = control.ask(ControlRequest::ListPage(Box::new(query))).await?
            && let ControlReply::Attachments(first) = *items
        {
            return Ok((first, count));
        }
    }
    let all: Vec<AttachmentInfo> = control.call(ControlRequest::AttachmentList { gateway: None }).await?;
    let count = all.len();
    Ok((all, count))
}

fn for_people(facts: &Facts) -> String {
    let mut text = String::new();
    let health = health::show::verdict(&facts.report);
    let view = &facts.view;
    let _ = writeln!(text, "cluster  {} at {}: {health}", view.cluster, view.revision);
    let _ = writeln!(text, "mds      leader {}", facts.service.leader);
    text.extend(facts.report.sites.as_ref().map(site::summary));
    if facts.level < Level::NEWEST {
        let _ = writeln!(text, "upgrade  {}", upgrade::describe(facts.level));
    }
    let up = view.osds.values().filter(|osd| osd.up).count();
    let starting = match facts.monitor.starting.len() {
        0 => String::new(),
        count => format!(", {count} starting"),
    };
    let _ = writeln!(text, "osds     {up} of {} up{starting}", view.osds.len());
    text.push_str(&indent(
        &osd_table(view, &facts.service, &facts.monitor).render_within(crate::output::columns() - 9),
    ));
    for host in Maintenance::all(view) {
        let _ = writeln!(text, "host     {}", style::warning(host.sentence()));
    }
    for (nth, (gateway, runs)) in facts.gateways.iter().flatten().enumerate() {
        let label = if nth == 0 { "gateways" } else { "        " };
        let state = match (*runs, facts.gateways_down.contains(&gateway.name)) {
            (true, false) => describe_gateway(gateway),
            (true, true) => "its process exists, but the metadata leader does not hear it".to_owned(),
            (false, _) => "down; start it with `ashlar up`".to_owned(),
        };
        let _ = writeln!(text, "{label} {}: {state}", gateway.name);
    }
    for (nth, api) in dashboard::instances(&facts.monitor).iter().enumerate() {
        let (label, state) = (if nth == 0 { "api" } else { "" }, if api.up { "" } else { " (down)" });
        let _ = writeln!(text, "{label:8} {}: {}{state}", api.host, api.url);
    }
    let describe_pool = |id| match pool_state(view, id) {
        PoolState::Ok => placement::apart(view, id).describe(),
        state => format!("{}; {} now", placement::apart(view, id).describe(), state.word()),
    };
    let pools: Vec<String> =
        view.pools.values().map(|pool| format!("{} ({})", pool.name, describe_pool(pool.id))).collect();
    let _ = writeln!(text, "pools    {}", if pools.is_empty() { "none".to_owned() } else { pools.join(", ") });
    text += &facts.space.summary();
    for forecast in facts.report.pools.iter().filter_map(describe_forecast) {
        let _ = writeln!(text, "forecast {forecast}");
    }
    let pgs = &facts.pgs;
    let _ = write!(text, "pgs      {} of {} fully in sync", pgs.active, pgs.total);
    for (count, state) in [
        (pgs.degraded, PgState::Degraded),
        (pgs.below_min_size, PgState::BelowMinSize),
        (pgs.too_few_shards, PgState::TooFewShards),
        (pgs.without_primary, PgState::WithoutPrimary),
    ] {
        if count > 0 {
            let _ = write!(text, ", {count} {}", state.word());
        }
    }
    if facts.moving != Moving::default() {
        let _ = write!(text, "\nmoving   {}", balance::describe(&facts.moving));
    }
    if !view.codings.is_empty() {
        let _ = write!(text, "\noverlay  {}", describe_overlay(facts));
    }
    let _ = write!(text, "\nscrub    {}", scrub::summary(view, ashlar_trust::unix_now()));
    let kept = match facts.service.volumes_kept {
        0 => String::new(),
        1 => "; 1 deleted volume is kept for its clones".to_owned(),
        n => format!("; {n} deleted volumes are kept for their clones"),
    };
    let in_bin = match facts.service.volumes_in_bin {
        0 => String::new(),
        n => format!("; {n} in the bin, {}", format_bytes(facts.service.bin_bytes)),
    };
    let _ = writeln!(text, "\nvolumes  {}, {} in total{kept}{in_bin}", facts.volumes, format_bytes(facts.volume_bytes));
    for attachment in facts.attachments.iter().take(ATTACHMENTS_SHOWN) {
        let _ =
            writeln!(text, "         {}: {}", attachment.name, describe_attachment(attachment, &facts.gateways_down));
    }
    if let more @ 1.. = facts.attachment_count.saturating_sub(ATTACHMENTS_SHOWN) {
        let _ = writeln!(text, "         and {more} more; see `ashlar volume list`");
    }
    let _ = write!(text, "{}", facts.protection);
    if !facts.jobs.is_empty() || !facts.moves.is_empty() {
        let _ = writeln!(text, "jobs     {}", facts.jobs.len() + facts.moves.len());
    }
    for work in facts.moves.iter().take(JOBS_SHOWN) {
        let _ = writeln!(text, "         {}", move_job::summary(work, view));
    }
    for work in facts.jobs.iter().take(JOBS_SHOWN) {
        let _ = writeln!(text, "         {}: {}", work.volume_name, job::summary(work));
    }
    let unfinished = || facts.wipes.iter().filter(|wipe| wipe.state != WipeState::Done);
    for (nth, unfinished) in unfinished().take(JOBS_SHOWN).enumerate() {
        let _ = writeln!(text, "{}{}", if nth == 0 { "wipes    " } else { "         " }, wipe::summary(unfinished));
    }
    let waiting = wipe_freed::waiting(view, &facts.service);
    if facts.wipes_freed() {
        let _ = writeln!(text, "freed    {}", wipe_freed::describe(&waiting));
    }
    text + &health::show::problems(&facts.report, dashboard::manual_url(&facts.monitor).as_deref())
}

/// Of erasure-coded pools, in bytes: what is written and not in stripes yet, and the most that this may be.
fn overlay(facts: &Facts) -> (u64, u64) {
    let up = facts.service.usage.iter().filter(|(osd, _)| facts.view.osds.get(osd).is_some_and(|osd| osd.up));
    up.fold((0, 0), |(bytes, most), (_, usage)| (bytes + usage.overlay, most + usage.overlay_max))
}

/// OSDs that lead PGs whose part of it is full, and how many.
fn full_overlays(facts: &Facts) -> Vec<(OsdId, u64)> {
    let up = facts.service.usage.iter().filter(|(osd, _)| facts.view.osds.get(osd).is_some_and(|osd| osd.up));
    up.map(|(osd, usage)| (*osd, usage.overlay_full_pgs)).filter(|(_, pgs)| *pgs > 0).collect()
}

fn describe_overlay(facts: &Facts) -> String {
    let (bytes, most) = overlay(facts);
    let full = full_overlays(facts);
    let leaders: Vec<String> = full.iter().map(|(osd, _)| osd.to_string()).collect();
    let pressed = match full.iter().map(|(_, pgs)| pgs).sum::<u64>() {
        0 => String::new(),
        pgs => format!("; small writes wait for destaging in {pgs} of the PGs of {}", leaders.join(", ")),
    };
    format!("{} of at most {} is not erasure-coded yet{pressed}", format_bytes(bytes), format_bytes(most))
}

fn describe_forecast(pool: &PoolHealth) -> Option<String> {
    let (growth, days) =
        (format_bytes(pool.growth_per_day?), pool.full_in_days.filter(|days| *days < FORECAST_DAYS_MAX)?);
    Some(format!("pool {} is full in {days:.1} days, at {growth} of raw space a day", pool.name))
}

fn gateway_json((gateway, runs): &(GatewayEntry, bool), down: &BTreeSet<String>) -> GatewayStatusJson {
    GatewayStatusJson { gateway: up::gateway_json(gateway), up: *runs && !down.contains(&gateway.name) }
}

/// By OSD and by reason.
fn dropped_json(service: &ServiceStatus) -> BTreeMap<String, BTreeMap<&'static str, u64>> {
    let by_osd = service.usage.iter().map(|(osd, usage)| {
        let counts = DropReason::ALL.iter().map(|reason| (reason.name(), usage.dropped.of(*reason))).collect();
        (osd.to_string(), counts)
    });
    by_osd.collect()
}

fn indent(table: &str) -> String {
    table.lines().map(|line| format!("         {line}\n")).collect()
}

fn for_programs(facts: &Facts) -> StatusJson {
    let view = &facts.view;
    let moves = facts.moves.iter().map(|job| move_job::job_json(job, view));
    let barriers: Vec<_> = view
        .barriers
        .iter()
        .map(|barrier| {
            let waits_for: Vec<String> = barrier.pgs.iter().map(ToString::to_string).collect();
            BarrierJson { id: barrier.id, volume: barrier.volume.0, waits_for }
        })
        .collect();
    let full_pgs: u64 = full_overlays(facts).iter().map(|(_, pgs)| pgs).sum();
    StatusJson {
        cluster: view.cluster.to_string(),
        revision: view.revision.0,
        pg_epochs: view.pgs.values().map(|pg| u64::from(pg.epoch.0)).sum(),
        healthy: facts.report.healthy,
        severity: facts.report.severity,
        level: facts.level,
        mds_leader: facts.service.leader.clone(),
        osds: osds_json(view, &facts.service, &facts.monitor),
        gateways: facts
            .gateways
            .as_ref()
            .map(|all| all.iter().map(|it| gateway_json(it, &facts.gateways_down)).collect::<Vec<_>>()),
        pools: view.pools.values().map(|pool| pool_json(pool, view)).collect(),
        dashboards: dashboard::instances(&facts.monitor),
        space: facts.space.clone(),
        pgs: facts.pgs,
        overlay: (!view.codings.is_empty()).then(|| overlay(facts)).map(|(bytes, most)| OverlayJson {
            bytes,
            max: most,
            full_pgs,
        }),
        moving: balance::moving_json(&facts.moving),
        volumes: facts.volumes,
        volumes_kept: facts.service.volumes_kept,
        volumes_in_bin: facts.service.volumes_in_bin,
        bin_bytes: facts.service.bin_bytes,
        attachments: facts.attachments.iter().map(attachment_json).collect(),
        dropped_messages: dropped_json(&facts.service),
        barriers,
        jobs: facts.jobs.iter().map(job::job_json).chain(moves).collect(),
        unwiped: facts.wipes_freed().then(|| wipe_freed::waiting_json(&wipe_freed::waiting(view, &facts.service))),
        wipes: facts.wipes.iter().map(wipe::wipe_json).collect(),
        scrub: scrub::scrubs_json(view),
        maintenance: Maintenance::all(view),
        sites: facts.report.sites.clone(),
        protection: facts.protection.clone(),
        problems: facts.report.problems.clone(),
        muted: facts.report.muted.clone(),
    }
}

#[derive(Serialize)]
struct GatewayStatusJson {
    #[serde(flatten)]
    gateway: up::GatewayJson,
    up: bool,
}

#[derive(Serialize)]
struct BarrierJson {
    id: u64,
    volume: u64,
    waits_for: Vec<String>,
}

#[derive(Serialize)]
struct StatusJson {
    cluster: String,
    revision: u64,
    /// The sum of all PGs' epochs. Unlike the revision, it changes only when PGs are reconfigured.
    pg_epochs: u64,
    healthy: bool,
    severity: Severity,
    level: Level,
    mds_leader: String,
    osds: Vec<osd::OsdJson>,
    gateways: Option<Vec<GatewayStatusJson>>,
    pools: Vec<pool::PoolJson>,
    dashboards: Vec<dashboard::Instance>,
    /// As `df` has it.
    space: df::Usage,
    pgs: PgSummary,
    overlay: Option<OverlayJson>,
    moving: balance::MovingJson,
    volumes: u64,
    volumes_kept: u64,
    volumes_in_bin: u64,
    bin_bytes: u64,
    attachments: Vec<Value>,
    dropped_messages: BTreeMap<String, BTreeMap<&'static str, u64>>,
    barriers: Vec<BarrierJson>,
    jobs: Vec<Value>,
    unwiped: Option<Value>,
    wipes: Vec<wipe::WipeJson>,
    scrub: scrub::ScrubsJson,
    maintenance: Vec<Maintenance>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sites: Option<ashlar_health::sites::SiteReport>,
    #[serde(flatten)]
    protection: protection::Summary,
    problems: Vec<Problem>,
    muted: Vec<Problem>,
}

#[derive(Serialize)]
struct OverlayJson {
    bytes: u64,
    max: u64,
    full_pgs: u64,
}
