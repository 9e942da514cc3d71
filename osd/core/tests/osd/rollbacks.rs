//! An OSD acts on no outdated view (R14), and members find out which of them lacks committed writes (R16).

use crate::support::MIB;
use crate::support::node::{Node, PG, Script, chunk};
use ashlar_osd_core::Event;
use ashlar_types::control::{ControlRequest, PgChange};
use ashlar_types::dropped::DropReason;
use ashlar_types::history::Era;
use ashlar_types::scrub::{PgScrub, ScrubWish};
use ashlar_types::{BootId, Crc, Epoch, OsdId, PgId, Revision, Seq, Version};
use ashlar_wire::{
    DigestEntry, DigestReply, DigestRequest, IoKind, IoStatus, JoinChunks, Message, Outcome, Prepared, PromiseReply,
    Report, ReportedChunk, ReportedWrite,
};
use std::collections::BTreeSet;

const ALL: &[u32] = &[7, 8, 9];

fn version(seq: u32) -> Version {
    Version::new(Epoch(1), Seq(seq))
}

/// OSD 7 leads, and has chunk 0 at `version(2)`.
fn with_two_writes() -> Node {
    let mut node = Node::new(16 * MIB);
    node.lead(1, ALL, ALL, 2);
    (1..=2).for_each(|tag| assert_eq!(node.request(chunk(0), IoKind::Write, 0..1, tag), Some(IoStatus::Ok)));
    node
}

/// The members whose removal was asked for since the last call.
fn removed(node: &mut Node) -> Vec<u32> {
    let removed = node.controls.drain(..).filter_map(|request| match request {
        ControlRequest::PgChange { change: PgChange::Remove(osd), .. } => Some(osd.0),
        _ => None,
    });
    removed.collect::<BTreeSet<_>>().into_iter().collect()
}

/// OSDs 8 and 9 report chunk 0 as committed up to these numbers, and with these undecided writes.
fn reporting(copies: [(u32, Option<u32>); 2]) -> Script {
    Box::new(move |osd, message| {
        let Message::Promise(promise) = message else { return None };
        let (committed, undecided) = copies[osd.0 as usize - 8];
        let write = |seq| ReportedWrite { version: version(seq), prev: version(committed), data_good: true };
        let undecided = undecided.map(write).into_iter().collect();
        let chunks = vec![ReportedChunk { chunk: chunk(0), committed: version(committed), undecided }];
        let (epoch, report) = (promise.config.epoch, Some(Report { chunks, ..Report::default() }));
        Some(vec![Message::PromiseReply(PromiseReply { pg: PG, epoch, outcome: Outcome::Ok, report })])
    })
}

#[test]
fn a_member_that_lacks_a_committed_write_leaves_before_anything_is_served() {
    let cases: [(_, &[u32]); 3] =
        [([(2, None), (1, None)], &[9]), ([(3, None), (3, None)], &[7]), ([(2, None), (1, Some(2))], &[])];
    for (copies, outdated) in cases {
        let mut node = with_two_writes();
        node.script = reporting(copies);
        node.lead(2, ALL, ALL, 2);
        assert_eq!(removed(&mut node), outdated);
        assert_eq!(node.osd.active_pgs().count(), usize::from(outdated.is_empty()));
    }
}

#[test]
fn a_member_that_restarted_does_not_undo_a_write_that_all_others_have() {
    for has_restarted in [false, true] {
        let mut node = with_two_writes();
        node.script = Box::new(|_, message| matches!(message, Message::Prepare(_)).then(Vec::new));
        node.ask(PG, chunk(0), IoKind::Write, 0..1, 3);
        node.pass(10);
        node.script = Box::new(|_, message| matches!(message, Message::Promise(_)).then(Vec::new));
        node.sent.clear();
        node.lead_pg(PG, 2, ALL, ALL, 2);
        node.pass(10);
        let mut answer = reporting([(2, Some(3)), (2, None)]);
        for (osd, message) in std::mem::take(&mut node.sent).into_iter().rev() {
            for reply in answer(osd, &message).unwrap_or_default() {
                node.step(Event::LinkReceived(osd, reply));
                if has_restarted {
                    node.change_view(|view| view.osds.get_mut(&OsdId(9)).expect("known").boot = BootId(91));
                }
            }
        }
        assert_eq!(removed(&mut node), if has_restarted { vec![9] } else { vec![] });
        assert_eq!(node.osd.store().versions(PG, chunk(0)).newest, version(if has_restarted { 3 } else { 2 }));
    }
}

#[test]
fn the_last_member_in_sync_stops_serving_and_leaves_a_newer_member_alone() {
    let mut node = with_two_writes();
    node.script = Box::new(|_, message| {
        let Message::JoinStart(start) = message else { return None };
        let (epoch, join, chunks) = (start.epoch, start.join, vec![(chunk(0), version(5))]);
        let page = JoinChunks { pg: PG, epoch, join, outcome: Outcome::Ok, after: None, chunks, last: true };
        Some(vec![Message::JoinChunks(page)])
    });
    for (epoch, members) in [(2, &[7, 8][..]), (3, &[7])] {
        node.lead(epoch, members, &[7], 1);
        assert_eq!(node.osd.usage().blocked, Some((PG, OsdId(7))));
        assert_eq!((node.osd.active_pgs().count(), node.pushed_to(8)), (0, vec![]));
    }
}

#[test]
fn a_primary_whose_write_meets_a_newer_copy_removes_itself() {
    let mut node = with_two_writes();
    node.lead(2, ALL, ALL, 2);
    node.script = Box::new(|_, message| {
        let Message::Prepare(prepare) = message else { return None };
        let (epoch, outcome) = (prepare.epoch, Outcome::Mismatch { newest: version(5) });
        Some(vec![Message::Prepared(Prepared {
            pg: PG,
            epoch,
            chunk: chunk(0),
            version: prepare.write.version,
            outcome,
        })])
    });
    assert_eq!(node.request(chunk(0), IoKind::Write, 0..1, 3), Some(IoStatus::Retry));
    assert_eq!(removed(&mut node), [7]);
}

#[test]
fn a_scrub_removes_all_older_copies_and_the_primary_last() {
    let mut node = with_two_writes();
    node.script = Box::new(|osd, message| {
        let Message::DigestRequest(request) = message else { return None };
        let entry = |asked: &_| {
            let (committed, next) = match *asked == chunk(0) {
                true => (version(if osd.0 == 8 { 5 } else { 2 }), None),
                false => (Version::NONE, Some(chunk(0))),
            };
            DigestEntry { chunk: *asked, committed, digest: Crc::of(&[]), bad: 0, next }
        };
        let (epoch, round, entries) = (request.epoch, request.round, request.chunks.iter().map(entry).collect());
        Some(vec![Message::DigestReply(DigestReply { pg: PG, epoch, round, outcome: Outcome::Ok, entries })])
    });
    let wish = Some(ScrubWish { number: 1, deep: false });
    node.change_view(|view| _ = view.scrubs.insert(PG, PgScrub { wish, last: None, last_deep: None }));
    node.pass(5000);
    assert_eq!(removed(&mut node), [9]);
    node.lead(2, ALL, &[7, 8], 2);
    assert_eq!(removed(&mut node), [7]);
}

#[test]
fn a_member_does_not_answer_the_scrub_of_a_superseded_primary() {
    let mut node = Node::new(16 * MIB);
    let conn = node.follow(8, 1, ALL, 2);
    let ask = |node: &mut Node, round| {
        let request = DigestRequest { pg: PG, epoch: Epoch(1), round, chunks: vec![chunk(0)], deep: false };
        node.step(Event::Received(conn, Message::DigestRequest(request)));
        node.pass(100);
    };
    ask(&mut node, 1);
    node.follow(9, 2, ALL, 2);
    ask(&mut node, 2);
    assert_eq!(node.digests.iter().map(|reply| reply.round).collect::<Vec<_>>(), [1]);
}

#[test]
fn nothing_is_deleted_on_the_word_of_metadata_that_was_rolled_back() {
    let mut node = with_two_writes();
    node.change_view(|view| view.data_path.eras = vec![Era { since: Revision(1), id: 5 }]);
    node.settle();
    let seen = node.osd.usage().mark.seen;
    assert_eq!(seen.era, 5);
    node.change_view(|view| view.data_path.eras.push(Era { since: seen.revision, id: 6 }));
    node.delete_volume();
    node.pass(1000);
    assert_eq!((node.versions(chunk(0)), node.osd.usage().mark.seen), (version(2), seen));
}

#[test]
fn dropped_messages_are_counted_by_reason() {
    let mut node = with_two_writes();
    let other = PgId { index: PG.index + 1, ..PG };
    for (pg, epoch, reason) in
        [(other, 1, DropReason::UnknownPg), (PG, 2, DropReason::OtherEpoch), (PG, 1, DropReason::NotAwaited)]
    {
        let mut expected = node.osd.usage().dropped;
        expected.count(reason);
        let answer = Prepared { pg, epoch: Epoch(epoch), chunk: chunk(0), version: version(1), outcome: Outcome::Ok };
        node.step(Event::LinkReceived(OsdId(8), Message::Prepared(answer)));
        assert_eq!(node.osd.usage().dropped, expected, "{reason:?}");
    }
}
