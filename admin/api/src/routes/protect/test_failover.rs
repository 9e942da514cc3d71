//! Starts and ends the tests of a replica.

use super::mirror_roles::{find, point_id};
use crate::error::Result;
use crate::http::{Body, Call, Path};
use crate::target;
use ashlar_ops::test_failover::{self, LABEL};
use ashlar_types::control::VolumeState;
use axum::Json;
use axum::response::NoContent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewFailoverTest {
    /// A point's id. The default is the newest.
    point: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct FailoverTest {
    suffix: String,
    clones: Vec<String>,
}

/// Lists the test failovers of a mirror that have not been ended.
#[utoipa::path(get, path = "/mirrors/{id}/tests", responses((status = 200, body = Vec<FailoverTest>)))]
pub async fn list_test_clones(call: Call, Path(id): Path<String>) -> Result<Json<Vec<FailoverTest>>> {
    let (mirror, _) = find(&call, &id).await?;
    let (catalog, mark) = (call.admin.monitor.catalog().await?, mirror.id.to_string());
    let mut tests: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let volumes = catalog.volumes.items.iter().filter_map(|entry| entry.info.as_ref());
    for clone in
        volumes.filter(|it| it.properties.labels.get(LABEL) == Some(&mark) && it.state != VolumeState::Deleting)
    {
        let suffixes = mirror
            .members
            .iter()
            .filter_map(|it| clone.name.as_str().strip_prefix(it.name.as_str())?.strip_prefix('-'));
        // One member's name can begin with another's.
        if let Some(suffix) = suffixes.min_by_key(|suffix| suffix.len()) {
            tests.entry(suffix.to_owned()).or_default().push(clone.name.to_string());
        }
    }
    Ok(Json(tests.into_iter().map(|(suffix, clones)| FailoverTest { suffix, clones }).collect()))
}

/// Creates a writable clone `VOLUME-SUFFIX` of each volume of a replica. Mirroring goes on.
#[utoipa::path(
    post,
    path = "/mirrors/{id}/tests/{suffix}",
    params(("id" = String, Path), ("suffix" = String, Path)),
    request_body = NewFailoverTest,
    responses((status = 200, body = FailoverTest))
)]
pub async fn start_test_failover(
    call: Call,
    Path((id, suffix)): Path<(String, String)>,
    Body(new): Body<NewFailoverTest>,
) -> Result<Json<FailoverTest>> {
    let ((mirror, _), point) = (find(&call, &id).await?, point_id(new.point.as_deref())?);
    let (_, clones) = test_failover::create(&call.admin.control, &mirror, &target::name(&suffix)?, point).await?;
    Ok(Json(FailoverTest { suffix, clones: clones.into_iter().map(String::from).collect() }))
}

/// Deletes the clones of a test. It is refused while one is attached or has snapshots.
#[utoipa::path(
    delete,
    path = "/mirrors/{id}/tests/{suffix}",
    params(("id" = String, Path), ("suffix" = String, Path)),
    responses((status = 204))
)]
pub async fn end_test_failover(call: Call, Path((id, suffix)): Path<(String, String)>) -> Result<NoContent> {
    let (mirror, _) = find(&call, &id).await?;
    test_failover::clean_up(&call.admin.control, &mirror, &target::name(&suffix)?).await?;
    Ok(NoContent)
}
