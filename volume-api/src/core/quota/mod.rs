//! Quotas: how much a project may have. What it has is counted from the state, in the very change that makes or grows something
//! ([`admit`]); there are no reservations, so nothing drifts, and requests at the same moment can't both take the last place.
//! A document says in [`Document::uses`](super::Document::uses) what it takes; the state keeps the sums.

mod limits;

pub(super) use limits::forget_type;
pub use limits::{DEFAULT_CLASS, Limits, QuotaClass, QuotaSet, limit, limits_of_class, reset, set, set_class};

use super::state::State;
use super::volume_type::VolumeType;
use super::{Draft, Fault};
use serde::{Deserialize, Serialize};

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Volumes,
    Snapshots,
    /// Of volumes and snapshots together.
    Gigabytes,
    Backups,
    BackupGigabytes,
    Groups,
    /// The largest volume that there may be. Nothing uses it up.
    PerVolumeGigabytes,
}

impl Resource {
    pub const ALL: [Resource; 7] = [
        Resource::Volumes,
        Resource::Snapshots,
        Resource::Gigabytes,
        Resource::Backups,
        Resource::BackupGigabytes,
        Resource::Groups,
        Resource::PerVolumeGigabytes,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Resource::Volumes => "volumes",
            Resource::Snapshots => "snapshots",
            Resource::Gigabytes => "gigabytes",
            Resource::Backups => "backups",
            Resource::BackupGigabytes => "backup_gigabytes",
            Resource::Groups => "groups",
            Resource::PerVolumeGigabytes => "per_volume_gigabytes",
        }
    }

    /// It is also limited for each volume type by itself.
    pub fn is_typed(self) -> bool {
        matches!(self, Resource::Volumes | Resource::Snapshots | Resource::Gigabytes)
    }

    fn is_size(self) -> bool {
        matches!(self, Resource::Gigabytes | Resource::BackupGigabytes)
    }
}

/// What is counted and limited: a resource, of all volume types or of one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Counter {
    pub resource: Resource,
    /// By id. Only for resources that are typed.
    pub volume_type: Option<String>,
}

impl Counter {
    pub fn of(resource: Resource) -> Counter {
        Counter { resource, volume_type: None }
    }

    /// As clients know it: `gigabytes`, `gigabytes_fast`.
    pub fn name(&self, state: &State) -> String {
        let volume_type = self.volume_type.as_deref().and_then(|id| state.get::<VolumeType>(id));
        match volume_type {
            Some(volume_type) => format!("{}_{}", self.resource.name(), volume_type.name),
            None => self.resource.name().to_owned(),
        }
    }

    pub fn of_name(state: &State, name: &str) -> Option<Counter> {
        if let Some(resource) = Resource::ALL.into_iter().find(|resource| resource.name() == name) {
            return Some(Counter::of(resource));
        }
        let typed = Resource::ALL.into_iter().filter(|resource| resource.is_typed());
        typed.into_iter().find_map(|resource| {
            let type_name = name.strip_prefix(resource.name())?.strip_prefix('_')?;
            let volume_type = state.all::<VolumeType>().find(|t| t.name == type_name)?;
            Some(Counter { resource, volume_type: Some(volume_type.id.clone()) })
        })
    }

    /// All that there are now.
    pub fn all(state: &State) -> Vec<Counter> {
        let mut all: Vec<Counter> = Resource::ALL.into_iter().map(Counter::of).collect();
        for volume_type in state.all::<VolumeType>() {
            for resource in Resource::ALL.into_iter().filter(|resource| resource.is_typed()) {
                all.push(Counter { resource, volume_type: Some(volume_type.id.clone()) });
            }
        }
        all
    }
}

/// What something takes of the quotas of its project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Use {
    pub resource: Resource,
    pub amount: u64,
    /// Of the volume that it is or comes from, by id.
    pub volume_type: Option<String>,
}

impl Use {
    pub fn new(resource: Resource, amount: u64, volume_type: Option<&str>) -> Use {
        Use { resource, amount, volume_type: volume_type.map(str::to_owned) }
    }

    /// Where it counts, and how much.
    pub fn counted(&self) -> impl Iterator<Item = (Counter, u64)> + use<> {
        let of_type = self.volume_type.clone().filter(|_| self.resource.is_typed());
        let of_type = of_type.map(|id| Counter { resource: self.resource, volume_type: Some(id) });
        let amount = self.amount;
        of_type.into_iter().chain([Counter::of(self.resource)]).map(move |counter| (counter, amount))
    }
}

/// Refuses what would take more than the project may have. `demand` is everything that the change adds to it: the
/// [`uses`](super::Document::uses) of what it makes, or what something grows by.
pub fn admit(draft: &Draft<'_>, project: &str, demand: &[Use]) -> Result<(), Fault> {
    if project.is_empty() {
        return Err(Fault::bad_request(
            "Invalid input: a system-scoped token has no project. Specify one in the URL, as in /v3/PROJECT/volumes.",
        ));
    }
    admit_where(draft, project, demand, |_| true)
}

/// The same where only the volume type becomes another one: the project has no more than before, but more of this type.
pub fn admit_type(draft: &Draft<'_>, project: &str, demand: &[Use]) -> Result<(), Fault> {
    admit_where(draft, project, demand, |counter| counter.volume_type.is_some())
}

fn admit_where(
    draft: &Draft<'_>,
    project: &str,
    demand: &[Use],
    is_counted: impl Fn(&Counter) -> bool,
) -> Result<(), Fault> {
    let state = draft.state();
    let mut wanted = std::collections::BTreeMap::<Counter, u64>::new();
    for (counter, amount) in demand.iter().flat_map(Use::counted).filter(|(counter, _)| is_counted(counter)) {
        let sum = wanted.entry(counter).or_default();
        *sum = sum.saturating_add(amount);
    }
    let mut over: Vec<(Counter, u64)> = wanted
        .into_iter()
        .filter(|(counter, wanted)| {
            let room = u64::try_from(limit(state, project, counter)).ok();
            *wanted > 0 && room.is_some_and(|room| state.used(project, counter).saturating_add(*wanted) > room)
        })
        .collect();
    // Sizes are told before numbers, as by Cinder.
    over.sort_by_key(|(counter, _)| (!counter.resource.is_size(), counter.clone()));
    over.first().map_or(Ok(()), |(counter, wanted)| Err(refusal(state, project, counter, *wanted)))
}

/// Whether one volume may be so large.
pub fn check_volume_size(state: &State, project: &str, gigabytes: u64) -> Result<(), Fault> {
    let most = limit(state, project, &Counter::of(Resource::PerVolumeGigabytes));
    match u64::try_from(most) {
        Ok(most) if gigabytes > most => Err(Fault::over_quota(format!(
            "VolumeSizeExceedsLimit: Requested volume size {gigabytes}G is larger than maximum allowed limit {most}G."
        ))),
        _ => Ok(()),
    }
}

/// Clients look for these words.
fn refusal(state: &State, project: &str, counter: &Counter, wanted: u64) -> Fault {
    let (allowed, name) = (limit(state, project, counter), counter.name(state));
    let consumed = state.used(project, counter);
    let size = |what: &str| {
        format!("{what} quota. Requested {wanted}G, quota is {allowed}G and {consumed}G has been consumed.")
    };
    Fault::over_quota(match counter.resource {
        Resource::Volumes => {
            format!("VolumeLimitExceeded: Maximum number of volumes allowed ({allowed}) exceeded for quota '{name}'.")
        }
        Resource::Snapshots => {
            format!("SnapshotLimitExceeded: Maximum number of snapshots allowed ({allowed}) exceeded")
        }
        Resource::Backups => format!("BackupLimitExceeded: Maximum number of backups allowed ({allowed}) exceeded"),
        Resource::Groups => format!("GroupLimitExceeded: Maximum number of groups allowed ({allowed}) exceeded"),
        Resource::Gigabytes | Resource::PerVolumeGigabytes => {
            size(&format!("VolumeSizeExceedsAvailableQuota: Requested volume or snapshot exceeds allowed {name}"))
        }
        Resource::BackupGigabytes => {
            size("VolumeBackupSizeExceedsAvailableQuota: Requested backup exceeds allowed Backup gigabytes")
        }
    })
}
