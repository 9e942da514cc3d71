//! Limits a session's operations and bytes per second (docs/guide/qos.md). It has no I/O or clock.
//!
//! M1: a request is released when none of its buckets is in debt, and is then charged in full. So a request of any size
//!     gets through.
//! M2: reads keep their order, and so do writes. One kind may overtake the other unless their ranges overlap (V3).
//! M3: no request is refused or copied. The queues hold only what callers have in flight, which the callers bound.

mod bucket;
#[cfg(test)]
mod tests;

use super::Delay;
use ashlar_types::export::Terms;
use ashlar_types::qos::{Limits, Rate};
use ashlar_types::{BlockOp, BlockRequest, Tick};
use bucket::{Bucket, UNIT};
use std::collections::VecDeque;
use std::ops::Range;

/// A new request is compared with this many waiting requests of the other kind. Older ones count as overlapping.
const COMPARED_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
}

impl Kind {
    fn other(self) -> Kind {
        if self == Kind::Read { Kind::Write } else { Kind::Read }
    }
}

/// The properties of a request that determine its cost and order.
#[derive(Clone, Debug)]
struct Demand {
    kind: Kind,
    range: Range<u64>,
    /// The bytes that are transferred or stored.
    bytes: u64,
}

impl Demand {
    /// Returns `None` for a flush, which is free and concerns only completed writes.
    fn of(op: &BlockOp) -> Option<Demand> {
        let (kind, offset, len, has_data) = match op {
            BlockOp::Flush => return None,
            BlockOp::Read { offset, len } => (Kind::Read, offset, u64::from(*len), true),
            BlockOp::Extents { offset, len } | BlockOp::Layers { offset, len, .. } => (Kind::Read, offset, *len, false),
            BlockOp::Write { offset, data }
            | BlockOp::Fill { offset, data }
            | BlockOp::CompareAndWrite { offset, data, .. } => (Kind::Write, offset, data.len() as u64, true),
            BlockOp::Discard { offset, len } => (Kind::Write, offset, *len, false),
            BlockOp::WriteZeroes { offset, len, keep_allocated } => (Kind::Write, offset, *len, *keep_allocated),
        };
        Some(Demand { kind, range: *offset..offset.saturating_add(len), bytes: if has_data { len } else { 0 } })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Volume,
    Attachment,
}

/// Identifies one of the twelve limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Scope {
    owner: Owner,
    /// `None` for a limit on reads and writes together.
    kind: Option<Kind>,
    counts_bytes: bool,
}

#[derive(Debug)]
struct Limit {
    scope: Scope,
    operation_bytes: u32,
    bucket: Bucket,
}

impl Limit {
    /// The request's cost in tokens, of which one operation or byte takes [`UNIT`].
    fn cost(&self, demand: &Demand) -> i128 {
        let bytes = i128::from(demand.bytes) * UNIT;
        match (self.scope.kind.is_none_or(|kind| kind == demand.kind), self.scope.counts_bytes) {
            (false, _) => 0,
            (true, true) => bytes,
            (true, false) => bytes.checked_div(self.operation_bytes.into()).unwrap_or(0).max(UNIT),
        }
    }
}

#[derive(Debug)]
struct Waiter {
    /// Rises from 1 in the order of submission.
    number: u64,
    /// Requests of the other kind up to this number go first (M2).
    after: u64,
    since: Tick,
    demand: Demand,
    request: BlockRequest,
}

/// A token-bucket rate limiter that delays requests to enforce the QoS limits of a volume and its attachment.
#[derive(Debug, Default)]
pub struct Limiter {
    limits: Vec<Limit>,
    /// The waiting requests, indexed by [`Kind`].
    queues: [VecDeque<Waiter>; 2],
    last_number: u64,
    filled_at: Tick,
    delay: Delay,
}

impl Limiter {
    /// Sets the limits for a volume of `size` bytes. An existing limit keeps its credit or debt, and a new one starts
    /// with a full burst.
    pub fn set(&mut self, now: Tick, terms: &Terms, size: u64) {
        self.fill(now);
        let before = std::mem::take(&mut self.limits);
        let parts = u64::from(terms.other_attachments) + 1;
        for (owner, limits, parts) in
            [(Owner::Volume, &terms.volume_limits, parts), (Owner::Attachment, &terms.policy.limits, 1)]
        {
            for (kind, counts_bytes, rate) in rates(limits) {
                let scope = Scope { owner, kind, counts_bytes };
                let Some(mut bucket) = Bucket::new(&rate, size, parts) else { continue };
                if let Some(old) = before.iter().find(|old| old.scope == scope) {
                    bucket.continue_from(&old.bucket);
                }
                self.limits.push(Limit { scope, operation_bytes: limits.operation_bytes, bucket });
            }
        }
    }

    /// Whether there are no limits and no waiting requests.
    pub fn is_unused(&self) -> bool {
        self.limits.is_empty() && self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty)
    }

    /// Returns the request if it may proceed now. Otherwise queues it for [`Limiter::release`].
    pub fn admit(&mut self, now: Tick, request: BlockRequest) -> Option<BlockRequest> {
        let Some(demand) = Demand::of(&request.op) else { return Some(request) };
        self.fill(now);
        if self.is_empty() && self.ready_at(&demand) <= now {
            self.charge(&demand);
            return Some(request);
        }
        let mut others = self.queues[demand.kind.other() as usize].iter().rev().enumerate();
        let overlaps = |other: &Demand| other.range.start < demand.range.end && demand.range.start < other.range.end;
        let after = others.find(|(age, other)| *age == COMPARED_MAX || overlaps(&other.demand));
        let after = after.map_or(0, |(_, other)| other.number);
        self.last_number += 1;
        let waiter = Waiter { number: self.last_number, after, since: now, demand, request };
        self.queues[waiter.demand.kind as usize].push_back(waiter);
        None
    }

    /// Dequeues the oldest request that may proceed now.
    pub fn release(&mut self, now: Tick) -> Option<BlockRequest> {
        self.fill(now);
        let ready = self.heads().filter(|head| self.ready_at(&head.demand) <= now);
        let kind = ready.min_by_key(|head| head.number)?.demand.kind;
        let Waiter { demand, request, since, .. } = self.queues[kind as usize].pop_front()?;
        self.delay.add(now - since);
        self.charge(&demand);
        Some(request)
    }

    /// Takes the waiting time of the requests that were released since the previous call.
    pub(super) fn take_delay(&mut self) -> Delay {
        std::mem::take(&mut self.delay)
    }

    /// When [`Limiter::release`] will next return a request, if any is waiting.
    pub fn next_release(&self) -> Option<Tick> {
        self.heads().map(|head| self.ready_at(&head.demand)).min()
    }

    /// The queue heads that wait for no other request. The older of the two heads always qualifies.
    fn heads(&self) -> impl Iterator<Item = &Waiter> {
        let is_free = |head: &&Waiter| {
            self.queues[head.demand.kind.other() as usize].front().is_none_or(|other| other.number > head.after)
        };
        self.queues.iter().filter_map(VecDeque::front).filter(is_free)
    }

    fn ready_at(&self, demand: &Demand) -> Tick {
        let waits = self.limits.iter().filter(|limit| limit.cost(demand) > 0).map(|limit| limit.bucket.wait());
        self.filled_at + waits.max().unwrap_or_default()
    }

    fn charge(&mut self, demand: &Demand) {
        for limit in &mut self.limits {
            limit.bucket.take(limit.cost(demand));
        }
    }

    fn fill(&mut self, now: Tick) {
        let (elapsed, is_backlogged) = (now - self.filled_at, !self.is_empty());
        self.filled_at = self.filled_at.max(now);
        self.limits.iter_mut().for_each(|limit| limit.bucket.fill(elapsed, is_backlogged));
    }
}

/// Lists each rate with the kind of request that it applies to, and whether it counts bytes.
fn rates(limits: &Limits) -> [(Option<Kind>, bool, Rate); 6] {
    [
        (Some(Kind::Read), false, limits.read_iops),
        (Some(Kind::Write), false, limits.write_iops),
        (None, false, limits.total_iops),
        (Some(Kind::Read), true, limits.read_bytes),
        (Some(Kind::Write), true, limits.write_bytes),
        (None, true, limits.total_bytes),
    ]
}
