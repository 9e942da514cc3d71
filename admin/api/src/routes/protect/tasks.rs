//! Lists, cancels and dismisses tasks.

use crate::error::Result;
use crate::http::{Call, Path};
use crate::tasks::store::{self, Record};
use axum::Json;
use axum::response::NoContent;

/// Lists the running and recent tasks of backups and mirrors in all API instances, newest first.
#[utoipa::path(get, path = "/protection-tasks", responses((status = 200, body = Vec<Record>)))]
pub async fn list_protection_tasks(call: Call) -> Result<Json<Vec<Record>>> {
    let all = call.admin.monitor.unless_outage(store::list(&call.admin.control)).await??;
    Ok(Json(all.into_iter().map(|task| Record { state: task.current_state(), ..task }).collect()))
}

/// Asks a running task to clean up and end.
#[utoipa::path(post, path = "/protection-tasks/{id}/cancel", responses((status = 204)))]
pub async fn cancel_protection_task(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    store::cancel(&call.admin.control, &id).await.map(|()| NoContent)
}

/// Removes a task that has ended from the list.
#[utoipa::path(delete, path = "/protection-tasks/{id}", responses((status = 204)))]
pub async fn dismiss_protection_task(call: Call, Path(id): Path<String>) -> Result<NoContent> {
    store::dismiss(&call.admin.control, &id).await.map(|()| NoContent)
}
