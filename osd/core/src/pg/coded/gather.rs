//! Gathers what other members keep of a chunk: copies of blocks of the overlay, and shards. First the fewest are asked who can give it; where that
//! fails or takes long, all in sync.
//!
//! G1: a shard counts only if it is of the generation that is wanted (EC2), a copy only if it has the stamp and the checksum.
//! G2: commits are told before anything is asked for, on the same stream. So a member that answers a primary without what is wanted has lost it, unless
//!     the primary itself has committed something newer meanwhile.
//! G3: a member that doesn't answer is waited for as long as it is in sync and its answer is needed.

use super::read::{Failure, WaitingRead};
use super::{Scheme, runs_of};
use crate::ConnId;
use crate::env::{DigestRead, Env};
use crate::erasure::ZERO_SHARD;
use crate::pg::read::join_blocks;
use crate::pg::repair::Waiting;
use crate::pg::{Pending, Pg, promised};
use crate::progress::{Work, stretched};
use crate::store::IoClass;
use crate::store::api::{ReadKind, ReadOutcome, Token};
use ashlar_types::dropped::DropReason;
use ashlar_types::erasure::Row;
use ashlar_types::{BLOCK_BYTES, BlockIndex, BlockRange, ChunkId, Crc, Duration, OsdId, Tick, Version};
use ashlar_wire::{BlockState, DigestEntry, Message, Outcome, ShardReply, ShardRequest};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All members are asked after this time without progress.
const SHARD_TIMEOUT: Duration = Duration::from_millis(200);
/// On seeking disks, a gather of more rows than this, or one of low priority, waits long enough for a first progress report.
const FEW_ROWS: usize = 8;
const SHARD_TIMEOUT_SEEKING: Duration = Duration::from_millis(1000);
/// Members that have not answered are asked again, since they may not have known the PG yet. The time doubles with each repetition.
const ASK_AGAIN: Duration = Duration::from_millis(2000);

/// Hints in the top bits of `ShardRequest::question`. The reply repeats them.
const FOR_RECOVERY: u64 = 1 << 63;
const FOR_SCRUB: u64 = 1 << 62;
const REPEATED: u64 = 1 << 61;

/// The priority with which a member reads for a request.
#[inline]
pub(in crate::pg) fn class_of(request: &ShardRequest) -> IoClass {
    match request.question & (FOR_RECOVERY | FOR_SCRUB) {
        FOR_RECOVERY => IoClass::Recovery,
        FOR_SCRUB => IoClass::Scrub,
        _ => IoClass::Client,
    }
}

/// Who is asked for a run of a chunk or of its shards.
type Ask = (OsdId, ChunkId, BlockRange);

#[derive(Debug, Default)]
pub(in crate::pg) struct Gathers {
    pub(super) active: BTreeMap<Token, Gather>,
    /// Of reads that look at the index again.
    pub(super) failures: BTreeMap<Token, Failure>,
    wake_at: Tick,
}

#[derive(Debug)]
pub(super) enum Goal {
    Read(Box<WaitingRead>),
    /// The shards of a joining member.
    Push {
        member: OsdId,
        join: u32,
    },
    /// This OSD's own shard of one row.
    Repair,
    /// All shards, for a deep scrub.
    Audit(Box<(DigestRead, DigestEntry)>),
}

#[derive(Debug)]
pub(super) struct Gather {
    pub goal: Goal,
    class: IoClass,
    pub scheme: Arc<Scheme>,
    pub chunk: ChunkId,
    pub stripes: BTreeMap<Row, Stripe>,
    pub copies: BTreeMap<BlockIndex, (BlockState, Option<Bytes>)>,
    awaited: Vec<Ask>,
    is_wide: bool,
    asked_at: Tick,
    repeats: u32,
}

/// One generation of a row, as far as it is here.
#[derive(Debug)]
pub(super) struct Stripe {
    pub generation: Version,
    /// By position.
    pub shards: Vec<Shard>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    pub is_wanted: bool,
    /// EC3: the checksum of the block that it is, if that is still in the stripe.
    pub expected: Option<Crc>,
    pub state: Arrival,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Arrival {
    #[default]
    NotAsked,
    Asked,
    Good(Bytes),
    /// Its member could not read it.
    Unreadable,
    /// Its member has another generation, or other contents.
    Other,
}

impl Shard {
    pub(super) fn data(&self) -> Option<&Bytes> {
        if let Arrival::Good(data) = &self.state { Some(data) } else { None }
    }
}

impl Stripe {
    fn is_enough(&self, k: usize) -> bool {
        self.shards.iter().all(|shard| !shard.is_wanted || shard.data().is_some())
            || self.shards.iter().filter_map(Shard::data).count() >= k
    }

    /// Every shard, from `k` of them.
    pub(super) fn decode(&self, scheme: &Scheme) -> Option<Vec<Bytes>> {
        let all = scheme.codec.complete(self.shards.iter().map(|shard| shard.data().map(|data| &data[..])))?;
        let is_right = |(shard, data): (&Shard, &Bytes)| {
            shard.data().is_some() || shard.expected.is_none_or(|crc| Crc::of(data) == crc)
        };
        self.shards.iter().zip(&all).all(is_right).then_some(all)
    }

    /// The shards that are wanted, by position, as they came or decoded. One that can't be had is left out.
    pub(super) fn wanted(&self, scheme: &Scheme) -> impl Iterator<Item = (usize, Bytes)> {
        let wanted = self.shards.iter().enumerate().filter(|(_, shard)| shard.is_wanted);
        let decoded = wanted.clone().any(|(_, shard)| shard.data().is_none()).then(|| self.decode(scheme)).flatten();
        wanted.filter_map(move |(at, shard)| Some((at, shard.data().or(decoded.as_ref().map(|all| &all[at]))?.clone())))
    }
}

impl Gather {
    pub(super) fn new(goal: Goal, class: IoClass, scheme: Arc<Scheme>, chunk: ChunkId) -> Gather {
        let (stripes, copies, awaited) = Default::default();
        let is_wide = matches!(goal, Goal::Audit(_));
        Gather { goal, class, scheme, chunk, stripes, copies, awaited, is_wide, asked_at: Tick(0), repeats: 0 }
    }

    pub(super) fn stripe(&mut self, row: Row, generation: Version) -> &mut Stripe {
        let shards = || vec![Shard::default(); self.scheme.code().shards().into()];
        self.stripes.entry(row).or_insert_with(|| Stripe { generation, shards: shards() })
    }

    /// Takes up the row of a striped block; gives the shard that is the block.
    pub(super) fn expect(&mut self, block: BlockIndex, stamp: Version, crc: Crc) -> &mut Shard {
        let (row, position) = self.scheme.code().locate(block);
        let shard = &mut self.stripe(row, stamp).shards[usize::from(position)];
        shard.expected = Some(crc);
        shard
    }

    fn is_enough(&self) -> bool {
        let k = self.scheme.code().data().into();
        // At first each shard that is asked for is needed, which spares a look at all rows for each answer.
        !matches!(self.goal, Goal::Audit(_))
            && (self.is_wide || !self.awaited.iter().any(|(_, part, _)| part.is_shards()))
            && self.stripes.values().all(|stripe| stripe.is_enough(k))
            && self.copies.values().all(|(_, data)| data.is_some())
    }

    /// Marks the shards that are to be asked for now, and gives them as runs for each member. `keepers`: by position.
    fn choose(&mut self, keepers: &[Option<OsdId>], own: usize) -> Vec<Ask> {
        let (k, is_audit) = (usize::from(self.scheme.code().data()), matches!(self.goal, Goal::Audit(_)));
        let mut rows: Vec<Vec<BlockIndex>> = vec![Vec::new(); keepers.len()];
        let mut chosen = Vec::with_capacity(keepers.len());
        for (row, stripe) in self.stripes.iter_mut().filter(|(_, stripe)| is_audit || !stripe.is_enough(k)) {
            let is_wanted = |at: &usize| stripe.shards[*at].is_wanted;
            let positions = 0..keepers.len();
            let is_direct = positions.clone().filter(is_wanted).all(|at| keepers[at].is_some());
            chosen.extend(positions.filter(|at| keepers[*at].is_some()));
            if !self.is_wide && is_direct {
                chosen.retain(is_wanted);
            } else if !self.is_wide {
                chosen.sort_by_key(|at| (!is_wanted(at), *at != own));
                chosen.truncate(k);
            }
            for at in chosen.drain(..) {
                if stripe.shards[at].state == Arrival::NotAsked {
                    stripe.shards[at].state = Arrival::Asked;
                    rows[at].push(row.slot());
                }
            }
        }
        let by_member = keepers.iter().zip(rows).filter_map(|(member, rows)| Some(((*member)?, rows)));
        let part = self.chunk.shards();
        by_member
            .flat_map(|(member, rows)| runs_of(rows.into_iter()).into_iter().map(move |run| (member, part, run)))
            .collect()
    }

    /// An answer that comes a second time is passed over.
    fn on_answer(&mut self, ask: Ask, blocks: impl Iterator<Item = (BlockState, Bytes)>, bad: &[BlockIndex]) {
        let Some(nth) = self.awaited.iter().position(|awaited| *awaited == ask) else { return };
        let (from, part, run) = self.awaited.swap_remove(nth);
        for (at, found) in run.iter().zip(blocks) {
            self.take(from, part, at, bad.binary_search(&at).is_err().then_some(found));
        }
    }

    /// G1. `data` has passed the checksum in `state`, if there is one.
    fn take(&mut self, from: OsdId, part: ChunkId, at: BlockIndex, found: Option<(BlockState, Bytes)>) {
        if !part.is_shards() {
            if let Some((wanted, copy)) = self.copies.get_mut(&at).filter(|(_, copy)| copy.is_none()) {
                *copy = found.filter(|(state, _)| state == wanted).map(|(_, data)| data);
            }
            return;
        }
        let (Some(stripe), Some(position)) = (self.stripes.get_mut(&Row(at.0)), self.scheme.position(from)) else {
            return;
        };
        let shard = &mut stripe.shards[position];
        let crc_of = |state: BlockState| state.crc.unwrap_or_else(|| Crc::of(&ZERO_SHARD));
        shard.state = match found {
            None => Arrival::Unreadable,
            Some((state, _)) if state.stamp != stripe.generation => Arrival::Other,
            Some((state, _)) if shard.expected.is_some_and(|crc| crc != crc_of(state)) => Arrival::Other,
            Some((state, _)) if state.crc.is_none() => Arrival::Good(Bytes::from_static(&ZERO_SHARD)),
            Some((_, data)) if data.is_empty() => Arrival::Other,
            Some((_, data)) => Arrival::Good(data),
        };
    }
}

impl Pg {
    /// `token` is the number of its questions.
    pub(super) fn begin_gather(&mut self, token: Token, mut gather: Gather, env: &mut Env) {
        gather.asked_at = env.now;
        let mut asks = Vec::new();
        for run in runs_of(gather.copies.keys().copied()) {
            asks.extend(self.others_in_sync(env).into_iter().map(|member| (member, gather.chunk, run)));
        }
        self.gathers.active.insert(token, gather);
        self.ask_keepers(token, asks, env);
        self.keep_gather_timer(env);
    }

    fn ask_keepers(&mut self, token: Token, mut asks: Vec<Ask>, env: &mut Env) {
        let me = env.me();
        let Some(gather) = self.gathers.active.get_mut(&token) else { return };
        let mut keepers = vec![None; gather.scheme.code().shards().into()];
        let is_asked = |member: &&OsdId| **member != me || !matches!(gather.goal, Goal::Repair);
        for member in self.config.in_sync.iter().filter(is_asked) {
            gather.scheme.position(*member).into_iter().for_each(|position| keepers[position] = Some(*member));
        }
        asks.extend(gather.choose(&keepers, gather.scheme.position(me).unwrap_or_default()));
        gather.awaited.extend(&asks);
        let own: Vec<BlockRange> = asks.extract_if(.., |ask| ask.0 == me).map(|(.., run)| run).collect();
        if !own.is_empty() {
            let read = env.new_token();
            env.read_runs(
                read,
                self.id,
                gather.chunk.shards(),
                &own,
                Pending::OwnShards { gather: token, class: gather.class },
            );
        }
        self.send_asks(token, &asks, false, env);
        self.go_on_gathering(token, env);
    }

    fn send_asks(&mut self, token: Token, asks: &[Ask], is_repeated: bool, env: &mut Env) {
        let (pg, epoch) = (self.id, self.config.epoch);
        if !asks.is_empty() {
            // G2
            self.send_commits_now(env);
        }
        let Some(gather) = self.gathers.active.get(&token) else { return };
        let is_for_repair = matches!(gather.goal, Goal::Repair);
        let class = match gather.class {
            IoClass::Recovery => FOR_RECOVERY,
            IoClass::Scrub => FOR_SCRUB,
            _ => 0,
        };
        let question = token.0 | class | if is_repeated { REPEATED } else { 0 };
        for (member, chunk, range) in asks.iter().copied() {
            let request = ShardRequest { pg, epoch, question, chunk, range, is_for_repair };
            env.send(pg, member, Message::ShardRequest(request));
        }
    }

    fn go_on_gathering(&mut self, token: Token, env: &mut Env) {
        let Some(gather) = self.gathers.active.get_mut(&token) else { return };
        if !gather.is_enough() {
            if !gather.awaited.is_empty() {
                return;
            }
            if !std::mem::replace(&mut gather.is_wide, true) {
                return self.ask_keepers(token, Vec::new(), env);
            }
        }
        let Some(gather) = self.gathers.active.remove(&token) else { return };
        match gather.goal {
            Goal::Read(_) => self.finish_read(gather, env),
            Goal::Push { member, join } => self.finish_shards(token, member, join, &gather, env),
            Goal::Repair => self.finish_repair(&gather, env),
            Goal::Audit(ref audit) => self.finish_audit(&audit.0, audit.1, &gather, env),
        }
    }

    /// Any member: another one wants what is kept here. A repeated request joins the running one.
    pub(crate) fn on_shard_request(&mut self, conn: ConnId, request: ShardRequest, env: &mut Env) {
        let key = |conn: ConnId, r: &ShardRequest| (conn, r.question | REPEATED, r.chunk, r.range);
        let is_same =
            |p: &Pending| matches!(p, Pending::Shards { conn: c, request: r } if key(*c, r) == key(conn, &request));
        if request.question & REPEATED != 0 && env.is_pending(is_same) {
            return;
        }
        env.read(self.id, request.chunk, request.range, ReadKind::Data, Pending::Shards { conn, request });
    }

    pub(in crate::pg) fn on_own_shards_read(&mut self, token: Token, outcome: ReadOutcome, env: &mut Env) {
        if !outcome.bad.is_empty() {
            self.repair_for(Waiting::Nobody, &outcome, env);
        }
        let Some(gather) = self.gathers.active.get_mut(&token) else { return };
        let found =
            |at: BlockIndex| (outcome.state(at), outcome.data[usize::from(at.0 - outcome.range.first().0)].clone());
        for run in outcome.asked() {
            gather.on_answer((env.me(), outcome.chunk, *run), run.iter().map(found), &outcome.bad);
        }
        self.go_on_gathering(token, env);
    }

    pub(in crate::pg) fn on_shards_read(
        &mut self,
        conn: ConnId,
        request: ShardRequest,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        if !outcome.bad.is_empty() && !request.is_for_repair {
            self.repair_for(Waiting::Nobody, &outcome, env);
        }
        let ReadOutcome { mut states, data, run, bad, .. } = outcome;
        for (state, _) in states.iter_mut().zip(&data).filter(|(state, data)| state.crc.is_some() && data.is_empty()) {
            *state = BlockState::default();
        }
        let promised = promised(env, self.id);
        let outcome = if request.epoch < promised { Outcome::WrongEpoch { promised } } else { Outcome::Ok };
        let payload = join_blocks(data, run);
        env.reply(conn, Message::ShardReply(ShardReply { request, outcome, states, bad, payload }));
    }

    pub(crate) fn on_shard_reply(&mut self, from: OsdId, reply: ShardReply, env: &mut Env) {
        const BLOCK: usize = BLOCK_BYTES as usize;
        let ShardReply { request, outcome, states, bad, mut payload } = reply;
        if outcome != Outcome::Ok {
            // This epoch is over; the view will tell.
            return env.dropped.count(DropReason::OtherEpoch);
        }
        let mut next = |state: BlockState| (state, payload.split_to(state.crc.map_or(0, |_| BLOCK.min(payload.len()))));
        let blocks: Vec<(BlockState, Bytes)> = states.into_iter().map(&mut next).collect();
        if blocks.iter().any(|(state, data)| state.crc.is_some_and(|crc| Crc::of(data) != crc)) {
            env.warn(format!("{}: data from {from} was damaged in transit; reconnecting", self.id));
            env.net.reset(from, env.now);
            return env.want_link(self.id, from);
        }
        let token = Token(request.question & !(FOR_RECOVERY | FOR_SCRUB | REPEATED));
        let Some(gather) = self.gathers.active.get_mut(&token) else {
            return env.dropped.count(DropReason::NotAwaited);
        };
        if gather.class > IoClass::Client {
            // A member whose reads end quickly sends no `Progress`, so its reply counts as one.
            env.progress.note(self.id, Work::Reading, from, env.now);
        }
        gather.on_answer((from, request.chunk, request.range), blocks.into_iter(), &bad);
        self.go_on_gathering(token, env);
    }

    /// What was asked on an older link may be lost.
    pub(in crate::pg) fn gather_again_from(&mut self, member: OsdId, env: &mut Env) {
        for token in self.gathers.active.keys().copied().collect::<Vec<_>>() {
            self.ask_again(token, |asked| asked == member, env);
        }
    }

    fn ask_again(&mut self, token: Token, is_meant: impl Fn(OsdId) -> bool, env: &mut Env) {
        let awaited = self.gathers.active.get(&token).into_iter().flat_map(|gather| &gather.awaited);
        let asks: Vec<_> = awaited.copied().filter(|(member, ..)| is_meant(*member)).collect();
        self.send_asks(token, &asks, true, env);
    }

    /// G3
    pub(in crate::pg) fn drive_gathers(&mut self, env: &mut Env) {
        let (me, now) = (env.me(), env.now);
        for token in self.gathers.active.keys().copied().collect::<Vec<_>>() {
            let Some(gather) = self.gathers.active.get_mut(&token) else { continue };
            gather.awaited.iter().filter(|ask| ask.0 != me).for_each(|ask| env.want_link(self.id, ask.0));
            let reported = gather.awaited.iter().map(|ask| env.progress.last(self.id, Work::Reading, ask.0));
            let (since, progress) = (gather.asked_at, reported.min().unwrap_or_default());
            let is_long = gather.stripes.len() > FEW_ROWS || gather.class > IoClass::Client;
            // Otherwise another member is likely to be faster than a busy one.
            let widen_at = match env.store.is_seeking() && is_long {
                true => since.max(progress) + SHARD_TIMEOUT_SEEKING,
                false => since + SHARD_TIMEOUT,
            };
            if stretched(since, progress, Duration(ASK_AGAIN.0 << gather.repeats.min(3))) <= now {
                (gather.asked_at, gather.repeats) = (now, gather.repeats + 1);
                self.ask_again(token, |member| member != me, env);
            } else if widen_at <= now && !std::mem::replace(&mut gather.is_wide, true) {
                self.ask_keepers(token, Vec::new(), env);
            }
        }
        self.keep_gather_timer(env);
    }

    fn keep_gather_timer(&mut self, env: &mut Env) {
        if !self.gathers.active.is_empty() && self.gathers.wake_at <= env.now {
            self.gathers.wake_at = env.now + SHARD_TIMEOUT;
            env.wake(self.id, self.gathers.wake_at);
        }
    }
}
