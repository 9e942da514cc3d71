//! What volumes have and lose, and the options of schedules that serve it.

use crate::runs::counts;
use crate::world::{HOUR, START, World, complete, of, policy, pool, step};
use ashlar_schedule_core::protection::BackupEvent;
use ashlar_schedule_core::{protection, run};
use ashlar_schedule_types::protection::{Coverage, Standing, Summary};
use ashlar_schedule_types::{Action, LabelSelector, Policy, Retention, Target, Zone};
use ashlar_types::control::{ControlReply, ControlRequest as R, PropertyChange};
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorId, MirrorSettings};
use ashlar_types::records::{RecordKey, RecordsChange};
use ashlar_types::{Name, SnapshotId};
use serde_json::json;

/// Returns the stored summary.
fn survey(world: &World) -> Summary {
    complete(protection::inspect(world)).unwrap();
    complete(protection::survey(world, world.now.get())).unwrap();
    let applied = world.state.borrow().applied();
    complete(protection::inspect(world)).unwrap();
    complete(protection::survey(world, world.now.get())).unwrap();
    assert_eq!(world.state.borrow().applied(), applied, "a round without news writes nothing");
    let ControlReply::Records(page) = world.ok(R::RecordsOf { prefix: Summary::KEY.into(), after: None }) else {
        panic!("no records")
    };
    page.records.iter().find_map(Summary::from_record).unwrap_or_default()
}

fn coverage(world: &World, name: &str) -> Coverage {
    let all = complete(protection::list(world, world.now.get())).unwrap().volumes;
    all.into_iter().map(|volume| volume.coverage).find(|volume| volume.name.as_str() == name).unwrap()
}

fn label(world: &World, volume: &str, key: &str, value: &str) {
    let changes = vec![PropertyChange::SetLabel { key: key.into(), value: value.into() }];
    world.ok(R::VolumeUpdate { name: of(volume), changes });
}

fn backup_hours(world: &World) -> Vec<u64> {
    world.backups.borrow().values().map(|backup| (backup.taken_at - START) / HOUR).collect()
}

#[test]
fn a_volume_that_never_had_protection_is_listed_and_nothing_is_stored() {
    let world = World::new(1, &["a", "b"]);
    world.ok(R::SnapshotCreate { volume: of("b"), name: of("mine"), taken_at: START, thin: false });
    let applied = world.state.borrow().applied();
    assert_eq!(survey(&world), Summary::default());
    assert_eq!(world.state.borrow().applied(), applied);
    assert_eq!([coverage(&world, "a").state, coverage(&world, "b").state], [Standing::None, Standing::Manual]);
}

#[test]
fn a_conflict_holds_up_neither_the_later_entries_nor_the_summary() {
    let names: Vec<String> = (0..250).map(|number| format!("v{number:03}")).collect();
    let world = World::new(1, &names.iter().map(String::as_str).collect::<Vec<_>>());
    let count = |prefix: &str| world.state.borrow().records_below(prefix).count();
    world.create("s", pool(), policy(Action::Backup, 1));
    let mut round = Box::pin(protection::survey(&world, START));
    while count("protection/") == 0 {
        assert!(step(round.as_mut()).is_pending());
    }
    complete(protection::record(&world, &[(world.volume("v150").stable_id(), BackupEvent::Saved(START))])).unwrap();
    assert_eq!(complete(round), Ok(250));
    assert_eq!((count("protection/"), count(Summary::KEY)), (151, 1), "only the second batch is left out");
    assert_eq!((survey(&world).covered, count("protection/")), (250, 250));
}

#[test]
fn a_volume_that_loses_one_of_several_labels_is_reported_until_that_is_accepted() {
    let world = World::new(1, &["a", "b"]);
    let all = [("tier", Some("gold".to_owned())), ("site", None)];
    let all = all.map(|(key, value)| LabelSelector { key: key.into(), value }).into();
    world.create("s", Target::Labels { all }, policy(Action::Snapshot, 1));
    label(&world, "a", "tier", "gold");
    label(&world, "b", "site", "east");
    assert_eq!(counts(world.run_at(0, &[])), [0, 0, 0, 1]);
    assert_eq!(survey(&world).ineffective[&of::<Name>("s")].subject, "labels tier=gold and site");

    label(&world, "a", "site", "west");
    assert_eq!(counts(world.run_at(1, &[])), [1, 0, 0, 0]);
    assert_eq!(survey(&world), Summary { covered: 1, ..Summary::default() });
    assert_eq!(coverage(&world, "a").snapshot_at, Some(START + HOUR));

    label(&world, "a", "tier", "silver");
    label(&world, "b", "tier", "gold");
    assert_eq!(survey(&world).losses[0].reason, "snapshot schedule s no longer covers it");
    assert_eq!(complete(protection::accept(&world, None, world.now.get())).unwrap().len(), 1);
    assert_eq!((survey(&world).lost, coverage(&world, "a").state), (0, Standing::Manual));
}

#[test]
fn a_deleted_schedule_or_a_disabled_mirror_is_reported_after_an_hour() {
    let world = World::new(1, &["a", "b"]);
    let mirror = |action| {
        world.ok(MirrorChange { id: MirrorId(1), name: of("m"), expected: None, at: 0, action }.into());
    };
    let settings = MirrorSettings { rpo_seconds: 30, keep: 1, pool: None, notes: Default::default() };
    mirror(MirrorAction::Enable { peer: of("west"), volumes: vec![of("a"), of("b")], settings });
    world.create("s", world.list(None, &["a"]), policy(Action::Snapshot, 1));
    assert_eq!(survey(&world).covered, 2);
    world.ok(world.stored().delete());
    mirror(MirrorAction::Disable { delete_replica: false });
    let summary = survey(&world);
    assert_eq!((summary.lost, summary.reported), (2, 0));
    assert_eq!(coverage(&world, "a").losses, ["snapshot schedule s was deleted", "it is no longer mirrored to west"]);
    world.now.set(START + HOUR);
    assert_eq!(survey(&world).reported, 2);
}

#[test]
fn a_schedule_keeps_a_renamed_volume_but_fails_when_another_takes_the_name() {
    let world = World::new(1, &["db", "restored"]);
    world.create("s", world.list(None, &["db"]), policy(Action::Snapshot, 1));
    world.ok(R::VolumeRename { name: of("db"), to: of("db-old") });
    assert_eq!(counts(world.run_at(0, &[])), [1, 0, 0, 0]);
    assert!(survey(&world).ineffective.is_empty());

    world.ok(R::VolumeRename { name: of("restored"), to: of("db") });
    assert_eq!(survey(&world).ineffective[&of::<Name>("s")].subject, "volume db");
    assert_eq!(coverage(&world, "db").losses, ["schedule s follows db-old, which had this name before"]);
    assert_eq!(counts(world.run_at(1, &["db-old"])), [1, 0, 0, 1]);
    assert_eq!((world.hours("db-old"), world.hours("db")), (vec![1], vec![]));
}

#[test]
fn backups_that_vanish_are_lost_until_they_return_or_are_replaced() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), policy(Action::Backup, 1));
    world.run_at(0, &[]);
    assert_eq!(coverage(&world, "a").backup_at, Some(START));
    world.is_unmounted.set(true);
    assert_eq!(
        survey(&world).losses[0].reason,
        "the backup repository is missing or was replaced, or its passphrase or key is missing or wrong"
    );
    world.is_unmounted.set(false);
    assert_eq!(survey(&world), Summary { covered: 1, with_backup: 1, ..Summary::default() });

    world.backups.borrow_mut().clear();
    assert_eq!((survey(&world).reported, coverage(&world, "a").backup_at), (1, None));
    world.run_at(1, &["a"]);
    assert_eq!(coverage(&world, "a").state, Standing::Protected);

    world.ok(R::VolumeDelete { name: of("a"), with_snapshots: true });
    survey(&world);
    assert_eq!(world.state.borrow().records_below("protection/").count(), 0);
}

#[test]
fn deleting_the_last_backup_is_no_loss_at_any_step_of_an_inspection() {
    for (is_known, is_killed) in [(false, false), (false, true), (true, false), (true, true)] {
        for steps in 0..20 {
            let world = World::new(1, &["a"]);
            let record =
                |event| complete(protection::record(&world, &[(world.volume("a").stable_id(), event)])).unwrap();
            world.create("s", pool(), policy(Action::Backup, 1));
            world.run_at(0, &[]);
            if !is_known {
                record(BackupEvent::Expired(START));
            }
            let mut inspection = Box::pin(protection::inspect(&world));
            let has_ended = (0..steps).any(|_| step(inspection.as_mut()).is_ready());
            record(BackupEvent::Deleting(START));
            world.backups.borrow_mut().clear();
            if !is_killed {
                record(BackupEvent::Deleted(START));
            }
            if !has_ended {
                complete(inspection).unwrap();
            }
            assert!(coverage(&world, "a").losses.is_empty(), "step {steps}");
            assert_eq!(survey(&world), Summary { covered: 1, ..Summary::default() }, "step {steps}");
        }
    }
}

#[test]
fn deleting_a_backup_before_its_run_has_recorded_it_is_no_loss() {
    for is_inspected_between in [false, true] {
        let world = World::new(1, &["a"]);
        world.create("s", pool(), policy(Action::Backup, 1));
        let mut running = Box::pin(run(&world, world.stored()));
        while world.backups.borrow().is_empty() {
            assert!(step(running.as_mut()).is_pending());
        }
        world.backups.borrow_mut().clear();
        complete(protection::record(&world, &[(world.volume("a").stable_id(), BackupEvent::Deleted(START))])).unwrap();
        if is_inspected_between {
            survey(&world);
        }
        complete(running).unwrap();
        assert_eq!(coverage(&world, "a").backup_at, Some(START), "the run has recorded it late");
        assert_eq!((survey(&world).lost, coverage(&world, "a").backup_at), (0, None));

        world.run_at(1, &[]);
        assert_eq!(survey(&world).with_backup, 1);
        world.backups.borrow_mut().clear();
        assert_eq!(survey(&world).lost, 1, "the same snapshot's next backup can be lost");
    }
}

#[test]
fn a_damaged_backup_fails_the_run_and_pushes_no_good_one_out() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), Policy { verify: Some(0), ..policy(Action::Backup, 1) });
    world.run_at(0, &[]);
    assert_eq!(coverage(&world, "a").verified_backup_at, Some(START));

    world.rotten.replace((1..100).map(SnapshotId).collect());
    assert_eq!((counts(world.run_at(1, &["a"])), backup_hours(&world)), ([0, 0, 0, 1], vec![0, 1]));
    assert_eq!(coverage(&world, "a").losses, ["a backup has failed its verification"]);

    world.rotten.borrow_mut().clear();
    assert_eq!((counts(world.run_at(2, &["a"])), backup_hours(&world)), ([1, 0, 0, 0], vec![2]));
    let healed = coverage(&world, "a");
    assert_eq!((healed.state, healed.verified_backup_at), (Standing::Protected, Some(START + 2 * HOUR)));
}

#[test]
fn damage_that_an_operator_has_found_stops_the_expiry_of_a_schedule_that_does_not_verify() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), policy(Action::Backup, 2));
    world.run_at(0, &[]);
    world.run_at(1, &["a"]);
    world.rotten.replace((1..100).map(SnapshotId).collect());
    let found = BackupEvent::Verified { data_at: START + HOUR, is_intact: false, now: START + HOUR };
    complete(protection::record(&world, &[(world.volume("a").stable_id(), found)])).unwrap();
    assert_eq!((counts(world.run_at(2, &["a"])), backup_hours(&world)), ([0, 0, 0, 1], vec![0, 1, 2]));
    world.rotten.borrow_mut().clear();
    assert_eq!((counts(world.run_at(3, &["a"])), backup_hours(&world)), ([1, 0, 0, 0], vec![2, 3]));
}

#[test]
fn a_full_repository_keeps_the_good_backup_below_a_damaged_one() {
    let world = World::new(1, &["a"]);
    world.capacity.set(2);
    world.create("s", pool(), Policy { verify: Some(0), ..policy(Action::Backup, 1) });
    world.run_at(0, &[]);
    world.rotten.replace((1..100).map(SnapshotId).collect());
    world.run_at(1, &["a"]);
    let outcome = world.run_at(2, &["a"]).unwrap();
    assert_eq!(backup_hours(&world), [0, 1]);
    assert!(outcome.failures[0].reason.ends_with("delete the damaged ones first"), "{outcome:?}");
}

#[test]
fn verification_keeps_its_interval_also_for_an_idle_volume() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), Policy { verify: Some(2 * HOUR), ..policy(Action::Backup, 1) });
    for (hour, verified) in [(0, 0), (1, 0), (2, 2), (3, 2)] {
        world.run_at(hour, &[]);
        assert_eq!(coverage(&world, "a").verified_at, Some(START + verified * HOUR));
    }
}

#[test]
fn a_requested_run_is_a_new_one_and_moves_no_planned_run() {
    let world = World::new(1, &["a"]);
    world.create("s", pool(), policy(Action::Snapshot, 9));
    world.run_at(0, &[]);
    let stored = world.stored();
    let mut schedule = stored.schedule.clone();
    schedule.request_run().unwrap();
    world.ok(stored.replace(&schedule));
    assert_eq!(world.run_at(0, &["a"]), None, "it would get the name of the last run");
    world.now.set(START + 1);
    assert_eq!(counts(complete(run(&world, world.stored())).unwrap()), [1, 0, 0, 0]);
    assert_eq!((world.hours("a").len(), world.stored().schedule.next_run_at()), (2, Some(START + HOUR)));

    world.edit(&world.stored(), |policy| policy.paused = true);
    assert!(world.stored().schedule.request_run().unwrap_err().0.contains("is paused"));
}

#[test]
fn the_newest_copy_of_each_year_stays() {
    // January 2027, December and July 2026, December 2025 and December 2024.
    let times = [0, 20, 180, 390, 750].map(|days| START - days * 24 * HOUR);
    let keep = Retention { yearly: 3, ..Retention::default() };
    assert_eq!(keep.keeps(&Zone::default(), times), [true, true, false, true, false]);
}

fn put(world: &World, key: &str, value: &serde_json::Value) {
    let put = vec![(RecordKey::new(key).unwrap(), value.to_string().into_bytes())];
    world.ok(R::RecordsChange(Box::new(RecordsChange { put, ..RecordsChange::default() })));
}

fn put_tenant_backup(world: &World, at: u64, status: &str) {
    let fields = json!({"volume_id": "1", "status": status, "root": at.to_string(), "data_at": at * 1_000_000});
    put(world, &format!("backup/{at}"), &fields);
}

/// The tenant has backups of the seconds 1 and 2.
fn with_tenant() -> World {
    let world = World::new(1, &["volume-1"]);
    let claim = json!({"id": "1", "project_id": "p", "cluster_name": "volume-1", "pool": "p", "size": 1, "status": "available"});
    put(&world, "volume/1", &claim);
    for at in [1, 2] {
        put_tenant_backup(&world, at, "available");
        world.roots.borrow_mut().push(at.to_string());
    }
    world
}

#[test]
fn a_tenants_backup_that_vanishes_is_lost_until_that_is_accepted_or_it_is_deleted() {
    let world = with_tenant();
    let seen = || (survey(&world).reported, coverage(&world, "volume-1").backup_at);
    assert_eq!(seen(), (0, Some(2)));
    world.is_unmounted.set(true);
    assert_eq!(seen(), (1, None));
    world.is_unmounted.set(false);
    assert_eq!(seen(), (0, Some(2)));

    world.roots.borrow_mut().pop();
    assert_eq!(seen(), (1, Some(1)));
    complete(protection::accept(&world, None, START)).unwrap();
    assert_eq!(seen(), (0, Some(1)));
    world.roots.borrow_mut().pop();
    assert_eq!(survey(&world).losses[0].reason, "the repository lacks 2 of its tenant's backups");
    for at in [1, 2] {
        put_tenant_backup(&world, at, "deleting");
    }
    assert_eq!(seen(), (0, None));
}

#[test]
fn a_backup_that_its_tenant_deletes_during_an_inspection_is_no_loss() {
    for steps in 0..20 {
        let world = with_tenant();
        let mut inspection = Box::pin(protection::inspect(&world));
        let has_ended = (0..steps).any(|_| step(inspection.as_mut()).is_ready());
        put_tenant_backup(&world, 2, "deleting");
        world.roots.borrow_mut().pop();
        if !has_ended {
            complete(inspection).unwrap();
        }
        assert_eq!(coverage(&world, "volume-1").state, Standing::Manual, "step {steps}");
    }
}
