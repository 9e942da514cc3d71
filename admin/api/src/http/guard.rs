//! Authenticates a request and checks its permission, before the handler sees it.

use super::{API_PATH, Proof};
use crate::Admin;
use crate::error::{Error, Result};
use ashlar_volume_api::core::{Caller, Fault, access_rule};
use ashlar_wire_control::{on_behalf_of, with_ticket};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use serde::Serialize;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    SignIn,
    SeeVolumes,
    ChangeVolumes,
    SeeCluster,
    ChangeCluster,
    /// For work that the metadata service refuses the `api` role. The handler runs with the user's ticket.
    Administer,
    SeeUsers,
    ChangeUsers,
    SeeLocks,
    /// Not for system administrators, against whom a lock protects.
    LiftLocks,
}

impl Permission {
    pub fn is_held_by(self, caller: &Caller) -> bool {
        let has_scope = caller.sees_all() || !caller.project_id.is_empty();
        match self {
            Permission::SeeVolumes => has_scope && caller.is_reader(),
            Permission::ChangeVolumes => has_scope && caller.is_member(),
            Permission::SeeCluster => caller.sees_all(),
            Permission::ChangeCluster | Permission::Administer => caller.is_admin(),
            Permission::SeeUsers => caller.manages_users() || caller.is_auditor(),
            Permission::ChangeUsers | Permission::LiftLocks => caller.manages_users(),
            Permission::SeeLocks => caller.sees_all() || caller.manages_users(),
            Permission::SignIn => Permission::SeeVolumes.is_held_by(caller) || caller.manages_users(),
        }
    }

    /// Other handlers keep to the `api` role. A change of password needs the ticket to keep the user's authority.
    fn uses_ticket(self) -> bool {
        matches!(self, Permission::Administer | Permission::ChangeUsers | Permission::SignIn)
    }

    pub fn check(self, caller: &Caller) -> Result<()> {
        let needed = match self {
            _ if self.is_held_by(caller) => return Ok(()),
            Permission::SignIn | Permission::SeeVolumes => {
                "a role in a project, or the role of an administrator or auditor"
            }
            Permission::ChangeVolumes => "the role of a project member or an administrator",
            Permission::SeeCluster => "the role of an administrator or auditor",
            Permission::ChangeCluster | Permission::Administer => "the role of an administrator",
            Permission::SeeUsers => "the role admin, security_administrator or auditor",
            Permission::ChangeUsers | Permission::LiftLocks => "the role admin or security_administrator",
            Permission::SeeLocks => "the role of an administrator, security administrator or auditor",
        };
        Err(Error::forbidden(format!("This requires {needed}.")))
    }
}

/// An admitted request.
#[derive(Clone)]
pub struct Call {
    pub admin: Arc<Admin>,
    pub caller: Caller,
    pub proof: Proof,
}

impl<S: Sync> FromRequestParts<S> for Call {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Call> {
        parts.extensions.remove().ok_or_else(|| Fault::unauthorized().into())
    }
}

pub async fn admit(
    State((admin, permission)): State<(Arc<Admin>, Permission)>,
    request: Request,
    next: Next,
) -> Result<Response> {
    let (mut head, body) = request.into_parts();
    let is_read = head.method.is_safe();
    let proof = admin.cookie.proof(&head.method, &head.headers)?;
    let caller = authenticate(&admin, &proof.token, is_read).await?;
    let path = format!("{API_PATH}{}", head.uri.path());
    if !caller.may_request(access_rule::BLOCK_STORAGE, head.method.as_str(), &path) {
        return Err(Fault::outside_access_rules().into());
    }
    permission.check(&caller)?;
    let user = caller.audit_name();
    let ticket = proof.ticket.clone().filter(|_| permission.uses_ticket());
    let call = Call { admin: admin.clone(), caller, proof };
    if matches!(permission, Permission::Administer)
        && let Some(missing) = call.missing_authority().await?
    {
        return Err(missing.into());
    }
    head.extensions.insert(call);
    let handler = with_ticket(ticket, next.run(Request::from_parts(head, body)));
    if is_read {
        let mut response = handler.await;
        if let Some(since) = admin.monitor.stale_since() {
            response.headers_mut().insert("x-ashlar-stale-since", since.into());
        }
        return Ok(response);
    }
    // A change of several steps must not stop halfway when the client disconnects.
    let change = tokio::spawn(async move {
        let response = on_behalf_of(user, handler).await;
        if response.status().is_success() {
            admin.monitor.invalidate();
        }
        response
    });
    change.await.map_err(|_| Fault::unavailable("The API is shutting down. The request may have taken effect.").into())
}

/// The built-in identity needs the metadata service. During an outage its last known state admits reads, but no changes.
async fn authenticate(admin: &Admin, token: &str, is_read: bool) -> Result<Caller> {
    let current = admin.logins.caller(token, None);
    if !is_read {
        return Ok(admin.monitor.unless_lasting_outage(current).await??);
    }
    match admin.monitor.unless_outage(current).await {
        Ok(caller) => Ok(caller?),
        Err(_) => Ok(admin.logins.last_known_caller(token).await?),
    }
}
