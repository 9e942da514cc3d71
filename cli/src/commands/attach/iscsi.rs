//! `ashlar volume attach --iscsi`: makes a volume a target, and says how to log in.

use super::libvirt;
use crate::args::AttachArgs;
use crate::commands::barrier;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_gateway::chap_secret;
use ashlar_ops::iscsi::{self, Attached, TargetOptions};
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_types::iscsi::{GATEWAYS, IscsiGateway, IscsiInitiator, IscsiLogin, IscsiTarget};
use ashlar_wire_control::records::{self, Versioned};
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
        return Err(CliError::Usage { what });
    }
    let volume = control.volume(args.name.volume.clone()).await?;
    let cluster = ashlar_ops::cluster_id(control).await?;
    // Before anything changes: without a portal nobody could log in.
    let chosen = portal(control, &gateway).await?;
    let known = iscsi::portals(control).await?;
    let requested = entry(&args)?;
    let mut options = TargetOptions::new(super::options(&args, gateway)?, requested.clone());
    options.keep_secrets = args.chap_secret_file.is_none();
    options.sets_limits = !args.limit.is_empty();
    let Attached { target, entry, previous } = iscsi::attach(control, &volume, &known, options).await?;
    if entry.login != requested.login {
        note("keeping the current CHAP secret; use --chap-secret-file to replace it");
    } else if entry.login.is_some() && previous.is_some_and(|previous| previous.login != entry.login) {
        note("replacing the CHAP credentials; the initiator's sessions will be closed, and must log in again");
    }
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

async fn portal(control: &Control, gateway: &str) -> Result<IscsiGateway, CliError> {
    let deadline = Instant::now() + PORTAL_PATIENCE;
    loop {
        let found: Option<Versioned<IscsiGateway>> =
            records::one(control.client(), &format!("{GATEWAYS}{gateway}")).await?;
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
    ashlar_system::random::fill(&mut random)?;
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
