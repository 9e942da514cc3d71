//! The order of pages, writes and reports.

use super::*;
use crate::{PageError, Transfer};
use ashlar_types::mirror::{MirrorAction, Traffic};

fn transfer(cursor: Cursor) -> Transfer {
    let incoming = Incoming { cursor, ..incoming(1) };
    Transfer::new(&Mirror { incoming: Some(incoming), ..mirror(MirrorRole::Replica, &[]) }, NOW).expect("it receives")
}

#[test]
fn the_cursor_and_the_commit_wait_for_every_earlier_write() {
    let mut transfer = transfer(at(0, 0));
    transfer.on_page(&page(at(0, 0), at(0, 4), &[run(0, 1, false), run(2, 2, true)]), 10).expect("in order");
    transfer.on_page(&page(at(0, 4), at(0, 6), &[run(4, 1, false)]), 10).expect("in order");
    transfer.on_page(&page(at(0, 6), at(1, 0), &[run(9, 1, false)]), 10).expect("in order");
    transfer.on_written(2);
    transfer.on_written(0);
    assert_eq!(transfer.next_report(NOW + 1000), None);
    transfer.on_written(0);
    assert!(
        matches!(transfer.next_report(NOW + 1000), Some(MirrorAction::Progress { cursor, .. }) if cursor == at(0, 4))
    );
    transfer.on_written(1);
    let traffic = Traffic { data_bytes: 3 * BLOCK, zero_bytes: 2 * BLOCK, link_bytes: 30, millis: 1001 };
    assert_eq!(transfer.next_report(NOW + 1001), Some(MirrorAction::Commit { worker: "w".into(), traffic }));
}

#[test]
fn at_most_four_pages_are_in_flight() {
    let mut transfer = transfer(at(0, 0));
    for block in 0..4 {
        assert!(transfer.wants_page());
        transfer.on_page(&page(at(0, block), at(0, block + 1), &[run(block, 1, false)]), 1).expect("in order");
    }
    assert!(!transfer.wants_page());
}

#[test]
fn misplaced_pages_are_refused_and_change_nothing() {
    let (start, mut transfer) = (at(0, 2), transfer(at(0, 2)));
    for bad in [
        page(at(0, 0), at(1, 0), &[]),
        page(at(0, 3), at(1, 0), &[]),
        page(at(u32::MAX, 0), at(0, 0), &[]),
        page(start, start, &[]),
        page(start, at(0, 10), &[]),
        page(start, at(2, 0), &[]),
        page(start, Cursor { member: 0, offset: 3 * BLOCK + 1 }, &[]),
        page(start, at(0, 4), &[run(3, 2, true)]),
        page(start, at(1, 0), &[run(1, 1, true)]),
        page(start, at(1, 0), &[run(9, 2, true)]),
        page(start, at(1, 0), &[run(3, 0, true)]),
        page(start, at(1, 0), &[run(3, 2, true), run(4, 1, true)]),
        page(start, at(1, 0), &[Run { len: u64::MAX, ..run(3, 0, true) }]),
    ] {
        assert_eq!(transfer.on_page(&bad, 1), Err(PageError::Misplaced), "{bad:?}");
        assert_eq!(transfer.expected(), start);
    }
}
