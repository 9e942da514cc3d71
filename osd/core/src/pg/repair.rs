//! Read-repair: a block whose medium failed is fetched from another member, verified, written to a fresh place, counted, reported.
//! A copy is good if it has the version and the checksum that this OSD's index expects; nothing else is taken
//! (docs/internals/replication.md#store).

use super::primary::Queued;
use super::{Pending, Pg};
use crate::ConnId;
use crate::env::Env;
use crate::format::placeholder::CRC_UNKNOWN;
use crate::progress::Work;
use crate::store::api::{ReadKind, ReadOutcome, StoreOp};
use ashlar_types::dropped::DropReason;
use ashlar_types::{BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Crc, Duration, OsdId, Tick, Version};
use ashlar_wire::{Change, FetchReply, FetchRequest, IoStatus, Message, Outcome};
use bytes::Bytes;
use std::collections::BTreeMap;

/// How long one member may take to answer before another is asked.
const FETCH_TIMEOUT: Duration = Duration::from_millis(300);
/// How often every member must have answered that it has no good copy before a block is given up as lost: one that had not yet heard of the
/// block's commit has it the next time. One that doesn't answer may have it; it is waited for as long as it is in sync.
const ROUNDS: u32 = 3;
/// A PG that is salvaged may have any number of lost blocks. It seeks so many at a time; scrubs and reads find the others again.
const SALVAGED_MAX: usize = 512;
/// Forgetting a failed search only costs another one.
const FAILED_MAX: usize = 4096;

/// Requests that go on when a repair is done.
#[derive(Debug)]
pub(super) enum Waiting {
    Read(Queued),
    ReadModifyWrite(Queued),
    /// A member that joins: it is told of the chunk later; that a block is lost is said and counted.
    Joiner,
    /// A scrub or a fetch found it; nobody waits.
    Nobody,
}

#[derive(Debug)]
struct Repair {
    stamp: Version,
    crc: Crc,
    /// The version of the chunk when the block was read.
    committed: Version,
    asked: Option<(OsdId, Tick)>,
    /// A good copy has come and is being written.
    is_writing: bool,
    tries: u32,
    /// How often each member has answered in vain.
    in_vain: BTreeMap<OsdId, u32>,
    /// A good copy has come, and there was no room for it.
    is_found: bool,
    waiting: Vec<Waiting>,
}

#[derive(Debug, Default)]
pub(super) struct Repairs {
    blocks: BTreeMap<(ChunkId, BlockIndex), Repair>,
    /// The stamps of blocks that were searched for in vain while their chunks changed.
    failed: BTreeMap<(ChunkId, BlockIndex), Version>,
    wake_at: Tick,
}

impl Repairs {
    /// Whether the members may lack a block only because a write has replaced it. Reading it again shows that: if it
    /// still has the same stamp, the next failed search is final, however busy the chunk is.
    fn may_be_replaced(&mut self, at: (ChunkId, BlockIndex), repair: &Repair, committed: Version) -> bool {
        if self.failed.len() > FAILED_MAX {
            self.failed.clear();
        }
        committed != repair.committed && self.failed.insert(at, repair.stamp) != Some(repair.stamp)
    }

    /// The role ends, what is damaged stays so: repairs go on, nobody waits for them. Returns the reads that waited; writes that did are
    /// among the primary's `ops`.
    pub(super) fn take_waiting(&mut self) -> Vec<Queued> {
        let waiting = self.blocks.values_mut().flat_map(|r| std::mem::take(&mut r.waiting));
        waiting.filter_map(|w| if let Waiting::Read(queued) = w { Some(queued) } else { None }).collect()
    }

    /// The chunk was merged into another one: whoever waits looks there.
    pub(super) fn take_chunk(&mut self, chunk: ChunkId) -> Vec<Waiting> {
        let (of_chunk, others) = std::mem::take(&mut self.blocks).into_iter().partition(|((c, _), _)| *c == chunk);
        self.blocks = others;
        let of_chunk: BTreeMap<(ChunkId, BlockIndex), Repair> = of_chunk;
        of_chunk.into_values().flat_map(|repair| repair.waiting).collect()
    }

    pub(super) fn on_link_lost(&mut self, osd: OsdId) {
        for repair in self.blocks.values_mut() {
            repair.asked.take_if(|(member, _)| *member == osd);
        }
    }
}

impl Pg {
    /// Repairs every bad block of `outcome`; `waiting` goes on after the first of them (and finds the others, if any are left).
    pub(super) fn repair_for(&mut self, waiting: Waiting, outcome: &ReadOutcome, env: &mut Env) {
        let mut waiting = Some(waiting);
        let state_of = |block: &BlockIndex| outcome.states.get(usize::from(block.0 - outcome.range.first().0));
        if outcome.bad.iter().any(|block| state_of(block).is_none_or(|state| state.crc.is_none())) {
            // Not the block but what the index said of it is lost: no copy can be compared.
            self.enter_doubt(env);
            self.fail_waiting(
                waiting,
                if self.config.in_sync.len() > self.in_sync_min() { IoStatus::Retry } else { IoStatus::Medium },
                env,
            );
            return;
        }
        if self.scheme.is_some() && !matches!(waiting, Some(Waiting::Nobody)) {
            // All members were asked already (coded/read.rs).
            // Of one that is salvaged they may be thousands in a row.
            let told = if self.is_salvaged() { outcome.bad.len().min(1) } else { outcome.bad.len() };
            outcome.bad[..told].iter().for_each(|block| self.count_lost(outcome.chunk, *block, env));
            env.lost_blocks += (outcome.bad.len() - told) as u64;
            return self.fail_waiting(waiting, IoStatus::Medium, env);
        }
        let room = if self.is_salvaged() { SALVAGED_MAX.saturating_sub(self.repairs.blocks.len()) } else { usize::MAX };
        for block in outcome.bad.iter().take(room) {
            let Some((state, crc)) = state_of(block).and_then(|state| Some((state, state.crc?))) else { continue };
            let repair = self.repairs.blocks.entry((outcome.chunk, *block)).or_insert_with(|| Repair {
                stamp: state.stamp,
                crc,
                committed: outcome.committed,
                asked: None,
                is_writing: false,
                tries: 0,
                in_vain: BTreeMap::new(),
                is_found: false,
                waiting: vec![],
            });
            repair.waiting.extend(waiting.take());
        }
        self.send_commits_now(env);
        self.drive_repairs(env);
    }

    /// The repairs of chunks that a split has given to the child go on there.
    pub(crate) fn hand_repairs_to(&mut self, child: &mut Pg, env: &mut Env) {
        for ((chunk, block), repair) in std::mem::take(&mut self.repairs.blocks) {
            if repair.is_writing || env.store.versions(child.id, chunk).newest == Version::NONE {
                self.repairs.blocks.insert((chunk, block), repair);
            } else {
                child.repairs.blocks.insert((chunk, block), Repair { asked: None, in_vain: BTreeMap::new(), ..repair });
                env.wake_in(child.id, FETCH_TIMEOUT);
            }
        }
    }

    pub(super) fn drive_repairs(&mut self, env: &mut Env) {
        if self.repairs.blocks.is_empty() {
            return;
        }
        let others = self.others_in_sync(env);
        let (pg, epoch, now) = (self.id, self.config.epoch, env.now);
        let (mut lost, mut to_rebuild, myself) = (Vec::new(), Vec::new(), [env.me()]);
        for ((chunk, block), repair) in &mut self.repairs.blocks {
            let deadline = |(member, at)| env.progress.deadline(pg, Work::Reading, member, at, FETCH_TIMEOUT);
            if repair.is_writing || repair.asked.is_some_and(|asked| now < deadline(asked)) {
                continue;
            }
            let has_hope = |m: &OsdId| repair.in_vain.get(m).is_none_or(|times| *times < ROUNDS);
            // Nobody has a copy of a shard.
            let sources = if chunk.is_shards() { &myself[..] } else { &others };
            let may_have_it: Vec<OsdId> = sources.iter().copied().filter(has_hope).collect();
            if may_have_it.is_empty() {
                lost.push((*chunk, *block));
                continue;
            }
            let member = may_have_it[repair.tries as usize % may_have_it.len()];
            repair.tries = repair.tries.wrapping_add(1);
            repair.asked = Some((member, now));
            if chunk.is_shards() {
                to_rebuild.push((*chunk, *block, repair.stamp));
                continue;
            }
            let request =
                FetchRequest { pg, epoch, chunk: *chunk, block: *block, stamp: repair.stamp, crc: repair.crc };
            env.send(pg, member, Message::FetchRequest(request));
        }
        if self.repairs.wake_at <= now {
            self.repairs.wake_at = now + FETCH_TIMEOUT;
            env.wake(pg, self.repairs.wake_at);
        }
        for (chunk, block) in lost {
            let Some(repair) = self.repairs.blocks.remove(&(chunk, block)) else { continue };
            if !repair.is_found {
                self.note_unfound(chunk, block, repair.stamp);
            }
            if repair.waiting.iter().all(|w| matches!(w, Waiting::Nobody)) {
                // Written anew meanwhile, or not to be had now; whoever reads or scrubs it next finds out.
                continue;
            }
            if self.repairs.may_be_replaced((chunk, block), &repair, env.store.versions(pg, chunk).committed) {
                repair.waiting.into_iter().for_each(|waiting| self.go_on_with(waiting, env));
                continue;
            }
            self.count_lost(chunk, block, env);
            for waiting in repair.waiting {
                self.fail_waiting(Some(waiting), IoStatus::Medium, env);
            }
        }
        for (shards, at, generation) in to_rebuild {
            self.rebuild_own(shards, at, generation, env);
        }
    }

    fn count_lost(&self, chunk: ChunkId, block: BlockIndex, env: &mut Env) {
        env.lost_blocks += 1;
        env.warn(format!("{}: no good copy of block {} of {chunk} is left", self.id, block.0));
    }

    fn fail_waiting(&mut self, waiting: Option<Waiting>, status: IoStatus, env: &mut Env) {
        match waiting {
            Some(Waiting::Read(queued)) => self.fail_read(&queued, status, env),
            Some(Waiting::ReadModifyWrite(queued)) => {
                self.fail_write(queued.request.chunk, queued.request.op, status, env)
            }
            Some(Waiting::Joiner | Waiting::Nobody) | None => {}
        }
    }

    /// Another OSD's block is bad: does this one have the very same?
    pub(crate) fn on_fetch(&mut self, conn: ConnId, request: FetchRequest, env: &mut Env) {
        let (pg, chunk) = (self.id, request.chunk);
        if request.epoch < super::promised(env, pg) && env.store.versions(pg, chunk).newest == Version::NONE {
            // A split may have moved it. Told that it is missing, a primary that has not heard yet would report a good block as lost.
            return;
        }
        let Some(block) = BlockRange::new(request.block, 1) else { return };
        // A primary also asks for blocks of the undecided writes that it has adopted.
        let undecided = env.store.prepared_of(pg, chunk).find_map(|prepared| match &prepared.write.change {
            Change::Write { range, .. } if prepared.write.version == request.stamp => Some(*range),
            _ => None,
        });
        let (range, kind) = match undecided.filter(|range| self.scheme.is_none() && range.overlaps(block)) {
            Some(range) => (range, ReadKind::Prepared(request.stamp)),
            None => (block, ReadKind::Data),
        };
        env.read(pg, chunk, range, kind, Pending::Fetch { conn, request });
    }

    pub(super) fn reply_to_fetch(&mut self, conn: ConnId, request: FetchRequest, outcome: ReadOutcome, env: &mut Env) {
        let FetchRequest { pg, epoch, chunk, block, stamp, crc } = request;
        let at = usize::from(block.0 - outcome.range.first().0);
        let state = outcome.states.get(at).copied().unwrap_or_default();
        let is_same = state.stamp == stamp && state.crc == Some(crc);
        // A bad copy here is left to this OSD's own reads and scrubs: two bad copies would send each other fetches without end.
        let good = outcome.data.into_iter().nth(at).filter(|data| is_same && !data.is_empty());
        let (outcome, payload) = match good {
            Some(payload) => (Outcome::Ok, payload),
            None => (Outcome::Missing, Bytes::new()),
        };
        let reply = FetchReply { pg, epoch, chunk, block, stamp, outcome, payload };
        env.reply(conn, Message::FetchReply(reply));
    }

    pub(crate) fn on_fetch_reply(&mut self, from: OsdId, reply: FetchReply, env: &mut Env) {
        if self.take_adopted_block(&reply) {
            return;
        }
        let FetchReply { chunk, block, stamp, outcome, payload, .. } = reply;
        let Some(repair) = self.repairs.blocks.get_mut(&(chunk, block)) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        let crc = Crc::of(&payload);
        let is_same = crc == repair.crc || (chunk.is_shards() && repair.crc == CRC_UNKNOWN);
        let is_good = outcome == Outcome::Ok && payload.len() == BLOCK_BYTES as usize && is_same;
        // A good copy is welcome also from a member that has timed out: on busy disks, all of them may.
        let is_awaited = repair.asked.is_some_and(|(member, _)| member == from || is_good);
        if repair.stamp != stamp || repair.is_writing || !is_awaited {
            return env.dropped.count(DropReason::NotAwaited);
        }
        if !is_good || env.credit.available(env.store.space().recovery) == 0 {
            repair.asked = None;
            repair.is_found |= is_good;
            *repair.in_vain.entry(from).or_default() += 1;
            self.drive_repairs(env);
            return;
        }
        repair.is_writing = true;
        let op = StoreOp::Repair { pg: self.id, chunk, block, stamp, crc, payload };
        env.store(self.id, op, Pending::Repaired { chunk, block });
    }

    pub(super) fn on_repaired(&mut self, chunk: ChunkId, block: BlockIndex, env: &mut Env) {
        let Some(repair) = self.repairs.blocks.remove(&(chunk, block)) else { return };
        env.repaired_blocks += 1;
        let (pg, at, owner) = (self.id, block.0, chunk.owner());
        env.warn(match chunk.is_shards() {
            true => {
                format!("{pg}: the shard of row {at} of {owner} was damaged on this disk; repaired from the others")
            }
            false => format!("{pg}: block {at} of {chunk} was damaged on this disk; repaired from another copy"),
        });
        for waiting in repair.waiting {
            match waiting {
                Waiting::Read(queued) => self.begin_read(queued, env),
                Waiting::ReadModifyWrite(queued) => self.begin_write(queued, env),
                Waiting::Joiner | Waiting::Nobody => {}
            }
        }
    }
}
