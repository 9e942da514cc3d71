//! Turns the options of `schedule create` and `schedule set` into a definition.

use super::{not_found, tiering};
use crate::args::ScheduleOptions;
use crate::commands::volume_group;
use crate::control::Control;
use crate::error::CliError;
use ashlar_schedule_types::{LabelSelector, Member, Policy, Retention, Target, Timing};
use ashlar_types::{Label, parse_labels};

pub async fn target(control: &Control, given: &ScheduleOptions) -> Result<Option<Target>, CliError> {
    if let Some(directory) = given.metadata.clone() {
        return Ok(Some(Target::Metadata { directory }));
    }
    if !given.label.is_empty() {
        return Ok(Some(match <[Label; 1]>::try_from(labels(given)) {
            Ok([Label { key, value }]) => Target::Label { key, value },
            Err(all) => Target::Labels {
                all: all.into_iter().map(|Label { key, value }| LabelSelector { key, value }).collect(),
            },
        }));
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
        members.push(Member { id: control.volume(name.clone()).await?.first_id, name, former: Vec::new() });
    }
    Ok(Some(Target::Volumes { group: given.group.clone(), members }))
}

fn labels(given: &ScheduleOptions) -> Vec<Label> {
    given.label.iter().map(String::as_str).flat_map(parse_labels).collect()
}

/// The first of the given options that an older daemon would drop or misread.
pub fn of_level_six(given: &ScheduleOptions) -> Option<&'static str> {
    let options = [
        (labels(given).len() > 1, "selecting by several labels"),
        (given.keep_yearly.is_some_and(|count| count > 0), "--keep-yearly"),
        (given.verify || given.verify_every.is_some(), "verifying backups"),
        (given.idle.is_some(), "tiering"),
    ];
    options.into_iter().find_map(|(is_given, option)| is_given.then_some(option))
}

pub fn timing(given: &ScheduleOptions) -> Option<Timing> {
    given.every.map(Timing::Every).or(given.cron.as_deref().map(Timing::cron))
}

pub fn policy(old: Policy, given: &ScheduleOptions) -> Result<Policy, CliError> {
    let keep = Retention {
        last: given.keep_last.unwrap_or(old.keep.last),
        hourly: given.keep_hourly.unwrap_or(old.keep.hourly),
        daily: given.keep_daily.unwrap_or(old.keep.daily),
        weekly: given.keep_weekly.unwrap_or(old.keep.weekly),
        monthly: given.keep_monthly.unwrap_or(old.keep.monthly),
        yearly: given.keep_yearly.unwrap_or(old.keep.yearly),
    };
    Ok(Policy {
        timing: timing(given).unwrap_or(old.timing),
        zone: given.timezone.clone().unwrap_or(old.zone),
        keep,
        verify: given.verify.then_some(0).or(given.verify_every).or(old.verify).filter(|_| !given.no_verify),
        tiering: tiering::changed(old.tiering, given)?,
        ..old
    })
}
