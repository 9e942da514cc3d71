//! Long discards: Z1 to Z3 in sweep.rs.

use super::fake::Random;
use super::*;
use ashlar_types::view::place_chunk;
use ashlar_types::{CHUNK_BYTES, ChunkIndex};
use ashlar_wire::{IoKind, LayerRun, LayersReply};
use std::collections::BTreeSet;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// A session, and PGs that answer in any order.
struct Pool {
    rig: Rig,
    pg_count: u32,
    random: Random,
    written: BTreeSet<u32>,
    /// First byte and length.
    zeroed: Vec<(u64, u64)>,
    questions: usize,
}

impl Pool {
    fn new(chunks: u64, pg_count: u32, base: Option<BaseLayer>, written: impl IntoIterator<Item = u32>) -> Pool {
        let mut rig = Rig::new(AttachGrant { base, ..grant(chunks * CHUNK) }, ClientLimits::default());
        rig.step(ClientEvent::View(Arc::new(view(1, pg_count, 1, Some(0)))));
        let written = written.into_iter().collect();
        Pool { rig, pg_count, random: Random(chunks), written, zeroed: Vec::new(), questions: 0 }
    }

    fn discard(&mut self, offset: u64, len: u64) {
        self.rig.submit(1, BlockOp::Discard { offset, len });
    }

    /// Answers one request, if there is one.
    fn answer(&mut self) -> bool {
        let rig = &mut self.rig;
        if !rig.links.is_empty() {
            rig.welcome(0);
        }
        rig.requests.extend(rig.over.drain(..).map(|(osd, over)| (osd, over.request)));
        rig.requests.append(&mut rig.layers);
        if rig.requests.is_empty() {
            return false;
        }
        assert!(rig.client.unanswered().count() <= 64, "the volume's other requests find room");
        let (_, request) = rig.requests.swap_remove(self.random.below(rig.requests.len() as u64) as usize);
        let chunk = request.chunk.index.0;
        let pg = |chunk: u32| place_chunk(42, ChunkIndex(chunk), self.pg_count);
        if request.pg.index != pg(chunk) {
            return true; // from before a split
        }
        if request.kind == IoKind::Zero {
            self.zeroed.push((u64::from(chunk) * CHUNK + u64::from(request.offset), request.len.into()));
            rig.reply(0, ok(&request));
            return true;
        }
        self.questions += 1;
        let (count, has_data) = (ok(&request).blocks.len() as u16, self.written.contains(&chunk));
        let runs = vec![LayerRun { count, depth: has_data.then_some(0), has_data }];
        let next = self.written.range(chunk + 1..).find(|next| pg(**next) == pg(chunk)).copied().map(ChunkIndex);
        let reply = LayersReply { op: request.op, epoch: request.epoch, runs, next };
        rig.step(ClientEvent::Received(OsdId(0), Message::LayersReply(reply)));
        true
    }

    /// The chunks in which something was zeroed.
    fn finish(&mut self) -> BTreeSet<u32> {
        while self.answer() {}
        assert!(matches!(self.rig.completed.pop(), Some((1, Ok(BlockReply::Done)))) && self.rig.client.is_idle());
        self.zeroed.iter().map(|(at, _)| (at / CHUNK) as u32).collect()
    }
}

#[test]
fn a_discard_of_the_largest_volume_costs_what_was_written() {
    let written = [0, 1, 77, 500_000, u32::MAX];
    let mut pool = Pool::new(1 << 32, 32, None, written);
    pool.discard(0, CHUNK << 32);
    assert_eq!(pool.finish(), written.into());
    assert!(pool.questions <= 32 + written.len(), "{}", pool.questions);
}

#[test]
fn all_that_was_written_is_zeroed_once_and_nothing_outside_also_while_pgs_split() {
    for seed in 0..200 {
        let mut random = Random(seed);
        let (chunks, sparseness) = (20 + random.below(300), 1 + random.below(1 << (seed % 8)));
        let written: Vec<u32> = (0..chunks as u32).filter(|_| random.one_in(sparseness)).collect();
        let mut pool = Pool::new(chunks, 1 + random.below(12) as u32, None, written.clone());
        let (start, end) = (random.below(2 * CHUNK), chunks * CHUNK - random.below(2 * CHUNK));
        pool.discard(start, end - start);
        let splits = seed % 3 == 0;
        if splits && (0..random.below(20)).all(|_| pool.answer()) {
            pool.pg_count += 1 + random.below(4) as u32;
            pool.rig.step(ClientEvent::View(Arc::new(view(2, pool.pg_count, 3, Some(0)))));
        }
        pool.finish();
        let part = |chunk: u64| {
            let (from, to) = (start.max(chunk * CHUNK), end.min((chunk + 1) * CHUNK));
            (from < to).then(|| (from, to - from))
        };
        assert!(pool.zeroed.iter().all(|zeroed| part(zeroed.0 / CHUNK) == Some(*zeroed)), "seed {seed}");
        for part in written.iter().filter_map(|chunk| part((*chunk).into())) {
            let times = pool.zeroed.iter().filter(|zeroed| **zeroed == part).count();
            assert!(times == 1 || (splits && times > 1), "seed {seed}: {part:?} {times} times");
        }
    }
}

#[test]
fn a_discard_of_a_few_chunks_for_each_pg_asks_nothing() {
    let mut pool = Pool::new(256, 32, None, []);
    pool.discard(0, 256 * CHUNK);
    assert_eq!((pool.finish().len(), pool.questions), (256, 0));
}

#[test]
fn nothing_is_asked_before_an_earlier_write_has_ended() {
    let mut pool = Pool::new(1000, 4, None, []);
    pool.rig.submit(2, BlockOp::Write { offset: 900 * CHUNK, data: vec![1; 512].into() });
    pool.discard(0, 1000 * CHUNK);
    pool.rig.welcome(0);
    let write = pool.rig.sent().remove(0);
    assert!(!pool.answer());
    pool.written.insert(900);
    pool.rig.reply(0, ok(&write));
    assert_eq!(pool.finish(), [900].into());
}

#[test]
fn a_clone_is_zeroed_wherever_its_base_reaches() {
    let base = BaseLayer { volume: VolumeId(1), layer: LayerId(2), size: 100 * CHUNK + 512 };
    let mut pool = Pool::new(100_000, 4, Some(base), [5000]);
    pool.discard(0, 100_000 * CHUNK);
    assert_eq!(pool.finish(), (0..=100).chain([5000]).collect());
}

#[test]
fn after_a_migration_nothing_is_left_out() {
    let mut pool = Pool::new(100, 1, None, []);
    pool.discard(0, 100 * CHUNK);
    pool.rig.welcome(0);
    assert_eq!(std::mem::take(&mut pool.rig.layers).len(), 1);
    let base = Some(BaseLayer { volume: VolumeId(3), layer: LayerId(7), size: 100 * CHUNK });
    pool.rig.step(AttachGrant { volume: VolumeId(4), layers: vec![LayerId(9)], base, ..grant(100 * CHUNK) }.into());
    pool.rig.step(ClientEvent::View(Arc::new(view(1, 1, 1, Some(0)))));
    assert_eq!(pool.finish(), (0..100).collect(), "the new pool has nothing, and all is in the old one");
}

#[test]
fn a_chunk_of_which_nothing_can_be_told_is_zeroed() {
    let mut pool = Pool::new(100, 1, None, []);
    pool.discard(0, 100 * CHUNK);
    pool.rig.welcome(0);
    let (_, question) = pool.rig.layers.remove(0);
    pool.rig.reply(0, refusal(&question, IoStatus::Medium, 1));
    assert_eq!(pool.finish(), [0].into());
}

#[test]
fn zeroes_that_keep_their_space_are_all_written_and_a_few_chunks_at_a_time() {
    let mut rig = Rig::connected(20 * CHUNK);
    rig.submit(1, BlockOp::WriteZeroes { offset: 0, len: 20 * CHUNK, keep_allocated: true });
    for expected in [8, 8, 4] {
        let sent = rig.sent();
        assert_eq!(sent.iter().filter(|request| request.kind == IoKind::Write).count(), expected);
        sent.iter().for_each(|request| rig.reply(0, ok(request)));
    }
    assert!(rig.client.is_idle());
}
