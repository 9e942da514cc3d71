//! `ashlar volume attach`: gives a volume to a gateway, waits until it really has it, and says how to reach it.

mod iscsi;
mod libvirt;
pub mod nvme;
mod nvme_keys;
mod target;
mod vhost;

use super::{device, gateway};
use crate::args::AttachArgs;
use crate::commands::barrier;
use crate::commands::volume::attachment_json;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_api_daemon::nbd_probe;
use ashlar_deploy::layout::Layout;
use ashlar_deploy::place::Place;
use ashlar_deploy::progress::explain_wait;
use ashlar_deploy::up::nbd_tls;
use ashlar_ops::attachment::AttachOptions;
use ashlar_ops::nbd_uri;
use ashlar_types::SectorSize;
use ashlar_types::control::{AttachMode, AttachmentInfo, VolumeInfo};
use ashlar_types::export::Principal;
use ashlar_types::tenure::{Tenure, export_name};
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
    target::check(&args)?;
    if args.device {
        ashlar_deploy::devices::check_support()?;
    }
    let ours: Vec<String> = place.gateways().into_iter().flatten().map(|(entry, _)| entry.name).collect();
    let gateway = match (&args.gateway, &args.host, &ours[..]) {
        (Some(gateway), ..) | (None, None, [gateway]) => gateway.clone(),
        _ => gateway::choose(control, &args).await?,
    };
    if args.iscsi {
        return iscsi::run(control, gateway, args).await;
    }
    if args.nvme.is_chosen {
        return nvme::run(control, gateway, args).await;
    }
    let is_ours = ours.contains(&gateway);
    if args.gateway.is_some() && !is_ours {
        gateway::check_registered(control, &gateway).await?;
    }
    if args.device && !is_ours {
        gateway::check_local(control, &gateway).await?;
    }
    let mut options = options(&args, gateway)?;
    // On another host, the same user id is somebody else. Root is admitted anyway.
    if options.policy.allow.is_empty()
        && user() != 0
        && ashlar_ops::attachment::has_default_list(control).await?
        && (is_ours || gateway::is_local(control, &options.gateway).await?)
    {
        options.policy.allow.push(Principal::Local(user()));
    }
    let volume = control.volume(args.name.volume.clone()).await?;
    let own = if args.device { device::own_attachment(&volume, &args.name, &options).await } else { None };
    let attachment = match own {
        Some(attachment) => attachment,
        None => ashlar_ops::attachment::attach(control, &volume, args.name.snapshot.clone(), &options).await?,
    };
    if !args.shared && args.name.snapshot.is_none() {
        note_removed_access_list(&volume, &attachment);
    }
    if args.device {
        barrier::wait_until_passed(control, &attachment.name, attachment.volume, "attached").await?;
        return device::map(control, &attachment).await;
    }
    let is_tls = wait_until_served(control, &attachment, is_ours).await?;
    if args.vhost_user {
        return vhost::describe(&attachment, &args).await;
    }
    let certificates = match place {
        Place::Folder(folder) if is_tls && is_ours => nbd_tls::folder(&Layout::new(folder)?),
        _ => None,
    };
    let cluster = ashlar_ops::cluster_id(control).await?;
    let export = export_name(&attachment.name, Tenure::of(cluster, &attachment));
    let output = describe(&attachment, &export, is_tls, certificates);
    let sector_size = control.volume(args.name.volume.clone()).await?.properties.sector_size;
    if !args.libvirt {
        note_sector_size(sector_size);
        return Ok(output);
    }
    Ok(libvirt::with_xml(output, libvirt::nbd(&args, cluster, &attachment, sector_size, is_tls)))
}

/// The user who runs this command, also through sudo.
pub fn user() -> u32 {
    let own = rustix::process::geteuid().as_raw();
    let through_sudo = || std::env::var("SUDO_UID").ok()?.parse().ok();
    if own == 0 { through_sudo().unwrap_or(0) } else { own }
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

fn options(args: &AttachArgs, gateway: String) -> Result<AttachOptions, CliError> {
    let mut options = AttachOptions::new(gateway);
    options.mode = match (args.shared, args.force) {
        (true, _) => AttachMode::Shared,
        (_, true) => AttachMode::Force,
        _ => AttachMode::Exclusive,
    };
    options.read_only = args.read_only;
    options.policy = args.policy()?;
    Ok(options)
}

/// `volume` is its state before the attachment.
fn note_removed_access_list(volume: &VolumeInfo, new: &AttachmentInfo) {
    let name = &volume.name;
    let has_list = |attachment: &AttachmentInfo| attachment.terms.policy.names_clients();
    let had_list = volume.attachments.iter().any(|old| old.name.snapshot.is_none() && has_list(old));
    if had_list && !has_list(new) {
        note(&format!(
            "the previous access list of {name} was removed; set a new one with `ashlar volume access {name} \
             --allow ...`"
        ));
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
    if attachment.terms.policy.names_clients() {
        // This command need not be among the clients that the gateway answers.
        return Ok(nbd_probe::requires_tls(address, if is_ours { PATIENCE } else { ELSEWHERE_PATIENCE }).await);
    }
    let served = match is_ours {
        true => {
            let text = format!(
                "waiting up to {} s for the gateway at {address} to serve {name}; it stays attached if you interrupt \
                 this command",
                PATIENCE.as_secs()
            );
            explain_wait(&text, nbd_probe::wait_for_export(address, &export, PATIENCE)).await
        }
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

fn describe(attachment: &AttachmentInfo, export: &str, is_tls: bool, certificates: Option<PathBuf>) -> Output {
    let tcp = nbd_uri::tcp(&attachment.nbd_address, export, is_tls, certificates.as_deref());
    let unix = nbd_uri::unix(&attachment.nbd_socket, &attachment.name.to_string());
    let value = NbdAttachmentJson { attachment: attachment_json(attachment), uri: tcp.clone(), unix_uri: unix.clone() };
    let text = if attachment.nbd_socket.is_empty() { tcp } else { format!("{tcp}\n{unix}") };
    Output::new(text, value)
}

#[derive(Serialize)]
struct NbdAttachmentJson {
    #[serde(flatten)]
    attachment: Value,
    uri: String,
    unix_uri: String,
}
