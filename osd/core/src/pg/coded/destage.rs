//! The primary turns dirty rows into new generations of their stripes, one round at a time in each PG: chunks that have gone cold, at the pace of
//! recovery (C4 in pace.rs); the fullest, at once, when the overlay is nearly full. Writes that would add to a full overlay wait.
//!
//! D1: from before the chunk's index is read until the round's record is in its chain, nothing else is under way on it. So the record holds exactly what
//!     the chunk holds, and changes nothing that anybody reads: reads don't wait for it, and it may be of a frozen layer.
//! D2: the record is an ordinary write (EC2). The overlay and the old shards are freed when it commits, by each member's store.
//! D3: a round that fails gives the chunk free, and is tried again later.

use super::census::Census;
use super::overlay::Overlay;
use super::plan::{self, Index, Plan, Source};
use super::runs_of;
use super::spread::{Encoder, Shards, cost_of};
use crate::bug::Bug;
use crate::env::Env;
use crate::pace::Pace;
use crate::pg::credit::DestageCredit;
use crate::pg::merge::NO_OP;
use crate::pg::primary::{ChunkOps, Queued};
use crate::pg::{Pending, Pg};
use crate::progress::stretched;
use crate::store::Store;
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::control::PgChange;
use ashlar_types::erasure::Code;
use ashlar_types::{BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Duration, Epoch, PgId, Tick, Version};
use ashlar_wire::{Change, Coded, Content, Entry, IoKind, WriteMeta};
use bytes::Bytes;
use std::collections::BTreeSet;

/// A chunk that a push, a merge or a scrub has is looked at again after this time.
const BUSY_AGAIN: Duration = Duration::from_millis(50);
/// So long a round waits for credit. A member that doesn't answer is taken out by the writes that waited.
const CREDIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Under pressure one of so many rounds is for a chunk that is due: one that failed, was inherited, or is to be merged is never the fullest.
const DUE_EVERY: u64 = 4;
/// A round without progress for this long waits for a member that is away. It gives its turn back, or a few such PGs would stop all others of the OSD.
const TURN_MAX: Duration = Duration::from_millis(3000);
/// At the bound writes wait and go on many times in a second, which heartbeats would sample at random.
const LATELY: Duration = Duration::from_millis(2000);
/// D3
const FULL_AGAIN: Duration = Duration::from_millis(500);
const UNREADABLE_AGAIN: Duration = Duration::from_millis(2000);

#[derive(Debug, Default)]
pub(in crate::pg) struct Destage {
    pub(super) overlay: Overlay,
    pub(super) census: Census,
    round: Option<Round>,
    /// How many have begun.
    rounds: u64,
    /// C4: when it may begin a round whatever that does to clients.
    booked: Option<Tick>,
    wake_at: Tick,
    /// Chunks with writes that wait for room in the overlay.
    throttled: BTreeSet<ChunkId>,
    throttled_at: Option<Tick>,
    /// An upper and a lower chunk at the versions at which they were found to share no row.
    mergeable: Option<[(ChunkId, Version); 2]>,
}

#[derive(Debug)]
struct Round {
    chunk: ChunkId,
    /// The chunk that is to be merged into it; such a round is the merge's and takes no turn of its own.
    lower: Option<ChunkId>,
    has_turn: bool,
    /// C4. What the others do to clients recovery must not pay for: they don't give way.
    is_paced: bool,
    since: Tick,
    stage: Stage,
    awaited: BTreeSet<Token>,
    read: Vec<ReadOutcome>,
    /// Some rows were left out.
    has_unreadable: bool,
}

#[derive(Debug)]
enum Stage {
    /// D1: writes that have begun end first.
    Draining,
    Index,
    Data(Plan),
    Credit {
        coded: Box<Coded>,
        shards: Shards,
        since: Tick,
    },
    Committing,
}

impl Destage {
    pub(in crate::pg) fn overlay_blocks(&self) -> u64 {
        self.overlay.blocks()
    }

    pub(in crate::pg) fn is_done(&self) -> bool {
        self.overlay.is_empty() && self.round.is_none() && !self.census.is_searching()
    }

    fn is_dirty(&self, pg: PgId, chunk: ChunkId, env: &Env) -> bool {
        self.overlay.is_dirty(chunk) || self.census.will_find(pg, chunk, env)
    }

    pub(in crate::pg) fn is_running(&self) -> bool {
        self.round.is_some()
    }

    pub(in crate::pg) fn has_turn(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.has_turn)
    }

    pub(in crate::pg) fn has_lately_throttled(&self, now: Tick) -> bool {
        !self.throttled.is_empty() || (!self.is_done() && self.throttled_at.is_some_and(|at| now < at + LATELY))
    }

    /// Whether a write has to wait for room in an overlay of at most `blocks_max`. Its chunk is looked at again when there is some.
    pub(in crate::pg) fn throttles(&mut self, write: &Queued, code: Code, blocks_max: u64, now: Tick) -> bool {
        let request = &write.request;
        let is_striped = || {
            let blocks = code.rows_within(write.range).map(|row| u32::from(code.blocks_of(row).count())).sum::<u32>();
            blocks * BLOCK_BYTES == request.len
        };
        let waits = self.overlay.movable_blocks() >= blocks_max && request.kind != IoKind::Zero && !is_striped();
        if waits {
            self.throttled.insert(request.chunk);
            self.throttled_at = Some(now);
        }
        waits
    }
}

impl Pg {
    pub(super) fn destage(&mut self) -> Option<&mut Destage> {
        self.primary().map(|primary| &mut primary.destage)
    }

    /// A client's write is about to be numbered.
    pub(in crate::pg) fn note_write(&mut self, chunk: ChunkId, change: &mut Change, env: &mut Env) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let Some(destage) = self.destage().filter(|_| is_coded) else { return };
        if let Change::Coded(coded) = change {
            coded.leaves_clean =
                !destage.is_dirty(pg, chunk, env) && coded.blocks.iter().all(|e| e.content.is_striped());
        }
        let cold_at = env.now + env.config.destage_after;
        destage.overlay.on_write(chunk, change, cold_at);
        let is_pressed = destage.overlay.is_nearly_full(env.overlay_blocks_max);
        let at = if is_pressed && destage.round.is_none() { env.now } else { cold_at };
        if !destage.overlay.is_empty() && (destage.wake_at <= env.now || at < destage.wake_at) {
            destage.wake_at = at;
            env.wake(pg, at);
        }
    }

    /// Begins a round if one is due.
    pub(in crate::pg) fn drive_destage(&mut self, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        // EC5
        if self.scheme.is_none() || !self.has_min_size(false) {
            return;
        }
        if let Some(round) = self.destage().and_then(|destage| destage.round.as_mut()) {
            if stretched(round.since, env.progress.last_read(pg), TURN_MAX) <= now
                && std::mem::take(&mut round.has_turn)
            {
                env.destage_turns.release().into_iter().for_each(|next| env.wake(next, now));
            }
            return match round.stage {
                Stage::Credit { since, .. } if since + CREDIT_TIMEOUT <= now => self.fail_round(FULL_AGAIN, env),
                _ => self.resume_destage(env),
            };
        }
        match self.next_to_destage(env) {
            Ok(chunk) if env.destage_turns.take(pg) => self.begin_round(chunk, None, env),
            Ok(_) => {}
            Err(again) => {
                env.destage_turns.leave(pg).into_iter().for_each(|next| env.wake(next, now));
                if let Some((at, destage)) = again.zip(self.destage())
                    && (destage.wake_at <= now || at < destage.wake_at)
                {
                    destage.wake_at = at;
                    env.wake(pg, at);
                }
            }
        }
        self.admit_throttled(env);
    }

    /// Else when to look again, if ever.
    fn next_to_destage(&mut self, env: &mut Env) -> Result<ChunkId, Option<Tick>> {
        let now = env.now;
        loop {
            let primary = self.primary().ok_or(None)?;
            let (destage, chunks, merges) = (&mut primary.destage, &primary.chunks, &primary.merges);
            let is_free = |chunk| chunks.get(&chunk).is_none_or(|ops| !ops.holds_writes()) && !merges.involves(chunk);
            if primary.merges.is_waiting() {
                return Err(Some(now + BUSY_AGAIN));
            }
            let chunk = if destage.overlay.is_nearly_full(env.overlay_blocks_max) {
                let due = destage.overlay.coldest(now).ok().filter(|_| destage.rounds.is_multiple_of(DUE_EVERY));
                due.or_else(|| destage.overlay.fullest(is_free)).ok_or(Some(now + BUSY_AGAIN))?
            } else {
                let coldest = destage.overlay.coldest(now)?;
                if !Pace::may_destage(env.destage_turns.taken(), &env.perf.slack, now) {
                    let booked = *destage.booked.get_or_insert_with(|| env.pace.book_destage(now));
                    if now < booked {
                        return Err(Some(booked.min(now + BUSY_AGAIN)));
                    }
                }
                coldest
            };
            if !is_free(chunk) {
                destage.overlay.schedule(chunk, now + BUSY_AGAIN);
            } else if env.store.versions(self.id, chunk).newest == Version::NONE {
                self.destage().ok_or(None)?.overlay.forget(chunk);
            } else if self.is_retiring(chunk.layer, env) {
                self.destage().ok_or(None)?.overlay.set_stuck(chunk, now + BUSY_AGAIN);
            } else {
                return Ok(chunk);
            }
        }
    }

    fn admit_throttled(&mut self, env: &mut Env) {
        let Some(destage) = self.destage().filter(|d| d.overlay.movable_blocks() < env.overlay_blocks_max) else {
            return;
        };
        for chunk in std::mem::take(&mut destage.throttled) {
            self.start_queued(chunk, env);
        }
    }

    fn begin_round(&mut self, chunk: ChunkId, lower: Option<ChunkId>, env: &mut Env) {
        env.wake(self.id, env.now + TURN_MAX);
        let Some(primary) = self.primary() else { return };
        primary.chunks.entry(chunk).or_default().is_held_for_destage = true;
        let (since, stage, awaited, read) = (env.now, Stage::Draining, BTreeSet::new(), Vec::new());
        primary.destage.rounds += 1;
        primary.destage.booked.take_if(|booked| *booked <= env.now);
        let is_paced = lower.is_none() && !primary.destage.overlay.is_nearly_full(env.overlay_blocks_max);
        if is_paced {
            env.perf.on_push(env.now);
        }
        primary.destage.round = Some(Round {
            chunk,
            lower,
            has_turn: lower.is_none(),
            is_paced,
            since,
            stage,
            awaited,
            read,
            has_unreadable: false,
        });
        self.resume_destage(env);
    }

    /// What the round waits for may have come: the end of the chunk's writes, or credit.
    pub(in crate::pg) fn resume_destage(&mut self, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(code) = self.scheme.as_ref().map(|scheme| scheme.code()) else { return };
        let Some(primary) = self.primary() else { return };
        let Some(round) = &mut primary.destage.round else { return };
        match &round.stage {
            Stage::Draining if primary.chunks.get(&round.chunk).is_none_or(ChunkOps::has_no_writes) => {
                round.stage = Stage::Index;
                let rows = BlockRange::new(BlockIndex(0), code.rows_per_chunk()).expect("fewer than blocks");
                let parts = |chunk: ChunkId| [(chunk, BlockRange::WHOLE), (chunk.shards(), rows)];
                let read = |(part, range)| env.read(pg, part, range, ReadKind::States, Pending::Destage { epoch });
                round.awaited = std::iter::once(round.chunk).chain(round.lower).flat_map(parts).map(read).collect();
            }
            Stage::Credit { coded, since, .. } => {
                let is_again = *since < env.now;
                let (chunk, blocks, pages) = (round.chunk, cost_of(coded), Store::pages_of_coded(coded));
                if self.is_retiring(chunk.layer, env) {
                    return self.fail_round(BUSY_AGAIN, env);
                }
                match self.take_destage_credit(chunk, (blocks, pages), is_again, env) {
                    DestageCredit::Taken => self.propose_round(env),
                    DestageCredit::Requested => {}
                    DestageCredit::Refused => self.on_destage_refused(env),
                }
            }
            Stage::Draining | Stage::Index | Stage::Data(_) | Stage::Committing => {}
        }
    }

    pub(in crate::pg) fn on_destage_read(&mut self, token: Token, epoch: Epoch, outcome: ReadOutcome, env: &mut Env) {
        let Some(primary) = self.primary().filter(|primary| primary.epoch == epoch) else { return };
        let Some(round) = primary.destage.round.as_mut().filter(|round| round.awaited.contains(&token)) else { return };
        if outcome.bad.iter().any(|block| outcome.state(*block).crc.is_none()) {
            self.enter_doubt(env);
            return self.fail_round(UNREADABLE_AGAIN, env);
        }
        round.awaited.remove(&token);
        round.read.push(outcome);
        if round.awaited.is_empty() {
            self.on_round_read(env);
        }
    }

    fn on_round_read(&mut self, env: &mut Env) {
        let pg = self.id;
        let Some(round) = self.destage().and_then(|destage| destage.round.as_mut()) else { return };
        let mut chunks = std::iter::once(round.chunk).chain(round.lower);
        // D1 holds against writes, not against a layer that is retired. The upper chunk of a merge is there, or nothing would be looked at.
        if chunks.any(|chunk| env.store.versions(pg, chunk).newest == Version::NONE) {
            return self.fail_round(BUSY_AGAIN, env);
        }
        let read = std::mem::take(&mut round.read);
        match std::mem::replace(&mut round.stage, Stage::Committing) {
            Stage::Index => self.plan_round(&read, env),
            Stage::Data(plan) => self.encode_round(plan, &read, env),
            other => unreachable!("nothing is read in {other:?}"),
        }
    }

    fn plan_round(&mut self, read: &[ReadOutcome], env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(code) = self.scheme.as_ref().map(|scheme| scheme.code()) else { return };
        let Some(Destage { round: Some(round), overlay, .. }) = self.destage() else { return };
        let of = |part: ChunkId| read.iter().find(|outcome| outcome.chunk == part).expect("it was asked for");
        let index = |chunk: ChunkId| Index::new(of(chunk), of(chunk.shards()));
        let chunk = round.chunk;
        overlay.recount(chunk, of(chunk).contents().map(|(block, _, content)| (block, content.is_overlay())));
        let mut plan = match round.lower {
            Some(lower) => plan::pull_up(code, &index(chunk), &index(lower)),
            None => plan::destage(code, &index(chunk), &overlay.misfits(chunk), overlay.order(chunk)),
        };
        if round.lower.is_some() && plan.rows.is_empty() {
            return self.end_round(true, env);
        }
        plant(&mut plan, of(chunk));
        plan.rows.last().into_iter().for_each(|last| overlay.on_planned(chunk, last.row));
        for from in std::iter::once(chunk).chain(round.lower) {
            let blocks =
                plan.rows.iter().flat_map(|row| &row.blocks).filter(|(_, source)| *source == Source::Data(from));
            let runs = runs_of(blocks.map(|(block, _)| *block));
            if !runs.is_empty() {
                let token = env.new_token();
                env.read_runs(token, pg, from, &runs, Pending::Destage { epoch });
                round.awaited.insert(token);
            }
        }
        round.stage = Stage::Data(plan);
        if round.awaited.is_empty() {
            self.on_round_read(env);
        }
    }

    fn encode_round(&mut self, mut plan: Plan, read: &[ReadOutcome], env: &mut Env) {
        let (pg, Some(scheme)) = (self.id, self.scheme.clone()) else { return };
        let Some(Destage { round: Some(round), overlay, .. }) = self.destage() else { return };
        // D1: each block has one source, which is as it was planned.
        let data_of = |(block, source): &(BlockIndex, Source)| {
            let outcome = read.iter().find(|outcome| *source == Source::Data(outcome.chunk))?;
            let data = &outcome.data[usize::from(block.0 - outcome.range.first().0)];
            outcome.state(*block).crc.filter(|_| !data.is_empty()).map(|crc| (crc, &data[..]))
        };
        let planned = plan.rows.len();
        let is_there = |block: &(BlockIndex, Source)| !matches!(block.1, Source::Data(_)) || data_of(block).is_some();
        plan.rows.retain(|row| row.blocks.iter().all(is_there));
        round.has_unreadable = plan.rows.len() < planned;
        if round.has_unreadable && !overlay.is_stuck(round.chunk) {
            let (rows, chunk) = (planned - plan.rows.len(), round.chunk);
            env.warn(format!(
                "{pg}: cannot destage {rows} unreadable rows of {chunk}; they stay unchanged until they are \
                 overwritten"
            ));
        }
        if round.has_unreadable && plan.rows.is_empty() {
            return self.fail_round(UNREADABLE_AGAIN, env);
        }
        let filled = plan.rows.iter().filter(|row| row.has_data()).count();
        let mut encoder = Encoder::new(&scheme, filled);
        let mut blocks = Vec::with_capacity(filled * usize::from(scheme.code().data()));
        for row in &plan.rows {
            encoder.add(row.row, row.blocks.iter().map(data_of));
            blocks.extend(row.blocks.iter().filter(|(_, source)| *source != Source::Nothing).map(|block| Entry {
                at: block.0,
                content: data_of(block).map_or(Content::Zero, |(crc, _)| Content::Striped(crc)),
            }));
        }
        let mut shards = encoder.finish();
        if Bug::ParityFromMixedGenerations.is_planted() {
            shards.forget_from(scheme.code().data().into());
        }
        let (first, last) = blocks.first().zip(blocks.last()).map_or((0, 0), |(first, last)| (first.at.0, last.at.0));
        let range = BlockRange::new(BlockIndex(first), last - first + 1).expect("blocks of one chunk");
        let leaves_clean = plan.is_all && !round.has_unreadable;
        let coded = Box::new(Coded { range, blocks, shards: shards.any_entries(), is_destage: true, leaves_clean });
        round.stage = Stage::Credit { coded, shards, since: env.now };
        env.wake_in(pg, CREDIT_TIMEOUT);
        self.resume_destage(env);
    }

    /// The credit is taken.
    fn propose_round(&mut self, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        let Some(primary) = self.primary() else { return };
        let Some(round) = &mut primary.destage.round else { return };
        let Stage::Credit { coded, shards, .. } = std::mem::replace(&mut round.stage, Stage::Committing) else {
            return;
        };
        let (chunk, prev) = (round.chunk, env.store.versions(pg, round.chunk).newest);
        let Some(version) = prev.successor(epoch) else {
            env.request_change(pg, epoch, PgChange::NextEpoch);
            return self.fail_round(BUSY_AGAIN, env);
        };
        let ops = primary.chunks.entry(chunk).or_default();
        assert!(ops.is_held_for_destage && ops.has_no_writes(), "{chunk} was written during its destage");
        ops.is_held_for_destage = false;
        env.recoded_rows += round.lower.map_or(0, |_| coded.shards.len() as u64);
        let change = Change::Coded(coded);
        primary.destage.overlay.on_write(chunk, &change, env.now);
        let (lowest_unanswered, volume, attachment, generation) = Default::default();
        let write =
            WriteMeta { chunk, version, prev, op: NO_OP, lowest_unanswered, volume, attachment, generation, change };
        if round.is_paced {
            env.perf.on_push(env.now);
        }
        self.prepare_everywhere(write, Bytes::new(), shards, None, env);
        self.start_queued(chunk, env);
        self.admit_throttled(env);
    }

    /// D2: the round's record has committed.
    pub(in crate::pg) fn on_destaged(&mut self, env: &mut Env) {
        match self.destage().and_then(|destage| destage.round.as_ref()) {
            Some(round) if round.has_unreadable => self.fail_round(UNREADABLE_AGAIN, env),
            _ => self.end_round(true, env),
        }
    }

    /// A member has no room.
    pub(in crate::pg) fn on_destage_refused(&mut self, env: &mut Env) {
        let round = self.destage().and_then(|destage| destage.round.as_ref());
        if round.is_some_and(|round| matches!(round.stage, Stage::Credit { .. })) {
            self.fail_round(FULL_AGAIN, env);
        }
    }

    /// D3
    fn fail_round(&mut self, again: Duration, env: &mut Env) {
        let Some(Destage { round: Some(round), overlay, .. }) = self.destage() else { return };
        overlay.set_stuck(round.chunk, env.now + again);
        self.end_round(false, env);
    }

    fn end_round(&mut self, is_done: bool, env: &mut Env) {
        let (pg, now) = (self.id, env.now);
        let Some(primary) = self.primary() else { return };
        let Some(Round { chunk, lower, has_turn, .. }) = primary.destage.round.take() else { return };
        if has_turn {
            env.destage_turns.release().into_iter().for_each(|next| env.wake(next, now));
        }
        primary.chunks.get_mut(&chunk).into_iter().for_each(|ops| ops.is_held_for_destage = false);
        match lower {
            Some(lower) if is_done => {
                primary.destage.mergeable = Some([chunk, lower].map(|c| (c, env.store.versions(pg, c).committed)));
            }
            Some(_) => self.put_off_merge(env),
            None => {}
        }
        self.begin_held_merge(env);
        self.start_queued(chunk, env);
        self.admit_throttled(env);
        env.wake(pg, now);
    }

    /// Whether a chunk that is to be merged is to be destaged first: what was zeroed in it could not be told afterwards. It is due at once then.
    pub(in crate::pg) fn destages_before_merge(&mut self, lower: ChunkId, env: &Env) -> bool {
        let pg = self.id;
        let Some(destage) = self.destage() else { return false };
        let is_first = destage.is_dirty(pg, lower, env) && !destage.overlay.is_stuck(lower);
        if is_first {
            destage.overlay.schedule(lower, Tick(0));
        }
        is_first
    }

    /// Whether two quiet chunks can be merged as they are. If that isn't known a round finds out, and sees to it.
    pub(in crate::pg) fn share_no_row(&mut self, upper: ChunkId, lower: ChunkId, env: &mut Env) -> bool {
        let versions = [upper, lower].map(|chunk| (chunk, env.store.versions(self.id, chunk).committed));
        let is_coded = self.scheme.is_some();
        let Some(destage) = self.destage().filter(|_| is_coded && versions[0].1 != Version::NONE) else { return true };
        if destage.round.is_some() {
            return false;
        }
        let is_known = destage.mergeable == Some(versions);
        if !is_known {
            self.begin_round(upper, Some(lower), env);
        }
        is_known
    }

    /// The upper chunk has what was left of the lower one's overlay, and is clean only if the store has re-labelled a clean chunk (E1 in store/coded.rs).
    pub(in crate::pg) fn note_merged(&mut self, upper: ChunkId, lower: ChunkId, env: &mut Env) {
        let (pg, is_coded) = (self.id, self.scheme.is_some());
        let Some(destage) = self.destage().filter(|_| is_coded) else { return };
        let version = |part| env.store.versions(pg, part).committed;
        if destage.overlay.is_dirty(lower) || version(upper.shards()) != version(upper) {
            destage.overlay.schedule(upper, env.now);
            env.wake(pg, env.now);
        }
        destage.overlay.forget(lower);
    }
}

/// Plants `GcTooEarly` and `OverlayDroppedAtEpochChange`.
fn plant(plan: &mut Plan, index: &ReadOutcome) {
    for row in plan.rows.iter_mut().filter(|_| Bug::GcTooEarly.is_planted()) {
        if row
            .blocks
            .iter()
            .any(|(block, source)| *source == Source::Nothing && index.state(*block).stamp != Version::NONE)
        {
            row.blocks.iter_mut().for_each(|(_, source)| *source = Source::Nothing);
        }
    }
    for (block, source) in plan.rows.iter_mut().flat_map(|row| &mut row.blocks) {
        let is_elsewhere = |entry: &Entry| entry.at == *block && entry.content.is_overlay();
        if Bug::OverlayDroppedAtEpochChange.is_planted() && index.remote.iter().any(is_elsewhere) {
            *source = Source::Zero;
        }
    }
}
