//! `/os-volume-transfer` and, from 3.55 on, `/volume-transfers`: the same.

use super::call::since;
use super::fields::Flag;
use super::{Body, Call, Link, NoContent};
use crate::core::time::as_text;
use crate::core::transfer::{self, CreateTransfer, Transfer};
use crate::core::{Fault, Microversion, Time};
use crate::service::random_transfer_key;
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

pub(super) fn routes() -> OpenApiRouter<()> {
    let newer = paths().route_layer(from_fn_with_state(55_u16, since));
    OpenApiRouter::new().nest("/os-volume-transfer", paths()).nest("/volume-transfers", newer)
}

fn paths() -> OpenApiRouter<()> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(detail))
        .routes(routes!(show, delete))
        .routes(routes!(accept))
}

#[derive(Debug, Serialize, ToSchema)]
struct TransferSummaries {
    transfers: Vec<TransferSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    transfers_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct TransferViews {
    transfers: Vec<TransferView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    transfers_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = WrappedTransferSummary)]
struct WrappedSummary {
    transfer: TransferSummary,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedTransfer {
    transfer: TransferView,
}

#[derive(Debug, Serialize, ToSchema)]
struct TransferSummary {
    id: String,
    volume_id: String,
    name: Option<String>,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
}

impl TransferSummary {
    fn new(transfer: &Transfer, call: &Call) -> TransferSummary {
        TransferSummary {
            id: transfer.id.clone(),
            volume_id: transfer.volume_id.clone(),
            name: transfer.name.clone(),
            links: call.links.of("os-volume-transfer", &transfer.id),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
struct TransferView {
    #[serde(flatten)]
    summary: TransferSummary,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    /// Returned only when the transfer is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    auth_key: Option<String>,
    /// Available since microversion 3.55.
    #[serde(skip_serializing_if = "Option::is_none")]
    no_snapshots: Option<bool>,
    /// The project that offers the volume. Accepted transfers are not shown. Available since microversion 3.57.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_project_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    destination_project_id: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accepted: Option<bool>,
}

impl TransferView {
    fn new(transfer: &Transfer, call: &Call, auth_key: Option<String>) -> TransferView {
        let since = |minor: u16| call.version >= Microversion(minor);
        TransferView {
            summary: TransferSummary::new(transfer, call),
            created_at: transfer.created_at,
            auth_key,
            no_snapshots: since(55).then_some(transfer.no_snapshots),
            source_project_id: since(57).then(|| transfer.source_project_id.clone()),
            destination_project_id: since(57).then_some(None),
            accepted: since(57).then_some(false),
        }
    }
}

/// Lists the project's pending volume transfers.
#[utoipa::path(get, path = "/", responses((status = 200, body = TransferSummaries)))]
async fn list(call: Call) -> Result<Json<TransferSummaries>, Fault> {
    call.caller.must_be_reader("volume:get_all_transfers")?;
    let page = call.read(|state| call.page::<Transfer>(state)).await?;
    let transfers = page.rows.iter().map(|transfer| TransferSummary::new(transfer, &call)).collect();
    Ok(Json(TransferSummaries { transfers, transfers_links: call.next(&page) }))
}

/// Lists the project's pending volume transfers with details.
#[utoipa::path(get, path = "/detail", responses((status = 200, body = TransferViews)))]
async fn detail(call: Call) -> Result<Json<TransferViews>, Fault> {
    call.caller.must_be_reader("volume:get_all_transfers")?;
    let page = call.read(|state| call.page::<Transfer>(state)).await?;
    let transfers = page.rows.iter().map(|transfer| TransferView::new(transfer, &call, None)).collect();
    Ok(Json(TransferViews { transfers, transfers_links: call.next(&page) }))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = CreateTransfer)]
struct Create {
    transfer: CreateBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = CreateTransferBody)]
struct CreateBody {
    #[schema(value_type = String, format = "uuid")]
    volume_id: Uuid,
    name: Option<String>,
    /// Transfers the volume without its snapshots. Available since microversion 3.55.
    no_snapshots: Option<Flag>,
}

/// Creates a volume transfer and returns the key that is needed to accept it.
#[utoipa::path(post, path = "/", request_body = Create, responses((status = 202, body = WrappedTransfer)))]
async fn create(call: Call, Body(body): Body<Create>) -> Result<(StatusCode, Json<WrappedTransfer>), Fault> {
    call.caller.must_be_member("volume:create_transfer")?;
    let body = body.transfer;
    if body.no_snapshots.is_some() && call.version < Microversion(55) {
        return Err(Fault::bad_request("Invalid input: Additional properties are not allowed ('no_snapshots')."));
    }
    let request = CreateTransfer {
        volume_id: body.volume_id.to_string(),
        name: body.name.map(|name| name.trim().to_owned()),
        no_snapshots: body.no_snapshots == Some(Flag(true)),
        may_be_encrypted: call.version >= Microversion(70),
    };
    let (id, key) = (Uuid::new_v4(), random_transfer_key()?);
    let transfer = call.change(|draft| transfer::create(draft, &call.caller, id, &request, &key)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedTransfer { transfer: TransferView::new(&transfer, &call, Some(key)) })))
}

/// Shows a volume transfer.
#[utoipa::path(get, path = "/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedTransfer)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedTransfer>, Fault> {
    call.caller.must_be_reader("volume:get_transfer")?;
    let transfer = call.read(|state| state.visible::<Transfer>(&call.caller, &id).cloned()).await?;
    Ok(Json(WrappedTransfer { transfer: TransferView::new(&transfer, &call, None) }))
}

/// Cancels a volume transfer.
#[utoipa::path(delete, path = "/{id}", params(("id" = String, Path)), responses((status = 202)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_member("volume:delete_transfer")?;
    call.change(|draft| transfer::delete(draft, &call.caller, &id)).await?;
    Ok(NoContent(202))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Accept {
    accept: AcceptBody,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AcceptBody {
    auth_key: AuthKey,
}

/// A string, or a number, because some clients send an all-digit key as one.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(untagged)]
enum AuthKey {
    Text(String),
    Number(u64),
}

/// Accepts a volume transfer.
#[utoipa::path(post, path = "/{id}/accept", params(("id" = String, Path)), request_body = Accept, responses((status = 202, body = WrappedSummary)))]
async fn accept(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Accept>,
) -> Result<(StatusCode, Json<WrappedSummary>), Fault> {
    call.caller.must_be_member("volume:accept_transfer")?;
    let key = match body.accept.auth_key {
        AuthKey::Text(text) => text,
        AuthKey::Number(number) => number.to_string(),
    };
    let transfer = call.change(|draft| transfer::accept(draft, &call.caller, &id, &key)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedSummary { transfer: TransferSummary::new(&transfer, &call) })))
}
