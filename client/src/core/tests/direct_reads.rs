//! Reads of one block in an erasure-coded pool.

use super::*;
use ashlar_types::erasure::{Code, Coding};

/// One PG of 2+1, in which each OSD has the position of its number and `osd.0` leads. Both that keep data have greeted.
fn coded() -> Rig {
    let mut rig = Rig::connected(8 * MIB);
    let mut view = view(2, 1, 1, Some(0));
    let positions = (0..3).map(|position| (OsdId(position.into()), position)).collect();
    let coding = Coding { code: Code::new(2, 1).expect("a code"), positions, is_salvaged: false };
    view.codings.insert(PgId { pool: POOL, index: 0 }, coding);
    rig.step(ClientEvent::View(Arc::new(view)));
    let (osd, request) = read(&mut rig, 1, 1);
    assert_eq!(osd, 0, "nothing waits for a link that it can do without");
    rig.reply(0, ok(&request));
    rig.welcome(1);
    rig.completed.clear();
    rig
}

fn read(rig: &mut Rig, block: u64, blocks: u32) -> (u32, IoRequest) {
    rig.submit(block, BlockOp::Read { offset: block * 4096, len: blocks * 4096 });
    last(rig)
}

fn last(rig: &mut Rig) -> (u32, IoRequest) {
    rig.requests.pop().map(|(osd, request)| (osd.0, request)).expect("it is sent at once")
}

#[test]
fn only_a_single_block_read_goes_to_the_shard_owner() {
    let mut rig = coded();
    let asked = [(2, 1), (3, 1), (5, 2)].map(|(block, blocks)| read(&mut rig, block, blocks).0);
    assert_eq!(asked, [0, 1, 0]);
    rig.submit(9, BlockOp::Write { offset: 9 * 4096, data: vec![1; 4096].into() });
    assert_eq!(last(&mut rig).0, 0);
}

#[test]
fn whatever_a_member_refuses_goes_to_the_primary_at_once() {
    for status in [IoStatus::Retry, IoStatus::StaleStack, IoStatus::Medium, IoStatus::Invalid] {
        let mut rig = coded();
        let (_, request) = read(&mut rig, 1, 1);
        rig.reply(1, refusal(&request, status, 1));
        assert_eq!((last(&mut rig), rig.completed.len()), ((0, request), 0), "{status:?}");
        assert_eq!(read(&mut rig, 3, 1).0, 1, "it may have the next one");
    }
}

#[test]
fn a_member_that_refuses_reads_is_avoided_for_a_while() {
    let mut rig = coded();
    let (_, request) = read(&mut rig, 1, 1);
    rig.reply(1, refusal(&request, IoStatus::WrongEpoch, 1));
    assert_eq!([last(&mut rig).0, read(&mut rig, 3, 1).0], [0, 0]);
    rig.now = rig.now + ClientLimits::default().keeper_pause;
    assert_eq!(read(&mut rig, 5, 1).0, 1);
}

#[test]
fn a_read_that_a_member_leaves_unanswered_goes_to_the_primary_and_costs_no_link() {
    let mut rig = coded();
    let (_, request) = read(&mut rig, 1, 1);
    rig.sleep();
    assert_eq!((last(&mut rig), &rig.links[..]), ((0, request), &[][..]));
    assert_eq!(read(&mut rig, 3, 1).0, 0);
}
