//! The cluster's history of state changes.

use serde::{Deserialize, Serialize};

/// The cluster keeps this many events, and drops the oldest.
pub const EVENTS_MAX: usize = 10_000;
pub const EVENT_PAGE_MAX: u32 = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// From 1, without gaps.
    pub number: u64,
    pub at: u64,
    pub severity: EventSeverity,
    /// A stable word such as `osd_down`; docs/guide/diagnostics.md lists them.
    pub kind: String,
    /// The daemon, pool, host or job that has changed.
    pub subject: String,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventSeverity {
    Info,
    Warning,
    Error,
}

impl EventSeverity {
    pub fn word(self) -> &'static str {
        match self {
            EventSeverity::Info => "info",
            EventSeverity::Warning => "warning",
            EventSeverity::Error => "error",
        }
    }
}

/// Selects the events next to a number, without that number itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventCursor {
    After(u64),
    Before(u64),
}

impl EventCursor {
    pub const NEWEST: EventCursor = EventCursor::Before(u64::MAX);
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventPage {
    /// Oldest first, with either cursor.
    pub events: Vec<Event>,
    /// The numbers of the first and the last event that the cluster keeps; 0 while there is none.
    pub oldest: u64,
    pub newest: u64,
}
