//! The messages of the streams: heartbeats and views.

use super::*;

#[test]
fn a_heartbeat_comes_back_the_same() {
    let (suspects, layers, usage) = (vec![(OsdId(2), BOOT)], vec![(LayerId(5), 6)], Box::new(usage()));
    let heartbeat =
        OsdHeartbeat { osd: OsdId(1), boot: BOOT, suspects, usage, view: Revision(7), layers, perf: perf() };
    assert_eq!(OsdHeartbeat::from(through_bytes(proto::OsdHeartbeat::from(heartbeat.clone()))), heartbeat);
}

#[test]
fn a_wrong_view_is_refused_by_field() {
    let mut wrong = proto::ClusterView::from(view());
    wrong.cluster.pop();
    let length = ProtoError::Length { field: "ClusterView.cluster", found: 15, expected: 16 };
    assert_eq!(ClusterView::try_from(wrong), Err(length));
    let mut wrong = proto::ClusterView::from(view());
    wrong.pgs[0].epoch = u32::MAX;
    assert!(matches!(ClusterView::try_from(wrong), Err(ProtoError::Range { field: "PgConfig.epoch", .. })));
}

#[test]
fn histograms_of_other_versions_are_taken_as_far_as_they_are_understood() {
    // A heartbeat may have none.
    let old = proto::OsdHeartbeat { osd: 1, boot: 2, ..Default::default() };
    assert_eq!(OsdHeartbeat::from(old).perf, PerfReport::new());
    let of = |stage, steps: &[u32], counts: &[u64]| {
        let (steps, counts) = (steps.to_vec(), counts.to_vec());
        proto::StageHistogram { stage, sum: 5, max: 4, steps, counts }
    };
    let perf = vec![of(u32::MAX, &[1], &[1]), of(0, &[], &[]), of(1, &[u32::MAX, u32::MAX, 9], &[1, u64::MAX])];
    let heartbeat = OsdHeartbeat::from(proto::OsdHeartbeat { perf, ..Default::default() });
    let counts: Vec<_> = heartbeat.perf.iter().map(|(stage, histogram)| (*stage, histogram.count())).collect();
    assert_eq!(counts, [(Stage::Write, u64::MAX)]);
}
