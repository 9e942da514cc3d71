//! Why a mirror's operation failed.

use ashlar_client::OpenError;
use ashlar_mirror_core::PageError;
use ashlar_mirror_link::LinkError;
use ashlar_types::control::ControlError;
use ashlar_types::{BlockError, Level, Name};
use ashlar_wire_control::ControlClientError;

#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Open(Box<OpenError>),
    #[error(transparent)]
    Page(#[from] PageError),
    #[error("cannot read volume {volume}")]
    Read { volume: Name, source: BlockError },
    #[error("cannot write to the replica of volume {volume}")]
    Write { volume: Name, source: BlockError },
    #[error(
        "the point does not fit, because the replica's pool is full or nearly so; add or free space there, for example \
         by deleting the kept snapshots in `ashlar mirror status` that you no longer need"
    )]
    Full,
    #[error("the OSDs have not answered for two minutes; see `ashlar health` in that cluster")]
    Stalled,
    /// A peer gets this for another peer's mirror too.
    #[error("the mirror or its point no longer exists")]
    Gone,
    #[error("the two sides of mirror {0} have no point in common; see `ashlar mirror status {0}`")]
    NoCommonPoint(Name),
    #[error("the peer reports: {0}")]
    Peer(String),
    #[error(
        "the peer is at {0}, and mirroring needs {needed} at both sites; upgrade it, and run `ashlar upgrade finish` there",
        needed = Level::OLDEST
    )]
    OldPeer(Level),
    #[error(
        "the peer does not report its level ({0}); if it runs a version before 0.4.0, upgrade it, and run `ashlar \
         upgrade finish` there"
    )]
    UnknownLevel(String),
    #[error("the peer sent a message that this version does not expect")]
    UnexpectedMessage,
    #[error("the metadata service sent an unexpected reply")]
    UnexpectedReply,
}

impl From<OpenError> for MirrorError {
    fn from(error: OpenError) -> MirrorError {
        MirrorError::Open(Box::new(error))
    }
}

impl MirrorError {
    /// The metadata service's refusal, if that is the cause.
    pub fn refusal(&self) -> Option<&ControlError> {
        match self {
            MirrorError::Control(ControlClientError::Refused(refusal)) => Some(refusal),
            _ => None,
        }
    }
}
