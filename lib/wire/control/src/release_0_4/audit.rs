//! `ashlar_types::audit`.

use super::ProtoError;
use crate::proto;
use ashlar_types::audit::{AuditEntry, AuditHash, AuditPage};

impl From<AuditPage> for proto::AuditPage {
    fn from(page: AuditPage) -> Self {
        let entry = |AuditEntry { number, at, by, what, refused, previous, hash }| proto::audit_page::Entry {
            number,
            at,
            by,
            what,
            refused,
            previous: previous.into(),
            hash: hash.into(),
        };
        proto::AuditPage { entries: page.entries.into_iter().map(entry).collect(), newest: page.newest }
    }
}

impl TryFrom<proto::AuditPage> for AuditPage {
    type Error = ProtoError;
    fn try_from(page: proto::AuditPage) -> Result<Self, ProtoError> {
        let entry = |proto::audit_page::Entry { number, at, by, what, refused, previous, hash }| {
            let (previous, hash) = (digest("AuditPage.previous", &previous)?, digest("AuditPage.hash", &hash)?);
            Ok(AuditEntry { number, at, by, what, refused, previous, hash })
        };
        Ok(AuditPage {
            entries: page.entries.into_iter().map(entry).collect::<Result<_, ProtoError>>()?,
            newest: page.newest,
        })
    }
}

fn digest(field: &'static str, bytes: &[u8]) -> Result<AuditHash, ProtoError> {
    bytes.try_into().map_err(|_| ProtoError::Length { field, found: bytes.len(), expected: size_of::<AuditHash>() })
}
