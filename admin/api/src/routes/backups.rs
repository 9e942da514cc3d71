//! The list of the volume API's backups.

use super::paging::{Page, Paging};
use crate::error::Result;
use crate::http::{Call, Query};
use crate::tenant::{self, Project, display_name};
use ashlar_volume_api::core::backup::Backup as Record;
use ashlar_volume_api::core::names::given;
use ashlar_volume_api::core::{Caller, State, volume};
use axum::Json;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub struct Backup {
    id: String,
    name: String,
    project: Project,
    /// The volume's id, or null if the volume is gone.
    volume: Option<String>,
    volume_name: String,
    size: u64,
    /// `creating`, `available`, `restoring`, `deleting` or `error`.
    state: &'static str,
    incremental: bool,
    created_at: u64,
    /// When the volume had these contents.
    taken_at: u64,
    error: Option<String>,
}

/// Lists projects' backups, newest first.
#[utoipa::path(get, path = "/backups", params(Paging), responses((status = 200, body = Page<Backup>)))]
pub async fn list_backups(call: Call, Query(paging): Query<Paging>) -> Result<Json<Page<Backup>>> {
    let (catalog, caller) = (call.admin.monitor.catalog().await?, &call.caller);
    call.admin.service.look(|state| {
        paging.of_index(&catalog.backups, caller, None, |backup| describe(state, caller, &backup.value)).map(Json)
    })
}

fn describe(state: &State, caller: &Caller, backup: &Record) -> Backup {
    let volume_name = given(backup.volume_name.as_deref(), &backup.volume_metadata);
    Backup {
        id: backup.id.clone(),
        name: display_name(backup.name.as_deref(), &backup.id).to_owned(),
        project: Project::new(state, &backup.project_id),
        volume: volume::visible(state, caller, &backup.volume_id).ok().map(|it| tenant::volume_id(it).into_owned()),
        volume_name: display_name(volume_name, &backup.volume_id).to_owned(),
        size: tenant::bytes(backup.size),
        state: backup.status.word(),
        incremental: backup.parent_id.is_some(),
        created_at: backup.created_at.unix(),
        taken_at: backup.data_at.unix(),
        error: backup.fail_reason.clone(),
    }
}
