//! Paths that carry hellos but no data, and requests that are stuck.

use super::*;
use ashlar_types::Duration;
use ashlar_types::monitoring::Stall;
use bytes::Bytes;

const OSD: OsdId = OsdId(0);

fn write(rig: &mut Rig) -> IoRequest {
    rig.submit(1, BlockOp::Write { offset: 0, data: Bytes::from(vec![1; 4096]) });
    rig.sent().pop().expect("it is sent at once")
}

/// A session whose write has got no reply, and whose next hello was welcomed.
fn after_a_silence() -> Rig {
    let mut rig = Rig::connected(MIB);
    write(&mut rig);
    assert!(rig.probes.is_empty(), "a path that works is not probed");
    while rig.links.is_empty() {
        rig.sleep();
    }
    rig.welcome(0);
    rig
}

/// Welcomes every hello meanwhile.
fn pass(rig: &mut Rig, millis: u64) {
    pass_with(rig, millis, |rig| rig.welcome(0));
}

fn pass_with(rig: &mut Rig, millis: u64, on_dial: fn(&mut Rig)) {
    let end = rig.now + Duration::from_millis(millis);
    while rig.wake.is_some_and(|at| at <= end) {
        rig.sleep();
        if !rig.links.is_empty() {
            on_dial(rig);
        }
    }
    rig.now = end;
}

fn return_probe(rig: &mut Rig) {
    let probe = rig.probes.pop().expect("a probe was sent");
    rig.step(ClientEvent::Received(OSD, Message::ProbeReply(probe)));
}

#[test]
fn an_osd_that_only_answers_hellos_is_reported_until_its_probes_return() {
    let mut rig = after_a_silence();
    for _ in 0..10 {
        pass(&mut rig, 2000);
        assert!(std::mem::take(&mut rig.unreachable).contains(&OSD));
        assert!(rig.sent().is_empty());
    }
    // The newest probe may have just left.
    let is_named = [0, 200].map(|later| rig.client.osds_dropping_large_packets(rig.now + Duration::from_millis(later)));
    assert!(is_named.contains(&vec![OSD]));
    return_probe(&mut rig);
    assert!(rig.sent().is_empty(), "the longer probe has not returned");
    return_probe(&mut rig);
    let request = rig.sent().pop().expect("the write is sent again");
    rig.reply(0, ok(&request));
    pass(&mut rig, 5000);
    assert!(rig.unreachable.is_empty() && rig.client.osds_dropping_large_packets(rig.now).is_empty());
}

#[test]
fn probes_that_return_slowly_cause_no_report() {
    let mut rig = after_a_silence();
    for _ in 0..2 {
        pass(&mut rig, 700);
        return_probe(&mut rig);
    }
    assert_eq!((rig.sent().len(), rig.unreachable.len()), (1, 0));
}

/// Sends a write of 1 MiB over a link that needs `seconds` for it. Each new connection starts it again. Returns
/// whether it arrives.
fn crosses_a_slow_link(seconds: u64, has_reads_behind_it: bool) -> bool {
    let mut rig = Rig::connected(2 * MIB);
    rig.submit(0, BlockOp::Write { offset: 0, data: Bytes::from(vec![1; 1 << 20]) });
    let (mut connection, mut since) = (rig.hellos.len(), 0);
    for second in 1..100 {
        if has_reads_behind_it {
            rig.submit(second, BlockOp::Read { offset: MIB, len: 4096 });
        }
        pass_with(&mut rig, 1000, |rig| {
            rig.welcome(0);
            rig.return_probes(OSD);
        });
        if rig.hellos.len() != connection {
            (connection, since) = (rig.hellos.len(), second);
        } else if second - since >= seconds {
            return true;
        }
    }
    false
}

#[test]
fn a_large_write_crosses_a_slow_link_in_the_end() {
    assert!(crosses_a_slow_link(25, false));
    assert!(crosses_a_slow_link(3, true), "small requests that time out behind it must not keep restarting it");
    assert!(!crosses_a_slow_link(40, false), "a silent connection is still replaced");
}

#[test]
fn a_session_is_stuck_only_while_its_oldest_request_stays_the_same() {
    let mut rig = Rig::connected(MIB);
    let sample = |rig: &mut Rig, seconds: u64| {
        rig.now = rig.now + Duration::from_millis(seconds * 1000);
        rig.client.sample_stall(rig.now).map(|stuck| stuck.stall)
    };
    assert_eq!([0, 60].map(|seconds| sample(&mut rig, seconds)), [None, None], "an idle session");
    let first = write(&mut rig);
    assert_eq!([0, 14].map(|seconds| sample(&mut rig, seconds)), [None, None]);
    let stall = Stall { seconds: 15, pg: Some(PgId { pool: POOL, index: 0 }), osd: Some(OSD) };
    assert_eq!(sample(&mut rig, 1), Some(stall));
    rig.reply(0, ok(&first));
    write(&mut rig);
    assert_eq!(sample(&mut rig, 1), None);
}
