//! Which copy serves a read in a replicated pool. `osd.N` is on host `hN`, and `osd.0` is the primary.

use super::*;
use ashlar_types::Duration;
use ashlar_types::qos::Share;

const FAST: [u64; 3] = [200; 3];

fn reader_on(host: &str, change: impl FnOnce(&mut ClusterView)) -> Rig {
    let mut rig = Rig::connected(8 * MIB);
    rig.client.set_read_policy(ReadPolicy::Local { host: host.to_owned() });
    let mut view = view(2, 1, 2, Some(0));
    change(&mut view);
    rig.step(ClientEvent::View(Arc::new(view)));
    assert_eq!(reads(&mut rig, 2, FAST), [2, 0, 0], "one probes the epoch, and one does not wait for a link");
    rig
}

fn read(rig: &mut Rig) -> (OsdId, IoRequest) {
    rig.submit(1, BlockOp::Read { offset: 0, len: 8192 });
    rig.requests.pop().expect("it is sent at once")
}

/// Reads one at a time from OSDs with these latencies, and returns how many reads each has served.
fn reads(rig: &mut Rig, count: usize, micros: [u64; 3]) -> [usize; 3] {
    let mut served = [0; 3];
    for _ in 0..count {
        let (OsdId(osd), request) = read(rig);
        rig.now = rig.now + Duration(micros[osd as usize]);
        rig.reply(osd, ok(&request));
        served[osd as usize] += 1;
        if let Some(dialled) = rig.links.last().copied() {
            rig.welcome(dialled.0);
        }
    }
    served
}

fn with_share(view: &mut ClusterView, reserved_iops: u32) {
    view.shares = Some([(VolumeId(3), (POOL, Share { weight: 10, reserved_iops }))].into());
}

#[test]
fn reads_go_to_the_local_copy_and_writes_to_the_primary() {
    let mut rig = reader_on("h2", |_| {});
    assert_eq!(reads(&mut rig, 10, FAST), [0, 0, 10]);
    rig.submit(2, BlockOp::Write { offset: MIB, data: vec![1; 4096].into() });
    assert_eq!(rig.requests.pop().map(|(osd, _)| osd), Some(OsdId(0)));
    rig.client.set_read_policy(ReadPolicy::Primary);
    assert_eq!(reads(&mut rig, 100, [20_000, 200, 200]), [100, 0, 0]);
}

#[test]
fn the_primary_serves_where_a_replica_cannot_or_is_no_nearer() {
    let changes: [fn(&mut ClusterView); 5] = [
        |view| view.osds.values_mut().for_each(|info| info.host = "h2".into()),
        |view| view.osds.values_mut().for_each(|info| info.host = "elsewhere".into()),
        |view| view.osds.values_mut().for_each(|info| info.up = info.id != OsdId(2)),
        |view| view.pgs.values_mut().for_each(|config| config.in_sync = vec![OsdId(0), OsdId(2)]),
        |view| with_share(view, 100),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        assert_eq!(reads(&mut reader_on("h2", change), 10, FAST), [10, 0, 0], "case {case}");
    }
}

#[test]
fn a_refused_or_corrupted_read_goes_to_the_primary() {
    let mut rig = reader_on("h2", |_| {});
    // A success without blocks fails verification.
    for status in [IoStatus::Retry, IoStatus::Ok] {
        let (osd, request) = read(&mut rig);
        assert_eq!(osd, OsdId(2));
        rig.reply(2, refusal(&request, status, 2));
        assert_eq!(rig.requests.pop(), Some((OsdId(0), request)));
    }
}

#[test]
fn reads_spread_while_the_nearest_copy_is_busy_and_then_return() {
    for (host, nearest) in [("elsewhere", 0), ("h0", 0), ("h2", 2)] {
        let (mut rig, mut busy) = (reader_on(host, |_| {}), FAST);
        busy[nearest] = 10_000;
        let served = reads(&mut rig, 300, busy);
        assert!((0..3).all(|osd| if osd == nearest { served[osd] < 40 } else { served[osd] > 100 }), "{served:?}");
        reads(&mut rig, 500, FAST);
        assert_eq!(reads(&mut rig, 100, FAST)[nearest], 100);
    }
}

#[test]
fn reads_stay_local_after_a_stall_on_evenly_slow_disks_and_with_a_weight() {
    let mut rig = reader_on("h2", |_| {});
    reads(&mut rig, 2, [200_000; 3]);
    assert_eq!(reads(&mut rig, 100, FAST), [0, 0, 100]);
    assert!(reads(&mut rig, 1000, [8000; 3])[2] >= 990);
    let mut weighted = reader_on("h2", |view| with_share(view, 0));
    assert_eq!(reads(&mut weighted, 100, [200, 200, 20_000]), [0, 0, 100]);
}

#[test]
fn a_deep_queue_of_its_own_does_not_drive_a_reader_off_its_host() {
    let mut rig = reader_on("h2", |_| {});
    let mut queue: std::collections::VecDeque<_> = (0..128).map(|_| read(&mut rig)).collect();
    for _ in 0..3000 {
        let (osd, request) = queue.pop_front().expect("it is refilled");
        assert_eq!((osd, rig.links.len()), (OsdId(2), 0));
        rig.now = rig.now + Duration(80);
        rig.reply(2, ok(&request));
        queue.push_back(read(&mut rig));
    }
}
