//! An operator's procedures for schedules, backups and mirrors, which the command line and the dashboard share.

#![forbid(unsafe_code)]

pub mod backup;
pub mod mirror;
pub mod schedule;

use ashlar_mirror_link::LinkError;
use ashlar_schedule_core::RequestError;
use ashlar_schedule_types::Invalid;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::daemon::LevelReport;
use ashlar_types::view::PoolInfo;
use ashlar_types::{Level, Name};
use ashlar_wire_control::{ControlClientError, MetadataService, if_understood};

#[derive(Debug, thiserror::Error)]
pub enum ProtectError {
    /// The caller has to change the request.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The caller has to change the cluster's state first.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Schedule(#[from] RequestError),
    #[error(transparent)]
    Link(#[from] LinkError),
}

/// Fails below `level`. `subject` begins the message, as in "mirroring requires".
pub async fn require_level(service: &dyn MetadataService, level: Level, subject: &str) -> Result<(), ProtectError> {
    let report: Option<LevelReport> = if_understood(service.call(ControlRequest::LevelStatus).await)?;
    if report.is_some_and(|report| report.cluster >= level) {
        return Ok(());
    }
    Err(ProtectError::Refused(format!(
        "{subject} level {}; upgrade all daemons, and run `ashlar upgrade finish`",
        level.0
    )))
}

pub async fn find_pool(service: &dyn MetadataService, name: &Name) -> Result<PoolInfo, ProtectError> {
    let pools: Vec<PoolInfo> = service.call(ControlRequest::PoolList).await?;
    pools.into_iter().find(|pool| pool.name == *name).ok_or_else(|| not_found("pool", name))
}

fn not_found(what: &str, name: &Name) -> ProtectError {
    ProtectError::Control(ControlError::NotFound { what: what.into(), name: name.to_string() }.into())
}
