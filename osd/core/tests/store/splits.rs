//! What random histories don't reach of splits: those of several records, and those that overtake a read.

use crate::support::model::{Model, Op, check, check_pg, contents};
use crate::support::workload::Workload;
use crate::support::{MIB, Rig, config, formatted};
use ashlar_osd_core::store::api::{ReadKind, StoreOp};
use ashlar_osd_core::store::fsck::fsck;
use ashlar_osd_core::store::inspect::{InspectWhat, inspect};
use ashlar_types::rng::Rng;
use ashlar_types::split::Split;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, ChunkIndex, Epoch, LayerId, PgId, PoolId};

const PARENT: PgId = PgId { pool: PoolId(1), index: 0 };
const CHILD: PgId = PgId { pool: PoolId(1), index: 1 };

fn chunk(index: u32) -> ChunkId {
    ChunkId { layer: LayerId(1), index: ChunkIndex(index) }
}

fn first_block() -> BlockRange {
    BlockRange::new(BlockIndex(0), 1).expect("in the chunk")
}

fn split(chunks: Vec<ChunkId>) -> Op {
    let split = Split { parent: PARENT, child: CHILD, epoch: Epoch(2) };
    Op { op: StoreOp::Split { split, chunks }, tags: Vec::new() }
}

/// Each with one block, whose tag is its index and one; all in index pages, few of which are in memory.
fn with_chunks(count: u32) -> (Rig, Model) {
    let mut config = config(64 * MIB, MIB / 4, true);
    config.index_cache_bytes = 2 * 4096;
    let mut rig = Rig::mount(config.clone(), formatted(&config), 1);
    let (mut workload, mut model) = (Workload::new(1), Model::default());
    for index in 0..count {
        let write = workload.prepare_of(&model, PARENT, chunk(index), first_block(), vec![u64::from(index) + 1]);
        model.apply(&write);
        rig.submit(write.op);
        let commit = vec![(chunk(index), rig.store.versions(PARENT, chunk(index)).newest)];
        let op = StoreOp::Resolve { pg: PARENT, commit, rollback: vec![], rolled_back: vec![] };
        model.apply(&Op { op: op.clone(), tags: Vec::new() });
        rig.submit(op);
        if index % 32 == 0 {
            rig.run();
        }
    }
    rig.store.reclaim();
    rig.run();
    (rig, model)
}

#[test]
fn a_split_of_several_records_is_whole_or_not_at_all() {
    let (mut rig, before) = with_chunks(2400);
    let op = split((100..2400).map(chunk).collect());
    let mut after = before.clone();
    after.apply(&op);
    rig.submit(op.op.clone());
    rig.poll();
    let is = |rig: &Rig, model: &Model| {
        [PARENT, CHILD].iter().all(|pg| check_pg(rig, *pg, model.pgs.get(pg).unwrap_or(&Default::default())).is_ok())
    };
    // The process dies when the first batch of the log is written, and the second is not.
    let first = rig.disk.pending().next().map(|(io, _)| io).expect("a batch is sent");
    rig.disk.complete(first).expect("a good disk");
    let cut_short = (0..20).find_map(|seed| {
        let mut disk = rig.disk.clone();
        disk.kill(&mut Rng::new(seed));
        let log = format!("{:?}", inspect(&mut |at, len| disk.read_now(at, len), InspectWhat::Log));
        (log.contains("is_first: true") && !log.contains("is_last: true")).then_some(disk)
    });
    let mut rig = Rig::mount(rig.config, cut_short.expect("some of its records are in the log"), 2);
    assert!(is(&rig, &before));
    rig.submit(op.op);
    rig.run();
    let rig = rig.restarted(3);
    assert!(is(&rig, &after));
    let report = fsck(&mut |at, len| rig.disk.read_now(at, len), true);
    assert!(report.is_clean() && (report.pgs, report.chunks) == (2, 2400), "{report}");
}

#[test]
fn a_read_that_waits_for_its_index_page_follows_its_chunk() {
    let (mut rig, mut model) = with_chunks(200);
    let tokens: Vec<_> = (0..200).map(|_| rig.token()).collect();
    for (index, token) in (0..).zip(&tokens) {
        rig.store.read(*token, PARENT, chunk(index), first_block(), ReadKind::Data);
    }
    let op = split((0..200).step_by(2).map(chunk).collect());
    model.apply(&op);
    rig.submit(op.op);
    rig.run();
    for (tag, token) in (1..).zip(&tokens) {
        assert!(rig.reads[token].data == [contents(&[tag])], "block {tag}");
    }
    check(&mut rig, &model, &|_, _, _, _| false).expect("as the model says");
}
