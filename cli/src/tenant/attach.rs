//! `ashlar volume attach` and `detach` through the API: attachments of a host, which belong to no server.

use super::{TenantError, volume};
use crate::args::{AttachArgs, several_hosts};
use crate::commands::front_end::attach;
use crate::commands::front_end::attach::nvme::{NvmeJson, Subsystem};
use crate::output::{Output, note};
use ashlar_tenant::attachment::{self, AttachOptions, Attached, Connection, IscsiConnection, NvmeConnection};
use ashlar_tenant::{Session, Volume};
use ashlar_types::DiskName;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;

pub async fn attach(session: &Session, args: &AttachArgs) -> Result<Output, TenantError> {
    if args.iscsi && args.initiator.is_none() {
        return Err(TenantError::NoInitiator);
    }
    if args.nvme.is_chosen && args.nvme.host_nqn.is_none() {
        return Err(TenantError::NoHostNqn);
    }
    if several_hosts(args.nvme.host_nqn.as_deref()).is_some() {
        let instead = "an attachment there belongs to one host, so name only one";
        return Err(TenantError::NotOffered { what: "--host-nqn NQN,NQN".to_owned(), instead });
    }
    let volume = find(session, &args.name, "attach").await?;
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut options = AttachOptions::default();
    options.initiator.clone_from(&args.initiator);
    options.host_nqn.clone_from(&args.nvme.host_nqn);
    options.user = Some(attach::user());
    (options.requires_iscsi, options.read_only) = (args.iscsi, args.read_only);
    let on_leak = || {
        note(&format!("the attachment was not cleaned up; remove it with `ashlar volume detach {}`", args.name));
    };
    let Attached { read_only, connection } = attachment::attach(session, &volume, &host, &options, on_leak).await?;
    let (lines, connection) = match connection {
        Connection::Iscsi { uri, iscsi } => describe_iscsi(uri, iscsi),
        Connection::Nvme(nvme) => describe_nvme(nvme),
        Connection::Nbd { uri } => (uri.clone(), ConnectionJson::Nbd { uri }),
    };
    Ok(Output::new(lines, AttachmentJson { volume: volume.label(), read_only, connection }))
}

pub async fn detach(session: &Session, name: &DiskName) -> Result<Output, TenantError> {
    let volume = find(session, name, "detach").await?;
    attachment::detach(session, &volume, &name.volume).await?;
    Ok(Output::new(format!("volume {name} detached"), DetachedJson { name: volume.name.clone(), detached: true }))
}

async fn find(session: &Session, name: &DiskName, verb: &str) -> Result<Volume, TenantError> {
    if name.snapshot.is_some() {
        let instead = "to read a snapshot, attach a clone of it";
        return Err(TenantError::NotOffered { what: format!("volume {verb} {name}"), instead });
    }
    Ok(volume::find(session, &name.volume).await?)
}

fn describe_iscsi(uri: String, iscsi: IscsiConnection) -> (String, ConnectionJson) {
    let IscsiConnection { portal, portals, target, lun, chap_user, chap_secret } = iscsi;
    let mut lines = format!("{uri}\nportal {}\ntarget {target}\nLUN    {lun}", portals.join("\nportal "));
    if let (Some(user), Some(secret)) = (&chap_user, &chap_secret) {
        let _ = write!(lines, "\nCHAP   user {user}, secret {secret}");
    }
    (lines, ConnectionJson::Iscsi(IscsiJson { uri, portal, portals, target, lun, chap_user, chap_secret }))
}

fn describe_nvme(nvme: NvmeConnection) -> (String, ConnectionJson) {
    let subsystem = Subsystem {
        portals: nvme.portals(),
        nqn: nvme.target_nqn,
        uuid: nvme.vol_uuid,
        host_nqn: Some(nvme.host_nqn),
        dhchap_secret: Some(nvme.dhchap_secret),
        dhchap_ctrl_secret: None,
        tls_key: None,
    };
    let (lines, value) = subsystem.describe();
    (lines, ConnectionJson::Nvme(value))
}

#[derive(Serialize)]
struct DetachedJson {
    name: Option<String>,
    detached: bool,
}

#[derive(Serialize)]
struct AttachmentJson {
    volume: String,
    read_only: bool,
    #[serde(flatten)]
    connection: ConnectionJson,
}

#[derive(Serialize)]
struct IscsiJson {
    uri: String,
    portal: String,
    portals: Vec<String>,
    target: String,
    lun: Value,
    chap_user: Option<String>,
    chap_secret: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ConnectionJson {
    Nbd { uri: String },
    Iscsi(IscsiJson),
    Nvme(NvmeJson),
}
