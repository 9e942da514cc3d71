//! H1 to H3, and how far pools grow.

use super::*;
use ashlar_types::layout::Supposition;
use std::collections::BTreeSet;

const POOL: PoolId = PoolId(1);

fn pg(index: u32) -> PgId {
    PgId { pool: POOL, index }
}

impl Cluster {
    fn set_pgs(&mut self, pgs: Option<u32>) -> Outcome {
        let name = self.state.placement.pools()[&POOL].value.info.name.clone();
        self.ask(ControlRequest::PoolSetPgs { name, pgs })
    }

    /// As the leader would. Returns how many PGs there are then.
    fn grow(&mut self, steps: usize) -> usize {
        for _ in 0..steps {
            let Some((pool, pgs)) = self.state.next_growth(&BTreeSet::new()) else { break };
            self.command(Command::PoolGrow { pool, pgs }).expect("never refused");
        }
        self.state.placement.pgs().len()
    }

    fn add_osd(&mut self, osd: u32) {
        self.ask(ControlRequest::OsdCreate { host: format!("host{osd}") }).expect("created");
        self.register(osd, u64::from(osd) + 10).expect("registered");
    }
}

#[test]
fn a_pool_grows_with_its_osds_and_stays_within_three_percent() {
    let mut cluster = Cluster::with_pool(3, 3);
    assert_eq!(cluster.grow(100), 32);
    let capacity = cluster.state.placement.osds()[&OsdId(1)].value.info.capacity;
    for osds in 4..=13 {
        let new =
            Supposition::Add { host: "new".into(), rack: String::new(), zone: String::new(), class: None, capacity };
        let foretold =
            cluster.plan(vec![new]).grown.get(&POOL).map_or(cluster.state.placement.pgs().len(), |pgs| *pgs as usize);
        cluster.add_osd(osds);
        let pgs = cluster.grow(100);
        assert_eq!(pgs, foretold);
        cluster.settle();
        let most = (1..=osds).map(|osd| cluster.copies_on(osd)).max().expect("some");
        assert!(most * osds as usize * 100 <= pgs * 3 * 103, "{most} copies of {pgs} PGs on one of {osds}");
    }
    assert_eq!(cluster.state.placement.pgs().len(), 256);
}

#[test]
fn a_plan_may_move_more_copies_off_an_osd_than_it_has_before_the_splits() {
    let mut cluster = Cluster::with_pool(3, 3);
    (4..=12).for_each(|osd| cluster.add_osd(osd));
    let plan = cluster.plan(vec![]);
    assert!(plan.moves.iter().filter(|next| next.from == Some(OsdId(1))).count() > cluster.copies_on(1));
}

#[test]
fn the_target_leaves_room_for_balance_whatever_the_sizes() {
    for (osds, replicas, kinds) in (6..120).flat_map(|osds| [(osds, 2, 1), (osds, 3, 1), (osds, 3, 2), (osds, 1, 5)]) {
        let sizes: Vec<u64> = (0..osds).map(|osd| 7 + osd % kinds).collect();
        let copies = u64::from(placement::pools::split::pgs_needed(4096, &sizes, replicas)) * u64::from(replicas);
        let share = |size: u64| (copies * size) as f64 / sizes.iter().sum::<u64>() as f64;
        let room: f64 = sizes.iter().map(|size| (share(*size) * 1.03).floor()).sum();
        assert!(room >= copies as f64 && copies <= 68 * osds, "{copies} copies on {sizes:?}");
    }
}

#[test]
fn the_child_owes_what_the_parent_owes() {
    let mut cluster = Cluster::with_pool(3, 3);
    let (volume, provision) = (name("v"), Provision::Lazy);
    cluster
        .ask(ControlRequest::VolumeCreate {
            name: name("thick"),
            size: 1 << 32,
            pool: None,
            provision,
            wipe_freed: false,
        })
        .expect("made");
    cluster.volume("v", 1 << 30).expect("made");
    let snapshot =
        |of| ControlRequest::SnapshotCreate { volume: volume.clone(), name: name(of), taken_at: 0, thin: false };
    cluster.ask(snapshot("a")).expect("made");
    cluster.pass_barriers();
    cluster.ask(snapshot("b")).expect("made");
    cluster.ask(ControlRequest::SnapshotDelete { volume, name: name("a") }).expect("deleted");
    let before = cluster.state.view_since(Revision(0));
    cluster.ask(ControlRequest::BarrierPassed { barrier: before.barriers[0].id, pgs: vec![pg(0)] }).expect("noted");
    cluster.ask(ControlRequest::MergeDone { merge: before.merges[0].id, pgs: vec![pg(1)] }).expect("noted");
    cluster.ask(ControlRequest::ScrubStart { target: ScrubTarget::Pgs(vec![pg(2)]), deep: true }).expect("wished");
    cluster.set_pgs(Some(64)).expect("possible");
    assert_eq!(cluster.grow(1), 36, "four of each OSD at a time");
    assert_eq!(cluster.pg(32), PgConfig { pg: pg(32), epoch: Epoch(3), ..before.pgs[&pg(0)].clone() });
    let after = cluster.state.view_since(Revision(0));
    assert!(after.barriers[0].pgs.ends_with(&[31, 33, 34, 35].map(pg)));
    assert!(after.merges[0].pgs.ends_with(&[31, 32, 34, 35].map(pg)));
    assert_eq!(after.scrubs[&pg(34)], after.scrubs[&pg(2)]);
    let [whole, halves] = [before, after].map(|view| view.reservations.expect("complete").chunks);
    assert_eq!(whole[&pg(0)], halves[&pg(0)] + halves[&pg(32)]);
}

#[test]
fn growth_waits_for_members_for_room_and_while_it_is_paused() {
    let mut cluster = Cluster::with_pool(3, 3);
    cluster.set_pgs(Some(64)).expect("possible");
    assert_eq!(cluster.state.next_growth(&BTreeSet::from([OsdId(1)])), None);
    cluster.ask(ControlRequest::BalancePause { paused: true }).expect("paused");
    assert_eq!(cluster.grow(1), 32);
    cluster.ask(ControlRequest::BalancePause { paused: false }).expect("resumed");
    cluster.down(1);
    cluster.command(Command::PoolGrow { pool: POOL, pgs: 36 }).expect("planned before");
    assert_eq!(cluster.grow(1), 32, "H2");
    cluster.register(1, 21).expect("it is back");
    cluster.settle();
    assert_eq!(cluster.grow(1), 36);
    cluster.set_pgs(None).expect("possible");
    assert_eq!(cluster.grow(100), 64, "a doubling is finished");
}

#[test]
fn a_number_that_is_set_is_checked_and_kept() {
    let mut cluster = Cluster::with_pool(3, 3);
    for wrong in [0, 16, 48, 512, u32::MAX] {
        assert!(refusal(cluster.set_pgs(Some(wrong))).contains("a power of two from 32 to 256"));
    }
    cluster.set_pgs(Some(32)).expect("as it is");
    cluster.add_osd(4);
    assert_eq!(cluster.grow(100), 32);
    cluster.set_pgs(None).expect("possible");
    assert_eq!(cluster.grow(100), 64);
}
