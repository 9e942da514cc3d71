//! The condition of `ashlar_types::records` that a refusal names.

use super::{ProtoError, required};
use crate::proto;
use crate::proto::record_condition::{At, Condition as Kind, Unchanged};
use ashlar_types::Revision;
use ashlar_types::records::{Condition, RecordKey};

pub(crate) fn key(field: &'static str, text: &str) -> Result<RecordKey, ProtoError> {
    RecordKey::new(text).map_err(|source| ProtoError::RecordKey { field, source })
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
