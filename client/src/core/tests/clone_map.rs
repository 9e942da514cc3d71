//! When a clone's only writer reads the base without asking an OSD (R28).

use super::*;
use ashlar_types::control::BaseLayer;
use ashlar_types::{BLOCK_BYTES, BlockRange, Duration};
use ashlar_wire::{IoKind, MAP_LEASE, OverReply};
use bytes::Bytes;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// A clone of which two reads have needed the base.
fn clone(shared: bool) -> Rig {
    let base = BaseLayer { volume: VolumeId(1), layer: LayerId(2), size: 8 * MIB };
    let mut rig = Rig::new(AttachGrant { base: Some(base), shared, ..grant(8 * MIB) }, ClientLimits::default());
    rig.client.keep_clone_map();
    rig.step(ClientEvent::View(Arc::new(view(1, 1, 1, Some(0)))));
    rig.submit(0, BlockOp::Read { offset: 0, len: BLOCK_BYTES });
    rig.welcome(0);
    answer_all(&mut rig);
    assert_eq!(read(&mut rig, 1), [IoKind::Read]);
    rig
}

fn mapped_clone() -> Rig {
    let mut rig = clone(false);
    assert_eq!(read(&mut rig, 2), [IoKind::Read, IoKind::Extents]);
    rig
}

/// The OSD has nothing of the clone.
fn answer(rig: &mut Rig, request: &IoRequest) {
    let range = BlockRange::covering(request.offset, request.len).expect("inside its chunk");
    let message = match request.kind {
        IoKind::Write => Message::IoReply(ok(request)),
        _ => {
            let reply = IoReply { blocks: vec![None; range.count().into()], ..ok(request) };
            Message::OverReply(OverReply { reply, unwritten: vec![range] })
        }
    };
    rig.step(ClientEvent::Received(OsdId(0), message));
}

/// Returns the kinds of the requests that the OSD got.
fn answer_all(rig: &mut Rig) -> Vec<IoKind> {
    let sent = std::mem::take(&mut rig.over);
    sent.iter().for_each(|(_, over)| answer(rig, &over.request));
    for (key, _) in std::mem::take(&mut rig.base_reads) {
        let data = BlockReply::Data(vec![Bytes::from(vec![1; BLOCK as usize])]);
        rig.step(ClientEvent::BaseRead { key, result: Ok(data) });
    }
    assert!(matches!(rig.completed.pop(), Some((_, Ok(_)))) && rig.completed.is_empty());
    sent.iter().map(|(_, over)| over.request.kind).collect()
}

fn read(rig: &mut Rig, block: u64) -> Vec<IoKind> {
    rig.submit(block, BlockOp::Read { offset: block * BLOCK, len: BLOCK_BYTES });
    answer_all(rig)
}

fn write(rig: &mut Rig, block: u64) {
    rig.submit(block, BlockOp::Write { offset: block * BLOCK + 512, data: Bytes::from(vec![2; 512]) });
    assert_eq!(answer_all(rig), [IoKind::Write]);
}

#[test]
fn a_steady_reader_sends_ten_messages_a_second() {
    let (mut rig, mut messages) = (mapped_clone(), 0);
    for block in 0..1000 {
        rig.now = rig.now + Duration::from_millis(1);
        let sent = read(&mut rig, block);
        assert!(!sent.contains(&IoKind::Read), "block {block}");
        messages += sent.len();
    }
    assert_eq!(messages, 10);
}

#[test]
fn a_rare_reader_and_a_shared_volume_ask_the_osd_for_each_read() {
    for (shared, pause) in [(false, 150), (true, 1)] {
        let mut rig = clone(shared);
        for block in 0..5 {
            rig.now = rig.now + Duration::from_millis(pause);
            assert_eq!(read(&mut rig, block), [IoKind::Read], "{shared}, {pause}");
        }
    }
}

#[test]
fn a_written_block_is_read_from_the_osd() {
    let mut rig = mapped_clone();
    write(&mut rig, 5);
    assert_eq!([4, 5, 6].map(|block| read(&mut rig, block)), [vec![], vec![IoKind::Read], vec![]]);
}

#[test]
fn a_write_that_overtakes_the_reply_to_a_query_is_not_forgotten() {
    let mut rig = clone(false);
    rig.submit(2, BlockOp::Read { offset: 2 * BLOCK, len: BLOCK_BYTES });
    let (_, query) = rig.over.pop().expect("the query follows the read");
    answer_all(&mut rig);
    write(&mut rig, 5);
    answer(&mut rig, &query.request);
    assert_eq!([4, 5].map(|block| read(&mut rig, block)), [vec![], vec![IoKind::Read]]);
}

#[test]
fn the_lease_counts_from_the_query_and_not_from_its_reply() {
    let mut rig = clone(false);
    rig.submit(2, BlockOp::Read { offset: 2 * BLOCK, len: BLOCK_BYTES });
    rig.now = rig.now + MAP_LEASE;
    assert_eq!(answer_all(&mut rig), [IoKind::Read, IoKind::Extents]);
    assert_eq!(read(&mut rig, 3), [IoKind::Read]);
}

#[test]
fn a_resize_drops_the_map() {
    let mut rig = mapped_clone();
    rig.step(ClientEvent::Resized(9 * MIB));
    assert_eq!(read(&mut rig, 3), [IoKind::Read]);
}
