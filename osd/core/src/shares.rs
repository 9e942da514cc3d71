//! Which volume's request goes to its PG next, where volumes with shares compete: reservations first, then by weight, after mClock (Gulati,
//! Merchant, Varman 2010). Only so many requests are in the PGs at a time, so that the queue forms here. Why: docs/internals/osd.md#shares.
//!
//! Z1: the requests of a volume keep their order, and nothing about one is judged before it leaves. To the PGs, waiting here is a slow
//! network: fencing, epochs and retries (R10) need to know nothing of it.
//! Z2: nothing waits for longer than [`WAIT_MAX`], and at most [`WAITING_MAX`] requests or [`WAITING_BYTES_MAX`] bytes wait beyond a batch.
//! Z3: nothing waits unless two volumes are at work here, one of which has a share.
//! Called by `Osd`. Knows nothing of placement groups.

#[cfg(test)]
mod tests;

use crate::ConnId;
use ashlar_types::qos::Share;
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, OpId, OsdId, PoolId, Tick, VolumeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Well within a client's patience, after which it would send the request again.
const WAIT_MAX: Duration = Duration::from_millis(400);
const WAITING_MAX: usize = 8192;
const WAITING_BYTES_MAX: u64 = 256 << 20;
/// A request that is unanswered for so long waits for something else than the disk, such as a member that hangs, and makes room.
const SERVICE_MAX: Duration = Duration::from_millis(200);
/// A volume is at work for one to two times this after a request.
const ACTIVE: Duration = Duration::from_millis(1000);
/// A request counts once more for each so many bytes.
const BYTES_PER_COST: u32 = 64 << 10;
/// How far a volume may be behind or ahead of its reservation, in nanoseconds.
const RESERVATION_SLACK: u64 = 100_000_000;
/// After a moment without a waiting request a volume may catch up what this OSD serves in this time, so long the others wait for it at most. Its client
/// may have lost the processor for some slices, in which a fast disk does hundreds of requests.
const CATCH_UP: Duration = Duration::from_millis(20);
/// The cost that it may catch up however slow the disk is.
const CATCH_UP_COST_MIN: u128 = 16;

/// A request that is sent again on a newer connection is another one here.
type RequestId = (ConnId, OpId);

/// A share as it counts on this OSD.
#[derive(Clone, Copy, Debug)]
struct Claim {
    /// Virtual time for each unit of cost.
    stride: u128,
    /// Nanoseconds for each unit of cost that is reserved here.
    interval: Option<u64>,
}

impl Claim {
    fn of_weight(weight: u32) -> Claim {
        Claim { stride: (1 << 40) / u128::from(weight.max(1)), interval: None }
    }
}

#[derive(Debug)]
struct Waiter<T> {
    since: Tick,
    id: RequestId,
    bytes: u32,
    request: T,
}

/// A volume that is at work here.
#[derive(Debug)]
struct Flow<T> {
    claim: Claim,
    queue: VecDeque<Waiter<T>>,
    /// The virtual time of its next request.
    tag: u128,
    /// From then on, in nanoseconds, it has had less than is reserved.
    due: u64,
    seen_at: Tick,
}

/// The volumes that have a request waiting, in the three orders in which they are served.
#[derive(Debug, Default)]
struct Orders {
    age: BTreeSet<(Tick, VolumeId)>,
    reservation: BTreeSet<(u64, VolumeId)>,
    weight: BTreeSet<(u128, VolumeId)>,
}

impl Orders {
    fn insert<T>(&mut self, volume: VolumeId, flow: &Flow<T>) {
        let Some(first) = flow.queue.front() else { return };
        self.age.insert((first.since, volume));
        self.weight.insert((flow.tag, volume));
        if flow.claim.interval.is_some() {
            self.reservation.insert((flow.due, volume));
        }
    }

    fn remove<T>(&mut self, volume: VolumeId, flow: &Flow<T>) {
        let Some(first) = flow.queue.front() else { return };
        self.age.remove(&(first.since, volume));
        self.weight.remove(&(flow.tag, volume));
        self.reservation.remove(&(flow.due, volume));
    }
}

/// See the header of this file. `T` is a request.
#[derive(Debug)]
pub(crate) struct Shares<T> {
    depth: usize,
    /// Of the volumes that have a share.
    claims: BTreeMap<VolumeId, Claim>,
    flows: BTreeMap<VolumeId, Flow<T>>,
    /// Z3.
    is_contended: bool,
    sweep_at: Tick,
    orders: Orders,
    virtual_now: u128,
    /// The cost served in the last period of [`CATCH_UP`] and in the one that ends at `period_end`.
    served: [u128; 2],
    period_end: Tick,
    waiting: usize,
    waiting_bytes: u64,
    /// What the PGs were given and have not answered, oldest first.
    serving: VecDeque<(Tick, RequestId)>,
}

impl<T> Shares<T> {
    /// `depth`: requests in the PGs at a time.
    pub(crate) fn new(depth: usize) -> Shares<T> {
        assert!(depth > 0, "something is served");
        Shares {
            depth,
            claims: BTreeMap::new(),
            flows: BTreeMap::new(),
            is_contended: false,
            sweep_at: Tick(0),
            orders: Orders::default(),
            virtual_now: 0,
            served: [0; 2],
            period_end: Tick(0),
            waiting: 0,
            waiting_bytes: 0,
            serving: VecDeque::new(),
        }
    }

    /// Chunks are spread evenly over PGs, so of a reservation this OSD keeps the part that it leads of the pool's PGs.
    pub(crate) fn on_view(&mut self, view: &ClusterView, me: OsdId) {
        let shares = view.shares.iter().flatten();
        if self.claims.is_empty() && shares.clone().next().is_none() {
            return;
        }
        let mut led: BTreeMap<PoolId, u64> = BTreeMap::new();
        view.pgs.values().filter(|pg| pg.primary == Some(me)).for_each(|pg| *led.entry(pg.pg.pool).or_default() += 1);
        let claim = |pool: &PoolId, share: &Share| {
            let all = view.pools.get(pool).map_or(1, |pool| u64::from(pool.pg_count));
            let own = led.get(pool).copied().unwrap_or(0) * u64::from(share.reserved_iops);
            Claim { interval: (all * 1_000_000_000).checked_div(own), ..Claim::of_weight(share.weight) }
        };
        self.claims = shares.map(|(volume, (pool, share))| (*volume, claim(pool, share))).collect();
        if self.claims.is_empty() {
            self.serving.clear();
        }
        for (volume, flow) in &mut self.flows {
            self.orders.remove(*volume, flow);
            flow.claim = claim_of(&self.claims, *volume);
            // What it owes by an earlier, lower weight is forgiven.
            flow.tag = flow.tag.min(self.virtual_now + flow.claim.stride * CATCH_UP_COST_MIN);
            self.orders.insert(*volume, flow);
        }
        self.judge_contention();
    }

    /// No volume has a share and nothing waits: requests needn't be offered.
    pub(crate) fn is_unused(&self) -> bool {
        self.claims.is_empty() && self.waiting == 0
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting > 0
    }

    pub(crate) fn is_serving(&self) -> bool {
        !self.serving.is_empty()
    }

    /// Gives the request back if it needn't wait. `bytes`: that it moves.
    pub(crate) fn offer(&mut self, now: Tick, volume: VolumeId, id: RequestId, bytes: u32, request: T) -> Option<T> {
        if now >= self.sweep_at {
            self.sweep_at = now + ACTIVE;
            self.flows.retain(|_, flow| !flow.queue.is_empty() || now < flow.seen_at + ACTIVE);
            self.judge_contention();
        }
        let known = self.flows.len();
        let new =
            || Flow { claim: claim_of(&self.claims, volume), queue: VecDeque::new(), tag: 0, due: 0, seen_at: now };
        self.flows.entry(volume).or_insert_with(new).seen_at = now;
        if self.flows.len() > known && !self.is_contended {
            self.judge_contention();
        }
        if !self.is_contended && self.waiting == 0 {
            return Some(request);
        }
        let flow = self.flows.get_mut(&volume).expect("it was just entered");
        flow.queue.push_back(Waiter { since: now, id, bytes, request });
        if flow.queue.len() == 1 {
            // Who was idle has saved nothing more up.
            let catch_up = self.served[0].max(CATCH_UP_COST_MIN);
            flow.tag = flow.tag.max(self.virtual_now.saturating_sub(flow.claim.stride * catch_up));
            self.orders.insert(volume, flow);
        }
        self.waiting += 1;
        self.waiting_bytes += u64::from(bytes);
        None
    }

    fn judge_contention(&mut self) {
        self.is_contended = self.flows.len() > 1 && self.flows.keys().any(|volume| self.claims.contains_key(volume));
    }

    /// The request that goes to its PG now, if one does.
    pub(crate) fn take(&mut self, now: Tick) -> Option<T> {
        let (since, oldest) = *self.orders.age.first()?;
        while self.serving.front().is_some_and(|(begun, _)| *begun + SERVICE_MAX <= now) {
            self.serving.pop_front();
        }
        let is_full = self.waiting > WAITING_MAX || self.waiting_bytes > WAITING_BYTES_MAX;
        if !self.is_contended || is_full || since + WAIT_MAX <= now {
            return self.take_of(oldest).map(|waiter| waiter.request);
        }
        if self.serving.len() >= self.depth {
            return None;
        }
        let nanos = now.0.saturating_mul(1000);
        let owed = self.orders.reservation.first().filter(|(due, _)| *due <= nanos).map(|(_, volume)| *volume);
        let volume = owed.or(self.orders.weight.first().map(|(_, volume)| *volume))?;
        let waiter = self.take_of(volume)?;
        let cost = u64::from(1 + waiter.bytes / BYTES_PER_COST);
        if now >= self.period_end {
            (self.served, self.period_end) = ([self.served[1], 0], now + CATCH_UP);
        }
        self.served[1] += u128::from(cost);
        let flow = self.flows.get_mut(&volume).expect("a request of it has waited");
        self.orders.remove(volume, flow);
        // All that it gets counts towards its reservation, which so is a floor and no extra.
        let due = flow.due.max(nanos.saturating_sub(RESERVATION_SLACK));
        let spent = flow.claim.interval.unwrap_or(0).saturating_mul(cost);
        flow.due = match owed {
            Some(_) => due.saturating_add(spent),
            None => due.saturating_add(spent).min(due.max(nanos.saturating_add(RESERVATION_SLACK))),
        };
        if owed.is_none() {
            self.virtual_now = self.virtual_now.max(flow.tag);
            flow.tag += flow.claim.stride * u128::from(cost);
        }
        self.orders.insert(volume, flow);
        self.serving.push_back((now, waiter.id));
        Some(waiter.request)
    }

    /// The first request of this volume, whether or not it is its turn.
    pub(crate) fn take_early(&mut self, volume: VolumeId) -> Option<T> {
        self.take_of(volume).map(|waiter| waiter.request)
    }

    fn take_of(&mut self, volume: VolumeId) -> Option<Waiter<T>> {
        let flow = self.flows.get_mut(&volume)?;
        self.orders.remove(volume, flow);
        let waiter = flow.queue.pop_front()?;
        self.orders.insert(volume, flow);
        self.waiting -= 1;
        self.waiting_bytes -= u64::from(waiter.bytes);
        Some(waiter)
    }

    pub(crate) fn on_answered(&mut self, id: RequestId) {
        self.serving.retain(|(_, serving)| *serving != id);
    }

    /// Nothing is answered on a connection that has ended.
    pub(crate) fn forget_closed(&mut self, is_open: impl Fn(ConnId) -> bool) {
        self.serving.retain(|(_, (conn, _))| is_open(*conn));
    }

    /// When [`Shares::take`] has something at the latest.
    pub(crate) fn next(&self, now: Tick) -> Option<Tick> {
        let (since, _) = self.orders.age.first()?;
        let room_at = match self.serving.front() {
            Some((begun, _)) if self.serving.len() >= self.depth => *begun + SERVICE_MAX,
            _ => now,
        };
        Some(room_at.min(*since + WAIT_MAX).max(now))
    }
}

fn claim_of(claims: &BTreeMap<VolumeId, Claim>, volume: VolumeId) -> Claim {
    claims.get(&volume).copied().unwrap_or_else(|| Claim::of_weight(Share::WEIGHT_DEFAULT))
}
