//! Backups as clients see them.

use crate::core::backup::{self, Backup};
use crate::core::time::{as_text, as_text_or_null};
use crate::core::{Microversion, State, Time};
use crate::http::{Call, Link};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Summaries {
    pub backups: Vec<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub backups_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BackupWrappedSummary)]
pub(super) struct WrappedSummary {
    pub backup: Summary,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Summary {
    id: String,
    name: Option<String>,
    #[schema(value_type = Vec<Object>)]
    links: [Link; 2],
}

impl Summary {
    pub fn new(backup: &Backup, call: &Call) -> Summary {
        Summary { id: backup.id.clone(), name: backup.name.clone(), links: call.links.of("backups", &backup.id) }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct BackupViews {
    pub backups: Vec<BackupView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub backups_links: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct WrappedBackup {
    pub backup: BackupView,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct BackupView {
    #[serde(flatten)]
    summary: Summary,
    status: &'static str,
    /// The size in GiB.
    size: u64,
    object_count: u64,
    availability_zone: Option<String>,
    container: Option<String>,
    description: Option<String>,
    fail_reason: Option<String>,
    volume_id: String,
    snapshot_id: Option<String>,
    is_incremental: bool,
    has_dependent_backups: bool,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    data_timestamp: Time,
    #[serde(serialize_with = "as_text")]
    #[schema(value_type = String)]
    created_at: Time,
    #[serde(serialize_with = "as_text_or_null")]
    #[schema(value_type = Option<String>)]
    updated_at: Option<Time>,
    #[serde(rename = "os-backup-project-attr:project_id", skip_serializing_if = "Option::is_none")]
    project_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<String>,
    /// Present if the data is encrypted. Available since microversion 3.64.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key_id: Option<String>,
}

impl BackupView {
    pub fn new(state: &State, backup: &Backup, call: &Call) -> BackupView {
        let since = |minor: u16| call.version >= Microversion(minor);
        BackupView {
            summary: Summary::new(backup, call),
            status: backup.status.word(),
            size: backup.size,
            object_count: backup.object_count,
            availability_zone: backup.availability_zone.clone(),
            container: backup.container.clone(),
            description: backup.description.clone(),
            fail_reason: backup.fail_reason.clone(),
            volume_id: backup.volume_id.clone(),
            snapshot_id: backup.snapshot_id.clone(),
            is_incremental: backup.parent_id.is_some(),
            has_dependent_backups: backup::has_dependents(state, backup),
            data_timestamp: backup.data_at,
            created_at: backup.created_at,
            updated_at: backup.updated_at,
            project_id: (since(18) && call.caller.sees_all()).then(|| backup.project_id.clone()),
            metadata: since(43).then(|| backup.metadata.clone()),
            user_id: since(56).then(|| backup.user_id.clone()),
            encryption_key_id: backup.encryption_key_id.clone().filter(|_| since(64)),
        }
    }
}
