//! Daemons that reach a metadata node, but cannot authenticate.

use super::DaemonKind;
use serde::{Deserialize, Serialize};

/// Comes from an unauthenticated notice, so it may only explain why a daemon is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lockout {
    pub kind: DaemonKind,
    /// The name in the daemon's certificate: that of its host, or of the gateway.
    pub name: String,
    /// The IP address from which the notice came.
    pub source: String,
    pub cause: LockoutCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockoutCause {
    ForeignCa,
    /// Negative if the daemon's clock is behind the leader's.
    Clock {
        seconds_ahead: i64,
    },
}
