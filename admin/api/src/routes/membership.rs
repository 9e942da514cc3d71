//! Inviting and removing hosts.

use super::hosts::{self, HostState};
use crate::deployment::{HostRemovalPlan, JoinCommand, NewHost};
use crate::error::{Error, Result};
use crate::http::{Body, Call, Path, Query};
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_types::Name;
use ashlar_wire_control::records::{self, Versioned};
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const TOKEN_SECONDS_MAX: u64 = 7 * 24 * 60 * 60;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RemovalOptions {
    /// Does not wait for OSDs that are down, and lets copies share a failure domain. It never drops the last copy.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, ToSchema)]
pub struct HostRemoval {
    /// False while the host's data is moving. Repeat the request to finish the removal.
    removed: bool,
}

/// Creates a join token for a new host, in place of any earlier one.
#[utoipa::path(post, path = "/hosts", request_body = NewHost, responses((status = 200, body = JoinCommand)))]
pub async fn invite_host(call: Call, Body(host): Body<NewHost>) -> Result<Json<JoinCommand>> {
    if host.seconds.is_some_and(|seconds| !(1..=TOKEN_SECONDS_MAX).contains(&seconds)) {
        return Err(Error::invalid("A token's lifetime must be between a second and a week."));
    }
    let name = &host.name;
    if hosts::find(&call, name.as_str()).await.is_ok_and(|known| known.state == HostState::Joined) {
        return Err(Error::conflict(format!(
            "The cluster already has a host {name}. To give its name to another machine, run `ashlar host replace`."
        )));
    }
    Ok(Json(call.admin.deployment.invite(call.admin.control.clone(), host).await?))
}

/// Invalidates a join token that has not been used.
#[utoipa::path(delete, path = "/hosts/{name}/invitation", responses((status = 204)))]
pub async fn withdraw_invitation(call: Call, Path(name): Path<String>) -> Result<NoContent> {
    let (key, control) = (format!("{HOSTS}{}", parse(&name)?), &call.admin.control);
    let found: Option<Versioned<Host>> = records::one(control, &key).await?;
    let open = found.filter(|host| host.value.invitation.as_ref().is_some_and(|it| it.used_by.is_none()));
    let Versioned { revision, value: host } = open.ok_or_else(|| Error::not_found("invitation", &name))?;
    let has_never_joined = host.roles.is_empty() && host.generation == 0;
    let mut change = records::put(&key, Some(revision), &Host { invitation: None, ..host })?;
    if has_never_joined {
        change.delete = change.put.drain(..).map(|(key, _)| key).collect();
    }
    records::change(control, change).await?;
    Ok(NoContent)
}

/// Shows what removing a host would do, or why it would be refused. Changes nothing.
#[utoipa::path(
    get, path = "/hosts/{name}/removal-plan", params(RemovalOptions), responses((status = 200, body = HostRemovalPlan))
)]
pub async fn plan_host_removal(
    call: Call,
    Path(name): Path<String>,
    Query(options): Query<RemovalOptions>,
) -> Result<Json<HostRemovalPlan>> {
    let plan = call.admin.deployment.plan_removal(call.admin.control.clone(), parse(&name)?, options.force);
    Ok(Json(call.admin.monitor.unless_lasting_outage(plan).await??))
}

/// Drains a host's OSDs. Once they are empty, revokes its certificates and removes its daemons.
#[utoipa::path(delete, path = "/hosts/{name}", params(RemovalOptions), responses((status = 200, body = HostRemoval)))]
pub async fn remove_host(
    call: Call,
    Path(name): Path<String>,
    Query(options): Query<RemovalOptions>,
) -> Result<Json<HostRemoval>> {
    let removed = call.admin.deployment.remove(call.admin.control.clone(), parse(&name)?, options.force).await?;
    Ok(Json(HostRemoval { removed }))
}

fn parse(name: &str) -> Result<Name> {
    Name::new(name).map_err(|_| Error::not_found("host", name))
}
