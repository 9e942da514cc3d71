//! The audit trail: who changed what and when, as a chain in which each entry's hash covers all entries before it.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// SHA-256. The first entry follows all zeroes.
pub type AuditHash = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Counts from 1. From level 8 on, a full trail also drops entries between those that it keeps.
    pub number: u64,
    /// Seconds since 1970 by the leader's clock.
    pub at: u64,
    pub by: String,
    pub what: String,
    pub refused: bool,
    pub previous: AuditHash,
    pub hash: AuditHash,
}

/// A stretch of the trail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPage {
    pub entries: Vec<AuditEntry>,
    /// The number of the trail's last entry; 0 while it is empty.
    pub newest: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    #[error("entry {0} was altered: its hash does not match its contents")]
    Altered(u64),
    #[error("entry {found} follows entry {after}: entries are missing or out of order")]
    Gap { after: u64, found: u64 },
    #[error("entry {0} does not continue the entry before it: one of the two belongs to a different history")]
    Forked(u64),
}

impl AuditEntry {
    /// The entry that follows `last`.
    pub fn after(last: Option<&AuditEntry>, at: u64, by: String, what: String, refused: bool) -> AuditEntry {
        let (number, previous) = last.map_or((1, [0; 32]), |last| (last.number + 1, last.hash));
        let entry = AuditEntry { number, at, by, what, refused, previous, hash: [0; 32] };
        AuditEntry { hash: entry.digest(), ..entry }
    }

    /// Whether it is whole, and follows `last` where that is known.
    pub fn verify(&self, last: Option<&AuditEntry>) -> Result<(), ChainError> {
        match last {
            _ if self.hash != self.digest() => Err(ChainError::Altered(self.number)),
            Some(last) if last.number.checked_add(1) != Some(self.number) => {
                Err(ChainError::Gap { after: last.number, found: self.number })
            }
            Some(last) if last.hash != self.previous => Err(ChainError::Forked(self.number)),
            _ => Ok(()),
        }
    }

    /// docs/guide/audit.md specifies these bytes for those who verify with tools of their own.
    fn digest(&self) -> AuditHash {
        let mut hash = Sha256::new();
        hash.update(self.previous);
        for number in [self.number, self.at, u64::from(self.refused), self.by.len() as u64] {
            hash.update(number.to_le_bytes());
        }
        hash.update(&self.by);
        hash.update(&self.what);
        hash.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(last: Option<&AuditEntry>, what: &str) -> AuditEntry {
        AuditEntry::after(last, 7, "admin".into(), what.into(), false)
    }

    #[test]
    fn every_field_is_covered_by_the_hash() {
        let changes: [fn(&mut AuditEntry); 6] = [
            |e| e.number += 1,
            |e| e.at += 1,
            |e| e.refused = true,
            |e| e.previous[0] = 1,
            |e| e.what.push('x'),
            |e| (e.by, e.what) = ("admi".into(), "nwhat".into()),
        ];
        for change in changes {
            let mut entry = after(None, "what");
            change(&mut entry);
            assert_eq!(entry.verify(None), Err(ChainError::Altered(entry.number)));
        }
    }

    #[test]
    fn removed_and_rewritten_entries_break_the_chain() {
        let first = after(None, "a");
        let second = after(Some(&first), "b");
        let third = after(Some(&second), "c");
        assert_eq!(third.verify(Some(&second)), Ok(()));
        assert_eq!(third.verify(Some(&first)), Err(ChainError::Gap { after: 1, found: 3 }));
        assert_eq!(third.verify(Some(&after(Some(&first), "other"))), Err(ChainError::Forked(3)));
    }
}
