use super::*;
use crate::perf::Job;
use ashlar_types::{Epoch, Histogram, PoolId};
use ashlar_wire::Commit;

const CHUNK: usize = 4 << 20;
const DEGRADED: Need = Need { takes_writes: true, copies: 2, is_redundant: false };
const SECOND: u64 = 1_000_000;

fn pg(index: u32) -> PgId {
    PgId { pool: PoolId(1), index }
}

#[derive(Default)]
struct Rig {
    pace: Pace,
    slack: Slack,
    now: Tick,
    /// A push of another OSD always waits for its answer.
    is_receiving: bool,
}

impl Rig {
    /// One client, whose requests take `usual` microseconds, and `harm` more behind a push; no recovery without `harm`. Gives its p99 and the pushes.
    fn run(&mut self, seconds: u64, usual: u64, harm: Option<u64>) -> (u64, u64) {
        let (mut seen, mut pushes, end) = (Histogram::default(), 0, self.now.0 + seconds * SECOND);
        while self.now.0 < end {
            let mut micros = usual;
            if self.is_receiving && self.pace.held.is_empty() {
                let message = Message::Commit(Commit { pg: pg(1), epoch: Epoch(1), committed: Default::default() });
                self.pace.hold(Receipt { conn: ConnId(1), message, bytes: CHUNK }, DEGRADED, self.now);
            }
            if self.pace.next_receipt(&self.slack, self.now).is_some() {
                self.slack.on_push(self.now);
            }
            if let Some(harm) = harm.filter(|_| self.pace.take(pg(0), DEGRADED, &self.slack, self.now)) {
                self.slack.on_push(self.now);
                self.pace.charge(CHUNK, DEGRADED, self.now);
                self.pace.release(1);
                (micros, pushes) = (usual + harm, pushes + 1);
            }
            self.now = self.now + Duration(micros);
            self.slack.on_served(Job::Write, micros, self.now);
            seen.add(micros);
        }
        (seen.quantile(990), pushes)
    }
}

#[test]
fn pushes_that_harm_clients_hit_fewer_than_one_request_in_a_hundred() {
    let mut rig = Rig::default();
    let (usual, _) = rig.run(2, 200, None);
    let (p99, pushes) = rig.run(10, 200, Some(5000));
    assert!(p99 <= usual * 3 / 2, "{p99} against {usual}");
    assert!(pushes > 300, "what clients can spare is used: {pushes}");
}

#[test]
fn pushes_that_harm_nobody_are_not_held_back_even_after_the_load_has_changed() {
    let mut rig = Rig::default();
    rig.run(2, 200, None);
    assert_eq!(rig.run(1, 200, Some(50)).1, 4000);
    rig.run(60, 950, Some(50));
    assert_eq!(rig.run(1, 950, Some(50)).1, 1000);
}

#[test]
fn recovery_gets_its_least_rate_however_clients_fare() {
    let mut rig = Rig::default();
    rig.run(2, 200, None);
    let (_, pushes) = rig.run(10, 50_000, Some(0));
    assert!((20..=22).contains(&pushes), "{pushes}");
    assert!(rig.pace.take(pg(1), Need { takes_writes: false, copies: 1, ..DEGRADED }, &rig.slack, rig.now), "C2");
}

#[test]
fn the_least_rate_follows_the_disk_and_the_redundancy_that_is_left() {
    let mib_per_second = |tib: u64, is_rotational| {
        let needs = [Need { copies: 3, is_redundant: true, ..DEGRADED }, DEGRADED, Need { copies: 1, ..DEGRADED }];
        needs.map(|need| BaseRate::of_disk(tib << 40, is_rotational).for_need(need) >> 20)
    };
    assert_eq!(mib_per_second(1, false), [8, 8, 16]);
    assert_eq!(mib_per_second(16, false), [24, 97, 194]);
    assert_eq!(mib_per_second(16, true), [8, 32, 64]);
    assert_eq!(mib_per_second(100, true), [12, 48, 96]);
}

#[test]
fn the_setting_replaces_the_least_rate_of_the_disk() {
    let (mut rig, mut view) = (Rig::default(), ClusterView::default());
    view.layout.get_or_insert_default().operations.settings.recovery_rate_min = Some(32 << 20);
    rig.pace.configure(&view, 1 << 30, false);
    rig.run(2, 200, None);
    let (_, pushes) = rig.run(10, 50_000, Some(0));
    assert!((80..=83).contains(&pushes), "{pushes}");
}

#[test]
fn what_an_osd_receives_takes_nothing_from_the_least_rate_of_its_own_pushes() {
    let mut rig = Rig::default();
    rig.run(2, 200, None);
    rig.is_receiving = true;
    let (_, pushes) = rig.run(10, 50_000, Some(0));
    assert!(pushes >= 20, "{pushes}");
}

#[test]
fn the_pg_with_the_fewest_copies_gets_the_next_slot() {
    let Rig { mut pace, slack, now, .. } = Rig::default();
    let (moving, endangered) = (Need { copies: 3, ..DEGRADED }, Need { copies: 1, ..DEGRADED });
    assert!((0..PUSHES_MAX).all(|_| pace.take(pg(0), moving, &slack, now)), "an idle OSD uses all slots");
    assert!(!pace.take(pg(1), DEGRADED, &slack, now) && !pace.take(pg(2), endangered, &slack, now));
    assert_eq!(pace.next(&slack, now), None);
    pace.release(1);
    assert!(!pace.take(pg(0), moving, &slack, now), "who had the slot doesn't keep it");
    let order: Vec<PgId> = std::iter::from_fn(|| pace.next_waiter(&slack, now)).collect();
    assert_eq!(order, [pg(2), pg(1), pg(0)]);
}

#[test]
fn destaging_gives_way_to_clients_that_it_has_harmed_and_goes_on_when_they_leave() {
    let (mut slack, now) = (Slack::default(), Tick(10_000_000));
    slack.on_served(crate::perf::Job::Read, 100, now);
    assert_eq!([1, 2].map(|running| Pace::may_destage(running, &slack, now)), [true, false]);
    slack.on_push(now);
    slack.on_served(crate::perf::Job::Read, 5000, now);
    assert!(!Pace::may_destage(0, &slack, now));
    assert!(Pace::may_destage(7, &slack, now + IDLE_AFTER));
    let mut pace = Pace::default();
    assert_eq!(
        [pace.book_destage(now), pace.book_destage(now)],
        [now + DESTAGE_EVERY, now + DESTAGE_EVERY + DESTAGE_EVERY]
    );
}
