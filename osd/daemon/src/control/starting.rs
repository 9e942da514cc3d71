//! Reports the progress of the mount to the log and the metadata service. A mount that has to write, as after a crash,
//! waits until such a report has been served (T3).

use super::Control;
use crate::shell::ToData;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::Startup;
use ashlar_wire_control::ControlClientError;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// A mount that ends within this time is not reported.
const DELAY: Duration = Duration::from_millis(200);
const PERIOD: Duration = Duration::from_secs(1);
const REPORTS_PER_LOG_LINE: u64 = 5;

impl Control {
    /// Runs until it is aborted.
    pub(super) async fn report_starting(self: Arc<Self>) {
        let (osd, boot, counters) = (self.identity.osd, self.identity.boot, &self.shared.counters);
        let began = Instant::now();
        let (mut io_bytes, mut progressed) = (0, began);
        let mut may_write = false;
        let mut ticker = tokio::time::interval_at((began + DELAY).into(), PERIOD);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for report in 0..u64::MAX {
            ticker.tick().await;
            let read_bytes = counters.disk_read_bytes_total.load(Relaxed);
            let total = read_bytes + counters.disk_write_bytes_total.load(Relaxed);
            if total > io_bytes {
                (io_bytes, progressed) = (total, Instant::now());
            }
            let request = ControlRequest::OsdStarting { osd, boot, io_bytes };
            let failure = self.client.request_within(request, PERIOD).await.err();
            if let Some(error) = &failure {
                tracing::debug!(osd = osd.0, %error, "cannot report the mount's progress to the metadata service");
            }
            if !may_write && failure.as_ref().is_none_or(is_from_serving_cluster) {
                may_write = true;
                self.port.send(ToData::MayWrite);
                progressed = Instant::now();
            }
            if !report.is_multiple_of(REPORTS_PER_LOG_LINE) {
                continue;
            }
            let (seconds, idle_seconds) = (began.elapsed().as_secs(), progressed.elapsed().as_secs());
            if let Some(error) = failure.filter(|_| !may_write) {
                tracing::warn!(
                    osd = osd.0,
                    seconds,
                    read_bytes,
                    %error,
                    "starting: the mount only reads until the metadata service is available"
                );
            } else if idle_seconds < Startup::STUCK_AFTER {
                tracing::info!(osd = osd.0, seconds, read_bytes, "starting: mounting the store");
            } else {
                tracing::warn!(osd = osd.0, idle_seconds, read_bytes, "the mount makes no progress; check the disk");
            }
        }
    }
}

/// Whether this is a refusal of the request alone. The mount must then end, because only the registration that follows
/// it resolves a rollback, or ends an OSD that the cluster does not know.
fn is_from_serving_cluster(error: &ControlClientError) -> bool {
    use ControlClientError::{Denied, Refused, Rollback};
    matches!(error, Refused(_) | Rollback(_) | Denied { .. }) && !error.is_outage()
}
