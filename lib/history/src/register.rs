//! The accesses of one register (a block or a sector), and what becomes of writes that were never answered.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What was written: unique for each write of a register, but for zero, which every block holds at first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub u64);

impl Value {
    pub const ZERO: Value = Value(0);
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read(Value),
    Write(Value),
    /// A compare-and-write that was done: both at one moment.
    Replace {
        expected: Value,
        value: Value,
    },
    /// One that was not: something else was there.
    Other(Value),
}

/// Times are positions in the history: no two are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegisterOp {
    pub access: Access,
    pub invoked: u64,
    /// The latest moment at which it can have taken effect: its answer, a fence, or `u64::MAX`.
    pub until: u64,
    /// Whether it was answered with success. An unanswered write may never take effect; unanswered reads don't belong here.
    pub answered: bool,
}

/// Reads of one value in one span of time are one: reads of a snapshot are all of the moment at which it was taken.
pub fn without_repetitions(ops: &[RegisterOp]) -> Vec<RegisterOp> {
    let mut seen = BTreeSet::new();
    let is_new = |op: &&RegisterOp| match op.access {
        Access::Read(value) => seen.insert((op.invoked, op.until, value)),
        _ => true,
    };
    ops.iter().filter(is_new).copied().collect()
}

/// The same accesses of a register that at first holds zero, where none of them writes zero.
pub fn beginning_with_zero(initial: Value, mut ops: Vec<RegisterOp>) -> Vec<RegisterOp> {
    const NOWHERE: Value = Value(u64::MAX);
    for op in &mut ops {
        op.access = match op.access {
            Access::Read(value) if value == initial => Access::Read(Value::ZERO),
            Access::Read(Value::ZERO) => Access::Read(NOWHERE),
            access => access,
        };
    }
    ops
}

/// An unanswered write with a value of its own either was seen, then it did happen, before the first who saw it was done;
/// or it wasn't, then nobody can tell and it is left out. It stays if somebody was told that there was something else than he expected: it may have been that.
/// Unanswered zeroes stay as they are.
pub fn settle_unanswered(ops: &[RegisterOp]) -> Vec<RegisterOp> {
    let first_seen = first_seen(ops);
    let may_be_met = ops.iter().any(|op| matches!(op.access, Access::Other(_)));
    ops.iter()
        .filter_map(|op| match op.access {
            Access::Write(value) | Access::Replace { value, .. } if !op.answered && value != Value::ZERO => {
                match first_seen.get(&value) {
                    Some(seen) => Some(RegisterOp { until: op.until.min(*seen), answered: true, ..*op }),
                    None => may_be_met.then_some(*op),
                }
            }
            _ => Some(*op),
        })
        .collect()
}

/// By when each value was seen for the first time: by a read, or by who replaced it.
fn first_seen(ops: &[RegisterOp]) -> BTreeMap<Value, u64> {
    let mut first_seen: BTreeMap<Value, u64> = BTreeMap::new();
    for op in ops {
        if let Access::Read(value) = op.access {
            let seen = first_seen.entry(value).or_insert(op.until);
            *seen = (*seen).min(op.until);
        }
    }
    // Whether an unanswered one was done, only who has seen its value may tell; which may be another such.
    loop {
        let mut is_news = false;
        for op in ops {
            let Access::Replace { expected, value } = op.access else { continue };
            let Some(until) = first_seen.get(&value).copied().or(op.answered.then_some(op.until)) else { continue };
            let seen = first_seen.entry(expected).or_insert(u64::MAX);
            is_news |= op.until.min(until) < *seen;
            *seen = op.until.min(until).min(*seen);
        }
        if !is_news {
            return first_seen;
        }
    }
}
