//! R23. The primary `osd.0` is in one site, and the client is in the other with `osd.1` and `osd.2`.

use super::*;
use ashlar_types::layout::{Layout, OsdPlace};
use ashlar_types::{OpId, Seq, Version};
use ashlar_wire::WriteReceipt;

fn far_writer() -> Rig {
    let mut rig = Rig::connected(8 * MIB);
    rig.client.set_read_policy(ReadPolicy::Local { host: "h2".to_owned() });
    let mut layout = Layout::default();
    for (osd, zone) in [(0, "east"), (1, "west"), (2, "west")] {
        layout.osds.insert(OsdId(osd), OsdPlace { zone: zone.into(), ..OsdPlace::default() });
    }
    layout.sites.zones = Some(["east".into(), "west".into()]);
    layout.sites.pools.insert(POOL, Default::default());
    rig.step(ClientEvent::View(Arc::new(ClusterView { layout: Some(layout), ..view(2, 1, 2, Some(0)) })));
    rig.submit(1, BlockOp::Write { offset: 0, data: vec![1; 4096].into() });
    let (_, request) = rig.requests.pop().expect("a write does not wait for the links of its copies");
    rig.reply(0, ok(&request));
    rig.welcome(2);
    rig.welcome(1);
    rig.completed.clear();
    rig
}

/// Returns the request, and the bytes that each OSD got.
fn write(rig: &mut Rig, len: usize) -> (IoRequest, Vec<(u32, usize)>) {
    rig.submit(2, BlockOp::Write { offset: 0, data: vec![2; len].into() });
    let mut staged = std::mem::take(&mut rig.staged);
    let sizes = staged.iter().map(|(osd, write)| (osd.0, write.request.payload.len())).collect();
    (staged.pop().expect("it was staged").1.request, sizes)
}

fn receive(rig: &mut Rig, op: OpId, from: u32, epoch: Epoch) -> usize {
    let awaited = if from == 0 { vec![OsdId(1), OsdId(2)] } else { vec![] };
    let receipt = WriteReceipt { op, version: Version::new(epoch, Seq(1)), awaited };
    rig.step(ClientEvent::Received(OsdId(from), Message::WriteReceipt(receipt)));
    rig.completed.len()
}

#[test]
fn a_write_completes_with_the_last_receipt_in_any_order() {
    for order in [[0, 1, 2], [1, 0, 2], [2, 1, 0]] {
        let mut rig = far_writer();
        let (request, sizes) = write(&mut rig, 4096);
        assert_eq!(sizes, [(1, 4096), (2, 4096), (0, 4096)]);
        assert_eq!(order.map(|from| receive(&mut rig, request.op, from, Epoch(2))), [0, 0, 1]);
        rig.reply(0, ok(&request));
        assert!(matches!(rig.completed[..], [(2, Ok(_))]));
    }
}

#[test]
fn receipts_for_different_versions_do_not_add_up() {
    for epochs in [[3, 2, 2], [2, 3, 2], [2, 2, 3]] {
        let mut rig = far_writer();
        let (request, _) = write(&mut rig, 4096);
        for (from, epoch) in (0..).zip(epochs) {
            assert_eq!(receive(&mut rig, request.op, from, Epoch(epoch)), 0);
        }
        rig.reply(0, ok(&request));
        assert_eq!(rig.completed.len(), 1);
    }
}

#[test]
fn only_the_primary_gets_the_data_of_a_partial_block() {
    assert_eq!(write(&mut far_writer(), 512).1, [(1, 0), (2, 0), (0, 512)]);
}

#[test]
fn copies_stop_while_a_member_does_not_receive_them() {
    let mut rig = far_writer();
    // Only `osd.1` sends receipts.
    let is_staged = |rig: &mut Rig| {
        rig.now = rig.now + ashlar_types::Duration::from_millis(50);
        rig.submit(2, BlockOp::Write { offset: 0, data: vec![2; 4096].into() });
        let staged = std::mem::take(&mut rig.staged).pop().map(|(_, write)| write.request);
        let request = staged.clone().unwrap_or_else(|| rig.requests.pop().expect("the primary gets it").1);
        receive(rig, request.op, 1, Epoch(2));
        rig.reply(0, ok(&request));
        staged.is_some()
    };
    for _ in 0..2 {
        assert_eq!((0..100).filter(|_| is_staged(&mut rig)).count(), 4);
        let [probe] = std::mem::take(&mut rig.probes).try_into().expect("one probe");
        rig.step(ClientEvent::Received(OsdId(2), Message::ProbeReply(probe)));
    }
    assert_eq!(rig.completed.len(), 200);
}
