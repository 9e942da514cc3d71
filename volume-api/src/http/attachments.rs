//! `/attachments`, from 3.27 on: how Nova uses volumes.

mod view;

use super::{Body, Call, NoContent};
use crate::core::attachment::{self, Attachment, NewAttachment};
use crate::core::{Draft, Fault, Microversion, State, Volume, listing};
use crate::service::random_secret;
use ashlar_types::control::{AttachmentInfo, ControlReply, ControlRequest};
use axum::Json;
use axum::extract::Path;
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

/// The attachments of the project's volumes.
#[utoipa::path(get, path = "/attachments", responses((status = 200, body = Summaries)))]
async fn list(call: Call) -> Result<Json<Summaries>, Fault> {
    let page = page(&call).await?;
    let attachments = page.rows.iter().map(|attachment| Summary::new(attachment)).collect();
    Ok(Json(Summaries { attachments, attachments_links: next(&call, &page) }))
}

/// The same with everything about them.
#[utoipa::path(get, path = "/attachments/detail", responses((status = 200, body = AttachmentViews)))]
async fn detail(call: Call) -> Result<Json<AttachmentViews>, Fault> {
    let page = page(&call).await?;
    let attachments = page.rows.iter().map(|attachment| AttachmentView::new(attachment, None)).collect();
    Ok(Json(AttachmentViews { attachments, attachments_links: next(&call, &page) }))
}

async fn page(call: &Call) -> Result<listing::Page<Attachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_reader("volume:attachment_list")?;
    call.read(|state| match call.listed_project() {
        Some(project) => listing::page(state.of_project(project).cloned(), &call.query, &call.caller, call.version),
        None => listing::page(state.all().cloned(), &call.query, &call.caller, call.version),
    })
    .await
}

fn next(call: &Call, page: &listing::Page<Attachment>) -> Option<Value> {
    page.rows.last().filter(|_| page.is_full).map(|last| call.links.next(&call.query, &last.id))
}

/// One attachment, with how its host connects.
#[utoipa::path(get, path = "/attachments/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedAttachment)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_reader("volume:attachment_get")?;
    let view = call.read(|state| {
        let attachment = attachment::visible(state, &call.caller, &id)?;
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
    /// What the host tells of itself. Without one the volume is only kept for the server.
    #[schema(value_type = Option<Object>)]
    connector: Option<Value>,
    /// `rw` or `ro`; from 3.54 on.
    mode: Option<Mode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Mode {
    Rw,
    Ro,
}

/// Keeps a volume for a server, or gives it to a host at once.
#[utoipa::path(post, path = "/attachments", request_body = Create, responses((status = 200, body = WrappedAttachment)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_create")?;
    let body = body.attachment;
    if body.mode.is_some() && call.version < Microversion(54) {
        return Err(Fault::bad_request("Invalid input: mode is known from 3.54 on."));
    }
    let new = NewAttachment {
        volume_id: body.volume_uuid.to_string(),
        instance: body.instance_uuid.map(|id| id.to_string()),
        // Nova says `null`, others an empty object.
        connector: body.connector.filter(|connector| connector.as_object().is_none_or(|c| !c.is_empty())),
        is_read_only: body.mode == Some(Mode::Ro),
    };
    let id = Uuid::new_v4();
    let made = call.change(|draft| attachment::create(draft, &call.caller, &call.api.gateway, id, &new)).await?;
    answer(&call, made.value).await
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

/// Gives the volume to the host that asks. The answer has how it connects.
#[utoipa::path(put, path = "/attachments/{id}", params(("id" = String, Path)), request_body = Update, responses((status = 200, body = WrappedAttachment)))]
async fn update(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Update>,
) -> Result<Json<WrappedAttachment>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_update")?;
    let connector = &body.attachment.connector;
    let made = call.change(|draft| attachment::update(draft, &call.caller, &call.api.gateway, &id, connector)).await?;
    answer(&call, made.value).await
}

async fn answer(call: &Call, attachment: Attachment) -> Result<Json<WrappedAttachment>, Fault> {
    let attachment = with_way(call, attachment).await?;
    let view = call.read(|state| Ok(AttachmentView::new(&attachment, Some(state))));
    Ok(Json(WrappedAttachment { attachment: view.await? }))
}

/// The host that asks how to connect needs the answer at once.
pub(super) async fn with_way(call: &Call, attachment: Attachment) -> Result<Attachment, Fault> {
    let is_open = |state: &State| Ok(attachment.connector.is_none() || attachment::is_let_in(state, &attachment));
    if call.read(is_open).await? {
        return Ok(attachment);
    }
    let served = served(call, &attachment.volume_id).await?;
    let service = &call.api.service;
    let cluster = service.cluster_id().await?;
    let secret = call.api.iscsi_chap.then(random_secret).transpose()?;
    let open = |draft: &mut Draft<'_>| attachment::open_way(draft, &attachment.id, cluster, &served, secret.as_deref());
    Ok(call.change(open).await?.value)
}

/// The volume as a gateway has it. Another one than it was given to may have taken it.
async fn served(call: &Call, volume_id: &str) -> Result<AttachmentInfo, Fault> {
    let name = call.read(|state| Ok(state.find::<Volume>(volume_id)?.cluster_name.clone())).await?;
    let reply = call.api.service.cluster().request(ControlRequest::VolumeShow { name }).await;
    let reply = reply.map_err(|error| Fault::unavailable(format!("The storage cluster gives no answer: {error}")))?;
    let ControlReply::Volume(volume) = reply else {
        unreachable!("the control client gives each request its own kind of answer")
    };
    let served = volume.attachments.into_iter().filter(|a| a.name.snapshot.is_none() && !a.nbd_address.is_empty());
    let gateway = &call.api.gateway;
    served
        .max_by_key(|attachment| attachment.gateway == *gateway)
        .ok_or_else(|| Fault::unavailable(format!("The gateway {gateway} does not serve volumes now. Try again.")))
}

/// Ends it; the answer has those that the volume still has.
#[utoipa::path(delete, path = "/attachments/{id}", params(("id" = String, Path)), responses((status = 200, body = Remaining)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<Json<Remaining>, Fault> {
    call.since(27)?;
    call.caller.must_be_member("volume:attachment_delete")?;
    let volume_of = |state: &State| {
        let volume_id = attachment::visible(state, &call.caller, &id)?.volume_id.clone();
        Ok((state.find::<Volume>(&volume_id)?.cluster_name.clone(), volume_id))
    };
    let (name, volume_id) = call.read(volume_of).await?;
    call.take_away(|draft, there| attachment::delete(draft, &call.caller, &id, there)).await?;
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

/// `os-complete`, from 3.44 on: the host has connected.
#[utoipa::path(post, path = "/attachments/{id}/action", params(("id" = String, Path)), request_body = Act, responses((status = 204)))]
async fn act(call: Call, Path(id): Path<String>, _: Body<Act>) -> Result<NoContent, Fault> {
    call.since(44)?;
    call.caller.must_be_member("volume:attachment_complete")?;
    call.change(|draft| attachment::complete(draft, &call.caller, &id)).await?;
    Ok(NoContent(204))
}
