//! Runs a daemon's endpoint and sends its reports.

use crate::endpoint::Endpoint;
use crate::listen::Listen;
use crate::{Daemon, Source, starvation};
use ashlar_types::BootId;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonInfo, DaemonReport};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Dropping it ends the endpoint and the reports without notice, as a crash would.
#[derive(Debug)]
#[must_use]
pub struct Monitor {
    tasks: JoinSet<()>,
    /// Requests the last report, and says whether the daemon ends cleanly.
    stop: oneshot::Sender<bool>,
}

impl Monitor {
    /// Never fails, and does not wait for the metadata service.
    pub async fn start(daemon: Daemon, source: Arc<impl Source>) -> Monitor {
        let (mut tasks, (stop, stopped)) = (JoinSet::new(), oneshot::channel());
        let endpoint = Endpoint::new(daemon, source, unix_time().as_secs());
        match Listen::configured(endpoint.daemon.listen.as_deref()) {
            Ok(Some(listen)) => {
                // Bound here, so that the first report has the address.
                let bound = endpoint.bind(&listen).await;
                tasks.spawn(endpoint.clone().serve(listen, bound));
            }
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "cannot serve metrics"),
        }
        let (sampled, starvation) = watch::channel(None);
        tasks.spawn(starvation::sample(sampled));
        tasks.spawn(send_reports(endpoint, starvation, stopped));
        Monitor { tasks, stop }
    }

    /// Sends a last report, so that the daemon's silence does not count as a failure. Takes a second at most.
    pub async fn stop(self) {
        self.end(true).await;
    }

    /// Like [`Monitor::stop`], for a daemon that does not end cleanly. Its end counts as a crash.
    pub async fn fail(self) {
        self.end(false).await;
    }

    async fn end(self, is_clean: bool) {
        let Monitor { mut tasks, stop } = self;
        let _ = stop.send(is_clean);
        // Only the reporting task ever finishes.
        let _ = tokio::time::timeout(TIMEOUT, tasks.join_next()).await;
    }
}

async fn send_reports(
    endpoint: Arc<Endpoint<impl Source>>,
    starvation: watch::Receiver<Option<Duration>>,
    mut stopped: oneshot::Receiver<bool>,
) {
    let Endpoint { daemon, source, address, .. } = &*endpoint;
    let boot = BootId(unix_time().as_nanos() as u64);
    let (mut due, mut ends_cleanly) = (Instant::now(), None);
    while ends_cleanly.is_none() {
        ends_cleanly = tokio::select! {
            biased;
            is_clean = &mut stopped => Some(is_clean.unwrap_or(false)),
            () = tokio::time::sleep_until(due) => None,
        };
        due = Instant::now() + daemon.control.report_period();
        let info = DaemonInfo {
            // The leader would refuse the whole report for a control character.
            host: daemon.host.replace(char::is_control, "?"),
            address: daemon.address.clone(),
            metrics_address: address.get().cloned(),
            version: ashlar_types::VERSION.to_owned(),
            certificates: daemon.certificates(&**source),
        };
        let mut report = DaemonReport::new(daemon.id.clone(), boot, info, 0);
        source.report(&mut report).await;
        report.is_stopping = ends_cleanly == Some(true);
        report.follows_clean_stop = daemon.follows_clean_stop;
        // Read last, because the leader takes any delay for clock skew.
        report.unix_ms = unix_time().as_millis() as u64;
        let delay = *starvation.borrow();
        // Failures are normal during an election.
        if let Err(error) = daemon.control.request_within(ControlRequest::DaemonReport(Box::new(report)), TIMEOUT).await
        {
            tracing::debug!(%error, "cannot send the daemon's report to the metadata service");
        } else if let Some(delay) = delay {
            let request =
                ControlRequest::StarvationReport { from: daemon.id.clone(), delay_ms: delay.as_millis() as u64 };
            if let Err(error) = daemon.control.request_within(request, TIMEOUT).await {
                tracing::debug!(%error, "cannot report the daemon's lack of CPU time");
            }
        }
    }
}

fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
