//! The gateways of a folder: as many as `up --gateways` says. Each is a process of its own with its own addresses; the first is always there.
//! G1: one that has a volume attached stays. What leads to one that goes is gone from the cluster before it is gone from the folder.

use super::{ports, services};
use crate::cluster_file::{ClusterFile, GatewayEntry};
use crate::config::SOCKET_PATH_BYTES_MAX;
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::progress::note;
use crate::{down, process};
use ashlar_ops::AttachmentError;
use ashlar_ops::gateway::attachments;
use ashlar_types::control::ControlError;
use ashlar_types::iscsi::{GATEWAYS, IscsiTarget, SESSIONS, TARGETS};
use ashlar_types::nvme;
use ashlar_types::records::RecordsChange;
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClientError, MetadataService};
use std::path::PathBuf;
use std::time::Duration;

/// Others may change the same record at the same time; each try is of one of them that was done.
const TRIES: u32 = 20;
const STOP_PATIENCE: Duration = Duration::from_secs(down::STOP_SECONDS);

/// With addresses of its own, but for iSCSI and NVMe/TCP.
pub fn new_entry(layout: &Layout, cluster: &str, number: u8, taken: &[String]) -> Result<GatewayEntry, DeployError> {
    let nbd = ports::choose(Service::Gateway(number), ports::NBD_PORT, taken)?;
    let nbd_socket = socket_path(layout, cluster, number);
    Ok(GatewayEntry { name: format!("gateway.{number}"), nbd, nbd_socket, iscsi: None, nvme: None })
}

/// In the folder, unless its path is too long for a socket's address.
pub fn socket_path(layout: &Layout, unique: &str, number: u8) -> PathBuf {
    let usual = layout.folder(Service::Gateway(number)).join("nbd.sock");
    if usual.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
        return usual;
    }
    let which = if number == 1 { String::new() } else { format!("-{number}") };
    let short = std::env::temp_dir().join(format!("ashlar-{}{which}.sock", &unique[..12]));
    note(&format!("{} is too long for a socket path, using {}", usual.display(), short.display()));
    short
}

/// Those that are wanted and missing, and iSCSI for those that were made without.
pub fn add(layout: &Layout, cluster: &mut ClusterFile, wanted: Option<u8>) -> Result<(), DeployError> {
    for number in cluster.gateway_count() + 1..=wanted.unwrap_or(1) {
        let entry = new_entry(layout, &cluster.id(layout)?.to_string(), number, &services::all_addresses(cluster))?;
        cluster.more_gateways.push(entry);
    }
    for number in 1..=cluster.gateway_count() {
        if cluster.gateway(number).iscsi.is_none() {
            let address =
                ports::choose(Service::Gateway(number), ports::ISCSI_PORT, &services::all_addresses(cluster))?;
            cluster.gateway_mut(number).iscsi = Some(address);
        }
    }
    Ok(())
}

/// Gives an NVMe/TCP port to each gateway that is about to start.
pub fn add_nvme(layout: &Layout, cluster: &mut ClusterFile) -> Result<(), DeployError> {
    for number in 1..=cluster.gateway_count() {
        let service = Service::Gateway(number);
        if cluster.gateway(number).nvme.is_none() && process::running(&layout.pid_file(service))?.is_none() {
            let address = ports::choose(service, ports::NVME_PORT, &services::all_addresses(cluster))?;
            cluster.gateway_mut(number).nvme = Some(address);
            cluster.save(layout).inspect_err(|_| cluster.gateway_mut(number).nvme = None)?;
        }
    }
    Ok(())
}

/// Ends those that are more than are wanted, the last first; all of them, or none if a volume is attached to one.
pub async fn take_away(
    layout: &Layout,
    cluster: &mut ClusterFile,
    control: &dyn MetadataService,
    wanted: Option<u8>,
) -> Result<(), DeployError> {
    let Some(wanted) = wanted else { return Ok(()) };
    for number in wanted + 1..=cluster.gateway_count() {
        check_free(control, wanted, &cluster.gateway(number).name).await?;
    }
    while cluster.gateway_count() > wanted {
        let number = cluster.gateway_count();
        let name = cluster.gateway(number).name.clone();
        down::stop(layout, &[Service::Gateway(number)], STOP_PATIENCE)?;
        // Somebody may have come to it until a moment ago. If so, it is started again with the others.
        check_free(control, wanted, &name).await?;
        forget_portal(control, &name).await?;
        cluster.more_gateways.pop();
        cluster.save(layout)?;
    }
    Ok(())
}

/// G1.
async fn check_free(control: &dyn MetadataService, wanted: u8, name: &str) -> Result<(), DeployError> {
    let attachments = attachments(control, name).await?;
    let Some(first) = attachments.first() else { return Ok(()) };
    let disk = &first.name;
    let others = match attachments.len() - 1 {
        0 => String::new(),
        others => format!(", and {others} more"),
    };
    let way = format!("detach it first with `ashlar volume detach {disk} --gateway {name}`");
    Err(DeployError::Precondition { what: format!("--gateways {wanted}: {disk} is attached to {name}{others}; {way}") })
}

/// Deletes a gateway's portals and sessions, and takes it out of the paths of all targets.
pub async fn forget_portal(control: &dyn MetadataService, name: &str) -> Result<(), DeployError> {
    forget_paths(control, name).await?;
    let keys = [GATEWAYS, nvme::GATEWAYS, SESSIONS].map(|kind| records::key(&format!("{kind}{name}")));
    let delete = keys.into_iter().collect::<Result<_, _>>()?;
    records::change(control, RecordsChange { delete, ..RecordsChange::default() }).await?;
    Ok(())
}

/// Hosts had it as one way to volumes that another gateway has.
async fn forget_paths(control: &dyn MetadataService, gateway: &str) -> Result<(), DeployError> {
    let mut tries = 0;
    loop {
        let known: Vec<Versioned<IscsiTarget>> = records::all(control, TARGETS).await?;
        let leads_there = |target: &IscsiTarget| !target.is_at(gateway) && target.gateways.iter().any(|g| g == gateway);
        let Some(target) = known.into_iter().map(|kept| kept.value).find(leads_there) else { return Ok(()) };
        let volume = ashlar_ops::volume(control, &target.volume_name).await?;
        match ashlar_ops::attachment::detach(control, &volume, None, Some(gateway)).await {
            Err(AttachmentError::Control(ControlClientError::Refused(ControlError::Conflict(_)))) if tries < TRIES => {
                tries += 1;
            }
            changed => changed?,
        }
    }
}
