//! C1 to C3 in router/cutover.rs.

use super::*;
use ashlar_types::BLOCK_BYTES;
use bytes::Bytes;

const OTHER: PoolId = PoolId(2);
const FORMER: BaseLayer = BaseLayer { volume: VolumeId(3), layer: LayerId(7), size: MIB };

fn block() -> Bytes {
    Bytes::from(vec![1; BLOCK_BYTES as usize])
}

fn write() -> BlockOp {
    BlockOp::Write { offset: 0, data: block() }
}

fn migrated() -> ClientEvent {
    AttachGrant { volume: VolumeId(4), pool: OTHER, layers: vec![LayerId(9)], base: Some(FORMER), ..grant(MIB) }.into()
}

/// With one request that was sent to the old pool and has no answer.
fn in_flight(shared: bool, op: BlockOp) -> (Rig, IoRequest) {
    let mut rig = Rig::new(AttachGrant { shared, ..grant(MIB) }, ClientLimits::default());
    rig.step(ClientEvent::View(Arc::new(view(1, 1, 1, Some(0)))));
    rig.submit(1, op);
    rig.welcome(0);
    let request = rig.sent().remove(0);
    (rig, request)
}

/// Its connection breaks, and it is sent again.
fn lose_answer(rig: &mut Rig) {
    rig.step(ClientEvent::LinkDown(OsdId(0)));
    rig.sleep();
    rig.welcome(0);
    assert_eq!(rig.sent().len(), 1);
}

/// What is sent to the new pool, once its session has changed over.
fn sent_to_new_pool(rig: &mut Rig) -> Vec<IoRequest> {
    assert_eq!(rig.changes, [Some(FORMER)]);
    let mut view = view(1, 1, 1, Some(1));
    let (pg, pool) = (PgId { pool: OTHER, index: 0 }, view.pools[&POOL].clone());
    view.pgs.insert(pg, PgConfig { pg, ..view.pgs[&PgId { pool: POOL, index: 0 }].clone() });
    view.pools.insert(OTHER, PoolInfo { id: OTHER, ..pool });
    rig.step(ClientEvent::View(Arc::new(view)));
    if !rig.links.is_empty() {
        rig.welcome(1);
    }
    std::mem::take(&mut rig.over).into_iter().map(|(_, over)| over.request).collect()
}

#[test]
fn the_only_writer_writes_again_in_the_new_pool_at_once_under_a_new_number() {
    let (mut rig, old) = in_flight(false, write());
    rig.step(migrated());
    rig.reply(0, ok(&old));
    rig.step(grant(MIB).into());
    let new = sent_to_new_pool(&mut rig).remove(0);
    assert!(rig.completed.is_empty(), "what comes late from the old pool counts for nothing");
    assert_eq!((new.volume, new.pg.pool, new.chunk.layer), (VolumeId(4), OTHER, LayerId(9)));
    assert!(new.op.number > old.op.number && rig.hellos[1].1.connection > rig.hellos[0].1.connection);
    rig.reply(1, ok(&new));
    assert!(matches!(rig.completed[..], [(1, Ok(BlockReply::Done))]));
}

#[test]
fn a_write_that_must_not_be_repeated_waits_for_the_old_pools_reply() {
    let compare = || BlockOp::CompareAndWrite { offset: 0, expected: block(), data: block() };
    for (shared, op) in [(true, write()), (false, compare())] {
        for (status, again) in [(IoStatus::Ok, 0), (IoStatus::StaleStack, 1)] {
            let (mut rig, old) = in_flight(shared, op.clone());
            lose_answer(&mut rig);
            rig.step(migrated());
            assert!(rig.changes.is_empty());
            rig.reply(0, refusal(&old, status, 1));
            assert_eq!((sent_to_new_pool(&mut rig).len(), rig.completed.len()), (again, 1 - again));
        }
    }
}

#[test]
fn a_shared_write_fails_only_if_an_answer_was_lost_and_the_old_pool_has_forgotten_it() {
    for (shared, is_lost) in [(true, true), (true, false), (false, true)] {
        let (mut rig, old) = in_flight(shared, write());
        if is_lost {
            lose_answer(&mut rig);
        }
        rig.reply(0, refusal(&old, IoStatus::LayerGone, 1));
        rig.step(migrated());
        let failed = matches!(rig.completed[..], [(1, Err(BlockError::OutcomeUnknown))]);
        assert_eq!((failed, sent_to_new_pool(&mut rig).is_empty()), (shared && is_lost, shared && is_lost));
    }
}

#[test]
fn a_session_whose_capability_has_expired_does_not_wait_for_the_old_pool() {
    let (mut rig, _) = in_flight(true, write());
    rig.step(migrated());
    rig.step(ClientEvent::LinkDown(OsdId(0)));
    rig.sleep();
    rig.step(ClientEvent::LinkUp(OsdId(0)));
    rig.hello_reply(OsdId(0), HelloStatus::Expired);
    assert_eq!(rig.changes.len(), 1);
    assert!(matches!(rig.completed[..], [(1, Err(BlockError::OutcomeUnknown))]));
}
