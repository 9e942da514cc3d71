//! Volumes as the API knows them: whose they are, how they are called, what state they are in. The data is the cluster's volume `cluster_name`.
//! A volume has a transitional status exactly as long as a task works on it (core/task.rs).

mod boot;
mod cached;
mod create;
mod delete;
mod encryption;
mod extend;
mod fill;
mod flags;
mod image;
pub mod keyring;
mod migrate;
mod retype;
mod revert;
mod source;
mod status;

pub use boot::Boot;
pub use cached::{bypass_cache, clone_image};
pub use create::{CreateVolume, create};
pub use delete::{Delete, InCluster, Removal, delete, end_connections, remove};
pub(super) use delete::{check as check_delete, forget};
pub use encryption::Beginning;
pub use extend::{Extend, Grow, clear_extend_error, extend, grow};
pub use fill::{fill, fill_if_eager};
pub use flags::{Reset, add_image_metadata, remove_image_metadata, reset, set_bootable, set_read_only};
pub use image::{check_upload, end_download, end_upload, reimage, upload};
pub use migrate::{Destination, arrive, change_over, fail, leave, migrate};
pub use retype::{Placing, put as put_retyped, retype};
pub use revert::revert;
pub use source::{Source, is_copied, name_of_copy};
pub use status::Status;

use super::listing::{Listed, Value};
use super::metadata::is_key;
use super::quota::{Resource, Use};
use super::{Caller, Document, Fault, State, Time};
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Of names and descriptions.
pub const TEXT_CHARS_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    /// GiB.
    pub size: u64,
    pub status: Status,
    /// In the cluster. `volume-<id>`, or what it was called before it came under the API's management.
    pub cluster_name: Name,
    /// Of the cluster's volume. Empty: none was found for it.
    pub pool: String,
    pub availability_zone: String,
    #[serde(default)]
    pub volume_type_id: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    #[serde(default)]
    pub is_bootable: bool,
    #[serde(default)]
    pub is_multiattach: bool,
    /// By `os-update_readonly_flag`: with `true` nobody may write to it, however he attaches it. `None`: nobody has said.
    #[serde(default)]
    pub is_read_only: Option<bool>,
    /// Of the image that it was made from.
    #[serde(default)]
    pub image_metadata: BTreeMap<String, String>,
    #[serde(default)]
    pub migration_status: Option<String>,
    /// While it changes over to the pool of a new type: the type that it had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_type_id: Option<String>,
    /// What it was made from.
    #[serde(default)]
    pub snapshot_id: Option<String>,
    #[serde(default)]
    pub source_volume_id: Option<String>,
    /// Of its key. `None`: it isn't encrypted.
    #[serde(default)]
    pub encryption_key_id: Option<String>,
    /// Whether its type or its creator has asked the cluster to encrypt it. The cluster may do so unasked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypts: bool,
    /// To which it belongs (core/group).
    #[serde(default)]
    pub group_id: Option<String>,
    /// Set while it is replicated (core/replication).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_id: Option<String>,
    /// The keys of `metadata` and `image_metadata` in the peer's last note, on a standby that has other keys too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_keys: Option<Box<[Vec<String>; 2]>>,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Volume {
    pub fn is_migrating(&self) -> bool {
        self.migration_status.as_deref().is_some_and(|status| !matches!(status, "error" | "success"))
    }

    /// Clients take a new type for the end of its change, so they see it only then. Quotas count it from when the cluster is asked.
    pub fn shown_type_id(&self) -> Option<&str> {
        self.former_type_id.as_deref().filter(|_| self.status == Status::Retyping).or(self.volume_type_id.as_deref())
    }

    /// The one in the name of the cluster's volume, where that isn't its own: it has taken the place of another.
    pub fn name_id(&self) -> Option<&str> {
        let id = self.cluster_name.as_str().strip_prefix("volume-")?;
        (id != self.id && Uuid::try_parse(id).is_ok()).then_some(id)
    }

    /// `what_for`: as `to be extended`.
    pub fn must_be(&self, statuses: &[Status], what_for: &str) -> Result<(), Fault> {
        if statuses.contains(&self.status) {
            return Ok(());
        }
        let wanted: Vec<&str> = statuses.iter().map(|status| status.word()).collect();
        let (wanted, status) = (wanted.join(" or "), self.status.word());
        Err(Fault::bad_request(format!(
            "Invalid volume: Volume status must be {wanted} {what_for}, but it is {status}."
        )))
    }
}

impl Document for Volume {
    const KIND: &'static str = "volume";
    const NAME: &'static str = "Volume";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
    fn parent(&self) -> Option<&str> {
        self.replication_id.as_deref()
    }
    fn uses(&self) -> Vec<Use> {
        let volume_type = self.volume_type_id.as_deref();
        vec![Use::new(Resource::Volumes, 1, volume_type), Use::new(Resource::Gigabytes, self.size, volume_type)]
    }
}

impl Volume {
    /// The scheduler found a pool for it. Otherwise it is an `error`, and the cluster has no such volume.
    pub fn is_placed(&self) -> bool {
        !self.pool.is_empty()
    }

    /// The backend and pool, as Cinder writes them.
    pub fn host(&self) -> Option<String> {
        self.is_placed().then(|| format!("ashlar@{0}#{0}", self.pool))
    }
}

impl Listed for Volume {
    const FILTERS: &'static [&'static str] = &[
        "id",
        "name",
        "display_name",
        "status",
        "size",
        "metadata",
        "glance_metadata",
        "bootable",
        "availability_zone",
        "created_at",
        "updated_at",
        "migration_status",
        "group_id",
        "consumes_quota",
        "encrypted",
    ];
    const ADMIN_FILTERS: &'static [&'static str] = &[
        "user_id",
        "display_description",
        "volume_type_id",
        "snapshot_id",
        "source_volid",
        "multiattach",
        "encryption_key_id",
    ];
    const SORTS: &'static [&'static str] =
        &["id", "name", "display_name", "status", "size", "availability_zone", "bootable", "created_at", "updated_at"];

    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" | "display_name" => self.name.as_deref().into(),
            "status" => Value::Text(self.status.word()),
            "size" => Value::Number(i64::try_from(self.size).unwrap_or(i64::MAX)),
            "metadata" => Value::Map(&self.metadata),
            "glance_metadata" => Value::Map(&self.image_metadata),
            "bootable" => Value::Flag(self.is_bootable),
            "availability_zone" => Value::Text(&self.availability_zone),
            "migration_status" => self.migration_status.as_deref().into(),
            "group_id" => self.group_id.as_deref().into(),
            "consumes_quota" => Value::Flag(true),
            "encrypted" => Value::Flag(self.encryption_key_id.is_some()),
            "user_id" => Value::Text(&self.user_id),
            "display_description" => self.description.as_deref().into(),
            "volume_type_id" => self.volume_type_id.as_deref().into(),
            "snapshot_id" => self.snapshot_id.as_deref().into(),
            "source_volid" => self.source_volume_id.as_deref().into(),
            "multiattach" => Value::Flag(self.is_multiattach),
            "encryption_key_id" => self.encryption_key_id.as_deref().into(),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

/// A volume that the caller may know of.
pub fn visible<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<Volume>, Fault> {
    state.visible(caller, id)
}

/// Of a size in GiB.
pub(super) fn bytes(size: u64) -> Result<u64, Fault> {
    let bytes = size.checked_mul(1 << 30).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| Fault::bad_request("Invalid input: size must be a number of GiB, at least 1."))
}

pub fn check_text(text: &str) -> Result<(), Fault> {
    match text.chars().count() {
        0..=TEXT_CHARS_MAX => Ok(()),
        _ => Err(Fault::bad_request(format!("Invalid input: a string is longer than {TEXT_CHARS_MAX} characters."))),
    }
}

/// Keys and values that users give to volumes, snapshots and types.
pub fn check_metadata(metadata: &BTreeMap<String, String>) -> Result<(), Fault> {
    check_metadata_keys(metadata)?;
    metadata.values().try_for_each(|value| check_text(value))
}

fn check_metadata_keys(metadata: &BTreeMap<String, String>) -> Result<(), Fault> {
    if let Some(key) = metadata.keys().find(|key| !is_key(key, "-_:. /")) {
        return Err(Fault::bad_request(format!(
            "Invalid input: '{key:.100}' is not a valid metadata key: use 1 to 255 letters, digits and '-_:. /'."
        )));
    }
    Ok(())
}
