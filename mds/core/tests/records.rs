//! Changes of records at the leader: what it refuses by itself, what it does with a command that comes along, and what survives it.

mod support;

use ashlar_mds_core::node::NodeEvent;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, Provision};
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::{BootId, Duration, MdsId, Name, OsdId, Revision};
use std::collections::BTreeMap;
use support::Group;

fn key(text: &str) -> RecordKey {
    RecordKey::new(text).expect("a good key")
}

fn put(text: &str, value: u64) -> RecordsChange {
    RecordsChange { put: vec![(key(text), value.to_le_bytes().to_vec())], ..RecordsChange::default() }
}

fn change(group: &mut Group, change: RecordsChange) -> Result<ControlReply, ControlError> {
    group.request(ControlRequest::RecordsChange(Box::new(change)))
}

/// All records and the revisions of their last changes.
fn read(group: &mut Group) -> BTreeMap<RecordKey, (Revision, u64)> {
    match group.request(ControlRequest::RecordsSince { revision: Revision(0), whole_at: Revision(0) }) {
        Ok(ControlReply::Records(delta)) => {
            let number = |value: &[u8]| u64::from_le_bytes(value.try_into().expect("a number"));
            delta.records.into_iter().map(|r| (r.key, (r.revision, number(&r.value)))).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn with_pool(seed: u64) -> Group {
    let mut group = Group::new(1, seed, |_| {});
    group.request(ControlRequest::OsdCreate { host: "h".into() }).expect("made");
    let (osd, boot, address, host) = (OsdId(1), BootId(11), "h:1".to_owned(), "h".to_owned());
    group.request(ControlRequest::OsdRegister { osd, boot, address, host, capacity: 1 << 30 }).expect("known");
    let name = Name::new("p").expect("a good name");
    group.request(ControlRequest::pool_create(name, 1, None, None)).expect("made");
    group
}

#[test]
fn a_change_that_can_only_lose_costs_no_entry_of_the_log() {
    let mut group = Group::new(1, 1, |_| {});
    for value in 0..2 {
        change(&mut group, put("a", value)).expect("no condition");
    }
    let applied = |group: &Group| group.machines[&MdsId(1)].node.as_ref().expect("started").state().applied();
    let before = applied(&group);
    let (old, prefix) = (Revision(read(&mut group)[&key("a")].0.0 - 1), "a".to_owned());
    for condition in [Condition::At { key: key("a"), revision: old }, Condition::Unchanged { prefix, since: old }] {
        let late = RecordsChange { conditions: vec![condition.clone()], ..put("a", 9) };
        assert_eq!(change(&mut group, late), Err(ControlError::Conflict(condition)));
    }
    assert_eq!(applied(&group), before);
    // Somebody may be deleting it.
    let condition = Condition::At { key: key("a"), revision: Revision(0) };
    let early = RecordsChange { conditions: vec![condition.clone()], ..put("a", 9) };
    assert_eq!(change(&mut group, early), Err(ControlError::Conflict(condition)));
    assert_eq!(applied(&group), before + 1);
}

#[test]
fn what_a_change_carries_is_judged_and_stamped_as_if_it_came_alone() {
    let mut group = with_pool(2);
    let name = || Name::new("v").expect("a good name");
    let create =
        |provision| ControlRequest::VolumeCreate { name: name(), size: 512, pool: None, provision, wipe_freed: false };
    let with = |command| RecordsChange { command: Some(command), ..put("v", 1) };
    assert_eq!(change(&mut group, with(create(Provision::Lazy))), Err(ControlError::Busy), "no OSD has told its space");
    change(&mut group, with(create(Provision::Thin))).expect("made");
    group.step(MdsId(1), NodeEvent::WallClock { unix: 1_800_000_000 });
    let delete = ControlRequest::VolumeToBin { name: name(), with_snapshots: false, retention: Some(60), at: 5 };
    let reply = change(&mut group, with(delete)).expect("nobody has it");
    let ControlReply::RecordsChanged { reply: Some(reply), .. } = reply else { panic!("{reply:?}") };
    assert!(matches!(&*reply, ControlReply::Bin(volumes) if volumes[0].deleted_at == 1_800_000_000), "{reply:?}");
}

/// Counters that are raised by who knows their last value, while leaders die: none is raised twice by one change, and none is forgotten.
#[test]
fn counters_are_exact_while_leaders_die() {
    for seed in 0..8 {
        let mut group = Group::new(3, 100 + seed, |c| c.snapshot_entries = 9);
        group.loss = 5;
        for raised in 1..=40 {
            let name = ["a", "b"][group.dice.roll(2) as usize];
            loop {
                let all = read(&mut group);
                let total: u64 = all.values().map(|(_, value)| value).sum();
                if total == raised {
                    // It had taken effect, though nobody heard of it.
                    break;
                }
                assert_eq!(total, raised - 1, "seed {seed}");
                let (revision, value) = all.get(&key(name)).copied().unwrap_or_default();
                let condition = Condition::At { key: key(name), revision };
                let change = RecordsChange { conditions: vec![condition], ..put(name, value + 1) };
                let leader = group.wait_for_leader();
                group.send_request(leader, ControlRequest::RecordsChange(Box::new(change)));
                if group.dice.roll(3) == 0 {
                    let lived = Duration::from_millis(group.dice.roll(20));
                    group.run(lived);
                    group.crash(leader);
                    group.run(Duration::from_millis(300));
                    group.start(leader);
                } else {
                    group.run(Duration::from_millis(60));
                }
            }
        }
        group.loss = 0;
        group.run(Duration::from_millis(3000));
        let states: Vec<_> = group.machines.values().map(|m| m.node.as_ref().expect("started").state()).collect();
        assert!(states.iter().all(|state| *state == states[0]), "seed {seed}");
    }
}
