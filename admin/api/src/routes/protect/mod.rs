//! The routes that change schedules, backups and mirrors, by the permission that they require.

mod backup_tasks;
mod mirror_changes;
mod mirror_roles;
mod peers;
mod repository;
mod schedule_changes;
pub mod schedule_settings;
mod tasks;
mod tenant_backups;
mod test_failover;

use crate::error::{Error, ErrorCode, Result};
use crate::http::{Permission, RouteGroup};
use crate::target;
use ashlar_mirror_link::LinkError;
use ashlar_ops::PointError;
use ashlar_protect::ProtectError;
use ashlar_schedule_core::RequestError;
use ashlar_types::Name;
use ashlar_types::error_text::one_line;
use std::collections::BTreeSet;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const VOLUMES_MAX: usize = 200;

pub fn groups() -> Vec<RouteGroup> {
    let change_volumes = OpenApiRouter::new()
        .routes(routes!(tenant_backups::create_backup))
        .routes(routes!(tenant_backups::restore_backup))
        .routes(routes!(tenant_backups::delete_backup));
    let see_cluster = OpenApiRouter::new()
        .routes(routes!(tasks::list_protection_tasks))
        .routes(routes!(repository::show_repository))
        .routes(routes!(repository::list_repository_volumes))
        .routes(routes!(repository::list_stored_backups))
        .routes(routes!(schedule_changes::count_scheduled_snapshots))
        .routes(routes!(peers::list_pairings))
        .routes(routes!(mirror_roles::estimate_failover_loss))
        .routes(routes!(test_failover::list_test_clones));
    let change_cluster = OpenApiRouter::new()
        .routes(routes!(tasks::cancel_protection_task))
        .routes(routes!(tasks::dismiss_protection_task))
        .routes(routes!(backup_tasks::back_up_volumes))
        .routes(routes!(backup_tasks::restore_stored_backup))
        .routes(routes!(backup_tasks::verify_stored_backup))
        .routes(routes!(backup_tasks::delete_stored_backup))
        .routes(routes!(schedule_changes::create_schedule))
        .routes(routes!(schedule_changes::change_schedule, schedule_changes::delete_schedule))
        .routes(routes!(schedule_changes::preview_schedule))
        .routes(routes!(schedule_changes::run_schedule))
        .routes(routes!(schedule_changes::pause_schedule))
        .routes(routes!(schedule_changes::resume_schedule))
        .routes(routes!(peers::invite_peer))
        .routes(routes!(peers::add_peer))
        .routes(routes!(peers::change_peer, peers::remove_peer))
        .routes(routes!(mirror_changes::enable_mirrors))
        .routes(routes!(mirror_changes::change_mirror))
        .routes(routes!(mirror_changes::pause_mirror))
        .routes(routes!(mirror_changes::resume_mirror))
        .routes(routes!(mirror_changes::verify_mirror))
        .routes(routes!(mirror_roles::start_mirror_procedure))
        .routes(routes!(test_failover::start_test_failover, test_failover::end_test_failover));
    let administer = OpenApiRouter::new()
        .routes(routes!(schedule_changes::create_metadata_schedule))
        .routes(routes!(schedule_changes::change_metadata_schedule, schedule_changes::delete_metadata_schedule))
        .routes(routes!(schedule_changes::run_metadata_schedule));
    vec![
        (Some(Permission::ChangeVolumes), change_volumes),
        (Some(Permission::SeeCluster), see_cluster),
        (Some(Permission::ChangeCluster), change_cluster),
        (Some(Permission::Administer), administer),
    ]
}

fn optional_name(text: Option<&str>) -> Result<Option<Name>> {
    text.map(target::name).transpose()
}

/// Parses the volumes of a task, and returns them with its subject.
fn batch(volumes: &[String]) -> Result<(Vec<Name>, String)> {
    let names = volumes.iter().map(|text| target::name(text)).collect::<Result<BTreeSet<Name>>>()?;
    let subject = match names.len() {
        1 => volumes[0].clone(),
        count @ 2..=VOLUMES_MAX => format!("{count} volumes"),
        _ => return Err(Error::invalid(format!("Select 1 to {VOLUMES_MAX} volumes."))),
    };
    Ok((names.into_iter().collect(), subject))
}

impl From<ProtectError> for Error {
    fn from(error: ProtectError) -> Error {
        match error {
            ProtectError::Invalid(error) => Error::invalid(error),
            ProtectError::Control(error) => error.into(),
            ProtectError::Link(error) => error.into(),
            ProtectError::Schedule(RequestError::Refused(refusal)) => refusal.into(),
            ProtectError::Schedule(RequestError::Unanswered(why)) => Error::new(ErrorCode::Unavailable, why),
            ProtectError::Schedule(RequestError::Outdated) | ProtectError::Refused(_) => Error::conflict(error),
        }
    }
}

impl From<LinkError> for Error {
    fn from(error: LinkError) -> Error {
        match error {
            LinkError::Control(error) => error.into(),
            LinkError::UnknownPeer(name) => Error::not_found("peer", name.as_str()),
            LinkError::Invalid(_) | LinkError::Token | LinkError::OwnToken => Error::invalid(error),
            _ => Error::conflict(one_line(&error)),
        }
    }
}

impl From<PointError> for Error {
    fn from(error: PointError) -> Error {
        match error {
            PointError::Control(error) => error.into(),
            PointError::CloneName { .. } => Error::invalid(error),
            _ => Error::conflict(one_line(&error)),
        }
    }
}
