//! Lists, creates and deletes projects.

use super::{built_in, change, domain_name, fields, matching};
use crate::error::Result;
use crate::http::{Body, Call, Path, Query};
use crate::routes::Created;
use crate::routes::paging::{Page, Paging};
use crate::tenant;
use ashlar_volume_api::core::identity::change::Resource;
use ashlar_volume_api::core::identity::{Assignment, DEFAULT_DOMAIN, Project, Scope, project_by_name};
use ashlar_volume_api::core::{Fault, State};
use ashlar_volume_api::service::new_id;
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct ProjectAccount {
    id: String,
    name: String,
    domain: String,
    description: String,
    enabled: bool,
    /// The number of users with a role in the project.
    users: usize,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProject {
    name: String,
    description: Option<String>,
}

/// Lists the projects by name.
#[utoipa::path(get, path = "/projects", params(Paging), responses((status = 200, body = Page<ProjectAccount>)))]
pub async fn list_projects(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<ProjectAccount>>> {
    let search = paging.search()?;
    let page = built_in(&call)?.service().look(|state| {
        let found = matching::<Project>(state.all::<Project>().map(|it| &**it), |it| &it.name, search);
        paging.of_slice(&found, |project| ProjectAccount {
            id: project.id.clone(),
            name: project.name.clone(),
            domain: domain_name(state, &project.domain_id),
            description: project.description.clone(),
            enabled: project.enabled,
            users: count_users(state, &Scope::Project(project.id.clone())),
        })
    });
    page.map(Json)
}

fn count_users(state: &State, scope: &Scope) -> usize {
    let held = state.all::<Assignment>().filter(|held| held.scope == *scope);
    held.map(|held| &held.user_id).collect::<BTreeSet<_>>().len()
}

/// Creates a project in the default domain, with the default quotas.
#[utoipa::path(post, path = "/projects", request_body = NewProject, responses((status = 201, body = Created)))]
pub async fn create_project(call: Call, Body(new): Body<NewProject>) -> Result<Created> {
    let (id, name) = (new_id(), new.name.trim());
    let attributes = fields([("name", name.into()), ("description", new.description.into())]);
    let created = change(&call, |draft| match project_by_name(draft.state(), DEFAULT_DOMAIN, name) {
        Some(_) => Err(Fault::conflict(format!("A project named {name} exists already."))),
        None => Project::store(draft, &id, attributes.clone(), DEFAULT_DOMAIN),
    });
    Ok(Created { id: created.await?.id })
}

/// Deletes a project with its role assignments and application credentials. It must have no volumes, snapshots or backups.
#[utoipa::path(delete, path = "/projects/{id}", responses((status = 204)))]
pub async fn delete_project(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    let deleted = change(&call, |draft| match tenant::quotas(draft.state(), &id).iter().find(|quota| quota.used > 0) {
        Some(quota) => Err(Fault::conflict(format!("The project still has {}. Delete them first.", quota.resource))),
        None => Project::remove(draft, &id),
    });
    deleted.await?;
    Ok(NoContent)
}
