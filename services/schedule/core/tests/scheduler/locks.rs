//! Schedules that lock their copies.

use crate::mirrors::{enable, notes, settle};
use crate::runs::counts;
use crate::world::{HOUR, START, World, complete, of, policy, pool};
use ashlar_schedule_core::protection;
use ashlar_schedule_types::protection::Coverage;
use ashlar_schedule_types::{Action, Outcome, Policy, Schedule, ScheduleId, Target, Timing};
use ashlar_types::control::{ControlReply, ControlRequest as R};
use ashlar_types::lock::{Lock, LockMode, LockRule, LockTime};
use ashlar_types::source::{Contents, Import, Source};
use ashlar_types::{DiskName, SectorSize};
use std::collections::BTreeMap;

const DAY: u64 = 24 * HOUR;

/// Keeps one copy, and locks each for a little less than these hours.
fn locking(action: Action, hours: u64) -> Policy {
    let mut policy = policy(action, 1);
    policy.keep.lock = Some(LockRule { mode: LockMode::Governance, seconds: hours * HOUR - 1 });
    policy
}

fn until(hour: u64) -> Lock {
    Lock { mode: LockMode::Governance, until: START + hour * HOUR - 1 }
}

fn run_at(world: &World, hour: u64, written: &[&str]) -> Option<Outcome> {
    world.now.set(START + hour * HOUR);
    world.advance_locks();
    world.run_at(hour, written)
}

fn locks(world: &World, volume: &str) -> Vec<Lock> {
    let list = world.apply(R::LockList { volume: Some(of(volume)), after: None });
    let Ok(ControlReply::Locks(page)) = list else { panic!("{list:?}") };
    page.snapshots.iter().map(|locked| locked.lock).collect()
}

fn coverage(world: &World, volume: &str) -> Coverage {
    let all = complete(protection::list(world, world.now.get())).unwrap().volumes;
    all.into_iter().map(|it| it.coverage).find(|it| it.name == of(volume)).unwrap()
}

#[test]
fn snapshots_expire_when_their_locks_end_and_an_idle_volume_stays_locked() {
    let world = World::new(1, &["busy", "idle"]);
    world.create("s", pool(), locking(Action::Snapshot, 3));
    assert_eq!(counts(run_at(&world, 0, &[])), [2, 0, 0, 0]);
    for hour in 1..=4 {
        assert_eq!(counts(run_at(&world, hour, &["busy"])), [1, 1, 0, 0]);
    }
    assert_eq!((world.hours("busy"), locks(&world, "busy")), (vec![2, 3, 4], [5, 6, 7].map(until).into()));
    assert_eq!((world.hours("idle"), locks(&world, "idle")), (vec![0], vec![until(7)]));
    assert_eq!(coverage(&world, "busy").snapshot_lock, Some(until(7)));

    world.edit(&world.stored(), |policy| policy.keep.lock = None);
    run_at(&world, 5, &["busy"]);
    assert_eq!(world.hours("busy"), [3, 4, 5], "turning the lock off lifts none");
    run_at(&world, 7, &[]);
    assert_eq!((world.hours("busy"), coverage(&world, "busy").snapshot_lock), (vec![5], None));
}

#[test]
fn a_longer_lock_stays_and_a_snapshot_that_cannot_be_locked_fails_alone() {
    let world = World::new(1, &["held", "plain"]);
    world.create("s", pool(), locking(Action::Snapshot, 3));
    run_at(&world, 0, &[]);
    let held = DiskName { volume: of("held"), snapshot: Some(world.snapshots(Some("held")).remove(0).name) };
    let (rule, at) = (locking(Action::Snapshot, 99).keep.lock.unwrap(), LockTime { running: 0, unix: START });
    world.ok(R::SnapshotLock { snapshots: vec![held], rule, at });
    let contents = Contents::Sampled("00".into());
    let source =
        Source { address: "old:10809".into(), export: "disk".into(), size: 1 << 20, contents, uses_tls: false };
    let (name, sector_size) = (of("new"), SectorSize::default());
    let import = Import { name, pool: None, source, rate: None, encrypt: false, sector_size, wipe_freed: false };
    let ControlReply::Job(job) = world.ok(R::SourceImport(Box::new(import))) else { panic!("an import has a job") };
    world.ok(R::JobSet { job: job.id, rate: None, paused: true });

    let outcome = run_at(&world, 1, &[]).unwrap();
    assert_eq!((outcome.unchanged, outcome.failed, &*outcome.failures[0].subject), (2, 1, "volume new"));
    assert!(outcome.failures[0].reason.contains("could not be locked"), "{outcome:?}");
    assert_eq!(["held", "plain", "new"].map(|it| locks(&world, it)), [vec![until(99)], vec![until(4)], vec![]]);
    assert_eq!(coverage(&world, "new").source.as_deref(), Some("nbd://old:10809/disk"));
}

#[test]
fn backups_expire_when_their_locks_end_and_their_snapshots_are_not_locked() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), locking(Action::Backup, 3));
    for hour in 0..=4 {
        assert_eq!(counts(run_at(&world, hour, &["a"])), [1, 0, 0, 0]);
    }
    let hours = Vec::from_iter(world.backups.borrow().values().map(|backup| (backup.taken_at - START) / HOUR));
    assert_eq!((hours, world.hours("a"), locks(&world, "a")), (vec![2, 3, 4], vec![4], vec![]));
    assert_eq!(coverage(&world, "a").backup_lock, Some(until(7)));

    world.backup_locks.borrow_mut().pop_last();
    complete(protection::inspect(&world)).unwrap();
    assert_eq!(coverage(&world, "a").backup_lock, Some(until(6)), "an inspection notices a lifted lock");
    world.now.set(START + 6 * HOUR);
    assert_eq!(coverage(&world, "a").backup_lock, None);
}

#[test]
fn a_lock_is_refused_if_it_would_keep_too_many_snapshots() {
    let check = |action, target, timing, days: u64, daily| {
        let mut policy = Policy { timing, ..locking(action, days * 24) };
        policy.keep.daily = daily;
        Schedule::new(ScheduleId(1), of("s"), target, policy, START).err().map(|why| why.0)
    };
    let (hourly, office) = (|| Timing::Every(HOUR), || Timing::cron("*/5 8-17 * * MON-FRI"));
    for (timing, days, daily, fits) in [
        (hourly(), 20, 20, true),
        (hourly(), 20, 21, false),
        (hourly(), 21, 0, false),
        (Timing::Every(DAY), 500, 0, true),
        (office(), 4, 0, true),
        (office(), 5, 0, false),
        (Timing::cron("* * 1 1 *"), 1, 0, false),
        (Timing::cron("@monthly"), 3650, 0, true),
    ] {
        let refusal = check(Action::Snapshot, pool(), timing.clone(), days, daily);
        assert_eq!(refusal.map(|why| why.contains("500 snapshots")), (!fits).then_some(true), "{timing}, {days} days");
    }
    assert_eq!(check(Action::Backup, pool(), hourly(), 90, 0), None);
    assert!(check(Action::Backup, pool(), hourly(), 3651, 0).unwrap().contains("3650 days"));
    let metadata = Target::Metadata { directory: "/saved".into() };
    assert!(check(Action::Backup, metadata, hourly(), 1, 0).unwrap().contains("can lock"));
}

#[test]
fn a_lock_travels_with_a_mirror() {
    let east = World::new(1, &["a", "b"]);
    east.create("s", pool(), locking(Action::Snapshot, 3));
    enable(&east, "west", BTreeMap::new());
    settle(&east);
    let west = World::new(2, &["a", "b"]);
    enable(&west, "east", notes(&east));
    assert_eq!(settle(&west), 0);
    assert_eq!(counts(west.run_at(0, &[])), [2, 0, 0, 0]);
    assert_eq!(locks(&west, "a"), [until(3)]);
}
