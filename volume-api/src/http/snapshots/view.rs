//! Snapshots as clients see them.

use crate::core::snapshot::{Snapshot, Status};
use crate::core::time::{as_text, as_text_or_null};
use crate::core::{Microversion, Time};
use crate::http::Call;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SnapshotSummaries)]
pub(super) struct Summaries {
    pub snapshots: Vec<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub snapshots_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SnapshotViews {
    pub snapshots: Vec<SnapshotView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub snapshots_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SnapshotWrappedSummary)]
pub(in crate::http) struct WrappedSummary {
    pub snapshot: Summary,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct WrappedSnapshot {
    pub snapshot: SnapshotView,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SnapshotSummary)]
pub(in crate::http) struct Summary {
    id: String,
    name: Option<String>,
    description: Option<String>,
    volume_id: String,
    status: &'static str,
    size: u64,
    metadata: BTreeMap<String, String>,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    #[serde(serialize_with = "as_text_or_null")]
    #[schema(value_type = Option<String>)]
    updated_at: Option<Time>,
}

impl Summary {
    pub fn new(snapshot: &Snapshot) -> Summary {
        Summary {
            id: snapshot.id.clone(),
            name: snapshot.name.clone(),
            description: snapshot.description.clone(),
            volume_id: snapshot.volume_id.clone(),
            status: snapshot.status.word(),
            size: snapshot.size,
            metadata: snapshot.metadata.clone(),
            created_at: snapshot.created_at,
            updated_at: snapshot.updated_at,
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http) struct SnapshotView {
    #[serde(flatten)]
    summary: Summary,
    #[serde(rename = "os-extended-snapshot-attributes:project_id")]
    project_id: String,
    /// A percentage.
    #[serde(rename = "os-extended-snapshot-attributes:progress")]
    progress: String,
    /// Available since microversion 3.14.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_snapshot_id: Option<Option<String>>,
    /// Available since microversion 3.41.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<String>,
    /// Available since microversion 3.65.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumes_quota: Option<bool>,
}

impl SnapshotView {
    pub fn new(snapshot: &Snapshot, call: &Call) -> SnapshotView {
        let since = |minor: u16| call.version >= Microversion(minor);
        let done = if snapshot.status == Status::Available { "100%" } else { "0%" };
        SnapshotView {
            summary: Summary::new(snapshot),
            project_id: snapshot.project_id.clone(),
            progress: snapshot.progress.clone().unwrap_or_else(|| done.to_owned()),
            group_snapshot_id: since(14).then(|| snapshot.group_snapshot_id.clone()),
            user_id: since(41).then(|| snapshot.user_id.clone()),
            consumes_quota: since(65).then_some(true),
        }
    }
}
