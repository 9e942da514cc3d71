//! Where volumes are, and as what: their type, their pool, whether the API manages them.

use crate::core::backup::Release;
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::volume::{self, Placing};
use crate::core::{Draft, Fault, Microversion, Volume, attachment, manage};
use crate::http::fields::Flag;
use crate::http::manage::pool_of_host;
use crate::http::{Call, NoContent};
use ashlar_types::Name;
use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;
use utoipa::ToSchema;
use uuid::Uuid;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Retype {
    /// The ID or name of the type.
    new_type: String,
    migration_policy: Option<MigrationPolicy>,
}

/// Whether the retype may migrate the volume to another pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum MigrationPolicy {
    Never,
    OnDemand,
}

pub(super) async fn retype(call: &Call, id: &str, body: Retype) -> Result<Response, Fault> {
    call.caller.must_be_member("volume:retype")?;
    let pools = call.api.service.pools().await?;
    let task = Uuid::new_v4();
    let may_move = body.migration_policy == Some(MigrationPolicy::OnDemand);
    place(call, id, |draft| volume::retype(draft, &call.caller, id, &body.new_type, &pools, may_move, task)).await
}

/// Where there is no pool for it, the request is accepted and comes to nothing, as by Cinder; a message says so.
async fn place(
    call: &Call,
    id: &str,
    mut make: impl FnMut(&mut Draft<'_>) -> Result<Placing, Fault>,
) -> Result<Response, Fault> {
    let told = Uuid::new_v4();
    let placed = call.change(|draft| {
        if make(draft)? == Placing::NoPool {
            let project = &draft.find::<Volume>(id)?.project_id;
            let to = To { project, request: &call.request_id };
            message::add(draft, told, to, (Action::PLACE_VOLUME, Detail::NO_POOL), (Subject::Volume, id));
        }
        Ok(())
    });
    placed.await?;
    Ok(NoContent(202).into_response())
}

/// The cluster copies the data itself and needs no lock on the volume, so neither flag has an effect.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Migrate {
    /// `ashlar@POOL#POOL`
    host: Option<String>,
    /// An alternative to `host`, but Ashlar has no Cinder service clusters. Available since microversion 3.16.
    cluster: Option<String>,
    #[serde(rename = "force_host_copy")]
    _force_host_copy: Option<Flag>,
    #[serde(rename = "lock_volume")]
    _lock_volume: Option<Flag>,
}

pub(super) async fn migrate(call: &Call, id: &str, body: Migrate) -> Result<Response, Fault> {
    call.caller.must_be_admin("volume_extension:volume_admin_actions:migrate_volume")?;
    let cluster = body.cluster.filter(|_| call.version >= Microversion(16));
    let ((Some(host), None) | (None, Some(host))) = (&body.host, &cluster) else {
        return Err(Fault::bad_request("Invalid input received: One and only one of cluster and host must be set."));
    };
    let (running, pools) = (call.api.service.running().await?, call.api.service.pools().await?);
    let is_up = |pool: &Name| running.iter().any(|service| service.is_up && service.pool.as_ref() == Some(pool));
    let name = pool_of_host(host).filter(|name| cluster.is_none() && is_up(name));
    let target = name.and_then(|name| pools.iter().find(|pool| pool.name == name));
    let target =
        target.ok_or_else(|| Fault::bad_request(format!("Invalid host: No available service named '{host:.255}'")))?;
    let task = Uuid::new_v4();
    place(call, id, |draft| volume::migrate(draft, &call.caller, id, target, task)).await
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = MigrateCompletion)]
#[serde(deny_unknown_fields)]
pub(super) struct Completion {
    #[schema(value_type = String, format = "uuid")]
    new_volume: Uuid,
    error: Option<Flag>,
}

/// From the compute service, when it has changed servers over from one volume to another. The cluster moves volumes without it, so for those there is
/// nothing to complete.
pub(super) async fn complete(call: &Call, id: &str, body: Completion) -> Result<Response, Fault> {
    call.caller.must_be_admin("volume_extension:volume_admin_actions:migrate_volume_completion")?;
    let new_volume = body.new_volume.to_string();
    let completed = call.take_away(|draft, there| {
        let find = |id: &str| volume::visible(draft.state(), &call.caller, id);
        let (old, new) = (find(id)?, find(&new_volume)?);
        let refusal = match (&old.migration_status, &new.migration_status) {
            (None, None) if body.error == Some(Flag(true)) => return Ok(()),
            (None, None) => return attachment::hand_over(draft, old, new, there),
            (None, Some(_)) => "Source volume not mid-migration.".to_owned(),
            (Some(_), None) => "Destination volume not mid-migration.".to_owned(),
            (Some(_), Some(status)) => format!("Destination has migration_status {status}, expected target:{id}."),
        };
        Err(Fault::bad_request(format!("Invalid volume: {refusal}")))
    });
    completed.await?;
    Ok(Json(json!({ "save_volume_id": new_volume })).into_response())
}

pub(super) async fn unmanage(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_admin("volume_extension:volume_unmanage")?;
    // Nobody would know any more what they are for.
    call.api.service.release_snapshots(id, Release::All).await?;
    call.change(|draft| manage::unmanage_volume(draft, &call.caller, id)).await?;
    Ok(NoContent(202).into_response())
}
