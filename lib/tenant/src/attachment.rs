//! Attaches volumes to a host, and detaches them. Such attachments belong to no server.

use crate::{Session, SessionError, Volume, belonging_to};
use ashlar_types::Name;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AttachOptions {
    pub initiator: Option<String>,
    /// Fails instead of accepting NBD from a gateway without a portal.
    pub requires_iscsi: bool,
    /// Asks for NVMe/TCP with DH-HMAC-CHAP.
    pub host_nqn: Option<String>,
    pub read_only: bool,
    /// The user who may connect over NBD if the gateway is on this host. The API then also admits this host's address.
    pub user: Option<u32>,
}

#[expect(missing_debug_implementations, reason = "it may hold a CHAP secret")]
pub struct Attached {
    pub read_only: bool,
    pub connection: Connection,
}

#[expect(missing_debug_implementations, reason = "it may hold a secret")]
pub enum Connection {
    Nbd { uri: String },
    Iscsi { uri: String, iscsi: IscsiConnection },
    Nvme(NvmeConnection),
}

/// The `connection_info` of an attachment over NVMe/TCP with DH-HMAC-CHAP.
#[derive(Deserialize)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct NvmeConnection {
    pub target_nqn: String,
    pub host_nqn: String,
    pub vol_uuid: String,
    pub dhchap_secret: String,
    /// The address, port and transport of each path.
    portals: Vec<[String; 3]>,
}

impl NvmeConnection {
    /// Returns each path as `HOST:PORT`.
    pub fn portals(&self) -> Vec<String> {
        let join = |[host, port, _]: &[String; 3]| {
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
        };
        self.portals.iter().map(join).collect()
    }
}

#[expect(missing_debug_implementations, reason = "it may hold a CHAP secret")]
pub struct IscsiConnection {
    pub portal: String,
    pub portals: Vec<String>,
    pub target: String,
    pub lun: Value,
    pub chap_user: Option<String>,
    pub chap_secret: Option<String>,
}

/// Creates an attachment and completes it. One that cannot be completed is deleted; if that fails too, `on_leak` is
/// called before the first error is returned.
pub async fn attach(
    session: &Session,
    volume: &Volume,
    host: &str,
    options: &AttachOptions,
    on_leak: impl FnOnce(),
) -> Result<Attached, SessionError> {
    // A host that used it as a plain disk would overwrite its encryption header.
    if volume.own.encrypted {
        return Err(SessionError::Encrypted { name: volume.label() });
    }
    let mut connector = json!({ "host": host });
    if let Some(initiator) = &options.initiator {
        connector["initiator"] = initiator.as_str().into();
    }
    if let Some(nqn) = &options.host_nqn {
        connector["nqn"] = nqn.as_str().into();
        connector["dhchap"] = true.into();
    }
    if let Some(user) = options.user.filter(|_| options.initiator.is_none() && options.host_nqn.is_none()) {
        connector["uid"] = user.into();
    }
    let mode = if options.read_only { "ro" } else { "rw" };
    let body = json!({ "attachment": { "volume_uuid": volume.id, "connector": connector, "mode": mode } });
    let created = session.post("/attachments", &body).await?;
    let path = format!("/attachments/{}", text(&created["attachment"], "id")?);
    let done = complete(session, &path, &created["attachment"]["connection_info"], options).await;
    if done.is_err() && session.delete(&path).await.is_err() {
        on_leak();
    }
    done
}

/// Deletes all attachments of a volume, unless one belongs to a server. Errors call the volume `name`.
pub async fn detach(session: &Session, volume: &Volume, name: &Name) -> Result<(), SessionError> {
    let attachments = session.rows("attachment", &belonging_to(volume)).await?;
    if let Some(server) = attachments.iter().find_map(|attachment| attachment["instance"].as_str()) {
        return Err(SessionError::OfServer { name: volume.label(), server: server.to_owned() });
    }
    // An administrator finds any volume by its id, and lists only the attachments of the openrc's project.
    if attachments.is_empty() && matches!(volume.status.as_str(), "reserved" | "attaching" | "in-use" | "detaching") {
        let why = "this project has no attachment of the volume".to_owned();
        return Err(SessionError::Failed { what: format!("volume {name}"), status: volume.status.clone(), why });
    }
    for attachment in &attachments {
        session.delete(&format!("/attachments/{}", text(attachment, "id")?)).await?;
    }
    Ok(())
}

async fn complete(
    session: &Session,
    path: &str,
    info: &Value,
    options: &AttachOptions,
) -> Result<Attached, SessionError> {
    let connection = match text(info, "driver_volume_type")? {
        "nvmeof" => Connection::Nvme(
            NvmeConnection::deserialize(info)
                .map_err(|error| SessionError::InvalidReply { what: "connection_info", source: Some(error) })?,
        ),
        _ if options.host_nqn.is_some() => return Err(SessionError::NoNvme),
        "iscsi" => {
            let iscsi = read_iscsi(info)?;
            // The URI has no login: the user is the initiator's name, and libiscsi has no escape for its colon.
            Connection::Iscsi { uri: format!("iscsi://{}/{}/{}", iscsi.portal, iscsi.target, iscsi.lun), iscsi }
        }
        _ if options.requires_iscsi => return Err(SessionError::NoIscsi),
        _ => Connection::Nbd { uri: text(info, "uri")?.to_owned() },
    };
    session.post(&format!("{path}/action"), &json!({ "os-complete": {} })).await?;
    Ok(Attached { read_only: info["access_mode"] == "ro", connection })
}

fn read_iscsi(info: &Value) -> Result<IscsiConnection, SessionError> {
    let owned = |value: &Value| value.as_str().map(str::to_owned);
    let (portal, target) = (text(info, "target_portal")?.to_owned(), text(info, "target_iqn")?.to_owned());
    let portals = match info["target_portals"].as_array() {
        Some(all) => all.iter().filter_map(owned).collect(),
        None => vec![portal.clone()],
    };
    let (chap_user, chap_secret) = (owned(&info["auth_username"]), owned(&info["auth_password"]));
    Ok(IscsiConnection { portal, portals, target, lun: info["target_lun"].clone(), chap_user, chap_secret })
}

fn text<'a>(value: &'a Value, field: &'static str) -> Result<&'a str, SessionError> {
    value[field].as_str().ok_or(SessionError::InvalidReply { what: field, source: None })
}
