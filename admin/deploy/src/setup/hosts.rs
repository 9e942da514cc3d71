//! The cluster's records of its hosts, as far as setup reads and writes them.

use crate::cluster;
use crate::error::DeployError;
use ashlar_trust::hosts::{HOSTS, Host, MOVED_OSDS, REVOKED};
use ashlar_trust::{Credentials, Role};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::records::RecordsChange;
use ashlar_types::sites::SiteChange;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClientError, MetadataService};
use std::collections::BTreeMap;

pub async fn find(control: &dyn MetadataService, name: &Name) -> Result<Option<Versioned<Host>>, DeployError> {
    Ok(records::one(control, &format!("{HOSTS}{name}")).await?)
}

/// The lowest generation of certificates that is accepted for a name. It outlasts the removal of the host, and is 0
/// for a name that was never revoked.
pub async fn generation(control: &dyn MetadataService, name: &Name) -> Result<u64, DeployError> {
    let found: Option<Versioned<u64>> = records::one(control, &format!("{REVOKED}{name}")).await?;
    Ok(found.map_or(0, |kept| kept.value))
}

/// The host that made the CA did so before there was a cluster that could keep a record of it.
pub fn founder(own: &Credentials) -> Host {
    Host { roles: Role::ALL.into(), takes_jobs: true, ..Host::new(own.identity().name) }
}

pub async fn record_founder(control: &dyn MetadataService, own: &Credentials) -> Result<(), DeployError> {
    let host = founder(own);
    if find(control, &host.name).await?.is_some() {
        return Ok(());
    }
    match records::change(control, records::put(&format!("{HOSTS}{}", host.name), None, &host)?).await {
        Err(ControlClientError::Refused(ControlError::Conflict(_))) => Ok(()),
        changed => Ok(changed.map(drop)?),
    }
}

pub async fn assign(control: &dyn MetadataService, host: &str, osd: OsdId) -> Result<(), DeployError> {
    if !cluster::view(control).await?.osds.contains_key(&osd) {
        return Err(DeployError::UnknownOsd { osd });
    }
    let change = RecordsChange { conditions: Vec::new(), ..records::put(&format!("{MOVED_OSDS}{osd}"), None, &host)? };
    Ok(records::change(control, change).await.map(drop)?)
}

/// The hosts to which OSDs were assigned. Any other OSD belongs to the host on which it ran last.
pub async fn assignments(control: &dyn MetadataService) -> Result<BTreeMap<OsdId, String>, DeployError> {
    let mut found = BTreeMap::new();
    for record in records::list(control, MOVED_OSDS).await?.1 {
        let id = record.key.as_str().rsplit('.').next().and_then(|id| id.parse().ok()).map(OsdId);
        found.extend(id.zip(serde_json::from_slice::<String>(&record.value).ok()));
    }
    Ok(found)
}

/// Records the zone of a host, which matters while it has no OSD.
pub async fn place(control: &dyn MetadataService, host: &Name, zone: &str) -> Result<(), DeployError> {
    let view = cluster::view(control).await?;
    if view.zone_of_host(host.as_str()) != Some(zone) {
        let change = SiteChange::PlaceHost { host: host.to_string(), zone: zone.to_owned() };
        control.request(ControlRequest::SiteChange(Box::new(change))).await?;
    }
    Ok(())
}
