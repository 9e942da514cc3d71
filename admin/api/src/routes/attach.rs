//! Attachments: attaching over NBD, detaching, and how to connect.

use super::clients::iscsi_target;
use crate::OPTIONAL_TIMEOUT;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Permission};
use crate::monitor::catalog::Entry;
use crate::target::{self, Target};
use crate::tenant::VolumeApi;
use ashlar_ops::attachment::{self, AttachOptions};
use ashlar_ops::gateway::{self, ChoiceOptions};
use ashlar_ops::nbd_uri;
use ashlar_types::Name;
use ashlar_types::control::{AttachmentInfo, VolumeInfo};
use ashlar_types::export::Principal;
use ashlar_types::nvme::Fabric;
use ashlar_types::tenure::{Tenure, export_name};
use ashlar_volume_api::core::Volume;
use ashlar_volume_api::core::attachment::Attachment as Record;
use ashlar_volume_api::http::Peer;
use axum::response::NoContent;
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Attachment {
    gateway: String,
    /// `nbd`, `iscsi`, `nvme` or `vhost-user`.
    protocol: &'static str,
    read_only: bool,
    active: bool,
    /// Whether the metadata leader does not hear the gateway.
    gateway_down: bool,
    /// The attached snapshot's id, or null for the volume itself.
    snapshot: Option<String>,
    /// Only for NBD, and only with `change_volumes`.
    connection: Option<Connection>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAttachment {
    #[serde(default)]
    read_only: bool,
    /// Only for volumes without a project. The default is the gateway with the fewest attachments.
    gateway: Option<String>,
}

pub async fn of_volume(call: &Call, entry: &Entry, info: &VolumeInfo) -> Vec<Attachment> {
    let target = iscsi_target(call, info);
    let records = entry.record.as_ref().map(|volume| records(call, volume)).unwrap_or_default();
    let cluster = if info.attachments.is_empty() { None } else { call.admin.monitor.cluster().await.ok() };
    let is_down = |name: &str| cluster.iter().flat_map(|it| &it.snapshot.gateways).any(|it| it.name == name && !it.up);
    let mut attachments = Vec::new();
    for attachment in info.attachments.iter().filter(|it| call.caller.sees_all() || it.name.snapshot.is_none()) {
        let is_volume = attachment.name.snapshot.is_none();
        let protocol = match &target {
            _ if attachment.terms.policy.vhost_user => "vhost-user",
            Some(target) if is_volume && target.is_at(&attachment.gateway) => match Fabric::of(target) {
                Fabric::Iscsi => "iscsi",
                Fabric::Nvme => "nvme",
            },
            _ => "nbd",
        };
        let record = records.iter().find(|it| is_volume && it.address.as_ref() == Some(&attachment.nbd_address));
        let connection = match record {
            _ if protocol != "nbd" || !Permission::ChangeVolumes.is_held_by(&call.caller) => None,
            Some(record) => recorded_connection(record, &info.name),
            None if call.caller.is_admin() => probed_connection(call, attachment).await,
            None => None,
        };
        attachments.push(Attachment {
            gateway: attachment.gateway.clone(),
            protocol,
            read_only: attachment.read_only,
            active: attachment.active,
            gateway_down: is_down(&attachment.gateway),
            snapshot: attachment.name.snapshot.as_ref().map(Name::to_string),
            connection,
        });
    }
    attachments
}

fn records(call: &Call, volume: &Volume) -> Vec<Arc<Record>> {
    call.admin.service.look(|state| state.of_parent::<Record>(&volume.id).cloned().collect())
}

fn recorded_connection(record: &Record, volume: &Name) -> Option<Connection> {
    Connection::nbd(record.address.as_ref()?, record.export_name(volume), record.is_tls, record.is_read_only)
}

/// Only the gateway knows whether it requires TLS. Like the volume API, this assumes no TLS if it cannot be reached.
async fn probed_connection(call: &Call, attachment: &AttachmentInfo) -> Option<Connection> {
    let address = &attachment.nbd_address;
    // An open page would otherwise connect to the gateway with every refresh.
    let key = (address.clone(), crate::unix_now() / 60);
    let probe = tokio::time::timeout(OPTIONAL_TIMEOUT, call.admin.service.requires_nbd_tls(address));
    let is_tls = call.admin.nbd_tls.get_or_insert_async(&key, probe).await.unwrap_or(false);
    Connection::nbd(address, &export_of(call, attachment).await.ok()?, is_tls, attachment.read_only)
}

async fn export_of(call: &Call, attachment: &AttachmentInfo) -> Result<String> {
    Ok(export_name(&attachment.name, Tenure::of(call.admin.service.cluster_id().await?, attachment)))
}

/// Attaches a volume over NBD, and returns how to connect to it.
#[utoipa::path(post, path = "/volumes/{id}/attach", request_body = NewAttachment, responses((status = 200, body = Connection)))]
pub async fn attach_volume(
    call: Call,
    peer: Option<Extension<Peer>>,
    Path(id): Path<String>,
    Body(new): Body<NewAttachment>,
) -> Result<Json<Connection>> {
    // The user runs the printed command on the browser's host.
    let browser = peer.map(|Extension(Peer(address))| address.to_canonical()).filter(|address| !address.is_loopback());
    let connection = match Target::find(&call, &id).await? {
        Target::Cluster(name) => attach_in_cluster(&call, name, new, browser).await?,
        Target::Project(api, volume) => attach_in_project(&call, &api, &volume, new, browser).await?,
    };
    connection.map(Json).ok_or_else(|| Error::conflict("The volume is attached, but its gateway has no valid address."))
}

async fn attach_in_cluster(
    call: &Call,
    name: Name,
    new: NewAttachment,
    browser: Option<IpAddr>,
) -> Result<Option<Connection>> {
    let volume = target::show(call, &name).await?;
    let mut choice = ChoiceOptions::default();
    choice.name = new.gateway.as_deref();
    choice.needs_nbd = true;
    let chosen = gateway::choose(&call.admin.control, &choice).await?;
    let gateway = chosen.ok_or_else(|| Error::conflict("No suitable gateway is up. See `ashlar gateway list`."))?;
    let mut options = AttachOptions::new(gateway.name);
    options.read_only = new.read_only;
    if let Some(browser) = browser.filter(|_| !nbd_uri::is_loopback(&gateway.nbd_address))
        && attachment::has_default_list(&call.admin.control).await?
    {
        options.policy.allow = vec![Principal::Local(0), Principal::host(browser)];
    }
    let attached = attachment::attach(&call.admin.control, &volume, None, &options).await?;
    wait_until_fenced(call, &volume).await?;
    let is_tls = call.admin.service.requires_nbd_tls(&gateway.nbd_address).await;
    Ok(Connection::nbd(&gateway.nbd_address, &export_of(call, &attached).await?, is_tls, new.read_only))
}

async fn attach_in_project(
    call: &Call,
    api: &VolumeApi,
    volume: &Volume,
    new: NewAttachment,
    browser: Option<IpAddr>,
) -> Result<Option<Connection>> {
    if new.gateway.is_some() {
        return Err(Error::invalid("The API's configuration chooses the gateway of a project's volume."));
    }
    if volume.encryption_key_id.is_some() {
        return Err(Error::conflict("Attach an encrypted volume through Nova. Plain writes would destroy its header."));
    }
    let mode = if new.read_only { "ro" } else { "rw" };
    let mut connector = json!({ "host": "dashboard" });
    if let Some(browser) = browser {
        connector["ip"] = browser.to_string().into();
    }
    let fields = json!({ "volume_uuid": volume.id, "connector": connector, "mode": mode });
    let id = api.create("attachment", fields).await?;
    api.post(&format!("/attachments/{id}/action"), json!({ "os-complete": {} })).await?;
    Ok(call.admin.service.look(|state| recorded_connection(state.get::<Record>(&id)?, &volume.cluster_name)))
}

/// Detaches a volume from all clients, and returns when they are fenced. A server's volume is detached through Nova.
#[utoipa::path(post, path = "/volumes/{id}/detach", responses((status = 204)))]
pub async fn detach_volume(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let name = match Target::find(&call, &id).await? {
        Target::Cluster(name) => name,
        Target::Project(api, volume) => match &records(&call, &volume)[..] {
            // An operator may have attached it with the CLI.
            [] if call.caller.is_admin() => target::name(&id)?,
            records => return detach_in_project(&api, records).await,
        },
    };
    let volume = target::show(&call, &name).await?;
    attachment::detach(&call.admin.control, &volume, None, None).await?;
    wait_until_fenced(&call, &volume).await?;
    Ok(NoContent)
}

async fn detach_in_project(api: &VolumeApi, records: &[Arc<Record>]) -> Result<NoContent> {
    if records.is_empty() {
        return Err(Error::conflict("The project has no attachment of this volume."));
    }
    if let Some(server) = records.iter().find_map(|record| record.instance.as_ref()) {
        return Err(Error::conflict(format!("Server {server} uses this volume. Detach it through Nova.")));
    }
    for record in records {
        api.delete(&format!("/attachments/{}", record.id)).await?;
    }
    Ok(NoContent)
}

async fn wait_until_fenced(call: &Call, volume: &VolumeInfo) -> Result<()> {
    call.admin.service.wait_until_fenced(&volume.name).await.map_err(|fault| Error {
        message: "The change is made, but earlier clients may not be fenced yet. See `ashlar health`.".to_owned(),
        ..fault.into()
    })
}
