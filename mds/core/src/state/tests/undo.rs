//! The default bin and undo snapshots: what they keep, and that they stand in nobody's way.

use super::*;
use ashlar_types::control::{Replacement, SnapshotInfo};

const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

impl Cluster {
    fn ask_at(&mut self, at: u64, request: ControlRequest) -> Outcome {
        self.command(Command::Request(request).audited(at, "test"))
    }

    fn undo_snapshots(&self) -> Vec<SnapshotInfo> {
        let Some(Ok(ControlReply::Snapshots(all))) = self.state.query(&ControlRequest::SnapshotList { volume: None })
        else {
            panic!("a list")
        };
        all.into_iter().filter(|snapshot| snapshot.expires_at.is_some()).collect()
    }

    /// Volume `v` has been reverted to its snapshot `s`.
    fn after_revert() -> (Cluster, SnapshotInfo) {
        let mut cluster = Cluster::with_volume(1, 1);
        cluster.snapshot("v", "s").expect("taken");
        cluster.pass_barriers();
        let revert = ControlRequest::VolumeRevert { volume: name("v"), snapshot: name("s"), force: false };
        cluster.ask_at(NOW, revert).expect("reverted");
        cluster.pass_barriers();
        let undo = cluster.undo_snapshots().pop().expect("the former contents are kept");
        (cluster, undo)
    }

    fn purge_expendable(&mut self) {
        let all = self.state.purge_candidates().oldest_first.into_iter().map(|candidate| candidate.what);
        self.command(Expendable::purge(all)).expect("never refused");
        self.pass_all_barriers();
    }
}

#[test]
fn a_pool_gets_a_bin_of_a_day_at_level_8_unless_it_has_a_retention() {
    let mut cluster = Cluster { state: ClusterState::at_level(ClusterId(7), Level::SEVEN) };
    cluster.add_first_osds(1);
    ["default", "week", "off"].into_iter().for_each(|pool| drop(cluster.pool(pool, 1).expect("made")));
    cluster.set_retention("week", 7 * DAY).expect("set");
    let retentions = |cluster: &Cluster| [1, 2, 3].map(|pool| cluster.state.retention_of(PoolId(pool)));
    assert_eq!(retentions(&cluster), [0, 7 * DAY, 0]);
    cluster.ask(ControlRequest::LevelRaise { level: Level::EIGHT, force: false }).expect("raised");
    cluster.set_retention("off", 0).expect("set");
    assert_eq!(retentions(&cluster), [DAY, 7 * DAY, 0]);
    cluster.volume("v", 1 << 30).expect("made");
    let [entry] = &cluster.put_in_bin("v", None).expect("deleted")[..] else { panic!("it is in the bin") };
    assert_eq!((entry.expires_at - entry.deleted_at, entry.is_default), (DAY, true));
    assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
}

#[test]
fn the_default_bin_holds_no_reservation_and_no_promise() {
    let mut cluster = Cluster::with_pool(1, 1);
    cluster.ask(ControlRequest::PoolSet { name: name("p"), over_commit: Some(OverCommit(1)) }).expect("set");
    cluster.lazy("v", 8 << 30).expect("it fits");
    cluster.keep_reserves();
    assert!(cluster.volume("w", 8 << 30).is_err());
    let id = cluster.put_in_bin("v", None).expect("deleted")[0].id;
    assert!(cluster.state.volumes.reserves().chunks.is_empty());
    cluster.volume("w", 8 << 30).expect("it fits now");
    cluster.ask(ControlRequest::BinRestore { volume: id, name: None }).expect("restored");
    assert_eq!(cluster.show("v").expect("listed").provision, Provision::Lazy);
}

#[test]
fn only_what_a_default_keeps_is_purged_for_room() {
    let (mut cluster, _) = Cluster::after_revert();
    let [default, chosen] = [("a", None), ("b", Some(DAY))].map(|(volume, retention)| {
        cluster.volume(volume, 1 << 30).expect("made");
        cluster.put_in_bin(volume, retention).expect("deleted")[0].id
    });
    assert!(cluster.state.view_since(Revision(0)).layout.expect("whole").has_expendable);
    cluster.command(Expendable::purge([Expendable::Volume(chosen)])).expect("never refused");
    cluster.purge_expendable();
    assert!(!cluster.state.backings().contains_key(&default) && cluster.state.is_in_bin(chosen));
    assert!(cluster.undo_snapshots().is_empty() && !cluster.state.has_expendable());
}

#[test]
fn a_deleted_clone_is_a_candidate_for_the_layers_of_its_deleted_parent() {
    let mut cluster = Cluster::with_volume(1, 1);
    let shared = cluster.snapshot("v", "s").expect("taken").layers[0];
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    cluster.put_in_bin("c", None).expect("deleted");
    assert!(!cluster.state.purge_candidates().layers.contains(&shared));
    assert_eq!(cluster.state.expendable_remains_of(&name("p")), None);
    cluster.delete_all_of("v").expect("deleted");
    assert!(cluster.state.purge_candidates().oldest_first[0].layers.contains(&shared));
    assert_eq!(cluster.state.expendable_remains_of(&name("p")).map(|all| all.len()), Some(1));
    cluster.purge_expendable();
    cluster.assert_nothing_left();
}

#[test]
fn a_secure_deletion_does_not_wait_for_the_default_bin() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    cluster.put_in_bin("c", None).expect("deleted");
    cluster.wipe("v", true).expect("deleted");
    cluster.volume("w", 1 << 30).expect("made");
    cluster.set_wipe_freed(&["w"], true).expect("set");
    assert_eq!(cluster.put_in_bin("w", None), Ok(Vec::new()));
    cluster.pass_all_barriers();
    cluster.assert_nothing_left();
}

#[test]
fn a_revert_can_be_undone_for_a_day() {
    let (mut cluster, undo) = Cluster::after_revert();
    assert_eq!((undo.name.as_str(), undo.expires_at), ("before-revert-2", Some(NOW + DAY)));
    assert_eq!(cluster.revert("v", "before-revert-2", false).expect("reverted").layers[1..], undo.layers);
    cluster.pass_barriers();
    assert_eq!(cluster.state.undo_expired(NOW + DAY - 1, 16), []);
    let snapshots = cluster.state.undo_expired(NOW + DAY, 16);
    cluster.command(Command::UndoExpire { snapshots, now: NOW + DAY }).expect("never refused");
    assert!(cluster.undo_snapshots().is_empty() && !cluster.state.has_expendable());
}

#[test]
fn an_undo_snapshot_stays_while_it_is_used_and_when_it_is_renamed() {
    let (mut cluster, undo) = Cluster::after_revert();
    cluster.attach_disk("v@before-revert-2", "g").expect("attached");
    cluster.command(Expendable::purge([Expendable::Snapshot(undo.id)])).expect("never refused");
    assert_eq!((cluster.undo_snapshots().len(), cluster.state.undo_expired(u64::MAX, 16)), (1, vec![]));
    cluster.ask(ControlRequest::Detach { name: disk("v@before-revert-2"), gateway: None }).expect("detached");
    cluster.ask(ControlRequest::SnapshotRename { volume: name("v"), name: undo.name, to: name("t") }).expect("renamed");
    assert!(cluster.undo_snapshots().is_empty() && !cluster.state.has_expendable());
}

#[test]
fn an_undo_snapshot_does_not_prevent_a_deletion() {
    let (mut cluster, _) = Cluster::after_revert();
    assert!(cluster.put_in_bin("v", None).is_err(), "it has a snapshot of its user");
    cluster.snapshot_delete("v", "s").expect("deleted");
    assert_eq!(cluster.put_in_bin("v", None).expect("deleted").len(), 1);
}

#[test]
fn a_repeated_overwrite_keeps_the_contents_from_before_its_first_attempt() {
    let mut cluster = Cluster::with_volume(1, 1);
    let keep = || ControlRequest::SnapshotKeep { volume: name("v"), before: Replacement::Restore };
    cluster.ask_at(NOW, keep()).expect("kept");
    cluster.attach_disk("v", "g").expect("attached");
    cluster.ask(ControlRequest::OverwriteBegin { name: name("v"), gateway: "g".into() }).expect("begun");
    let Ok(ControlReply::Snapshot(again)) = cluster.ask_at(NOW + 5, keep()) else { panic!("a snapshot") };
    assert_eq!((again.name.as_str(), cluster.undo_snapshots().len()), ("before-restore-1", 1));
}

#[test]
fn a_step_of_the_clock_leaves_an_undo_snapshot_its_time() {
    let (mut cluster, _) = Cluster::after_revert();
    cluster.command(Command::BinClock { now: NOW + 30 * DAY }).expect("never refused");
    assert_eq!(cluster.undo_snapshots()[0].expires_at, Some(NOW + 31 * DAY));
}

#[test]
fn golden_bytes_of_the_new_commands() {
    let commands = [
        Command::Request(ControlRequest::SnapshotKeep { volume: name("v"), before: Replacement::Shrink }),
        Command::UndoExpire { snapshots: vec![SnapshotId(2)], now: NOW },
        Command::MakeRoom { volumes: vec![VolumeId(1)], snapshots: vec![SnapshotId(2)] },
    ];
    assert!(commands.iter().all(|command| command.level() == Level::EIGHT));
    let (mut cluster, _) = Cluster::after_revert();
    cluster.lazy("w", 1 << 30).expect("made");
    cluster.keep_reserves();
    let id = cluster.put_in_bin("w", None).expect("deleted")[0].id;
    let stored = ashlar_types::tagged::encode(&(&cluster.state.volumes.undo(), cluster.state.volumes.table()[&id].bin));
    let encoded = Vec::from_iter(commands.iter().map(Command::encode).chain([stored]).map(|it| hex(&it)));
    assert!(include_str!("../../../golden/undo.hex").lines().eq(&encoded), "{}", encoded.join("\n"));
}
