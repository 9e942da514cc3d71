//! Reports the progress of the mount to the log and the metadata service.

use super::Control;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::Startup;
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
        let mut ticker = tokio::time::interval_at((began + DELAY).into(), PERIOD);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for report in 0..u64::MAX {
            ticker.tick().await;
            let read_bytes = counters.disk_read_bytes_total.load(Relaxed);
            let total = read_bytes + counters.disk_write_bytes_total.load(Relaxed);
            if total > io_bytes {
                (io_bytes, progressed) = (total, Instant::now());
            }
            if report.is_multiple_of(REPORTS_PER_LOG_LINE) {
                let (seconds, idle_seconds) = (began.elapsed().as_secs(), progressed.elapsed().as_secs());
                if idle_seconds < Startup::STUCK_AFTER {
                    tracing::info!(osd = osd.0, seconds, read_bytes, "starting: mounting the store");
                } else {
                    tracing::warn!(
                        osd = osd.0,
                        idle_seconds,
                        read_bytes,
                        "the mount makes no progress; check the disk"
                    );
                }
            }
            // A leader of an older version refuses this, and the OSD then only looks down.
            let request = ControlRequest::OsdStarting { osd, boot, io_bytes };
            if let Err(error) = self.client.request_within(request, PERIOD).await {
                tracing::debug!(osd = osd.0, %error, "cannot report the mount's progress to the metadata service");
            }
        }
    }
}
