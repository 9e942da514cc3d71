//! The older requests by which volumes are attached.

use crate::core::attachment::{self, Detacher, Use};
use crate::core::{Draft, Fault, Volume, connection};
use crate::http::attachments::{access, connect, detacher};
use crate::http::{Call, NoContent};
use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use uuid::Uuid;

pub(super) async fn reserve(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:reserve")?;
    call.change(|draft| attachment::reserve(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}

pub(super) async fn unreserve(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:unreserve")?;
    call.change(|draft| attachment::unreserve(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}

pub(super) async fn begin_detaching(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:begin_detaching")?;
    call.change(|draft| attachment::begin_detaching(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}

pub(super) async fn roll_detaching(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:roll_detaching")?;
    call.change(|draft| attachment::roll_detaching(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Attach {
    #[schema(value_type = Option<String>, format = "uuid")]
    instance_uuid: Option<Uuid>,
    host_name: Option<String>,
    mountpoint: String,
    /// `rw` or `ro`.
    mode: Option<String>,
}

pub(super) async fn attach(call: &Call, id: &str, body: Attach) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:attach")?;
    if body.instance_uuid.is_none() && body.host_name.is_none() {
        return Err(Fault::bad_request("Invalid input: instance_uuid or host_name is needed."));
    }
    if body.mountpoint.is_empty() || body.mountpoint.chars().count() > 255 {
        return Err(Fault::bad_request("Invalid input: mountpoint must have 1 to 255 characters."));
    }
    let is_read_only = match body.mode.as_deref() {
        None | Some("rw") => false,
        Some("ro") => true,
        Some(_) => return Err(Fault::bad_request("Invalid input: mode must be 'rw' or 'ro'.")),
    };
    let by = Use {
        instance: body.instance_uuid.map(|id| id.to_string()),
        host: body.host_name,
        mountpoint: body.mountpoint,
        is_read_only,
    };
    let new = Uuid::new_v4();
    call.change(|draft| attachment::attach(draft, &call.caller, id, new, &by)).await?;
    Ok(NoContent(202).into_response())
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Detach {
    attachment_id: Option<String>,
    /// The connector of the host that is force-detached.
    #[schema(value_type = Option<Object>)]
    #[allow(
        dead_code,
        reason = "Cinder's drivers need it to take an export away; a gateway is fenced whoever used it"
    )]
    connector: Option<Value>,
}

pub(super) async fn detach(call: &Call, id: &str, body: Option<Detach>, force: bool) -> Result<Response, Fault> {
    match force {
        true => call.caller.must_be_admin("volume_extension:volume_admin_actions:force_detach")?,
        false => call.caller.must_be_member("volume_extension:volume_actions:detach")?,
    }
    let which = body.unwrap_or_default().attachment_id;
    let which = which.as_deref();
    let by = if force { Detacher { caller: &call.caller, stale: Vec::new() } } else { detacher(call, id).await? };
    let before = access::clients(call, id).await?;
    call.take_away(|draft, there| attachment::detach(draft, &by, id, which, force, there)).await?;
    access::update(call, id, &before).await?;
    Ok(NoContent(202).into_response())
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Connection {
    #[schema(value_type = Object)]
    connector: Value,
}

pub(super) async fn initialize(call: &Call, id: &str, body: Connection) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:initialize_connection")?;
    let new = Uuid::new_v4();
    let (caller, gateway) = (&call.caller, call.api.gateway.as_str());
    let initialize = |draft: &mut Draft<'_>| attachment::initialize(draft, caller, gateway, id, new, &body.connector);
    let attachment = connect(call, id, Some(&body.connector), initialize).await?;
    let info = call.read(|state| Ok(connection::info(state, &attachment))).await?;
    let (driver, data) = info.ok_or_else(|| Fault::unavailable("No gateway serves the volume now. Try again."))?;
    let info = json!({ "driver_volume_type": driver, "enforce_multipath": data["enforce_multipath"], "data": data });
    Ok(Json(json!({ "connection_info": info })).into_response())
}

pub(super) async fn terminate(call: &Call, id: &str, body: Connection) -> Result<Response, Fault> {
    call.caller.must_be_member("volume_extension:volume_actions:terminate_connection")?;
    let by = detacher(call, id).await?;
    let terminate = |draft: &mut Draft<'_>, there| {
        attachment::terminate(draft, &by, id, &body.connector, there)?;
        Ok(draft.find::<Volume>(id)?.cluster_name.clone())
    };
    let before = access::clients(call, id).await?;
    let name = call.take_away(terminate).await?.value;
    access::update(call, id, &before).await?;
    call.api.service.wait_until_fenced(&name).await?;
    Ok(NoContent(202).into_response())
}
