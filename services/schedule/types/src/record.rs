//! The records that hold schedules, and the conditional requests that change them.

use crate::Schedule;
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange};

pub const KEY_PREFIX: &str = "schedule/";
/// Only administrators and the leader itself may change these records, because they say where secrets are written.
pub const METADATA_PREFIX: &str = "schedule/metadata/";
const VOLUMES_PREFIX: &str = "schedule/volumes/";

/// A schedule, and the revision at which it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub schedule: Schedule,
    pub revision: Revision,
}

impl Schedule {
    /// `None` unless the record holds a schedule that belongs under its key.
    pub fn from_record(record: &Record) -> Option<Schedule> {
        let schedule: Schedule = serde_json::from_slice(&record.value).ok()?;
        (record.key.as_str().strip_prefix(schedule.prefix()) == Some(schedule.name.as_str())).then_some(schedule)
    }

    pub fn key(&self) -> RecordKey {
        self.key_below(self.prefix())
    }

    /// Refused with a conflict if the name is taken.
    pub fn create(&self) -> ControlRequest {
        let absent = |prefix| Condition::At { key: self.key_below(prefix), revision: Revision(0) };
        let conditions = vec![absent(VOLUMES_PREFIX), absent(METADATA_PREFIX)];
        ControlRequest::RecordsChange(Box::new(RecordsChange { conditions, ..self.put() }))
    }

    fn put(&self) -> RecordsChange {
        let value = serde_json::to_vec(self).expect("a schedule has a JSON form");
        RecordsChange { put: vec![(self.key(), value)], ..RecordsChange::default() }
    }

    fn prefix(&self) -> &'static str {
        if self.is_of_metadata() { METADATA_PREFIX } else { VOLUMES_PREFIX }
    }

    fn key_below(&self, prefix: &str) -> RecordKey {
        RecordKey::new(&format!("{prefix}{}", self.name)).expect("the name was checked, or came from a key")
    }
}

/// Each request is refused with a conflict if the schedule has changed since it was read.
impl Stored {
    pub fn from_record(record: &Record) -> Option<Stored> {
        Some(Stored { schedule: Schedule::from_record(record)?, revision: record.revision })
    }

    pub fn replace(&self, new: &Schedule) -> ControlRequest {
        assert_eq!(new.key(), self.schedule.key(), "a schedule keeps its name and its kind");
        self.conditional(new.put())
    }

    /// Applies the command and replaces the schedule, or does neither.
    pub fn replace_with(&self, new: &Schedule, command: ControlRequest) -> ControlRequest {
        assert_eq!(new.key(), self.schedule.key(), "a schedule keeps its name and its kind");
        self.conditional(RecordsChange { command: Some(command), ..new.put() })
    }

    pub fn delete(&self) -> ControlRequest {
        self.conditional(RecordsChange { delete: vec![self.schedule.key()], ..RecordsChange::default() })
    }

    /// Changes no record, so it does not make the volume API's transactions retry.
    pub fn guard(&self, command: ControlRequest) -> ControlRequest {
        self.conditional(RecordsChange { command: Some(command), ..RecordsChange::default() })
    }

    fn conditional(&self, change: RecordsChange) -> ControlRequest {
        let conditions = vec![Condition::At { key: self.schedule.key(), revision: self.revision }];
        ControlRequest::RecordsChange(Box::new(RecordsChange { conditions, ..change }))
    }
}
