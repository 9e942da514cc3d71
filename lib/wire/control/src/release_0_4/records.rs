//! `ashlar_types::records`.

use super::{ProtoError, decode_request, each, encode_request, required};
use crate::convert::records::key;
use crate::proto;
use ashlar_types::Revision;
use ashlar_types::records::{Record, RecordKey, RecordsChange, RecordsDelta};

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

impl From<RecordsChange> for proto::RecordsChange {
    fn from(change: RecordsChange) -> Self {
        let put = |(key, value): (RecordKey, Vec<u8>)| proto::records_change::Put { key: key.into(), value };
        proto::RecordsChange {
            conditions: change.conditions.into_iter().map(Into::into).collect(),
            command: change.command.map(|command| Box::new(encode_request(command))),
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
            command: change
                .command
                .map(|command| decode_request(required("RecordsChange.command", command.request)?))
                .transpose()?,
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
