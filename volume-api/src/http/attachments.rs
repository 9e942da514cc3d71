//! `/attachments`, from 3.27 on: how Nova uses volumes.

pub(super) mod access;
mod view;

use super::{Body, Call, NoContent, Peer};
use crate::core::attachment::{self, Attachment, Detacher, NewAttachment, Secrets, Unit};
use crate::core::{Draft, Fault, Microversion, State, Volume, listing, volume};
use crate::service::{random_dhchap_key, random_secret};
use ashlar_types::control::{AttachmentInfo, ControlRequest, VolumeInfo};
use ashlar_types::daemon::LevelReport;
use ashlar_types::{Level, Name, SectorSize};
use ashlar_wire_control::ControlClientError;
use axum::extract::Path;
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;
use view::{AttachmentView, AttachmentViews, Remaining, Summaries, Summary, WrappedAttachment};

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .routes(routes!(show, update, delete))
        .routes(routes!(act))
}

/// Lists the attachments of the project's volumes.
#[utoipa::path(get, path = "/attachments", responses((status = 200, body = Summaries)))]
async fn list(call: Call) -> Result<Json<Summaries>, Fault> {
    let page = page(&call).await?;
    let attachments = page.rows.iter().map(|attachment| Summary::new(attachment)).collect();
    Ok(Json(Summaries { attachments, attachments_links: call.next(&page) }))
}

/// Lists attachments with details.
#[utoipa::path(get, path = "/attachments/detail", responses((status = 200, body = AttachmentViews)))]
async fn detail(call: Call) -> Result<Json<AttachmentViews>, Fault> {
    let page = page(&call).await?;
    let attachments = page.rows.iter().map(|attachment| AttachmentView::new(attachment, None)).collect();
    Ok(Json(AttachmentViews { attachments, attachments_links: call.next(&page) }))
}

async fn page(call: &Call) -> Result<listing::Page<Attachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_reader("volume:attachment_list")?;
    call.read(|state| call.page(state)).await
}

/// Shows an attachment and its connection info.
#[utoipa::path(get, path = "/attachments/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedAttachment)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_reader("volume:attachment_get")?;
    let view = call.read(|state| {
        let attachment = state.visible::<Attachment>(&call.caller, &id)?;
        Ok(AttachmentView::new(attachment, (!call.caller.is_auditor()).then_some(state)))
    });
    Ok(Json(WrappedAttachment { attachment: view.await? }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AttachmentCreate)]
struct Create {
    attachment: CreateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AttachmentCreateBody)]
struct CreateBody {
    #[schema(value_type = String, format = "uuid")]
    volume_uuid: Uuid,
    #[schema(value_type = Option<String>, format = "uuid")]
    instance_uuid: Option<Uuid>,
    /// The host's connector properties. Without them the volume is only reserved for the server.
    #[schema(value_type = Option<Object>)]
    connector: Option<Value>,
    /// `rw` or `ro`. Available since microversion 3.54.
    mode: Option<Mode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Mode {
    Rw,
    Ro,
}

/// Reserves a volume for a server, or attaches it to a host immediately.
#[utoipa::path(post, path = "/attachments", request_body = Create, responses((status = 200, body = WrappedAttachment)))]
async fn create(
    call: Call,
    peer: Option<Extension<Peer>>,
    Body(body): Body<Create>,
) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_create")?;
    let mut body = body.attachment;
    // A tenant's command knows its user, but not the address by which this network sees its host.
    if let (Some(Value::Object(connector)), Some(Extension(Peer(address)))) = (&mut body.connector, peer)
        && connector.contains_key("uid")
    {
        connector.entry("ip").or_insert_with(|| address.to_canonical().to_string().into());
    }
    if body.mode.is_some() && call.version < Microversion(54) {
        return Err(Fault::bad_request("Invalid input: mode requires microversion 3.54 or later."));
    }
    let new = NewAttachment {
        volume_id: body.volume_uuid.to_string(),
        instance: body.instance_uuid.map(|id| id.to_string()),
        // Nova says `null`, others an empty object.
        connector: body.connector.filter(|connector| connector.as_object().is_none_or(|c| !c.is_empty())),
        is_read_only: body.mode == Some(Mode::Ro),
    };
    let id = Uuid::new_v4();
    let create = |draft: &mut Draft<'_>| attachment::create(draft, &call.caller, &call.api.gateway, id, &new);
    answer(&call, connect(&call, &new.volume_id, new.connector.as_ref(), create).await?).await
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AttachmentUpdate)]
struct Update {
    attachment: UpdateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AttachmentUpdateBody)]
struct UpdateBody {
    #[schema(value_type = Object)]
    connector: Value,
}

/// Attaches the volume to the connector's host and returns the connection info.
#[utoipa::path(put, path = "/attachments/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedAttachment)))]
async fn update(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Update>,
) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_update")?;
    let connector = &body.attachment.connector;
    let volume_id = call.read(|state| Ok(state.visible::<Attachment>(&call.caller, &id)?.volume_id.clone())).await?;
    let update = |draft: &mut Draft<'_>| attachment::update(draft, &call.caller, &call.api.gateway, &id, connector);
    answer(&call, connect(&call, &volume_id, Some(connector), update).await?).await
}

async fn answer(call: &Call, attachment: Attachment) -> Result<Json<WrappedAttachment>, Fault> {
    let view = call.read(|state| Ok(AttachmentView::new(&attachment, Some(state))));
    Ok(Json(WrappedAttachment { attachment: view.await? }))
}

/// Makes the change by which a host gets a volume, and opens its way there.
pub(super) async fn connect(
    call: &Call,
    volume_id: &str,
    connector: Option<&Value>,
    mut make: impl FnMut(&mut Draft<'_>) -> Result<Attachment, Fault>,
) -> Result<Attachment, Fault> {
    let (mut unit, secrets) = (None, secrets(call).await?);
    if let Some(gateway) = connector.and_then(attachment::device_gateway) {
        check_is_up(call, gateway).await?;
    }
    if connector.is_some_and(|connector| connector["initiator"].is_string() || connector["nqn"].is_string()) {
        let name = |state: &State| Ok(volume::visible(state, &call.caller, volume_id)?.cluster_name.clone());
        // Where the cluster has no such volume, the change says why better.
        if let Some(shown) = shown(call, call.read(name).await?).await? {
            let (cluster, sector_size) = (call.api.service.cluster_id().await?, shown.properties.sector_size);
            unit = Some(Unit { cluster, volume: shown.stable_id(), name: shown.name, sector_size });
        }
    }
    let serving = if connector.is_some() { serving(call, volume_id).await? } else { call.api.gateway.clone() };
    let before = access::clients(call, volume_id).await?;
    let made = call.change(|draft| {
        let made = make(draft)?;
        let made = attachment::choose_fabric(draft, made, &serving, call.api.iscsi_chap)?;
        // In this change, because a gateway serves a volume without a target over NBD as soon as it has it.
        attachment::check_protocol(draft.state(), &made, &serving, call.api.iscsi_chap)?;
        let Some(unit) = &unit else { return Ok(made) };
        attachment::let_in_at_once(draft, made, unit, &call.api.gateway, &secrets)
    });
    let attachment = with_way(call, made.await?.value, &secrets).await?;
    access::update(call, volume_id, &before).await?;
    Ok(attachment)
}

/// The cluster would attach a volume to any name, and the host would wait for its device for ever.
async fn check_is_up(call: &Call, gateway: &str) -> Result<(), Fault> {
    let all = ashlar_ops::gateway::list(call.api.service.cluster()).await.map_err(silent)?;
    match all.iter().any(|known| known.name == gateway && known.up) {
        true => Ok(()),
        false => Err(Fault::bad_request("Invalid input: the connector's ublk_gateway is not a gateway that is up.")),
    }
}

fn silent(error: ControlClientError) -> Fault {
    Fault::unavailable(format!("The storage cluster did not respond: {error}"))
}

/// Below level 8 a gateway may run that refuses MD5, which is all that os-brick's hosts offer for CHAP.
async fn secrets(call: &Call) -> Result<Secrets, Fault> {
    let has_chap = call.api.iscsi_chap || {
        let levels: LevelReport = call.api.service.cluster().call(ControlRequest::LevelStatus).await.map_err(silent)?;
        levels.cluster >= Level::EIGHT
    };
    Ok(Secrets { chap: has_chap.then(random_secret).transpose()?, dhchap: random_dhchap_key()? })
}

/// The gateway that has the volume for other hosts, or else the one that will get it.
async fn serving(call: &Call, volume_id: &str) -> Result<String, Fault> {
    let is_served = |state: &State| {
        let id = &volume::visible(state, &call.caller, volume_id)?.id;
        Ok(state.of_parent::<Attachment>(id).any(|attachment| attachment.connector.is_some()))
    };
    let served = if call.read(is_served).await? { served(call, volume_id, None).await.ok() } else { None };
    Ok(served.map_or_else(|| call.api.gateway.clone(), |(served, _)| served.gateway))
}

/// The host that asks how to connect needs the answer at once.
async fn with_way(call: &Call, attachment: Attachment, secrets: &Secrets) -> Result<Attachment, Fault> {
    let is_open = |state: &State| Ok(attachment.connector.is_none() || attachment::is_let_in(state, &attachment));
    // A device belongs to one attachment of the cluster, so a repeated request must not name a later one.
    if attachment.device.is_some() || call.read(is_open).await? {
        return Ok(attachment);
    }
    let (served, sector_size) = served(call, &attachment.volume_id, attachment.device_gateway()).await?;
    let service = &call.api.service;
    let cluster = service.cluster_id().await?;
    let is_over_nbd = call.look(|state| attachment::initiator_at(state, &attachment, &served.gateway).is_none());
    let is_tls =
        is_over_nbd && attachment.device_gateway().is_none() && service.requires_nbd_tls(&served.nbd_address).await;
    let open = |draft: &mut Draft<'_>| {
        attachment::open_way(draft, &attachment.id, cluster, &served, sector_size, secrets, is_tls)
    };
    Ok(call.change(open).await?.value)
}

/// The volume as a gateway has it. Another one than it was given to may have taken it, unless `only` names one.
async fn served(call: &Call, volume_id: &str, only: Option<&str>) -> Result<(AttachmentInfo, SectorSize), Fault> {
    let name = call.read(|state| Ok(state.find::<Volume>(volume_id)?.cluster_name.clone())).await?;
    let (attachments, sector_size) =
        shown(call, name).await?.map(|volume| (volume.attachments, volume.properties.sector_size)).unwrap_or_default();
    let served = attachments.into_iter().filter(|a| a.name.snapshot.is_none() && !a.nbd_address.is_empty());
    let gateway = only.unwrap_or(&call.api.gateway);
    served
        .filter(|attachment| only.is_none() || attachment.gateway == gateway)
        .max_by_key(|attachment| attachment.gateway == gateway)
        .map(|attachment| (attachment, sector_size))
        .ok_or_else(|| Fault::unavailable(format!("The gateway {gateway} is unavailable. Try again.")))
}

async fn shown(call: &Call, name: Name) -> Result<Option<VolumeInfo>, Fault> {
    match call.api.service.cluster().call(ControlRequest::VolumeShow { name }).await {
        Ok(volume) => Ok(Some(volume)),
        Err(ControlClientError::Refused(_)) => Ok(None),
        Err(error) => Err(silent(error)),
    }
}

/// Asks the compute service which attachments of the volume its servers no longer use. One that it does not answer for counts as used.
pub(super) async fn detacher<'a>(call: &'a Call, volume_id: &str) -> Result<Detacher<'a>, Fault> {
    let mut detacher = Detacher { caller: &call.caller, stale: Vec::new() };
    let Some(nova) = call.api.service.nova().filter(|_| !call.caller.has_service_token) else { return Ok(detacher) };
    let connected = call.read(|state| {
        let attachments = state.of_parent::<Attachment>(&volume::visible(state, &call.caller, volume_id)?.id);
        Ok(attachments.filter_map(|one| Some((one.id.clone(), one.connected_server()?.to_owned()))).collect::<Vec<_>>())
    });
    for (id, server) in connected.await? {
        match nova.attachment_of(&server, volume_id).await {
            Ok(used) if used.as_ref() == Some(&id) => {}
            Ok(_) => detacher.stale.push(id),
            Err(error) => {
                tracing::warn!(volume = volume_id, server, %error, "cannot ask Nova whether the server uses the volume")
            }
        }
    }
    Ok(detacher)
}

/// Deletes an attachment and returns the volume's remaining attachments.
#[utoipa::path(delete, path = "/attachments/{id}", params(("id" = String, Path)), responses((status = 200, body = Remaining)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<Json<Remaining>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_delete")?;
    let volume_of = |state: &State| {
        let volume_id = state.visible::<Attachment>(&call.caller, &id)?.volume_id.clone();
        Ok((state.find::<Volume>(&volume_id)?.cluster_name.clone(), volume_id))
    };
    let (name, volume_id) = call.read(volume_of).await?;
    let by = detacher(&call, &volume_id).await?;
    let before = access::clients(&call, &volume_id).await?;
    call.take_away(|draft, there| attachment::delete(draft, &by, &id, there)).await?;
    access::update(&call, &volume_id, &before).await?;
    call.api.service.wait_until_fenced(&name).await?;
    let rest = call.read(|state| Ok(state.of_parent::<Attachment>(&volume_id).map(|a| Summary::new(a)).collect()));
    Ok(Json(Remaining { attachments: rest.await? }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Act {
    /// Any value: python-cinderclient sends null, openstacksdk the attachment's id.
    #[serde(rename = "os-complete")]
    _complete: Value,
}

/// Marks the attachment as connected (`os-complete`). Available since microversion 3.44.
#[utoipa::path(post, path = "/attachments/{id}/action", params(("id" = String, Path)), request_body = Act, responses((status = 204)))]
async fn act(call: Call, Path(id): Path<String>, _: Body<Act>) -> Result<NoContent, Fault> {
    call.since(44)?;
    call.caller.must_be_member("volume:attachment_complete")?;
    call.change(|draft| attachment::complete(draft, &call.caller, &id)).await?;
    Ok(NoContent(204))
}
