//! An OSD on a sparse file whose host runs out of space.

use crate::support::MIB;
use crate::support::node::{Node, chunk};
use ashlar_wire::{IoKind, IoStatus};

fn leader() -> Node {
    let mut node = Node::new(64 * MIB);
    node.lead(1, &[7, 8], &[7, 8], 2);
    node
}

/// Writes 64 KiB at a time until a write is refused. Returns the bytes written.
fn fill(node: &mut Node, index: u32) -> u64 {
    for at in (0..1024).step_by(16) {
        let status = node.request(chunk(index), IoKind::Write, at..at + 16, 5);
        if status != Some(IoStatus::Ok) {
            assert_eq!(status, Some(IoStatus::NoSpace));
            return u64::from(at) * 4096;
        }
    }
    4 * MIB
}

#[test]
fn writes_stop_at_the_hosts_limit_and_go_on_when_it_is_raised() {
    let mut node = leader();
    let free = node.osd.usage().free;
    node.osd.set_host_limit(2 * MIB, false);
    assert_eq!(node.osd.usage().free, free, "placement still sees the disk's own free space");
    let written = fill(&mut node, 0);
    assert!((3 * MIB / 2..=2 * MIB).contains(&written), "{written}");
    assert_eq!(node.read(chunk(0), 0..16), [5; 16]);
    node.osd.set_host_limit(32 * MIB, false);
    assert_eq!(fill(&mut node, 1), 4 * MIB);
}

#[test]
fn a_full_host_takes_discards_and_gets_all_free_space_back() {
    let mut node = leader();
    assert_eq!((fill(&mut node, 0), fill(&mut node, 1)), (4 * MIB, 4 * MIB));
    node.osd.set_host_limit(0, true);
    assert_eq!(node.request(chunk(0), IoKind::Zero, 0..1024, 0), Some(IoStatus::Ok));
    node.pass(6000);
    let store = node.osd.store();
    assert_eq!(store.untrimmed_blocks(), 0);
    // More than this process has freed: an earlier one may have ended before it trimmed.
    assert!(store.stats().discarded_bytes > 32 * MIB, "{:?}", store.stats());
    assert!(node.find_on_disk(5).len() < 1024 + 256, "the discarded chunk is still on the disk");
    assert_eq!(node.read(chunk(1), 0..1024), [5; 1024]);
    assert_eq!(node.failed, None);
}
