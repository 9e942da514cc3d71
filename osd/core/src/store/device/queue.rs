//! The queue in front of the device: which operation goes next, and how many are in flight.
//!
//! Q1: the device has at most `depth` operations, and each class at most its own limit.
//! Q2: the most urgent class goes first, but a waiting class is passed over only a bounded number of times. So no class starves.
//! Q3: on a seeking disk, bulk work does not start while a more urgent operation is in flight, except by Q2. A client request
//!     therefore waits for about one seek of recovery or scrub.
//! Q4: the queue only delays operations. That is safe because operations in flight may take effect in any order anyway, and a flush
//!     covers only writes that have completed.

use std::collections::VecDeque;

/// Who waits for a disk operation, from the most urgent to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IoClass {
    /// Log batches with their data, and flushes.
    Log,
    Client,
    /// A client's read that is long, or scattered over many places. It must not hold up small reads.
    LargeRead,
    /// Checkpoints, and other upkeep of the store that has its own pace.
    Checkpoint,
    Recovery,
    /// Scrubs and rewrites.
    Scrub,
}

const CLASSES: usize = IoClass::Scrub as usize + 1;

impl IoClass {
    pub(super) const ALL: [IoClass; CLASSES] =
        [IoClass::Log, IoClass::Client, IoClass::LargeRead, IoClass::Checkpoint, IoClass::Recovery, IoClass::Scrub];
}

/// The bounds for one kind of disk. The arrays are in the order of [`IoClass`].
#[derive(Debug)]
struct Limits {
    depth: usize,
    in_flight: [usize; CLASSES],
    /// Q3.
    yields: [bool; CLASSES],
    /// Classes before this one skip the queue while it is empty.
    first_queued: IoClass,
    /// Whether bulk work goes in the order of its addresses.
    sorts: bool,
}

impl Limits {
    fn of(is_seeking: bool) -> &'static Limits {
        if is_seeking { &SEEKING } else { &FLASH }
    }
}

/// The bulk classes stay shallow enough for a disk that turns out to seek.
const FLASH: Limits = Limits {
    depth: 512,
    in_flight: [512, 512, 128, 128, 64, 32],
    yields: [false; CLASSES],
    first_queued: IoClass::Recovery,
    sorts: false,
};
/// A SATA drive reorders 32 commands. More would only wait in the kernel, where priorities are unknown.
const SEEKING: Limits = Limits {
    depth: 32,
    in_flight: [32, 32, 8, 8, 8, 8],
    yields: [false, false, true, false, true, true],
    first_queued: IoClass::LargeRead,
    sorts: true,
};

/// Q2: a waiting class goes next after this many more urgent operations.
const PASSED_MAX: [u32; CLASSES] = [0, 2, 2, 2, 4, 16];
/// Recovery and scrub have one operation in flight on a seeking disk, until this many have started without a client's in between.
const QUIET_AFTER: u32 = 256;

/// How a class's operations are sorted into sweeps of the head.
#[derive(Clone, Copy, Debug)]
struct Sweeps {
    len_max: usize,
    /// Arrivals ahead of the head join a sweep until it has started this many operations. Others wait for the next
    /// sweep, so none is overtaken for ever.
    open_for: usize,
}

/// One scattered chunk at a time, so that chunks complete one by one and their pushes do not come in bursts.
const BACKGROUND_SWEEPS: Sweeps = Sweeps { len_max: 1024, open_for: 0 };
/// The 16 MiB that one client may be reading, however scattered they are.
const CLIENT_SWEEPS: Sweeps = Sweeps { len_max: 4096, open_for: 64 };

#[derive(Debug)]
struct Lane<T> {
    /// Each with its address. Others depend on these, so they go first.
    urgent: VecDeque<(u64, T)>,
    waiting: VecDeque<(u64, T)>,
    /// The length of the sorted front of `waiting`.
    sweep: usize,
    /// The address that the sweep has reached, and the operations that it has started.
    head: u64,
    started: usize,
    has_arrivals: bool,
    passed: u32,
    was_urgent: bool,
}

impl<T> Lane<T> {
    fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.waiting.is_empty()
    }

    fn pop(&mut self, sweeps: Option<Sweeps>) -> Option<(u64, T)> {
        self.passed = 0;
        self.was_urgent = !self.urgent.is_empty();
        if self.was_urgent {
            return self.urgent.pop_front();
        }
        if let Some(sweeps) = sweeps {
            self.plan_sweep(sweeps);
            self.started += 1;
        }
        self.pop_waiting()
    }

    fn plan_sweep(&mut self, Sweeps { len_max, open_for }: Sweeps) {
        if self.sweep == 0 {
            (self.head, self.started) = (0, 0);
        } else if !self.has_arrivals || self.started >= open_for {
            return;
        }
        let (head, list) = (self.head, self.waiting.make_contiguous());
        list[self.sweep..].sort_by_key(|(at, _)| *at < head);
        self.sweep += list[self.sweep..].iter().take(len_max - self.sweep).take_while(|(at, _)| *at >= head).count();
        list[..self.sweep].sort_by_key(|(at, _)| *at);
        self.has_arrivals = false;
    }

    fn pop_waiting(&mut self) -> Option<(u64, T)> {
        self.sweep = self.sweep.saturating_sub(1);
        let next = self.waiting.pop_front().inspect(|(at, _)| self.head = *at);
        if self.waiting.is_empty() {
            self.waiting.shrink_to(BACKGROUND_SWEEPS.len_max);
        }
        next
    }
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    limits: &'static Limits,
    lanes: [Lane<T>; CLASSES],
    waiting: usize,
    in_flight: [usize; CLASSES],
    total: usize,
    /// Operations started since the last one of the log or a client.
    quiet: u32,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue::new(false)
    }
}

impl<T> Queue<T> {
    pub(super) fn new(is_seeking: bool) -> Queue<T> {
        let lane = |_| Lane {
            urgent: VecDeque::new(),
            waiting: VecDeque::new(),
            sweep: 0,
            head: 0,
            started: 0,
            has_arrivals: false,
            passed: 0,
            was_urgent: false,
        };
        let (limits, lanes) = (Limits::of(is_seeking), std::array::from_fn(lane));
        Queue { limits, lanes, waiting: 0, in_flight: [0; CLASSES], total: 0, quiet: 0 }
    }

    pub(super) fn set_seeking(&mut self, is_seeking: bool) {
        self.limits = Limits::of(is_seeking);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    /// Counts an operation as in flight if it need not wait. Otherwise the caller has to [`Queue::push`] it.
    #[inline]
    pub(super) fn try_bypass(&mut self, class: IoClass) -> bool {
        let may = self.waiting == 0
            && self.total < self.limits.depth
            && class < self.limits.first_queued
            && self.has_room(class as usize);
        if may {
            self.in_flight[class as usize] += 1;
            self.total += 1;
            self.quiet = 0;
        }
        may
    }

    pub(super) fn push(&mut self, class: IoClass, at: u64, is_urgent: bool, item: T) {
        let lane = &mut self.lanes[class as usize];
        lane.has_arrivals = true;
        let list = if is_urgent { &mut lane.urgent } else { &mut lane.waiting };
        list.push_back((at, item));
        self.waiting += 1;
    }

    /// Moves the urgent operation at this address up to `class`, if it waits in a lower one.
    pub(super) fn promote(&mut self, at: u64, class: IoClass) {
        let mut lower = self.lanes[class as usize + 1..].iter_mut().map(|lane| &mut lane.urgent);
        let found = lower.find_map(|list| list.remove(list.iter().position(|(other, _)| *other == at)?));
        self.lanes[class as usize].urgent.extend(found);
    }

    /// Takes the next operation that may start now, with the number to hand to [`Queue::on_completed`].
    pub(super) fn pop(&mut self) -> Option<(u8, T)> {
        if self.total >= self.limits.depth {
            return None;
        }
        let ready = (0..CLASSES).filter(|nth| !self.lanes[*nth].is_empty() && self.has_room(*nth));
        let overdue = ready.clone().rfind(|nth| self.is_overdue(*nth));
        let nth = overdue.or_else(|| ready.clone().find(|nth| !self.must_yield(*nth)))?;
        let is_bulk = nth > IoClass::Client as usize;
        let sweeps = if nth == IoClass::LargeRead as usize { CLIENT_SWEEPS } else { BACKGROUND_SWEEPS };
        let (_, item) = self.lanes[nth].pop((self.limits.sorts && is_bulk).then_some(sweeps))?;
        for lane in self.lanes[nth + 1..].iter_mut().filter(|lane| !lane.is_empty()) {
            lane.passed = lane.passed.saturating_add(1);
        }
        self.quiet = if is_bulk { self.quiet.saturating_add(1) } else { 0 };
        self.waiting -= 1;
        self.in_flight[nth] += 1;
        self.total += 1;
        Some((nth as u8, item))
    }

    /// Takes the next operation of a class's sweep if `take` accepts it, to be done as part of the one before. An urgent
    /// one is no part of the sweep, and stays alone.
    pub(super) fn pop_in_sweep<R>(&mut self, class: IoClass, take: impl FnOnce(&T) -> Option<R>) -> Option<R> {
        let lane = &mut self.lanes[class as usize];
        let taken = take(&lane.waiting.front().filter(|_| lane.sweep > 0 && !lane.was_urgent)?.1)?;
        lane.pop_waiting();
        self.waiting -= 1;
        Some(taken)
    }

    #[inline]
    pub(super) fn on_completed(&mut self, class: u8) {
        self.in_flight[usize::from(class)] -= 1;
        self.total -= 1;
    }

    #[inline]
    fn has_room(&self, nth: usize) -> bool {
        self.in_flight[nth] < self.limits.in_flight[nth]
    }

    fn is_overdue(&self, nth: usize) -> bool {
        self.lanes[nth].passed >= PASSED_MAX[nth]
    }

    /// Q3
    fn must_yield(&self, nth: usize) -> bool {
        let is_beside_clients = nth >= IoClass::Recovery as usize && self.quiet < QUIET_AFTER;
        let counted = if is_beside_clients { nth + 1 } else { nth };
        self.limits.yields[nth] && self.in_flight[..counted].iter().any(|count| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::IoClass::*;
    use super::*;

    fn start_all<T>(queue: &mut Queue<T>) -> Vec<T> {
        std::iter::from_fn(|| queue.pop()).map(|(_, item)| item).collect()
    }

    #[test]
    fn every_class_gets_a_share_of_a_saturated_disk_and_the_depth_is_bounded() {
        for is_seeking in [false, true] {
            let (mut queue, mut served, mut in_flight) = (Queue::new(is_seeking), [0; CLASSES], VecDeque::new());
            for class in IoClass::ALL {
                (0..20_000).for_each(|at| queue.push(class, at, false, class));
            }
            for _ in 0..10_000 {
                in_flight.extend(start_all(&mut queue));
                assert_eq!(in_flight.len(), queue.limits.depth);
                let done = in_flight.pop_front().expect("the disk is busy");
                queue.on_completed(done as u8);
                served[done as usize] += 1;
            }
            assert!(served.iter().all(|count| *count >= 400), "{served:?}");
            assert!(served[Log as usize] > 3 * served[Scrub as usize], "{served:?}");
        }
    }

    #[test]
    fn a_scrub_sweeps_a_seeking_disk_and_leaves_it_to_clients() {
        let mut queue = Queue::new(true);
        (0..1000).rev().for_each(|at| queue.push(Scrub, at, false, at));
        assert_eq!(start_all(&mut queue), [0]);
        queue.push(Client, 5000, false, 5000);
        assert_eq!(start_all(&mut queue), [5000]);
        queue.on_completed(Scrub as u8);
        assert!(start_all(&mut queue).is_empty(), "the client's read is in flight");
        queue.on_completed(Client as u8);
        for at in 1..u64::from(QUIET_AFTER) {
            assert_eq!(start_all(&mut queue), [at]);
            queue.on_completed(Scrub as u8);
        }
        assert_eq!(start_all(&mut queue).len(), 8, "an idle drive gets enough to reorder");
    }

    #[test]
    fn a_sweep_takes_in_what_arrives_ahead_of_it_but_not_for_ever() {
        let (mut queue, mut order) = (Queue::new(true), Vec::new());
        [100, 1000].into_iter().for_each(|at| queue.push(LargeRead, at, false, at));
        while let Some((class, at)) = queue.pop().filter(|(_, at)| *at != 5) {
            queue.on_completed(class);
            order.push(at);
            queue.push(LargeRead, at + 1, false, at + 1);
            if at == 100 {
                queue.push(LargeRead, 5, false, 5);
            }
            assert!(order.len() <= CLIENT_SWEEPS.open_for + 2, "a stream holds the head: {order:?}");
        }
        assert!(order.is_sorted() && order.starts_with(&[100, 101, 102]), "{order:?}");
    }

    #[test]
    fn an_index_page_of_a_scrub_moves_up_when_a_client_needs_it() {
        let mut queue = Queue::new(true);
        assert!(queue.try_bypass(Client));
        queue.push(Scrub, 7, true, 7);
        assert!(start_all(&mut queue).is_empty());
        queue.promote(7, Client);
        assert_eq!(queue.pop(), Some((Client as u8, 7)));
    }
}
