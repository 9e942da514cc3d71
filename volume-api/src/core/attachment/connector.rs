//! What a host's connector asks for, and whether it can be served so.
//! C1: a host that asks for iSCSI, or for a protocol that we lack, is never sent to NBD instead where that would avoid authentication.

use super::device::{GATEWAY_KEY, device_gateway};
use super::{Attachment, iscsi};
use crate::core::scheduler::Protocol;
use crate::core::{Draft, Fault, State, Volume, volume_type};
use ashlar_types::iscsi::{IscsiGateway, is_name};
use ashlar_types::nvme::{Fabric, is_nqn};
use serde_json::Value;

/// The limit of a connector as JSON, because it is stored with the attachment.
const BYTES_MAX: usize = 16 << 10;

/// The keys by which os-brick names a host to NVMe and Fibre Channel targets.
const OTHER_FABRICS: [&str; 2] = ["nqn", "wwpns"];

/// Asks for NVMe/TCP with a DH-HMAC-CHAP secret. It is not the default, because os-brick cannot use one.
const DHCHAP: &str = "dhchap";

pub(super) fn check(connector: &Value) -> Result<(), Fault> {
    let refuse = |why: &str| Err(Fault::bad_request(format!("Invalid input: {why}.")));
    if !connector.is_object() || connector.to_string().len() > BYTES_MAX {
        return refuse("the connector must be an object of at most 16 KiB");
    }
    if !connector["initiator"].is_null() && !initiator(connector).is_some_and(|name| is_name(&name)) {
        return refuse(
            "the connector's initiator is not an iSCSI name, which starts with 'iqn.', 'eui.' or 'naa.' and has only letters, digits, '-', '.' and ':'",
        );
    }
    if !connector[DHCHAP].is_null() && !connector[DHCHAP].is_boolean() {
        return refuse("the connector's dhchap must be true or false");
    }
    if !connector[GATEWAY_KEY].is_null() && device_gateway(connector).is_none_or(str::is_empty) {
        return refuse("the connector's ublk_gateway must be the name of a gateway");
    }
    if !connector["uid"].is_null() && connector["uid"].as_u64().is_none_or(|user| user > u32::MAX.into()) {
        return refuse("the connector's uid must be a user id");
    }
    let mode = &connector["mode"];
    if !mode.is_null() && mode != "ro" && mode != "rw" {
        return refuse("the connector's mode must be 'ro' or 'rw'");
    }
    Ok(())
}

/// The initiator's name in lower case, as iSCSI compares it.
pub(super) fn initiator(connector: &Value) -> Option<String> {
    connector["initiator"].as_str().map(str::to_ascii_lowercase)
}

pub(super) fn nqn(connector: &Value) -> Option<String> {
    connector["nqn"].as_str().filter(|name| is_nqn(name)).map(str::to_owned)
}

pub(super) fn wants_dhchap(connector: &Value) -> bool {
    connector[DHCHAP] == true
}

/// Whether a connector differs from the attachment's own in a way that matters to NVMe/TCP.
pub(super) fn differs_for_nvme(attachment: &Attachment, connector: &Value) -> bool {
    attachment.connector.as_ref().is_some_and(|own| {
        wants_dhchap(own) != wants_dhchap(connector) || (attachment.is_nvme && nqn(own) != nqn(connector))
    })
}

/// Decides whether a host without a target uses NVMe/TCP. Most hosts name both an initiator and an NQN, and get iSCSI.
pub fn choose_fabric(
    draft: &mut Draft<'_>,
    attachment: Attachment,
    gateway: &str,
    needs_chap: bool,
) -> Result<Attachment, Fault> {
    let (Some(connector), None, None) = (&attachment.connector, &attachment.target, attachment.device_gateway()) else {
        return Ok(attachment);
    };
    let state = draft.state();
    let specs = volume_type::of_volume(state, state.find::<Volume>(&attachment.volume_id)?).map(|of| &of.extra_specs);
    let is_allowed = specs.is_none_or(|specs| Protocol::Nvme.is_allowed_by(specs));
    let is_requested = wants_dhchap(connector) || specs.and_then(Protocol::required_by) == Some(Protocol::Nvme);
    if is_requested && !is_allowed {
        return Err(Fault::bad_request("Invalid input: the volume type's storage_protocol does not allow NVMe/TCP."));
    }
    let is_only_fabric = initiator(connector).is_none() && nqn(connector).is_some() && attachment.address.is_none();
    // A host that merely lacks open-iscsi must not avoid authentication.
    let is_offered = is_allowed && !needs_chap && iscsi::portal(state, Fabric::Nvme, gateway).is_some();
    let attachment = Attachment { is_nvme: is_requested || (is_only_fabric && is_offered), ..attachment };
    if draft.after::<Attachment>(&attachment.id).is_some_and(|stored| stored.is_nvme != attachment.is_nvme) {
        draft.put(&attachment);
    }
    Ok(attachment)
}

/// Before microversion 3.54 the connector is the only place for the mode.
pub(super) fn is_read_only(connector: &Value) -> bool {
    connector["mode"] == "ro"
}

/// C1: refuses an attachment that `gateway` would serve over NBD although its connector or its volume type asks for more.
/// `needs_chap` says that iSCSI hosts must authenticate, which NBD hosts cannot.
pub fn check_protocol(state: &State, attachment: &Attachment, gateway: &str, needs_chap: bool) -> Result<(), Fault> {
    let (Some(connector), None) = (&attachment.connector, attachment.device_gateway()) else { return Ok(()) };
    if attachment.target.is_some() && iscsi::is_let_in(state, attachment) {
        return Ok(());
    }
    if iscsi::initiator_at(state, attachment, gateway).is_some() {
        return Ok(());
    }
    if attachment.is_nvme {
        return Err(Fault::bad_request(match nqn(connector) {
            Some(_) => format!("Invalid input: the gateway {gateway} does not serve NVMe/TCP. Enable it there."),
            None => {
                "Invalid input: NVMe/TCP needs a valid nqn in the connector. Install nvme-cli on the host.".to_owned()
            }
        }));
    }
    let volume_type = volume_type::of_volume(state, state.find::<Volume>(&attachment.volume_id)?);
    let required = volume_type.and_then(|volume_type| Protocol::required_by(&volume_type.extra_specs));
    let has_initiator = initiator(connector).is_some();
    let is_named =
        |key: &&str| !connector[*key].is_null() && connector[*key] != "" && connector[*key] != Value::Array(Vec::new());
    let is_refused = match required {
        Some(protocol) => protocol != Protocol::Nbd,
        // os-brick names every protocol that its host has software for, also in a cloud that uses NBD alone.
        None if has_initiator => needs_chap || state.all::<IscsiGateway>().any(|other| !other.address.is_empty()),
        None => needs_chap && OTHER_FABRICS.iter().any(is_named),
    };
    match (is_refused, has_initiator) {
        (false, _) => Ok(()),
        (true, true) => Err(Fault::bad_request(format!(
            "Invalid input: the connector asks for iSCSI, but the gateway {gateway} does not serve iSCSI. Enable it there, or use a volume type with storage_protocol=nbd."
        ))),
        (true, false) => Err(Fault::bad_request(
            "Invalid input: the connector has no iSCSI initiator. Volumes are served over iSCSI, unless their type has storage_protocol=nbd or storage_protocol=NVMe-TCP.",
        )),
    }
}
