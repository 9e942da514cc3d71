//! The primary brings members back (R8): it learns what a joining member has, pushes the blocks that differ chunk by chunk, sends it new
//! writes to what is pushed, and proposes it for `in_sync` when nothing is left.
//!
//! J1: a chunk's committed state doesn't change between reading what a member lacks and sending it (`ChunkOps::pinned`); undecided and
//!     new writes of the chunk follow the push in the same stream.
//! J2: once its chunk is sent a member is awaited by the chunk's writes (R1).
//! J3: once proposed a member is awaited until the epoch ends, whatever becomes of it: the proposal may still take effect.
//! J4: a merge that is undecided here reaches the member undecided too, behind the chunk below. One that had committed it already would
//!     be pushed the chunk below, and keep it for good.
//! J6: a merge that begins during a join goes to the member only if that has both chunks. Otherwise the member is later told to drop the lower
//!     chunk, and is then pushed the upper one (merged.rs).

mod compare;
mod merged;
mod prefetch;
mod push;

use super::Pg;
use super::primary::{ChunkOps, InFlight};
use super::unreadable::Unreadable;
use crate::bug::Bug;
use crate::env::Env;
use crate::progress::Work;
use ashlar_types::control::{ControlRequest, PgChange};
use ashlar_types::dropped::DropReason;
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::view::Fences;
use ashlar_types::{BootId, ChunkId, Duration, Epoch, FlatMap, OsdId, PgId, Tick, Version, VolumeId};
use ashlar_wire::{JoinChunks, JoinMeta, JoinStart, Message, Outcome, Push, Pushed, WriteMeta};
use bytes::Bytes;
use compare::Comparison;
use prefetch::Prefetch;
use push::Reading;
use std::collections::BTreeMap;

/// Chunks on the way to one member at a time.
const WINDOW: usize = 2;
/// Chunks of retired layers take no slot of the window, and there may be any number of them.
const PUSHES_PER_TURN: usize = 256;
/// Joins begin at this pace, so that a returning member's PGs do not all copy their floors in one turn.
const FLOORS_PER_MILLISECOND: usize = 400;
const BACK_OFF: Duration = Duration::from_millis(200);
/// A join that makes no progress for so long begins again: the member may not have known this PG yet.
const JOIN_TIMEOUT: Duration = Duration::from_millis(5000);
const BACK_OFF_SPACE: Duration = Duration::from_millis(1000);

#[derive(Debug)]
pub(super) struct Join {
    number: u32,
    boot: BootId,
    stage: Stage,
    /// When the member last answered, or the wait for it began.
    heard: Tick,
    /// Chunks that differ, with the version that the member has.
    todo: BTreeMap<ChunkId, Version>,
    /// Those of `todo` that could not be read here. Others go first.
    unreadable: Unreadable,
    /// The credit that undecided writes need before their chunk can be pushed, if the member has not given it.
    lacks: u64,
    prefetching: BTreeMap<ChunkId, Prefetch>,
    reading: BTreeMap<ChunkId, Reading>,
    /// Sent and not answered.
    sent: BTreeMap<ChunkId, Sent>,
}

#[derive(Debug)]
enum Stage {
    /// The member still needs the floors from this volume on.
    Fencing {
        next: VolumeId,
    },
    Listing {
        theirs: BTreeMap<ChunkId, Version>,
    },
    Comparing(Comparison),
    Pushing,
    BackOff {
        until: Tick,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sent {
    from: Version,
    /// `Version::NONE`: the member drops the chunk.
    to: Version,
}

impl Join {
    fn new(number: u32, boot: BootId, stage: Stage, heard: Tick) -> Join {
        let (todo, unreadable, lacks, prefetching, reading, sent) = Default::default();
        Join { number, boot, stage, heard, todo, unreadable, lacks, prefetching, reading, sent }
    }

    /// Whether writes to this chunk go to the member: it has what came before, or that is on the way in the same stream.
    pub(super) fn covers(&self, chunk: ChunkId) -> bool {
        self.is_pushing()
            && !self.todo.contains_key(&chunk)
            && !self.reading.contains_key(&chunk)
            // Being dropped, to be pushed from nothing.
            && self.sent.get(&chunk).is_none_or(|sent| sent.to != Version::NONE)
    }

    /// Whether the member has not answered the beginning of the join: what it granted belongs to an older account.
    pub(super) fn is_beginning(&self) -> bool {
        matches!(self.stage, Stage::Fencing { .. } | Stage::Listing { .. } | Stage::Comparing(_))
    }

    /// J7
    pub(super) fn on_write(&mut self, write: &WriteMeta) {
        if let Stage::Comparing(comparison) = &mut self.stage {
            comparison.on_write(write);
        }
    }

    pub(super) fn is_backing_off(&self) -> bool {
        matches!(self.stage, Stage::BackOff { .. })
    }

    fn is_pushing(&self) -> bool {
        matches!(self.stage, Stage::Pushing)
    }

    /// U1: whether the member has anything to fetch but chunks that can't be read, and those that wait for such a one (J4).
    fn is_catching_up(&self, chunks: &FlatMap<ChunkId, ChunkOps>) -> bool {
        let is_held_up = |chunk: &ChunkId| {
            let below = chunks.get(chunk).into_iter().flat_map(|ops| &ops.chain).filter_map(|w| w.write.merged_chunk());
            below.chain([*chunk]).any(|chunk| self.unreadable.contains(chunk))
        };
        self.is_beginning() || !self.todo.keys().chain(self.reading.keys()).all(is_held_up)
    }

    fn on_sent(&mut self, chunk: ChunkId, sent: Sent, now: Tick) {
        if self.sent.is_empty() {
            self.heard = now;
        }
        self.sent.insert(chunk, sent);
    }

    pub(super) fn is_reading(&self, chunk: ChunkId) -> bool {
        self.reading.contains_key(&chunk)
    }

    pub(super) fn slots(&self) -> usize {
        self.prefetching.len() + self.reading.len() + self.sent.len()
    }

    /// J4: whether the chunk's undecided writes can follow its push.
    fn is_ready(&self, chunk: ChunkId, chunks: &FlatMap<ChunkId, ChunkOps>) -> bool {
        let can_follow = |w: &InFlight| w.is_loaded && w.write.merged_chunk().is_none_or(|below| self.covers(below));
        chunks.get(&chunk).is_none_or(|ops| ops.chain.iter().all(can_follow))
    }

    /// Whether the join waits for the member's disk, or for the disks that read for it, and sees no progress there.
    fn is_stalled(&self, pg: PgId, member: OsdId, env: &Env) -> bool {
        let progress = match self.is_beginning() || !self.sent.is_empty() {
            true => env.progress.last(pg, Work::Storing, member),
            false if self.slots() > 0 => env.progress.last_read(pg),
            false => return false,
        };
        self.heard.max(progress) + JOIN_TIMEOUT <= env.now
    }
}

impl Pg {
    /// Begins with every member that is up, linked and not in sync.
    pub(super) fn begin_joins(&mut self, env: &mut Env) {
        let (pg, epoch, now) = (self.id, self.config.epoch, env.now);
        let joining: Vec<OsdId> = self.config.joining().collect();
        for member in joining {
            let Some(info) = env.view.osds.get(&member).filter(|o| o.up) else { continue };
            let boot = info.boot;
            env.want_link(pg, member);
            let Some(primary) = self.primary() else { return };
            if let Some(join) = primary.joins.get(&member) {
                let is_over = match join.stage {
                    Stage::BackOff { until } => until <= now,
                    _ => join.boot != boot || join.is_stalled(pg, member, env),
                };
                if !is_over {
                    continue;
                }
                if primary.pending_add.contains(&member) {
                    // J3
                    env.request_change(pg, epoch, PgChange::NextEpoch);
                    continue;
                }
                self.lose_joiner(member, env);
            }
            if !env.net.is_ready(member)
                || self.must_wait_to_join(member, env)
                || self.waits_for_first_copy(member, env)
            {
                continue;
            }
            if env.next_join_at > now {
                env.wake(pg, env.next_join_at);
                continue;
            }
            let Some(primary) = self.primary() else { return };
            primary.joins_begun += 1;
            let number = primary.joins_begun;
            // The member begins a new account with the join.
            primary.credit.remove(&member);
            let stage = send_floors(pg, epoch, number, member, VolumeId(0), env);
            primary.joins.insert(member, Join::new(number, boot, stage, now));
        }
        self.arm_timer(env);
    }

    /// The member is gone or must begin again. Nobody waits for it any more, unless it was proposed (J3).
    pub(super) fn lose_joiner(&mut self, member: OsdId, env: &mut Env) {
        let Some(primary) = self.primary() else { return };
        if primary.pending_add.contains(&member) {
            return;
        }
        let Some(join) = primary.joins.remove(&member) else { return };
        env.release_push_slots(join.slots());
        for chunk in join.reading.keys() {
            if let Some(ops) = primary.chunks.get_mut(chunk) {
                ops.pinned -= 1;
            }
        }
        let mut freed: Vec<ChunkId> = join.reading.into_keys().collect();
        for (chunk, ops) in primary.chunks.iter_mut() {
            for in_flight in &mut ops.chain {
                if in_flight.waiting.remove(&member) {
                    freed.push(*chunk);
                }
            }
        }
        for chunk in freed {
            self.try_commit(chunk, env);
            self.start_queued(chunk, env);
        }
        self.repeat_credit(env);
    }

    /// A member that is not in sync has less space than a write or a push needs. That is no reason to refuse the write, which has room where it must
    /// be; the member begins again later. Returns whether it was so.
    pub(super) fn back_off_full_joiner(&mut self, member: OsdId, env: &mut Env) -> bool {
        if self.config.is_in_sync(member) {
            return false;
        }
        let Some(primary) = self.primary() else { return false };
        let Some(join) = primary.joins.get(&member) else { return false };
        let left = primary.credit.get(&member).map_or(0, |line| line.granted - line.used);
        let mut needs = join.lacks;
        let waiting = primary.uncredited.iter().filter(|p| join.covers(p.request.chunk));
        let waiting: Vec<_> = waiting.map(|p| (p.request.chunk, p.change.clone())).collect();
        for (chunk, change) in waiting {
            needs = needs.max(self.cost_of(chunk, &change, env));
        }
        let is_short = left < needs;
        if is_short {
            self.back_off(member, BACK_OFF_SPACE, env);
        }
        is_short
    }

    fn back_off(&mut self, member: OsdId, span: Duration, env: &mut Env) {
        let (pg, epoch, until) = (self.id, self.config.epoch, env.now + span);
        let Some(primary) = self.primary() else { return };
        if primary.pending_add.contains(&member) {
            env.request_change(pg, epoch, PgChange::NextEpoch);
            return;
        }
        let Some(join) = primary.joins.get(&member) else { return };
        let (number, boot) = (join.number, join.boot);
        self.lose_joiner(member, env);
        let Some(primary) = self.primary() else { return };
        primary.joins.insert(member, Join::new(number, boot, Stage::BackOff { until }, env.now));
        env.wake(pg, until);
    }

    fn join_of(&mut self, member: OsdId, epoch: Epoch, number: u32) -> Option<&mut Join> {
        let primary = self.primary().filter(|p| p.epoch == epoch)?;
        primary.joins.get_mut(&member).filter(|j| j.number == number)
    }

    pub(crate) fn on_join_chunks(&mut self, member: OsdId, page: JoinChunks, env: &mut Env) {
        let JoinChunks { pg, epoch, join: number, outcome, chunks, last, .. } = page;
        let (now, is_ahead) = (env.now, chunks.iter().any(|(chunk, version)| self.lacks(*chunk, *version, env)));
        let Some(join) = self.join_of(member, epoch, number) else { return env.dropped.count(DropReason::NotAwaited) };
        join.heard = now;
        let theirs = match &mut join.stage {
            Stage::Fencing { .. } | Stage::Listing { .. } if outcome != Outcome::Ok => {
                return self.back_off(member, BACK_OFF, env);
            }
            Stage::Fencing { next } => {
                join.stage = send_floors(pg, epoch, number, member, *next, env);
                return;
            }
            Stage::Listing { theirs } => theirs,
            _ => return env.dropped.count(DropReason::NotAwaited),
        };
        if is_ahead {
            // R16: catching the member up from here would undo its writes.
            return self.on_outdated([env.me()], env);
        }
        let after = chunks.last().map(|(chunk, _)| *chunk);
        theirs.extend(chunks);
        if !last {
            let start = JoinStart { pg, epoch, join: number, after, meta: None };
            env.send(pg, member, Message::JoinStart(start));
            return;
        }
        let theirs = std::mem::take(theirs);
        self.begin_comparison(member, theirs);
        self.drive_joins(env);
    }

    /// Keeps pushes going, and proposes who needs no more.
    pub(super) fn drive_joins(&mut self, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let members: Vec<OsdId> = self.primary().map(|p| p.joins.keys().copied().collect()).unwrap_or_default();
        for member in members {
            self.drive_comparison(member, env);
            let mut left = PUSHES_PER_TURN;
            while let Some((chunk, from)) = self.next_push(member, env) {
                if env.store.is_seeking() && from < env.store.versions(pg, chunk).committed {
                    self.start_prefetch(member, chunk, env);
                } else if !self.start_push(member, chunk, from, Prefetch::default(), env) {
                    break;
                }
                left -= 1;
                if left == 0 {
                    env.wake_in(pg, Duration::from_millis(1));
                    break;
                }
            }
            let Some(primary) = self.primary() else { return };
            let Some(join) = primary.joins.get_mut(&member) else { continue };
            let is_wished = is_deep_scrub_wished(pg, env);
            // U4
            if join.unreadable.asks_for_scrub(env.now) {
                if !is_wished {
                    env.control(ControlRequest::ScrubStart { target: ScrubTarget::Pgs(vec![pg]), deep: true });
                } else {
                    // The unreadable chunks may lie before the scrub's cursor.
                    env.control(ControlRequest::ScrubProgress { pg, epoch, from: env.me(), cursor: None });
                }
            }
            if !is_wished && join.unreadable.has_sent_placeholders() {
                continue;
            }
            // A write kept from an older epoch may have been acknowledged there: the member must have it before it is proposed (R1).
            // Writes of this epoch are not answered without it.
            let lacks_adopted = primary
                .chunks
                .values()
                .flat_map(|c| &c.chain)
                .any(|w| w.write.version.epoch() < epoch && w.waiting.contains(&member));
            let is_done = join.is_pushing()
                && join.todo.is_empty()
                && join.slots() == 0
                && (!lacks_adopted || Bug::JoinerNotAwaited.is_planted());
            if is_done {
                if primary.pending_add.insert(member) {
                    self.await_floors_of(member, env);
                }
                env.request_change(pg, epoch, PgChange::Add(member));
            }
        }
    }

    /// The member has the chunk at `from`, and is to have nothing of it.
    fn send_drop(&mut self, member: OsdId, chunk: ChunkId, from: Version, env: &mut Env) {
        let (pg, epoch, to) = (self.id, self.config.epoch, Version::NONE);
        let Some(join) = self.primary().and_then(|p| p.joins.get_mut(&member)) else { return };
        join.on_sent(chunk, Sent { from, to }, env.now);
        let (join, blocks, ids) = (join.number, vec![], vec![]);
        let push = Push { pg, epoch, join, chunk, from, to, blocks, ids, payload: Bytes::new() };
        env.send(pg, member, Message::Push(push));
    }

    /// The writes that followed a refused push were refused too; nobody waits for the member with them.
    fn forget_sent_after(&mut self, member: OsdId, chunk: ChunkId, env: &mut Env) {
        if let Some(ops) = self.primary().and_then(|p| p.chunks.get_mut(&chunk)) {
            for in_flight in &mut ops.chain {
                in_flight.waiting.remove(&member);
            }
        }
        self.try_commit(chunk, env);
    }

    fn next_push(&mut self, member: OsdId, env: &mut Env) -> Option<(ChunkId, Version)> {
        let now = env.now;
        let primary = self.primary()?;
        let join = primary.joins.get(&member).filter(|j| j.is_pushing())?;
        if join.slots() >= WINDOW {
            return None;
        }
        let is_ready = |chunk: &ChunkId| {
            !primary.merges.involves(*chunk)
                && !join.prefetching.contains_key(chunk)
                && join.is_ready(*chunk, &primary.chunks)
        };
        let chunk = join.todo.keys().copied().find(|chunk| !join.unreadable.contains(*chunk) && is_ready(chunk));
        let chunk = chunk.or_else(|| join.unreadable.due(now, |c| join.todo.contains_key(&c) && is_ready(&c)))?;
        let from = *join.todo.get(&chunk)?;
        env.take_push_slot(&self.config).then_some((chunk, from))
    }

    pub(crate) fn on_pushed(&mut self, member: OsdId, answer: &Pushed, env: &mut Env) {
        let Pushed { epoch, join: number, chunk, to, outcome, .. } = *answer;
        let newest = env.store.versions(self.id, chunk).newest;
        let (now, is_salvaged) = (env.now, self.is_salvaged());
        let Some(join) = self.join_of(member, epoch, number) else { return env.dropped.count(DropReason::NotAwaited) };
        join.heard = now;
        let Some(sent) = join.sent.get(&chunk).copied().filter(|sent| sent.to == to) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        let is_planted =
            Bug::WriteOnMissingChunk.is_planted() && matches!(outcome, Outcome::Mismatch { newest } if newest >= to);
        match outcome {
            Outcome::Ok => {}
            _ if is_planted => {}
            // A PG that is salvaged may be unable to give it its shards again.
            Outcome::NoSpace if sent.from != Version::NONE && !is_salvaged => {
                // What it has of the chunk takes the room: it drops that first (R8: missing), then takes the chunk from nothing.
                self.forget_sent_after(member, chunk, env);
                self.send_drop(member, chunk, sent.from, env);
                return;
            }
            Outcome::NoSpace => {
                self.back_off(member, BACK_OFF_SPACE, env);
                return;
            }
            Outcome::BadChecksum => {
                env.net.reset(member, env.now);
                self.back_off(member, BACK_OFF, env);
                return;
            }
            _ => {
                self.back_off(member, BACK_OFF, env);
                return;
            }
        }
        join.sent.remove(&chunk);
        if to == Version::NONE && newest != Version::NONE {
            join.todo.insert(chunk, Version::NONE);
        }
        env.release_push_slots(1);
        self.drive_joins(env);
    }
}

/// Sends the page of the PG's floors that begins at `first`, and returns the join's next stage. Each page begins the join
/// again at the member, as all versions allow. Floors that rise meanwhile reach it like any member.
fn send_floors(pg: PgId, epoch: Epoch, join: u32, member: OsdId, first: VolumeId, env: &mut Env) -> Stage {
    let mut next = None;
    let meta = env.store.pg(pg).map_or_else(JoinMeta::default, |state| {
        let mut floors = state.fences.floors.range(first..);
        let page = floors.by_ref().take(env.config.scan_page).map(|(volume, floor)| (*volume, floor.clone()));
        let mut fences = Fences { floors: page.collect(), ..Fences::default() };
        next = floors.next().map(|(volume, _)| *volume);
        if first == VolumeId(0) {
            (fences.gone, fences.retired) = (state.fences.gone.clone(), state.fences.retired.clone());
        }
        JoinMeta { fences, rolled_back: state.rolled_back.iter().copied().collect() }
    });
    let entries = meta.fences.floors.len() + meta.fences.gone.ranges().len() + meta.fences.retired.ranges().len();
    env.next_join_at = env.now + Duration::from_millis((entries / FLOORS_PER_MILLISECOND) as u64);
    env.send(pg, member, Message::JoinStart(JoinStart { pg, epoch, join, after: None, meta: Some(meta) }));
    next.map_or(Stage::Listing { theirs: BTreeMap::new() }, |next| Stage::Fencing { next })
}

fn is_deep_scrub_wished(pg: PgId, env: &Env) -> bool {
    env.view.scrubs.get(&pg).and_then(|scrub| scrub.wish).is_some_and(|wish| wish.deep)
}
