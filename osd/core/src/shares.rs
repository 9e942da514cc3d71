//! Schedules the requests of competing volumes with shares: reservations first, then by weight, after mClock (Gulati,
//! Merchant, Varman 2010). The number of requests in the PGs is limited, so that the queue forms here. See
//! docs/internals/osd.md#shares. `Osd` calls this module, which knows nothing of placement groups.
//!
//! - Z1: a volume's requests keep their order, and are not checked before they leave the queue. To the PGs the wait
//!   looks like a slow network, so fencing, epochs and retries (R10) are unaffected.
//! - Z2: no request waits longer than [`WAIT_MAX`], and at most [`WAITING_MAX`] requests or [`WAITING_BYTES_MAX`] bytes
//!   wait beyond one batch.
//! - Z3: no request waits unless two volumes are active on this OSD, and one of them has a share.

#[cfg(test)]
mod tests;

use crate::ConnId;
use ashlar_types::qos::Share;
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, OpId, OsdId, PoolId, Tick, VolumeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Well below the timeout after which a client resends a request.
const WAIT_MAX: Duration = Duration::from_millis(400);
const WAITING_MAX: usize = 8192;
const WAITING_BYTES_MAX: u64 = 256 << 20;
/// A request releases its slot after this long without a reply. It is then waiting for something other than the disk,
/// such as a hung member.
const SERVICE_MAX: Duration = Duration::from_millis(200);
/// A volume counts as active for one to two of these periods after a request.
const ACTIVE: Duration = Duration::from_millis(1000);
/// A request costs one unit, plus one for each multiple of this size.
const BYTES_PER_COST: u32 = 64 << 10;
/// How far a volume may be behind or ahead of its reservation, in nanoseconds.
const RESERVATION_SLACK: u64 = 100_000_000;
/// A volume that was briefly idle may catch up as much as this OSD serves in this time, which bounds the delay for
/// other volumes. Its client may have been descheduled for a few time slices, in which a fast disk serves hundreds of
/// requests.
const CATCH_UP: Duration = Duration::from_millis(20);
/// The cost that a volume may catch up, however slow the disk is.
const CATCH_UP_COST_MIN: u128 = 16;

/// A request that is resent on a newer connection counts as a different request.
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

/// A volume that is active on this OSD.
#[derive(Debug)]
struct Flow<T> {
    claim: Claim,
    queue: VecDeque<Waiter<T>>,
    /// The virtual time of its next request.
    tag: u128,
    /// The time, in nanoseconds, from which the volume has received less than its reservation.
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

/// The scheduler, with one queue of requests of type `T` for each active volume.
#[derive(Debug)]
pub(crate) struct Shares<T> {
    depth: usize,
    /// The claims of the volumes that have a share.
    claims: BTreeMap<VolumeId, Claim>,
    flows: BTreeMap<VolumeId, Flow<T>>,
    /// Whether volumes compete, so that requests must queue (Z3).
    is_contended: bool,
    sweep_at: Tick,
    orders: Orders,
    virtual_now: u128,
    /// The cost served in the last period of [`CATCH_UP`] and in the one that ends at `period_end`.
    served: [u128; 2],
    period_end: Tick,
    waiting: usize,
    waiting_bytes: u64,
    /// The dispatched requests that have no reply yet, oldest first.
    serving: VecDeque<(Tick, RequestId)>,
}

impl<T> Shares<T> {
    /// `depth` is the most requests that the PGs serve at a time.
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

    /// Updates the claims. Chunks are spread evenly over PGs, so this OSD's fraction of a reservation is the fraction
    /// of the pool's PGs that it leads.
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
            // Cancel any debt that the volume incurred under an earlier, lower weight.
            flow.tag = flow.tag.min(self.virtual_now + flow.claim.stride * CATCH_UP_COST_MIN);
            self.orders.insert(*volume, flow);
        }
        self.update_contention();
    }

    /// Whether requests can bypass the scheduler, because no volume has a share and nothing waits.
    pub(crate) fn is_unused(&self) -> bool {
        self.claims.is_empty() && self.waiting == 0
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting > 0
    }

    pub(crate) fn is_serving(&self) -> bool {
        !self.serving.is_empty()
    }

    /// Queues a request that transfers `bytes`, or returns it if it need not wait.
    pub(crate) fn offer(&mut self, now: Tick, volume: VolumeId, id: RequestId, bytes: u32, request: T) -> Option<T> {
        if now >= self.sweep_at {
            self.sweep_at = now + ACTIVE;
            self.flows.retain(|_, flow| !flow.queue.is_empty() || now < flow.seen_at + ACTIVE);
            self.update_contention();
        }
        let known = self.flows.len();
        let new =
            || Flow { claim: claim_of(&self.claims, volume), queue: VecDeque::new(), tag: 0, due: 0, seen_at: now };
        self.flows.entry(volume).or_insert_with(new).seen_at = now;
        if self.flows.len() > known && !self.is_contended {
            self.update_contention();
        }
        if !self.is_contended && self.waiting == 0 {
            return Some(request);
        }
        let flow = self.flows.get_mut(&volume).expect("it was just entered");
        flow.queue.push_back(Waiter { since: now, id, bytes, request });
        if flow.queue.len() == 1 {
            // An idle volume accumulates no credit beyond the catch-up allowance.
            let catch_up = self.served[0].max(CATCH_UP_COST_MIN);
            flow.tag = flow.tag.max(self.virtual_now.saturating_sub(flow.claim.stride * catch_up));
            self.orders.insert(volume, flow);
        }
        self.waiting += 1;
        self.waiting_bytes += u64::from(bytes);
        None
    }

    fn update_contention(&mut self) {
        self.is_contended = self.flows.len() > 1 && self.flows.keys().any(|volume| self.claims.contains_key(volume));
    }

    /// Takes the next request, if one may be dispatched now.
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
        // All service counts towards the reservation, which makes it a minimum and not an addition to the weighted
        // share.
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

    pub(crate) fn on_replied(&mut self, id: RequestId) {
        self.serving.retain(|(_, serving)| *serving != id);
    }

    /// Releases the slots of requests whose connection has closed, since they get no reply.
    pub(crate) fn forget_closed(&mut self, is_open: impl Fn(ConnId) -> bool) {
        self.serving.retain(|(_, (conn, _))| is_open(*conn));
    }

    /// The latest time at which [`Shares::take`] returns a request.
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
