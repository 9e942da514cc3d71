//! The metric families of mirrors, schedules and the protection of volumes.

use super::cluster::{count, gauge};
use ashlar_health::mirrors::{self, LinkState};
use ashlar_health::{Protection, Snapshot, schedules};
use ashlar_metrics::Page;

/// The series of peers also cover the mirrors beyond this number.
const MIRRORS_MAX: usize = 500;

pub(super) fn collect(page: &mut Page, snapshot: &Snapshot) {
    of_peers(page, snapshot);
    of_mirrors(page, &snapshot.protection);
    of_schedules(page, &snapshot.protection);
    of_volumes(page, snapshot);
}

fn of_volumes(page: &mut Page, snapshot: &Snapshot) {
    let summary = &snapshot.protection.summary;
    let all: u64 = snapshot.monitor.pools.values().map(|pool| pool.count).sum();
    let uncovered = all.saturating_sub(summary.covered);
    gauge(page, "protection_uncovered_volumes", "Volumes that no schedule or mirror covers.", &[], uncovered);
    gauge(page, "protection_lost_volumes", "Volumes that have lost protection.", &[], summary.lost);
    for (copy, number) in [
        ("backup", summary.with_backup),
        ("verified_backup", summary.with_verified_backup),
        ("mirror_point", summary.with_mirror_point),
    ] {
        gauge(page, "protection_copied_volumes", "Volumes that have a copy of this kind.", &[("copy", copy)], number);
    }
}

fn of_peers(page: &mut Page, snapshot: &Snapshot) {
    for peer in mirrors::peers(snapshot) {
        let (labels, is_up) = (&[("peer", peer.name.as_str())], peer.state == LinkState::Connected);
        gauge(page, "mirror_peer_up", "Whether this cluster is in contact with the peer.", labels, is_up.into());
        gauge(page, "mirror_peer_rpo_missed", "Mirrors that miss their RPO.", labels, peer.rpo_missed);
        if let Some(lag) = peer.lag_seconds_max {
            page.gauge("mirror_peer_lag_max_seconds", "The worst achieved RPO.").add(labels, lag);
        }
    }
    let all = snapshot.protection.mirrors.iter();
    // Prometheus gives each target the label `role`.
    let states =
        all.map(|it| [("peer", it.peer.as_str()), ("mirror_role", it.role.word()), ("state", it.state().word())]);
    for (labels, number) in count(states) {
        gauge(page, "mirrors", "Mirrors by this cluster's role and their state.", &labels, number);
    }
}

fn of_mirrors(page: &mut Page, protection: &Protection) {
    // Only the mirrors that have volumes have unique names.
    let mut listed: Vec<_> = protection.mirrors.iter().filter(|mirror| mirror.has_volumes()).collect();
    listed.sort_by_cached_key(|mirror| mirrors::rank(mirror, protection.at_ms));
    listed.truncate(MIRRORS_MAX);
    let omitted = (protection.mirrors.len() - listed.len()) as u64;
    gauge(page, "mirrors_omitted", "Mirrors without series of their own.", &[], omitted);
    for mirror in listed {
        let labels = &[("mirror", mirror.name.as_str()), ("peer", mirror.peer.as_str())];
        gauge(page, "mirror_rpo_seconds", "The configured RPO.", labels, mirror.settings.rpo_seconds);
        if let Some(lag) = mirrors::lag_seconds(mirror, protection.at_ms) {
            page.gauge("mirror_lag_seconds", "The achieved RPO.").add(labels, lag);
        }
        let received = page.counter("mirror_received_bytes", "Compressed bytes of complete transfers to this cluster.");
        received.add(labels, mirror.received.link_bytes as f64);
    }
}

fn of_schedules(page: &mut Page, protection: &Protection) {
    for (state, number) in schedules::count_states(protection) {
        gauge(page, "schedules", "Schedules by their state.", &[("state", state)], number);
    }
    for schedule in &protection.schedules {
        let labels = &[("schedule", schedule.name.as_str()), ("action", schedule.policy.action.word())];
        if let Some(at) = schedule.progress.succeeded_at {
            gauge(page, "schedule_last_success_timestamp_seconds", "The end of the last successful run.", labels, at);
        }
        if let Some(at) = schedule.next_run_at() {
            gauge(page, "schedule_next_run_timestamp_seconds", "When the next run or retry is due.", labels, at);
        }
    }
}
