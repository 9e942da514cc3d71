//! One chunk for one joining member: what it lacks is read, or made of other members' shards, and sent as one push (J1, J2).

use super::prefetch::Prefetch;
use super::{Join, Sent, is_deep_scrub_wished};
use crate::bug::Bug;
use crate::env::Env;
use crate::format::placeholder::placeholder;
use crate::pace::Need;
use crate::pg::coded::runs_of;
use crate::pg::primary::Primary;
use crate::pg::read::join_pieces;
use crate::pg::repair::Waiting;
use crate::pg::unreadable::PLACEHOLDERS_MAX;
use crate::pg::{Pending, Pg};
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::view::PoolInfo;
use ashlar_types::{BlockIndex, BlockRange, ChunkId, Epoch, OsdId, Version};
use ashlar_wire::{BlockState, CodedPush, Content, Entry, Message, Push, PushedBlock, PushedStripes};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Reading {
    from: Version,
    to: Version,
    blocks: Vec<PushedBlock>,
    data: BTreeMap<BlockIndex, Bytes>,
    /// Erasure-coded: the blocks that are in stripes, and the member's shards of all rows that are newer than what it has.
    striped: Vec<(Version, Entry)>,
    shards: BTreeMap<BlockIndex, (Version, Content, Bytes)>,
    /// So many of `data` and `shards` are placeholders,
    lacking: usize,
    /// and of one of them it isn't known yet that nobody has it (U1).
    is_sought: bool,
    /// Reads of this attempt that have not ended; those of an earlier one are passed over.
    awaited: BTreeSet<Token>,
    prefetched: Prefetch,
}

impl Pg {
    /// Holds a push slot. Returns whether to go on with further chunks.
    pub(super) fn start_push(
        &mut self,
        member: OsdId,
        chunk: ChunkId,
        from: Version,
        prefetched: Prefetch,
        env: &mut Env,
    ) -> bool {
        let (pg, epoch) = (self.id, self.config.epoch);
        let committed = env.store.versions(pg, chunk).committed;
        let Some(primary) = self.primary() else { return false };
        let Some(join) = primary.joins.get_mut(&member) else { return false };
        let number = join.number;
        if join.slots() == 0 {
            join.heard = env.now;
        }
        join.todo.remove(&chunk);
        if env.store.pg(pg).is_some_and(|state| state.fences.retired.contains(chunk.layer)) {
            // The member was sent that floor too. It would refuse the push, and the join would begin again.
            join.unreadable.on_done(chunk, 0);
            env.release_push_slots(1);
            return true;
        }
        if from > committed {
            // Not in this PG's history: dropped first, then pushed from nothing.
            join.unreadable.on_done(chunk, 0);
            self.send_drop(member, chunk, from, env);
            return true;
        }
        join.reading.insert(chunk, Reading { from, to: committed, prefetched, ..Reading::default() });
        primary.chunks.entry(chunk).or_default().pinned += 1;
        if from == committed {
            return self.finish_push(member, chunk, env);
        } else {
            let pending = Pending::PushStates { epoch, member, join: number };
            let token = env.read(pg, chunk, BlockRange::WHOLE, ReadKind::States, pending);
            if let Some(reading) = join_reading(self.primary(), member, chunk) {
                reading.awaited.insert(token);
            }
        }
        true
    }

    pub(in crate::pg) fn on_push_states(
        &mut self,
        token: Token,
        epoch: Epoch,
        member: OsdId,
        number: u32,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        let (pg, chunk, code) = (self.id, outcome.chunk.owner(), self.scheme.as_ref().map(|scheme| scheme.code()));
        let Some(join) = self.join_of(member, epoch, number) else { return };
        let Some(reading) = join.reading.get_mut(&chunk).filter(|r| r.awaited.contains(&token)) else { return };
        reading.awaited.remove(&token);
        if !outcome.bad.is_empty() {
            return self.on_index_lost(member, &outcome, env);
        }
        if outcome.chunk.is_shards() {
            // A row none of whose blocks is in its stripe any more needs no shard; the others get theirs when they are made.
            for (row, stamp, _) in outcome.contents().filter(|(_, stamp, _)| *stamp > reading.from) {
                reading.shards.entry(row).or_insert((stamp, Content::Zero, Bytes::new()));
            }
            return self.finish_push_when_read(member, chunk, env);
        }
        if outcome.committed != reading.to {
            // Nothing commits while the chunk is pinned (J1), but its layer may have been retired: the member is told so too.
            assert!(outcome.committed == Version::NONE, "{chunk} moved while it was pinned");
            self.cancel_push(member, chunk, false, env);
            env.wake(pg, env.now);
            return;
        }
        for (block, stamp, content) in outcome.contents().filter(|(_, stamp, _)| *stamp > reading.from) {
            match content {
                Content::Striped(_) => reading.striped.push((stamp, Entry { at: block, content })),
                _ => reading.blocks.push(PushedBlock { block, state: outcome.state(block) }),
            }
        }
        let present = reading.blocks.iter().filter(|b| b.state.crc.is_some());
        reading
            .data
            .extend(present.clone().filter_map(|b| Some((b.block, reading.prefetched.block(b.block, b.state)?))));
        for run in runs_of(present.map(|b| b.block).filter(|block| !reading.data.contains_key(block))) {
            let pending = Pending::PushData { epoch, member, join: number };
            reading.awaited.insert(env.read(pg, chunk, run, ReadKind::Data, pending));
        }
        let Some(code) = code else { return self.finish_push_when_read(member, chunk, env) };
        let mut striped = Vec::new();
        for (generation, entry) in &reading.striped {
            let row = code.locate(entry.at).0.slot();
            match reading.prefetched.shard(row, *generation) {
                Some(shard) => _ = reading.shards.insert(row, shard),
                None => striped.push((*generation, *entry)),
            }
        }
        let pending = Pending::PushStates { epoch, member, join: number };
        let (class, rebuilt) = (pending.io_class(env.store.is_seeking()), env.new_token());
        reading.awaited.extend([rebuilt, env.read(pg, chunk.shards(), BlockRange::WHOLE, ReadKind::States, pending)]);
        self.rebuild_for_join(rebuilt, (member, number), chunk, &striped, class, env);
    }

    /// The member's shards are made; `lacking` of them are placeholders, since too few of the others are good.
    pub(in crate::pg) fn on_push_shards(
        &mut self,
        token: Token,
        (member, number): (OsdId, u32),
        chunk: ChunkId,
        shards: Vec<(Version, Entry, Bytes)>,
        lacking: usize,
        env: &mut Env,
    ) {
        let Some(join) = self.join_of(member, self.config.epoch, number) else { return };
        if let Some(prefetch) = join.prefetching.get_mut(&chunk).filter(|p| p.awaited.contains(&token)) {
            prefetch.awaited.remove(&token);
            prefetch.add_shards(shards);
            return self.push_when_prefetched(member, chunk, env);
        }
        let Some(reading) = join.reading.get_mut(&chunk).filter(|r| r.awaited.contains(&token)) else { return };
        reading.awaited.remove(&token);
        reading.shards.extend(shards.into_iter().map(|(stamp, e, data)| (e.at, (stamp, e.content, data))));
        reading.lacking += lacking;
        self.finish_push_when_read(member, chunk, env);
    }

    fn finish_push_when_read(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let Some(reading) = join_reading(self.primary(), member, chunk) else { return };
        if is_coded && env.store.versions(pg, chunk).committed != reading.to {
            // Its layer was retired meanwhile.
            self.cancel_push(member, chunk, false, env);
            return env.wake(pg, env.now);
        }
        if !reading.awaited.is_empty() {
            return;
        }
        let Reading { lacking, is_sought, .. } = *reading;
        if lacking == 0 || (!is_sought && self.may_give_up(member, chunk, lacking, env)) {
            self.finish_push(member, chunk, env);
        } else {
            self.put_off_push(member, chunk, lacking, env);
        }
    }

    /// U1 to U5
    fn may_give_up(&mut self, member: OsdId, chunk: ChunkId, lacking: usize, env: &Env) -> bool {
        let (is_salvaged, is_stranded) = (self.is_salvaged(), self.is_stranded());
        let has_all_copies = |pool: &PoolInfo| self.config.in_sync.len() >= pool.replicas.into();
        if !is_salvaged && env.view.pools.get(&self.id.pool).is_some_and(has_all_copies) {
            return false;
        }
        if !is_deep_scrub_wished(self.id, env) {
            return false;
        }
        let joining: Vec<OsdId> = self.config.joining().collect();
        let Some(Primary { joins, chunks, pending_add, .. }) = self.primary() else { return false };
        let Some(Join { unreadable, .. }) = joins.get(&member) else { return false };
        let goes_first = || {
            let is_behind = |join: &Join| !join.is_pushing() || join.unreadable.lacking() >= unreadable.lacking();
            joining.iter().all(|other| joins.get(other).is_some_and(is_behind))
        };
        unreadable.has_waited(chunk, lacking, env.config.lost_after, env.now)
            && (is_salvaged || unreadable.lacks_few(chunk, lacking))
            && pending_add.is_empty()
            && !joins.values().any(|join| join.is_catching_up(chunks))
            && (!is_stranded || goes_first())
    }

    /// Every member in sync has said that it has no good copy of a block.
    pub(in crate::pg) fn note_unfound(&mut self, chunk: ChunkId, block: BlockIndex, stamp: Version) {
        let joins = self.primary().into_iter().flat_map(|primary| primary.joins.values_mut());
        joins.for_each(|join| join.unreadable.on_unfound(chunk, block, stamp));
    }

    pub(in crate::pg) fn on_push_data(
        &mut self,
        token: Token,
        epoch: Epoch,
        member: OsdId,
        number: u32,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        let (chunk, is_coded) = (outcome.chunk, self.scheme.is_some());
        let Some(join) = self.join_of(member, epoch, number) else { return };
        let Some(reading) = join.reading.get_mut(&chunk).filter(|r| r.awaited.contains(&token)) else { return };
        if outcome.committed != reading.to {
            // Its layer was retired meanwhile.
            self.cancel_push(member, chunk, false, env);
            env.wake(self.id, env.now);
            return;
        }
        reading.awaited.remove(&token);
        reading.data.extend(outcome.range.iter().zip(outcome.data.iter().cloned()));
        for block in &outcome.bad {
            let BlockState { stamp, crc: Some(crc) } = outcome.state(*block) else {
                return self.on_index_lost(member, &outcome, env);
            };
            reading.data.insert(*block, placeholder(crc));
            reading.lacking += 1;
            // The read of an erasure-coded PG has asked everybody already.
            reading.is_sought |= !is_coded && !join.unreadable.take_unfound(chunk, *block, stamp);
        }
        if !outcome.bad.is_empty() {
            let waiting = if join.unreadable.contains(chunk) { Waiting::Nobody } else { Waiting::Joiner };
            self.repair_for(waiting, &outcome, env);
        }
        self.finish_push_when_read(member, chunk, env);
    }

    /// What this primary's index said of a chunk is lost. Nothing can stand for that: it cannot bring anybody back.
    fn on_index_lost(&mut self, member: OsdId, outcome: &ReadOutcome, env: &mut Env) {
        self.repair_for(Waiting::Nobody, outcome, env);
        self.put_off_push(member, outcome.chunk.owner(), PLACEHOLDERS_MAX, env);
    }

    /// A chunk cannot be read here. The member gets every other chunk first, and this one when it is repaired, written anew, or given up on.
    fn put_off_push(&mut self, member: OsdId, chunk: ChunkId, lacking: usize, env: &mut Env) {
        let pg = self.id;
        self.cancel_push(member, chunk, true, env);
        let Some(join) = self.primary().and_then(|p| p.joins.get_mut(&member)) else { return };
        if !join.unreadable.contains(chunk) {
            env.warn(format!("{pg}: parts of {chunk} cannot be read: {member} cannot join yet"));
        }
        env.wake(pg, join.unreadable.put_off(chunk, lacking, env.now));
        self.drive_joins(env);
    }

    /// Gives up what was read of a chunk for a member, before it was sent; `again`: the chunk is pushed later.
    fn cancel_push(&mut self, member: OsdId, chunk: ChunkId, again: bool, env: &mut Env) {
        let Some(join) = self.primary().and_then(|p| p.joins.get_mut(&member)) else { return };
        let Some(reading) = join.reading.remove(&chunk) else { return };
        if again {
            join.todo.insert(chunk, reading.from);
        } else {
            join.unreadable.on_done(chunk, 0);
        }
        env.release_push_slots(1);
        self.unpin(chunk, env);
    }

    fn unpin(&mut self, chunk: ChunkId, env: &mut Env) {
        if let Some(ops) = self.primary().and_then(|p| p.chunks.get_mut(&chunk)) {
            ops.pinned -= 1;
        }
        self.try_commit(chunk, env);
        self.start_queued(chunk, env);
    }

    /// Sends the push, and behind it the chunk's undecided writes; from now on the member is awaited (J1, J2). `false`: it must wait for credit.
    fn finish_push(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) -> bool {
        let (pg, epoch, need) = (self.id, self.config.epoch, Need::of(&self.config, &env.view));
        if !self.credit_for_chain(member, chunk, env) {
            return false;
        }
        let Some(primary) = self.primary() else { return false };
        let Some(join) = primary.joins.get_mut(&member) else { return false };
        let Some(reading) = join.reading.remove(&chunk) else { return false };
        let Reading { from, to, blocks, data, striped, shards, lacking, .. } = reading;
        join.unreadable.on_done(chunk, lacking);
        if lacking > 0 {
            env.warn(format!(
                "{pg}: {member} joins without {lacking} blocks or shards of {chunk} that no member can read"
            ));
        }
        if from == to {
            env.release_push_slots(1);
        } else {
            join.on_sent(chunk, Sent { from, to }, env.now);
            let entries = shards.iter().map(|(at, (stamp, content, _))| (*stamp, Entry { at: *at, content: *content }));
            let stripes = PushedStripes { blocks: striped, shards: entries.collect() };
            let pieces = data.into_values().chain(shards.into_values().map(|(.., data)| data));
            let payload = join_pieces(pieces.collect());
            env.perf.on_push(env.now);
            env.pace.charge(payload.len(), need, env.now);
            let ids = env.store.ids_of(pg, chunk);
            let ids = ids.into_iter().filter(|id| id.version <= to).collect();
            let push = Push { pg, epoch, join: join.number, chunk, from, to, blocks, ids, payload };
            let message =
                if stripes.is_empty() { Message::Push(push) } else { Message::CodedPush(CodedPush { push, stripes }) };
            env.net.send(member, message, env.now, &mut env.actions);
        }
        if let Some(ops) = primary.chunks.get_mut(&chunk) {
            for in_flight in &mut ops.chain {
                if !Bug::JoinerNotAwaited.is_planted() {
                    in_flight.waiting.insert(member);
                    in_flight.since = env.now;
                }
                env.net.send(member, in_flight.prepare_for(member, pg, epoch), env.now, &mut env.actions);
            }
        }
        self.unpin(chunk, env);
        env.wake(pg, env.now);
        true
    }

    /// The undecided writes of a chunk need credit at the member too. Without it the chunk goes back to `todo` until it has come.
    fn credit_for_chain(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) -> bool {
        let Some(primary) = self.primary() else { return false };
        let chain = primary.chunks.get(&chunk).into_iter().flat_map(|c| &c.chain);
        let blocks = chain.map(|w| w.share_of(member).0.change.local_blocks() as u64).sum();
        let line = primary.credit.entry(member).or_default();
        let suffices = line.granted - line.used >= blocks;
        if suffices {
            line.used += blocks;
        }
        if let Some(join) = primary.joins.get_mut(&member) {
            join.lacks = if suffices { 0 } else { blocks };
        }
        if suffices {
            return true;
        }
        self.request_credit(member, blocks, env);
        self.cancel_push(member, chunk, true, env);
        false
    }
}

fn join_reading(primary: Option<&mut Primary>, member: OsdId, chunk: ChunkId) -> Option<&mut Reading> {
    primary?.joins.get_mut(&member)?.reading.get_mut(&chunk)
}
