//! Compact stored forms of shared types that a snapshot repeats for many volumes. The types cannot omit their default
//! fields themselves, because positional formats contain them too.

use ashlar_types::qos::{Limits, Rate, Share};
use ashlar_types::tagged::is_default;
use ashlar_types::view::{Floor, Lineage};
use ashlar_types::{AttachmentId, Generation, StackRevision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
#[serde(remote = "Floor")]
pub(in crate::state) struct FloorFields {
    #[serde(rename = "s", default, skip_serializing_if = "is_default")]
    stack_revision: StackRevision,
    #[serde(rename = "o", default, skip_serializing_if = "is_default")]
    oldest_attachment: AttachmentId,
    #[serde(rename = "g", default, skip_serializing_if = "is_default")]
    generations: BTreeMap<AttachmentId, Generation>,
    #[serde(rename = "c", default, skip_serializing_if = "is_default")]
    closed: bool,
    #[serde(skip)]
    lineage: Option<Lineage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct CompactQos {
    #[serde(with = "LimitsFields", default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    #[serde(default, skip_serializing_if = "is_default")]
    pub share: Share,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Limits")]
struct LimitsFields {
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    read_iops: Rate,
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    write_iops: Rate,
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    total_iops: Rate,
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    read_bytes: Rate,
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    write_bytes: Rate,
    #[serde(with = "RateFields", default, skip_serializing_if = "is_default")]
    total_bytes: Rate,
    #[serde(default, skip_serializing_if = "is_default")]
    operation_bytes: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Rate")]
struct RateFields {
    #[serde(default, skip_serializing_if = "is_default")]
    per_second: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    per_gib: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    at_least: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    burst: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    burst_seconds: u32,
}
