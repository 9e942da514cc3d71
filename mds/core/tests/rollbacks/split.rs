//! A witness that is restored from a snapshot after one site has gone on with its vote.

use super::{Answer, SECOND, restart, state};
use crate::support::Group;
use crate::{create_osd, heartbeat, register};
use ashlar_mds_core::node::DurableState;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::history::{DiskEvidence, DiskMark, Halt, OsdProcess};
use ashlar_types::layout::OsdChange;
use ashlar_types::sites::SiteChange;
use ashlar_types::{BootId, Duration, MdsId, OsdId};

const EAST: MdsId = MdsId(1);
const WEST: MdsId = MdsId(2);
const WITNESS: MdsId = MdsId(3);

fn ask(group: &mut Group, node: MdsId, request: ControlRequest) -> Answer {
    let id = group.send_request(node, request);
    group.run(Duration::from_millis(100));
    group.answer(id).expect("answered")
}

fn beat(group: &mut Group, node: MdsId, osd: u32, mark: DiskMark) -> Answer {
    let ControlRequest::OsdHeartbeat(mut beat) = heartbeat(osd, 1, vec![]) else { unreachable!() };
    beat.usage.mark = mark;
    ask(group, node, ControlRequest::OsdHeartbeat(beat))
}

fn start(group: &mut Group, node: MdsId, osd: u32, boot: u64, mark: DiskMark) -> Answer {
    let (address, host) = (format!("host:{}", 7000 + osd), "host".into());
    let process = Box::new(OsdProcess { osd: OsdId(osd), boot: BootId(boot), address, host, capacity: 1 << 30 });
    let disk = Box::new(DiskEvidence { mark, ..DiskEvidence::default() });
    ask(group, node, ControlRequest::OsdStart { process, disk, hardware: None })
}

/// The mark of a disk that follows this node.
fn mark_at(group: &Group, node: MdsId) -> DiskMark {
    DiskMark::new(state(group, node).position(), 9)
}

fn wait_until_leads(group: &mut Group, node: MdsId) {
    for _ in 0..100 {
        if group.leader() == Some(node) {
            return group.run(Duration::from_millis(200));
        }
        if let Some(leader) = group.leader() {
            group.send_request(leader, ControlRequest::MdsLead { node });
        }
        group.run(Duration::from_millis(200));
    }
    panic!("{node} does not lead");
}

fn change_view(group: &mut Group, times: u32) {
    for change in (1..=times).map(OsdChange::Weight) {
        group.request(ControlRequest::OsdSet { osd: OsdId(1), change }).expect("allowed");
    }
}

/// Two sites with an OSD each, and a snapshot of the witness.
fn sites(seed: u64, leader: MdsId) -> (Group, DurableState) {
    let mut group = Group::new(3, seed, |config| config.is_witness = config.id == WITNESS);
    for node in [EAST, WEST, WITNESS] {
        let directory = group.machines[&node].disk.clone();
        restart(&mut group, node, directory);
    }
    wait_until_leads(&mut group, leader);
    let witness = SiteChange::Witness { node: WITNESS, is_witness: true };
    group.request(ControlRequest::SiteChange(Box::new(witness))).expect("recorded");
    for osd in [1, 2] {
        group.request(create_osd()).expect("created");
        group.request(register(osd, 1)).expect("registered");
    }
    group.run(Duration::from_millis(300));
    let snapshot = group.machines[&WITNESS].disk.clone();
    (group, snapshot)
}

/// The east goes on with the witness, and the west hears nothing of it.
fn go_on_in_the_east(group: &mut Group, changes: u32) {
    (group.cut, group.severed) = (vec![WEST], vec![(EAST, WEST)]);
    wait_until_leads(group, EAST);
    change_view(group, changes);
}

fn restore_witness(group: &mut Group, snapshot: DurableState, cut: Vec<MdsId>) {
    group.crash(WITNESS);
    group.run(Duration::from_millis(3000));
    // A vote that is given twice can elect two leaders in one term.
    group.leaders.clear();
    group.cut = cut;
    restart(group, WITNESS, snapshot);
}

/// The west has gone on too, and has marked the OSDs as down. The east is still cut off.
fn split(first_leader: MdsId, east_changes: u32, west_changes: u32) -> Group {
    let (mut group, snapshot) = sites(1, first_leader);
    go_on_in_the_east(&mut group, east_changes);
    restore_witness(&mut group, snapshot, vec![EAST]);
    wait_until_leads(&mut group, WEST);
    change_view(&mut group, west_changes);
    group.run(Duration::from_millis(7000));
    group
}

#[track_caller]
fn assert_waits(answer: Answer) {
    assert!(matches!(&answer, Err(ControlError::Rollback(why)) if why.contains("has split")), "{answer:?}");
}

/// An OSD ends when its heartbeat, and then its registration, are invalid.
#[track_caller]
fn assert_ends_osd_of_the_west(group: &mut Group) {
    let mark = mark_at(group, WEST);
    for answer in [beat(group, WEST, 2, mark), start(group, WEST, 2, 1, mark)] {
        assert!(matches!(&answer, Err(ControlError::Invalid(why)) if why.contains("has split")), "{answer:?}");
    }
    assert_waits(start(group, WEST, 2, 2, mark));
}

#[test]
fn a_restored_witness_that_reaches_both_sites_elects_the_one_that_has_gone_on() {
    for seed in 0..8 {
        let (mut group, snapshot) = sites(seed, EAST);
        go_on_in_the_east(&mut group, 3);
        let reached = state(&group, EAST).position();
        restore_witness(&mut group, snapshot, vec![]);
        assert_eq!(group.wait_for_leader(), EAST, "seed {seed}");
        group.run(SECOND);
        assert!(state(&group, WITNESS).has_passed(reached), "seed {seed}");
    }
}

#[test]
fn a_site_that_has_reached_the_witness_during_the_cut_does_not_accept_its_old_vote() {
    let (mut group, snapshot) = sites(1, EAST);
    go_on_in_the_east(&mut group, 3);
    group.cut.clear();
    group.run(Duration::from_millis(3000));
    restore_witness(&mut group, snapshot, vec![EAST]);
    group.run(Duration::from_millis(6000));
    assert_eq!(group.leader(), None);
    group.cut.clear();
    assert_eq!(group.wait_for_leader(), EAST);
}

#[test]
fn a_split_halts_all_nodes_and_ends_the_osds_of_the_half_that_has_the_leader() {
    // If the west has led first, both sites are elected in the same term.
    for (first_leader, east_changes, west_changes) in [(EAST, 40, 0), (EAST, 3, 40), (WEST, 40, 0), (WEST, 3, 40)] {
        for is_link_mended in [false, true] {
            let mut group = split(first_leader, east_changes, west_changes);
            let east = state(&group, EAST).clone();
            group.cut.clear();
            group.severed.retain(|_| !is_link_mended);
            group.run(Duration::from_millis(4000));
            for node in [EAST, WEST, WITNESS] {
                assert_waits(ask(&mut group, node, ControlRequest::VolumeList));
            }
            assert_ends_osd_of_the_west(&mut group);
            let mark = mark_at(&group, EAST);
            assert_waits(beat(&mut group, WEST, 1, mark));
            assert!(matches!(beat(&mut group, EAST, 1, mark), Err(ControlError::NotLeader { .. })));
            assert!(*state(&group, EAST) == east, "the history of the east is intact");
        }
    }
}

#[test]
fn a_running_osd_of_the_other_half_reveals_a_split() {
    let mut group = split(EAST, 3, 0);
    let (east, west) = (mark_at(&group, EAST), mark_at(&group, WEST));
    beat(&mut group, WEST, 2, west).expect("it agrees");
    let refusal = ControlError::Rollback(Halt::SplitOsd(OsdId(1)).to_string());
    assert_eq!(beat(&mut group, WEST, 1, east), Err(refusal));
    assert_ends_osd_of_the_west(&mut group);
}
