//! The moments at which a block can have held a value, by its writes alone.

use super::seconds;
use ashlar_history::Value;
use std::ops::Range;

#[derive(Clone, Copy, Debug)]
struct Written {
    value: Value,
    invoked: u64,
    /// The last moment at which it can have taken effect.
    until: u64,
    is_acknowledged: bool,
}

/// The writes of one block that a copy can still show, in the order in which they began.
#[derive(Debug)]
pub struct Writes {
    all: Vec<Written>,
    prune_at: usize,
}

impl Writes {
    pub fn new(first: Value) -> Writes {
        Writes { all: vec![Written { value: first, invoked: 0, until: 0, is_acknowledged: true }], prune_at: 3 }
    }

    pub fn begin(&mut self, value: Value, invoked: u64) {
        self.all.push(Written { value, invoked, until: u64::MAX, is_acknowledged: false });
    }

    /// No copy that is still to be checked is older than `horizon`.
    pub fn end(&mut self, invoked: u64, until: u64, is_acknowledged: bool, horizon: u64) {
        let write = self.all.iter_mut().rfind(|write| write.invoked == invoked).expect("it is kept while in flight");
        (write.until, write.is_acknowledged) = (until, is_acknowledged);
        if self.all.len() >= self.prune_at {
            let settled = self.all.iter().rfind(|write| write.is_acknowledged && write.until < horizon);
            let replaced_before = settled.map_or(0, |write| write.invoked);
            self.all.retain(|write| write.until >= replaced_before);
            self.prune_at = 2 * self.all.len().max(2);
            self.all.shrink_to(self.prune_at);
        }
    }

    /// From the start of each write of `value` until a write that began after it was acknowledged. They are sorted and
    /// do not overlap.
    pub fn moments_of(&self, value: Value) -> Vec<Range<u64>> {
        let mut moments: Vec<Range<u64>> = Vec::new();
        for write in self.all.iter().filter(|write| write.value == value) {
            let later = self.all.iter().filter(|other| other.is_acknowledged && other.invoked > write.until);
            let end = later.map(|other| other.until).min().unwrap_or(u64::MAX);
            match moments.last_mut() {
                Some(last) if write.invoked <= last.end => last.end = last.end.max(end),
                _ => moments.push(write.invoked..end),
            }
        }
        moments
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.all.len()
    }
}

pub fn intersect(some: &[Range<u64>], others: &[Range<u64>]) -> Vec<Range<u64>> {
    let pairs = some.iter().flat_map(|a| others.iter().map(move |b| a.start.max(b.start)..a.end.min(b.end)));
    pairs.filter(|range| !range.is_empty()).collect()
}

pub fn describe(moments: &[Range<u64>]) -> String {
    let one = |range: &Range<u64>| match range.end {
        u64::MAX => format!("from {} on", seconds(range.start)),
        end => format!("from {} to {}", seconds(range.start), seconds(end)),
    };
    match moments {
        [] => "which the volume did not hold at that time".to_owned(),
        _ => format!("which the volume can have held {}", Vec::from_iter(moments.iter().map(one)).join(" and ")),
    }
}
