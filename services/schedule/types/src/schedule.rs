//! The definition of a schedule.

use crate::{Failure, Invalid, Progress, Retention, ScheduleId, Tiering, Timing, Zone};
use ashlar_types::control::{DiskMode, VolumeInfo};
use ashlar_types::{Name, PoolId, StableId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Leaves room for the time and the id in the names of snapshots and files.
const NAME_BYTES_MAX: usize = 200;
const VOLUMES_MAX: usize = 500;
const GROUP_VOLUMES_MAX: usize = 64;
const LABELS_MAX: usize = 16;
const FORMER_NAMES_MAX: usize = 2;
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
    /// A run verifies a volume's newest backup if the last verification is this many seconds old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<u64>,
    /// Set exactly for [`Action::Migration`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiering: Option<Tiering>,
}

impl Policy {
    /// Such as `last 3, 7 daily`, or `idle volumes in archive`.
    pub fn kept(&self) -> String {
        self.tiering.as_ref().map_or_else(|| self.keep.to_string(), |it| format!("idle volumes in {}", it.cheap.name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Snapshot,
    Backup,
    /// Tiering.
    Migration,
}

/// Volumes are identified by their stable ids and pools by their ids, so a target follows renames and migrations.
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
    /// The two pools of a tiering schedule.
    Pools {
        ids: [PoolId; 2],
    },
    /// Without a value, any value matches.
    Label {
        key: String,
        value: Option<String>,
    },
    /// The volumes that match all of several labels.
    Labels {
        all: Vec<LabelSelector>,
    },
    /// The volumes of another site's schedule for which this site has become the primary.
    Mirrored {
        group: Option<Name>,
        volumes: BTreeSet<StableId>,
    },
    /// The metadata service's state, which the leader saves on its own host.
    Metadata {
        directory: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: StableId,
    /// As of the last run.
    pub name: Name,
    /// Its last few names before that, since the operator listed it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Name>,
}

/// Without a value, any value matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelSelector {
    pub key: String,
    pub value: Option<String>,
}

fn has_label(volume: &VolumeInfo, key: &str, value: Option<&String>) -> bool {
    volume.properties.labels.get(key).is_some_and(|found| value.is_none_or(|value| value == found))
}

fn check_label(key: &str, value: Option<&String>) -> Result<(), Invalid> {
    use ashlar_types::control::{PropertyChange, VolumeProperties};
    let label = PropertyChange::SetLabel { key: key.to_owned(), value: value.cloned().unwrap_or_default() };
    VolumeProperties::default().changed(vec![label]).map(drop).map_err(|error| Invalid(error.to_string()))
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
        let zone = Zone::named(zone)?;
        timing.next(&zone, 0, 0)?;
        if keep.lock.is_some() && (self.is_tiering() || self.is_of_metadata()) {
            return Err(Invalid("only a schedule that makes snapshots or backups of volumes can lock them".into()));
        }
        match (action, &self.policy.tiering) {
            (Action::Migration, Some(tiering)) => {
                return tiering.check(&self.policy, &self.target).and_then(|()| self.target.check());
            }
            (Action::Snapshot | Action::Backup, None) => {}
            _ => return Err(Invalid("a schedule has tiering settings exactly if it migrates volumes".into())),
        }
        let max = if *action == Action::Snapshot { SNAPSHOTS_MAX } else { BACKUPS_MAX };
        if !(1..=max).contains(&keep.total()) {
            let (total, action) = (keep.total(), action.word());
            return Err(Invalid(format!(
                "the --keep options add up to {total}; a schedule keeps 1 to {max} {action}s"
            )));
        }
        if let Some(lock) = keep.lock {
            lock.check().map_err(Invalid)?;
            // The newest snapshots are the locked ones, so those of `last` take no room of their own.
            let room = SNAPSHOTS_MAX.saturating_sub(keep.total() - u64::from(keep.last));
            if *action == Action::Snapshot && timing.exceeds(&zone, room, lock.seconds) {
                return Err(Invalid(format!(
                    "with this lock, a volume would have more than the {SNAPSHOTS_MAX} snapshots that a schedule can \
                     keep; shorten the lock, or run less often"
                )));
            }
        }
        if self.policy.verify.is_some() && (*action == Action::Snapshot || self.is_of_metadata()) {
            return Err(Invalid("only a schedule that backs up volumes can verify its copies".into()));
        }
        self.target.check()
    }

    pub fn is_of_metadata(&self) -> bool {
        matches!(self.target, Target::Metadata { .. })
    }

    pub fn is_tiering(&self) -> bool {
        self.policy.action == Action::Migration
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
            Action::Migration => "migration",
        }
    }
}

impl Target {
    pub fn covers(&self, volume: &VolumeInfo) -> bool {
        match self {
            Target::Volumes { members, .. } => members.iter().any(|member| member.id == volume.stable_id()),
            Target::Pool { id, .. } => volume.pool == *id,
            Target::Pools { ids } => ids.contains(&volume.pool),
            Target::Label { key, value } => has_label(volume, key, value.as_ref()),
            Target::Labels { all } => all.iter().all(|label| has_label(volume, &label.key, label.value.as_ref())),
            Target::Mirrored { volumes, .. } => volumes.contains(&volume.stable_id()),
            Target::Metadata { .. } => false,
        }
    }

    /// Like [`Target::covers`] for each volume, but also fast for a long list.
    pub fn covered<'a>(&self, volumes: &'a [VolumeInfo]) -> Vec<&'a VolumeInfo> {
        let Target::Volumes { members, .. } = self else {
            return volumes.iter().filter(|volume| self.covers(volume)).collect();
        };
        let ids: BTreeSet<StableId> = members.iter().map(|member| member.id).collect();
        volumes.iter().filter(|volume| ids.contains(&volume.stable_id())).collect()
    }

    /// Whether runs copy a covered disk of this mode.
    pub fn takes(&self, mode: DiskMode) -> bool {
        mode != DiskMode::IndependentNonpersistent
            && (mode != DiskMode::IndependentPersistent || self.group().is_none())
    }

    /// Each listed volume that was renamed, together with the unlisted volume that now has its name.
    pub fn replaced<'a>(&self, volumes: &'a [VolumeInfo]) -> Vec<(&'a VolumeInfo, &'a VolumeInfo)> {
        let Target::Volumes { members, .. } = self else { return Vec::new() };
        let listed: BTreeMap<StableId, &VolumeInfo> =
            self.covered(volumes).into_iter().map(|volume| (volume.stable_id(), volume)).collect();
        let mut vacated: BTreeMap<&Name, &VolumeInfo> = BTreeMap::new();
        for member in members {
            let Some(volume) = listed.get(&member.id).copied() else { continue };
            let names = member.former.iter().chain([&member.name]).filter(|name| **name != volume.name);
            vacated.extend(names.map(|name| (name, volume)));
        }
        let successors = volumes.iter().filter_map(|volume| Some((*vacated.get(&volume.name)?, volume)));
        successors.filter(|(_, successor)| !listed.contains_key(&successor.stable_id())).collect()
    }

    /// Why runs that succeed would still not protect what the operator meant. Takes all volumes of the cluster.
    pub fn flaws(&self, volumes: &[VolumeInfo]) -> Vec<Failure> {
        if matches!(self, Target::Pools { .. } | Target::Mirrored { .. } | Target::Metadata { .. }) {
            return Vec::new();
        }
        if !self.covered(volumes).iter().any(|volume| self.takes(volume.disk_mode)) {
            let subject = self.to_string().chars().take(200).collect();
            return vec![Failure { subject, reason: "it selects no volume that it can work on".into() }];
        }
        let replaced = self.replaced(volumes).into_iter().map(|(followed, successor)| Failure {
            subject: format!("volume {}", successor.name),
            reason: format!(
                "the schedule follows {}, which had this name before; list the right one with `ashlar schedule set --volumes`",
                followed.name
            ),
        });
        replaced.collect()
    }

    pub fn group(&self) -> Option<&Name> {
        match self {
            Target::Volumes { group, .. } | Target::Mirrored { group, .. } => group.as_ref(),
            Target::Pool { .. }
            | Target::Pools { .. }
            | Target::Label { .. }
            | Target::Labels { .. }
            | Target::Metadata { .. } => None,
        }
    }

    /// Updates the names of renamed volumes and pools.
    pub fn refresh_names(&mut self, volumes: &[VolumeInfo]) {
        match self {
            Target::Volumes { members, .. } => {
                let mut members: BTreeMap<_, _> = members.iter_mut().map(|member| (member.id, member)).collect();
                for volume in volumes {
                    if let Some(member) =
                        members.remove(&volume.stable_id()).filter(|member| member.name != volume.name)
                    {
                        let former = std::mem::replace(&mut member.name, volume.name.clone());
                        member.former.insert(0, former);
                        member.former.truncate(FORMER_NAMES_MAX);
                    }
                }
            }
            Target::Pool { id, name } => {
                if let Some(volume) = volumes.iter().find(|volume| volume.pool == *id) {
                    name.clone_from(&volume.pool_name);
                }
            }
            Target::Pools { .. }
            | Target::Label { .. }
            | Target::Labels { .. }
            | Target::Mirrored { .. }
            | Target::Metadata { .. } => {}
        }
    }

    fn check(&self) -> Result<(), Invalid> {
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
            Target::Label { key, value } => check_label(key, value.as_ref()),
            Target::Labels { all } => {
                if !(1..=LABELS_MAX).contains(&all.len()) {
                    return Err(Invalid(format!("a schedule selects by 1 to {LABELS_MAX} labels, not {}", all.len())));
                }
                all.iter().try_for_each(|label| check_label(&label.key, label.value.as_ref()))?;
                let mut seen = BTreeSet::new();
                match all.iter().find(|label| !seen.insert(label.key.clone())) {
                    Some(label) => Err(Invalid(format!("label {} is given twice; a volume must match all", label.key))),
                    None => Ok(()),
                }
            }
            Target::Metadata { directory }
                if !directory.starts_with('/') || directory.len() > 2048 || directory.contains(char::is_control) =>
            {
                Err(Invalid(format!("invalid directory {directory:?}: use an absolute path on the metadata hosts")))
            }
            Target::Pool { .. } | Target::Pools { .. } | Target::Mirrored { .. } | Target::Metadata { .. } => Ok(()),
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
            Target::Pools { .. } => write!(f, "both pools"),
            Target::Label { key, value: Some(value) } => write!(f, "label {key}={value}"),
            Target::Label { key, value: None } => write!(f, "label {key}"),
            Target::Labels { all } => {
                let shown = all.iter().map(|LabelSelector { key, value }| match value {
                    Some(value) => format!("{key}={value}"),
                    None => key.clone(),
                });
                write!(f, "labels {}", shown.collect::<Vec<_>>().join(" and "))
            }
            Target::Mirrored { group: Some(group), .. } => write!(f, "mirrored group {group}"),
            Target::Mirrored { group: None, .. } => f.write_str("mirrored volumes"),
            Target::Metadata { directory } => write!(f, "metadata to {directory}"),
        }
    }
}
