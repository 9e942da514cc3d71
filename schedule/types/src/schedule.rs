//! The definition of a schedule.

use crate::{Invalid, Progress, Retention, ScheduleId, Timing, Zone};
use ashlar_types::control::VolumeInfo;
use ashlar_types::{Name, PoolId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Leaves room for the time and the id in the names of snapshots and files.
const NAME_BYTES_MAX: usize = 200;
const VOLUMES_MAX: usize = 500;
const GROUP_VOLUMES_MAX: usize = 64;
/// Half of a volume's layers stay free for other snapshots.
const SNAPSHOTS_MAX: u64 = 500;
const BACKUPS_MAX: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub id: ScheduleId,
    pub name: Name,
    pub target: Target,
    pub policy: Policy,
    /// Set if the schedule came from another site with a mirror.
    pub origin: Option<Origin>,
    pub progress: Progress,
}

/// The part of a definition that means the same at every site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub action: Action,
    pub timing: Timing,
    /// The IANA time zone of a cron expression, and of the retention's calendar.
    pub zone: String,
    pub keep: Retention,
    pub paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Snapshot,
    Backup,
}

/// Volumes are identified by their first ids and pools by their ids, so a target follows renames and migrations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The volumes of a group are frozen at one instant.
    Volumes {
        group: Option<Name>,
        members: Vec<Member>,
    },
    Pool {
        id: PoolId,
        name: Name,
    },
    /// Without a value, any value matches.
    Label {
        key: String,
        value: Option<String>,
    },
    /// The volumes of another site's schedule for which this site has become the primary.
    Mirrored {
        group: Option<Name>,
        volumes: BTreeSet<VolumeId>,
    },
    /// The metadata service's state, which the leader saves on its own host.
    Metadata {
        directory: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: VolumeId,
    /// As of the last run; only for messages.
    pub name: Name,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub peer: Name,
    /// The key of the mirror notes that brought the schedule.
    pub note: String,
    /// What those notes say. Local edits last until this changes. `None` once no mirror carries the schedule.
    pub received: Option<Policy>,
}

impl Schedule {
    /// For a cluster's own schedules, and for those of each peer.
    pub const COUNT_MAX: usize = 256;

    /// An interval schedule is due at once.
    pub fn new(id: ScheduleId, name: Name, target: Target, policy: Policy, now: u64) -> Result<Schedule, Invalid> {
        let mut schedule = Schedule { id, name, target, policy, origin: None, progress: Progress::default() };
        schedule.check()?;
        schedule.reschedule(now)?;
        Ok(schedule)
    }

    pub fn check(&self) -> Result<(), Invalid> {
        if self.name.as_str().len() > NAME_BYTES_MAX {
            return Err(Invalid(format!("a schedule's name can have at most {NAME_BYTES_MAX} characters")));
        }
        let Policy { action, timing, zone, keep, .. } = &self.policy;
        timing.next(&Zone::named(zone)?, 0, 0)?;
        let max = if *action == Action::Snapshot { SNAPSHOTS_MAX } else { BACKUPS_MAX };
        if !(1..=max).contains(&keep.total()) {
            let (total, action) = (keep.total(), action.word());
            return Err(Invalid(format!(
                "the --keep options add up to {total}; a schedule keeps 1 to {max} {action}s"
            )));
        }
        self.target.check()
    }

    pub fn is_of_metadata(&self) -> bool {
        matches!(self.target, Target::Metadata { .. })
    }

    /// The peer whose mirrors still carry this schedule.
    pub fn carried_from(&self) -> Option<&Name> {
        self.origin.as_ref().filter(|origin| origin.received.is_some()).map(|origin| &origin.peer)
    }
}

impl Action {
    pub fn word(self) -> &'static str {
        match self {
            Action::Snapshot => "snapshot",
            Action::Backup => "backup",
        }
    }
}

impl Target {
    pub fn covers(&self, volume: &VolumeInfo) -> bool {
        match self {
            Target::Volumes { members, .. } => members.iter().any(|member| member.id == volume.first_id),
            Target::Pool { id, .. } => volume.pool == *id,
            Target::Label { key, value } => {
                volume.properties.labels.get(key).is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
            }
            Target::Mirrored { volumes, .. } => volumes.contains(&volume.first_id),
            Target::Metadata { .. } => false,
        }
    }

    pub fn group(&self) -> Option<&Name> {
        match self {
            Target::Volumes { group, .. } | Target::Mirrored { group, .. } => group.as_ref(),
            Target::Pool { .. } | Target::Label { .. } | Target::Metadata { .. } => None,
        }
    }

    /// Updates the names of renamed volumes and pools.
    pub fn refresh_names(&mut self, volumes: &[VolumeInfo]) {
        match self {
            Target::Volumes { members, .. } => {
                let mut names: BTreeMap<_, _> = members.iter_mut().map(|Member { id, name }| (*id, name)).collect();
                for volume in volumes {
                    if let Some(name) = names.remove(&volume.first_id) {
                        name.clone_from(&volume.name);
                    }
                }
            }
            Target::Pool { id, name } => {
                if let Some(volume) = volumes.iter().find(|volume| volume.pool == *id) {
                    name.clone_from(&volume.pool_name);
                }
            }
            Target::Label { .. } | Target::Mirrored { .. } | Target::Metadata { .. } => {}
        }
    }

    fn check(&self) -> Result<(), Invalid> {
        use ashlar_types::control::{PropertyChange, VolumeProperties};
        match self {
            Target::Volumes { group, members } => {
                let (what, max) = if group.is_some() { ("group", GROUP_VOLUMES_MAX) } else { ("list", VOLUMES_MAX) };
                if !(1..=max).contains(&members.len()) {
                    return Err(Invalid(format!("a {what} must have 1 to {max} volumes, not {}", members.len())));
                }
                let mut seen = BTreeSet::new();
                let repeated = members.iter().find(|member| !seen.insert(member.id));
                repeated.map_or(Ok(()), |member| Err(Invalid(format!("volume {} is named twice", member.name))))
            }
            Target::Label { key, value } => {
                let label = PropertyChange::SetLabel { key: key.clone(), value: value.clone().unwrap_or_default() };
                VolumeProperties::default().changed(vec![label]).map(drop).map_err(|error| Invalid(error.to_string()))
            }
            Target::Metadata { directory }
                if !directory.starts_with('/') || directory.len() > 2048 || directory.contains(char::is_control) =>
            {
                Err(Invalid(format!("invalid directory {directory:?}: use an absolute path on the metadata hosts")))
            }
            Target::Pool { .. } | Target::Mirrored { .. } | Target::Metadata { .. } => Ok(()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Volumes { group: Some(group), .. } => write!(f, "group {group}"),
            Target::Volumes { members, .. } => match &members[..] {
                [only] => write!(f, "volume {}", only.name),
                [first, second] => write!(f, "volumes {}, {}", first.name, second.name),
                _ => write!(f, "{} volumes", members.len()),
            },
            Target::Pool { name, .. } => write!(f, "pool {name}"),
            Target::Label { key, value: Some(value) } => write!(f, "label {key}={value}"),
            Target::Label { key, value: None } => write!(f, "label {key}"),
            Target::Mirrored { group: Some(group), .. } => write!(f, "mirrored group {group}"),
            Target::Mirrored { group: None, .. } => f.write_str("mirrored volumes"),
            Target::Metadata { directory } => write!(f, "metadata to {directory}"),
        }
    }
}
