//! Lists gateways, and chooses the one that gets a volume.

use crate::{AttachmentError, iscsi};
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::iscsi::IscsiGateway;
use ashlar_types::layout::OsdPlace;
use ashlar_types::nvme::Fabric;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::records::{self, RecordsError};
use ashlar_wire_control::{ControlClientError, MetadataService};

/// A caller's policy. The default chooses the least loaded of the gateways that are up.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChoiceOptions<'a> {
    /// Accepts only the gateway of this name.
    pub name: Option<&'a str>,
    /// Accepts only gateways on this host.
    pub host: Option<&'a str>,
    pub needs_nbd: bool,
    pub needs_fabric: Option<Fabric>,
    /// Prefers this host, then its rack, then its zone. A host's place is that of its OSDs in the view.
    pub near: Option<(&'a str, &'a ClusterView)>,
    /// Prefers these among equally near gateways, so that a repeated command means the same.
    pub holders: Vec<&'a str>,
}

pub async fn list(service: &dyn MetadataService) -> Result<Vec<GatewayInfo>, ControlClientError> {
    service.call(ControlRequest::GatewayList).await
}

pub async fn attachments(
    service: &dyn MetadataService,
    gateway: &str,
) -> Result<Vec<AttachmentInfo>, ControlClientError> {
    service.call(ControlRequest::AttachmentList { gateway: Some(gateway.to_owned()) }).await
}

/// Returns `None` if no suitable gateway is up. A hypervisor is chosen only by its name.
pub async fn choose(
    service: &dyn MetadataService,
    options: &ChoiceOptions<'_>,
) -> Result<Option<GatewayInfo>, AttachmentError> {
    let mut gateways = list(service).await?;
    if options.name.is_none() {
        let hosts = match records::all::<Host>(service, HOSTS).await {
            // The caller is a hypervisor itself, and its list has only those of its pool.
            Err(RecordsError::Control(ControlClientError::Denied { .. })) => Vec::new(),
            hosts => hosts?,
        };
        for host in hosts.iter().filter(|host| host.value.hypervisor.is_some()) {
            gateways.retain(|gateway| gateway.name != host.value.name.as_str());
        }
    }
    let portals = match options.needs_fabric {
        Some(fabric) => iscsi::portals(service, fabric).await?,
        None => Vec::new(),
    };
    Ok(options.best(&gateways, &portals).cloned())
}

impl ChoiceOptions<'_> {
    fn best<'g>(&self, gateways: &'g [GatewayInfo], portals: &[IscsiGateway]) -> Option<&'g GatewayInfo> {
        gateways.iter().filter(|gateway| self.accepts(gateway, portals)).min_by_key(|gateway| {
            let distance = self.near.map(|(host, view)| distance(view, host, &gateway.host));
            (distance, !self.holders.contains(&gateway.name.as_str()), gateway.attachments)
        })
    }

    fn accepts(&self, gateway: &GatewayInfo, portals: &[IscsiGateway]) -> bool {
        let is_its = |portal: &IscsiGateway| portal.name == gateway.name && !portal.address.is_empty();
        gateway.up
            && self.name.is_none_or(|name| gateway.name == name)
            && self.host.is_none_or(|host| gateway.host == host)
            && (!self.needs_nbd || !gateway.nbd_address.is_empty())
            && (self.needs_fabric.is_none() || portals.iter().any(is_its))
    }
}

/// Whether the hosts, their racks and their zones differ. Unknown places differ.
fn distance(view: &ClusterView, from: &str, to: &str) -> [bool; 3] {
    let [here, there] = [from, to].map(|host| place(view, host).unwrap_or_default());
    let other_rack = here.rack.is_empty() || (&here.zone, &here.rack) != (&there.zone, &there.rack);
    [from != to, other_rack, here.zone.is_empty() || here.zone != there.zone]
}

fn place(view: &ClusterView, host: &str) -> Option<OsdPlace> {
    Some(view.layout.as_ref()?.place(view.osds.values().find(|osd| osd.host == host)?.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::OsdInfo;
    use ashlar_types::{BootId, OsdId};

    fn gateways() -> [GatewayInfo; 4] {
        [("far", 1), ("zone", 2), ("rack", 3), ("here", 4)].map(|(host, attachments)| GatewayInfo {
            name: host.into(),
            host: host.into(),
            up: true,
            nbd_address: String::new(),
            attachments,
        })
    }

    #[test]
    fn nearness_counts_before_load() {
        let (mut view, all) = (ClusterView::default(), gateways());
        let places = [("here", "r1", "z1"), ("rack", "r1", "z1"), ("zone", "r2", "z1"), ("far", "r1", "z2")];
        for (id, (host, rack, zone)) in (1..).map(OsdId).zip(places) {
            let (address, host) = (String::new(), host.to_owned());
            view.osds.insert(id, OsdInfo { id, boot: BootId(7), up: true, address, host, capacity: 1 << 30 });
            let place = OsdPlace { rack: rack.into(), zone: zone.into(), ..OsdPlace::default() };
            view.layout.get_or_insert_default().osds.insert(id, place);
        }
        let near = |host, holders| ChoiceOptions { near: Some((host, &view)), holders, ..ChoiceOptions::default() };
        for count in 1..=4 {
            assert_eq!(near("here", vec!["far"]).best(&all[..count], &[]), Some(&all[count - 1]));
        }
        assert_eq!(near("a laptop", Vec::new()).best(&all, &[]), Some(&all[0]));
        assert_eq!(near("a laptop", vec!["rack"]).best(&all, &[]), Some(&all[2]));
    }

    #[test]
    fn a_gateway_must_be_up_and_meet_every_requirement() {
        let (mut all, any) = (gateways(), ChoiceOptions::default);
        all[0].up = false;
        all[2].nbd_address = "rack:10809".into();
        assert_eq!(any().best(&all, &[]), Some(&all[1]));
        assert_eq!(ChoiceOptions { needs_nbd: true, ..any() }.best(&all, &[]), Some(&all[2]));
        assert_eq!(ChoiceOptions { host: Some("here"), ..any() }.best(&all, &[]), Some(&all[3]));
        assert_eq!(ChoiceOptions { name: Some("far"), ..any() }.best(&all, &[]), None);
        assert_eq!(ChoiceOptions { needs_fabric: Some(Fabric::Iscsi), ..any() }.best(&all, &[]), None);
    }
}
