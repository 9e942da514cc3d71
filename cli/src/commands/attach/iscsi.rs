//! `ashlar volume attach --iscsi`: makes a volume a target, and says how to log in.

use super::libvirt;
use super::target::{self, Served};
use crate::args::AttachArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_gateway::chap_secret;
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_types::iscsi::{IscsiInitiator, IscsiLogin, IscsiTarget};
use ashlar_types::nvme::Fabric;
use serde::Serialize;

pub async fn run(control: &Control, gateway: String, args: AttachArgs) -> Result<Output, CliError> {
    let entry = entry(&args)?;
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
    Ok(libvirt::with_xml(output, libvirt::iscsi(&args, cluster, &volume, &target.name, portal)))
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
