//! Hosts that attach over iSCSI or NVMe/TCP. The volume's target admits only the hosts of its attachments, and is
//! deleted with the last of them.

use super::{Attachment, connector, is_connected};
use crate::core::{Document, Draft, Fault, State};
use ashlar_ops::iscsi::{record_keys, reopen};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::iscsi::{
    IscsiGateway, IscsiInitiator, IscsiLogin, IscsiTarget, NBD_HOSTS, PATHS, gateways_for, is_name, target_name,
};
use ashlar_types::nvme::{Fabric, HostKeys, Key, namespace_id, record_name};
use ashlar_types::{ClusterId, Name, SectorSize, StableId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

impl Document for IscsiTarget {
    const KIND: &'static str = "iscsi-target";
    const NAME: &'static str = "iSCSI target";
    fn id(&self) -> &str {
        &self.name
    }
}

impl Document for IscsiGateway {
    const KIND: &'static str = "iscsi-gateway";
    const NAME: &'static str = "iSCSI gateway";
    fn id(&self) -> &str {
        &self.name
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NvmePort(IscsiGateway);

impl Document for NvmePort {
    const KIND: &'static str = "nvme-gateway";
    const NAME: &'static str = "NVMe/TCP gateway";
    fn id(&self) -> &str {
        &self.0.name
    }
}

/// Who the attachment's host is to a target. `None`: it attaches over NBD, or has a ublk device.
pub fn initiator(attachment: &Attachment) -> Option<String> {
    let connector = attachment.connector.as_ref().filter(|_| attachment.device_gateway().is_none())?;
    match attachment.fabric() {
        Fabric::Iscsi => connector::initiator(connector).filter(|name| is_name(name)),
        Fabric::Nvme => connector::nqn(connector),
    }
}

/// The same at a gateway, which may have no portal.
pub fn initiator_at(state: &State, attachment: &Attachment, gateway: &str) -> Option<String> {
    initiator(attachment).filter(|_| portal(state, attachment.fabric(), gateway).is_some())
}

/// Whether the host may log in already.
pub fn is_let_in(state: &State, attachment: &Attachment) -> bool {
    let target = attachment.target.as_ref().and_then(|name| state.get::<IscsiTarget>(name));
    target.zip(initiator(attachment)).is_some_and(|(target, initiator)| target.entry(&initiator).is_some())
}

/// The `HOST:PORT` at which a gateway serves the protocol.
pub fn portal<'a>(state: &'a State, fabric: Fabric, gateway: &str) -> Option<&'a str> {
    let found = match fabric {
        Fabric::Iscsi => state.get::<IscsiGateway>(gateway)?.as_ref(),
        Fabric::Nvme => &state.get::<NvmePort>(gateway)?.0,
    };
    (!found.address.is_empty()).then_some(&found.address)
}

fn portals(state: &State, fabric: Fabric) -> Vec<IscsiGateway> {
    match fabric {
        Fabric::Iscsi => state.all::<IscsiGateway>().map(|portal| (**portal).clone()).collect(),
        Fabric::Nvme => state.all::<NvmePort>().map(|port| port.0.clone()).collect(),
    }
}

fn put_target(draft: &mut Draft<'_>, target: &IscsiTarget) {
    draft.put_as(&record_name(&target.name), target);
}

/// Returns the volume's target, and refuses a host of the other protocol.
fn target_for(draft: &Draft<'_>, name: &str, wanted: Fabric) -> Result<Option<IscsiTarget>, Fault> {
    let target = draft.after::<IscsiTarget>(name).as_deref().cloned();
    match target.as_ref().map(Fabric::of) {
        Some(present) if present != wanted => Err(Fault::bad_request(format!(
            "Invalid volume: it cannot be attached over {wanted} while it is attached over {present}."
        ))),
        _ => Ok(target),
    }
}

/// Random secrets for a host that is new to a target.
#[expect(missing_debug_implementations, reason = "it holds a CHAP secret")]
pub struct Secrets {
    /// `None` only below level 8, without `iscsi_chap`.
    pub chap: Option<String>,
    pub dhchap: Key,
}

impl Secrets {
    fn entry(&self, attachment: &Attachment, name: String) -> IscsiInitiator {
        if attachment.is_nvme {
            let host = attachment.connector.as_ref().is_some_and(connector::wants_dhchap).then(|| self.dhchap.clone());
            return HostKeys { host, ..HostKeys::default() }.entry(Some(name));
        }
        let login = self.chap.clone().map(|secret| IscsiLogin { user: name.clone(), secret });
        IscsiInitiator { name: Some(name), login, ..IscsiInitiator::default() }
    }
}

/// A volume as the cluster knows it.
#[derive(Clone, Debug)]
pub struct Unit {
    pub cluster: ClusterId,
    pub volume: StableId,
    pub name: Name,
    pub sector_size: SectorSize,
}

/// For the change by which a host has connected, and `gateway` may have got the volume: one that a gateway has without a target is open to
/// everybody over NBD, however soon a second change would make the target.
pub fn let_in_at_once(
    draft: &mut Draft<'_>,
    attachment: Attachment,
    unit: &Unit,
    gateway: &str,
    secrets: &Secrets,
) -> Result<Attachment, Fault> {
    let (state, name) = (draft.state(), target_name(unit.cluster, unit.volume));
    let gateway = match is_connected(state, &attachment.volume_id, None) {
        // The target may have gone just now, with the host whose place this one takes.
        true => state.get::<IscsiTarget>(&name).and_then(|old| old.gateways.first()).map(String::as_str),
        false => Some(gateway),
    };
    let Some(initiator) = initiator(&attachment) else { return Ok(attachment) };
    let is_new = target_for(draft, &name, attachment.fabric())?.is_none();
    match gateway.filter(|gateway| is_new && portal(state, attachment.fabric(), gateway).is_some()) {
        Some(gateway) => let_in(draft, &attachment, initiator, unit, gateway, secrets),
        None => Ok(attachment),
    }
}

/// Admits the host to the volume's target, and stores that in its attachment. `gateway` has the volume.
pub(super) fn let_in(
    draft: &mut Draft<'_>,
    attachment: &Attachment,
    initiator: String,
    unit: &Unit,
    gateway: &str,
    secrets: &Secrets,
) -> Result<Attachment, Fault> {
    let (state, fabric) = (draft.state(), attachment.fabric());
    let name = target_name(unit.cluster, unit.volume);
    let present = target_for(draft, &name, fabric)?;
    let mut target = present.unwrap_or_else(|| IscsiTarget {
        name: fabric.target_name(unit.cluster, unit.volume),
        volume: unit.volume,
        volume_name: unit.name.clone(),
        gateways: vec![gateway.to_owned()],
        tenure: 0,
        initiators: Vec::new(),
    });
    // Over NBD a host reaches one gateway, so that no other may take the volume from there.
    let is_bound = has_others_over_nbd(state, attachment);
    // Those that it has stay: hosts are logged in there.
    if target.gateways.len() < PATHS && !is_bound {
        let known = portals(state, fabric);
        target.gateways = gateways_for(unit.volume, target.gateways.first().map_or(gateway, String::as_str), &known);
    }
    if target.entry(&initiator).is_none() {
        target.initiators.push(secrets.entry(attachment, initiator));
    }
    set_nbd_hosts(&mut target, is_bound);
    put_target(draft, &target);
    let attachment = Attachment {
        address: None,
        is_tls: false,
        sector_size: unit.sector_size,
        target: Some(name),
        namespace: attachment.is_nvme.then(|| Uuid::from_bytes(namespace_id(unit.cluster, unit.volume))),
        ..attachment.clone()
    };
    draft.put(&attachment);
    Ok(attachment)
}

fn has_others_over_nbd(state: &State, attachment: &Attachment) -> bool {
    let mut all = state.of_parent::<Attachment>(&attachment.volume_id);
    all.any(|other| other.id != attachment.id && other.address.is_some() && other.target.is_none())
}

fn set_nbd_hosts(target: &mut IscsiTarget, has_some: bool) {
    target.initiators.retain(|entry| entry.name.as_deref() != Some(NBD_HOSTS));
    if has_some {
        target.initiators.push(IscsiInitiator { name: Some(NBD_HOSTS.to_owned()), ..IscsiInitiator::default() });
    }
}

/// For a host that attaches over NBD: the volume stays where it is, and is served so.
pub(super) fn bind(draft: &mut Draft<'_>, cluster: ClusterId, served: &AttachmentInfo) {
    let target = draft.after::<IscsiTarget>(&target_name(cluster, served.stable_id()));
    if let Some(mut target) = target.as_deref().cloned() {
        target.gateways.truncate(1);
        set_nbd_hosts(&mut target, true);
        put_target(draft, &target);
    }
}

/// The host has let go, or lost the volume. Its initiator stays if another attachment is of the same host.
pub(super) fn leave_target(draft: &mut Draft<'_>, attachment: &Attachment) {
    let Some(name) = &attachment.target else { return leave_nbd(draft, attachment) };
    let state = draft.state();
    let others = || state.of_parent::<Attachment>(&attachment.volume_id).filter(|other| other.id != attachment.id);
    let left: Vec<String> =
        others().filter(|other| other.target.is_some()).filter_map(|other| initiator(other)).collect();
    if left.is_empty() {
        return close_target(draft, name);
    }
    if let Some(target) = state.get::<IscsiTarget>(name) {
        let mut target = (**target).clone();
        let before = target.initiators.len();
        target
            .initiators
            .retain(|entry| entry.name.as_ref().is_none_or(|name| name == NBD_HOSTS || left.contains(name)));
        // Clients over NBD would get errors. Beside them a host that has let go is kept out only when the gateway looks next.
        if target.initiators.len() < before && !has_others_over_nbd(state, attachment) {
            draft.command(reopen(target.volume_name.clone(), &mut target));
        }
        put_target(draft, &target);
    }
}

/// After the last host over NBD, the volume is for its initiators alone again.
fn leave_nbd(draft: &mut Draft<'_>, attachment: &Attachment) {
    let state = draft.state();
    if attachment.address.is_none() || has_others_over_nbd(state, attachment) {
        return;
    }
    let name = state.of_parent::<Attachment>(&attachment.volume_id).find_map(|other| other.target.as_ref());
    if let Some(mut target) = name.and_then(|name| draft.after::<IscsiTarget>(name)).as_deref().cloned() {
        set_nbd_hosts(&mut target, false);
        put_target(draft, &target);
    }
}

pub(super) fn close_target(draft: &mut Draft<'_>, name: &str) {
    for key in record_keys(name) {
        draft.delete_record(key);
    }
}
