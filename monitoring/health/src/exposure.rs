//! Finds the attachments that any host may use although no operator has asked for that. They were made below level 8,
//! or by a command line of that time.

use crate::text::quote;
use ashlar_types::DiskName;
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::iscsi::{DEFAULT_USER, IscsiTarget, NBD_HOSTS, TARGETS};
use ashlar_types::nvme::Fabric;
use ashlar_wire_control::MetadataService;
use ashlar_wire_control::records::{self, RecordsError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Nbd,
    Iscsi,
    Nvme,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Protocol::Nbd => f.write_str("NBD"),
            Protocol::Iscsi => Fabric::Iscsi.fmt(f),
            Protocol::Nvme => Fabric::Nvme.fmt(f),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAttachment {
    pub name: DiskName,
    pub gateway: String,
    pub protocol: Protocol,
    pub shared: bool,
    pub read_only: bool,
    /// The attachment's own QoS limits, which a takeover has to repeat.
    pub limits: Vec<(String, u64)>,
}

impl OpenAttachment {
    /// The command that closes it at level 8. Clients that it does not admit lose their connections.
    pub fn closing_command(&self) -> String {
        let (name, gateway) = (quote(&self.name), quote(&self.gateway));
        // A shared target keeps its paths, reservations and named hosts.
        let options = match (self.protocol, self.shared) {
            (Protocol::Nbd, _) => return format!("ashlar volume access {name} --gateway {gateway} --allow local"),
            (Protocol::Iscsi, false) => "--iscsi --force".to_owned(),
            (Protocol::Iscsi, true) => format!("--iscsi --shared --chap {DEFAULT_USER}"),
            (Protocol::Nvme, false) => "--nvme --force".to_owned(),
            (Protocol::Nvme, true) => "--nvme --shared --dhchap".to_owned(),
        };
        let mode = if self.read_only { " --read-only" } else { "" };
        let limits = self.limits.iter().filter(|_| !self.shared);
        let limits: String = limits.map(|(setting, value)| format!(" --limit {setting}={value}")).collect();
        format!("ashlar volume attach {name} {options} --gateway {gateway}{mode}{limits}")
    }
}

/// Asks the cluster, at any level. It needs the role `admin` or `api`.
pub async fn list(service: &dyn MetadataService) -> Result<Vec<OpenAttachment>, RecordsError> {
    let attachments: Vec<AttachmentInfo> = service.call(ControlRequest::AttachmentList { gateway: None }).await?;
    let targets: Vec<IscsiTarget> = records::all(service, TARGETS).await?.into_iter().map(|it| it.value).collect();
    Ok(find(&attachments, &targets))
}

/// Returns them in the order of `attachments`.
pub fn find(attachments: &[AttachmentInfo], targets: &[IscsiTarget]) -> Vec<OpenAttachment> {
    let targets: BTreeMap<_, _> = targets.iter().map(|target| (target.volume, target)).collect();
    let open = attachments.iter().filter_map(|attachment| {
        let AttachmentInfo { name, gateway, shared, read_only, .. } = attachment;
        let target = targets.get(&attachment.stable_id()).filter(|it| name.snapshot.is_none() && it.is_at(gateway));
        let protocol = open_protocol(attachment, target.copied())?;
        Some(OpenAttachment {
            name: name.clone(),
            gateway: gateway.clone(),
            protocol,
            shared: *shared,
            read_only: *read_only,
            limits: attachment.terms.policy.limits.settings(),
        })
    });
    open.collect()
}

fn open_protocol(attachment: &AttachmentInfo, target: Option<&IscsiTarget>) -> Option<Protocol> {
    let policy = &attachment.terms.policy;
    // The worker of an import or a backup has no address, and a vhost-user attachment is served over NBD only with a list.
    let is_open = policy.allow.is_empty() && !policy.vhost_user && !attachment.nbd_address.is_empty();
    let over_nbd = is_open.then_some(Protocol::Nbd);
    let Some(target) = target else { return over_nbd };
    match target.initiators.iter().find(|entry| entry.admits_any_host()) {
        Some(entry) if entry.open => None,
        Some(_) if Fabric::of(target) == Fabric::Nvme => Some(Protocol::Nvme),
        Some(_) => Some(Protocol::Iscsi),
        None => over_nbd.filter(|_| target.initiators.iter().any(|entry| entry.name.as_deref() == Some(NBD_HOSTS))),
    }
}
