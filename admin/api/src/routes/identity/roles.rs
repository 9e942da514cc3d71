//! Grants and revokes roles.

use super::{built_in, change, domain_name, matching};
use crate::error::Result;
use crate::http::{Body, Call, Path};
use crate::tenant;
use ashlar_trust::administrators::key;
use ashlar_volume_api::core::identity::offices::Office;
use ashlar_volume_api::core::identity::{Assignment, DEFAULT_DOMAIN, Project, Role, Scope, User, admins, role_by_name};
use ashlar_volume_api::core::{Document, Draft, Fault, State};
use ashlar_wire_control::administrators;
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct HeldRole {
    id: String,
    role: String,
    /// The project in which the role applies. Without a project or a domain, it applies to the system.
    project: Option<tenant::Project>,
    domain: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct RoleChoices {
    roles: Vec<String>,
    /// Outside the default domain, the domain's name follows the project's.
    projects: Vec<tenant::Project>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleGrant {
    /// A role's name.
    role: String,
    /// A project's id. Without it, the role applies to the system.
    project: Option<String>,
}

impl RoleGrant {
    pub(super) fn apply(&self, draft: &mut Draft<'_>, user_id: &str) -> std::result::Result<(), Fault> {
        let role = role_by_name(draft.state(), &self.role).ok_or_else(|| Fault::not_found(Role::NAME, &self.role))?;
        let scope = match &self.project {
            Some(id) => Scope::Project(draft.find::<Project>(id)?.id.clone()),
            None => Scope::System,
        };
        draft.put(&Assignment::new(user_id, &role.id, scope));
        Ok(())
    }
}

/// Lists the roles, and the projects in which they can be granted.
#[utoipa::path(get, path = "/roles", responses((status = 200, body = RoleChoices)))]
pub async fn list_roles(call: Call) -> Result<Json<RoleChoices>> {
    Ok(Json(built_in(&call)?.service().look(|state| {
        let mut roles: Vec<String> = state.all::<Role>().map(|role| role.name.clone()).collect();
        roles.sort();
        let choice = |project: &Project| {
            let name = match project.domain_id.as_str() {
                DEFAULT_DOMAIN => project.name.clone(),
                other => format!("{} ({})", project.name, domain_name(state, other)),
            };
            tenant::Project { id: project.id.clone(), name }
        };
        let projects = matching::<Project>(state.all::<Project>().map(|it| &**it), |it| &it.name, "");
        RoleChoices { roles, projects: projects.into_iter().map(choice).collect() }
    })))
}

/// Grants a role. A new administrator gets cluster authority only with a new password.
#[utoipa::path(post, path = "/users/{id}/roles", request_body = RoleGrant, responses((status = 204)))]
pub async fn grant_role(call: Call, Path(id): Path<String>, Body(grant): Body<RoleGrant>) -> Result<NoContent> {
    change(&call, |draft| draft.find::<User>(&id).and_then(|_| grant.apply(draft, &id))).await?;
    Ok(NoContent)
}

/// Revokes a role. If the caller has cluster authority, a user who stops being an administrator loses it too.
#[utoipa::path(delete, path = "/role-assignments/{id}", responses((status = 204)))]
pub async fn revoke_role(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let revoked = change(&call, |draft| {
        let (state, user) = (draft.state(), draft.find::<User>(&draft.find::<Assignment>(&id)?.user_id)?);
        draft.delete::<Assignment>(&id);
        let administering = state.of_parent::<Assignment>(&user.id).filter(|held| administers(state, held));
        let is_demoted = administering.map(|held| held.id()).eq([id.as_str()]);
        Ok(is_demoted.then(|| key(&domain_name(state, &user.domain_id), &user.name)))
    });
    if let Some(demoted) = revoked.await?
        && call.has_valid_ticket().await?
    {
        administrators::revoke(&call.admin.control, &demoted).await?;
    }
    Ok(NoContent)
}

pub(super) fn held_by(state: &State, user_id: &str) -> Vec<HeldRole> {
    let describe = |held: &Assignment| {
        let (project, domain) = match &held.scope {
            Scope::Project(id) => (Some(tenant::Project::new(state, id)), None),
            Scope::Domain(id) => (None, Some(domain_name(state, id))),
            Scope::System | Scope::Unscoped => (None, None),
        };
        Some(HeldRole {
            id: held.id().to_owned(),
            role: state.get::<Role>(&held.role_id)?.name.clone(),
            project,
            domain,
        })
    };
    state.of_parent::<Assignment>(user_id).filter_map(|held| describe(held)).collect()
}

pub(super) fn is_administrator(state: &State, user_id: &str) -> bool {
    state.of_parent::<Assignment>(user_id).any(|held| administers(state, held))
}

fn administers(state: &State, held: &Assignment) -> bool {
    admins::is_for_cluster(state, held) || held.role_id == Office::SystemAdministrator.name()
}
