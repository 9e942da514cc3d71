//! Merges of many chunks, and merges while a member is down or joins.

use crate::support::MIB;
use crate::support::node::{Node, PG, is_merge};
use ashlar_types::{ChunkId, ChunkIndex, IdSet, LayerId, Version};
use ashlar_wire::{IoKind, IoStatus, JoinChunks, Message, Outcome};

fn at(layer: u64, index: u32) -> ChunkId {
    ChunkId { layer: LayerId(layer), index: ChunkIndex(index) }
}

/// One block in each of so many chunks of layer 1, under an empty layer 2.
fn frozen(chunks: u32) -> Node {
    let mut node = Node::new(512 * MIB);
    node.lead(1, &[7, 8], &[7, 8], 1);
    for index in 0..chunks {
        node.ask(PG, at(1, index), IoKind::Write, 0..1, 1);
    }
    node.pass(1000);
    assert!(node.answers.len() == chunks as usize && node.answers.values().all(|status| *status == IoStatus::Ok));
    node.raise_stack(2, IdSet::default());
    node.name_stack(2, &[2, 1]);
    node.pass(3000);
    node
}

/// Member 8 falls out of sync, and lists these chunks when it joins. It answers no push of `unanswered`.
fn rejoin(node: &mut Node, has: Vec<(ChunkId, Version)>, unanswered: Vec<ChunkId>) {
    script_joiner(node, has, unanswered);
    node.lead(2, &[7, 8], &[7], 1);
}

fn script_joiner(node: &mut Node, has: Vec<(ChunkId, Version)>, unanswered: Vec<ChunkId>) {
    node.script = Box::new(move |_, message| match message {
        Message::JoinStart(start) => {
            let (epoch, join, chunks) = (start.epoch, start.join, has.clone());
            let has = JoinChunks { pg: PG, epoch, join, outcome: Outcome::Ok, after: None, chunks, last: true };
            Some(vec![Message::JoinChunks(has)])
        }
        Message::Push(push) if unanswered.contains(&push.chunk) => Some(Vec::new()),
        _ => None,
    });
    node.sent.clear();
}

/// Each push as its chunk and the versions from and to.
fn pushes(node: &Node) -> Vec<(ChunkId, Version, Version)> {
    let push = |message: &Message| if let Message::Push(p) = message { Some((p.chunk, p.from, p.to)) } else { None };
    node.sent.iter().filter_map(|(_, message)| push(message)).collect()
}

#[test]
fn chunks_without_an_upper_one_share_log_batches() {
    let mut node = frozen(2000);
    let (before, lower) = (node.osd.store().durable_batch(), node.versions(at(1, 0)));
    node.allow_merge(1, 1, 2);
    node.pass(3000);
    assert!(node.has_merged(1), "{:?}", node.warnings);
    let batches = node.osd.store().durable_batch() - before;
    // The window grows from 16 to 128 chunks, which makes 18 rounds. This node polls after every reply, so the commits of
    // a round first fill the four log batches that may be in flight, and the rest share one more.
    assert!(batches <= 18 * 5 + 1, "{batches} log batches");
    assert!(node.versions(at(2, 0)) > lower, "the version is above every stamp of the lower chunk");
    assert_eq!(node.read(at(2, 1999), 0..1), [1]);
}

#[test]
fn a_member_that_does_not_answer_is_sent_one_bounded_batch() {
    let mut node = frozen(300);
    node.script = Box::new(|_, m| is_merge(m).then(Vec::new));
    node.allow_merge(1, 1, 2);
    node.pass(1000);
    assert_eq!(node.sent.iter().filter(|(_, m)| is_merge(m)).count(), 16);
}

#[test]
fn a_member_that_missed_a_merge_drops_the_lower_chunk_and_copies_the_upper() {
    let mut node = frozen(1);
    let lower = node.versions(at(1, 0));
    node.script = Box::new(|_, m| matches!(m, Message::JoinStart(_)).then(Vec::new));
    node.lead(2, &[7, 8], &[7], 1);
    node.allow_merge(1, 1, 2);
    node.pass(1000);
    assert!(node.has_merged(1) && !node.sent.iter().any(|(_, m)| is_merge(m)));
    let has = vec![(at(1, 0), lower)];
    node.script = Box::new(move |_, message| {
        let Message::JoinStart(start) = message else { return None };
        let (epoch, join, chunks) = (start.epoch, start.join, has.clone());
        let has = JoinChunks { pg: PG, epoch, join, outcome: Outcome::Ok, after: None, chunks, last: true };
        Some(vec![Message::JoinChunks(has)])
    });
    node.lead(3, &[7, 8], &[7], 1);
    let upper = node.versions(at(2, 0));
    assert_eq!(pushes(&node), [(at(1, 0), lower, Version::NONE), (at(2, 0), Version::NONE, upper)]);
    assert_eq!(node.osd.outdated_copies(), 0, "R16: the lower chunk is no write that the primary has lost");
}

#[test]
fn a_chunk_with_an_unreadable_block_is_not_merged_while_an_absent_member_may_have_it() {
    let mut node = frozen(3);
    let at_disk = node.find_on_disk(1)[0];
    node.disk.make_unreadable(at_disk);
    node.script = Box::new(|_, m| matches!(m, Message::JoinStart(_)).then(Vec::new));
    node.lead(2, &[7, 8], &[7], 1);
    node.allow_merge(1, 1, 2);
    node.pass(1000);
    assert_eq!((0..3).filter(|index| node.versions(at(1, *index)) != Version::NONE).count(), 1);
    assert!(!node.has_merged(1));
    node.script = Box::new(|_, _| None);
    node.lead(3, &[7, 8], &[7, 8], 1);
    assert!(node.has_merged(1));
}

/// J6. The join is stuck at chunks 0 and 1. The member has chunk 2, lacks chunk 3, and has only the lower one of 4.
#[test]
fn a_joining_member_takes_part_only_in_merges_of_chunks_that_it_has() {
    let mut node = frozen(5);
    assert_eq!(node.request(at(2, 4), IoKind::Write, 1..2, 2), Some(IoStatus::Ok));
    let lower = node.versions(at(1, 4));
    let has = vec![(at(1, 2), node.versions(at(1, 2))), (at(1, 4), lower)];
    rejoin(&mut node, has, vec![at(1, 0), at(1, 1)]);
    node.allow_merge(1, 1, 2);
    node.pass(500);
    let merged: Vec<u32> = (0..5).filter(|index| node.versions(at(1, *index)) == Version::NONE).collect();
    assert_eq!(merged, [2, 3, 4], "chunks that are being pushed wait");
    let sent = node.sent.iter().filter_map(|(_, message)| match message {
        Message::Prepare(prepare) => Some(prepare.write.chunk),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [at(2, 2)]);

    let answer = |(_, message): &(_, Message)| {
        let Message::Push(push) = message else { return None };
        let (epoch, join, chunk, to) = (push.epoch, push.join, push.chunk, push.to);
        Some(Message::Pushed(ashlar_wire::Pushed { pg: PG, epoch, join, chunk, to, outcome: Outcome::Ok }))
    };
    let answers: Vec<Message> = std::mem::take(&mut node.sent).iter().filter_map(answer).collect();
    answers
        .into_iter()
        .for_each(|answer| node.step(ashlar_osd_core::Event::LinkReceived(ashlar_types::OsdId(8), answer)));
    node.pass(2000);
    assert!(node.has_merged(1));
    let copied = |index| (at(2, index), Version::NONE, node.versions(at(2, index)));
    assert_eq!(pushes(&node), [(at(1, 4), lower, Version::NONE), copied(3), copied(4)]);
}

/// J7
#[test]
fn a_large_pg_is_compared_in_several_turns_and_a_write_meanwhile_reaches_the_joiner() {
    let mut node = frozen(1100);
    for index in 0..1100 {
        node.ask(PG, at(2, index), IoKind::Write, 0..1, 2);
    }
    node.pass(1000);
    let stored = node.osd.store().chunks(PG, None, usize::MAX);
    let (lacking, written, extra) = (at(1, 1024), at(2, 0), at(2, 5000));
    let has: Vec<_> = stored.iter().filter(|(chunk, _)| *chunk != lacking).map(|(c, v)| (*c, v.newest)).collect();
    let before = node.versions(written);
    script_joiner(&mut node, has, vec![]);
    node.lead_pg(PG, 2, &[7, 8], &[7], 1);
    node.pass(1);
    assert!(node.sent.iter().any(|(_, message)| matches!(message, Message::JoinStart(_))));
    // Two of the three pages have been compared, and with them `written`.
    let writes = [written, extra].map(|chunk| node.ask(PG, chunk, IoKind::Write, 1..2, 3));
    node.settle();
    assert_eq!((writes.map(|op| node.answers[&op]), pushes(&node)), ([IoStatus::Ok; 2], vec![]));
    node.pass(5000);
    let mut pushed = pushes(&node);
    pushed.sort_unstable();
    let from = [(lacking, Version::NONE), (written, before), (extra, Version::NONE)];
    assert_eq!(pushed, from.map(|(chunk, from)| (chunk, from, node.versions(chunk))));
}
