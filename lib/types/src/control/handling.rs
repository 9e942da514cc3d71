//! The columns of the table in [`ControlRequest::properties`](super::ControlRequest::properties).

use crate::Level;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestProperties {
    pub handling: Handling,
    /// The lowest cluster level at which the request is served.
    pub level: Level,
    pub access: Access,
    /// Whether the request is idempotent, so that a client may send it again when the outcome is unknown.
    pub is_repeatable: bool,
    /// Whether the request may be part of a [`RecordsChange`](crate::records::RecordsChange).
    pub goes_with_records: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// Answered from the replicated state, once a majority has confirmed the leader.
    Read,
    /// The node answers from its memory, or turns the request into another command.
    Leader,
    /// Appended to the Raft log, and applied by every node.
    Logged,
}

/// The roles that may send a request, unless the metadata daemon has a more specific rule for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Admin,
    /// Administrators and the volume API.
    Volumes,
    /// Administrators, and the API for the daily operations that the dashboard offers.
    Operate,
    /// Administrators, the API and metadata nodes, which all evaluate the cluster's health.
    Monitor,
    /// Only callers that a specific rule admits.
    ByRule,
}

pub(super) fn logged(access: Access) -> RequestProperties {
    RequestProperties {
        handling: Handling::Logged,
        level: Level::OLDEST,
        access,
        is_repeatable: false,
        goes_with_records: false,
    }
}

pub(super) fn leader(access: Access) -> RequestProperties {
    RequestProperties { handling: Handling::Leader, ..logged(access) }
}

pub(super) fn read(access: Access) -> RequestProperties {
    RequestProperties { handling: Handling::Read, ..logged(access) }.repeatable()
}

impl RequestProperties {
    pub(super) fn since(self, level: Level) -> Self {
        RequestProperties { level, ..self }
    }

    pub(super) fn repeatable(self) -> Self {
        RequestProperties { is_repeatable: true, ..self }
    }

    pub(super) fn with_records(self) -> Self {
        RequestProperties { goes_with_records: true, ..self }
    }
}
