//! `/messages`.

use super::{Call, Link, NoContent};
use crate::core::listing::Query;
use crate::core::message::{self, Message};
use crate::core::time::as_text;
use crate::core::{Fault, Microversion, Time};
use crate::service::Service;
use axum::Json;
use axum::extract::Path;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(show, delete))
}

#[derive(Debug, Serialize, ToSchema)]
struct MessageViews {
    messages: Vec<MessageView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    messages_links: Option<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedMessage {
    message: MessageView,
}

#[derive(Debug, Serialize, ToSchema)]
struct MessageView {
    id: String,
    event_id: String,
    user_message: String,
    message_level: String,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    guaranteed_until: Time,
    request_id: String,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
    resource_type: String,
    resource_uuid: String,
}

impl MessageView {
    fn new(message: &Message, call: &Call) -> MessageView {
        MessageView {
            id: message.id.clone(),
            event_id: message.event_id.clone(),
            user_message: message.text.clone(),
            message_level: message.level.clone(),
            created_at: message.created_at,
            guaranteed_until: message.expires_at,
            request_id: message.request_id.clone(),
            links: call.links.of("messages", &message.id),
            resource_type: message.resource_type.clone(),
            resource_uuid: message.resource_id.clone(),
        }
    }
}

/// Lists the user messages, which explain why asynchronous operations failed.
#[utoipa::path(get, path = "/messages", responses((status = 200, body = MessageViews)))]
async fn list(call: Call) -> Result<Json<MessageViews>, Fault> {
    call.since(3)?;
    call.caller.must_be_reader("message:get_all")?;
    // Before 3.5 there were neither pages nor filters.
    let query = if call.version >= Microversion(5) { call.query.clone() } else { Query::default() };
    let rows = call.read(|state| Ok(message::all_visible(state, &call.caller, Service::now()).collect())).await?;
    let page = call.page_of::<Message>(rows, &query)?;
    let messages = page.rows.iter().map(|message| MessageView::new(message, &call)).collect();
    Ok(Json(MessageViews { messages, messages_links: call.next(&page) }))
}

/// Shows a user message.
#[utoipa::path(get, path = "/messages/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedMessage)))]
async fn show(call: Call, Path(id): Path<String>) -> Result<Json<WrappedMessage>, Fault> {
    call.since(3)?;
    call.caller.must_be_reader("message:get")?;
    let message = call.read(|state| message::visible(state, &call.caller, &id, Service::now()).cloned()).await?;
    Ok(Json(WrappedMessage { message: MessageView::new(&message, &call) }))
}

/// Deletes a user message.
#[utoipa::path(delete, path = "/messages/{id}", params(("id" = String, Path)), responses((status = 204)))]
async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.since(3)?;
    call.caller.must_be_member("message:delete")?;
    call.change(|draft| message::delete(draft, &call.caller, &id)).await?;
    Ok(NoContent(204))
}
