//! Overlapping requests of one attachment take effect in the order of their arrival, unless both only read.
//! A request waits for each earlier one that it conflicts with, running or waiting itself, so nobody is overtaken.

mod line;

use ashlar_types::FlatMap;
use line::Line;
use std::collections::BTreeMap;

/// A request that waits for so many begins a [`Line`].
const CROWD: u32 = 128;
/// Up to this many ranges are cheaper to scan than to keep sorted.
const UNSORTED_MAX: usize = 64;

/// Requests that hold or await their range. A gateway's volume may have 1,000 connections with 256 requests each, so none of
/// them may look at all the others.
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

/// Ranges of similar length (from `1 << class` to less than twice that) by where they start: those of a class that reach into a
/// given range start inside it or less than their length before it, and of those that start there, most do.
#[derive(Debug, Default)]
struct Ranges {
    /// With their keys. Only what does not fit here goes into `classes`.
    unsorted: Vec<(u64, Held)>,
    /// By class, then start and key; gives the end. No class is empty.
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

    /// Keys and ends of all in `classes` that reach into the range, and of some that end before it.
    fn candidates(&self, range: &Held) -> impl Iterator<Item = (u64, u64)> {
        let (start, end) = (range.start, range.end);
        self.classes.iter().flat_map(move |(class, ranges)| {
            let longest = u64::MAX >> (u64::BITS - 1 - class);
            ranges.range((start.saturating_sub(longest), 0)..(end, 0)).map(|(&(_, key), &end)| (key, end))
        })
    }
}

impl RangeLock {
    /// Takes in a request of at least a byte, later than all before. Gives the number of releases it must await.
    pub(super) fn acquire(&mut self, key: u64, start: u64, len: u64, writes: bool) -> u32 {
        assert!(len > 0, "a request for nothing is answered at once");
        assert!(self.last_key < Some(key), "keys rise in order of arrival");
        self.last_key = Some(key);
        let new = Held { start, end: start + len, writes };
        if !self.line.is_empty() && self.line.join(key, new) {
            return 1;
        }
        let blockers = self.hold(key, new);
        if blockers >= CROWD {
            self.line.begin(key, new);
        }
        blockers
    }

    /// All that it overlaps are earlier, also when it comes out of the line (N1).
    #[inline]
    fn hold(&mut self, key: u64, new: Held) -> u32 {
        let mut blockers = 0;
        self.find_conflicts(&new, |_| blockers += 1);
        if new.writes { &mut self.writes } else { &mut self.reads }.insert(key, &new);
        self.held.insert(key, new);
        blockers
    }

    /// Ends a request; calls `released` with each later one that was waiting for it, and the number of releases that this one awaits instead.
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

    /// Looks at every pair.
    fn naive(held: &[(u64, Held)], key: u64, with: &Held) -> Vec<u64> {
        let conflicts =
            |other: &Held| (with.writes || other.writes) && with.start < other.end && other.start < with.end;
        held.iter().filter(|(other, range)| *other != key && conflicts(range)).map(|(other, _)| *other).collect()
    }

    fn dice(mut seed: u64) -> impl FnMut(u64) -> u64 {
        move |bound| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % bound
        }
    }

    #[test]
    fn in_a_crowd_nobody_overtakes_nobody_waits_without_an_overlap_and_all_end() {
        for seed in 0..50 {
            let (mut lock, mut dice, mut has_lined_up) = (RangeLock::default(), dice(seed), false);
            let mut pending: BTreeMap<u64, (Held, u32)> = BTreeMap::new();
            let mut keys = 0..1000;
            while !(keys.is_empty() && pending.is_empty()) {
                let coming = if keys.start == 0 || dice(500) == 0 { 300 } else { dice(2) as usize };
                for key in keys.by_ref().take(coming) {
                    let (start, longest) = (dice(200), [1, 8, 400][dice(3) as usize]);
                    let new = Held { start, end: start + 1 + dice(longest), writes: dice(2) == 0 };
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
                        assert!(overlapped.next().is_some(), "seed {seed}: {key} waits for nobody");
                    }
                }
                let Some(ended) = running.get(dice(running.len().max(1) as u64) as usize) else { continue };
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
        (0..10_000).for_each(|key| assert!(lock.acquire(key, key, 1 << 20, true) <= CROWD));
        assert_eq!(lock.acquire(10_000, 1 << 30, 1, true), 0, "one elsewhere passes");
        (0..10_000).for_each(|key| lock.release(key, |_, _| waits += 1));
        assert!(waits < 20_000, "{waits}");
    }

    #[test]
    fn finds_what_a_look_at_every_pair_finds() {
        let mut dice = dice(1);
        let mut lock = RangeLock::default();
        let mut held: Vec<(u64, Held)> = Vec::new();
        for key in 0..5000 {
            let longest = [1, 8, 100, 5000][dice(4) as usize];
            let len = 1 + dice(longest);
            let start = if dice(50) == 0 { 0 } else { dice(5000) };
            let new = Held { start, end: start + len, writes: dice(3) == 0 };
            let expected = naive(&held, key, &new);
            // Past the line, which the test of crowds covers.
            assert_eq!(lock.hold(key, new) as usize, expected.len());
            held.push((key, new));
            while held.len() > 4 * UNSORTED_MAX || (!held.is_empty() && dice(3) == 0) {
                let (key, ended) = held.remove(dice(held.len() as u64) as usize);
                let mut later = naive(&held, key, &ended);
                later.retain(|other| *other > key);
                let mut released = Vec::new();
                lock.release(key, |key, _| released.push(key));
                assert_eq!(released, later);
            }
        }
        lock.acquire(5000, 0, u64::MAX, true);
        lock.release(5000, |_, _| panic!("nobody came later"));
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
