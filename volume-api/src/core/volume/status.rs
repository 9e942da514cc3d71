//! The states of a volume, as Cinder's clients know them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Creating,
    Available,
    Reserved,
    Attaching,
    Detaching,
    InUse,
    Maintenance,
    Deleting,
    AwaitingTransfer,
    Error,
    #[serde(rename = "error_deleting")]
    ErrorDeleting,
    #[serde(rename = "error_managing")]
    ErrorManaging,
    Managing,
    BackingUp,
    RestoringBackup,
    #[serde(rename = "error_backing-up")]
    ErrorBackingUp,
    #[serde(rename = "error_restoring")]
    ErrorRestoring,
    #[serde(rename = "error_extending")]
    ErrorExtending,
    Downloading,
    Uploading,
    Retyping,
    Extending,
    Reverting,
}

impl Status {
    /// As clients see it.
    pub fn word(self) -> &'static str {
        match self {
            Status::Creating => "creating",
            Status::Available => "available",
            Status::Reserved => "reserved",
            Status::Attaching => "attaching",
            Status::Detaching => "detaching",
            Status::InUse => "in-use",
            Status::Maintenance => "maintenance",
            Status::Deleting => "deleting",
            Status::AwaitingTransfer => "awaiting-transfer",
            Status::Error => "error",
            Status::ErrorDeleting => "error_deleting",
            Status::ErrorManaging => "error_managing",
            Status::Managing => "managing",
            Status::BackingUp => "backing-up",
            Status::RestoringBackup => "restoring-backup",
            Status::ErrorBackingUp => "error_backing-up",
            Status::ErrorRestoring => "error_restoring",
            Status::ErrorExtending => "error_extending",
            Status::Downloading => "downloading",
            Status::Uploading => "uploading",
            Status::Retyping => "retyping",
            Status::Extending => "extending",
            Status::Reverting => "reverting",
        }
    }

    pub fn is_error(self) -> bool {
        self.word().starts_with("error")
    }

    pub fn is_deletable(self) -> bool {
        matches!(
            self,
            Status::Available
                | Status::Error
                | Status::ErrorRestoring
                | Status::ErrorExtending
                | Status::ErrorManaging
                | Status::ErrorDeleting
                | Status::ErrorBackingUp
        )
    }
}
