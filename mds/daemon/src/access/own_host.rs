//! What a host may report without the `admin` role: its zone, and findings for the health checks.

use super::{Asker, TEXT_BYTES_MAX};
use crate::witnesses::is_witness_host;
use ashlar_health::findings::{AGENTS, APIS, KEY_CREDENTIALS, OPEN_ATTACHMENTS, PATHS, PREFIX, SEALING};
use ashlar_health::upgrade::order_key;
use ashlar_trust::Role;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::Condition;
use ashlar_types::sites::SiteChange;

impl Asker<'_> {
    pub(super) fn is_host_report(&self, request: &ControlRequest) -> bool {
        match request {
            ControlRequest::SiteChange(change) => {
                matches!(&**change, SiteChange::PlaceHost { host, zone } if host == self.name && zone.len() <= TEXT_BYTES_MAX)
                    && !is_witness_host(self.state, self.name)
            }
            // The agent of a host without OSDs learns there when to restart its gateway.
            ControlRequest::RecordsOf { prefix, .. } if self.role == Role::Gateway => *prefix == order_key(self.name),
            // The leader checks the health for its metrics.
            ControlRequest::RecordsOf { prefix, .. } => self.role == Role::Mds && prefix == PREFIX,
            ControlRequest::RecordsChange(change) => {
                let (([(key, _)], []) | ([], [key])) = (&change.put[..], &change.delete[..]) else { return false };
                change.command.is_none()
                    && self.keeps_finding(key.as_str())
                    && change.conditions.iter().all(|it| matches!(it, Condition::At { key: at, .. } if at == key))
            }
            _ => false,
        }
    }

    fn keeps_finding(&self, key: &str) -> bool {
        match self.role {
            Role::Osd => key.strip_prefix(AGENTS) == Some(self.name),
            Role::Api => {
                let instance = key.strip_prefix(APIS).and_then(|instance| instance.rsplit_once(':'));
                instance.is_some_and(|(host, port)| host == self.name && port.parse::<u16>().is_ok())
            }
            Role::Mds if key == OPEN_ATTACHMENTS => true,
            Role::Mds if key.starts_with(AGENTS) => self.state.record(key).is_some(),
            Role::Mds => [KEY_CREDENTIALS, PATHS, SEALING].iter().any(|kind| key.strip_prefix(kind) == Some(self.name)),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::authorise;
    use ashlar_mds_core::state::ClusterState;
    use ashlar_trust::Identity;
    use ashlar_types::ClusterId;
    use ashlar_wire_control::records;

    fn may(role: Role, mut request: ControlRequest) -> bool {
        let who = Identity::new(ClusterId(1), role, "h1".parse().unwrap());
        authorise(&who, &mut request, &ClusterState::new(ClusterId(1)), &Default::default()).is_ok()
    }

    #[test]
    fn only_metadata_nodes_report_open_attachments() {
        let put = || ControlRequest::RecordsChange(Box::new(records::put(OPEN_ATTACHMENTS, None, &true).unwrap()));
        assert_eq!(
            [Role::Mds, Role::Gateway, Role::Osd, Role::Api].map(|role| may(role, put())),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_host_reports_only_on_itself() {
        for (host, is_allowed) in [("h1", true), ("h10", false)] {
            let place = SiteChange::PlaceHost { host: host.into(), zone: "east".into() };
            assert_eq!(may(Role::Gateway, ControlRequest::SiteChange(Box::new(place))), is_allowed);
            let read = ControlRequest::RecordsOf { prefix: order_key(host), after: None };
            assert_eq!(may(Role::Gateway, read), is_allowed);
            for role in [Role::Gateway, Role::Osd, Role::Mds, Role::Api] {
                for key in [order_key(host), ashlar_health::upgrade::RECORD.to_owned()] {
                    let put = records::put(&key, None, &true).unwrap();
                    assert!(!may(role, ControlRequest::RecordsChange(Box::new(put))), "{role} writes {key}");
                }
            }
            let put = records::put(&format!("{APIS}{host}:8776"), None, &true).unwrap();
            assert_eq!(may(Role::Api, ControlRequest::RecordsChange(Box::new(put))), is_allowed);
            for (role, kind) in
                [(Role::Osd, AGENTS), (Role::Mds, PATHS), (Role::Mds, SEALING), (Role::Mds, KEY_CREDENTIALS)]
            {
                let put = records::put(&format!("{kind}{host}"), None, &true).unwrap();
                let request = ControlRequest::RecordsChange(Box::new(put));
                assert!(!may(Role::Gateway, request.clone()));
                assert_eq!(may(role, request), is_allowed);
            }
        }
    }
}
