//! `ashlar_types::records`.

use super::{ProtoError, each, required};
use crate::proto;
use crate::proto::record_condition::{At, Condition as Kind, Unchanged};
use ashlar_types::Revision;
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange, RecordsDelta};

pub(super) fn key(field: &'static str, text: &str) -> Result<RecordKey, ProtoError> {
    RecordKey::new(text).map_err(|source| ProtoError::RecordKey { field, source })
}

fn keys(field: &'static str, texts: &[String]) -> Result<Vec<RecordKey>, ProtoError> {
    texts.iter().map(|text| key(field, text)).collect()
}

impl From<Record> for proto::Record {
    fn from(record: Record) -> Self {
        proto::Record { key: record.key.into(), revision: record.revision.0, value: record.value.into() }
    }
}

impl TryFrom<proto::Record> for Record {
    type Error = ProtoError;
    fn try_from(record: proto::Record) -> Result<Self, ProtoError> {
        let key = key("Record.key", &record.key)?;
        Ok(Record { key, revision: Revision(record.revision), value: record.value.into() })
    }
}

impl From<Condition> for proto::RecordCondition {
    fn from(condition: Condition) -> Self {
        let kind = match condition {
            Condition::At { key, revision } => Kind::At(At { key: key.into(), revision: revision.0 }),
            Condition::Unchanged { prefix, since } => Kind::Unchanged(Unchanged { prefix, since: since.0 }),
        };
        proto::RecordCondition { condition: Some(kind) }
    }
}

impl TryFrom<proto::RecordCondition> for Condition {
    type Error = ProtoError;
    fn try_from(condition: proto::RecordCondition) -> Result<Self, ProtoError> {
        Ok(match required("RecordCondition.condition", condition.condition)? {
            Kind::At(at) => {
                Condition::At { key: key("RecordCondition.At.key", &at.key)?, revision: Revision(at.revision) }
            }
            Kind::Unchanged(u) => Condition::Unchanged { prefix: u.prefix, since: Revision(u.since) },
        })
    }
}

impl From<RecordsChange> for proto::RecordsChange {
    fn from(change: RecordsChange) -> Self {
        let put = |(key, value): (RecordKey, Vec<u8>)| proto::records_change::Put { key: key.into(), value };
        proto::RecordsChange {
            conditions: change.conditions.into_iter().map(Into::into).collect(),
            command: change.command.map(|command| Box::new(command.into())),
            put: change.put.into_iter().map(put).collect(),
            delete: change.delete.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<proto::RecordsChange> for RecordsChange {
    type Error = ProtoError;
    fn try_from(change: proto::RecordsChange) -> Result<Self, ProtoError> {
        let put = |put: proto::records_change::Put| Ok((key("RecordsChange.Put.key", &put.key)?, put.value));
        Ok(RecordsChange {
            conditions: each(change.conditions)?,
            command: change.command.map(|command| (*command).try_into()).transpose()?,
            put: change.put.into_iter().map(put).collect::<Result<_, ProtoError>>()?,
            delete: keys("RecordsChange.delete", &change.delete)?,
        })
    }
}

impl From<RecordsDelta> for proto::RecordsDelta {
    fn from(delta: RecordsDelta) -> Self {
        let RecordsDelta { revision, whole, whole_at, records, gone, more } = delta;
        let records = records.into_iter().map(Into::into).collect();
        let gone = gone.into_iter().map(Into::into).collect();
        proto::RecordsDelta { revision: revision.0, whole, whole_at: whole_at.0, records, gone, more }
    }
}

impl TryFrom<proto::RecordsDelta> for RecordsDelta {
    type Error = ProtoError;
    fn try_from(delta: proto::RecordsDelta) -> Result<Self, ProtoError> {
        Ok(RecordsDelta {
            revision: Revision(delta.revision),
            whole: delta.whole,
            whole_at: Revision(delta.whole_at),
            records: each(delta.records)?,
            gone: keys("RecordsDelta.gone", &delta.gone)?,
            more: delta.more,
        })
    }
}
