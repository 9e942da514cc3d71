//! R26 and R27: a member that has missed no acknowledged write takes over.

use super::*;
use ashlar_types::control::{CopyOffer, OfferedCopy};
use ashlar_types::layout::Supposition;

/// The last epoch that the second OSD to fail has promised.
const PROMISED: u32 = 2;

impl Cluster {
    pub(super) fn set_min_size(&mut self, min_size: u8) {
        let name = self.state.placement.pools()[&PoolId(1)].value.info.name.clone();
        let request =
            ControlRequest::PoolSetCopies { name, replicas: None, min_size: Some(min_size), failure_domain: None };
        self.ask(request).expect("it is allowed");
    }

    /// The OSDs fail in turn, with `between` before the last, and the first two return.
    fn after_outage(between: impl FnOnce(&mut Cluster)) -> Cluster {
        let mut cluster = Cluster::with_volume(3, 3);
        cluster.pass_barriers();
        (1..=2).for_each(|osd| cluster.down(osd));
        between(&mut cluster);
        cluster.down(3);
        (1..=2).for_each(|osd| drop(cluster.register(osd, 20 + u64::from(osd)).expect("back")));
        cluster
    }

    /// Returns the primary of the first PG afterwards.
    fn offer(&mut self, osd: u32, promised: u32, has_undecided: bool) -> Option<u32> {
        let copy =
            |pg: &Revised<PgConfig>| OfferedCopy::new(pg.value.pg, pg.value.epoch, Epoch(promised), has_undecided);
        let offer = CopyOffer::new(
            OsdId(osd),
            self.state.boot_of(OsdId(osd)),
            self.state.placement.pgs().values().map(copy).collect(),
        );
        self.ask(ControlRequest::CopyOffer(Box::new(offer))).expect("never refused");
        self.pg(0).primary.map(|osd| osd.0)
    }

    fn unavailable_without(&self, osd: u32) -> usize {
        match self.state.move_plan(&[Supposition::LoseOsds(vec![OsdId(osd)])]) {
            Ok(ControlReply::MovePlan(plan)) => plan.unavailable.len(),
            other => panic!("{other:?}"),
        }
    }

    fn raise_floor_of(&mut self, volume: &str) {
        let volume = self.show(volume).expect("it exists").id;
        self.state.raise_floor(volume, |_| {});
    }
}

#[test]
fn the_member_that_left_last_is_elected_and_the_one_before_it_is_not() {
    let mut cluster = Cluster::after_outage(|_| {});
    assert_eq!(cluster.unavailable_without(3), 0);
    assert!(refusal(cluster.abandon(3, false)).contains("osd.2 has their acknowledged writes too"));
    assert_eq!(cluster.offer(1, 1, false), None);
    assert_eq!(cluster.offer(2, PROMISED, true), Some(2));
    assert!(cluster.state.volumes.barriers().is_empty(), "it has missed none");
    assert!(cluster.state.complete_members(cluster.pg(0).pg).eq([OsdId(3)]));
    cluster.abandon(3, false).expect("nothing is lost");
}

#[test]
fn a_member_that_may_lack_a_write_is_not_elected() {
    let mut written = Cluster::after_outage(|cluster| {
        cluster.set_min_size(1);
        cluster.pass_barriers();
    });
    assert_eq!((written.offer(2, PROMISED, false), written.unavailable_without(3)), (None, 32));

    let mut joined = Cluster::after_outage(|_| {});
    assert_eq!((joined.offer(2, PROMISED + 1, false), joined.unavailable_without(3)), (None, 32));
    assert!(refusal(joined.abandon(3, false)).contains("the only good copy"));

    let mut damaged = Cluster::with_volume(3, 3);
    damaged.down(1);
    damaged.change(0, OsdId(2), PgChange::Remove(OsdId(2))).expect("a member may leave");
    damaged.down(3);
    assert_eq!(damaged.offer(2, PROMISED, false), None);
}

#[test]
fn a_member_that_has_missed_a_barrier_gets_it_again_unless_it_has_undecided_writes() {
    let mut cluster = Cluster::after_outage(|cluster| {
        cluster.raise_floor_of("v");
        cluster.pass_barriers();
    });
    let mut busy = Cluster { state: cluster.state.clone() };
    assert_eq!((busy.offer(2, PROMISED, true), busy.unavailable_without(3)), (None, 32));
    assert!(refusal(busy.abandon(3, false)).contains("osd.2, which has every acknowledged write"));
    assert_eq!(cluster.offer(2, PROMISED, false), Some(2));
    assert_eq!(cluster.state.volumes.barriers().len(), 1);
}

#[test]
fn an_elected_member_learns_of_the_volumes_that_were_deleted_meanwhile() {
    let mut cluster = Cluster::after_outage(|cluster| {
        cluster.volume("other", 1 << 20).expect("created");
        cluster.ask(ControlRequest::VolumeDelete { name: name("v"), with_snapshots: false }).expect("deleted");
        cluster.pass_barriers();
    });
    assert_eq!(cluster.offer(2, PROMISED, false), Some(2));
    cluster.raise_floor_of("other");
    let gone: Vec<_> = cluster.state.volumes.barriers().values().flat_map(|barrier| barrier.gone.ranges()).collect();
    assert_eq!(gone, [(VolumeId(1), VolumeId(1))], "also in the barrier that replaces the first");
}

#[test]
fn a_late_report_of_the_former_primary_passes_no_barrier_for_the_new_one() {
    let mut cluster = Cluster::after_outage(|cluster| cluster.raise_floor_of("v"));
    let old = cluster.state.volumes.barriers().values().next().expect("it is pending").clone();
    assert_eq!(cluster.offer(2, PROMISED, true), Some(2));
    cluster.ask(ControlRequest::BarrierPassed { barrier: old.id, pgs: old.pgs }).expect("never refused");
    assert_eq!(cluster.state.volumes.barriers().len(), 1);
}

#[test]
fn the_last_complete_member_is_given_up_only_knowingly() {
    let mut cluster = Cluster::with_volume(3, 3);
    (1..=3).for_each(|osd| cluster.down(osd));
    assert!(refusal(cluster.abandon(3, false)).contains("start osd.2"));
    assert!(refusal(cluster.abandon(2, false)).contains("osd.2 has every acknowledged write"));
    cluster.abandon(1, false).expect("it has missed writes");
}

#[test]
fn only_the_current_epoch_is_confirmed() {
    let mut cluster = Cluster::with_pool(3, 3);
    let PgConfig { pg, epoch, .. } = cluster.pg(0);
    assert!(matches!(cluster.state.query(&ControlRequest::EpochConfirm { pg, epoch }), Some(Ok(_))));
    cluster.down(1);
    assert!(matches!(cluster.state.query(&ControlRequest::EpochConfirm { pg, epoch }), Some(Err(_))));
}
