//! Faults, jobs that move copies, and OSDs that are lost for good.

use super::*;
use ashlar_types::recovery::{Fault, MoveGoal, MoveJob};

impl Cluster {
    fn report(&mut self, osd: u32, fault: Fault) {
        self.command(Command::FaultsReported { faults: vec![(OsdId(osd), fault)] }).expect("never refused");
    }

    fn led_by(&self, osd: u32) -> usize {
        self.state.placement.pgs().values().filter(|pg| pg.value.primary == Some(OsdId(osd))).count()
    }

    fn move_job(&self) -> MoveJob {
        let jobs = self.state.move_jobs();
        assert_eq!(jobs.len(), 1, "{jobs:?}");
        jobs[0]
    }

    fn pause_moves(&mut self, paused: bool) {
        self.ask(ControlRequest::JobSet { job: self.move_job().id, rate: None, paused }).expect("there");
    }

    pub(super) fn abandon(&mut self, osd: u32, accept_data_loss: bool) -> Outcome {
        self.ask(ControlRequest::OsdAbandon { osd: OsdId(osd), accept_data_loss })
    }
}

#[test]
fn faults_move_primaries_and_never_cost_a_copy() {
    let mut cluster = Cluster::with_pool(3, 3);
    let all = cluster.state.placement.pgs().len();
    cluster.report(1, Fault::CutFrom(OsdId(2)));
    assert_eq!((cluster.led_by(3), cluster.state.out_of_place().count()), (all, 0));
    cluster.report(3, Fault::Slow);
    assert_eq!(cluster.led_by(3), all, "slow is better than cut off");
    (1..=3).for_each(|osd| cluster.report(osd, Fault::CutFromGateway));
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3 && pg.value.primary.is_some()));
    let faults = cluster.state.faults().keys().copied().collect();
    cluster.command(Command::FaultsOver { faults }).expect("never refused");
    assert!(cluster.led_by(3) == all && cluster.state.out_of_place().count() > 0, "they go back later");
    cluster.report(1, Fault::CutFrom(OsdId(2)));
    cluster.down(2);
    cluster.report(2, Fault::Slow);
    cluster.report(99, Fault::Slow);
    assert!(cluster.state.faults().is_empty());
}

#[test]
fn a_fault_that_lasts_takes_back_what_a_restart_has_given_its_osd_to_lead() {
    let mut cluster = Cluster::with_pool(2, 2);
    cluster.report(1, Fault::CutFromGateway);
    cluster.register(2, 99).expect("a new boot");
    assert_eq!(cluster.led_by(2), 0);
    cluster.report(1, Fault::CutFromGateway);
    assert_eq!(cluster.led_by(1), 0);
}

#[test]
fn a_drain_is_counted_paused_and_finished() {
    let mut cluster = Cluster::with_pool(4, 3);
    let copies = cluster.copies_on(1) as u64;
    cluster.say(1, OsdChange::Out(true)).expect("there");
    let begun = cluster.begin_moves() as u64;
    let job = cluster.move_job();
    assert_eq!((job.goal, job.done, job.left), (MoveGoal::Drain(OsdId(1)), 0, copies));
    cluster.pause_moves(true);
    cluster.settle();
    assert_eq!((cluster.move_job().done, cluster.move_job().left), (begun, copies - begun));
    assert_eq!(cluster.state.finished_move_jobs(true), []);
    cluster.down(1);
    cluster.settle();
    assert_eq!(cluster.state.finished_move_jobs(false), [job.id], "M2");
}

#[test]
fn cancelling_restores_the_setting() {
    let mut cluster = Cluster::with_pool(4, 2);
    let copies = cluster.copies_on(1);
    let more =
        ControlRequest::PoolSetCopies { name: name("p"), replicas: Some(3), min_size: None, failure_domain: None };
    let set = |change| ControlRequest::OsdSet { osd: OsdId(1), change };
    for request in [set(OsdChange::Out(true)), set(OsdChange::Weight(20)), set(OsdChange::Weight(300)), more] {
        cluster.ask(request).expect("possible");
        cluster.pause_moves(true);
        assert_eq!(cluster.begin_moves(), 0);
        cluster.pause_moves(false);
        cluster.begin_moves();
        cluster.join_all();
        let job = cluster.move_job();
        assert!(job.done > 0 && job.left > 0, "{job:?}");
        cluster.ask(ControlRequest::JobCancel { job: job.id }).expect("there");
        cluster.settle();
        assert_eq!((cluster.state.move_jobs(), cluster.copies_on(1)), (vec![], copies));
    }
}

#[test]
fn a_replacement_moves_the_copies_of_one_osd_and_nothing_else() {
    for is_dead in [false, true] {
        let mut cluster = Cluster::with_pool(5, 3);
        let (osd, with, host) = (OsdId(1), OsdId(6), "host1".to_owned());
        assert!(refusal(cluster.ask(ControlRequest::OsdReplace { osd, with: OsdId(2) })).contains("osd drain 1"));
        cluster.ask(ControlRequest::OsdCreate { host: host.clone() }).expect("created");
        cluster.say(6, OsdChange::Weight(0)).expect("there");
        assert!(refusal(cluster.ask(ControlRequest::OsdReplace { osd, with })).contains("is down"));
        let (boot, address) = (BootId(16), "host1:7001".to_owned());
        cluster.ask(ControlRequest::OsdRegister { osd: with, boot, address, host, capacity: 1 << 40 }).expect("new");
        if is_dead {
            cluster.down(1);
        }
        let copies = cluster.copies_on(1);
        cluster.ask(ControlRequest::OsdReplace { osd, with }).expect("beside it");
        assert_eq!((cluster.settle(), cluster.copies_on(1), cluster.copies_on(6)), (copies, 0, copies));
        assert_eq!((cluster.move_job().done, cluster.move_job().left), (copies as u64, 0));
    }
}

#[test]
fn the_last_copy_is_given_up_only_knowingly_and_for_the_next_newest() {
    let mut cluster = Cluster::with_volume(3, 3);
    cluster.set_min_size(1);
    assert!(refusal(cluster.abandon(3, true)).contains("is up"));
    (1..=3).for_each(|osd| cluster.down(osd));
    cluster.register(1, 21).expect("back");
    for text in [refusal(cluster.ask(ControlRequest::OsdRemove { osd: OsdId(3) })), refusal(cluster.abandon(3, false))]
    {
        assert!(text.contains("--accept-data-loss") && text.contains("100 % of every volume"), "{text}");
    }
    assert!(refusal(cluster.abandon(3, true)).contains("osd.2 has the newest other copy"));
    cluster.register(2, 22).expect("back");
    cluster.abandon(3, true).expect("accepted");
    assert!(
        cluster.state.placement.pgs().values().all(|pg| pg.value.members == [OsdId(2)] && pg.value.primary.is_some())
    );
    assert_eq!(cluster.state.volumes.barriers().len(), 1);
    cluster.settle();
    assert_eq!(cluster.pg(0).in_sync.len(), 2);
}

#[test]
fn two_lost_osds_that_would_inherit_from_each_other_are_removed_when_both_were_given_up() {
    let mut cluster = Cluster::with_volume(3, 3);
    cluster.down(3);
    for index in 0..2 {
        let (last, other) = (OsdId(index + 1), OsdId(2 - index));
        cluster.change(index, other, PgChange::Remove(other)).expect("a member may leave");
        assert_eq!(cluster.pg(index).in_sync, [last]);
    }
    (1..=2).for_each(|osd| cluster.down(osd));
    cluster.register(3, 23).expect("back");
    cluster.abandon(1, true).expect("its outdated copies are given up");
    assert!(refusal(cluster.abandon(1, true)).contains("osd.2 has the newest other copy"));
    assert!(cluster.pg(0).in_sync == [OsdId(1)] && cluster.pg(0).is_member(OsdId(2)), "osd.2 may only be switched off");
    cluster.abandon(2, true).expect("accepted");
    cluster.abandon(1, true).expect("accepted");
    assert!(cluster.state.placement.pgs().values().all(|pg| pg.value.primary == Some(OsdId(3))));
}

#[test]
fn an_heir_is_told_of_all_layers_that_went_while_it_was_away() {
    let mut cluster = Cluster::with_pool(3, 3);
    let volumes = ["a", "b", "c", "d"];
    volumes.iter().for_each(|volume| _ = cluster.volume(volume, 1 << 30).expect("made"));
    (1..=2).for_each(|osd| cluster.down(osd));
    for volume in ["a", "d"] {
        cluster.ask(ControlRequest::VolumeDelete { name: name(volume), with_snapshots: false }).expect("there");
    }
    cluster.pass_barriers();
    cluster.down(3);
    cluster.register(2, 22).expect("back");
    cluster.abandon(3, true).expect("accepted");
    let retired = |cluster: &Cluster| {
        let is_retired = |id: &u64| cluster.state.volumes.barriers().values().any(|b| b.retire.contains(LayerId(*id)));
        (1..=5).filter(is_retired).collect::<Vec<_>>()
    };
    assert_eq!(retired(&cluster), [1, 4]);
    cluster.register(1, 21).expect("back");
    cluster.settle();
    let snapshot = ControlRequest::SnapshotCreate { volume: name("c"), name: name("s"), taken_at: 0, thin: false };
    cluster.ask(snapshot).expect("taken");
    assert_eq!(retired(&cluster), [1, 4], "also by a barrier that takes the place of that one");
}
