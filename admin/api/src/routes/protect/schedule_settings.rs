//! The settings of a schedule, as requests give them and as the list shows them.

use super::optional_name;
use crate::error::{Error, Result};
use crate::routes::locks::LockMode;
use crate::target;
use ashlar_protect::schedule::{Scope, Settings};
use ashlar_schedule_types::{Schedule, Target, Timing};
use ashlar_types::Label;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A key that is omitted or null keeps its value. Give at most one of `volumes`, `pool`, `labels` and `directory`.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleSettings {
    volumes: Option<Vec<String>>,
    /// Makes `volumes` a group of this name, which is frozen at one instant.
    group: Option<String>,
    pool: Option<String>,
    /// Each is `KEY` or `KEY=VALUE`, and a volume must have all.
    labels: Option<Vec<String>>,
    /// Where the metadata leader saves metadata backups on its host.
    directory: Option<String>,
    every_seconds: Option<u64>,
    cron: Option<String>,
    time_zone: Option<String>,
    keep_last: Option<u32>,
    keep_hourly: Option<u32>,
    keep_daily: Option<u32>,
    keep_weekly: Option<u32>,
    keep_monthly: Option<u32>,
    keep_yearly: Option<u32>,
    /// For how long each run locks its copies, or 0 for no lock.
    lock_seconds: Option<u64>,
    /// The default is `governance`.
    lock_mode: Option<LockMode>,
    verify: Option<bool>,
    /// With `verify`. The default, 0, verifies in every run.
    verify_every_seconds: Option<u64>,
    /// This key and the next two are for tiering.
    idle_seconds: Option<u64>,
    max_moves: Option<u32>,
    /// Bytes per second for each move, or 0 for no limit.
    rate: Option<u64>,
    paused: Option<bool>,
}

impl ScheduleSettings {
    pub fn of(Schedule { target, policy, .. }: &Schedule) -> ScheduleSettings {
        let tiering = policy.tiering.as_ref();
        let mut settings = ScheduleSettings {
            group: target.group().map(ToString::to_string),
            every_seconds: if let Timing::Every(seconds) = policy.timing { Some(seconds) } else { None },
            cron: policy.timing.expression(),
            time_zone: Some(policy.zone.clone()),
            keep_last: Some(policy.keep.last),
            keep_hourly: Some(policy.keep.hourly),
            keep_daily: Some(policy.keep.daily),
            keep_weekly: Some(policy.keep.weekly),
            keep_monthly: Some(policy.keep.monthly),
            keep_yearly: Some(policy.keep.yearly),
            lock_seconds: Some(policy.keep.lock.map_or(0, |lock| lock.seconds)),
            lock_mode: policy.keep.lock.map(|lock| lock.mode.into()),
            verify: Some(policy.verify.is_some()),
            verify_every_seconds: policy.verify,
            idle_seconds: tiering.map(|it| it.idle_seconds),
            max_moves: tiering.map(|it| it.moves_max),
            rate: tiering.map(|it| it.rate.unwrap_or(0)),
            paused: Some(policy.paused),
            ..ScheduleSettings::default()
        };
        let label = |key: &str, value: &Option<String>| {
            value.as_ref().map_or_else(|| key.to_owned(), |value| format!("{key}={value}"))
        };
        match target {
            Target::Volumes { members, .. } => {
                settings.volumes = Some(members.iter().map(|it| it.name.to_string()).collect())
            }
            Target::Pool { name, .. } => settings.pool = Some(name.to_string()),
            Target::Label { key, value } => settings.labels = Some(vec![label(key, value)]),
            Target::Labels { all } => settings.labels = Some(all.iter().map(|it| label(&it.key, &it.value)).collect()),
            Target::Metadata { directory } => settings.directory = Some(directory.clone()),
            Target::Pools { .. } | Target::Mirrored { .. } => {}
        }
        settings
    }

    pub fn parse(self) -> Result<Settings> {
        if self.every_seconds.is_some() && self.cron.is_some() {
            return Err(Error::invalid("Give an interval or a cron expression, not both."));
        }
        if self.verify_every_seconds.is_some() && self.verify != Some(true) {
            return Err(Error::invalid("An interval of verifications requires `verify`."));
        }
        Ok(Settings {
            scope: self.scope()?,
            timing: self.every_seconds.map(Timing::Every).or(self.cron.as_deref().map(Timing::cron)),
            zone: self.time_zone,
            keep_last: self.keep_last,
            keep_hourly: self.keep_hourly,
            keep_daily: self.keep_daily,
            keep_weekly: self.keep_weekly,
            keep_monthly: self.keep_monthly,
            keep_yearly: self.keep_yearly,
            lock_seconds: self.lock_seconds,
            lock_mode: self.lock_mode.map(Into::into),
            verify: self.verify.map(|is_on| is_on.then_some(self.verify_every_seconds.unwrap_or(0))),
            idle_seconds: self.idle_seconds,
            moves_max: self.max_moves,
            rate: self.rate.map(|rate| (rate > 0).then_some(rate)),
            paused: self.paused,
        })
    }

    fn scope(&self) -> Result<Option<Scope>> {
        let label = |text: &String| match text.split_once('=') {
            Some((key, value)) => Label { key: key.to_owned(), value: Some(value.to_owned()) },
            None => Label { key: text.clone(), value: None },
        };
        Ok(Some(match (&self.volumes, &self.pool, &self.labels, &self.directory) {
            (Some(volumes), None, None, None) => Scope::Volumes {
                group: optional_name(self.group.as_deref())?,
                names: volumes.iter().map(|text| target::name(text)).collect::<Result<_>>()?,
            },
            (None, ..) if self.group.is_some() => return Err(Error::invalid("A group needs a list of volumes.")),
            (None, Some(pool), None, None) => Scope::Pool(target::name(pool)?),
            (None, None, Some(labels), None) => Scope::Labels(labels.iter().map(label).collect()),
            (None, None, None, Some(directory)) => Scope::Metadata { directory: directory.clone() },
            (None, None, None, None) => return Ok(None),
            _ => return Err(Error::invalid("Give only one of volumes, a pool, labels and a directory.")),
        }))
    }
}
