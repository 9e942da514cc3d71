//! `POST /groups/action` and `POST /groups/{id}/action`.

use super::replication::{self, ReplicationTargets};
use super::{GroupSummary, SINCE, WrappedGroupSummary};
use crate::core::group::{self, CopyGroup, Group, Source};
use crate::core::{Fault, status};
use crate::http::action::{ResetStatus, no_such_action, read, single};
use crate::http::fields::Flag;
use crate::http::{Body, Call, NoContent};
use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;
use uuid::Uuid;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateGroupFromRequest {
    #[serde(rename = "create-from-src")]
    source: CreateGroupFromBody,
}

/// Requires either `source_group_id` or `group_snapshot_id`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateGroupFromBody {
    name: Option<String>,
    description: Option<String>,
    source_group_id: Option<String>,
    group_snapshot_id: Option<String>,
}

/// Creates a group from another group or a group snapshot, with a clone of each volume.
#[utoipa::path(post, path = "/groups/action", request_body = CreateGroupFromRequest, responses((status = 202, body = WrappedGroupSummary)))]
pub(super) async fn create_from(
    call: Call,
    Body(body): Body<CreateGroupFromRequest>,
) -> Result<(StatusCode, Json<WrappedGroupSummary>), Fault> {
    call.since(14)?;
    call.caller.must_be_member("group:create")?;
    let body = body.source;
    let source = match (body.source_group_id, body.group_snapshot_id) {
        (Some(group), None) => Source::Group(group),
        (None, Some(snapshot)) => Source::Snapshot(snapshot),
        _ => return Err(Fault::bad_request("Invalid input: specify either source_group_id or group_snapshot_id.")),
    };
    let request_id = call.request_id.clone();
    let request = CopyGroup { name: body.name, description: body.description, source, request_id };
    let id = Uuid::new_v4();
    let made = call.change(|draft| group::copy(draft, &call.caller, id, &request)).await?.value;
    Ok((StatusCode::ACCEPTED, Json(WrappedGroupSummary { group: GroupSummary::new(&made) })))
}

/// Runs a group action. The only key of the body names the action.
///
/// The actions are `delete`, `reset_status` and, since microversion 3.38, `enable_replication`, `disable_replication`,
/// `failover_replication` (with `allow_attached_volume` and `secondary_backend_id`) and `list_replication_targets`.
#[utoipa::path(
    post, path = "/groups/{id}/action", params(("id" = String, Path)), request_body = std::collections::HashMap<String, Value>,
    responses(
        (status = 200, body = ReplicationTargets, description = "The result of `list_replication_targets`."),
        (status = 202, description = "The action has completed or started."),
    )
)]
pub(super) async fn act(
    call: Call,
    Path(id): Path<String>,
    Body(body): Body<Map<String, Value>>,
) -> Result<Response, Fault> {
    call.since(SINCE)?;
    let (name, content) = single(body)?;
    let accepted = match name.as_str() {
        "delete" => delete(&call, &id, read(content)?).await,
        "reset_status" => {
            call.since(20)?;
            reset_status(&call, &id, read(content)?).await
        }
        "enable_replication" => replication::enable(&call, &id, content).await,
        "disable_replication" => replication::disable(&call, &id, content).await,
        "failover_replication" => replication::fail_over(&call, &id, content).await,
        "list_replication_targets" => return replication::targets(&call, &id, content).await,
        _ => Err(no_such_action(&name)),
    };
    Ok(accepted?.into_response())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Delete {
    #[serde(rename = "delete-volumes")]
    with_volumes: Option<Flag>,
}

async fn delete(call: &Call, id: &str, body: Delete) -> Result<NoContent, Fault> {
    call.caller.must_be_member("group:delete")?;
    let with_volumes = body.with_volumes.is_some_and(|flag| flag.0);
    if with_volumes {
        let volumes =
            call.read(|state| Ok(Vec::from_iter(state.visible::<Group>(&call.caller, id)?.volumes(state).cloned())));
        for volume in volumes.await? {
            call.api.service.check_has_no_locks(&volume).await?;
        }
    }
    let task = Uuid::new_v4();
    call.change(|draft| group::delete(draft, &call.caller, id, with_volumes, task)).await?;
    Ok(NoContent(202))
}

async fn reset_status(call: &Call, id: &str, body: ResetStatus) -> Result<NoContent, Fault> {
    call.caller.must_be_admin("group:reset_status")?;
    let status = status::parse(&body.status)?;
    call.change(|draft| group::reset(draft, &call.caller, id, status)).await?;
    Ok(NoContent(202))
}
