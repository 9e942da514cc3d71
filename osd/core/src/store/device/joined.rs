//! Reads of data that a sweep finds close together, as one device read. The head passes over the gaps anyway, and the
//! drive's few queue entries then stand for as many places, among which it can choose the nearest.

use super::{Device, IoClass, Purpose};
use crate::format::hybrid::Medium;
use crate::{DiskOp, DiskResult};
use bytes::Bytes;

/// About a millisecond of a rotating disk.
const GAP_BYTES_MAX: u64 = 256 << 10;
const JOINED_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Joined {
    class: IoClass,
    /// Each with its offset and length, in that order.
    parts: Vec<(Purpose, u64, u32)>,
}

fn part(purpose: Purpose, op: &DiskOp) -> Option<(Purpose, u64, u32)> {
    let (Purpose::Data { .. }, DiskOp::Read { at, len }) = (purpose, op) else { return None };
    Some((purpose, *at, *len))
}

impl Device {
    /// Extends an operation that is about to start by the reads that follow it in its sweep.
    pub(super) fn join(&mut self, class: IoClass, purpose: Purpose, op: DiskOp) -> (Purpose, DiskOp) {
        // Each push holds up writes at the joining member, so a catch-up beside clients must not come in quicker bursts.
        let Some(first @ (_, at, len)) = part(purpose, &op).filter(|_| class != IoClass::Recovery) else {
            return (purpose, op);
        };
        let (mut parts, mut end) = (Vec::new(), at + u64::from(len));
        while let Some(next @ (_, from, len)) = self.queue.pop_in_sweep(class, |(purpose, op)| {
            let is_near = |from: u64| (at..=end + GAP_BYTES_MAX).contains(&from);
            part(*purpose, op)
                .filter(|(_, from, len)| is_near(*from) && from + u64::from(*len) <= at + JOINED_BYTES_MAX)
        }) {
            self.stats.gap_bytes_read += from.saturating_sub(end);
            end = end.max(from + u64::from(len));
            parts.push(next);
        }
        if parts.is_empty() {
            return (purpose, op);
        }
        parts.insert(0, first);
        self.joined.insert(self.next, Joined { class, parts });
        (Purpose::Joined(self.next), DiskOp::Read { at, len: (end - at) as u32 })
    }

    /// Returns the result of each part. After an error there are none: they are read again one by one, because a bad
    /// sector in a gap or in one part must not fail the others.
    pub(in crate::store) fn split(&mut self, number: u64, result: DiskResult) -> Vec<(Purpose, DiskResult)> {
        let Joined { class, parts } = self.joined.remove(&number).expect("it completes once");
        let begin = parts[0].1;
        // A copy lets go of the gaps, which may be most of the buffer.
        let cut = |bytes: &Bytes, at: u64, len: u32| {
            bytes.get((at - begin) as usize..)?.get(..len as usize).map(Bytes::copy_from_slice)
        };
        let results = result.ok().and_then(|bytes| {
            parts.iter().map(|(purpose, at, len)| Some((*purpose, Ok(cut(&bytes, *at, *len)?)))).collect()
        });
        results.unwrap_or_else(|| {
            for (purpose, at, len) in parts {
                self.queue_of(Medium::Disk).push(class, at, true, (purpose, DiskOp::Read { at, len }));
            }
            Vec::new()
        })
    }
}
