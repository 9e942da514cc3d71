//! The merge of a large deleted point waits, but only while that wastes little space.

use super::*;
use ashlar_types::mirror::{MirrorRole, PeerState, PeerView};

const LARGE: u64 = 80_000;

impl Mirrored {
    /// The first of two points has been deleted. The second has one block.
    fn after_a_cycle(blocks: u64) -> Mirrored {
        let mut cluster = Mirrored::idle();
        cluster.ask(change(MirrorAction::Take { point: PointId(2) }));
        cluster.tell_blocks([blocks, 1], 50);
        let (role, points) = (MirrorRole::Replica, vec![PointId(2)]);
        let peer = PeerState { role, term: 1, points, is_resyncing: false, incoming_bytes: None, trouble: None };
        cluster.ask(change(MirrorAction::Observe { view: PeerView::Known(peer), settings: None }));
        cluster
    }

    /// Of the two lowest layers.
    fn tell_blocks(&mut self, blocks: [u64; 2], free_percent: u64) {
        let ControlReply::Volume(volume) = self.ask(R::VolumeShow { name: name("v") }) else { panic!() };
        let R::OsdHeartbeat(mut beat) = heartbeat(1, 1, vec![]) else { unreachable!() };
        beat.layers = volume.layers.into_iter().rev().zip(blocks).collect();
        (beat.usage.total, beat.usage.free) = (100 << 30, free_percent << 30);
        self.ask(R::OsdHeartbeat(beat));
        self.group.run(Duration::from_millis(1000));
    }

    fn is_merging_after(&mut self, seconds: u64) -> bool {
        self.group.run(Duration::from_millis(seconds * 1000));
        let ControlReply::View(view) = self.ask(R::ViewSince { revision: Revision(0) }) else { panic!() };
        !view.merges.is_empty()
    }
}

#[test]
fn a_small_point_is_merged_at_once() {
    assert!(Mirrored::after_a_cycle(4096).is_merging_after(0));
}

#[test]
fn a_large_point_waits_until_its_space_matters_or_the_mirror_ends() {
    let releases: [fn(&mut Mirrored); 3] = [
        |cluster| cluster.tell_blocks([LARGE, LARGE / 8], 50),
        |cluster| cluster.tell_blocks([LARGE, 1], 14),
        |cluster| _ = cluster.ask(change(MirrorAction::Disable { delete_replica: false })),
    ];
    for release in releases {
        let mut cluster = Mirrored::after_a_cycle(LARGE);
        cluster.tell_blocks([LARGE, LARGE / 8 - 1], 15);
        assert!(!cluster.is_merging_after(31));
        release(&mut cluster);
        assert!(cluster.is_merging_after(31));
    }
}

#[test]
fn a_deferral_survives_the_leader_and_ends_after_an_hour() {
    let mut cluster = Mirrored::after_a_cycle(LARGE);
    let leader = cluster.group.wait_for_leader();
    cluster.group.crash(leader);
    assert!(!cluster.is_merging_after(3));
    cluster.tell_blocks([LARGE, 1], 50);
    assert!(!cluster.is_merging_after(3500));
    assert!(cluster.is_merging_after(200));
}
