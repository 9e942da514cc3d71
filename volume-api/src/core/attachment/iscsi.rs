//! Hosts that attach over iSCSI: those whose connector names an initiator, where the gateway has a portal for them. The volume is a target for the
//! initiators of its attachments, and for nobody else; the target goes with the last of them.

use super::{Attachment, is_connected};
use crate::core::{Document, Draft, State};
use ashlar_ops::iscsi::{record_keys, reopen};
use ashlar_types::control::AttachmentInfo;
use ashlar_types::iscsi::{
    IscsiGateway, IscsiInitiator, IscsiLogin, IscsiTarget, NBD_HOSTS, PATHS, gateways_for, is_name, target_name,
};
use ashlar_types::{ClusterId, Name, VolumeId};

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

/// Who the attachment's host is to a target. `None`: it attaches over NBD.
pub fn initiator(attachment: &Attachment) -> Option<String> {
    let name = attachment.connector.as_ref()?.get("initiator")?.as_str()?.to_ascii_lowercase();
    is_name(&name).then_some(name)
}

/// The same at a gateway, which may have no portal.
pub fn initiator_at(state: &State, attachment: &Attachment, gateway: &str) -> Option<String> {
    initiator(attachment).filter(|_| has_portal(state, gateway))
}

/// Whether the host may log in already.
pub fn is_let_in(state: &State, attachment: &Attachment) -> bool {
    let target = attachment.target.as_ref().and_then(|name| state.get::<IscsiTarget>(name));
    target.zip(initiator(attachment)).is_some_and(|(target, initiator)| target.entry(&initiator).is_some())
}

fn has_portal(state: &State, gateway: &str) -> bool {
    state.get::<IscsiGateway>(gateway).is_some_and(|gateway| !gateway.address.is_empty())
}

/// A volume as the cluster knows it.
#[derive(Clone, Debug)]
pub struct Unit {
    pub cluster: ClusterId,
    /// Its first id.
    pub volume: VolumeId,
    pub name: Name,
}

/// For the change by which a host has connected, and `gateway` may have got the volume: one that a gateway has without a target is open to
/// everybody over NBD, however soon a second change would make the target.
pub fn let_in_at_once(
    draft: &mut Draft<'_>,
    attachment: Attachment,
    unit: &Unit,
    gateway: &str,
    secret: Option<&str>,
) -> Attachment {
    let (state, name) = (draft.state(), target_name(unit.cluster, unit.volume));
    let gateway = match is_connected(state, &attachment.volume_id, None) {
        // The target may have gone just now, with the host whose place this one takes.
        true => state.get::<IscsiTarget>(&name).and_then(|old| old.gateways.first()).map(String::as_str),
        false => Some(gateway),
    };
    let gateway = gateway.filter(|gateway| has_portal(state, gateway) && draft.after::<IscsiTarget>(&name).is_none());
    let Some((gateway, initiator)) = gateway.zip(initiator(&attachment)) else { return attachment };
    let target = let_in(draft, &attachment, initiator, unit, gateway, secret);
    let attachment = Attachment { address: None, target: Some(target), ..attachment };
    draft.put(&attachment);
    attachment
}

/// Returns the target's name. `gateway` has the volume. `secret`: by which a host that is new to it proves who it is, if it has to.
pub(super) fn let_in(
    draft: &mut Draft<'_>,
    attachment: &Attachment,
    initiator: String,
    unit: &Unit,
    gateway: &str,
    secret: Option<&str>,
) -> String {
    let state = draft.state();
    let name = target_name(unit.cluster, unit.volume);
    let present = draft.after::<IscsiTarget>(&name).as_deref().cloned();
    let mut target = present.unwrap_or_else(|| IscsiTarget {
        name: name.clone(),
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
        let known: Vec<IscsiGateway> = state.all::<IscsiGateway>().map(|gateway| (**gateway).clone()).collect();
        target.gateways = gateways_for(unit.volume, target.gateways.first().map_or(gateway, String::as_str), &known);
    }
    if target.entry(&initiator).is_none() {
        let login = secret.map(|secret| IscsiLogin { user: initiator.clone(), secret: secret.to_owned() });
        target.initiators.push(IscsiInitiator { name: Some(initiator), login, mutual: None });
    }
    set_nbd_hosts(&mut target, is_bound);
    draft.put(&target);
    name
}

fn has_others_over_nbd(state: &State, attachment: &Attachment) -> bool {
    let mut all = state.of_parent::<Attachment>(&attachment.volume_id);
    all.any(|other| other.id != attachment.id && other.address.is_some() && other.target.is_none())
}

fn set_nbd_hosts(target: &mut IscsiTarget, has_some: bool) {
    target.initiators.retain(|entry| entry.name.as_deref() != Some(NBD_HOSTS));
    if has_some {
        target.initiators.push(IscsiInitiator { name: Some(NBD_HOSTS.to_owned()), login: None, mutual: None });
    }
}

/// For a host that attaches over NBD: the volume stays where it is, and is served so.
pub(super) fn bind(draft: &mut Draft<'_>, cluster: ClusterId, served: &AttachmentInfo) {
    let target = draft.after::<IscsiTarget>(&target_name(cluster, served.first_id));
    if let Some(mut target) = target.as_deref().cloned() {
        target.gateways.truncate(1);
        set_nbd_hosts(&mut target, true);
        draft.put(&target);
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
        draft.put(&target);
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
        draft.put(&target);
    }
}

pub(super) fn close_target(draft: &mut Draft<'_>, name: &str) {
    for key in record_keys(name) {
        draft.delete_record(key);
    }
}
