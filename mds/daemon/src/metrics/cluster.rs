//! The cluster's metric families, from the same snapshot and report as `ashlar health`.

use ashlar_health::pgs::{PgState, pg_state};
use ashlar_health::{Report, Snapshot, is_scrub_overdue};
use ashlar_metrics::{Labels, Page, seconds};
use ashlar_types::OsdId;
use ashlar_types::control::{CacheReport, Fragmentation};
use ashlar_types::job::JobState;
use ashlar_types::scrub::PgScrub;
use ashlar_types::view::{ClusterView, PgConfig};
use std::collections::BTreeMap;

pub(super) fn collect(page: &mut Page, report: &Report, snapshot: Option<&Snapshot>) {
    health(page, report);
    if let Some(snapshot) = snapshot {
        daemons(page, snapshot);
        osds(page, snapshot);
        pools(page, snapshot);
        jobs(page, snapshot);
    }
}

pub(super) fn gauge(page: &mut Page, name: &str, help: &'static str, labels: &Labels<'_>, value: u64) {
    page.gauge(name, help).add(labels, value as f64);
}

pub(super) fn count<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeMap<K, u64> {
    let mut counts = BTreeMap::new();
    keys.for_each(|key| *counts.entry(key).or_default() += 1);
    counts
}

fn health(page: &mut Page, report: &Report) {
    gauge(page, "health_status", "0 is ok, 1 a warning and 2 an error.", &[], report.severity as u64);
    let checks = report.problems.iter().chain(&report.muted).map(|problem| {
        let muted = if problem.mute.is_some() { "true" } else { "false" };
        [
            ("code", problem.code.name()),
            ("severity", problem.severity.word()),
            ("subject", problem.subject.as_str()),
            ("muted", muted),
        ]
    });
    for (labels, problems) in count(checks) {
        gauge(page, "health_check", "Current problems by cause.", &labels, problems);
    }
    for pool in &report.pools {
        let labels = &[("pool", pool.name.as_str())];
        let spare = pool.failures_to_spare.into();
        gauge(page, "pool_failures_to_spare", "OSDs that can still fail without loss of data.", labels, spare);
        if let Some(volumes) = pool.volumes {
            gauge(page, "pool_volumes", "Volumes in the pool.", labels, volumes);
        }
        if let Some(days) = pool.full_in_days {
            page.gauge("pool_full_in_seconds", "Forecast time until the pool is full.").add(labels, days * 86_400.0);
        }
    }
}

fn daemons(page: &mut Page, snapshot: &Snapshot) {
    for node in &snapshot.nodes {
        let name = node.id.to_string();
        let labels = &[("mds", name.as_str())];
        gauge(page, "raft_peer_up", "Whether the leader hears the node.", labels, node.heard.into());
        gauge(page, "raft_peer_lag_entries", "Log entries that the node has not confirmed.", labels, node.behind);
    }
    for daemon in &snapshot.monitor.daemons {
        let name = daemon.id.to_string();
        let crashes = snapshot.monitor.crashes.get(&daemon.id).map_or(0, Vec::len) as u64;
        gauge(page, "daemon_recent_crashes", "Crashes in the last hour.", &[("daemon", name.as_str())], crashes);
    }
    for gateway in &snapshot.gateways {
        let labels = &[("gateway", gateway.name.as_str())];
        gauge(page, "gateway_up", "Whether the leader hears the gateway.", labels, gateway.up.into());
        gauge(page, "gateway_attachments", "Attachments of the gateway.", labels, gateway.attachments);
    }
}

fn osds(page: &mut Page, Snapshot { view, usage, monitor, .. }: &Snapshot) {
    let pgs: BTreeMap<&OsdId, u64> = count(view.pgs.values().flat_map(|pg| &pg.members));
    let (mut capacity, mut used) = (0, 0);
    for (id, osd) in &view.osds {
        let name = id.to_string();
        let labels = &[("osd", name.as_str())];
        let is_in = view.layout.as_ref().is_none_or(|layout| layout.place(*id).out.is_none());
        gauge(page, "osd_up", "Whether the OSD is up.", &[labels[0], ("osd_host", &osd.host)], osd.up.into());
        let is_starting = monitor.starting.contains_key(id);
        gauge(page, "osd_starting", "Whether the OSD is mounting its store.", labels, is_starting.into());
        gauge(page, "osd_in", "Whether data may be placed on the OSD.", labels, is_in.into());
        gauge(page, "osd_pgs", "Placement groups on the OSD.", labels, pgs.get(id).copied().unwrap_or(0));
        gauge(page, "osd_capacity_bytes", "Size of the OSD.", labels, osd.capacity);
        capacity = osd.capacity.saturating_add(capacity);
        if let Some(usage) = usage.get(id) {
            gauge(page, "osd_used_bytes", "Used space, including the log and the index.", labels, usage.used);
            gauge(page, "osd_free_bytes", "Space that writes can take.", labels, usage.free);
            used = usage.used.saturating_add(used);
        }
        if let Some(reported) = monitor.fragmentation.get(id) {
            fragmentation(page, labels, reported);
        }
        if let Some(reported) = monitor.caches.get(id) {
            cache(page, labels, reported);
        }
    }
    gauge(page, "cluster_capacity_bytes", "Size of all OSDs.", &[], capacity);
    gauge(page, "cluster_used_bytes", "Used space of the OSDs that the leader has heard.", &[], used);
}

fn fragmentation(page: &mut Page, osd: &Labels<'_>, of: &Fragmentation) {
    if let Some(extents) = of.extents_per_mib() {
        page.gauge("osd_extents_per_mib", "Device reads for each MiB of a sequential read.").add(osd, extents);
    }
    if let Some(percent) = of.free_fragmented_percent() {
        page.gauge("osd_free_fragmented_ratio", "Free space in extents below 256 KiB.").add(osd, percent / 100.0);
    }
    page.counter("osd_rewritten_bytes", "Data moved by the background rewrite.").add(osd, of.rewritten_bytes as f64);
}

fn cache(page: &mut Page, osd: &Labels<'_>, CacheReport { stats, smart_passed, wear_percent, .. }: &CacheReport) {
    gauge(page, "osd_cache_size_bytes", "Size of the OSD's cache.", osd, stats.size_bytes);
    gauge(page, "osd_cache_buffer_bytes", "Size of the cache's write buffer.", osd, stats.buffer_bytes);
    gauge(page, "osd_cache_dirty_bytes", "Buffered writes that have not reached the disk.", osd, stats.dirty_bytes);
    gauge(page, "osd_cache_cached_bytes", "Copies that the cache keeps for reads.", osd, stats.cached_bytes);
    for (name, help, value) in [
        ("osd_cache_hit_blocks", "Blocks read from the cache.", stats.hit_blocks),
        ("osd_cache_missed_blocks", "Blocks that had to be read from the disk.", stats.missed_blocks),
        ("osd_cache_written_bytes", "Bytes written to the cache.", stats.written_bytes),
        ("osd_cache_moved_bytes", "Bytes moved from the write buffer to the disk.", stats.moved_bytes),
        ("osd_cache_damaged_blocks", "Blocks that the cache has returned damaged.", stats.damaged_blocks),
    ] {
        page.counter(name, help).add(osd, value as f64);
    }
    page.counter("osd_cache_delayed_seconds", "Time for which a filling write buffer has delayed writes.")
        .add(osd, seconds(stats.delayed_micros));
    if let Some(passed) = *smart_passed {
        gauge(page, "osd_cache_smart_passed", "Whether the cache's drive passes its SMART check.", osd, passed.into());
    }
    if let Some(percent) = *wear_percent {
        page.gauge("osd_cache_wear_ratio", "Used endurance of the cache's drive.").add(osd, f64::from(percent) / 100.0);
    }
}

fn pools(page: &mut Page, Snapshot { view, usage, space, monitor, .. }: &Snapshot) {
    for (id, pool) in &view.pools {
        let label = ("pool", pool.name.as_str());
        if let Some((_, space)) = space.pools.iter().find(|(of, _)| of == id) {
            let used = [space.used.live, space.used.snapshots, space.used.shared, space.used.garbage];
            let used = used.into_iter().fold(0, u64::saturating_add);
            gauge(page, "pool_capacity_bytes", "Size of the pool's OSDs.", &[label], space.capacity);
            gauge(page, "pool_used_bytes", "Stored data, with all copies.", &[label], used);
            gauge(page, "pool_provisioned_bytes", "Size of the volumes, with all copies.", &[label], space.provisioned);
        }
        if let Some(available) = ashlar_health::space::available(view, usage, *id) {
            let help = "Data that volumes can still write, without replicas or parity.";
            gauge(page, "pool_available_bytes", help, &[label], available.bytes);
        }
        let pgs: Vec<&PgConfig> = view.pgs.values().filter(|config| config.pg.pool == *id).collect();
        placement_groups(page, label, &pgs, view);
        let of_pgs: Vec<_> =
            pgs.iter().map(|config| view.scrubs.get(&config.pg).copied().unwrap_or_default()).collect();
        scrubs(page, label, &of_pgs);
        for (depth, deep) in [("shallow", false), ("deep", true)] {
            let overdue = pgs.iter().filter(|config| is_scrub_overdue(config.pg, deep, view, monitor)).count() as u64;
            let help = "Placement groups whose scrub is overdue.";
            gauge(page, "scrub_overdue_pgs", help, &[label, ("depth", depth)], overdue);
        }
    }
}

fn placement_groups(page: &mut Page, pool: (&'static str, &str), pgs: &[&PgConfig], view: &ClusterView) {
    let states = count(pgs.iter().map(|pg| pg_state(pg, view)));
    for (state, name) in [
        (PgState::Active, "active"),
        (PgState::Degraded, "degraded"),
        (PgState::BelowMinSize, "below_min_size"),
        (PgState::TooFewShards, "too_few_shards"),
        (PgState::WithoutPrimary, "without_primary"),
    ] {
        gauge(page, "pgs", "Placement groups.", &[pool, ("state", name)], states.get(&state).copied().unwrap_or(0));
    }
    let pending = pgs.iter().flat_map(|pg| pg.joining()).count() as u64;
    gauge(page, "recovery_pending_copies", "Copies of placement groups that are not in sync.", &[pool], pending);
}

fn scrubs(page: &mut Page, pool: (&'static str, &str), pgs: &[PgScrub]) {
    let sum = |of: fn(&PgScrub) -> u64| pgs.iter().map(of).fold(0, u64::saturating_add);
    for (name, help, value) in [
        ("scrub_pending_pgs", "Placement groups with a requested scrub.", sum(|pg| pg.wish.is_some().into())),
        ("scrub_mismatched_chunks", "Chunks whose copies differed in the last scrub.", sum(PgScrub::mismatches)),
        ("scrub_unrepaired_blocks", "Blocks that the last deep scrub left damaged.", sum(PgScrub::unrepaired_blocks)),
    ] {
        gauge(page, name, help, &[pool], value);
    }
    for (depth, is_deep) in [("shallow", false), ("deep", true)] {
        let labels = &[pool, ("depth", depth)];
        let reports = pgs.iter().filter_map(|pg| if is_deep { pg.last_deep } else { pg.last });
        let never = (pgs.len() - reports.clone().count()) as u64;
        gauge(page, "scrub_never_pgs", "Placement groups that have never been scrubbed.", labels, never);
        if let Some(oldest) = reports.map(|report| report.ended_at).min() {
            gauge(page, "scrub_oldest_timestamp_seconds", "The oldest of the groups' last scrubs.", labels, oldest);
        }
    }
}

fn jobs(page: &mut Page, Snapshot { jobs, recovery, .. }: &Snapshot) {
    let moves = recovery.jobs.iter().map(|job| ("move", if job.paused { JobState::Paused } else { JobState::Running }));
    let all: Vec<_> = jobs.iter().map(|job| (job.kind.word(), job.state)).chain(moves).collect();
    for kind in ["flatten", "zero", "shrink", "migrate", "move"] {
        for (state, name) in [
            (JobState::Waiting, "waiting"),
            (JobState::Running, "running"),
            (JobState::Paused, "paused"),
            (JobState::Ending, "ending"),
            (JobState::Failed, "failed"),
        ] {
            let matching = all.iter().filter(|job| **job == (kind, state)).count() as u64;
            gauge(page, "jobs", "Background jobs.", &[("kind", kind), ("state", name)], matching);
        }
    }
    let unfinished = jobs.iter().filter(|job| !matches!(job.state, JobState::Ending | JobState::Failed));
    let bytes = unfinished.map(|job| job.total.saturating_sub(job.position)).fold(0, u64::saturating_add);
    gauge(page, "job_remaining_bytes", "Bytes that volume jobs have yet to process.", &[], bytes);
    let copies = recovery.jobs.iter().map(|job| job.left).sum();
    gauge(page, "recovery_move_remaining_copies", "Copies that drains and similar jobs have yet to move.", &[], copies);
}
