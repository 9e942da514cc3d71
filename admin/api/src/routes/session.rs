//! Signing in and out in a browser.

use crate::Admin;
use crate::error::{Error, ErrorCode, Result};
use crate::http::{Body, Call, Permission, csrf_token};
use crate::tenant::Project;
use ashlar_volume_api::core::Caller;
use ashlar_volume_api::http::{Login, Peer};
use axum::extract::State;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, NoContent, Response};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    user: String,
    password: String,
    /// A project's name. The default is the user's default project, else the system, else any of the user's projects.
    project: Option<String>,
    /// The name of the user's and the project's domain. The default is `Default`.
    domain: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct Session {
    user: String,
    project: Option<Project>,
    role: Role,
    see_cluster: bool,
    change_cluster: bool,
    change_volumes: bool,
    /// The value of `X-CSRF-Token` for changes that use the cookie.
    csrf_token: String,
    version: &'static str,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Role {
    Admin,
    Auditor,
    Member,
    Reader,
}

/// Signs in and sets the session cookie.
#[utoipa::path(post, path = "/session", request_body = SignIn, responses((status = 200, body = Session)))]
pub async fn sign_in(
    State(admin): State<Arc<Admin>>,
    peer: Option<Extension<Peer>>,
    headers: HeaderMap,
    Body(form): Body<SignIn>,
) -> Result<Response> {
    let login = Login {
        user: form.user,
        password: form.password,
        domain: form.domain.filter(|name| !name.is_empty()).unwrap_or_else(|| "Default".to_owned()),
        project: form.project.filter(|name| !name.is_empty()),
        peer: peer.map(|Extension(Peer(address))| address),
    };
    let token = admin.monitor.unless_lasting_outage(admin.logins.log_in(login)).await?;
    let token = token.map_err(|fault| match fault.code {
        401 => Error::new(ErrorCode::Unauthenticated, "The user name, password or project is wrong."),
        _ => fault.into(),
    })?;
    let caller = admin.logins.caller(&token, None).await?;
    Permission::SeeVolumes.check(&caller)?;
    Ok((admin.cookie.set(&headers, Some(&token)), describe(&admin, &caller, &token)).into_response())
}

/// Shows the user and the permissions.
#[utoipa::path(get, path = "/session", responses((status = 200, body = Session)))]
pub async fn show_session(call: Call, headers: HeaderMap) -> Result<Json<Session>> {
    Ok(describe(&call.admin, &call.caller, call.admin.cookie.token(&Method::GET, &headers)?))
}

/// Revokes the token. The cookie is removed even if that fails.
#[utoipa::path(delete, path = "/session", responses((status = 204)))]
pub async fn sign_out(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> Result<Response> {
    let token = admin.cookie.token(&Method::DELETE, &headers)?;
    let revoked = admin.monitor.unless_lasting_outage(admin.logins.log_out(token)).await;
    let outcome = revoked.and_then(|revoked| match revoked {
        Err(fault) if fault.code != 401 => Err(fault.into()),
        _ => Ok(NoContent),
    });
    Ok((admin.cookie.set(&headers, None), outcome).into_response())
}

fn describe(admin: &Admin, caller: &Caller, token: &str) -> Json<Session> {
    let project = (!caller.project_id.is_empty()).then(|| match caller.project_name.clone() {
        Some(name) => Project { id: caller.project_id.clone(), name },
        None => admin.service.look(|state| Project::new(state, &caller.project_id)),
    });
    let see_cluster = Permission::SeeCluster.is_held_by(caller);
    let change_volumes = Permission::ChangeVolumes.is_held_by(caller);
    Json(Session {
        user: caller.user_name.clone(),
        project,
        role: match (see_cluster, change_volumes) {
            (true, true) => Role::Admin,
            (true, false) => Role::Auditor,
            (false, true) => Role::Member,
            (false, false) => Role::Reader,
        },
        see_cluster,
        change_cluster: Permission::ChangeCluster.is_held_by(caller),
        change_volumes,
        csrf_token: csrf_token(token).to_string(),
        version: ashlar_types::VERSION,
    })
}
