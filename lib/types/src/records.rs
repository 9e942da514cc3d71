//! Records: small documents by key, in which the volume API keeps what it knows of projects. The metadata service reads only the fields in
//! [`crate::owner`]. They change by transactions that may carry one request to the cluster, so that both take effect in one entry of its log or neither does.

use crate::Revision;
use crate::control::ControlRequest;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Begins the keys of the dashboard's background tasks.
pub const TASK_PREFIX: &str = "admin-task/";

/// 1 to 255 bytes of printable ASCII without spaces. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct RecordKey(Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordKeyError {
    #[error("the key of a record must have 1 to {max} bytes, this has {0}", max = RecordKey::BYTES_MAX)]
    Length(usize),
    #[error("{0:?} in {1:?}: the key of a record can contain only printable ASCII without spaces")]
    Character(char, String),
}

impl RecordKey {
    pub const BYTES_MAX: usize = 255;

    pub fn new(text: &str) -> Result<RecordKey, RecordKeyError> {
        if text.is_empty() || text.len() > RecordKey::BYTES_MAX {
            return Err(RecordKeyError::Length(text.len()));
        }
        check_characters(text)?;
        Ok(RecordKey(text.into()))
    }

    /// No key comes before it.
    pub fn first() -> RecordKey {
        RecordKey("!".into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn check_characters(text: &str) -> Result<(), RecordKeyError> {
    match text.chars().find(|c| !c.is_ascii_graphic()) {
        Some(bad) => Err(RecordKeyError::Character(bad, text.chars().take(40).collect())),
        None => Ok(()),
    }
}

impl Serialize for RecordKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl TryFrom<String> for RecordKey {
    type Error = RecordKeyError;
    fn try_from(text: String) -> Result<RecordKey, RecordKeyError> {
        RecordKey::new(&text)
    }
}

impl std::str::FromStr for RecordKey {
    type Err = RecordKeyError;
    fn from_str(text: &str) -> Result<RecordKey, RecordKeyError> {
        RecordKey::new(text)
    }
}

impl From<RecordKey> for String {
    fn from(key: RecordKey) -> String {
        key.as_str().to_owned()
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub key: RecordKey,
    /// Of the change that put it last.
    pub revision: Revision,
    #[serde(with = "crate::tagged::binary")]
    pub value: Bytes,
}

/// What has to be so for a change to take effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The record was last put by the change of this revision; 0: there is none.
    At { key: RecordKey, revision: Revision },
    /// Nothing whose key begins with this has been put or deleted after this revision.
    Unchanged { prefix: String, since: Revision },
}

/// As what it is told to whom it is a surprise.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Condition::At { key, revision: Revision(0) } => write!(f, "the record {key} already exists"),
            Condition::At { key, revision } => write!(f, "the record {key} is no longer at {revision}"),
            Condition::Unchanged { prefix, since } => {
                write!(f, "records whose keys begin with {prefix:?} may have changed since {since}")
            }
        }
    }
}

/// All of it in one entry of the log, or nothing: the conditions are checked, then the command is applied, then records are put and deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsChange {
    pub conditions: Vec<Condition>,
    /// What an operator could ask of the cluster, and changes it. If it is refused, that is the answer.
    pub command: Option<ControlRequest>,
    #[serde(with = "puts")]
    pub put: Vec<(RecordKey, Vec<u8>)>,
    /// What is not there may be deleted too.
    pub delete: Vec<RecordKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordsChangeError {
    #[error("a change can have at most {max} {what}, this has {count}", max = RecordsChange::KEYS_MAX)]
    Count { what: &'static str, count: usize },
    #[error("the record {key} has {bytes} bytes; at most {max} are allowed", max = RecordsChange::VALUE_BYTES_MAX)]
    Value { key: RecordKey, bytes: usize },
    #[error("the records of a change can have at most {max} bytes, these have {bytes}", max = RecordsChange::BYTES_MAX)]
    Bytes { bytes: usize },
    #[error("the record {key} is changed twice by one change")]
    Twice { key: RecordKey },
    #[error("{prefix:?} is not a valid record key prefix")]
    Prefix { prefix: String },
    #[error("a change of records can include only an operator request that modifies the cluster")]
    Command,
}

impl RecordsChange {
    /// Records put and deleted; conditions as well.
    pub const KEYS_MAX: usize = 1000;
    /// One record.
    pub const VALUE_BYTES_MAX: usize = 256 << 10;
    /// Allowed on top of that. An operator's rename lengthens records, and a report that could not be
    /// applied would block all changes of the API.
    pub const RENAME_BYTES: usize = 4 << 10;
    /// Keys and values together.
    pub const BYTES_MAX: usize = 1 << 20;

    /// All that can be wrong with it whatever the state is. `value_bytes_max` limits each record.
    pub fn check(&self, value_bytes_max: usize) -> Result<(), RecordsChangeError> {
        use RecordsChangeError as E;
        for (what, count) in [("records", self.put.len() + self.delete.len()), ("conditions", self.conditions.len())] {
            if count > RecordsChange::KEYS_MAX {
                return Err(E::Count { what, count });
            }
        }
        let mut keys = BTreeSet::new();
        if let Some(key) = self.keys().find(|key| !keys.insert(*key)) {
            return Err(E::Twice { key: key.clone() });
        }
        if let Some((key, value)) = self.put.iter().find(|(_, value)| value.len() > value_bytes_max) {
            return Err(E::Value { key: key.clone(), bytes: value.len() });
        }
        let values: usize = self.put.iter().map(|(_, value)| value.len()).sum();
        let bytes = values + self.keys().map(|key| key.as_str().len()).sum::<usize>();
        if bytes > RecordsChange::BYTES_MAX {
            return Err(E::Bytes { bytes });
        }
        for condition in &self.conditions {
            if let Condition::Unchanged { prefix, .. } = condition
                && (prefix.len() > RecordKey::BYTES_MAX || check_characters(prefix).is_err())
            {
                return Err(E::Prefix { prefix: prefix.chars().take(40).collect() });
            }
        }
        if self.command.as_ref().is_some_and(|command| !command.properties().goes_with_records) {
            return Err(E::Command);
        }
        Ok(())
    }

    fn keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.put.iter().map(|(key, _)| key).chain(&self.delete)
    }
}

/// What has changed since a revision, in the order of the changes; each record as it is now, and where its last change stands. What one change
/// did is never told in two answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsDelta {
    /// Who takes this in has all changes up to here. It also rises by what changes no record.
    pub revision: Revision,
    /// Begins from nothing: who asked drops all that he has first.
    pub whole: bool,
    /// To be handed back with `revision` by the next question.
    pub whole_at: Revision,
    pub records: Vec<Record>,
    pub gone: Vec<RecordKey>,
    /// There is more at once: ask again.
    pub more: bool,
}

/// Encodes each value that a change puts as one piece.
mod puts {
    use super::RecordKey;
    use crate::tagged::binary;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize)]
    struct Given<'a>(&'a RecordKey, #[serde(with = "binary")] &'a [u8]);

    #[derive(Deserialize)]
    struct Taken(RecordKey, #[serde(with = "binary")] Vec<u8>);

    pub fn serialize<S: Serializer>(put: &[(RecordKey, Vec<u8>)], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(put.iter().map(|(key, value)| Given(key, value)))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(RecordKey, Vec<u8>)>, D::Error> {
        let put = Vec::<Taken>::deserialize(deserializer)?;
        Ok(put.into_iter().map(|Taken(key, value)| (key, value)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Name;

    fn key(text: &str) -> RecordKey {
        RecordKey::new(text).expect("a good key")
    }

    fn refusal(change: RecordsChange) -> String {
        change.check(RecordsChange::VALUE_BYTES_MAX).expect_err("refused").to_string()
    }

    #[test]
    fn keys_are_printable_and_bounded() {
        assert!(RecordKey::new("volumes/5d1c~{}").is_ok() && RecordKey::new(&"k".repeat(255)).is_ok());
        assert_eq!(RecordKey::new(""), Err(RecordKeyError::Length(0)));
        assert_eq!(RecordKey::new(&"k".repeat(256)), Err(RecordKeyError::Length(256)));
        for bad in ["a b", "a\n", "\u{e9}", "\u{7f}"] {
            assert!(matches!(RecordKey::new(bad), Err(RecordKeyError::Character(..))), "{bad:?}");
        }
        let all: Vec<String> = (0..128u8).map(|byte| char::from(byte).to_string()).collect();
        let first = all.iter().filter_map(|text| RecordKey::new(text).ok()).min();
        assert_eq!(first, Some(RecordKey::first()));
    }

    #[test]
    fn a_change_has_limits() {
        let put = |count: usize, bytes: usize| RecordsChange {
            put: (0..count).map(|i| (key(&format!("{i:04}")), vec![7; bytes])).collect(),
            ..RecordsChange::default()
        };
        assert_eq!(put(1000, 0).check(RecordsChange::VALUE_BYTES_MAX), Ok(()));
        assert_eq!(put(4, (256 << 10) - 4).check(RecordsChange::VALUE_BYTES_MAX), Ok(()));
        assert!(refusal(put(1001, 0)).contains("at most 1000 records, this has 1001"));
        assert!(refusal(put(1, (256 << 10) + 1)).contains("at most 262144 are allowed"));
        assert_eq!(put(1, 260 << 10).check(260 << 10), Ok(()));
        assert!(put(1, (260 << 10) + 1).check(260 << 10).is_err());
        assert!(refusal(put(4, 256 << 10)).contains("at most 1048576 bytes, these have 1048592"));
        let deleted = RecordsChange { delete: vec![key("0000")], ..put(1, 1) };
        assert!(refusal(deleted).contains("0000 is changed twice"));
        let unchanged = |prefix: &str| RecordsChange {
            conditions: vec![Condition::Unchanged { prefix: prefix.to_owned(), since: Revision(1) }],
            ..RecordsChange::default()
        };
        assert_eq!(unchanged("").check(RecordsChange::VALUE_BYTES_MAX), Ok(()));
        assert!(refusal(unchanged("a b")).contains("not a valid record key prefix"));
    }

    #[test]
    fn a_change_carries_what_operators_ask() {
        let carries = |command| {
            RecordsChange { command: Some(command), ..RecordsChange::default() }.check(RecordsChange::VALUE_BYTES_MAX)
        };
        let name = Name::new("v").expect("a good name");
        assert_eq!(carries(ControlRequest::VolumeExtend { name, size: 512 }), Ok(()));
        for refused in [
            ControlRequest::VolumeList,
            ControlRequest::OsdCreate { host: "h".into() },
            ControlRequest::RecordsChange(Box::default()),
        ] {
            assert_eq!(carries(refused), Err(RecordsChangeError::Command));
        }
    }
}
