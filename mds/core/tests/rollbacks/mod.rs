//! Metadata directories and disks that come back older, and OSDs that run twice (R14 to R18).

mod split;

use crate::support::{CLUSTER, Group};
use crate::{create_osd, heartbeat, name};
use ashlar_mds_core::node::{DurableState, NodeEvent};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::capability::Secret;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::history::{DiskEvidence, DiskMark, OsdProcess, Rollback};
use ashlar_types::layout::OsdChange;
use ashlar_types::{BootId, Duration, Epoch, LayerId, MdsId, OsdId, PgId, PoolId, Revision, SessionId};

const NODE: MdsId = MdsId(1);
const SECOND: Duration = Duration::from_millis(1000);

type Answer = Result<ControlReply, ControlError>;

fn state(group: &Group, id: MdsId) -> &ClusterState {
    group.machines[&id].node.as_ref().expect("it runs").state()
}

fn restart(group: &mut Group, id: MdsId, directory: DurableState) {
    group.crash(id);
    group.machines.get_mut(&id).expect("known").disk = directory;
    group.start(id);
    let entropy = Secret(std::array::from_fn(|_| group.dice.roll(256) as u8));
    group.step(id, NodeEvent::Entropy(entropy));
    group.run(Duration::from_millis(100));
}

fn ask(group: &mut Group, request: ControlRequest) -> Answer {
    let id = group.send_request(NODE, request);
    group.run(Duration::from_millis(50));
    group.answer(id).expect("a group of one answers at once")
}

fn start_with(group: &mut Group, osd: u32, boot: u64, disk: DiskEvidence) -> Answer {
    let (address, host) = (format!("host:{osd}"), "host".into());
    let process = Box::new(OsdProcess { osd: OsdId(osd), boot: BootId(boot), address, host, capacity: 1 << 30 });
    ask(group, ControlRequest::OsdStart { process, disk: Box::new(disk), hardware: None })
}

fn start(group: &mut Group, osd: u32, boot: u64, mark: DiskMark) -> Answer {
    start_with(group, osd, boot, DiskEvidence { mark, ..DiskEvidence::default() })
}

fn beat(group: &mut Group, osd: u32, mark: DiskMark) -> Answer {
    let ControlRequest::OsdHeartbeat(mut beat) = heartbeat(osd, 1, vec![]) else { unreachable!() };
    beat.usage.mark = mark;
    ask(group, ControlRequest::OsdHeartbeat(beat))
}

/// Both OSDs follow the view for a second. Returns the mark that they end with.
fn work(group: &mut Group) -> DiskMark {
    let mut mark = DiskMark::default();
    for osd in [1, 2].repeat(10) {
        mark = DiskMark::new(state(group, NODE).view_since(Revision(0)).position(), 9);
        beat(group, osd, mark).expect("registered");
    }
    mark
}

/// One node and two OSDs, which run as boot 1; and copies of the node's directory and of their mark.
fn cluster() -> (Group, DurableState, DiskMark) {
    let mut group = Group::new(1, 1, |_| {});
    let empty = group.machines[&NODE].disk.clone();
    restart(&mut group, NODE, empty);
    for osd in [1, 2] {
        ask(&mut group, create_osd()).expect("created");
        start(&mut group, osd, 1, DiskMark::default()).expect("registered");
    }
    let pool = ControlRequest::pool_create(name("p"), 2, None, None);
    ask(&mut group, pool).expect("created");
    let mark = work(&mut group);
    let directory = group.machines[&NODE].disk.clone();
    (group, directory, mark)
}

/// Makes a change that is in no view, and returns the mark of the disks afterwards.
fn go_on(group: &mut Group) -> DiskMark {
    let provision = ashlar_types::control::Provision::Thin;
    ask(
        group,
        ControlRequest::VolumeCreate { name: name("v"), size: 1 << 20, pool: None, provision, wipe_freed: false },
    )
    .expect("created");
    work(group)
}

fn refused(rollback: Rollback) -> Answer {
    Err(ControlError::Rollback(rollback.to_string()))
}

#[test]
fn an_idle_cluster_adds_nothing_to_the_log() {
    let (mut group, ..) = cluster();
    let applied = state(&group, NODE).applied();
    work(&mut group);
    assert_eq!(state(&group, NODE).applied(), applied);
}

#[test]
fn old_metadata_gives_out_no_id_and_halts_even_after_its_log_has_outgrown_the_disk() {
    let (mut group, old, _) = cluster();
    let mark = go_on(&mut group);
    restart(&mut group, NODE, old);
    assert_eq!(ask(&mut group, create_osd()), Err(ControlError::Busy));
    for weight in 1..70 {
        ask(&mut group, ControlRequest::OsdSet { osd: OsdId(1), change: OsdChange::Weight(weight) }).expect("allowed");
    }
    assert!(state(&group, NODE).view_revision() > mark.seen.revision);
    assert_eq!(ask(&mut group, create_osd()), refused(Rollback::Unconfirmed));
    let older = refused(Rollback::MetadataOlder { osd: OsdId(2) });
    assert_eq!(beat(&mut group, 2, mark), older);
    let applied = state(&group, NODE).applied();
    group.run(Duration::from_millis(20_000));
    assert_eq!((ask(&mut group, ControlRequest::VolumeList), state(&group, NODE).applied()), (older, applied));
}

#[test]
fn a_disk_that_was_rolled_back_with_the_metadata_waits_for_the_others() {
    let (mut group, old, old_mark) = cluster();
    let mark = go_on(&mut group);
    restart(&mut group, NODE, old);
    assert_eq!(start(&mut group, 1, 2, old_mark), Err(ControlError::Busy));
    group.run(SECOND);
    let older = refused(Rollback::MetadataOlder { osd: OsdId(2) });
    assert_eq!(start(&mut group, 2, 2, mark), older);
    group.run(Duration::from_millis(2000));
    assert_eq!(start(&mut group, 1, 2, old_mark), older);
}

#[test]
fn ids_and_epochs_on_a_disk_show_what_no_view_has_covered() {
    let (mut group, directory, mark) = cluster();
    let none = DiskEvidence { mark, ..DiskEvidence::default() };
    for disk in [
        DiskEvidence { highest_layer: LayerId(1), ..none.clone() },
        DiskEvidence { highest_session: SessionId(1), ..none.clone() },
        DiskEvidence { promises: vec![(PgId { pool: PoolId(1), index: 0 }, Epoch(2))], ..none },
    ] {
        restart(&mut group, NODE, directory.clone());
        assert_eq!(start_with(&mut group, 1, 2, disk), refused(Rollback::MetadataOlder { osd: OsdId(1) }));
    }
}

#[test]
fn a_cluster_whose_disks_are_all_lost_takes_new_ones_once_they_are_given_up() {
    let (mut group, directory, _) = cluster();
    restart(&mut group, NODE, directory);
    for osd in [1, 2].map(OsdId) {
        assert_eq!(ask(&mut group, create_osd()), Err(ControlError::Busy));
        ask(&mut group, ControlRequest::OsdSet { osd, change: OsdChange::Out(true) }).expect("allowed");
    }
    ask(&mut group, create_osd()).expect("no disk is left that could object");
}

#[test]
fn a_copy_of_a_disk_never_replaces_a_process_that_is_heard() {
    let (mut group, _, old) = cluster();
    let current = go_on(&mut group);
    for (boot, mark, said) in [(2, old, "is an older copy"), (3, current, "is a copy")] {
        assert_eq!(start(&mut group, 1, boot, mark), Err(ControlError::Busy));
        (0..3).for_each(|_| _ = work(&mut group));
        let refusal = start(&mut group, 1, boot, mark).expect_err("the original runs").to_string();
        assert!(refusal.contains("osd.1 is already running") && refusal.contains(said), "{refusal}");
    }
}

#[test]
fn a_follower_that_was_rolled_back_or_emptied_is_caught_up_by_the_same_leader() {
    for is_emptied in [false, true] {
        let mut group = Group::new(3, 1, |_| {});
        group.request(create_osd()).expect("created");
        let leader = group.wait_for_leader();
        let follower = MdsId(leader.0 % 3 + 1);
        let old = if is_emptied { DurableState::joining(CLUSTER) } else { group.machines[&follower].disk.clone() };
        (0..5).for_each(|_| _ = group.request(create_osd()).expect("created"));
        group.run(SECOND);
        restart(&mut group, follower, old);
        group.run(SECOND);
        assert_eq!((group.leader(), state(&group, follower)), (Some(leader), state(&group, leader)));
    }
}

/// Three stopped nodes, of which the second was rolled back or emptied and the first missed the creation of two OSDs.
fn with_one_current_node(seed: u64, is_emptied: bool) -> Group {
    let mut group = Group::new(3, seed, |_| {});
    group.request(create_osd()).expect("created");
    group.run(SECOND);
    let old = if is_emptied { DurableState::joining(CLUSTER) } else { group.machines[&MdsId(2)].disk.clone() };
    group.crash(NODE);
    (0..2).for_each(|_| _ = group.request(create_osd()).expect("created"));
    group.run(SECOND);
    [2, 3].into_iter().for_each(|id| group.crash(MdsId(id)));
    group.machines.get_mut(&MdsId(2)).expect("known").disk = old;
    group
}

#[test]
fn a_node_that_lost_its_log_does_not_elect_one_that_is_behind() {
    for seed in 0..40 {
        let is_emptied = seed % 2 == 0;
        let mut group = with_one_current_node(seed, is_emptied);
        [1, 2].into_iter().for_each(|id| group.start(MdsId(id)));
        group.run(Duration::from_millis(if is_emptied { 5000 } else { 500 }));
        group.start(MdsId(3));
        assert_eq!(crate::osd_count(&mut group), 3, "seed {seed}");
    }
}

#[test]
#[should_panic(expected = "Keep this directory")]
fn a_node_stops_rather_than_follow_a_leader_that_lacks_its_committed_entries() {
    let mut group = with_one_current_node(1, false);
    for id in [1, 2].map(MdsId) {
        // The harness allows one leader in each term.
        group.machines.get_mut(&id).expect("known").disk.hard_state.term += 100;
        group.start(id);
    }
    group.wait_for_leader();
    group.start(MdsId(3));
    group.run(SECOND);
}

#[test]
fn a_node_from_the_time_when_it_was_alone_serves_nothing_beside_the_group() {
    let (alone, mut directory, _) = cluster();
    let mut group = Group::new(3, 1, |_| {});
    group.crash(NODE);
    group.request(create_osd()).expect("two of three");
    group.machines.get_mut(&NODE).expect("known").config = alone.machines[&NODE].config.clone();
    // The harness allows one leader in each term.
    directory.hard_state.term += 100;
    restart(&mut group, NODE, directory);
    group.run(SECOND);
    assert_eq!(ask(&mut group, ControlRequest::VolumeList), refused(Rollback::NodeOlder { node: NODE }));
}
