//! Properties that an operator sets on a volume. The state, the control protocol and `--json` carry
//! [`VolumeProperties`] as a whole, so a new property needs no change in any of them.

use super::ControlError;
use crate::tagged::is_default;
use crate::{SectorSize, VolumeIdentity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const LABELS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 255;

/// A field at its default is not written, so a cluster below that field's level stays readable by older binaries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeProperties {
    /// Set only in replies, and by no operator. Read it with [`VolumeInfo::identity`](super::VolumeInfo::identity).
    #[serde(skip_serializing_if = "is_default")]
    pub identity: Option<VolumeIdentity>,
    /// Likewise set only in replies.
    #[serde(skip_serializing_if = "is_default")]
    pub encrypted: bool,
    /// Free-form annotations, which the cluster does not interpret.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// Fixed once the volume has been used, and inherited by clones. The volume's size is a multiple of it.
    #[serde(skip_serializing_if = "is_default")]
    pub sector_size: SectorSize,
}

/// Every change must be idempotent, because clients repeat a request whose outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PropertyChange {
    SetLabel { key: String, value: String },
    RemoveLabel { key: String },
    SetSectorSize(SectorSize),
}

impl VolumeProperties {
    /// Returns the properties after the changes. Fails if a change is invalid or the result exceeds a limit.
    pub fn changed(mut self, changes: Vec<PropertyChange>) -> Result<VolumeProperties, ControlError> {
        for change in changes {
            match change {
                PropertyChange::SetLabel { key, value } => {
                    check_label(&key, &value)?;
                    self.labels.insert(key, value);
                }
                PropertyChange::RemoveLabel { key } => {
                    check_label(&key, "")?;
                    self.labels.remove(&key);
                }
                PropertyChange::SetSectorSize(sector_size) => self.sector_size = sector_size,
            }
        }
        if self.labels.len() > LABELS_MAX {
            return Err(ControlError::Limit(format!(
                "a volume can have at most {LABELS_MAX} labels; remove some first"
            )));
        }
        Ok(self)
    }
}

fn check_label(key: &str, value: &str) -> Result<(), ControlError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:".contains(&byte);
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) || !key.bytes().all(is_allowed) {
        let shown: String = key.chars().take(40).collect();
        return Err(ControlError::Invalid(format!(
            "invalid label key {shown:?}: use 1 to {KEY_BYTES_MAX} letters, digits, '.', '_', '-', '/' and ':'"
        )));
    }
    if value.len() > VALUE_BYTES_MAX || value.chars().any(char::is_control) {
        return Err(ControlError::Invalid(format!(
            "invalid value of label {key}: use at most {VALUE_BYTES_MAX} bytes, without control characters"
        )));
    }
    Ok(())
}
