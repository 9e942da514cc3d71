//! A primary brings members back (R8), also when its own disk or the member's makes trouble.

use crate::support::MIB;
use crate::support::node::{Node, PG, Script, chunk};
use ashlar_osd_core::DiskOp;
use ashlar_osd_core::format::placeholder::placeholder;
use ashlar_types::control::{ControlRequest, PgChange};
use ashlar_types::scrub::{PgScrub, ScrubWish};
use ashlar_types::view::PoolInfo;
use ashlar_types::{Crc, OsdId};
use ashlar_wire::{CreditGrant, IoKind, IoStatus, Message};

fn is_proposed(node: &Node, member: u32) -> bool {
    let add = PgChange::Add(OsdId(member));
    node.controls.iter().any(|c| matches!(c, ControlRequest::PgChange { change, .. } if *change == add))
}

/// As the metadata service does when it is asked; no placeholder is sent before.
pub fn wish_for_a_deep_scrub(node: &mut Node) {
    let wish = Some(ScrubWish { number: 1, deep: true });
    node.change_view(|view| _ = view.scrubs.insert(PG, PgScrub { wish, last: None, last_deep: None }));
}

/// Where the only copy of a block with this data is.
fn place_of(node: &Node, tag: u8) -> u64 {
    let places = node.find_on_disk(tag);
    assert_eq!(places.len(), 1, "one copy of {tag}");
    places[0]
}

#[test]
fn chunks_that_cannot_be_read_do_not_keep_the_others_from_a_joiner() {
    let mut node = Node::new(16 * MIB);
    node.lead(1, &[7], &[7], 1);
    for index in 0..6 {
        assert_eq!(node.request(chunk(index), IoKind::Write, 3..4, 100 + index as u8), Some(IoStatus::Ok));
    }
    for tag in [100, 101, 102] {
        let at = place_of(&node, tag);
        node.disk.make_unreadable(at);
    }
    node.lead(2, &[7, 8], &[7], 1);
    assert_eq!(node.pushed_to(8), [chunk(3), chunk(4), chunk(5)]);
    let said = node.warnings.iter().filter(|w| w.contains("cannot join")).count();
    assert_eq!(said, 3, "once for each chunk: {:?}", node.warnings);
    assert_eq!(node.osd.usage().lost_blocks, 3);
    wish_for_a_deep_scrub(&mut node);
    node.pass(15_000);
    assert!(!is_proposed(&node, 8));
    assert_eq!(node.osd.usage().lost_blocks, 3, "counted once");
    for index in 0..3 {
        assert_eq!(node.request(chunk(index), IoKind::Write, 3..4, 110), Some(IoStatus::Ok), "written anew");
    }
    node.pass(10_000);
    assert_eq!(node.pushed_to(8).len(), 6);
    assert!(is_proposed(&node, 8));
}

/// The primary of `in_sync` can't read the second of three blocks, and OSD 9 joins.
fn with_a_bad_block(in_sync: &[u32], script: Script) -> Node {
    let mut node = Node::new(16 * MIB);
    node.lead(1, in_sync, in_sync, 1);
    for block in 0..3 {
        assert_eq!(node.request(chunk(0), IoKind::Write, block..block + 1, 100 + block as u8), Some(IoStatus::Ok));
    }
    let at = place_of(&node, 101);
    node.disk.make_unreadable(at);
    node.script = script;
    node.lead(2, &[in_sync, &[9]].concat(), in_sync, 1);
    node
}

#[test]
fn a_member_joins_without_a_block_that_nobody_can_read_and_a_scrub_is_asked_for() {
    let mut node = with_a_bad_block(&[7], Box::new(|_, _| None));
    node.pass(30_000);
    let asked = node.controls.iter().filter(|c| matches!(c, ControlRequest::ScrubStart { deep: true, .. })).count();
    assert!(asked > 1 && !is_proposed(&node, 9), "it asks until the view has the wish");
    assert_eq!(node.pushed_to(9), [], "a successor would know of no placeholder");
    wish_for_a_deep_scrub(&mut node);
    node.pass(7000);
    assert!(is_proposed(&node, 9));
    let pushed = node.sent.iter().find_map(|(_, m)| if let Message::Push(push) = m { Some(push) } else { None });
    let lost = placeholder(Crc::of(&[101; 4096]));
    assert!(pushed.expect("it was pushed").payload == [&[100; 4096], &lost[..], &[102; 4096]].concat());
}

#[test]
fn a_pg_that_has_all_its_copies_does_not_move_without_a_block() {
    let mut node = with_a_bad_block(&[7], Box::new(|_, _| None));
    let pool = PoolInfo { id: PG.pool, name: "p".parse().expect("a name"), replicas: 1, min_size: 1, pg_count: 1 };
    node.change_view(|view| _ = view.pools.insert(PG.pool, pool));
    wish_for_a_deep_scrub(&mut node);
    node.pass(60_000);
    assert_eq!(node.pushed_to(9), []);
}

#[test]
fn nobody_joins_without_a_block_that_a_silent_member_may_have() {
    let mut node = with_a_bad_block(&[7, 8], Box::new(|_, m| matches!(m, Message::FetchRequest(_)).then(Vec::new)));
    wish_for_a_deep_scrub(&mut node);
    node.pass(60_000);
    assert_eq!((node.pushed_to(9), is_proposed(&node, 9)), (vec![], false));
}

#[test]
fn nobody_joins_a_disk_that_cannot_be_read_at_all() {
    let mut node = Node::new(32 * MIB);
    node.lead(1, &[7], &[7], 1);
    for (index, first) in [(0, 0), (0, 256), (0, 512), (1, 0), (1, 256)] {
        assert_eq!(node.request(chunk(index), IoKind::Write, first..first + 256, 100), Some(IoStatus::Ok));
    }
    node.find_on_disk(100).into_iter().for_each(|at| node.disk.make_unreadable(at));
    node.lead(2, &[7, 8], &[7], 1);
    wish_for_a_deep_scrub(&mut node);
    node.pass(60_000);
    assert_eq!((node.pushed_to(8), is_proposed(&node, 8)), (vec![], false));
}

/// R12: below min_size a write stays undecided, and whoever joins must have it.
#[test]
fn an_undecided_write_that_cannot_be_read_at_once_is_read_again() {
    let mut node = Node::new(16 * MIB);
    node.script = Box::new(|_, m| matches!(m, Message::Prepare(_)).then(Vec::new));
    node.lead(1, &[7, 8], &[7, 8], 2);
    assert_eq!(node.request(chunk(0), IoKind::Write, 0..1, 5), None);
    let at = place_of(&node, 5);
    let good = node.disk.read_now(at, 4096).expect("it is there");
    node.disk.make_unreadable(at);
    node.script = Box::new(|_, _| None);
    node.lead(2, &[7, 8], &[7], 2);
    node.pass(5000);
    assert!(!is_proposed(&node, 8));
    assert_eq!(node.warnings.iter().filter(|w| w.contains("undecided")).count(), 1, "{:?}", node.warnings);
    node.disk.perform([DiskOp::Write { at, data: vec![good.into()], through: false }]);
    node.pass(10_000);
    assert!(is_proposed(&node, 8));
}

/// A member that grants nothing, and takes no push of the last chunk.
fn full_joiner() -> Script {
    Box::new(|_, m| match m {
        Message::CreditRequest(m) if !m.is_return => {
            let (pg, epoch, wanted_total) = (m.pg, m.epoch, m.wanted_total);
            Some(vec![Message::CreditGrant(CreditGrant { pg, epoch, wanted_total, granted_total: 0 })])
        }
        Message::Push(m) if m.chunk == chunk(1) => Some(vec![]),
        _ => None,
    })
}

#[test]
fn a_full_member_that_joins_refuses_no_write() {
    let mut node = Node::new(16 * MIB);
    node.lead(1, &[7], &[7], 1);
    for index in 0..2 {
        assert_eq!(node.request(chunk(index), IoKind::Write, 0..1, 5), Some(IoStatus::Ok));
    }
    node.script = full_joiner();
    node.lead(2, &[7, 8], &[7], 1);
    assert_eq!(node.pushed_to(8), [chunk(0), chunk(1)]);
    assert_eq!(node.request(chunk(0), IoKind::Write, 1..2, 5), Some(IoStatus::Ok));
}

#[test]
fn a_full_member_is_not_asked_for_credit_without_end() {
    let mut node = Node::new(16 * MIB);
    node.script = Box::new(|_, m| matches!(m, Message::Prepare(_)).then(Vec::new));
    node.lead(1, &[7, 8], &[7, 8], 2);
    assert_eq!(node.request(chunk(0), IoKind::Write, 0..1, 5), None);
    node.script = full_joiner();
    node.sent.clear();
    node.lead(2, &[7, 8], &[7], 2);
    node.pass(5000);
    let asked = node.sent.iter().filter(|(_, m)| matches!(m, Message::CreditRequest(_))).count();
    assert!((2..20).contains(&asked), "{asked} times");
}
