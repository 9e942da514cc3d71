//! The states of a snapshot, as Cinder's clients know them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Creating,
    Available,
    Deleting,
    Error,
    #[serde(rename = "error_deleting")]
    ErrorDeleting,
    Unmanaging,
    BackingUp,
    Restoring,
    Updating,
}

impl Status {
    /// As clients see it.
    pub fn word(self) -> &'static str {
        match self {
            Status::Creating => "creating",
            Status::Available => "available",
            Status::Deleting => "deleting",
            Status::Error => "error",
            Status::ErrorDeleting => "error_deleting",
            Status::Unmanaging => "unmanaging",
            Status::BackingUp => "backing-up",
            Status::Restoring => "restoring",
            Status::Updating => "updating",
        }
    }

    pub fn is_deletable(self) -> bool {
        matches!(self, Status::Available | Status::Error | Status::ErrorDeleting)
    }
}
