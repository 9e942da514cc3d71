//! Tells the metadata service of stuck requests, and of paths that drop large packets.

use super::GatewayMetrics;
use ashlar_client::stuck_volumes;
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonId, PATH_OSDS_MAX, PathReport, STUCK_VOLUMES_MAX, StuckVolume};
use ashlar_wire_control::ControlClient;
use std::time::Duration;

/// The next report follows by then.
const TIMEOUT: Duration = Duration::from_secs(1);

impl GatewayMetrics {
    pub(super) fn report_paths(&self, from: &DaemonId) {
        let stuck = stuck_volumes();
        self.state().stuck_volumes = stuck.len();
        send(&self.control, from, stuck, self.gateway.cluster().osds_dropping_large_packets());
    }
}

/// Reports the stuck requests of a daemon that serves no guests.
pub fn report_stuck_copies(control: &ControlClient, from: &DaemonId) {
    let stuck = stuck_volumes().into_iter().map(|volume| StuckVolume { is_background: true, ..volume });
    send(control, from, stuck.collect(), Vec::new());
}

fn send(control: &ControlClient, from: &DaemonId, mut stuck: Vec<StuckVolume>, mut drops_large_packets: Vec<OsdId>) {
    stuck.truncate(STUCK_VOLUMES_MAX);
    drops_large_packets.truncate(PATH_OSDS_MAX);
    let report = PathReport { from: from.clone(), drops_large_packets, slow: Vec::new(), stuck };
    if report.is_empty() {
        return;
    }
    let control = control.clone();
    // The daemon's own report must not wait for this one.
    tokio::spawn(async move {
        if let Err(error) = control.request_within(ControlRequest::PathReport(Box::new(report)), TIMEOUT).await {
            tracing::debug!(%error, "cannot send the path report to the metadata service");
        }
    });
}
