//! Which merges the leader lets run while a member is down, and when it calls one stalled.

use super::*;
use ControlRequest as R;
use ashlar_types::LayerId;
use ashlar_types::control::Provision;
use ashlar_types::view::ClusterView;

const LARGE: u64 = 80_000;

/// Two OSDs, and a volume whose snapshots `s1` to `s3` have the layers 1 to 3.
struct Site(Group);

impl Site {
    fn new() -> Site {
        let mut site = Site(Group::new(3, 1, |config| config.osd_silence_max = Duration::from_millis(60_000_000)));
        let (size, provision) = (1 << 20, Provision::Thin);
        for request in [
            create_osd(),
            create_osd(),
            register(1, 1),
            register(2, 1),
            heartbeat(2, 1, vec![]),
            R::pool_create(name("p"), 2, Some(1), None),
            R::VolumeCreate { name: name("v"), size, pool: None, provision, wipe_freed: false },
        ] {
            site.ask(request);
        }
        for snapshot in ["s1", "s2", "s3"] {
            site.ask(R::SnapshotCreate { volume: name("v"), name: name(snapshot), taken_at: 0, thin: false });
            for barrier in site.view().barriers {
                site.ask(R::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs });
            }
        }
        site.report([LARGE, 10, 10], 50);
        site
    }

    fn ask(&mut self, request: R) -> ControlReply {
        self.0.request(request).unwrap()
    }

    fn view(&mut self) -> ClusterView {
        let ControlReply::View(view) = self.ask(R::ViewSince { revision: Revision(0) }) else { panic!() };
        ClusterView::clone(&view)
    }

    fn report(&mut self, blocks: [u64; 3], free_percent: u64) {
        let R::OsdHeartbeat(mut beat) = heartbeat(1, 1, vec![]) else { unreachable!() };
        beat.layers = (1..).map(LayerId).zip(blocks).collect();
        (beat.usage.total, beat.usage.free) = (100 << 30, free_percent << 30);
        self.ask(R::OsdHeartbeat(beat));
    }

    fn stop_an_osd(&mut self) {
        self.ask(R::OsdStopping { osd: OsdId(2), boot: BootId(1) });
    }

    fn delete(&mut self, snapshot: &str) {
        self.ask(R::SnapshotDelete { volume: name("v"), name: name(snapshot) });
    }

    /// The lower layer of each pending merge, and whether it runs in degraded PGs.
    fn merges_after(&mut self, seconds: u64) -> Vec<(u64, bool)> {
        self.0.run(Duration::from_millis(seconds * 1000));
        self.view().merges.iter().map(|merge| (merge.from.0, merge.runs_degraded)).collect()
    }
}

#[test]
fn a_large_layer_waits_without_a_time_limit_while_the_small_ones_above_it_merge() {
    let mut site = Site::new();
    site.stop_an_osd();
    site.delete("s1");
    assert_eq!(site.merges_after(4000), []);
    site.delete("s2");
    assert_eq!(site.merges_after(1), [(2, true)]);
}

#[test]
fn a_large_layer_merges_when_the_changes_have_grown_or_space_is_short() {
    for (blocks, free_percent) in [([LARGE, LARGE / 8, 10], 50), ([LARGE, 10, 10], 4)] {
        let mut site = Site::new();
        site.stop_an_osd();
        site.delete("s1");
        assert_eq!(site.merges_after(1), []);
        site.report(blocks, free_percent);
        assert_eq!(site.merges_after(1), [(1, true)]);
    }
}

#[test]
fn a_postponed_layer_merges_when_the_pool_has_recovered() {
    let mut site = Site::new();
    site.stop_an_osd();
    site.delete("s1");
    site.ask(register(2, 2));
    site.ask(heartbeat(2, 2, vec![]));
    assert_eq!(site.merges_after(1), []);
    for config in site.view().pgs.into_values() {
        let change = ashlar_types::control::PgChange::Add(OsdId(2));
        site.ask(R::PgChange { pg: config.pg, epoch: config.epoch, from: OsdId(1), change });
    }
    assert_eq!(site.merges_after(1), [(1, false)]);
}

#[test]
fn a_large_merge_that_a_failure_interrupts_pauses_and_is_reported() {
    let mut site = Site::new();
    site.delete("s1");
    site.report([LARGE / 2, LARGE / 2, 10], 50);
    site.stop_an_osd();
    assert_eq!((site.merges_after(800), site.view().merges[0].is_stalled), (vec![(1, false)], false));
    assert_eq!((site.merges_after(200), site.view().merges[0].is_stalled), (vec![(1, false)], true));
    site.report([LARGE / 2, LARGE / 2, LARGE / 16], 50);
    assert_eq!(site.merges_after(1), [(1, true)]);
    site.report([LARGE / 4, LARGE * 3 / 4, LARGE / 16], 50);
    site.merges_after(6);
    assert!(!site.view().merges[0].is_stalled);
}
