//! `ashlar gateway list` and `restart`, and which gateway gets a volume when none is named.

use super::osd::or_dash;
use crate::args::{AttachArgs, RestartArgs};
use crate::config::{self, GatewayConfig};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::place::Place;
use crate::placement;
use crate::up::host_name;
use ashlar_gateway::documents::{self, Kept};
use ashlar_gateway::restart::{self, Restarted};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::iscsi::{GATEWAYS, IscsiGateway};
use ashlar_types::view::ClusterView;
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

pub async fn list(control: &Control) -> Result<Output, CliError> {
    let gateways = all(control).await?;
    let mut table = Table::new(&["GATEWAY", "STATE", "HOST", "ATTACHED", "NBD"]);
    for GatewayInfo { name, host, up, nbd_address, attachments } in gateways.clone() {
        table.row([name, if up { "up" } else { "down" }.into(), or_dash(&host), attachments.to_string(), nbd_address]);
    }
    Ok(Output::new(table.render(), gateways))
}

pub async fn restart(place: Option<Place>, args: RestartArgs) -> Result<Output, CliError> {
    let gateways = match &args.config {
        Some(path) => config::load(path).map(|config: GatewayConfig| vec![(config.name, config.nbd_socket)])?,
        None => {
            let ours = Place::or_default(place)?.gateways().into_iter().flatten();
            let meant = ours.filter(|(entry, runs)| args.name.as_ref().map_or(*runs, |name| entry.name == *name));
            meant.map(|(entry, _)| (entry.name, entry.nbd_socket)).collect()
        }
    };
    if gateways.is_empty() {
        let what =
            "no matching gateway is running in a local cluster directory; specify the gateway's configuration file \
             with --config"
                .to_owned();
        return Err(CliError::Conflict { what });
    }
    let (mut lines, mut values) = (Vec::new(), Vec::new());
    for (name, socket) in gateways {
        let Restarted { connections, vhost_user_connections, milliseconds } = restart::ask(&name, &socket).await?;
        let kept = format!("{connections} NBD, {vhost_user_connections} vhost-user");
        lines.push(format!("{name} restarted in {milliseconds} ms; connections kept: {kept}"));
        values.push(RestartJson { gateway: name, connections, vhost_user_connections, milliseconds });
    }
    Ok(Output::new(lines.join("\n"), values))
}

/// The gateways that the leader does not hear, for lists that mention them. Empty if a new leader cannot say yet, or
/// if the caller may not ask.
pub async fn down(control: &Control) -> BTreeSet<String> {
    const TIMEOUT: Duration = Duration::from_millis(500);
    match control.client().request_within(ControlRequest::GatewayList, TIMEOUT).await {
        Ok(ControlReply::Gateways(gateways)) => down_among(&gateways),
        _ => BTreeSet::new(),
    }
}

pub fn down_among(gateways: &[GatewayInfo]) -> BTreeSet<String> {
    gateways.iter().filter(|gateway| !gateway.up).map(|gateway| gateway.name.clone()).collect()
}

/// What follows a gateway's name or address in a list.
pub fn down_mark(down: &BTreeSet<String>, gateway: &str) -> &'static str {
    if down.contains(gateway) { " (down)" } else { "" }
}

/// Refuses a mistyped name before a volume is taken from its holder for it.
pub async fn check_registered(control: &Control, name: &str) -> Result<(), CliError> {
    match all(control).await {
        Ok(gateways) if gateways.iter().any(|gateway| gateway.name == name) => Ok(()),
        Ok(_) => {
            let what = format!("no gateway {name:?} has ever started; see `ashlar gateway list`");
            Err(CliError::Conflict { what })
        }
        // An older leader doesn't list them.
        Err(CliError::Control(ControlClientError::NotUnderstood { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Among those that are up, serve the protocol, and are on `--host` if that is given.
pub async fn choose(control: &Control, args: &AttachArgs) -> Result<String, CliError> {
    let volume = control.volume(args.name.volume.clone()).await?;
    let holders: Vec<&str> =
        volume.attachments.iter().filter(|a| a.name == args.name).map(|a| a.gateway.as_str()).collect();
    let mut able = all(control).await?;
    able.retain(|gateway| gateway.up && args.host.as_ref().is_none_or(|host| gateway.host == *host));
    if args.iscsi {
        let portals: Vec<Kept<IscsiGateway>> = documents::all(control.client(), GATEWAYS).await?;
        able.retain(|gateway| {
            portals.iter().any(|kept| kept.value.name == gateway.name && !kept.value.address.is_empty())
        });
    }
    let caller = control.client().credentials().map_or_else(host_name, |own| own.identity().name.into());
    best(&control.view().await?, &caller, &able, &holders).map(str::to_owned).ok_or_else(|| {
        let on_host = args.host.as_ref().map_or_else(String::new, |host| format!(" on host {host:?}"));
        CliError::NoGateway { wanted: format!("{}gateway{on_host}", if args.iscsi { "iSCSI " } else { "" }) }
    })
}

/// The nearest; of those one that has the volume already, so that a repeated command means the same; else the least loaded.
fn best<'a>(view: &ClusterView, caller: &str, able: &'a [GatewayInfo], holders: &[&str]) -> Option<&'a str> {
    // Where a host stands is known from its OSDs.
    let place = |host: &str| view.osds.values().find(|osd| osd.host == host).map(|osd| placement::place(view, osd.id));
    let here = place(caller).unwrap_or_default();
    let rank = |gateway: &&GatewayInfo| {
        let there = place(&gateway.host).unwrap_or_default();
        let other_rack = here.rack.is_empty() || (&here.zone, &here.rack) != (&there.zone, &there.rack);
        let other_zone = here.zone.is_empty() || here.zone != there.zone;
        (gateway.host != caller, other_rack, other_zone, !holders.contains(&gateway.name.as_str()), gateway.attachments)
    };
    able.iter().min_by_key(rank).map(|gateway| gateway.name.as_str())
}

pub async fn all(control: &Control) -> Result<Vec<GatewayInfo>, CliError> {
    match control.ask(ControlRequest::GatewayList).await? {
        ControlReply::Gateways(gateways) => Ok(gateways),
        reply => Err(CliError::unexpected("gateway list", &reply)),
    }
}

#[derive(Serialize)]
struct RestartJson {
    gateway: String,
    connections: usize,
    vhost_user_connections: usize,
    milliseconds: u128,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::{set_place, view};
    use ashlar_types::layout::FailureDomain;

    #[test]
    fn nearness_counts_before_load() {
        let mut view = view(&["here", "rack", "zone", "far"], 1, FailureDomain::Host);
        for (osd, rack, zone) in [(1, "r1", "z1"), (2, "r1", "z1"), (3, "r2", "z1"), (4, "r1", "z2")] {
            set_place(&mut view, osd, |place| (place.rack, place.zone) = (rack.into(), zone.into()));
        }
        let all = [("far", 1), ("zone", 2), ("rack", 3), ("here", 4)].map(|(host, attachments)| GatewayInfo {
            name: host.into(),
            host: host.into(),
            up: true,
            nbd_address: String::new(),
            attachments,
        });
        for count in 1..=4 {
            assert_eq!(best(&view, "here", &all[..count], &["far"]), Some(all[count - 1].name.as_str()));
        }
        assert_eq!(best(&view, "a laptop", &all, &[]), Some("far"));
        assert_eq!(best(&view, "a laptop", &all, &["rack"]), Some("rack"));
    }
}
