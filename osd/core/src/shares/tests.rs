//! The scheduler alone, in front of a disk that does one request after the other. With a whole OSD: tests/osd/shares.rs.

use super::*;
use ashlar_types::view::{PgConfig, PoolInfo};
use ashlar_types::{BootId, Epoch, Name, OpNumber, PgId, SessionId};

const ME: OsdId = OsdId(1);
const POOL: PoolId = PoolId(1);
/// 10,000 small requests a second.
const MICROS_PER_COST: u64 = 100;

/// This OSD leads one of two PGs. Volumes are numbered from 0.
fn view(shares: &[(u32, u32)]) -> ClusterView {
    let config = |index| {
        let (pg, primary) = (PgId { pool: POOL, index }, OsdId(index));
        let (members, in_sync) = (vec![primary], vec![primary]);
        (
            pg,
            PgConfig {
                pg,
                epoch: Epoch(1),
                members,
                in_sync,
                primary: Some(primary),
                primary_boot: BootId(1),
                min_size: 1,
            },
        )
    };
    let pool = PoolInfo { id: POOL, name: Name::new("p").expect("a name"), replicas: 1, min_size: 1, pg_count: 2 };
    let shares =
        (0..).zip(shares).map(|(id, &(weight, reserved_iops))| (VolumeId(id), (POOL, Share { weight, reserved_iops })));
    let shares = Some(shares.filter(|(_, (_, share))| *share != Share::default()).collect());
    ClusterView { pools: [(POOL, pool)].into(), pgs: [0, 1].map(config).into(), shares, ..ClusterView::default() }
}

struct Bench {
    shares: Shares<(OpId, u32)>,
    now: Tick,
    last_op: u64,
    disk: VecDeque<(OpId, u32)>,
    in_flight: [usize; 3],
    last_done: [u64; 3],
    /// The client of the second volume sends nothing for so many microseconds of every 40,000.
    pause: u64,
}

impl Bench {
    fn new(shares: &[(u32, u32)]) -> Bench {
        let mut scheduler = Shares::new(16);
        scheduler.on_view(&view(shares), ME);
        Bench {
            shares: scheduler,
            now: Tick(1),
            last_op: 0,
            disk: VecDeque::new(),
            in_flight: [0; 3],
            last_done: [0; 3],
            pause: 0,
        }
    }

    /// Says whether it waits.
    fn offer(&mut self, volume: u64, bytes: u32) -> bool {
        self.last_op += 1;
        let op = OpId { session: SessionId(volume), number: OpNumber(self.last_op) };
        let passed = self.shares.offer(self.now, VolumeId(volume), (ConnId(volume), op), bytes, (op, bytes));
        self.disk.extend(passed);
        passed.is_none()
    }

    fn take_all(&mut self) -> usize {
        std::iter::from_fn(|| self.shares.take(self.now)).map(|request| self.disk.push_back(request)).count()
    }

    /// Each volume keeps so many requests of so many bytes in flight. What each gets done a second, over two.
    fn run(&mut self, loads: &[(usize, u32)]) -> Vec<u64> {
        let (end, mut done) = (self.now + Duration::from_millis(2000), vec![0; loads.len()]);
        while self.now < end {
            for (volume, (depth, bytes)) in loads.iter().enumerate() {
                let is_paused = volume == 1 && self.now.0 % 40_000 < self.pause;
                while self.in_flight[volume] < *depth && !is_paused {
                    self.in_flight[volume] += 1;
                    self.offer(volume as u64, *bytes);
                }
            }
            self.take_all();
            let (op, bytes) = self.disk.pop_front().expect("the disk never idles while requests wait");
            self.now = self.now + Duration(MICROS_PER_COST * u64::from(1 + bytes / BYTES_PER_COST));
            self.shares.on_replied((ConnId(op.session.0), op));
            let volume = op.session.0 as usize;
            assert!(std::mem::replace(&mut self.last_done[volume], op.number.0) < op.number.0, "Z1");
            self.in_flight[volume] -= 1;
            done[volume] += 1;
        }
        done.into_iter().map(|count| count / 2).collect()
    }
}

#[track_caller]
fn assert_near(found: &[u64], expected: &[u64]) {
    let is_near = found.iter().zip(expected).all(|(found, expected)| found.abs_diff(*expected) * 20 <= *expected);
    assert!(is_near, "{found:?} is not within 5 % of {expected:?}");
}

const BUSY: (usize, u32) = (32, 4096);

#[test]
fn busy_volumes_are_served_by_weight_whatever_their_depth_and_size() {
    let shares = [(1000, 0), (3000, 0), (6000, 0)];
    assert_near(&Bench::new(&shares).run(&[BUSY, BUSY]), &[2500, 7500]);
    let mut bench = Bench::new(&shares);
    // The first volume's first requests come before there is competition.
    bench.run(&[BUSY, BUSY, BUSY]);
    assert_near(&bench.run(&[(256, 4096), BUSY, BUSY]), &[1000, 3000, 6000]);
    assert_near(&Bench::new(&shares).run(&[(32, 256 << 10), BUSY]), &[500, 7500]);
}

#[test]
fn a_briefly_descheduled_client_keeps_its_share() {
    let mut bench = Bench { pause: 9000, ..Bench::new(&[(1000, 0), (3000, 0)]) };
    assert_near(&bench.run(&[BUSY, BUSY]), &[2500, 7500]);
}

#[test]
fn a_reservation_is_a_minimum_and_does_not_add_to_the_weighted_share() {
    // This OSD keeps half of each.
    assert_near(&Bench::new(&[(1000, 12_000), (9000, 0)]).run(&[BUSY, BUSY]), &[6200, 3800]);
    let mut bench = Bench::new(&[(1000, 4000), (1000, 0)]);
    assert_near(&bench.run(&[BUSY, BUSY]), &[5000, 5000]);
    bench.shares.on_view(&view(&[(1, 4000), (1000, 0)]), ME);
    bench.run(&[BUSY, BUSY]);
    assert_near(&bench.run(&[BUSY, BUSY]), &[2000, 8000]);
}

#[test]
fn an_idle_volume_accumulates_no_credit_and_new_weights_apply_at_once() {
    let mut bench = Bench::new(&[(1000, 0), (3000, 0), (1, 0)]);
    bench.run(&[BUSY, (0, 0), BUSY]);
    bench.run(&[BUSY, (0, 0), (0, 0)]);
    assert_near(&bench.run(&[BUSY, BUSY, (0, 0)]), &[2500, 7500]);
    bench.shares.on_view(&view(&[(1000, 0), (1000, 0), (2000, 0)]), ME);
    assert_near(&bench.run(&[BUSY, BUSY, BUSY]), &[2500, 2500, 5000]);
}

#[test]
fn the_lowest_weight_is_still_served_in_time() {
    let done = Bench::new(&[(1, 0), (Share::WEIGHT_MAX, 0)]).run(&[BUSY, BUSY]);
    assert!((64..=96).contains(&done[0]), "Z2: 32 requests each 400 ms, not {done:?} a second");
}

#[test]
fn nothing_waits_without_competition() {
    let mut bench = Bench::new(&[(3000, 0)]);
    assert!(!bench.offer(1, 0) && !bench.offer(2, 0), "neither has a share");
    assert!((0..100).all(|_| bench.offer(0, 0)));
    assert_eq!(bench.take_all(), 16);
    bench.shares.on_view(&view(&[]), ME);
    assert!(!bench.shares.is_unused() && bench.offer(0, 0), "Z1: not past those that wait");
    assert_eq!(bench.take_all(), 85);
    assert!(bench.shares.is_unused());
    bench.shares.on_view(&view(&[(3000, 0)]), ME);
    bench.now = bench.now + ACTIVE;
    assert!(!bench.offer(0, 0), "the others have gone");
}

#[test]
fn requests_that_are_never_answered_make_room_and_the_queue_is_bounded() {
    let mut bench = Bench::new(&[(3000, 0)]);
    bench.offer(1, 0);
    (0..WAITING_MAX + 100).for_each(|_| _ = bench.offer(0, 0));
    assert_eq!(bench.take_all(), 100 + 16);
    for (after, count) in [(SERVICE_MAX, 16), (WAIT_MAX, WAITING_MAX - 32)] {
        bench.now = bench.shares.next(bench.now).expect("some wait");
        assert_eq!((bench.now, bench.take_all()), (Tick(1) + after, count));
    }
    assert_eq!(bench.shares.next(bench.now), None);
    (0..100).for_each(|_| _ = bench.offer(0, 4 << 20));
    assert_eq!(bench.take_all(), 100 - 64 + 16);
}
