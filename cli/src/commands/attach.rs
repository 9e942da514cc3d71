//! `ashlar volume attach`: gives a volume to a gateway, waits until it really has it, and says how to reach it.

mod iscsi;
mod libvirt;
mod vhost;

pub use iscsi::{dismiss, forget, leave, remove_unattached_target, target_keys};

use super::barrier;
use super::volume::attachment_json;
use crate::args::AttachArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::layout::Layout;
use crate::nbd_probe;
use crate::output::{Output, note};
use crate::place::Place;
use crate::up::nbd_tls;
use ashlar_gateway::documents;
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlError, ControlReply, ControlRequest};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{Generation, Name, SectorSize};
use ashlar_wire_control::ControlClientError;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

/// A gateway that lives answers at once; one that was just restarted has its own predecessor fenced first.
const PATIENCE: Duration = Duration::from_secs(60);
/// For what only makes a note.
const ELSEWHERE_PATIENCE: Duration = Duration::from_secs(3);

pub async fn run(control: &Control, place: &Place, args: AttachArgs) -> Result<Output, CliError> {
    attach(control, place, args).await.map_err(|error| error.suggest_force("volume attach"))
}

async fn attach(control: &Control, place: &Place, args: AttachArgs) -> Result<Output, CliError> {
    libvirt::check(&args)?;
    let ours: Vec<String> = place.gateways().into_iter().flatten().map(|(entry, _)| entry.name).collect();
    let gateway = match (&args.gateway, &args.host, &ours[..]) {
        (Some(gateway), ..) | (None, None, [gateway]) => gateway.clone(),
        _ => super::gateway::choose(control, &args).await?,
    };
    if args.iscsi {
        return iscsi::run(control, gateway, args).await;
    }
    let is_ours = ours.contains(&gateway);
    if args.gateway.is_some() && !is_ours {
        super::gateway::check_registered(control, &gateway).await?;
    }
    if args.shared && args.name.snapshot.is_none() {
        iscsi::check_open_to_others(control, &args.name.volume, &gateway).await?;
    }
    let request = request(&args, gateway)?;
    let reply = match (mode(&args), &args.name.snapshot) {
        // Who has it alone from now on finds no target that others have left.
        (AttachMode::Force | AttachMode::Exclusive, None) => alone(control, &args.name.volume, request).await?,
        _ => control.ask(request).await?,
    };
    let ControlReply::Attachment(attachment) = reply else { return Err(CliError::unexpected("attach", &reply)) };
    let is_tls = wait_until_served(control, &attachment, is_ours).await?;
    if args.vhost_user {
        return vhost::describe(&attachment, &args).await;
    }
    let certificates = match place {
        Place::Folder(folder) if is_tls && is_ours => nbd_tls::folder(&Layout::new(folder)?),
        _ => None,
    };
    let output = describe(&attachment, is_tls, certificates);
    let sector_size = control.volume(args.name.volume.clone()).await?.properties.sector_size;
    if !args.libvirt {
        note_sector_size(sector_size);
        return Ok(output);
    }
    Ok(libvirt::with_xml(output, libvirt::nbd(&args, control.view().await?.cluster, &attachment, sector_size, is_tls)))
}

/// QEMU does not pass the sector size of an NBD or iSCSI disk on to its guest.
fn note_sector_size(size: SectorSize) {
    if size != SectorSize::Bytes512 {
        note(&format!(
            "the volume has {size}-byte sectors; give QEMU's device logical_block_size={size},physical_block_size={size}, \
             and nbd-client -block-size {size}"
        ));
    }
}

/// Without a policy it is a request that clusters below level 3 know too.
fn request(args: &AttachArgs, gateway: String) -> Result<ControlRequest, CliError> {
    let (name, mode, read_only, policy) = (args.name.clone(), mode(args), args.read_only, args.policy()?);
    Ok(ControlRequest::Attach { name, gateway, mode, read_only, policy: Box::new(policy) })
}

fn mode(args: &AttachArgs) -> AttachMode {
    match (args.shared, args.force) {
        (true, _) => AttachMode::Shared,
        (_, true) => AttachMode::Force,
        _ => AttachMode::Exclusive,
    }
}

async fn alone(control: &Control, name: &Name, attach: ControlRequest) -> Result<ControlReply, CliError> {
    let volume = control.volume(name.clone()).await?;
    let change = forget(control.view().await?.cluster, volume.first_id, attach)?;
    let reply = carry_out(control, change).await?.expect("a change that carries a request has its answer");
    let is_open = |attachment: &AttachmentInfo| attachment.terms.policy.allow.is_empty();
    let had_list = volume.attachments.iter().any(|old| old.name.snapshot.is_none() && !is_open(old));
    if had_list && matches!(&reply, ControlReply::Attachment(new) if is_open(new)) {
        note(&format!(
            "the previous access list of {name} was removed; set a new one with `ashlar volume access {name} \
             --allow ...`"
        ));
    }
    Ok(reply)
}

/// A takeover for the gateway that has the volume is made twice. That gateway may be restarting in place, and takes one step of the generation
/// for its own: it would go on with the connections that were to be fenced (docs/decisions/066-restart-in-place.md).
async fn carry_out(control: &Control, change: RecordsChange) -> Result<Option<ControlReply>, CliError> {
    let (revision, reply) = documents::change(control.client(), change.clone()).await?;
    let is_forced = matches!(change.command, Some(ControlRequest::Attach { mode: AttachMode::Force, .. }));
    let was_in_use = matches!(&reply, Some(ControlReply::Attachment(kept)) if kept.generation > Generation(1));
    if !(is_forced && was_in_use) {
        return Ok(reply);
    }
    let conditions = change.put.iter().map(|(key, _)| Condition::At { key: key.clone(), revision }).collect();
    match documents::change(control.client(), RecordsChange { conditions, ..change }).await.map_err(CliError::from) {
        // Another gateway has taken the target since, which fences this one as well.
        Err(CliError::Control(ControlClientError::Refused(ControlError::Conflict(_)))) => Ok(reply),
        again => Ok(again?.1),
    }
}

/// The metadata service says who has the volume. Whether the gateway serves it, the gateway itself is asked, as a client would: one of
/// this machine must; from elsewhere its address may mean somebody else, or nobody. Says whether it requires TLS, and so told no more.
async fn wait_until_served(control: &Control, attachment: &AttachmentInfo, is_ours: bool) -> Result<bool, CliError> {
    let name = &attachment.name;
    barrier::wait_until_passed(control, name, attachment.volume, "attached").await?;
    let (address, export) = (&attachment.nbd_address, name.to_string());
    let failed = |reason| CliError::Gateway { address: address.clone(), volume: export.clone(), reason };
    if address.is_empty() {
        let gateway = &attachment.gateway;
        return Err(failed(format!(
            "gateway {gateway:?} has not started yet; it will serve the volume once it starts"
        )));
    }
    if attachment.terms.policy.vhost_user {
        // Its own socket is waited for.
        return Ok(false);
    }
    if !attachment.terms.policy.allow.is_empty() {
        // This command need not be among the clients that the gateway answers.
        return Ok(nbd_probe::requires_tls(address, if is_ours { PATIENCE } else { ELSEWHERE_PATIENCE }).await);
    }
    let served = match is_ours {
        true => nbd_probe::wait_for_export(address, &export, PATIENCE).await,
        false => nbd_probe::ask_within(address, &export, ELSEWHERE_PATIENCE).await,
    };
    match served {
        Ok(()) => {}
        Err(error) if error.is_tls_required() => return Ok(true),
        Err(error) if is_ours => return Err(failed(error.to_string())),
        Err(error) => {
            let what = if name.snapshot.is_some() { "snapshot" } else { "volume" };
            note(&format!(
                "{what} {name} is attached, but its gateway at {address} cannot be checked from this host: {error}"
            ));
        }
    }
    Ok(false)
}

fn describe(attachment: &AttachmentInfo, is_tls: bool, certificates: Option<PathBuf>) -> Output {
    let (name, scheme) = (&attachment.name, if is_tls { "nbds" } else { "nbd" });
    let query = certificates.map(|folder| format!("?tls-certificates={}", percent_encode(&folder.to_string_lossy())));
    let tcp = format!("{scheme}://{}/{name}{}", attachment.nbd_address, query.unwrap_or_default());
    let unix = format!("nbd+unix:///{name}?socket={}", percent_encode(&attachment.nbd_socket));
    let value = NbdAttachmentJson { attachment: attachment_json(attachment), uri: tcp.clone(), unix_uri: unix.clone() };
    let text = if attachment.nbd_socket.is_empty() { tcp } else { format!("{tcp}\n{unix}") };
    Output::new(text, value)
}

/// For the query of a URI (RFC 3986, 2.1), so that a socket's path may have any bytes.
fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b'-').remove(b'~').remove(b':').remove(b'@');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[derive(Serialize)]
struct NbdAttachmentJson {
    #[serde(flatten)]
    attachment: Value,
    uri: String,
    unix_uri: String,
}

#[cfg(test)]
mod tests {
    use super::percent_encode;

    #[test]
    fn paths_in_uris_are_escaped() {
        assert_eq!(percent_encode("/tmp/a b/nbd.sock"), "/tmp/a%20b/nbd.sock");
        assert_eq!(percent_encode("/tmp/a&b?c"), "/tmp/a%26b%3Fc");
    }
}
