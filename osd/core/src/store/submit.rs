//! Submission of store operations. Each allocates its blocks, encodes its log record and applies it in memory.

use super::allocator::{Near, Runs};
use super::api::{StoreEvent, StoreOp, Token};
use super::cache::{CachedPage, PageCache};
use super::device::{Device, Purpose};
use super::hybrid::Place;
use super::merge::{self, WaitingMerge};
use super::neighbourhoods::SeekBudget;
use super::read::check_page;
use super::running::Running;
use super::state::State;
use crate::format::index_page::{PagePlace, SLOTS, Slot};
use crate::format::placeholder::CRC_UNKNOWN;
use crate::format::{BlockAddr, Identity, PAGE_BYTES, log_record};
use crate::{DiskOp, DiskResult};
use ashlar_types::{BlockIndex, ChunkId, Crc, PgId, Version};
use ashlar_wire::{Change, JoinMeta, WriteMeta};
use bytes::Bytes;

pub(super) struct SubmitContext<'a> {
    pub state: &'a mut State,
    pub cache: &'a mut PageCache,
    pub device: &'a mut Device,
    pub running: &'a mut Running,
}

/// A repair that waits for its index page.
#[derive(Debug)]
pub(super) struct WaitingRepair {
    token: Token,
    pg: PgId,
    chunk: ChunkId,
    block: BlockIndex,
    stamp: Version,
    crc: Crc,
    payload: Bytes,
    place: PagePlace,
    addr: BlockAddr,
    page: Option<CachedPage>,
}

impl WaitingRepair {
    pub(super) fn token(&self) -> Token {
        self.token
    }

    pub(super) fn redirect(&mut self, follow: impl Fn(&mut PgId, ChunkId)) {
        follow(&mut self.pg, self.chunk);
    }

    pub(super) fn on_page(&mut self, identity: Identity, result: DiskResult, events: &mut Vec<StoreEvent>) {
        self.page = Some(check_page(result, identity, Some(self.pg), self.place, events));
    }
}

pub(super) fn submit(cx: &mut SubmitContext<'_>, token: Token, op: StoreOp) {
    let state = &mut *cx.state;
    match op {
        StoreOp::Prepare { pg, write, .. } if write.change.is_merge() => {
            return merge::advance(cx, WaitingMerge::new(token, pg, write));
        }
        StoreOp::Prepare { pg, write, payload } => return prepare(cx, token, pg, write, payload),
        StoreOp::Push { .. } => return push(cx, token, op),
        StoreOp::Repair { pg, chunk, block, stamp, crc, payload } => {
            return repair(cx, token, pg, chunk, block, (stamp, crc), payload, None);
        }
        StoreOp::Split { split, chunks } => return super::split::submit(cx, token, split, &chunks),
        StoreOp::Join { pg, meta } => return join(cx, token, pg, &meta),
        StoreOp::Resolve { pg, commit, rollback, rolled_back } => {
            state.resolve(pg, &commit, &rollback, &rolled_back);
            let bytes = &mut cx.running.log.open_batch().bytes;
            log_record::encode_resolve(bytes, pg, &commit, &rollback, &rolled_back);
        }
        StoreOp::Promise { pg, epoch } => {
            let promised = &mut state.pg_mut(pg).state.promised;
            assert!(epoch >= *promised, "R3: {pg} promised {promised}, not {epoch}");
            if epoch > *promised {
                merge::cancel_merges(cx.running, pg);
            }
            *promised = epoch;
            log_record::encode_promise(&mut cx.running.log.open_batch().bytes, pg, epoch);
        }
        StoreOp::RaiseFloor { pg, fences } => {
            state.raise_floor(pg, &fences);
            log_record::encode_raise_floor(&mut cx.running.log.open_batch().bytes, pg, &fences);
        }
        StoreOp::DropChunk { pg, chunk } => {
            state.drop_chunk(pg, chunk);
            log_record::encode_drop_chunk(&mut cx.running.log.open_batch().bytes, pg, chunk);
        }
        StoreOp::ForgetRolledBack { pg } => {
            state.pg_mut(pg).state.rolled_back.clear();
            log_record::encode_forget_rolled_back(&mut cx.running.log.open_batch().bytes, pg);
        }
        StoreOp::Seen(seen) => {
            state.seen = seen;
            log_record::encode_seen(&mut cx.running.log.open_batch().bytes, seen);
            // Not counted as a record: frequent views must not keep an idle disk from trimming and tidying.
            return cx.running.log.current().added(Some(token), &mut state.freed.released);
        }
        StoreOp::Upgrade => {
            state.is_format_2 = true;
            log_record::encode_upgrade(&mut cx.running.log.open_batch().bytes);
        }
        StoreOp::ForgetDamage => {
            state.damaged = false;
            log_record::encode_forget_damage(&mut cx.running.log.open_batch().bytes);
        }
    }
    added(cx, Some(token));
}

/// Logs commits lazily. No operation waits for the record, so it does not cause its batch to be sent.
pub(super) fn commit(cx: &mut SubmitContext<'_>, pg: PgId, commit: &[(ChunkId, Version)]) {
    commit.iter().for_each(|(chunk, upto)| cx.state.commit(pg, *chunk, *upto));
    log_record::encode_resolve(&mut cx.running.log.open_batch().bytes, pg, commit, &[], &[]);
    cx.running.log.current().added_lazily(&mut cx.state.freed.released);
    cx.device.stats.records += 1;
}

/// Counts the record just encoded. The blocks that it releases are freed when it is durable.
pub(super) fn added(cx: &mut SubmitContext<'_>, token: Option<Token>) {
    cx.running.log.current().added(token, &mut cx.state.freed.released);
    cx.device.stats.records += 1;
}

fn allocate_on_rotating_disk(cx: &mut SubmitContext<'_>, pg: PgId, chunk: ChunkId, blocks: u32) -> Runs {
    let buffer = cx.device.hybrid.as_ref().map(|hybrid| hybrid.geometry().buffer_blocks);
    let budget = buffer.map_or(SeekBudget::DISK_ALONE, SeekBudget::behind_buffer);
    let space = &mut cx.running.space;
    if space.neighbourhoods.admits(blocks, cx.device.now(), budget) {
        return space.allocate_beside((pg, chunk.index), blocks);
    }
    // The holes are kept for the rewrite, which returns overwritten blocks to them.
    space.allocate_data(blocks, Near::Last)
}

fn prepare(cx: &mut SubmitContext<'_>, token: Token, pg: PgId, write: WriteMeta, payload: Bytes) {
    let blocks = write.change.local_blocks();
    assert_eq!(payload.len(), blocks * PAGE_BYTES, "a payload fills its blocks");
    let runs = match cx.device.is_rotational() {
        true => allocate_on_rotating_disk(cx, pg, write.chunk, blocks as u32),
        false => cx.running.space.allocate_data(blocks as u32, cx.running.log.near()),
    };
    if cx.device.hybrid.is_some() {
        pass_copies_on(cx, pg, &write, &runs);
    }
    let batch = cx.running.log.open_batch();
    log_record::encode_prepare(&mut batch.bytes, pg, &write, &runs);
    cx.device.stats.client_bytes += payload.len() as u64;
    cx.running.log.add_data(&runs, payload);
    cx.state.prepare(pg, write, runs, Some(Vec::new()));
    added(cx, Some(token));
}

/// Keeps the blocks of the working set on flash when they are overwritten.
fn pass_copies_on(cx: &mut SubmitContext<'_>, pg: PgId, write: &WriteMeta, runs: &Runs) {
    let (Some(hybrid), Change::Write { range, .. }) = (&mut cx.device.hybrid, &write.change) else { return };
    for (block, addr) in range.iter().zip(runs.iter().flat_map(|run| run.blocks())) {
        hybrid.on_overwritten(Place::of(pg, write.chunk, block), addr, || {
            let view = cx.state.view(pg, write.chunk, (usize::from(block.0) / SLOTS) as u8)?;
            view.slot(cx.cache.get_ref(view.page.addr()), (usize::from(block.0) % SLOTS) as u8).addr()
        });
    }
}

fn push(cx: &mut SubmitContext<'_>, token: Token, op: StoreOp) {
    let StoreOp::Push { pg, chunk, from, to, blocks, stripes, ids, payload } = op else {
        unreachable!("the caller looked")
    };
    assert!(blocks.is_sorted_by(|a, b| a.block < b.block), "pushed blocks are in order");
    let present = log_record::pushed_crcs(&blocks, &stripes).count();
    assert_eq!(payload.len(), present * PAGE_BYTES, "a payload fills its blocks");
    let runs = cx.running.space.allocate_data(present as u32, Near::Last);
    let batch = cx.running.log.open_batch();
    log_record::encode_push(&mut batch.bytes, pg, chunk, from, to, &blocks, &stripes, &ids, &runs);
    cx.device.stats.client_bytes += payload.len() as u64;
    cx.running.log.add_data(&runs, payload);
    cx.state.push(pg, chunk, from, to, &blocks, &stripes, &ids, &runs);
    added(cx, Some(token));
}

/// Starts a join. Chunks with lost block states are also dropped, so that they are pushed in full. Each drop has its
/// own record, because replay does not know which losses this process has found.
fn join(cx: &mut SubmitContext<'_>, token: Token, pg: PgId, meta: &JoinMeta) {
    merge::cancel_merges(cx.running, pg);
    cx.state.join(pg, meta);
    log_record::encode_join(&mut cx.running.log.open_batch().bytes, pg, meta);
    added(cx, None);
    let damaged = cx.state.pgs.get(&pg).filter(|_| cx.state.has_lost_chunks);
    let entries = damaged.into_iter().flat_map(|mem| mem.directory.iter());
    let lost: Vec<ChunkId> = entries.filter(|e| e.is_lost()).map(|e| e.chunk().owner()).collect();
    for chunk in lost {
        cx.state.drop_chunk(pg, chunk);
        log_record::encode_drop_chunk(&mut cx.running.log.open_batch().bytes, pg, chunk);
        added(cx, None);
    }
    cx.running.log.current().add_token(token);
}

#[expect(clippy::too_many_arguments, reason = "the fields of one operation")]
fn repair(
    cx: &mut SubmitContext<'_>,
    token: Token,
    pg: PgId,
    chunk: ChunkId,
    block: BlockIndex,
    (stamp, crc): (Version, Crc),
    payload: Bytes,
    brought: Option<(BlockAddr, CachedPage)>,
) {
    assert_eq!(payload.len(), PAGE_BYTES, "a repair is of one block");
    assert_eq!(Crc::of(&payload), crc, "a repair brings a good copy");
    let (quarter, slot) = ((usize::from(block.0) / SLOTS) as u8, (usize::from(block.0) % SLOTS) as u8);
    // RL1 in relabel.rs: skip a chunk that is being relabelled. The damage is found again, and repaired, in the upper
    // chunk.
    let view = cx.state.view(pg, chunk, quarter).filter(|_| !cx.state.pgs[&pg].is_being_relabelled(chunk));
    let Some(view) = view else { return cx.running.log.open_batch().add_token(token) };
    let addr = view.page.addr();
    let known = view.get(slot).or_else(|| {
        if view.page.is_none() {
            return Some(Slot::Never);
        }
        let brought = brought.filter(|(at, _)| *at == addr).map(|(_, page)| page);
        Some(view.slot(Some(&brought.or_else(|| cx.cache.get(addr))?), slot))
    });
    match known {
        None => {
            let place = PagePlace::of(chunk, quarter, view.page);
            let read = DiskOp::Read { at: addr.byte_offset(), len: PAGE_BYTES as u32 };
            cx.device.start(Purpose::RepairPage(token), read);
            let waiting = WaitingRepair { token, pg, chunk, block, stamp, crc, payload, place, addr, page: None };
            cx.running.repairs.push(waiting);
        }
        Some(now)
            if now == Slot::Lost
                || is_same(now, stamp, crc)
                || (chunk.is_shards() && is_same(now, stamp, CRC_UNKNOWN)) =>
        {
            let runs = cx.running.space.allocate_data(1, Near::Last);
            let batch = cx.running.log.open_batch();
            log_record::encode_repair(&mut batch.bytes, pg, chunk, block, stamp, crc, runs[0].first);
            cx.device.stats.client_bytes += payload.len() as u64;
            cx.running.log.add_data(&runs, payload);
            cx.state.repair(pg, chunk, block, stamp, crc, runs[0].first);
            added(cx, Some(token));
        }
        Some(_) => cx.running.log.open_batch().add_token(token),
    }
}

fn is_same(slot: Slot, stamp: Version, crc: Crc) -> bool {
    matches!(slot, Slot::Present { crc: c, stamp: s, .. } if c == crc && s == stamp)
}

/// Resumes the repairs whose index page has been read.
pub(super) fn retry_repairs(cx: &mut SubmitContext<'_>) {
    let (ready, waiting) = std::mem::take(&mut cx.running.repairs).into_iter().partition(|r| r.page.is_some());
    cx.running.repairs = waiting;
    let ready: Vec<WaitingRepair> = ready;
    for r in ready {
        let brought = r.page.map(|page| (r.addr, page));
        repair(cx, r.token, r.pg, r.chunk, r.block, (r.stamp, r.crc), r.payload, brought);
    }
}
