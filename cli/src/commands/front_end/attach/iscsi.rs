//! `ashlar volume attach --iscsi`: makes a volume a target, and says how to log in.

use super::libvirt;
use super::target::{self, Served};
use crate::args::AttachArgs;
use crate::commands::cluster::up::shell_word;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_gateway::chap_secret;
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_types::iscsi::{DEFAULT_USER, IscsiInitiator, IscsiLogin, IscsiTarget};
use ashlar_types::nvme::Fabric;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::Serialize;

pub async fn run(control: &Control, gateway: String, args: AttachArgs) -> Result<Output, CliError> {
    let entry = |needs_secret| entry(&args, needs_secret);
    let Served { volume, target, entry, portals } =
        target::attach(control, gateway, &args, Fabric::Iscsi, entry).await?;
    let output = describe(&volume, &target, &portals, &entry, args.read_only);
    if !args.libvirt {
        super::note_sector_size(volume.properties.sector_size);
        return Ok(output);
    }
    // Hosts that share the volume through different gateways would move it back and forth.
    let portal = &portals[0];
    let cluster = ashlar_ops::cluster_id(control).await?;
    Ok(libvirt::with_xml(output, libvirt::iscsi(&args, cluster, &volume, &target.name, &entry, portal)))
}

fn entry(args: &AttachArgs, needs_secret: bool) -> Result<IscsiInitiator, CliError> {
    if needs_secret && args.libvirt {
        // libvirt's XML cannot hold a CHAP secret. It can hold an initiator name that no other host can guess.
        let mut random = [0; 16];
        ashlar_system::random::fill(&mut random)?;
        let name = format!("iqn.2026-12.io.ashlar:guest-{:032x}", u128::from_be_bytes(random));
        return Ok(IscsiInitiator { name: Some(name), ..IscsiInitiator::default() });
    }
    let login = match (&args.chap, &args.chap_secret_file) {
        (None, _) => needs_secret.then(|| new_login(DEFAULT_USER)).transpose()?,
        (Some(user), Some(path)) => Some(IscsiLogin { user: user.clone(), secret: chap_secret::read(path)? }),
        (Some(user), None) => Some(new_login(user)?),
    };
    let mutual = args.chap_mutual.as_deref().map(new_login).transpose()?;
    Ok(IscsiInitiator { name: args.initiator.clone(), login, mutual, ..IscsiInitiator::default() })
}

/// The secret has the 96 bits that RFC 7143, 9.2.1 asks for, in the 16 characters that Windows takes at most.
fn new_login(user: &str) -> Result<IscsiLogin, CliError> {
    let mut random = [0; 12];
    ashlar_system::random::fill(&mut random)?;
    Ok(IscsiLogin { user: user.to_owned(), secret: BASE64_URL_SAFE_NO_PAD.encode(random) })
}

/// The commands of open-iscsi that log in at each portal. They need no discovery, which may have credentials of its own.
fn commands(target: &str, portals: &[String], entry: &IscsiInitiator) -> Vec<String> {
    let node = format!("iscsiadm -m node -T {target}");
    let mut commands: Vec<String> =
        portals.iter().map(|portal| format!("{node} -p {} -o new", shell_word(portal))).collect();
    let mut set = |key: &str, value: &str| {
        commands.push(format!("{node} -o update -n node.session.auth.{key} -v {}", shell_word(value)));
    };
    if let Some(login) = &entry.login {
        set("authmethod", "CHAP");
        set("chap_algs", "SHA3-256,SHA256");
        set("username", &login.user);
        set("password", &login.secret);
    }
    if let Some(mutual) = &entry.mutual {
        set("username_in", &mutual.user);
        set("password_in", &mutual.secret);
    }
    commands.push(format!("{node} --login"));
    commands
}

fn describe(
    volume: &VolumeInfo,
    target: &IscsiTarget,
    portals: &[String],
    entry: &IscsiInitiator,
    read_only: bool,
) -> Output {
    let (login, mutual) = (entry.login.as_ref(), entry.mutual.as_ref());
    let who = login.map(|login| format!("{}%{}@", login.user, login.secret)).unwrap_or_default();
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
    let commands = commands(&target.name, portals, entry);
    text.push_str(&format!("\n\n{}", commands.join("\n")));
    let value = IscsiAttachmentJson {
        volume: volume.name.clone(),
        gateway: target.gateways.first().cloned(),
        read_only,
        uri,
        portal: first.to_owned(),
        portals: portals.to_vec(),
        target: target.name.clone(),
        lun: 0,
        sector_size: volume.properties.sector_size,
        chap_user: login.map(|login| login.user.clone()),
        chap_secret: login.map(|login| login.secret.clone()),
        chap_mutual_user: mutual.map(|login| login.user.clone()),
        chap_mutual_secret: mutual.map(|login| login.secret.clone()),
        initiators: target.initiators.iter().map(|entry| entry.name.clone()).collect(),
        commands,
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
    commands: Vec<String>,
}
