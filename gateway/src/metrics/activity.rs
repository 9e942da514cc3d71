//! Remembers when each volume last had a request from a client, and reports that for tiering schedules.

use super::{GatewayMetrics, Sample};
use crate::clients::Activity;
use ashlar_types::StableId;
use ashlar_types::control::ControlRequest;
use ashlar_types::iscsi::target_name;
use ashlar_types::monitoring::{ACTIVITY_VOLUMES_MAX, ActivityReport};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Samples come once a second, so every second one is reported.
const PERIOD: Duration = Duration::from_millis(1500);

pub(super) struct LastUses {
    /// No request since then is missing.
    since: Instant,
    reported: Instant,
    /// With the volume's name and that of its iSCSI target. Closed volumes stay.
    volumes: BTreeMap<StableId, (Instant, [String; 2])>,
}

impl LastUses {
    pub(super) fn new(now: Instant) -> LastUses {
        LastUses { since: now, reported: now, volumes: BTreeMap::new() }
    }

    fn used(&mut self, now: Instant, volume: StableId, name: &str, target: impl FnOnce() -> String) {
        match self.volumes.get_mut(&volume).filter(|(_, [known, _])| known == name) {
            Some((at, _)) => *at = now,
            None => drop(self.volumes.insert(volume, (now, [name.to_owned(), target()]))),
        }
        if self.volumes.len() > ACTIVITY_VOLUMES_MAX
            && let Some((at, oldest)) = self.volumes.iter().map(|(id, (at, _))| (*at, *id)).min()
        {
            self.volumes.remove(&oldest);
            self.since = self.since.max(at);
        }
    }

    /// Records requests to an export whose volume was closed before they were sampled.
    fn used_before_closing(&mut self, now: Instant, export: &str) {
        let mut is_known = false;
        for (at, _) in self.volumes.values_mut().filter(|(_, names)| names.iter().any(|name| name == export)) {
            (*at, is_known) = (now, true);
        }
        if !is_known {
            self.since = now;
        }
    }

    fn report(&self, now: Instant, gateway: &str) -> ActivityReport {
        let age = |at: Instant| now.saturating_duration_since(at).as_secs();
        let idle_seconds = self.volumes.iter().map(|(id, (at, _))| (id.first_backing(), age(*at))).collect();
        ActivityReport { gateway: gateway.to_owned(), watched_seconds: age(self.since), idle_seconds }
    }
}

impl GatewayMetrics {
    /// Reading a snapshot is no use of its volume, because that is what backup programs do.
    pub(super) fn report_activity(&self, gateway: &str, samples: &[Sample], closed: &BTreeMap<String, Activity>) {
        let (now, cluster) = (Instant::now(), self.gateway.cluster());
        let uses = &mut self.state().uses;
        for Sample { volume, .. } in samples.iter().filter(|sample| sample.increase.activity() > 0) {
            if volume.name().snapshot.is_none() {
                uses.used(now, volume.stable_id(), volume.name().volume.as_str(), || {
                    target_name(cluster.id(), volume.stable_id())
                });
            }
        }
        closed.keys().filter(|export| !export.contains('@')).for_each(|export| uses.used_before_closing(now, export));
        if now - uses.reported < PERIOD {
            return;
        }
        uses.reported = now;
        let (control, request) =
            (self.control.clone(), ControlRequest::ActivityReport(Box::new(uses.report(now, gateway))));
        // The daemon's own report must not wait for this one.
        tokio::spawn(async move {
            if let Err(error) = control.request_within(request, PERIOD).await {
                tracing::debug!(%error, "cannot send the activity report to the metadata service");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::VolumeId;

    #[test]
    fn no_volume_looks_idle_for_longer_than_it_was() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut uses = LastUses::new(start);
        let idle = |uses: &LastUses, id| {
            let report = uses.report(at(100), "g");
            (report.idle_seconds.get(&VolumeId(id)).copied(), report.watched_seconds)
        };
        uses.used(at(10), StableId(0), "db", || "iqn:0".into());
        assert_eq!((idle(&uses, 0), idle(&uses, 1)), ((Some(90), 100), (None, 100)));
        uses.used_before_closing(at(20), "iqn:0");
        assert_eq!(idle(&uses, 0), (Some(80), 100));
        (1..=ACTIVITY_VOLUMES_MAX as u64).for_each(|id| uses.used(at(30), StableId(id), "v", String::new));
        assert_eq!(idle(&uses, 0), (None, 80), "the evicted volume was used then");
        uses.used_before_closing(at(40), "unknown");
        assert_eq!(idle(&uses, 0), (None, 60), "it may have been any volume");
    }
}
