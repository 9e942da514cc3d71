//! The older requests, by which volumes were attached before there were attachments to ask for: os-reserve, os-initialize_connection, os-attach, and
//! back. Each knows only its own part, so what a host has connected and what a server uses come together here.

use super::{
    AttachStatus, Attachment, Detacher, check_mode, connector, device, followed, give_to_gateway, is_connected, iscsi,
    remove, remove_all, status_of, store, take_from_gateway,
};
use crate::core::volume::{self, InCluster, Status};
use crate::core::{Caller, Draft, Fault, Time, Volume};
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

fn set_status(draft: &mut Draft<'_>, volume: &Volume, status: Status) {
    draft.put(&Volume { status, updated_at: Some(draft.now()), ..volume.clone() });
}

pub fn reserve(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    let wanted: &[Status] =
        if volume.is_multiattach { &[Status::Available, Status::InUse] } else { &[Status::Available] };
    volume.must_be(wanted, "to reserve")?;
    set_status(draft, volume, Status::Attaching);
    Ok(())
}

/// What isn't reserved stays as it is.
pub fn unreserve(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    if matches!(volume.status, Status::Attaching | Status::Reserved) {
        let attachments = draft.state().of_parent::<Attachment>(id).map(|a| a.status);
        set_status(draft, volume, status_of(attachments));
    }
    Ok(())
}

pub fn begin_detaching(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    if volume.status == Status::Retyping && volume.is_migrating() {
        return Ok(());
    }
    volume.must_be(&[Status::InUse], "to detach")?;
    set_status(draft, volume, Status::Detaching);
    Ok(())
}

pub fn roll_detaching(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    if volume.status == Status::Detaching {
        set_status(draft, volume, Status::InUse);
    }
    Ok(())
}

/// Whether the attachment is connected for the same host and initiator.
fn is_from(attachment: &Attachment, connector: &Value) -> bool {
    let is_same =
        |own: &Value| own["host"] == connector["host"] && connector::initiator(own) == connector::initiator(connector);
    attachment.connector.as_ref().is_some_and(is_same) && !connector::differs_for_nvme(attachment, connector)
}

/// Gives the volume to a host that asks how to connect. `attachment`: the id of a new one.
pub fn initialize(
    draft: &mut Draft<'_>,
    caller: &Caller,
    gateway: &str,
    id: &str,
    attachment: Uuid,
    connector: &Value,
) -> Result<Attachment, Fault> {
    connector::check(connector)?;
    let volume = volume::visible(draft.state(), caller, id)?;
    let is_read_only = volume.is_read_only == Some(true) || connector::is_read_only(connector);
    // A host that has gained an initiator since its last request must not be given its old way over NBD.
    let present = draft.state().of_parent::<Attachment>(id).find(|a| is_from(a, connector));
    let present = present.filter(|present| present.device_gateway() == device::device_gateway(connector));
    if let Some(present) = present.filter(|present| present.is_read_only || !connector::is_read_only(connector)) {
        return Ok((**present).clone());
    }
    check_mode(draft.state(), id, is_read_only)?;
    device::check(draft.state(), volume, None, connector)?;
    give_to_gateway(draft, gateway, volume, is_read_only, connector)?;
    let attachment = Attachment {
        is_read_only,
        connector: Some(connector.clone()),
        ..Attachment::new(attachment, volume, AttachStatus::Connected, draft.now())
    };
    draft.put(&attachment);
    Ok(attachment)
}

/// The host has let go; a null connector stands for all hosts. What a server uses only its compute service lets go of.
pub fn terminate(
    draft: &mut Draft<'_>,
    by: &Detacher<'_>,
    id: &str,
    connector: &Value,
    there: InCluster,
) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), by.caller, id)?;
    let state = draft.state();
    let connected = || state.of_parent::<Attachment>(id).filter(|a| a.connector.is_some());
    if connector.is_null() {
        connected().try_for_each(|attachment| by.check(attachment))?;
        if is_connected(state, id, None) {
            take_from_gateway(draft, volume, there);
        }
        for attachment in connected() {
            attachment.target.iter().for_each(|target| iscsi::close_target(draft, target));
            disconnect(draft, attachment);
        }
    } else if let Some(attachment) =
        connected().find(|a| is_from(a, connector)).or_else(|| connected().find(|a| is_named_by(a, connector)))
    {
        by.check(attachment)?;
        if !is_connected(state, id, Some(&attachment.id)) {
            take_from_gateway(draft, volume, there);
        }
        iscsi::leave_target(draft, attachment);
        disconnect(draft, attachment);
    }
    // Clients that give up an attach send no os-unreserve after this.
    if volume.status == Status::Attaching {
        set_status(draft, volume, status_of(state.of_parent::<Attachment>(id).map(|a| a.status)));
    }
    Ok(())
}

/// For a connector that is not exactly the one that connected: its host decides, or else its initiator or NQN.
fn is_named_by(attachment: &Attachment, connector: &Value) -> bool {
    let Some(own) = &attachment.connector else { return false };
    match (&connector["host"], connector::initiator(connector)) {
        (Value::Null, None) => connector["nqn"].is_null() || own["nqn"] == connector["nqn"],
        (Value::Null, initiator) => connector::initiator(own) == initiator,
        (host, _) => own["host"] == *host,
    }
}

fn disconnect(draft: &mut Draft<'_>, attachment: &Attachment) {
    match attachment.status {
        AttachStatus::Connected => draft.delete::<Attachment>(&attachment.id),
        _ => {
            draft.put(&Attachment { connector: None, address: None, target: None, device: None, ..attachment.clone() })
        }
    }
}

/// A server, or a host by itself, uses the volume from now on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Use {
    pub instance: Option<String>,
    pub host: Option<String>,
    pub mountpoint: String,
    pub is_read_only: bool,
}

fn check_attachable(volume: &Volume) -> Result<(), Fault> {
    let wanted: &[Status] = match volume.is_multiattach {
        true => &[Status::Available, Status::Attaching, Status::InUse],
        false => &[Status::Available, Status::Attaching],
    };
    volume.must_be(wanted, "to attach")
}

pub fn attach(draft: &mut Draft<'_>, caller: &Caller, id: &str, attachment: Uuid, by: &Use) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    // A repeated request succeeds, and adds no second attachment.
    let is_same = |a: &Attachment| a.instance == by.instance && (by.instance.is_some() || a.host_name == by.host);
    let mut attached = draft.state().of_parent::<Attachment>(id).filter(|a| a.status == AttachStatus::Attached);
    if attached.any(|a| is_same(a) && a.is_read_only == by.is_read_only) {
        set_status(draft, volume, followed(volume, Status::InUse));
        return Ok(());
    }
    check_attachable(volume)?;
    if volume.is_read_only == Some(true) && !by.is_read_only {
        return Err(Fault::bad_request(format!(
            "Invalid attaching mode 'rw' for volume {id}: the volume is read-only, so the mode must be 'ro'."
        )));
    }
    let connected = draft.state().of_parent::<Attachment>(id).find(|a| a.status == AttachStatus::Connected);
    let attachment = Attachment {
        instance: by.instance.clone(),
        is_read_only: by.is_read_only,
        mountpoint: Some(by.mountpoint.clone()),
        host_name: by.host.clone(),
        ..in_use(connected, attachment, volume, draft.now())
    };
    store(draft, volume, attachment);
    Ok(())
}

/// The volume's bare connection, or else a new attachment with this id, as it is once a server uses it.
fn in_use(connected: Option<&Arc<Attachment>>, id: Uuid, volume: &Volume, now: Time) -> Attachment {
    let status = AttachStatus::Attached;
    let base = connected.map_or_else(|| Attachment::new(id, volume, status, now), |connected| (**connected).clone());
    Attachment { project_id: volume.project_id.clone(), status, attached_at: Some(now), ..base }
}

/// `attachment`: which, where there are several. `force`: an administrator takes it from whoever has it.
pub fn detach(
    draft: &mut Draft<'_>,
    by: &Detacher<'_>,
    id: &str,
    attachment: Option<&str>,
    force: bool,
    there: InCluster,
) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), by.caller, id)?;
    let mut used = draft.state().of_parent::<Attachment>(id).filter(|a| attachment.is_none_or(|id| a.id == id));
    match (used.next(), used.next()) {
        // Nova repeats a detach whose reply it has lost.
        (None, _) if attachment.is_some() && by.caller.has_service_token => {
            let rest = draft.state().of_parent::<Attachment>(id).map(|a| a.status);
            set_status(draft, volume, followed(volume, status_of(rest)));
            Ok(())
        }
        (None, _) if attachment.is_some() => Err(Fault::not_found("Volume attachment", attachment.unwrap_or_default())),
        (None, _) if volume.status == Status::Error => Ok(()),
        // Nobody has it: whoever meant to let go of it has done so.
        (None, _) => {
            set_status(draft, volume, followed(volume, Status::Available));
            Ok(())
        }
        (Some(_), Some(_)) => Err(Fault::bad_request(
            "Invalid volume: Detach volume failed: More than one attachment, but no attachment_id provided.",
        )),
        (Some(found), None) => {
            if !force {
                by.check(found)?;
            }
            remove(draft, found, there)
        }
    }
}

/// Who uses `old` uses `new` from now on: the compute service has copied the one to the other, and changed its servers over.
pub fn hand_over(draft: &mut Draft<'_>, old: &Volume, new: &Volume, there: InCluster) -> Result<(), Fault> {
    let state = draft.state();
    let used: Vec<_> = state.of_parent::<Attachment>(&old.id).filter(|a| a.status != AttachStatus::Connected).collect();
    if used.is_empty() || old.id == new.id {
        return Ok(());
    }
    check_attachable(new)?;
    let connected = state.of_parent::<Attachment>(&new.id).find(|a| a.status == AttachStatus::Connected);
    let status = remove_all(draft, old, there);
    set_status(draft, old, status);
    for attachment in used {
        draft.put(&Attachment {
            id: attachment.id.clone(),
            instance: attachment.instance.clone(),
            is_read_only: false,
            mountpoint: attachment.mountpoint.clone(),
            host_name: attachment.host_name.clone(),
            created_at: attachment.created_at,
            ..in_use(connected, Uuid::nil(), new, draft.now())
        });
    }
    connected.iter().for_each(|a| draft.delete::<Attachment>(&a.id));
    set_status(draft, new, Status::InUse);
    Ok(())
}
