//! Refusals of the metadata service.

use crate::records::Condition;
use crate::{Epoch, Level, PgId};
use serde::{Deserialize, Serialize};

/// Why the metadata service refused. The texts are for people and name what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControlError {
    #[error("{what} {name:?} does not exist")]
    NotFound { what: String, name: String },
    #[error("{what} {name:?} exists already")]
    Exists { what: String, name: String },
    /// The request is wrong, and the caller has to change it.
    #[error("{0}")]
    Invalid(String),
    /// A transient condition prevents the request. It had no effect; retry it unchanged later.
    #[error("{0}")]
    Unavailable(String),
    /// A count or capacity limit is reached. Free something, or raise the limit.
    #[error("{0}")]
    Limit(String),
    /// The object's state does not allow the request. The text names the step to take first.
    #[error("{0}")]
    WrongState(String),
    #[error("volume {name:?} is attached to {holder}; detach it first")]
    Attached { name: String, holder: String },
    #[error("the volume is being taken over: waiting for {waiting_for}")]
    Fencing { waiting_for: String },
    #[error("{pg} is at {current}, not {request}")]
    WrongEpoch { pg: PgId, request: Epoch, current: Epoch },
    #[error("not the leader; the leader is {leader:?}")]
    NotLeader { leader: Option<String> },
    #[error("the request timed out before it was committed; it may still take effect")]
    Undecided,
    #[error("the metadata service has too many requests waiting; try again")]
    Busy,
    /// What a change of records was based on is not so: read again.
    #[error("{0}")]
    Conflict(Condition),
    /// A [`Rollback`](crate::history::Rollback) keeps the request from being served. It had no effect, and may be
    /// repeated once an operator has acted.
    #[error("{0}")]
    Rollback(String),
}

impl ControlError {
    /// The refusal of a leader whose cluster is at `level`, which is below [`Level::OLDEST`].
    pub fn needs_finish(level: Level) -> ControlError {
        ControlError::WrongState(format!(
            "the cluster is at {level}, and this version serves from {}; run `ashlar upgrade finish`",
            Level::OLDEST
        ))
    }

    /// Whether a check of the request's arguments or preconditions failed, for callers that treat all of those alike.
    pub fn is_failed_check(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::Unavailable(_) | Self::Limit(_) | Self::WrongState(_))
    }
}
