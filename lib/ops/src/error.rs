//! Why an operation failed. The messages name no command-line options, because not every caller has them.

use ashlar_types::nvme::Fabric;
use ashlar_types::{Name, NameError, PgId};
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::RecordsError;

#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    /// The change stays in force. `pgs` have not passed its barrier; `None` if only the confirmation is missing, or if
    /// they could not be listed.
    #[error("the volume's barrier has not passed in time")]
    TimedOut { pgs: Option<Vec<PgId>> },
}

#[derive(Debug, thiserror::Error)]
pub enum AttachmentError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    /// A record is unreadable, or its key is invalid.
    #[error(transparent)]
    Records(RecordsError),
    #[error(
        "{volume} is attached to {gateway} over iSCSI or NVMe/TCP, for certain initiators only; detach it there first"
    )]
    IscsiOnly { volume: Name, gateway: String },
    #[error("{volume} is attached to {gateway} over NBD, and a restricted target would lock out the NBD clients")]
    LocksOutNbd { volume: Name, gateway: String },
    #[error("hosts that share {volume} over iSCSI or NVMe/TCP use a single attachment")]
    SharedLimits { volume: Name },
    #[error("{volume} is not attached for {initiator}")]
    UnknownInitiator { volume: Name, initiator: String },
    #[error("cannot detach a single initiator: {volume} also admits hosts of any name")]
    OpenTarget { volume: Name },
    #[error("cannot attach {volume} over {wanted} while it is attached over {present}; detach it first")]
    OtherFabric { volume: Name, present: Fabric, wanted: Fabric },
}

/// Why a mirror's point cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PointError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error("{0}")]
    Refused(String),
    #[error("volume {name} exists already")]
    CloneExists { name: Name },
    #[error("{name} is not a valid name: {error}")]
    CloneName { name: String, error: NameError },
    /// `left` are the clones that could not be deleted again.
    #[error("cloning failed and was rolled back")]
    NotCloned { left: Vec<String>, source: ControlClientError },
}

impl From<RecordsError> for AttachmentError {
    fn from(error: RecordsError) -> AttachmentError {
        match error {
            RecordsError::Control(error) => AttachmentError::Control(error),
            error => AttachmentError::Records(error),
        }
    }
}
