//! Turns the options of `schedule create` and `schedule set` into settings.

use crate::args::{ScheduleOptions, confirm_lock};
use crate::commands::protect::volume_group;
use crate::control::Control;
use crate::error::CliError;
use ashlar_protect::schedule::{Scope, Settings};
use ashlar_schedule_types::Timing;
use ashlar_types::parse_labels;

pub async fn settings(control: &Control, given: &ScheduleOptions) -> Result<Settings, CliError> {
    if let Some(mode) = given.lock_mode {
        confirm_lock(mode.into(), given.accept_irreversible)?;
    }
    let verify = given.verify.then_some(0).or(given.verify_every);
    Ok(Settings {
        scope: scope(control, given).await?,
        timing: given.every.map(Timing::Every).or(given.cron.as_deref().map(Timing::cron)),
        zone: given.timezone.clone(),
        keep_last: given.keep_last,
        keep_hourly: given.keep_hourly,
        keep_daily: given.keep_daily,
        keep_weekly: given.keep_weekly,
        keep_monthly: given.keep_monthly,
        keep_yearly: given.keep_yearly,
        lock_seconds: given.lock,
        lock_mode: given.lock_mode.map(Into::into),
        verify: (given.no_verify || verify.is_some()).then_some(verify),
        idle_seconds: given.idle,
        moves_max: given.max_moves,
        rate: given.rate.map(|rate| rate.0),
        paused: None,
    })
}

async fn scope(control: &Control, given: &ScheduleOptions) -> Result<Option<Scope>, CliError> {
    if let Some(directory) = given.metadata.clone() {
        return Ok(Some(Scope::Metadata { directory }));
    }
    if !given.label.is_empty() {
        return Ok(Some(Scope::Labels(given.label.iter().map(String::as_str).flat_map(parse_labels).collect())));
    }
    let names = match &given.group {
        Some(group) => volume_group::members(control, group, &given.volumes).await?,
        None if given.volumes.is_empty() => return Ok(given.pool.clone().map(Scope::Pool)),
        None => given.volumes.clone(),
    };
    Ok(Some(Scope::Volumes { group: given.group.clone(), names }))
}
