//! The evidence by which the leader calls an attached mirror idle.

mod deferred_merges;

use super::*;
use ControlRequest as R;
use ashlar_types::LayerId;
use ashlar_types::control::{AttachMode, IdleReport, Provision};
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorId, MirrorSettings, PointId};

/// One OSD, and an attached volume with one point.
struct Mirrored {
    group: Group,
    /// The answer of an OSD that has none of the probed layers.
    report: IdleReport,
    layers: Vec<LayerId>,
}

fn change(action: MirrorAction) -> R {
    MirrorChange { id: MirrorId(1), name: name("v"), expected: None, at: 0, action }.into()
}

impl Mirrored {
    fn idle() -> Mirrored {
        let group = Group::new(3, 1, |config| config.osd_silence_max = Duration::from_millis(6_000_000));
        let report = IdleReport { osd: OsdId(1), boot: BootId(1), ..IdleReport::default() };
        let mut cluster = Mirrored { group, report, layers: vec![] };
        let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: Default::default() };
        let (mode, policy) = (AttachMode::Exclusive, Box::default());
        for request in [
            create_osd(),
            register(1, 1),
            heartbeat(1, 1, vec![]),
            R::pool_create(name("p"), 1, None, None),
            R::VolumeCreate {
                name: name("v"),
                size: 1 << 20,
                pool: None,
                provision: Provision::Thin,
                wipe_freed: false,
            },
            R::Attach { name: name("v").into(), gateway: "g".into(), mode, read_only: false, policy },
            change(MirrorAction::Enable { peer: name("west"), volumes: vec![name("v")], settings }),
            change(MirrorAction::Take { point: PointId(1) }),
        ] {
            cluster.ask(request);
        }
        let ControlReply::View(view) = cluster.ask(R::ViewSince { revision: Revision(0) }) else { panic!() };
        for barrier in &view.barriers {
            cluster.ask(R::BarrierPassed { barrier: barrier.id, pgs: view.pgs.keys().copied().collect() });
        }
        cluster.report.pgs = view.pgs.values().map(|config| (config.pg, config.epoch)).collect();
        cluster.assert_needs_a_new_probe();
        cluster
    }

    fn ask(&mut self, request: R) -> ControlReply {
        self.group.request(request).unwrap()
    }

    /// Half a second later, answers the last probe.
    fn answer(&mut self, edit: impl FnOnce(&mut IdleReport, &[LayerId])) {
        self.group.run(Duration::from_millis(500));
        let mut report = self.report.clone();
        edit(&mut report, &self.layers);
        let ControlReply::IdleProbe(probe) = self.ask(R::IdleReport(Box::new(report))) else { panic!() };
        self.report.stamp = probe.stamp;
        self.layers = probe.layers.unwrap_or(self.layers.clone());
    }

    /// `None` if the mirror counts as changed.
    fn idle_delay_ms(&mut self) -> Option<u64> {
        let ControlReply::Mirrors(list) = self.ask(R::MirrorList(Box::default())) else { panic!() };
        list.changed.is_empty().then_some(list.changed_delay_ms)
    }

    fn assert_needs_a_new_probe(&mut self) {
        for _ in 0..2 {
            assert_eq!(self.idle_delay_ms(), None);
            self.answer(|_, _| {});
        }
        assert!(matches!(self.idle_delay_ms(), Some(500..700)));
    }
}

#[test]
fn a_written_mirror_is_changed_and_unwatched_until_its_next_point() {
    let mut cluster = Mirrored::idle();
    cluster.answer(|report, layers| report.written = layers.to_vec());
    assert_eq!((cluster.idle_delay_ms(), cluster.layers.len()), (None, 0));
    cluster.answer(|_, _| {});
    assert_eq!(cluster.idle_delay_ms(), None);
    cluster.ask(change(MirrorAction::Take { point: PointId(2) }));
    cluster.assert_needs_a_new_probe();
}

#[test]
fn evidence_must_cover_every_layer_and_every_pg_in_its_current_epoch() {
    let gaps: [fn(&mut IdleReport, &[LayerId]); 3] = [
        |report, _| _ = report.pgs.pop(),
        |report, _| report.pgs[0].1.0 -= 1,
        |report, layers| report.unchecked = layers.to_vec(),
    ];
    let mut cluster = Mirrored::idle();
    for gap in gaps {
        cluster.answer(gap);
        assert_eq!(cluster.idle_delay_ms(), None);
        cluster.answer(|_, _| {});
        assert!(cluster.idle_delay_ms().is_some());
    }
}

#[test]
fn evidence_is_as_old_as_its_probe() {
    let mut cluster = Mirrored::idle();
    cluster.group.run(Duration::from_millis(1600));
    cluster.assert_needs_a_new_probe();
}

#[test]
fn a_new_leader_accepts_no_answer_to_its_predecessor() {
    let mut cluster = Mirrored::idle();
    let leader = cluster.group.wait_for_leader();
    cluster.group.crash(leader);
    cluster.assert_needs_a_new_probe();
}

#[test]
fn a_snapshot_above_the_point_is_watched_too() {
    let mut cluster = Mirrored::idle();
    cluster.ask(R::SnapshotCreate { volume: name("v"), name: name("s"), taken_at: 0, thin: false });
    cluster.assert_needs_a_new_probe();
    assert_eq!(cluster.layers.len(), 2);
}

#[test]
fn a_new_size_or_a_stopped_osd_ends_the_evidence() {
    let stop = R::OsdStopping { osd: OsdId(1), boot: BootId(1) };
    for request in [R::VolumeExtend { name: name("v"), size: 2 << 20 }, stop] {
        let mut cluster = Mirrored::idle();
        cluster.ask(request);
        for _ in 0..3 {
            assert_eq!(cluster.idle_delay_ms(), None);
            cluster.answer(|_, _| {});
        }
    }
}
