//! The fields of the volume API's resources that the controller reads. Sizes are in GiB.

use crate::{LocalAttachment, Map};
use ashlar_tenant::attachment::NvmeConnection;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub trait Resource: DeserializeOwned {
    /// Its key in bodies. The plural is its path.
    const KIND: &'static str;
}

/// What volumes and snapshots have in common.
#[derive(Deserialize)]
pub struct Header {
    pub id: String,
    pub status: String,
    pub metadata: Map,
}

#[derive(Deserialize)]
pub struct Volume {
    #[serde(flatten)]
    pub header: Header,
    pub size: i64,
    pub availability_zone: String,
    pub volume_type_id: Option<String>,
    pub snapshot_id: Option<String>,
    pub source_volid: Option<String>,
    pub group_id: Option<String>,
    pub multiattach: bool,
    /// By the host that attaches it.
    pub encrypted: bool,
    #[serde(rename = "ashlar:encrypt", default)]
    pub is_encrypted_by_cluster: bool,
    /// Only the completed ones.
    pub attachments: Vec<AttachedHost>,
}

impl Volume {
    pub fn is_ready(&self) -> bool {
        matches!(self.header.status.as_str(), "available" | "in-use")
    }
}

impl Resource for Volume {
    const KIND: &'static str = "volume";
}

impl AsRef<Header> for Volume {
    fn as_ref(&self) -> &Header {
        &self.header
    }
}

#[derive(Deserialize)]
pub struct AttachedHost {
    pub attachment_id: String,
    pub host_name: Option<String>,
}

#[derive(Deserialize)]
pub struct Attachment {
    pub id: String,
    pub status: String,
    pub attach_mode: String,
    /// Empty in lists.
    pub connection_info: ConnectionInfo,
}

impl Resource for Attachment {
    const KIND: &'static str = "attachment";
}

#[derive(Deserialize)]
pub struct ConnectionInfo {
    pub target_iqn: Option<String>,
    pub target_portals: Option<Vec<String>>,
    pub auth_username: Option<String>,
    pub auth_password: Option<String>,
    #[serde(flatten)]
    pub nvme: Option<NvmeConnection>,
    #[serde(flatten)]
    pub ublk: Option<UblkConnection>,
}

#[derive(Deserialize)]
pub struct UblkConnection {
    pub name: String,
    pub host: Option<String>,
    #[serde(flatten)]
    pub local: LocalAttachment,
}

#[derive(Deserialize)]
pub struct Snapshot {
    #[serde(flatten)]
    pub header: Header,
    pub size: i64,
    pub volume_id: String,
    pub group_snapshot_id: Option<String>,
    pub created_at: String,
}

impl Snapshot {
    pub fn is_ready(&self) -> bool {
        matches!(self.header.status.as_str(), "available" | "backing-up")
    }
}

impl Resource for Snapshot {
    const KIND: &'static str = "snapshot";
}

impl AsRef<Header> for Snapshot {
    fn as_ref(&self) -> &Header {
        &self.header
    }
}

#[derive(Deserialize)]
pub struct Group {
    pub id: String,
    pub group_type: String,
    pub volume_types: Vec<String>,
}

impl Resource for Group {
    const KIND: &'static str = "group";
}

#[derive(Deserialize)]
pub struct GroupSnapshot {
    pub id: String,
    pub status: String,
    pub group_type_id: String,
    pub created_at: String,
}

impl Resource for GroupSnapshot {
    const KIND: &'static str = "group_snapshot";
}

/// A volume type or a group type.
#[derive(Deserialize)]
pub struct Type {
    pub id: String,
    pub name: String,
    #[serde(default)]
    extra_specs: Value,
}

impl Type {
    pub fn is_multiattach(&self) -> bool {
        self.extra_specs["multiattach"] == "<is> True"
    }

    pub fn allows_zone(&self, zone: &str) -> bool {
        let zones = self.extra_specs["RESKEY:availability_zones"].as_str();
        zones.is_none_or(|zones| zones.split(',').any(|allowed| allowed.trim() == zone))
    }
}
