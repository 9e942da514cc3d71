//! Keeps the hosts that use a volume over NBD on its access list. NBD has no secret, so a connector names its host by
//! `ip`, and a user of the gateway's own host by `uid`.

use super::{Call, served, silent};
use crate::core::attachment::Attachment;
use crate::core::{Fault, State};
use ashlar_ops::nbd_uri;
use ashlar_types::control::{AttachmentInfo, ControlRequest};
use ashlar_types::export::{ExportPolicy, Principal};
use std::net::IpAddr;

/// Another request may replace the list at the same time, so each change is checked afterwards.
const ROUNDS: usize = 5;

/// An entry that a connector asks for.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::http) struct Client {
    entry: Principal,
    host: Option<String>,
}

fn clients_of(attachment: &Attachment) -> Vec<Client> {
    let (Some(address), Some(connector)) = (&attachment.address, &attachment.connector) else { return Vec::new() };
    let ip = connector["ip"].as_str().and_then(|ip| ip.parse::<IpAddr>().ok()).map(|ip| ip.to_canonical());
    let ip = ip.filter(|ip| !ip.is_loopback() && !nbd_uri::is_loopback(address));
    let user = connector["uid"].as_u64().and_then(|user| u32::try_from(user).ok()).filter(|user| *user != 0);
    let client = |entry| Client { entry, host: connector["host"].as_str().map(str::to_owned) };
    ip.map(Principal::host).into_iter().chain(user.map(Principal::Local)).map(client).collect()
}

pub(in crate::http) async fn clients(call: &Call, volume_id: &str) -> Result<Vec<Client>, Fault> {
    call.read(|state: &State| Ok(state.of_parent::<Attachment>(volume_id).flat_map(|it| clients_of(it)).collect()))
        .await
}

/// Adds the volume's clients to its list, and removes those of `before` that have gone. An operator's entries stay, and
/// so does an attachment that is open or has a list without `local`.
pub(in crate::http) async fn update(call: &Call, volume_id: &str, before: &[Client]) -> Result<(), Fault> {
    for _ in 0..ROUNDS {
        let now = clients(call, volume_id).await?;
        let is_connected = |state: &State| state.of_parent::<Attachment>(volume_id).any(|it| it.connector.is_some());
        if (now.is_empty() && before.is_empty()) || !call.look(is_connected) {
            return Ok(());
        }
        let (served, _) = served(call, volume_id, None).await?;
        let policy = &served.terms.policy;
        if !policy.admits_local() {
            return Ok(());
        }
        let wanted = entries(call, &served, now).await?;
        let mut allow = policy.allow.clone();
        allow.retain(|entry| wanted.contains(entry) || before.iter().all(|client| client.entry != *entry));
        for entry in wanted {
            if !allow.contains(&entry) {
                allow.push(entry);
            }
        }
        if !allow.iter().any(Principal::is_local) {
            allow.push(Principal::Local(0));
        }
        if allow == policy.allow {
            return Ok(());
        }
        let policy = Box::new(ExportPolicy { allow, ..policy.clone() });
        policy.check().map_err(|error| Fault::bad_request(format!("Invalid volume: {error}.")))?;
        let request = ControlRequest::AttachmentSetPolicy { name: served.name, attachment: served.id, policy };
        call.api.service.cluster().call::<AttachmentInfo>(request).await.map_err(silent)?;
    }
    Err(Fault::unavailable("The volume's access list is being changed by others. Try again."))
}

/// On another host than the gateway's, the same user id is somebody else.
async fn entries(call: &Call, served: &AttachmentInfo, mut clients: Vec<Client>) -> Result<Vec<Principal>, Fault> {
    if clients.iter().any(|client| client.entry.is_local()) {
        let gateways = ashlar_ops::gateway::list(call.api.service.cluster()).await.map_err(silent)?;
        let host = gateways.into_iter().find(|gateway| gateway.name == served.gateway).map(|gateway| gateway.host);
        clients.retain(|client| !client.entry.is_local() || (host.is_some() && client.host == host));
    }
    Ok(clients.into_iter().map(|client| client.entry).collect())
}
