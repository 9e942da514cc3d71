//! `/limits`: the most important quotas of a project in the words that dashboards know. Requests are not limited in their rate here.

use super::Call;
use crate::core::quota::{self, Counter, Resource};
use crate::core::{Fault, Microversion};
use axum::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(show))
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedLimits {
    limits: LimitsView,
}

#[derive(Debug, Serialize, ToSchema)]
struct LimitsView {
    #[schema(value_type = Vec<Object>)]
    rate: [(); 0],
    /// A limit of -1 means unlimited.
    absolute: BTreeMap<&'static str, i64>,
}

/// What each resource is called, as a limit and as used.
const NAMES: [(Resource, &str, &str); 5] = [
    (Resource::Volumes, "maxTotalVolumes", "totalVolumesUsed"),
    (Resource::Gigabytes, "maxTotalVolumeGigabytes", "totalGigabytesUsed"),
    (Resource::Snapshots, "maxTotalSnapshots", "totalSnapshotsUsed"),
    (Resource::Backups, "maxTotalBackups", "totalBackupsUsed"),
    (Resource::BackupGigabytes, "maxTotalBackupGigabytes", "totalBackupGigabytesUsed"),
];

/// Shows the project's limits and usage. An administrator can select another project with `project_id`.
#[utoipa::path(get, path = "/limits", responses((status = 200, body = WrappedLimits)))]
async fn show(call: Call) -> Result<Json<WrappedLimits>, Fault> {
    call.caller.must_be_reader("limits_extension:used_limits")?;
    let other = call.query.get("project_id").or_else(|| call.query.get("tenant_id"));
    let other = other.filter(|_| call.caller.sees_all() && call.version >= Microversion(39));
    let project = other.unwrap_or(&call.caller.project_id);
    let absolute = call.read(|state| {
        let both = NAMES.into_iter().flat_map(|(resource, most, used)| {
            let counter = Counter::of(resource);
            let in_use = i64::try_from(state.used(project, &counter)).unwrap_or(i64::MAX);
            [(most, quota::limit(state, project, &counter)), (used, in_use)]
        });
        Ok(both.collect())
    });
    Ok(Json(WrappedLimits { limits: LimitsView { rate: [], absolute: absolute.await? } }))
}
