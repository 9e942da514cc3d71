//! The history of one volume: checks each block for linearizability, and each copy for being the volume at one moment.
//!
//! Times are nanoseconds since the run began, and no two are equal. The memory does not grow with the run: a read that
//! overlaps no other request of its block proves the block's value, so what came before it is checked and forgotten.

mod moments;

use ashlar_history::{Access, RegisterOp, Value, Verdict, check_register};
use moments::Writes;
use std::collections::BTreeSet;
use std::ops::Range;

/// A write that failed, or whose connection broke, may take effect for this long.
const UNANSWERED_NANOS: u64 = 600_000_000_000;
const EVIDENCE_LINES: usize = 24;

/// What no correct disk could have done.
#[derive(Debug)]
pub struct Violation {
    pub what: String,
    pub evidence: Vec<String>,
}

#[derive(Debug)]
struct Block {
    /// The value before `requests`, and the time of the read that proved it.
    proven: (Value, u64),
    /// The requests that have ended, each with its gateway.
    requests: Vec<(RegisterOp, usize)>,
    in_flight: u32,
    writes: Writes,
}

#[derive(Debug)]
pub struct History {
    blocks: Vec<Block>,
    gateways: Vec<String>,
    /// The times from which copies that are not checked yet may be.
    marks: BTreeSet<u64>,
    /// The checks that had too many possible orders to finish.
    pub undecided: u64,
}

impl History {
    pub fn new(contents: &[Value], gateways: Vec<String>) -> History {
        let block = |value: &Value| Block {
            proven: (*value, 0),
            requests: Vec::new(),
            in_flight: 0,
            writes: Writes::new(*value),
        };
        History { blocks: contents.iter().map(block).collect(), gateways, marks: BTreeSet::new(), undecided: 0 }
    }

    /// `written` is `None` for a read. Call it before the request is sent.
    pub fn begin(&mut self, range: Range<usize>, written: Option<Value>, invoked: u64) {
        for block in &mut self.blocks[range] {
            block.in_flight += 1;
            if let Some(value) = written {
                block.writes.begin(value, invoked);
            }
        }
    }

    /// `acknowledged` is `None` if the outcome is unknown.
    pub fn end_write(
        &mut self,
        range: Range<usize>,
        value: Value,
        via: usize,
        invoked: u64,
        acknowledged: Option<u64>,
    ) {
        let (until, answered) = (acknowledged.unwrap_or(invoked + UNANSWERED_NANOS), acknowledged.is_some());
        let horizon = self.marks.first().copied().unwrap_or(invoked);
        for block in &mut self.blocks[range] {
            block.in_flight -= 1;
            block.requests.push((RegisterOp { access: Access::Write(value), invoked, until, answered }, via));
            block.writes.end(invoked, until, answered, horizon);
        }
    }

    pub fn abandon_read(&mut self, range: Range<usize>) {
        self.blocks[range].iter_mut().for_each(|block| block.in_flight -= 1);
    }

    pub fn end_read(&mut self, first: usize, values: &[Value], via: usize, span: Range<u64>) -> Result<(), Violation> {
        for (index, value) in (first..).zip(values) {
            let block = &mut self.blocks[index];
            block.in_flight -= 1;
            let overlaps = |(op, _): &(RegisterOp, usize)| op.answered && op.until > span.start;
            let is_alone = block.in_flight == 0 && !block.requests.iter().any(overlaps);
            if is_alone && block.requests.is_empty() && block.proven.0 == *value {
                block.proven.1 = span.end;
                continue;
            }
            let read =
                RegisterOp { access: Access::Read(*value), invoked: span.start, until: span.end, answered: true };
            block.requests.push((read, via));
            if is_alone {
                self.settle(index, *value, &span)?;
            }
        }
        Ok(())
    }

    /// Checks a block up to a read that was alone, and keeps only the writes that may still take effect.
    fn settle(&mut self, index: usize, value: Value, read: &Range<u64>) -> Result<(), Violation> {
        let block = &mut self.blocks[index];
        let ops: Vec<RegisterOp> = block.requests.iter().map(|(op, _)| *op).collect();
        match check_register(block.proven.0, &ops) {
            Ok(verdict) => self.undecided += u64::from(verdict == Verdict::Unknown),
            Err(contradiction) => return Err(self.explain(index, contradiction.at)),
        }
        block.requests.retain(|(op, _)| {
            let Access::Write(written) = op.access else { return false };
            let was_seen = || written != Value::ZERO && ops.iter().any(|other| other.access == Access::Read(written));
            !op.answered && op.until > read.start && !was_seen()
        });
        block.requests.shrink_to_fit();
        block.proven = (value, read.end);
        Ok(())
    }

    fn explain(&self, index: usize, at: u64) -> Violation {
        let block = &self.blocks[index];
        let mut requests = block.requests.clone();
        requests.sort_by_key(|(op, _)| op.invoked);
        let end = (requests.partition_point(|(op, _)| op.invoked <= at) + EVIDENCE_LINES / 3).min(requests.len());
        let start = end.saturating_sub(EVIDENCE_LINES);
        let mut evidence = vec![format!("{}: the block held {}", seconds(block.proven.1), contents(block.proven.0))];
        evidence.extend((start > 0).then(|| format!("({start} requests are left out)")));
        evidence.extend(requests[start..end].iter().map(|(op, via)| {
            let what = match op.access {
                Access::Read(value) => format!("a read returned {}", contents(value)),
                Access::Write(value) if op.answered => format!("{} was acknowledged", contents(value)),
                Access::Write(value) => format!("{} was sent, with an unknown outcome", contents(value)),
                other => unreachable!("no client makes {other:?}"),
            };
            format!("{} to {}, through {}: {what}", seconds(op.invoked), seconds(op.until), self.gateways[*via])
        }));
        let what = format!("block {index} is not linearizable: a write was lost, or a read returned stale data");
        Violation { what, evidence }
    }

    /// Keeps what is needed to check a copy that is taken from `at` on.
    pub fn mark(&mut self, at: u64) {
        self.marks.insert(at);
    }

    pub fn unmark(&mut self, at: u64) {
        self.marks.remove(&at);
    }

    /// Requires that the whole volume could have been `image` at one moment of `span`, whose start must be marked.
    pub fn check_copy(&self, image: &[Value], span: Range<u64>) -> Result<(), Violation> {
        assert!(self.marks.contains(&span.start), "the history of this time may be forgotten");
        if image.len() != self.blocks.len() {
            let what = format!("it has {} blocks instead of {}", image.len(), self.blocks.len());
            return Err(Violation { what, evidence: Vec::new() });
        }
        let mut evidence = vec![format!("the copy was taken from {} to {}", seconds(span.start), seconds(span.end))];
        let mut possible = vec![span];
        for (index, (block, value)) in self.blocks.iter().zip(image).enumerate() {
            let held = block.writes.moments_of(*value);
            let left = moments::intersect(&possible, &held);
            if left != possible {
                // The last lines name the blocks that have narrowed the time most.
                if evidence.len() == EVIDENCE_LINES {
                    evidence.remove(1);
                }
                evidence.push(format!("block {index} has {}, {}", contents(*value), moments::describe(&held)));
            }
            if left.is_empty() {
                let what = format!("it is not the volume at any one moment: block {index} does not fit");
                return Err(Violation { what, evidence });
            }
            possible = left;
        }
        Ok(())
    }
}

fn contents(value: Value) -> String {
    if value == Value::ZERO { "zeroes".to_owned() } else { format!("write {value:?}") }
}

fn seconds(nanos: u64) -> String {
    format!("{:.6} s", nanos as f64 / 1e9)
}

#[cfg(test)]
mod tests;
