//! Hosts that run a gateway, and use the volume as a ublk device of it (docs/guide/devices.md).
//! D1: such a host has the volume alone, because the cluster gives it to that host's gateway, and only for its root.

use super::Attachment;
use crate::core::scheduler::Protocol;
use crate::core::{Fault, State, Volume, volume_type};
use ashlar_types::export::{ExportPolicy, Principal};
use ashlar_types::{AttachmentId, ClusterId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) const GATEWAY_KEY: &str = "ublk_gateway";

/// The cluster's attachment, to which the host binds its device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// A [`ClusterId`] as text, because JSON numbers have too few digits.
    pub cluster: String,
    pub attachment: AttachmentId,
}

impl Device {
    pub(super) fn new(cluster: ClusterId, attachment: AttachmentId) -> Device {
        Device { cluster: cluster.to_string(), attachment }
    }
}

/// The gateway from which a connector asks for a device.
pub fn device_gateway(connector: &Value) -> Option<&str> {
    connector[GATEWAY_KEY].as_str()
}

pub(super) fn policy() -> ExportPolicy {
    ExportPolicy { allow: vec![Principal::User(0)], ..ExportPolicy::default() }
}

/// D1. `own` is the attachment that gets the connector, which may repeat the one that it has.
pub(super) fn check(state: &State, volume: &Volume, own: Option<&str>, connector: &Value) -> Result<(), Fault> {
    let wanted = device_gateway(connector);
    let is_in_the_way = |other: &Attachment| {
        other.connector.as_ref().map(device_gateway).is_some_and(|present| match own == Some(&other.id) {
            true => present != wanted,
            false => present.or(wanted).is_some(),
        })
    };
    let required = volume_type::of_volume(state, volume).and_then(|of| Protocol::required_by(&of.extra_specs));
    let reason = if state.of_parent::<Attachment>(&volume.id).any(|other| is_in_the_way(other)) {
        "a host that uses it as a ublk device must be the only one, so end its present connection first"
    } else if wanted.is_some() && volume.is_multiattach {
        "a multiattach volume cannot be a ublk device"
    } else if wanted.is_some() && required.is_some() {
        "its type's storage_protocol does not allow a ublk device"
    } else {
        return Ok(());
    };
    Err(Fault::bad_request(format!("Invalid volume: {reason}.")))
}
