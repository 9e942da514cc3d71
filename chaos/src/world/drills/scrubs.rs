//! The schedule of scrubs, and their cursors.

use super::operations::{request, set_clocks};
use super::*;
use ashlar_types::PgId;
use ashlar_types::operations::SettingChange;
use ashlar_types::scrub::{ScrubCursor, ScrubTarget};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

fn scrubbed_since(world: &World, deep: bool, since: u64) -> usize {
    world.truth.scrubs.values().filter(|scrub| scrub.ended_at(deep) >= Some(since)).count()
}

fn cursor(world: &World, pg: PgId) -> Option<Box<ScrubCursor>> {
    match world.newest_state()?.query(&ControlRequest::ScrubCursor { pg }) {
        Some(Ok(ControlReply::ScrubCursor(_, cursor))) => cursor,
        other => panic!("{other:?}"),
    }
}

impl Drill {
    fn idle() -> Drill {
        let mut drill = Drill::new(0, 3);
        drill.is_working = false;
        drill.at(0, 1);
        drill
    }

    /// Sets the wall clock, and lets the leader look for due scrubs so many times.
    fn at(&mut self, unix: u64, looks: u64) {
        for look in 1..=looks {
            set_clocks(&mut self.world, unix + look);
            self.pass(100 * MS);
        }
    }
}

#[test]
fn scrubs_are_spread_out_and_follow_the_last_one_through_restarts() {
    let mut drill = Drill::idle();
    let pgs = drill.world.truth.pgs.len();
    let mut deep_by_day = Vec::new();
    for day in 1..=7 {
        let leader = drill.world.mds_leader().expect("elected");
        drill.world.crash_mds(leader);
        drill.world.restart_mds_in(leader, SECOND);
        drill.world.crash_osd_silently(OsdId(1 + day % 3), false, SECOND);
        drill.pass(8 * SECOND);
        let now = u64::from(day) * (DAY + HOUR);
        drill.at(now, pgs as u64);
        assert_eq!(scrubbed_since(&drill.world, false, now), pgs, "day {day}");
        deep_by_day.push(scrubbed_since(&drill.world, true, 0));
    }
    assert!((1..pgs).contains(&deep_by_day[3]) && deep_by_day[6] == pgs, "{deep_by_day:?} of {pgs}");
    // Each request has a number, so no PG was scrubbed twice in a day.
    assert_eq!(drill.world.truth.scrubs.values().map(|scrub| scrub.done()).max(), Some(7 * pgs as u64));
    drill.is_working = true;
    drill.end();
}

#[test]
fn a_scheduled_scrub_waits_for_its_window_and_continues_in_the_next() {
    let mut drill = Drill::idle();
    let pgs = drill.world.truth.pgs.len();
    let change = SettingChange::ScrubWindow("01:00-02:00".parse().ok());
    request(&mut drill.world, ControlRequest::SettingSet { change });
    drill.pass(SECOND);
    let mut scrubbed_at = |unix, looks| {
        drill.at(unix, looks);
        scrubbed_since(&drill.world, true, 0)
    };
    assert_eq!(scrubbed_at(8 * DAY, 5), 0);
    let at_close = scrubbed_at(8 * DAY + HOUR, 1);
    assert!((1..=3).contains(&at_close), "one for each primary: {at_close}");
    assert_eq!(scrubbed_at(8 * DAY + 2 * HOUR, 5), at_close);
    assert_eq!(scrubbed_at(9 * DAY + HOUR, pgs as u64), pgs);
}

#[test]
fn a_cancelled_scrub_is_not_scheduled_again_at_once() {
    let mut drill = Drill::idle();
    drill.at(8 * DAY, 1);
    request(&mut drill.world, ControlRequest::ScrubCancel { target: ScrubTarget::All });
    drill.at(8 * DAY + HOUR, 5);
    assert_eq!(scrubbed_since(&drill.world, false, 8 * DAY + HOUR), 0);
    drill.at(9 * DAY, 5);
    assert!(scrubbed_since(&drill.world, false, 9 * DAY) > 0);
}

#[test]
fn the_next_primary_resumes_a_scrub_and_skips_no_chunk() {
    let mut drill = Drill::shaped(0, 3, |_, load| {
        load.chunks = 2000;
        load.places = (0..load.chunks).map(|chunk| chunk * u64::from(BLOCKS_PER_CHUNK)).collect();
    });
    drill.load(100, 0);
    drill.until("most chunks are written", |world| world.stats.answered > 2000);
    drill.is_working = false;
    drill.pass(2 * SECOND);
    drill.world.shape.disk_write = 30 * MS;
    let pg = *drill.world.truth.pgs.keys().next().expect("a pool");
    let scrub = |drill: &mut Drill| {
        request(&mut drill.world, ControlRequest::ScrubStart { target: ScrubTarget::Pgs(vec![pg]), deep: true });
        drill.until("it is requested", |world| world.truth.scrubs.get(&pg).is_some_and(|it| it.wish.is_some()));
    };
    let finish = |drill: &mut Drill| {
        drill.until("the scrub ends", |world| world.truth.scrubs[&pg].wish.is_none());
        drill.world.truth.scrubs[&pg].last_deep.expect("reported").chunks
    };
    scrub(&mut drill);
    let chunks = finish(&mut drill);

    scrub(&mut drill);
    drill.until("a cursor is stored", |world| cursor(world, pg).is_some());
    let done = cursor(&drill.world, pg).expect("stored").report.chunks;
    let primary = drill.world.truth.pgs[&pg].primary.expect("active");
    drill.world.crash_osd_silently(primary, false, 1000 * SECOND);
    drill.until("the primary is down", |world| !world.truth.osds[&primary].up);
    let reads = |world: &World| {
        let survivors = world.osds.iter().filter(|(osd, _)| **osd != primary);
        survivors.map(|(_, osd)| osd.machine.as_ref().expect("it runs").store().stats().device_reads).sum::<u64>()
    };
    let before = reads(&drill.world);
    assert_eq!(finish(&mut drill), chunks);
    let resumed = reads(&drill.world) - before;
    assert_eq!(cursor(&drill.world, pg), None);

    scrub(&mut drill);
    finish(&mut drill);
    let whole = reads(&drill.world) - before - resumed;
    assert!(done > 0 && resumed + done <= whole, "{resumed} reads after {done} of {chunks} chunks, {whole} for all");
}

#[test]
fn scheduled_scrubs_run_during_the_faults_of_ordinary_seeds() {
    let mut scrubs = 0;
    for seed in 0..seeds().end * 12 {
        let aim = [Aim::Placement, Aim::PowerLoss, Aim::BitRot][seed as usize % 3];
        let options = Options { aim: Some(aim), is_coded: seed % 4 == 0, ..Options::default() };
        let (mut world, mut next) = (World::shaped(seed, options, |_, _| {}), 0);
        let result = world.run_with(|world| {
            if world.now >= next && world.phase == Phase::Load {
                next = world.now + 100 * MS;
                set_clocks(world, world.now * DAY / SECOND);
            }
        });
        assert_eq!(result, Ok(()), "seed {seed}");
        scrubs += world.truth.scrubs.values().map(|scrub| scrub.done()).max().unwrap_or(0);
    }
    assert!(scrubs >= 120, "{scrubs}");
}
