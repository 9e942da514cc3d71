//! These tests run in simulated time, with a timer that fires at whole milliseconds as tokio's does.

use super::*;
use ashlar_types::Duration;
use ashlar_types::qos::{Qos, Setting};
use bytes::Bytes;

const GIB: u64 = 1 << 30;
const SECOND: u64 = 1_000_000;

fn limits(text: &str) -> Limits {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("a pair"));
    let settings: Vec<Setting> = pairs.map(|(name, value)| Setting::new(name, value).expect("good")).collect();
    Qos::default().with(&settings).expect("good").limits
}

fn of_volume(text: &str) -> Terms {
    Terms { volume_limits: limits(text), ..Terms::default() }
}

fn read(block: u64, len: u32) -> BlockOp {
    BlockOp::Read { offset: block * 4096, len }
}

fn write(block: u64) -> BlockOp {
    BlockOp::Write { offset: block * 4096, data: Bytes::from_static(&[0; 4096]) }
}

/// Clients that each keep 32 requests in flight, at a disk that takes no time.
struct Load {
    limiter: Limiter,
    now: Tick,
    ops: Vec<BlockOp>,
    in_flight: Vec<usize>,
    /// The timer's resolution in microseconds.
    resolution: u64,
}

impl Load {
    fn new(terms: &Terms, ops: &[BlockOp]) -> Load {
        let mut limiter = Limiter::default();
        limiter.set(Tick(0), terms, 10 * GIB);
        Load { limiter, now: Tick(0), ops: ops.to_vec(), in_flight: vec![0; ops.len()], resolution: 1000 }
    }

    /// Runs for `seconds`, and returns how many requests of each client were released.
    fn run(&mut self, seconds: u64) -> Vec<u64> {
        let (end, mut done) = (self.now + Duration(seconds * SECOND), vec![0; self.ops.len()]);
        while self.now < end {
            while let Some(client) = self.in_flight.iter().position(|count| *count < 32) {
                match self.limiter.admit(self.now, BlockRequest { tag: client as u64, op: self.ops[client].clone() }) {
                    Some(_) => done[client] += 1,
                    None => self.in_flight[client] += 1,
                }
            }
            match self.limiter.release(self.now) {
                Some(request) => {
                    done[request.tag as usize] += 1;
                    self.in_flight[request.tag as usize] -= 1;
                }
                None => {
                    let next = self.limiter.next_release().expect("requests wait");
                    assert!(next > self.now, "a wake-up that releases nothing would spin");
                    self.now = next.up_to_multiple_of(Duration(self.resolution)).min(end);
                }
            }
        }
        done
    }

    fn rest(&mut self, seconds: u64) {
        while let Some(next) = self.limiter.next_release() {
            self.now = self.now.max(next);
            self.limiter.release(self.now).expect("it is time");
        }
        self.in_flight.fill(0);
        self.now = self.now + Duration(seconds * SECOND);
    }
}

#[track_caller]
fn assert_near(found: u64, expected: u64) {
    assert!(found.abs_diff(expected) * 50 <= expected, "{found} is not within 2 % of {expected}");
}

#[test]
fn a_burst_has_its_rate_and_its_length_and_each_later_second_the_sustained_rate() {
    let terms = of_volume("total_iops_sec=5000 total_iops_sec_max=10000 total_iops_sec_max_length=4");
    let mut load = Load::new(&terms, &[read(0, 4096)]);
    for expected in [10_000, 10_000, 10_000, 10_000, 5000, 5000, 5000] {
        assert_near(load.run(1)[0], expected);
    }
    // Two idle seconds earn two seconds of burst, and no idle time earns more than four.
    for (rest, burst) in [(2, 2), (3600, 4)] {
        load.rest(rest);
        assert_near(load.run(burst)[0], burst * 10_000);
        assert_near(load.run(1)[0], 5000);
    }
}

#[test]
fn a_late_timer_costs_nothing() {
    let mut load = Load::new(&of_volume("total_iops_sec=5000"), &[read(0, 4096)]);
    load.resolution = 50_000;
    assert_near(load.run(5)[0], 25_000);
}

#[test]
fn the_tightest_limit_that_applies_decides() {
    let shared = Terms { other_attachments: 3, ..of_volume("total_iops_sec=2000") };
    let own = |text| {
        let mut terms = shared.clone();
        terms.policy.limits = limits(text);
        terms
    };
    let zeroes = |keep_allocated| BlockOp::WriteZeroes { offset: 0, len: 1 << 20, keep_allocated };
    for (terms, op, per_second) in [
        (of_volume("read_iops_sec=900 total_iops_sec=1000 write_iops_sec=1"), read(0, 4096), 900),
        (of_volume("write_iops_sec=900 write_bytes_sec=2MiB read_bytes_sec=1"), write(0), 512),
        (of_volume("read_bytes_sec=100MiB"), read(0, 1 << 20), 100),
        (of_volume("total_iops_sec=1000 size_iops_sec=4096"), read(0, 10_240), 400),
        (of_volume("total_iops_sec=1000 size_iops_sec=4096"), read(0, 512), 1000),
        (of_volume("total_iops_sec_per_gb=30"), write(0), 300),
        (of_volume("write_iops_sec=700 total_bytes_sec=100MiB"), zeroes(false), 700),
        (of_volume("write_iops_sec=700 total_bytes_sec=100MiB"), zeroes(true), 100),
        (own("total_iops_sec=600"), write(0), 500),
        (own("total_iops_sec=400"), write(0), 400),
    ] {
        assert_near(Load::new(&terms, &[op]).run(2)[0], 2 * per_second);
    }
}

#[test]
fn reads_do_not_wait_for_limited_writes_and_both_share_a_total() {
    let ops = [read(0, 4096), write(1)];
    let done = Load::new(&of_volume("write_iops_sec=100 total_iops_sec=2000"), &ops).run(5);
    assert_near(done[0], 9500);
    assert_near(done[1], 500);
    let done = Load::new(&of_volume("total_iops_sec=2000"), &ops).run(5);
    done.into_iter().for_each(|count| assert_near(count, 5000));
}

#[test]
fn a_new_limit_applies_at_once_and_repeating_a_limit_earns_no_burst() {
    let bursty = of_volume("total_iops_sec=1000 total_iops_sec_max=3000");
    let mut load = Load::new(&bursty, &[write(0)]);
    assert_near(load.run(2)[0], 4000);
    for (terms, size, expected) in [
        (bursty.clone(), GIB, 1000),
        (of_volume("total_iops_sec_per_gb=200"), GIB, 200),
        (of_volume("total_iops_sec_per_gb=200"), 20 * GIB, 4000),
    ] {
        load.limiter.set(load.now, &terms, size);
        assert_near(load.run(1)[0], expected);
    }
    load.limiter.set(load.now, &Terms::default(), GIB);
    assert_eq!(std::iter::from_fn(|| load.limiter.release(load.now)).count(), 32);
    assert!(load.limiter.is_unused());
}

#[test]
fn a_request_larger_than_a_second_of_the_limit_gets_through_and_a_flush_never_waits() {
    let mut limiter = Limiter::default();
    limiter.set(Tick(0), &of_volume("total_bytes_sec=1MiB"), GIB);
    let mut admit = |op| limiter.admit(Tick(0), BlockRequest { tag: 0, op }).is_some();
    assert_eq!([admit(read(0, 32 << 20)), admit(write(0)), admit(BlockOp::Flush)], [true, false, true]);
    assert_near(limiter.next_release().expect("one waits").0, 32 * SECOND);
}

#[test]
fn overlapping_requests_keep_their_order_however_many_wait() {
    for (text, blocks) in [("write_iops_sec=50", 64), ("read_iops_sec=50", 64), ("write_iops_sec=50", 100_000)] {
        let mut limiter = Limiter::default();
        limiter.set(Tick(0), &of_volume(text), GIB);
        let mut random = 1u64;
        let mut draw = |_| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let block = (random >> 33) % blocks;
            if random >> 63 == 0 { read(block, 8192) } else { write(block) }
        };
        let mut ops: Vec<BlockOp> = (0..2 * COMPARED_MAX + 200).map(&mut draw).collect();
        // These two overlap, but are too far apart in the queue to be compared.
        ops.insert(9, write(200_000));
        ops.push(read(200_000, 1));
        let requests = (0..).zip(&ops).map(|(tag, op)| BlockRequest { tag, op: op.clone() });
        let mut order: Vec<u64> =
            requests.filter_map(|request| limiter.admit(Tick(0), request)).map(|r| r.tag).collect();
        while let Some(next) = limiter.next_release() {
            order.push(limiter.release(next).expect("it is time").tag);
        }
        assert_eq!(order.len(), ops.len());
        assert!(!order.is_sorted(), "some overtake");
        let demands: Vec<Demand> = ops.iter().map(|op| Demand::of(op).expect("no flush")).collect();
        for (at, first) in order.iter().enumerate() {
            for overtaken in order[at..].iter().filter(|later| *later < first) {
                let (a, b) = (&demands[*first as usize], &demands[*overtaken as usize]);
                let is_apart = a.range.end <= b.range.start || b.range.end <= a.range.start;
                assert!(a.kind != b.kind && is_apart, "{a:?} has overtaken {b:?}");
            }
        }
    }
}
