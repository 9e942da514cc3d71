//! `ashlar volume attach` and `detach` through the API: attachments of a host, which belong to no server.

use super::TenantError;
use super::volume::{self, Volume, belonging_to};
use crate::args::AttachArgs;
use crate::output::{Output, note};
use ashlar_tenant::{Session, SessionError};
use ashlar_types::DiskName;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::Write as _;

pub async fn attach(session: &Session, args: &AttachArgs) -> Result<Output, TenantError> {
    if args.iscsi && args.initiator.is_none() {
        return Err(TenantError::NoInitiator);
    }
    let volume = find(session, &args.name, "attach").await?;
    // Who wrote to it as to a plain disk would overwrite the header that its key opens.
    if volume.own.encrypted {
        return Err(TenantError::Encrypted { name: volume.label() });
    }
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut connector = json!({ "host": host });
    if let Some(initiator) = &args.initiator {
        connector["initiator"] = initiator.as_str().into();
    }
    let mode = if args.read_only { "ro" } else { "rw" };
    let body = json!({ "attachment": { "volume_uuid": volume.id, "connector": connector, "mode": mode } });
    let made = session.post("/attachments", &body).await?;
    let path = format!("/attachments/{}", text(&made["attachment"], "id")?);
    let done = complete(session, &path, &volume, &made["attachment"]["connection_info"], args.iscsi).await;
    if done.is_err() && session.delete(&path).await.is_err() {
        note(&format!("the attachment was not cleaned up; remove it with `ashlar volume detach {}`", args.name));
    }
    done
}

pub async fn detach(session: &Session, name: &DiskName) -> Result<Output, TenantError> {
    let volume = find(session, name, "detach").await?;
    let attachments = session.rows("attachment", &belonging_to(&volume)).await?;
    if let Some(server) = attachments.iter().find_map(|attachment| attachment["instance"].as_str()) {
        return Err(TenantError::OfServer { name: volume.label(), server: server.to_owned() });
    }
    // An administrator finds any volume by its id, and lists only the attachments of the openrc's project.
    if attachments.is_empty() && matches!(volume.status.as_str(), "reserved" | "attaching" | "in-use" | "detaching") {
        let why = "this project has no attachment of the volume".to_owned();
        return Err(SessionError::Failed { what: format!("volume {name}"), status: volume.status, why }.into());
    }
    for attachment in &attachments {
        session.delete(&format!("/attachments/{}", text(attachment, "id")?)).await?;
    }
    Ok(Output::new(format!("volume {name} detached"), DetachedJson { name: volume.name.clone(), detached: true }))
}

async fn find(session: &Session, name: &DiskName, verb: &str) -> Result<Volume, TenantError> {
    if name.snapshot.is_some() {
        let instead = "to read a snapshot, attach a clone of it";
        return Err(TenantError::NotOffered { what: format!("volume {verb} {name}"), instead });
    }
    Ok(volume::find(session, &name.volume).await?)
}

async fn complete(
    session: &Session,
    path: &str,
    volume: &Volume,
    info: &Value,
    iscsi: bool,
) -> Result<Output, TenantError> {
    let (lines, connection) = match text(info, "driver_volume_type")? {
        "iscsi" => describe_iscsi(info)?,
        _ if iscsi => return Err(TenantError::NoIscsi),
        _ => {
            let uri = text(info, "uri")?.to_owned();
            (uri.clone(), ConnectionJson::Nbd { uri })
        }
    };
    session.post(&format!("{path}/action"), &json!({ "os-complete": {} })).await?;
    let value = AttachmentJson { volume: volume.label(), read_only: info["access_mode"] == "ro", connection };
    Ok(Output::new(lines, value))
}

/// The URI has no login: the user is the initiator's name, and libiscsi has no escape for its colon.
fn describe_iscsi(info: &Value) -> Result<(String, ConnectionJson), TenantError> {
    let (portal, target, lun) = (text(info, "target_portal")?, text(info, "target_iqn")?, &info["target_lun"]);
    let portals: Vec<&str> = match info["target_portals"].as_array() {
        Some(all) => all.iter().filter_map(Value::as_str).collect(),
        None => vec![portal],
    };
    let uri = format!("iscsi://{portal}/{target}/{lun}");
    let mut lines = format!("{uri}\nportal {}\ntarget {target}\nLUN    {lun}", portals.join("\nportal "));
    let (user, secret) = (info["auth_username"].as_str(), info["auth_password"].as_str());
    if let Some((user, secret)) = user.zip(secret) {
        let _ = write!(lines, "\nCHAP   user {user}, secret {secret}");
    }
    let value = IscsiJson {
        uri,
        portal: portal.to_owned(),
        portals: portals.into_iter().map(str::to_owned).collect(),
        target: target.to_owned(),
        lun: lun.clone(),
        chap_user: user.map(str::to_owned),
        chap_secret: secret.map(str::to_owned),
    };
    Ok((lines, ConnectionJson::Iscsi(value)))
}

fn text<'a>(value: &'a Value, field: &'static str) -> Result<&'a str, SessionError> {
    value[field].as_str().ok_or(SessionError::InvalidReply { what: field, source: None })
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
}
