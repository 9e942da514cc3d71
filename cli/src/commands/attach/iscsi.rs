//! `ashlar volume attach --iscsi`: makes a volume a target. The volume's attachment and the target's record change together, so neither is ever there alone.

use super::{carry_out, libvirt, request};
use crate::args::AttachArgs;
use crate::commands::barrier;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_gateway::chap_secret;
use ashlar_gateway::documents::{self, Kept};
use ashlar_gateway::iscsi_only;
use ashlar_types::control::{AttachmentInfo, ControlRequest, VolumeInfo, VolumeState};
use ashlar_types::iscsi::{
    GATEWAYS, IscsiGateway, IscsiInitiator, IscsiLogin, IscsiTarget, RESERVATIONS, TARGETS, gateways_for, target_name,
};
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::{ClusterId, Name, VolumeId};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For a gateway that was just started to say where it serves.
const PORTAL_PATIENCE: Duration = Duration::from_secs(5);
const PORTAL_PAUSE: Duration = Duration::from_millis(100);

pub async fn run(control: &Control, gateway: String, args: AttachArgs) -> Result<Output, CliError> {
    if args.name.snapshot.is_some() {
        let what = format!(
            "cannot attach snapshot {} over iSCSI; attach it over NBD, or clone it and attach the clone",
            args.name
        );
        return Err(CliError::Conflict { what });
    }
    let volume = control.volume(args.name.volume.clone()).await?;
    // Before anything changes: without a portal nobody could log in.
    let chosen = portal(control, &gateway).await?;
    let known: Vec<Kept<IscsiGateway>> = documents::all(control.client(), GATEWAYS).await?;
    let known: Vec<IscsiGateway> = known.into_iter().map(|kept| kept.value).collect();
    let cluster = control.view().await?.cluster;
    let name = target_name(cluster, volume.first_id);
    let key = format!("{TARGETS}{name}");
    let present: Option<Kept<IscsiTarget>> = documents::one(control.client(), &key).await?;
    let mut entry = entry(&args)?;
    let is_its = |target: &IscsiTarget, a: &AttachmentInfo| a.name.snapshot.is_none() && target.is_at(&a.gateway);
    let served = present.as_ref().and_then(|kept| volume.attachments.iter().find(|a| is_its(&kept.value, a)));
    // One that differs in what it allows isn't the same attachment: the metadata service says why not.
    let shares = args.shared && served.is_some_and(|served| served.shared && served.read_only == args.read_only);
    let is_joined = |a: &AttachmentInfo| a.name.snapshot.is_none() && a.gateway == gateway && a.shared && args.shared;
    if served.is_none() && !iscsi_only::lets_anybody_in(&entry) && volume.attachments.iter().any(is_joined) {
        let what = format!(
            "{} is attached to {gateway} over NBD, and --initiator or --chap would lock out the NBD clients; detach \
             it there first",
            args.name
        );
        return Err(CliError::Conflict { what });
    }
    let (change, target) = match present {
        Some(_) if shares && !args.limit.is_empty() => {
            let what = format!(
                "hosts that share {} over iSCSI use a single attachment; set its limits with `ashlar qos set \
                 --attachment`",
                args.name
            );
            return Err(CliError::Conflict { what });
        }
        Some(Kept { revision, value }) if shares => {
            if let Some(previous) = value.initiators.iter().find(|previous| previous.name == entry.name) {
                keep_secrets(&mut entry, previous, &args);
            }
            let target = with_path(with_entry(value, entry.clone()), gateway);
            (documents::put(&key, Some(revision), &target)?, target)
        }
        present => {
            let target = IscsiTarget {
                name,
                volume: volume.first_id,
                volume_name: volume.name.clone(),
                gateways: gateways_for(volume.first_id, &gateway, &known),
                tenure: 0,
                initiators: vec![entry.clone()],
            };
            let put = documents::put(&key, present.map(|kept| kept.revision), &target)?;
            (RecordsChange { command: Some(request(&args, gateway)?), ..put }, target)
        }
    };
    carry_out(control, change).await?;
    barrier::wait_until_passed(control, &args.name, volume.id, "attached").await?;
    let output = describe(&volume, &target, &known, &entry, args.read_only);
    if !args.libvirt {
        super::note_sector_size(volume.properties.sector_size);
        return Ok(output);
    }
    // Hosts that share the volume through different gateways would move it back and forth.
    let owner = known.iter().find(|gateway| target.is_at(&gateway.name) && !gateway.address.is_empty());
    let portal = &owner.unwrap_or(&chosen).address;
    Ok(libvirt::with_xml(output, libvirt::iscsi(&args, cluster, &volume, &target.name, portal)))
}

/// Who shares a volume at the gateway that has it gets the same attachment.
pub async fn check_open_to_others(control: &Control, name: &Name, gateway: &str) -> Result<(), CliError> {
    let (cluster, volume) = (control.view().await?.cluster, control.volume(name.clone()).await?);
    if iscsi_only::ask(control.client(), cluster, volume.first_id, gateway).await? {
        let what = format!(
            "{name} is attached to {gateway} over iSCSI, for certain initiators only; detach it there \
                 first"
        );
        return Err(CliError::Conflict { what });
    }
    Ok(())
}

/// A repeated command must not end the host's sessions, as a newly generated secret would.
fn keep_secrets(entry: &mut IscsiInitiator, previous: &IscsiInitiator, args: &AttachArgs) {
    let user = |login: &Option<IscsiLogin>| login.as_ref().map(|login| login.user.clone());
    if args.chap.is_some() && args.chap == user(&previous.login) && args.chap_secret_file.is_none() {
        note("keeping the current CHAP secret; use --chap-secret-file to replace it");
        entry.login.clone_from(&previous.login);
        if args.chap_mutual == user(&previous.mutual) {
            entry.mutual.clone_from(&previous.mutual);
        }
    } else if entry.login.is_some() && entry.login != previous.login {
        note("replacing the CHAP credentials; the initiator's sessions will be closed, and must log in again");
    }
}

/// Whoever had an entry of this name gets the new one.
fn with_entry(mut target: IscsiTarget, entry: IscsiInitiator) -> IscsiTarget {
    target.initiators.retain(|present| present.name != entry.name);
    target.initiators.push(entry);
    target
}

/// The volume stays where it is; who comes to this gateway brings it there.
fn with_path(mut target: IscsiTarget, gateway: String) -> IscsiTarget {
    if !target.gateways.contains(&gateway) {
        target.gateways.push(gateway);
    }
    target
}

async fn portal(control: &Control, gateway: &str) -> Result<IscsiGateway, CliError> {
    let deadline = Instant::now() + PORTAL_PATIENCE;
    loop {
        let found: Option<Kept<IscsiGateway>> =
            documents::one(control.client(), &format!("{GATEWAYS}{gateway}")).await?;
        if let Some(found) = found.filter(|found| !found.value.address.is_empty()) {
            return Ok(found.value);
        }
        if Instant::now() >= deadline {
            return Err(CliError::NoPortal { gateway: gateway.to_owned() });
        }
        sleep(PORTAL_PAUSE).await;
    }
}

fn entry(args: &AttachArgs) -> Result<IscsiInitiator, CliError> {
    let login = match (&args.chap, &args.chap_secret_file) {
        (None, _) => None,
        (Some(user), Some(path)) => Some(IscsiLogin { user: user.clone(), secret: chap_secret::read(path)? }),
        (Some(user), None) => Some(new_login(user)?),
    };
    let mutual = args.chap_mutual.as_deref().map(new_login).transpose()?;
    Ok(IscsiInitiator { name: args.initiator.clone(), login, mutual })
}

fn new_login(user: &str) -> Result<IscsiLogin, CliError> {
    let mut random = [0; 12];
    crate::random::fill(&mut random)?;
    let secret = random.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(IscsiLogin { user: user.to_owned(), secret })
}

fn describe(
    volume: &VolumeInfo,
    target: &IscsiTarget,
    known: &[IscsiGateway],
    entry: &IscsiInitiator,
    read_only: bool,
) -> Output {
    let (login, mutual) = (entry.login.as_ref(), entry.mutual.as_ref());
    let who = login.map(|login| format!("{}%{}@", login.user, login.secret)).unwrap_or_default();
    let address = |name: &String| known.iter().find(|gateway| gateway.name == *name).map(|gateway| &gateway.address);
    let portals: Vec<&String> = target.gateways.iter().filter_map(address).filter(|at| !at.is_empty()).collect();
    let first = portals.first().map(|portal| portal.as_str()).unwrap_or_default();
    let uri = format!("iscsi://{who}{first}/{}/0", target.name);
    let mut text = uri.clone();
    portals.iter().for_each(|portal| text.push_str(&format!("\nportal {portal}")));
    text.push_str(&format!("\ntarget {}\nLUN    0", target.name));
    if let Some(login) = login {
        text.push_str(&format!("\nCHAP   user {}, secret {}", login.user, login.secret));
    }
    if let Some(mutual) = mutual {
        text.push_str(&format!("\nmutual CHAP user {}, secret {}", mutual.user, mutual.secret));
    }
    let value = IscsiAttachmentJson {
        volume: volume.name.clone(),
        gateway: target.gateways.first().cloned(),
        read_only,
        uri,
        portal: first.to_owned(),
        portals: portals.iter().copied().cloned().collect(),
        target: target.name.clone(),
        lun: 0,
        sector_size: volume.properties.sector_size,
        chap_user: login.map(|login| login.user.clone()),
        chap_secret: login.map(|login| login.secret.clone()),
        chap_mutual_user: mutual.map(|login| login.user.clone()),
        chap_mutual_secret: mutual.map(|login| login.secret.clone()),
        initiators: target.initiators.iter().map(|entry| entry.name.clone()).collect(),
    };
    Output::new(text, value)
}

/// By `command` nobody has the volume over iSCSI any more: its target goes with it, if it is one.
pub fn forget(cluster: ClusterId, volume: VolumeId, command: ControlRequest) -> Result<RecordsChange, CliError> {
    Ok(RecordsChange { command: Some(command), delete: target_keys(cluster, volume)?, ..RecordsChange::default() })
}

/// Deletes the target of a volume whose attachments a forced revert has ended. The revert itself cannot be part of this
/// transaction, because the volume API would not learn of its new size.
pub async fn remove_unattached_target(control: &Control, volume: &VolumeInfo) -> Result<(), CliError> {
    let delete = target_keys(control.view().await?.cluster, volume.first_id)?;
    let key = delete[0].clone();
    let target: Option<Kept<IscsiTarget>> = documents::one(control.client(), key.as_str()).await?;
    if let Some(Kept { revision, .. }) = target
        && control.volume(volume.name.clone()).await?.state == VolumeState::Available
    {
        let conditions = vec![Condition::At { key, revision }];
        documents::change(control.client(), RecordsChange { conditions, delete, ..RecordsChange::default() }).await?;
    }
    Ok(())
}

/// The records of a volume's target and of its reservations.
pub fn target_keys(cluster: ClusterId, volume: VolumeId) -> Result<Vec<RecordKey>, CliError> {
    let name = target_name(cluster, volume);
    let keys = [TARGETS, RESERVATIONS].map(|kind| documents::key(&format!("{kind}{name}")));
    Ok(keys.into_iter().collect::<Result<_, _>>()?)
}

/// One of the hosts that share a volume gives it up. The gateway that has it for them is fenced until it has asked again who may use it.
pub async fn dismiss(control: &Control, volume: &VolumeInfo, initiator: &str) -> Result<RecordsChange, CliError> {
    let cluster = control.view().await?.cluster;
    let key = format!("{TARGETS}{}", target_name(cluster, volume.first_id));
    let present: Option<Kept<IscsiTarget>> = documents::one(control.client(), &key).await?;
    let is_its = |entry: &IscsiInitiator| entry.name.as_deref() == Some(initiator);
    let Some(Kept { revision, value: mut target }) = present.filter(|kept| kept.value.initiators.iter().any(is_its))
    else {
        return Err(CliError::Conflict { what: format!("{} is not attached for {initiator}", volume.name) });
    };
    target.initiators.retain(|entry| !is_its(entry));
    if target.initiators.is_empty() {
        let name = volume.name.clone().into();
        return forget(cluster, volume.first_id, ControlRequest::Detach { name, gateway: None });
    }
    if target.entry(initiator).is_some() {
        return Err(CliError::Conflict {
            what: format!(
                "cannot detach a single initiator: any host may use {}; detach it without --initiator",
                volume.name
            ),
        });
    }
    let gateway = target.gateways.first().cloned().unwrap_or_default();
    target.tenure += 1;
    let name = volume.name.clone().into();
    let command = Some(ControlRequest::MoveAttachment { name, from: gateway.clone(), to: gateway });
    Ok(RecordsChange { command, ..documents::put(&key, Some(revision), &target)? })
}

/// One gateway gives a volume up. Where others serve it over iSCSI, the first of them gets it.
pub async fn leave(control: &Control, volume: &VolumeInfo, gateway: &str) -> Result<RecordsChange, CliError> {
    let detach = || ControlRequest::Detach { name: volume.name.clone().into(), gateway: Some(gateway.to_owned()) };
    let cluster = control.view().await?.cluster;
    let key = format!("{TARGETS}{}", target_name(cluster, volume.first_id));
    let present: Option<Kept<IscsiTarget>> = documents::one(control.client(), &key).await?;
    let Some(Kept { revision, value: target }) =
        present.filter(|kept| kept.value.gateways.iter().any(|g| g == gateway))
    else {
        return Ok(RecordsChange { command: Some(detach()), ..RecordsChange::default() });
    };
    let Some(next) = target.gateways.iter().find(|other| *other != gateway) else {
        return forget(cluster, volume.first_id, detach());
    };
    let (mut left, command) = match target.is_at(gateway) {
        true => {
            let (from, to) = (gateway.to_owned(), next.clone());
            let name = volume.name.clone().into();
            (target.moved_to(next), Some(ControlRequest::MoveAttachment { name, from, to }))
        }
        false => (target, None),
    };
    left.gateways.retain(|other| other != gateway);
    Ok(RecordsChange { command, ..documents::put(&key, Some(revision), &left)? })
}

#[derive(Serialize)]
struct IscsiAttachmentJson {
    volume: Name,
    gateway: Option<String>,
    read_only: bool,
    uri: String,
    portal: String,
    portals: Vec<String>,
    target: String,
    lun: u16,
    sector_size: ashlar_types::SectorSize,
    chap_user: Option<String>,
    chap_secret: Option<String>,
    chap_mutual_user: Option<String>,
    chap_mutual_secret: Option<String>,
    initiators: Vec<Option<String>>,
}
