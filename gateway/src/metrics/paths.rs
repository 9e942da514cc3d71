//! Tells the metadata service of stuck requests, and of paths that drop large packets.

use super::{GatewayMetrics, Sample};
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonId, PATH_OSDS_MAX, PathReport, STUCK_VOLUMES_MAX, StuckVolume};
use std::cmp::Reverse;
use std::time::Duration;

/// The next report follows by then.
const TIMEOUT: Duration = Duration::from_secs(1);

impl GatewayMetrics {
    pub(super) fn report_paths(&self, from: &DaemonId, samples: &[Sample]) {
        let mut stuck: Vec<StuckVolume> = samples.iter().filter_map(stuck_volume).collect();
        self.state().stuck_volumes = stuck.len();
        stuck.sort_by_key(|volume| Reverse(volume.stall.seconds));
        stuck.truncate(STUCK_VOLUMES_MAX);
        let cluster = self.gateway.cluster();
        let mut drops_large_packets = cluster.osds_dropping_large_packets();
        drops_large_packets.truncate(PATH_OSDS_MAX);
        let report = PathReport { from: from.clone(), drops_large_packets, slow: Vec::new(), stuck };
        if report.is_empty() || !cluster.view().has_level(Level::SIX) {
            return;
        }
        let control = self.control.clone();
        // The daemon's own report must not wait for this one.
        tokio::spawn(async move {
            if let Err(error) = control.request_within(ControlRequest::PathReport(Box::new(report)), TIMEOUT).await {
                tracing::debug!(%error, "cannot send the path report to the metadata service");
            }
        });
    }
}

fn stuck_volume(sample: &Sample) -> Option<StuckVolume> {
    sample.delays.stall.map(|stall| StuckVolume { name: sample.volume.name().to_string(), stall })
}
