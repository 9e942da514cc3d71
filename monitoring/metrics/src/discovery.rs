//! Prometheus's HTTP service discovery: the endpoints of all daemons.

use crate::Daemon;
use crate::http::{self, Response};
use crate::listen::public_host;
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonInfo, DaemonKind, DaemonState, DaemonStatus, MonitorStatus};
use ashlar_types::view::ClusterView;
use ashlar_wire_control::FromReply;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Without a leader the response is an error, on which Prometheus keeps the targets that it has.
pub(crate) async fn respond(node: &Daemon, peer: IpAddr) -> Response {
    let ask = |request| node.control.request_within(request, TIMEOUT);
    // Only the cluster's id is needed of the view.
    let no_changes = ControlRequest::ViewSince { revision: Revision(u64::MAX) };
    let replies = tokio::try_join!(ask(ControlRequest::MonitorStatus), ask(no_changes));
    let unpack = |(status, view)| Ok((MonitorStatus::from_reply(status)?, ClusterView::from_reply(view)?));
    let reason = match replies.and_then(unpack) {
        Ok((status, view)) => {
            let is_local = |other: &DaemonInfo| peer.is_loopback() && shares_machine(&node.host, &node.address, other);
            let cluster = view.cluster.to_string();
            let groups = status.daemons.iter().filter_map(|daemon| group(&cluster, daemon, is_local(&daemon.info)));
            return http::ok("application/json", groups.collect::<Value>().to_string());
        }
        Err(error) => error.to_string(),
    };
    http::error(StatusCode::SERVICE_UNAVAILABLE, &format!("cannot list the daemons: {reason}"))
}

/// Whether a daemon runs on the machine of the metadata node with this host name and address. Host names are failure
/// domains, and one machine may have several.
fn shares_machine(host: &str, address: &str, other: &DaemonInfo) -> bool {
    other.host == host || public_host(address).is_none_or(|own| Some(own) == public_host(&other.address))
}

/// A daemon that has failed stays listed, so that Prometheus shows it as down. `is_local` says whether it runs on
/// Prometheus's machine: another machine's loopback address would lead to the wrong process.
fn group(cluster: &str, DaemonStatus { id, info, state, .. }: &DaemonStatus, is_local: bool) -> Option<Value> {
    let address = info.metrics_address.as_ref().filter(|address| is_local || public_host(address).is_some())?;
    let is_retired = *state == DaemonState::Stopped && id.kind != DaemonKind::Osd;
    // With a fixed `instance`, a series survives a change of port.
    let labels = json!({ "cluster": cluster, "instance": id.to_string(), "role": id.kind.word(), "host": info.host });
    (!is_retired).then(|| json!({ "targets": [address], "labels": labels }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_endpoints_that_prometheus_can_reach_are_listed() {
        let is_listed = |address: Option<&str>, is_local| {
            let info = DaemonInfo { metrics_address: address.map(str::to_owned), ..DaemonInfo::default() };
            let (id, state) = ("osd.1".parse().expect("valid"), DaemonState::Silent);
            let daemon = DaemonStatus { id, info, state, since: None, silent_ms: None, clock_offset_ms: None };
            group("c", &daemon, is_local).is_some()
        };
        assert!(is_listed(Some("127.0.0.1:1"), true) && is_listed(Some("192.0.2.1:1"), false));
        assert!(!is_listed(Some("127.0.0.1:1"), false) && !is_listed(Some("[::1]:1"), false) && !is_listed(None, true));
    }

    #[test]
    fn a_machine_is_recognised_by_its_name_or_its_address() {
        let at = |host: &str, address: &str| DaemonInfo {
            host: host.into(),
            address: address.into(),
            ..DaemonInfo::default()
        };
        assert!(shares_machine("a", "192.0.2.1:1", &at("a", "127.0.0.1:2")));
        assert!(shares_machine("a", "192.0.2.1:1", &at("b", "192.0.2.1:2")));
        assert!(shares_machine("a", "127.0.0.1:1", &at("b", "127.0.0.1:2")));
        assert!(!shares_machine("a", "192.0.2.1:1", &at("b", "127.0.0.1:2")));
    }
}
