//! `POST /snapshots/{id}/action`.

use super::remove;
use crate::core::snapshot;
use crate::core::{Fault, manage, status};
use crate::http::action::{ResetStatus, no_such_action, read, single};
use crate::http::{Body, Call, NoContent};
use axum::extract::Path;
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// Runs a snapshot action. The only key of the body names the action, such as `os-reset_status`.
#[utoipa::path(
    post, path = "/snapshots/{id}/action", params(("id" = String, Path)), request_body = std::collections::HashMap<String, Value>,
    responses((status = 202, description = "The action has completed."))
)]
pub(super) async fn act(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Map<String, Value>>,
) -> Result<NoContent, Fault> {
    let (name, content) = single(body)?;
    match name.as_str() {
        "os-reset_status" => reset_status(&call, &id, read(content)?).await,
        "os-force_delete" => {
            call.caller.must_be_admin("volume_extension:snapshot_admin_actions:force_delete")?;
            remove(&call, &id, true).await
        }
        "os-unmanage" => unmanage(&call, &id).await,
        "os-update_snapshot_status" => report(&call, &id, read(content)?).await,
        _ => Err(no_such_action(&name)),
    }
}

async fn reset_status(call: &Call, id: &str, body: ResetStatus) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("volume_extension:snapshot_admin_actions:reset_status")?;
    let status = status::parse(&body.status)?;
    call.change(|draft| snapshot::reset(draft, &call.caller, id, status)).await?;
    Ok(NoContent(202))
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Report {
    status: String,
    /// A percentage.
    progress: Option<String>,
}

async fn report(call: &Call, id: &str, body: Report) -> Result<NoContent, Fault> {
    call.caller.must_be_member("snapshot_extension:snapshot_actions:update_snapshot_status")?;
    let status = status::parse(&body.status)?;
    call.change(|draft| snapshot::report(draft, &call.caller, id, status, body.progress.as_deref())).await?;
    Ok(NoContent(202))
}

async fn unmanage(call: &Call, id: &str) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("snapshot_extension:snapshot_unmanage")?;
    call.change(|draft| manage::unmanage_snapshot(draft, &call.caller, id)).await?;
    Ok(NoContent(202))
}
