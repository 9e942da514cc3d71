//! What an API instance exports as metrics and reports to the metadata service.

use super::tls::Certificate;
use crate::config::ApiConfig;
use ashlar_admin_api::ApiMetrics;
use ashlar_metrics::{Daemon, Monitor, Page, Source};
use ashlar_trust::hosts::host_name;
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonReport};
use ashlar_wire_control::ControlClient;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) async fn start(
    config: &ApiConfig,
    control: &ControlClient,
    metrics: Arc<ApiMetrics>,
    https: Option<Certificate>,
) -> Monitor {
    let control = control.clone();
    let (id, host, listen) = (daemon_id(config.listen, &control), own_host(&control), config.metrics_listen.clone());
    let address = if config.listen.ip().is_unspecified() { id.name.clone() } else { config.listen.to_string() };
    let daemon = Daemon { id, host, address, listen, control: control.clone(), follows_clean_stop: false };
    Monitor::start(daemon, Arc::new(ApiSource { control, metrics, https })).await
}

/// The id of the instance that serves at `listen`: `HOST:PORT`.
pub fn daemon_id(listen: SocketAddr, control: &ControlClient) -> DaemonId {
    DaemonId::new(DaemonKind::Api, format!("{}:{}", own_host(control), listen.port()))
}

fn own_host(control: &ControlClient) -> String {
    control.credentials().map_or_else(host_name, |own| own.identity().name.into())
}

struct ApiSource {
    control: ControlClient,
    metrics: Arc<ApiMetrics>,
    https: Option<Certificate>,
}

impl Source for ApiSource {
    async fn collect(&self, page: &mut Page) {
        self.metrics.collect(page);
    }

    async fn report(&self, report: &mut DaemonReport) {
        ashlar_gateway::report_stuck_copies(&self.control, &report.id);
    }

    fn certificates(&self) -> Vec<(&'static str, (u64, u64))> {
        let validity = |current: &Certificate| ashlar_trust::validity(current.borrow().end_entity_cert().ok()?).ok();
        self.https.iter().filter_map(validity).map(|validity| ("https", validity)).collect()
    }
}
