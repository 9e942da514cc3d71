//! Turns the options of `schedule create` and `schedule set` into a definition.

use super::not_found;
use crate::args::ScheduleOptions;
use crate::commands::volume_group;
use crate::control::Control;
use crate::error::CliError;
use ashlar_schedule_types::{Member, Policy, Retention, Target, Timing};
use ashlar_types::{Label, parse_labels};

pub async fn target(control: &Control, given: &ScheduleOptions) -> Result<Option<Target>, CliError> {
    if let Some(directory) = given.metadata.clone() {
        return Ok(Some(Target::Metadata { directory }));
    }
    if let Some(label) = &given.label {
        let Ok([Label { key, value }]) = <[Label; 1]>::try_from(parse_labels(label)) else {
            let what = "a schedule selects by one label; write a comma within its value as \\,".to_owned();
            return Err(CliError::Conflict { what });
        };
        return Ok(Some(Target::Label { key, value }));
    }
    if let Some(name) = &given.pool {
        let pool = control.pools().await?.into_iter().find(|pool| pool.name == *name);
        return Ok(Some(Target::Pool { id: pool.ok_or_else(|| not_found("pool", name))?.id, name: name.clone() }));
    }
    let names = match &given.group {
        Some(group) => volume_group::members(control, group, &given.volumes).await?,
        None if given.volumes.is_empty() => return Ok(None),
        None => given.volumes.clone(),
    };
    let mut members = Vec::new();
    for name in names {
        members.push(Member { id: control.volume(name.clone()).await?.first_id, name });
    }
    Ok(Some(Target::Volumes { group: given.group.clone(), members }))
}

pub fn timing(given: &ScheduleOptions) -> Option<Timing> {
    given.every.map(Timing::Every).or(given.cron.as_deref().map(Timing::cron))
}

pub fn policy(old: Policy, given: &ScheduleOptions) -> Policy {
    let keep = Retention {
        last: given.keep_last.unwrap_or(old.keep.last),
        hourly: given.keep_hourly.unwrap_or(old.keep.hourly),
        daily: given.keep_daily.unwrap_or(old.keep.daily),
        weekly: given.keep_weekly.unwrap_or(old.keep.weekly),
        monthly: given.keep_monthly.unwrap_or(old.keep.monthly),
    };
    Policy {
        timing: timing(given).unwrap_or(old.timing),
        zone: given.timezone.clone().unwrap_or(old.zone),
        keep,
        ..old
    }
}
