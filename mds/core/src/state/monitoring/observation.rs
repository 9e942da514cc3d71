//! The log entry in which the leader stores what has changed since its last look at the cluster.
//!
//! The leader words the events, so that a later version can change the wording without making replicas diverge. An
//! entry applies only to the version that it was computed from, so a repeated or late proposal records nothing twice.

use crate::state::{ClusterState, Outcome};
use ashlar_types::monitoring::{
    CapacitySample, DaemonId, DaemonInfo, DaemonState, EVENTS_MAX, Event, EventSeverity, MediaCounts, MediaErrors,
};
use ashlar_types::tagged::is_default;
use ashlar_types::{BootId, OsdId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// In the lists of changes, `None` removes the entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub daemons: Vec<(DaemonId, Option<DaemonRecord>)>,
    pub media: Vec<(OsdId, Option<MediaRecord>)>,
    pub conditions: Vec<(String, Option<Condition>)>,
    pub events: Vec<Notice>,
    pub sample: Option<CapacitySample>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonRecord {
    pub info: DaemonInfo,
    /// `BootId(0)` until it is known.
    pub boot: BootId,
    pub state: DaemonState,
    pub since: u64,
    /// When it came back from its recent crashes, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub crashes: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediaRecord {
    pub errors: MediaErrors,
    /// The last process that has reported errors, and how many of them are already counted.
    pub boot: BootId,
    pub counted: MediaCounts,
}

/// A fact that the history has announced, such as the maintenance of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// A change of this value is announced again.
    pub value: String,
    /// The event for when the fact no longer holds; its subject may be gone by then.
    pub ending: Option<Notice>,
}

/// An [`Event`] that has no number and time yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub severity: EventSeverity,
    pub kind: String,
    pub subject: String,
    pub message: String,
}

impl Notice {
    pub fn new(severity: EventSeverity, kind: &str, subject: impl ToString, message: String) -> Notice {
        Notice { severity, kind: kind.to_owned(), subject: subject.to_string(), message }
    }
}

impl ClusterState {
    pub(in crate::state) fn observed(&mut self, version: u64, at: u64, observation: Observation) -> Outcome {
        let stored = &mut self.monitoring;
        if version != stored.version {
            return self.unchanged();
        }
        stored.version += 1;
        stored.since.get_or_insert(at);
        patch(&mut stored.daemons, observation.daemons);
        patch(&mut stored.media, observation.media);
        patch(&mut stored.conditions, observation.conditions);
        for Notice { severity, kind, subject, message } in observation.events {
            let number = stored.newest_event() + 1;
            if stored.events.len() == EVENTS_MAX {
                stored.events.pop_front();
            }
            stored.events.push_back(Event { number, at, severity, kind, subject, message });
        }
        if let Some(sample) = observation.sample {
            super::samples::append(&mut stored.samples, sample);
        }
        self.done()
    }
}

fn patch<K: Ord, V>(map: &mut BTreeMap<K, V>, changes: Vec<(K, Option<V>)>) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}
