//! The states of a group and of a group snapshot, as Cinder's clients know them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Error,
    Available,
    Creating,
    Deleting,
    Deleted,
    Updating,
    InUse,
    #[serde(rename = "error_deleting")]
    ErrorDeleting,
}

impl Status {
    /// As clients see it.
    pub fn word(self) -> &'static str {
        match self {
            Status::Error => "error",
            Status::Available => "available",
            Status::Creating => "creating",
            Status::Deleting => "deleting",
            Status::Deleted => "deleted",
            Status::Updating => "updating",
            Status::InUse => "in-use",
            Status::ErrorDeleting => "error_deleting",
        }
    }
}
