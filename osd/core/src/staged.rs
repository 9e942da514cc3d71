//! The copies of writes that clients in this site have sent ahead of the primary's prepare (R23).
//!
//! A copy changes nothing by itself, and may be dropped at any time: the data then comes from the primary, and so does
//! the acknowledgement.

use crate::ConnId;
use ashlar_types::{Duration, OpId, OpNumber, Tick};
use bytes::Bytes;
use std::collections::BTreeMap;

const EXPIRY: Duration = Duration::from_millis(3000);
const BYTES_MAX: usize = 128 << 20;
const COPIES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(crate) struct StagedCopies {
    copies: BTreeMap<OpId, StagedCopy>,
    bytes: usize,
}

#[derive(Debug)]
struct StagedCopy {
    conn: ConnId,
    since: Tick,
    payload: Bytes,
}

impl StagedCopies {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    pub(crate) fn insert(&mut self, conn: ConnId, op: OpId, payload: Bytes, since: Tick) {
        self.remove(op);
        if self.copies.len() < COPIES_MAX {
            // An entry without data shows that waiting for it is useless.
            let payload = if self.bytes + payload.len() <= BYTES_MAX { payload } else { Bytes::new() };
            self.bytes += payload.len();
            self.copies.insert(op, StagedCopy { conn, since, payload });
        }
    }

    pub(crate) fn payload(&self, op: OpId) -> Option<&Bytes> {
        self.copies.get(&op).map(|copy| &copy.payload)
    }

    /// Returns the client's connection.
    pub(crate) fn remove(&mut self, op: OpId) -> Option<ConnId> {
        let copy = self.copies.remove(&op)?;
        self.bytes -= copy.payload.len();
        Some(copy.conn)
    }

    /// Drops the session's earlier copies. No prepare claims those of refused writes, as in a full pool.
    pub(crate) fn remove_before(&mut self, op: OpId) {
        while let Some((&answered, _)) = self.copies.range(OpId { number: OpNumber(0), ..op }..op).next() {
            self.remove(answered);
        }
    }

    pub(crate) fn expire(&mut self, now: Tick) {
        self.copies.retain(|_, copy| now < copy.since + EXPIRY);
        self.bytes = self.copies.values().map(|copy| copy.payload.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::SessionId;

    #[test]
    fn unclaimed_copies_are_bounded_and_dropped() {
        let op = |session, number| OpId { session: SessionId(session), number: OpNumber(number) };
        let (mut staged, payload) = (StagedCopies::default(), Bytes::from(vec![1; 1 << 20]));
        for number in 0..COPIES_MAX as u64 {
            for session in [1, 2] {
                staged.insert(ConnId(session), op(session, number), payload.clone(), Tick(0));
            }
        }
        assert_eq!((staged.copies.len(), staged.bytes), (COPIES_MAX, BYTES_MAX));
        staged.remove_before(op(2, 63));
        let lengths = [op(1, 62), op(2, 62), op(2, 63), op(2, 64)].map(|op| staged.payload(op).map(Bytes::len));
        assert_eq!(lengths, [Some(1 << 20), None, Some(1 << 20), Some(0)]);
        assert_eq!(staged.bytes, 65 << 20);
        staged.expire(Tick(0) + EXPIRY);
        assert!(staged.is_empty() && staged.bytes == 0);
    }
}
