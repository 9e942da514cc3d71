//! The contract between the metadata service and the volume API about tenants' volumes (docs/internals/ownership.md).
//!
//! The API claims a volume or a snapshot by writing its record. The metadata service reports every other change to a claimed volume as a
//! [`Report`] record, in the log entry that makes the change. All these records are JSON.

use crate::{Name, Revision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Key prefix of the API's volumes. Each value has at least the fields of [`VolumeClaim`].
pub const VOLUMES: &str = "volume/";
/// Key prefix of the records of the API's volumes that are in the bin.
pub const BINNED_VOLUMES: &str = "binned-volume/";
/// Key prefix of the API's snapshots. Each value has at least the fields of [`SnapshotClaim`].
pub const SNAPSHOTS: &str = "snapshot/";
/// Key prefix of the API's instances. A cluster without such a record has never been changed through the API.
pub const INSTANCES: &str = "instance/";
/// Key prefix of [`Report`]s.
pub const REPORTS: &str = "report/";

/// The tenant that a volume belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    /// The volume's id in the API. It stays with the volume through renames, migrations and the bin.
    pub id: String,
    pub project: String,
    /// The display name that the tenant chose.
    pub name: Option<String>,
}

impl Owner {
    /// Returns the display name with control characters escaped, so that a tenant cannot send escape sequences to an operator's terminal.
    pub fn printable_name(&self) -> String {
        self.name.as_ref().map_or_else(|| "-".to_owned(), |name| name.escape_debug().to_string())
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "project {} (API volume {}", self.project, self.id)?;
        if self.name.is_some() {
            write!(f, ", \"{}\"", self.printable_name())?;
        }
        f.write_str(")")
    }
}

/// The fields of an API volume that the metadata service reads. Its state machine depends on them, so changing them takes a new level.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct VolumeClaim {
    pub id: String,
    pub project_id: String,
    pub name: Option<String>,
    pub cluster_name: Name,
    /// Empty if the scheduler found no pool. Such a record claims nothing.
    pub pool: String,
    /// In GiB, rounded up.
    pub size: u64,
    pub status: ClaimStatus,
}

/// The fields of an API snapshot that the metadata service reads.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SnapshotClaim {
    pub id: String,
    pub volume_id: String,
    pub cluster_name: Name,
    pub status: ClaimStatus,
}

/// An API status, reduced to whether the cluster must have the volume or snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimStatus {
    /// It may not exist yet.
    Creating,
    /// It may never have existed.
    Error,
    #[serde(other)]
    Exists,
}

/// A change that the API has yet to apply to its records. The API deletes the report once it has done so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The rest of the key. For a volume it is [`Owner::id`], so a newer report replaces an older one.
    pub id: String,
    /// Reports are applied in this order, because each uses the pool names of its own revision.
    pub revision: Revision,
    pub event: Event,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    VolumeChanged(VolumeFacts),
    VolumeInBin,
    VolumeDeleted,
    /// No volume had the name in the record when the cluster reached level 5.
    VolumeMissing,
    PoolRenamed {
        from: Name,
        to: Name,
    },
}

/// Everything about a volume that both the cluster and the API's records hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeFacts {
    pub name: Name,
    pub pool: Name,
    /// In GiB, rounded up.
    pub size: u64,
    /// The cluster's names of the claimed snapshots, by their ids in the API.
    pub snapshots: BTreeMap<String, Name>,
}

/// Converts a size in bytes to the whole GiB that the API shows and charges.
pub fn gibibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 30).max(1)
}
