//! `ashlar volume detach`: takes a volume or a snapshot from its gateways, and returns when none of them can write to it any more.

use super::{attach_list, device};
use crate::commands::{barrier, prompt};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::place::Place;
use ashlar_display::text::printable;
use ashlar_gateway::report::Who;
use ashlar_ops::{attachment, iscsi};
use ashlar_types::DiskName;
use ashlar_types::control::AttachmentInfo;
use ashlar_types::iscsi::IscsiTarget;
use serde::Serialize;
use std::time::Duration;

/// A gateway that hangs must not delay the detach that fences it.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(1);
const CLIENTS_SHOWN: usize = 5;

/// Names the connected clients that a detach would cut off. At a terminal it asks whether to go on, unless `force` is set.
pub async fn announce(
    control: &Control,
    place: &Place,
    name: &DiskName,
    gateway: Option<&str>,
    force: bool,
) -> Result<(), CliError> {
    let volume = control.volume(name.volume.clone()).await?;
    let target = match ashlar_ops::cluster_id(control).await {
        Ok(cluster) => iscsi::find(control, cluster, volume.stable_id()).await.ok().flatten().map(|kept| kept.value),
        Err(_) => None,
    };
    // The hosts of a target go on through its other gateways.
    let target = target.filter(|target| gateway.is_none() || target.gateways.len() == 1);
    let mut clients = Vec::new();
    for attachment in &volume.attachments {
        if attachment.name == *name && gateway.is_none_or(|gateway| attachment.gateway == gateway) {
            clients.extend(connected(control, place, attachment, target.clone()).await);
        }
    }
    if clients.is_empty() {
        return Ok(());
    }
    let more = clients.len().saturating_sub(CLIENTS_SHOWN);
    clients.truncate(CLIENTS_SHOWN);
    clients.extend((more > 0).then(|| format!("{more} more")));
    note(&format!("{name} is in use; detaching it cuts off its connected clients: {}", clients.join("; ")));
    if !force && prompt::confirm("Detach it anyway?") == Some(false) {
        return Err(CliError::Precondition { what: format!("{name} stays attached; stop its guest, or use --force") });
    }
    Ok(())
}

async fn connected(
    control: &Control,
    place: &Place,
    attachment: &AttachmentInfo,
    target: Option<IscsiTarget>,
) -> Vec<String> {
    let (gateway, mut clients) = (&attachment.gateway, attach_list::clients_of(control, attachment, target).await);
    let mut lines = Vec::new();
    if place.gateways().into_iter().flatten().any(|(entry, _)| entry.name == *gateway) {
        // This host's device is removed in an orderly way.
        clients.retain(|who| who.protocol != "ublk");
        // A report can be a second old, while a local gateway knows its NBD connections now.
        let count = ashlar_gateway::disconnect::ask(attachment.nbd_socket.as_ref(), &attachment.name, true);
        if let Ok(Ok(count)) = tokio::time::timeout(GATEWAY_TIMEOUT, count).await
            && count != clients.iter().filter(|who| who.protocol == "nbd").count()
        {
            clients.retain(|who| who.protocol != "nbd");
            lines.extend((count > 0).then(|| format!("{count} over nbd at {gateway}")));
        }
    }
    let describe = |who: Who| printable(&format!("{} over {} at {gateway}", who.peer, who.protocol));
    lines.extend(clients.into_iter().map(describe));
    lines
}

pub async fn run(
    control: &Control,
    name: DiskName,
    gateway: Option<String>,
    initiator: Option<String>,
) -> Result<Output, CliError> {
    let volume = control.volume(name.volume.clone()).await?;
    match initiator {
        Some(_) if name.snapshot.is_some() => {
            return Err(CliError::Usage {
                what: format!("--initiator and --host-nqn do not apply to {name}, because it is a snapshot"),
            });
        }
        Some(initiator) => iscsi::detach_initiator(control, &volume, &initiator).await?,
        None => {
            device::remove_before_detach(control, &name, gateway.as_deref()).await?;
            attachment::detach(control, &volume, name.snapshot.clone(), gateway.as_deref()).await?;
        }
    }
    barrier::wait_until_passed(control, &name, volume.id, "detached").await?;
    let kind = if name.snapshot.is_some() { "snapshot" } else { "volume" };
    Ok(Output::new(format!("{kind} {name} detached"), DetachedJson { name: name.to_string(), detached: true }))
}

#[derive(Serialize)]
struct DetachedJson {
    name: String,
    detached: bool,
}
