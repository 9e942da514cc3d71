//! How a host reaches a volume: the `connection_info` that Nova and os-brick consume.

use super::attachment::{Attachment, initiator, portal};
use super::{State, Volume, qos, volume_type};
use ashlar_ops::nbd_uri;
use ashlar_types::SectorSize;
use ashlar_types::iscsi::IscsiTarget;
use ashlar_types::nvme::{Fabric, HostKeys};
use serde_json::{Map, Value, json};

/// `driver_volume_type`, and the data that belong to it. `None` while nobody serves the volume.
pub fn info(state: &State, attachment: &Attachment) -> Option<(&'static str, Map<String, Value>)> {
    let volume = state.get::<Volume>(&attachment.volume_id)?;
    let (driver, mut data) = match &attachment.target {
        Some(target) if attachment.is_nvme => ("nvmeof", nvme(state, attachment, target)?),
        Some(target) => ("iscsi", iscsi(state, attachment, target)?),
        None if attachment.device_gateway().is_some() => ("ublk", ublk(attachment, volume)?),
        None => (
            "nbd",
            nbd(attachment.address.as_deref()?, attachment.is_tls, attachment.export_name(&volume.cluster_name))?,
        ),
    };
    // A host's cache needs a block device, which QEMU's own NBD client does not give it.
    let is_cacheable =
        attachment.target.is_some() && volume_type::of_volume(state, volume).is_some_and(|of| of.is_cacheable());
    let enforce_multipath = attachment.connector.as_ref().and_then(|connector| connector.get("enforce_multipath"));
    let common = json!({
        "volume_id": volume.id,
        "access_mode": if attachment.is_read_only { "ro" } else { "rw" },
        "encrypted": volume.encryption_key_id.is_some(),
        "cacheable": is_cacheable,
        "enforce_multipath": enforce_multipath.unwrap_or(&Value::Bool(false)),
        "discard": true,
        "qos_specs": qos::of_connection(state, volume),
    });
    // Nova copies these into the domain's <blockio>, without which the guest sees 512-byte sectors.
    if attachment.sector_size != SectorSize::Bytes512 {
        for key in ["logical_block_size", "physical_block_size"] {
            data[key] = attachment.sector_size.to_string().into();
        }
    }
    data.as_object_mut()?.extend(common.as_object()?.clone());
    match data {
        Value::Object(data) => Some((driver, data)),
        _ => None,
    }
}

/// What the host's device manager needs. The host is repeated, because nothing else shows it before the attachment is
/// complete.
fn ublk(attachment: &Attachment, volume: &Volume) -> Option<Value> {
    let device = attachment.device.as_ref()?;
    Some(json!({
        "name": volume.cluster_name.as_str(),
        "host": attachment.host(),
        "ublk_gateway": attachment.device_gateway()?,
        "cluster_id": device.cluster,
        "cluster_attachment": device.attachment.0.to_string(),
    }))
}

/// What libvirt's network disks take as they are: name, hosts, ports, tls.
fn nbd(address: &str, is_tls: bool, export: &str) -> Option<Value> {
    let (host, port) = host_and_port(address)?;
    Some(json!({
        "name": export,
        "hosts": [host],
        "ports": [port],
        "tls": is_tls,
        "uri": nbd_uri::tcp(address, export, is_tls, None),
    }))
}

/// What os-brick's iSCSI connector logs in with. Where there are lists it goes by them: with multipath it uses all portals, and otherwise the first that it
/// reaches. Without lists and with multipath it would look for portals itself.
fn iscsi(state: &State, attachment: &Attachment, target: &str) -> Option<Value> {
    let target = state.get::<IscsiTarget>(target)?;
    let portals = portals(state, target);
    let mut data = json!({
        "target_discovered": false,
        "target_portal": portals.first()?,
        "target_iqn": target.name,
        "target_lun": 0,
    });
    let is_multipath = attachment.connector.as_ref().is_some_and(|connector| connector["multipath"] == true);
    if is_multipath || portals.len() > 1 {
        data["target_iqns"] = json!(vec![&target.name; portals.len()]);
        data["target_luns"] = json!(vec![0; portals.len()]);
        data["target_portals"] = json!(portals);
    }
    let login = initiator(attachment).and_then(|initiator| target.entry(&initiator)?.login.as_ref());
    if let Some(login) = login {
        data["auth_method"] = "CHAP".into();
        data["auth_username"] = login.user.as_str().into();
        data["auth_password"] = login.secret.as_str().into();
    }
    Some(data)
}

/// The properties of os-brick's NVMeOF connector, in the form that allows several portals.
fn nvme(state: &State, attachment: &Attachment, target: &str) -> Option<Value> {
    let (target, host_nqn) = (state.get::<IscsiTarget>(target)?, initiator(attachment)?);
    let portals = portals(state, target).into_iter().filter_map(host_and_port);
    let portals: Vec<_> = portals.map(|(host, port)| [host, port, "tcp"]).collect();
    let mut data = json!({
        "target_nqn": target.name,
        "portals": portals,
        "vol_uuid": attachment.namespace?,
        "host_nqn": host_nqn,
    });
    if let Some(key) = HostKeys::of(target.entry(&host_nqn)?).ok()?.host {
        data["dhchap_secret"] = key.text().into();
    }
    (!portals.is_empty()).then_some(data)
}

fn portals<'a>(state: &'a State, target: &IscsiTarget) -> Vec<&'a str> {
    target.gateways.iter().filter_map(|gateway| portal(state, Fabric::of(target), gateway)).collect()
}

fn host_and_port(address: &str) -> Option<(&str, &str)> {
    address.rsplit_once(':').map(|(host, port)| (host.trim_matches(['[', ']']), port))
}
