//! The replication actions of `POST /groups/{id}/action`.

use crate::core::{Fault, replication};
use crate::http::action::read;
use crate::http::fields::Flag;
use crate::http::{Call, NoContent};
use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;
use uuid::Uuid;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Failover {
    allow_attached_volume: Option<Flag>,
    secondary_backend_id: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ReplicationTargets {
    replication_targets: Vec<ReplicationTarget>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ReplicationTarget {
    /// The name of a peer cluster.
    backend_id: String,
}

fn admit(call: &Call, rule: &str, content: Value) -> Result<Map<String, Value>, Fault> {
    call.since(38)?;
    call.caller.must_be_member(rule)?;
    read(content)
}

pub(super) async fn enable(call: &Call, id: &str, content: Value) -> Result<NoContent, Fault> {
    admit(call, "group:enable_replication", content)?;
    let random = Uuid::new_v4();
    call.change(|draft| replication::enable_group(draft, &call.caller, id, random)).await?;
    Ok(NoContent(202))
}

pub(super) async fn disable(call: &Call, id: &str, content: Value) -> Result<NoContent, Fault> {
    admit(call, "group:disable_replication", content)?;
    call.change(|draft| replication::disable_group(draft, &call.caller, id)).await?;
    Ok(NoContent(202))
}

pub(super) async fn fail_over(call: &Call, id: &str, content: Value) -> Result<NoContent, Fault> {
    let body: Failover = read(admit(call, "group:failover_replication", content)?.into())?;
    let (target, allows_attached) =
        (body.secondary_backend_id.as_deref(), body.allow_attached_volume == Some(Flag(true)));
    let pace = call.api.service.pace();
    call.change(|draft| replication::fail_group_over(draft, &call.caller, id, target, allows_attached, pace)).await?;
    Ok(NoContent(202))
}

pub(super) async fn targets(call: &Call, id: &str, content: Value) -> Result<Response, Fault> {
    admit(call, "group:list_replication_targets", content)?;
    let peers = call.read(|state| replication::targets_of_group(state, &call.caller, id)).await?;
    let replication_targets = peers.iter().map(|peer| ReplicationTarget { backend_id: peer.to_string() }).collect();
    Ok(Json(ReplicationTargets { replication_targets }).into_response())
}
