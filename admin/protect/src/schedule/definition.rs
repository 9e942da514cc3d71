//! Turns an operator's settings into a schedule's target and policy.

use crate::{ProtectError, find_pool};
use ashlar_schedule_types::{Invalid, LabelSelector, Member, Policy, Retention, Target, Tiering, Timing};
use ashlar_types::lock::{LockMode, LockRule};
use ashlar_types::{Label, Name};
use ashlar_wire_control::MetadataService;

/// What a new schedule does. It cannot be changed later.
#[derive(Clone, Debug)]
pub enum Kind {
    Snapshot,
    Backup,
    Tiering { fast: Name, cheap: Name },
}

/// What a schedule covers, by name.
#[derive(Clone, Debug)]
pub enum Scope {
    Volumes { group: Option<Name>, names: Vec<Name> },
    Pool(Name),
    Labels(Vec<Label>),
    Metadata { directory: String },
}

/// `None` keeps a setting or its default, and `Some(None)` turns it off.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub scope: Option<Scope>,
    pub timing: Option<Timing>,
    pub zone: Option<String>,
    pub keep_last: Option<u32>,
    pub keep_hourly: Option<u32>,
    pub keep_daily: Option<u32>,
    pub keep_weekly: Option<u32>,
    pub keep_monthly: Option<u32>,
    pub keep_yearly: Option<u32>,
    /// 0 turns the lock off.
    pub lock_seconds: Option<u64>,
    pub lock_mode: Option<LockMode>,
    /// The seconds between verifications; 0 means in every run.
    pub verify: Option<Option<u64>>,
    pub idle_seconds: Option<u64>,
    pub moves_max: Option<u32>,
    pub rate: Option<Option<u64>>,
    pub paused: Option<bool>,
}

impl Settings {
    pub(super) async fn target(&self, service: &dyn MetadataService) -> Result<Option<Target>, ProtectError> {
        let Some(scope) = self.scope.clone() else { return Ok(None) };
        Ok(Some(match scope {
            Scope::Metadata { directory } => Target::Metadata { directory },
            Scope::Labels(labels) => match <[Label; 1]>::try_from(labels) {
                Ok([Label { key, value }]) => Target::Label { key, value },
                Err(all) => Target::Labels {
                    all: all.into_iter().map(|Label { key, value }| LabelSelector { key, value }).collect(),
                },
            },
            Scope::Pool(name) => Target::Pool { id: find_pool(service, &name).await?.id, name },
            Scope::Volumes { group, names } => {
                let mut members = Vec::new();
                for name in names {
                    let id = ashlar_ops::volume(service, &name).await?.stable_id();
                    members.push(Member { id, name, former: Vec::new() });
                }
                Target::Volumes { group, members }
            }
        }))
    }

    pub(super) fn policy(&self, old: Policy) -> Result<Policy, Invalid> {
        Ok(Policy {
            action: old.action,
            timing: self.timing.clone().unwrap_or(old.timing),
            zone: self.zone.clone().unwrap_or(old.zone),
            keep: Retention {
                last: self.keep_last.unwrap_or(old.keep.last),
                hourly: self.keep_hourly.unwrap_or(old.keep.hourly),
                daily: self.keep_daily.unwrap_or(old.keep.daily),
                weekly: self.keep_weekly.unwrap_or(old.keep.weekly),
                monthly: self.keep_monthly.unwrap_or(old.keep.monthly),
                yearly: self.keep_yearly.unwrap_or(old.keep.yearly),
                lock: self.lock(old.keep.lock)?,
            },
            paused: self.paused.unwrap_or(old.paused),
            verify: self.verify.unwrap_or(old.verify),
            tiering: self.tiering(old.tiering)?,
        })
    }

    fn lock(&self, old: Option<LockRule>) -> Result<Option<LockRule>, Invalid> {
        let mode = self.lock_mode.or(old.map(|old| old.mode)).unwrap_or(LockMode::Governance);
        match self.lock_seconds.or(old.map(|old| old.seconds)) {
            Some(seconds @ 1..) => Ok(Some(LockRule { mode, seconds })),
            _ if self.lock_mode.is_some() => Err(Invalid("a lock's mode needs its duration, as in --lock 7d".into())),
            _ => Ok(None),
        }
    }

    fn tiering(&self, old: Option<Tiering>) -> Result<Option<Tiering>, Invalid> {
        match old {
            Some(old) => Ok(Some(Tiering {
                idle_seconds: self.idle_seconds.unwrap_or(old.idle_seconds),
                moves_max: self.moves_max.unwrap_or(old.moves_max),
                rate: self.rate.unwrap_or(old.rate),
                ..old
            })),
            None if self.idle_seconds.is_some() || self.moves_max.is_some() || self.rate.is_some() => Err(Invalid(
                "--idle, --max-moves and --rate apply only to a schedule with --fast-pool and --cheap-pool".into(),
            )),
            None => Ok(None),
        }
    }
}
