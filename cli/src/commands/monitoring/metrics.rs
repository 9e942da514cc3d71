//! `ashlar metrics`: where each daemon serves its metrics.

use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonKind, DaemonState, DaemonStatus, MonitorStatus};
use serde::Serialize;

#[derive(Default, Serialize)]
struct Endpoints {
    /// The service discovery URL of each metadata node.
    discovery: Vec<String>,
    daemons: Vec<Endpoint>,
}

#[derive(Serialize)]
struct Endpoint {
    daemon: String,
    role: DaemonKind,
    host: String,
    up: bool,
    url: Option<String>,
}

/// The host of each daemon that was not retired, and whether the daemon is up. Empty if the leader does not answer.
pub async fn daemons_in_service(control: &Control) -> Vec<(String, bool)> {
    let status = control.monitor_status().await;
    let daemons =
        status.daemons.into_iter().filter(|it| it.state != DaemonState::Stopped || it.id.kind == DaemonKind::Osd);
    daemons.map(|daemon| (daemon.info.host, daemon.state == DaemonState::Up)).collect()
}

pub async fn run(control: &Control) -> Result<Output, CliError> {
    let status: MonitorStatus = control.call(ControlRequest::MonitorStatus).await?;
    let (mut endpoints, mut table) = (Endpoints::default(), Table::new(&["DAEMON", "STATE", "HOST", "METRICS"]));
    for DaemonStatus { id, info, state, .. } in status.daemons {
        let url_of = |path| info.metrics_address.as_ref().map(|address| format!("http://{address}/{path}"));
        endpoints.discovery.extend(url_of("targets").filter(|_| id.kind == DaemonKind::Mds));
        let (daemon, up, url) = (id.to_string(), state == DaemonState::Up, url_of("metrics"));
        let cells = [daemon.as_str(), if up { "up" } else { "down" }, &info.host, url.as_deref().unwrap_or("-")];
        table.row(cells.map(|cell| cell.escape_debug().to_string()));
        endpoints.daemons.push(Endpoint { daemon, role: id.kind, host: info.host, up, url });
    }
    let discovery: Vec<String> = endpoints.discovery.iter().map(|url| format!("service discovery: {url}")).collect();
    Ok(Output::new(format!("{}\n{}", table.render(), discovery.join("\n")), endpoints))
}
