//! Why a login fails, and what the initiator is told.

use super::chap::ChapError;
use super::text::TextError;

/// Why a login fails: `Status-Class` and `Status-Detail` (11.13.5).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the target is at {address}")]
    Moved { address: String, for_good: bool },
    #[error("initiator protocol error: {0}")]
    InitiatorError(&'static str),
    #[error("authentication failed: {0}")]
    NotAuthenticated(ChapError),
    #[error("the initiator may not use this target")]
    NotAuthorized,
    #[error("there is no such target")]
    NotFound,
    #[error("the target was removed")]
    Removed,
    #[error("unsupported iSCSI version")]
    Version,
    #[error("only one connection per session is supported")]
    TooManyConnections,
    #[error("the initiator name or target name is missing")]
    MissingParameter,
    #[error("unknown session type")]
    SessionType,
    #[error("there is no such session")]
    NoSession,
    #[error("a request other than login arrived during login")]
    NotALogin,
    /// The text is for our log.
    #[error("the target is temporarily unavailable: {0}")]
    Unavailable(String),
    #[error("too many sessions")]
    OutOfResources,
}

impl Refusal {
    pub(super) fn status(&self) -> u16 {
        match self {
            Refusal::Moved { for_good: false, .. } => 0x0101,
            Refusal::Moved { for_good: true, .. } => 0x0102,
            Refusal::InitiatorError(_) => 0x0200,
            Refusal::NotAuthenticated(_) => 0x0201,
            Refusal::NotAuthorized => 0x0202,
            Refusal::NotFound => 0x0203,
            Refusal::Removed => 0x0204,
            Refusal::Version => 0x0205,
            Refusal::TooManyConnections => 0x0206,
            Refusal::MissingParameter => 0x0207,
            Refusal::SessionType => 0x0209,
            Refusal::NoSession => 0x020a,
            Refusal::NotALogin => 0x020b,
            Refusal::Unavailable(_) => 0x0301,
            Refusal::OutOfResources => 0x0302,
        }
    }
}

impl From<TextError> for Refusal {
    fn from(error: TextError) -> Refusal {
        Refusal::InitiatorError(match error {
            TextError::TooLong => "too much text",
            TextError::Repeated => "a duplicate key",
            TextError::Endless | TextError::NoValue | TextError::Key | TextError::Value => "text that is not key=value",
        })
    }
}
