//! Overlapping requests of one attachment take effect in the order of their arrival, unless both only read. A request
//! waits for every earlier conflicting request, whether running or waiting, so none is overtaken.

mod line;

use ashlar_types::FlatMap;
use line::Line;
use std::collections::BTreeMap;

/// A request with this many blockers starts a [`Line`].
const CONTENTION_THRESHOLD: u32 = 128;
/// Up to this many ranges are cheaper to scan than to keep sorted.
const UNSORTED_MAX: usize = 64;

/// The requests that hold or await their range. A volume may have 1,000 connections with 256 requests each, so a
/// request must not be compared with all the others.
#[derive(Debug, Default)]
pub(super) struct RangeLock {
    held: FlatMap<u64, Held>,
    last_key: Option<u64>,
    reads: Ranges,
    writes: Ranges,
    line: Line,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    start: u64,
    end: u64,
    writes: bool,
}

/// Ranges, grouped by length (from `1 << class` to less than twice that) and sorted by start. A range that overlaps a
/// given one starts inside it or less than its own length before it. Within a class, most ranges that start there do
/// overlap.
#[derive(Debug, Default)]
struct Ranges {
    /// Keys and their ranges. Only those that do not fit here go into `classes`.
    unsorted: Vec<(u64, Held)>,
    /// Maps the class, and then start and key, to the range's end. No class is empty.
    classes: BTreeMap<u32, BTreeMap<(u64, u64), u64>>,
}

impl Ranges {
    fn class(held: &Held) -> u32 {
        (held.end - held.start).ilog2()
    }

    fn insert(&mut self, key: u64, held: &Held) {
        if self.unsorted.len() < UNSORTED_MAX {
            return self.unsorted.push((key, *held));
        }
        self.classes.entry(Ranges::class(held)).or_default().insert((held.start, key), held.end);
    }

    fn remove(&mut self, key: u64, held: &Held) {
        if let Some(at) = self.unsorted.iter().position(|(other, _)| *other == key) {
            self.unsorted.swap_remove(at);
            return;
        }
        let class = Ranges::class(held);
        let ranges = self.classes.get_mut(&class).expect("what is removed was inserted");
        ranges.remove(&(held.start, key));
        if ranges.is_empty() {
            self.classes.remove(&class);
        }
    }

    /// Calls `found` with the key of each range that overlaps this one.
    fn find_overlaps(&self, range: &Held, found: &mut impl FnMut(u64)) {
        for (key, other) in &self.unsorted {
            if other.start < range.end && range.start < other.end {
                found(*key);
            }
        }
        if !self.classes.is_empty() {
            self.candidates(range).filter(|(_, end)| *end > range.start).for_each(|(key, _)| found(key));
        }
    }

    /// The keys and ends of all ranges in `classes` that overlap `range`, and of some that end before it.
    fn candidates(&self, range: &Held) -> impl Iterator<Item = (u64, u64)> {
        let (start, end) = (range.start, range.end);
        self.classes.iter().flat_map(move |(class, ranges)| {
            let longest = u64::MAX >> (u64::BITS - 1 - class);
            ranges.range((start.saturating_sub(longest), 0)..(end, 0)).map(|(&(_, key), &end)| (key, end))
        })
    }
}

impl RangeLock {
    /// Adds the newest request, which must not be empty. Returns the number of releases that it must wait for.
    pub(super) fn acquire(&mut self, key: u64, start: u64, len: u64, writes: bool) -> u32 {
        assert!(len > 0, "a request for nothing is answered at once");
        assert!(self.last_key < Some(key), "keys rise in order of arrival");
        self.last_key = Some(key);
        let new = Held { start, end: start + len, writes };
        if !self.line.is_empty() && self.line.join(key, new) {
            return 1;
        }
        let blockers = self.hold(key, new);
        if blockers >= CONTENTION_THRESHOLD {
            self.line.begin(key, new);
        }
        blockers
    }

    /// Inserts a range, and counts its blockers. All ranges that it overlaps are earlier, even if it comes from the
    /// line (N1 in line.rs).
    #[inline]
    fn hold(&mut self, key: u64, new: Held) -> u32 {
        let mut blockers = 0;
        self.find_conflicts(&new, |_| blockers += 1);
        if new.writes { &mut self.writes } else { &mut self.reads }.insert(key, &new);
        self.held.insert(key, new);
        blockers
    }

    /// Removes a request. Calls `released` with each later request that waited for it, and the number of releases that
    /// the later request must wait for instead.
    pub(super) fn release(&mut self, key: u64, mut released: impl FnMut(u64, u32)) {
        let ended = self.held.remove(&key).expect("only what was acquired is released");
        if ended.writes { &mut self.writes } else { &mut self.reads }.remove(key, &ended);
        let mut later = Vec::new();
        self.find_conflicts(&ended, |other| later.extend((other > key).then_some(other)));
        later.sort_unstable();
        later.into_iter().for_each(|later| released(later, 0));
        if !self.line.is_empty() {
            for (later, range) in self.line.leave(key) {
                released(later, self.hold(later, range));
            }
        }
    }

    /// Calls `found` with the keys of the requests that overlap this one, unless both only read.
    fn find_conflicts(&self, with: &Held, mut found: impl FnMut(u64)) {
        if with.writes {
            self.reads.find_overlaps(with, &mut found);
        }
        self.writes.find_overlaps(with, &mut found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_behind_a_waiting_write_waits_too() {
        let mut lock = RangeLock::default();
        assert_eq!(lock.acquire(1, 0, 8, false), 0);
        assert_eq!(lock.acquire(2, 4, 8, true), 1, "the write waits for the read");
        assert_eq!(lock.acquire(3, 11, 1, false), 1, "the later read waits for the waiting write");
        assert_eq!(lock.acquire(4, 0, 4, false), 0, "reads share");
        let mut released = Vec::new();
        lock.release(1, |key, _| released.push(key));
        assert_eq!(released, [2]);
        lock.release(2, |key, _| released.push(key));
        assert_eq!(released, [2, 3]);
    }

    #[test]
    fn neighbours_do_not_wait() {
        let mut lock = RangeLock::default();
        assert_eq!(lock.acquire(1, 0, 512, true), 0);
        assert_eq!(lock.acquire(2, 512, 512, true), 0);
    }

    /// Finds conflicts by comparing every pair.
    fn naive(held: &[(u64, Held)], key: u64, with: &Held) -> Vec<u64> {
        let conflicts =
            |other: &Held| (with.writes || other.writes) && with.start < other.end && other.start < with.end;
        held.iter().filter(|(other, range)| *other != key && conflicts(range)).map(|(other, _)| *other).collect()
    }

    fn rng(mut seed: u64) -> impl FnMut(u64) -> u64 {
        move |bound| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % bound
        }
    }

    #[test]
    fn contended_requests_keep_their_order_wait_only_for_overlaps_and_all_complete() {
        for seed in 0..50 {
            let (mut lock, mut rng, mut has_lined_up) = (RangeLock::default(), rng(seed), false);
            let mut pending: BTreeMap<u64, (Held, u32)> = BTreeMap::new();
            let mut keys = 0..1000;
            while !(keys.is_empty() && pending.is_empty()) {
                let coming = if keys.start == 0 || rng(500) == 0 { 300 } else { rng(2) as usize };
                for key in keys.by_ref().take(coming) {
                    let (start, longest) = (rng(200), [1, 8, 400][rng(3) as usize]);
                    let new = Held { start, end: start + 1 + rng(longest), writes: rng(2) == 0 };
                    pending.insert(key, (new, lock.acquire(key, start, new.end - start, new.writes)));
                }
                has_lined_up |= !lock.line.is_empty();
                let mut running = Vec::new();
                for (key, (own, blockers)) in &pending {
                    let earlier = pending.range(..key).map(|(_, (other, _))| other);
                    let mut overlapped = earlier.filter(|other| other.start < own.end && own.start < other.end);
                    if *blockers == 0 {
                        assert!(overlapped.all(|other| !other.writes && !own.writes), "seed {seed}: {key} overtakes");
                        running.push(*key);
                    } else {
                        assert!(overlapped.next().is_some(), "seed {seed}: {key} waits without an overlap");
                    }
                }
                let Some(ended) = running.get(rng(running.len().max(1) as u64) as usize) else { continue };
                pending.remove(ended);
                lock.release(*ended, |later, instead| {
                    let (_, blockers) = pending.get_mut(&later).expect("pending");
                    *blockers = *blockers - 1 + instead;
                });
            }
            assert!(lock.line.is_empty() && has_lined_up);
        }
    }

    #[test]
    fn ten_thousand_writes_that_all_overlap_wait_for_few_each() {
        let (mut lock, mut waits) = (RangeLock::default(), 0);
        (0..10_000).for_each(|key| assert!(lock.acquire(key, key, 1 << 20, true) <= CONTENTION_THRESHOLD));
        assert_eq!(lock.acquire(10_000, 1 << 30, 1, true), 0, "one elsewhere passes");
        (0..10_000).for_each(|key| lock.release(key, |_, _| waits += 1));
        assert!(waits < 20_000, "{waits}");
    }

    #[test]
    fn conflicts_match_a_pairwise_comparison() {
        let mut rng = rng(1);
        let mut lock = RangeLock::default();
        let mut held: Vec<(u64, Held)> = Vec::new();
        for key in 0..5000 {
            let longest = [1, 8, 100, 5000][rng(4) as usize];
            let len = 1 + rng(longest);
            let start = if rng(50) == 0 { 0 } else { rng(5000) };
            let new = Held { start, end: start + len, writes: rng(3) == 0 };
            let expected = naive(&held, key, &new);
            // Bypass the line, which the contention test covers.
            assert_eq!(lock.hold(key, new) as usize, expected.len());
            held.push((key, new));
            while held.len() > 4 * UNSORTED_MAX || (!held.is_empty() && rng(3) == 0) {
                let (key, ended) = held.remove(rng(held.len() as u64) as usize);
                let mut later = naive(&held, key, &ended);
                later.retain(|other| *other > key);
                let mut released = Vec::new();
                lock.release(key, |key, _| released.push(key));
                assert_eq!(released, later);
            }
        }
        lock.acquire(5000, 0, u64::MAX, true);
        lock.release(5000, |_, _| panic!("there is no later request"));
    }

    #[test]
    fn a_request_looks_at_few_of_a_hundred_thousand_others() {
        let mut lock = RangeLock::default();
        for key in 0..100_000 {
            lock.acquire(key, key * 8192, 4096, key % 2 == 0);
        }
        lock.acquire(100_000, 0, 1 << 40, false);
        let request = Held { start: 50_000 * 8192, end: 50_000 * 8192 + 16_384, writes: true };
        let seen = lock.reads.candidates(&request).count() + lock.writes.candidates(&request).count();
        assert!(seen <= 5, "{seen}");
        assert_eq!(lock.hold(100_001, request), 3);
    }
}
