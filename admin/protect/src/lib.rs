//! An operator's procedures for schedules, backups and mirrors, which the command line and the dashboard share.

#![forbid(unsafe_code)]

pub mod backup;
pub mod mirror;
pub mod schedule;

use ashlar_mirror_link::LinkError;
use ashlar_schedule_core::RequestError;
use ashlar_schedule_types::Invalid;
use ashlar_types::Name;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::view::PoolInfo;
use ashlar_wire_control::{ControlClientError, MetadataService};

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

pub async fn find_pool(service: &dyn MetadataService, name: &Name) -> Result<PoolInfo, ProtectError> {
    let pools: Vec<PoolInfo> = service.call(ControlRequest::PoolList).await?;
    pools.into_iter().find(|pool| pool.name == *name).ok_or_else(|| not_found("pool", name))
}

fn not_found(what: &str, name: &Name) -> ProtectError {
    ProtectError::Control(ControlError::NotFound { what: what.into(), name: name.to_string() }.into())
}
