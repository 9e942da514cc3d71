//! A member's handlers for the primary's requests: prepares, commits, promises and reports, decisions, floors, joins,
//! pushes, leases and credit.

use super::{Pending, Pg, Withheld, payload_matches, promised};
use crate::ConnId;
use crate::bug::Bug;
use crate::env::Env;
use crate::format::log_record::pushed_crcs;
use crate::format::placeholder::is_as_pushed;
use crate::lease::Lessee;
use crate::pace::Receipt;
use crate::perf::{Job, Lap, Stopwatch};
use crate::store::Store;
use crate::store::api::{ReadKind, StoreOp};
use ashlar_types::dropped::DropReason;
use ashlar_types::view::Fences;
use ashlar_types::{BLOCK_BYTES, BlockRange, ChunkId, Epoch, OsdId, Version};
use ashlar_wire::{
    BriefPromiseReply, Change, Commit, CreditGrant, CreditRequest, Decide, Decided, FloorRaised, JoinChunks, JoinMeta,
    JoinStart, Message, Outcome, Prepare, Prepared, Promise, PromiseReply, Push, Pushed, PushedStripes, RaiseFloor,
    Report, ReportedChunk, ReportedWrite, ReservedGrant, ReservedRequest,
};
use std::collections::BTreeMap;

/// The most fences in one log record, which then takes a few tens of KiB.
const FENCES_PER_RECORD: usize = 1024;
/// Index pages of an erasure-coded chunk and its shards.
const CODED_PAGES_MAX: u64 = 6;

impl Pg {
    /// R1, R3, R8, R9: logs a write as prepared, or replies with the reason for refusing it.
    pub(crate) fn on_prepare(&mut self, conn: ConnId, prepare: Prepare, env: &mut Env) {
        let Prepare { pg, epoch, mut write, payload } = prepare;
        let (chunk, version) = (write.chunk, write.version);
        if write.change.is_merge()
            && env.store.awaits_merge(pg, chunk, version)
            && epoch == promised(env, pg)
            && let Some((reply_conn, _)) = self.preparing.get_mut(&(chunk, version))
        {
            // The merge was resent while its index pages are being read.
            *reply_conn = conn;
            return;
        }
        if let Err(outcome) = self.check_prepare(epoch, &mut write, &payload, env) {
            if outcome == Outcome::Ok
                && let Some((reply_conn, _)) = self.preparing.get_mut(&(chunk, version))
            {
                // The prepare was resent while it is in flight, so the reply goes to the newer connection.
                *reply_conn = conn;
                return;
            }
            env.reply(conn, Message::Prepared(Prepared { pg, epoch, chunk, version, outcome }));
            return;
        }
        if self.config.epoch == epoch && self.config.in_sync.len() == self.config.members.len() {
            self.forget_rolled_back(env);
        }
        if let Some(lower) = write.merged_chunk() {
            self.note_merge_from(lower.layer, env);
        }
        self.attempts += 1;
        let attempt = self.attempts;
        self.preparing.insert((chunk, version), (conn, attempt));
        let mut watch = Stopwatch::start(env.now);
        watch.go(Lap::Store, &env.perf, env.now);
        let watch = (!write.change.is_destage()).then_some(watch);
        let pending = Pending::MemberPrepare { epoch, chunk, version, attempt, watch };
        env.store(pg, StoreOp::Prepare { pg, write, payload }, pending);
    }

    fn check_prepare(
        &mut self,
        epoch: Epoch,
        write: &mut ashlar_wire::WriteMeta,
        payload: &[u8],
        env: &mut Env,
    ) -> Result<(), Outcome> {
        let promised = promised(env, self.id);
        if (epoch != promised && !(Bug::StaleEpochAccepted.is_planted() && epoch < promised)) || epoch < self.offered_in
        {
            return Err(Outcome::WrongEpoch { promised });
        }
        let newest = env.store.versions(self.id, write.chunk).newest;
        if write.version <= newest {
            return Err(if self.has_version(write.chunk, write.version, env) {
                Outcome::Ok
            } else {
                Outcome::Mismatch { newest }
            });
        }
        if write.prev != newest {
            if !Bug::WriteOnMissingChunk.is_planted() && !Bug::StaleEpochAccepted.is_planted() {
                return Err(Outcome::Mismatch { newest });
            }
            write.prev = newest;
        }
        match &write.change {
            Change::Write { range, crcs } => {
                if crcs.len() != usize::from(range.count()) || !payload_matches(payload, crcs) {
                    return Err(Outcome::BadChecksum);
                }
            }
            Change::Coded(coded) => {
                if !payload_matches(payload, &coded.local_crcs().collect::<Vec<_>>()) {
                    return Err(Outcome::BadChecksum);
                }
            }
            Change::Zero { .. } => {}
            Change::Merge { .. } => {
                if !env.store.merge_fits(self.id, write) {
                    return Err(Outcome::Mismatch { newest });
                }
            }
        };
        let (blocks, free) = (self.cost_of(write.chunk, &write.change, env), env.store.space().free);
        if env.credit.spend_or_take(self.id, epoch, blocks, free)
            || (epoch != promised && blocks <= env.store.space().free)
        {
            Ok(())
        } else {
            Err(Outcome::NoSpace)
        }
    }

    /// Whether a version not above the chunk's newest is one that this member holds. R1: a write whose data a power cut
    /// has torn does not count. The primary then removes this member, whose join discards that write.
    fn has_version(&self, chunk: ChunkId, version: Version, env: &Env) -> bool {
        version <= env.store.versions(self.id, chunk).committed
            || env.store.prepared_of(self.id, chunk).any(|p| p.write.version == version && p.data_good)
    }

    pub(super) fn reply_to_prepare(
        &mut self,
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        attempt: u64,
        watch: Option<Stopwatch>,
        env: &mut Env,
    ) {
        // A join may have rolled this version back before it was prepared again. Only the last attempt's completion
        // counts.
        let is_last = |(_, last): &mut (ConnId, u64)| *last == attempt;
        if self.preparing.get_mut(&(chunk, version)).is_some_and(is_last)
            && let Some((conn, _)) = self.preparing.remove(&(chunk, version))
        {
            let reply = Prepared { pg: self.id, epoch, chunk, version, outcome: Outcome::Ok };
            env.reply(conn, Message::Prepared(reply));
            if !env.staged.is_empty() {
                self.send_member_receipt(chunk, version, env);
            }
            if let Some(mut watch) = watch {
                watch.come(Lap::Answer, &env.perf, env.now);
                env.perf.finish(Job::Member, watch);
            }
        }
    }

    /// Applies the primary's commits. Versions that are not prepared here are skipped: this member may be joining, or
    /// the message may be a duplicate.
    pub(crate) fn on_commit(&mut self, commit: Commit, env: &mut Env) {
        if commit.epoch != promised(env, self.id) {
            return env.dropped.count(DropReason::OtherEpoch);
        }
        let mut known = commit.committed;
        known.retain(|(chunk, version)| {
            env.store.versions(self.id, *chunk).committed < *version
                && env.store.prepared_of(self.id, *chunk).any(|p| p.write.version == *version)
        });
        let has_merge = |chunk| env.store.prepared_of(self.id, chunk).any(|p| p.write.change.is_merge());
        if self.member_reads.is_reading() && known.iter().any(|(chunk, _)| has_merge(*chunk)) {
            self.member_reads.on_merged();
        }
        if !known.is_empty() {
            env.store.commit(self.id, &known);
        }
    }

    /// R3 to R5: promises the epoch, unless a higher one was promised or a lease has not expired.
    pub(crate) fn on_promise(&mut self, conn: ConnId, promise: Promise, env: &mut Env) {
        let epoch = promise.config.epoch;
        let promised = promised(env, self.id);
        if epoch < promised || !promise.config.is_in_sync(env.me()) {
            let outcome = Outcome::WrongEpoch { promised };
            env.reply(conn, Message::PromiseReply(PromiseReply { pg: self.id, epoch, outcome, report: None }));
            return;
        }
        self.wanted = self.wanted.max(epoch);
        if epoch > promised
            && let Some(until) = self.withheld_until(&promise, env)
        {
            let older = self.withheld.as_ref().map_or(Epoch(0), |w| w.promise.config.epoch);
            if epoch >= older {
                self.withheld = Some(Withheld { until, conn: Some(conn), promise });
                env.wake(self.id, until);
            }
            let reply = PromiseReply { pg: self.id, epoch, outcome: Outcome::NotYet, report: None };
            env.reply(conn, Message::PromiseReply(reply));
            return;
        }
        self.accept_promise(conn, promise, env);
    }

    fn withheld_until(&self, promise: &Promise, env: &Env) -> Option<ashlar_types::Tick> {
        let primary = (promise.config.primary?, promise.config.primary_boot);
        env.grants.withheld_until(self.id, primary, &promise.config.in_sync, env.now, &env.view)
    }

    pub(super) fn retry_withheld(&mut self, env: &mut Env) {
        let Some(withheld) = self.withheld.take_if(|w| w.until <= env.now) else { return };
        match withheld.conn {
            Some(conn) => self.on_promise(conn, withheld.promise, env),
            None => self.drive_activation(env),
        }
    }

    /// Retries a withheld promise, because a lease has ended early (L3 in lease.rs).
    pub(crate) fn on_lease_given_back(&mut self, env: &mut Env) {
        if let Some(withheld) = &mut self.withheld {
            withheld.until = env.now;
            self.retry_withheld(env);
        }
    }

    /// Withholds a new primary's own promise until the leases that it granted to its predecessor expire. Returns
    /// whether the promise must wait.
    pub(super) fn withhold_own(&mut self, promise: Promise, env: &mut Env) -> bool {
        // A predecessor that receives no views keeps requesting leases, and each grant would delay the promise again.
        self.wanted = self.wanted.max(promise.config.epoch);
        let Some(until) = self.withheld_until(&promise, env) else { return false };
        let is_higher = |w: &Withheld| w.promise.config.epoch > promise.config.epoch;
        if !self.withheld.as_ref().is_some_and(is_higher) {
            self.withheld = Some(Withheld { until, conn: None, promise });
        }
        env.wake(self.id, until);
        true
    }

    fn accept_promise(&mut self, conn: ConnId, promise: Promise, env: &mut Env) {
        let epoch = promise.config.epoch;
        self.yield_to(&promise.config, env);
        self.joining = None;
        env.credit.begin_epoch(self.id, epoch);
        if Bug::LatePrepareAfterReport.is_planted() {
            self.reply_to_promise(conn, promise.clone(), env);
            env.store(self.id, StoreOp::Promise { pg: self.id, epoch }, Pending::Nothing);
            return;
        }
        env.store(
            self.id,
            StoreOp::Promise { pg: self.id, epoch },
            Pending::MemberPromise { conn, promise: Box::new(promise) },
        );
    }

    /// R4: sends the report once the promise is durable. The log is ordered, so every earlier prepare is durable too.
    pub(super) fn reply_to_promise(&mut self, conn: ConnId, promise: Promise, env: &mut Env) {
        let epoch = promise.config.epoch;
        let digests = env.primary_digests.remove(&self.id).filter(|(of, _)| *of == epoch);
        if epoch < promised(env, self.id) {
            let outcome = Outcome::WrongEpoch { promised: promised(env, self.id) };
            return env.reply(conn, Message::PromiseReply(PromiseReply { pg: self.id, epoch, outcome, report: None }));
        }
        let own = env.store.floor_digests(self.id);
        let differs = |bucket: &u8| digests.as_ref().is_none_or(|(_, theirs)| theirs.get(bucket) != own.get(bucket));
        let differing: Vec<u8> = (0..=u8::MAX).filter(differs).collect();
        let report = Some(self.report(&promise.undecided, &differing, env));
        let reply = PromiseReply { pg: self.id, epoch, outcome: Outcome::Ok, report };
        let message = match digests {
            Some(_) => Message::BriefPromiseReply(BriefPromiseReply { reply, differing }),
            None => Message::PromiseReply(reply),
        };
        env.reply(conn, message);
    }

    /// Reports this member's undecided and recent writes, and the chunks in `also`, which the primary has requested.
    /// Only the floors and ranges of `buckets` are included.
    pub(super) fn report(&self, also: &[ChunkId], buckets: &[u8], env: &Env) -> Report {
        let mut chunks: BTreeMap<ChunkId, ReportedChunk> = BTreeMap::new();
        let committed = |chunk| env.store.versions(self.id, chunk).committed;
        for chunk in also.iter().chain(&self.recent_chunks(env)) {
            chunks.insert(*chunk, ReportedChunk { chunk: *chunk, committed: committed(*chunk), undecided: vec![] });
        }
        for prepared in env.store.prepared(self.id) {
            let write = &prepared.write;
            if Bug::LatePrepareAfterReport.is_planted() && self.preparing.contains_key(&(write.chunk, write.version)) {
                continue;
            }
            let reported = chunks.entry(write.chunk).or_insert_with(|| ReportedChunk {
                chunk: write.chunk,
                committed: committed(write.chunk),
                undecided: vec![],
            });
            reported.undecided.push(ReportedWrite {
                version: write.version,
                prev: write.prev,
                data_good: prepared.data_good,
            });
        }
        Report {
            damaged: self.in_doubt,
            chunks: chunks.into_values().collect(),
            fences: env.store.fences_in(self.id, buckets),
        }
    }

    /// R4: applies the primary's decisions, and replies when they are durable.
    pub(crate) fn on_decide(&mut self, conn: ConnId, decide: Decide, env: &mut Env) {
        let epoch = decide.epoch;
        let promised = promised(env, self.id);
        if epoch != promised {
            let outcome = Outcome::WrongEpoch { promised };
            env.reply(conn, Message::Decided(Decided { pg: self.id, epoch, outcome }));
            return;
        }
        let reply = Message::Decided(Decided { pg: self.id, epoch, outcome: Outcome::Ok });
        self.apply_decisions(&decide, Pending::Reply { conn, message: Box::new(reply) }, env);
    }

    /// Applies the decisions of R4, at the primary or at a member. Store operations complete in order, so `done` on the
    /// last one covers all of them.
    pub(super) fn apply_decisions(&mut self, decide: &Decide, done: Pending, env: &mut Env) {
        let (mut commit, mut rollback, mut rolled_back) = (vec![], vec![], vec![]);
        for decision in &decide.decisions {
            let chunk = decision.chunk;
            let versions = env.store.versions(self.id, chunk);
            if versions.committed < decision.commit && versions.newest >= decision.commit {
                commit.push((chunk, decision.commit));
            }
            if versions.newest > decision.keep {
                assert!(versions.committed <= decision.keep, "R4: a committed version of {chunk} is never rolled back");
                rollback.push((chunk, decision.keep));
            }
            rolled_back.extend(decision.rolled_back.iter().map(|v| (chunk, *v)));
        }
        // These writes are kept although their data is bad here, because another member has a good copy (A2 in
        // activation.rs). Verifying them starts the repair at once.
        let suspects: Vec<_> = env
            .store
            .prepared(self.id)
            .filter(|p| {
                !p.data_good && commit.iter().any(|(chunk, to)| *chunk == p.write.chunk && p.write.version <= *to)
            })
            .flat_map(|p| {
                let shards = matches!(p.write.change, Change::Coded(_)).then(|| p.write.chunk.shards());
                [(p.write.chunk, p.write.change.range())].into_iter().chain(shards.map(|s| (s, BlockRange::WHOLE)))
            })
            .collect();
        if !commit.is_empty() || !rollback.is_empty() || !rolled_back.is_empty() {
            env.store(self.id, StoreOp::Resolve { pg: self.id, commit, rollback, rolled_back }, Pending::Nothing);
        }
        for (chunk, range) in suspects {
            env.read(self.id, chunk, range, ReadKind::Verify, Pending::Check);
        }
        // This comes last, because it drops the chunks of layers that other members know to be retired.
        self.raise_own_fences(&decide.fences, env);
        self.note_activated(decide.epoch);
        self.note_processes(env);
        // Repeating the promise changes nothing, but its completion shows that all earlier operations are durable.
        env.store(self.id, StoreOp::Promise { pg: self.id, epoch: decide.epoch }, done);
    }

    /// Stores the fences that are new to this member, in records that fit the smallest log.
    fn raise_own_fences(&mut self, fences: &Fences, env: &mut Env) {
        let fresh = match env.store.pg(self.id) {
            Some(state) => fences.beyond(&state.fences),
            None => fences.clone(),
        };
        env.drop_fenced_sessions(self.id, &fresh);
        if fresh.is_empty() {
            return;
        }
        env.store.doubt_layers(&fresh.retired);
        for part in fresh.into_parts(FENCES_PER_RECORD) {
            env.store(self.id, StoreOp::RaiseFloor { pg: self.id, fences: part }, Pending::Nothing);
        }
    }

    pub(crate) fn on_raise_floor(&mut self, conn: ConnId, request: RaiseFloor, env: &mut Env) {
        let RaiseFloor { pg, epoch, barrier, fences } = request;
        let promised = promised(env, pg);
        if epoch != promised {
            let outcome = Outcome::WrongEpoch { promised };
            env.reply(conn, Message::FloorRaised(FloorRaised { pg, epoch, barrier, outcome }));
            return;
        }
        let reply = Message::FloorRaised(FloorRaised { pg, epoch, barrier, outcome: Outcome::Ok });
        env.drop_fenced_sessions(pg, &fences);
        env.store(pg, StoreOp::RaiseFloor { pg, fences }, Pending::Reply { conn, message: Box::new(reply) });
    }

    /// R8: begins a join session, or sends the next page of its chunk list.
    pub(crate) fn on_join_start(&mut self, conn: ConnId, start: JoinStart, env: &mut Env) {
        let JoinStart { pg, epoch, join, after, meta } = start;
        let promised = promised(env, pg);
        let refuse =
            |outcome| Message::JoinChunks(JoinChunks { pg, epoch, join, outcome, after, chunks: vec![], last: false });
        if epoch < promised.max(self.offered_in) {
            env.reply(conn, refuse(Outcome::WrongEpoch { promised }));
            return;
        }
        // Data from an earlier membership of this PG must be gone first, and only the view reveals such data. A view
        // that is one epoch old suffices: within one epoch, no member leaves and returns, and no PG splits.
        let is_view_recent =
            env.view.pgs.get(&pg).is_some_and(|config| config.epoch >= epoch || config.epoch.next() == epoch);
        if !is_view_recent || !crate::splitting::is_split_alike(env, pg) || crate::leaving::has_useless(env, pg) {
            env.reply(conn, refuse(Outcome::NotYet));
            return;
        }
        let Some(meta) = meta else {
            if self.joining == Some((epoch, join)) {
                self.reply_to_join(conn, epoch, join, after, env);
            } else {
                env.reply(conn, refuse(Outcome::Missing));
            }
            return;
        };
        self.wanted = self.wanted.max(epoch);
        if epoch > promised {
            // R5: a former in-sync member may have granted leases. It is out of `in_sync` now, but an older primary may
            // not know.
            let holder = env.net.peer(conn).cloned();
            let Some(crate::net::Peer::Osd { id, boot }) = holder else { return };
            if env.grants.withheld_until(pg, (id, boot), &[], env.now, &env.view).is_some() {
                env.reply(conn, refuse(Outcome::NotYet));
                return;
            }
        }
        if epoch > self.config.epoch {
            // P2. The configuration itself comes with the view; until then `should_lead` finds a higher promise.
            self.leave_role(env);
        }
        if let Some(config) = env.view.pgs.get(&pg).filter(|c| c.epoch == epoch).cloned() {
            self.yield_to(&config, env);
        }
        self.joining = Some((epoch, join));
        env.credit.restart(pg, epoch);
        if epoch > promised {
            env.store(pg, StoreOp::Promise { pg, epoch }, Pending::Nothing);
        }
        let JoinMeta { fences, rolled_back } = meta;
        self.raise_own_fences(&fences, env);
        let meta = JoinMeta { fences: Fences::default(), rolled_back };
        env.store(pg, StoreOp::Join { pg, meta }, Pending::JoinBegun { conn, epoch, join });
    }

    pub(super) fn reply_to_join(
        &mut self,
        conn: ConnId,
        epoch: Epoch,
        join: u32,
        after: Option<ChunkId>,
        env: &mut Env,
    ) {
        // A promise or another join may have replaced this join while its record was being written.
        if self.joining != Some((epoch, join)) {
            return;
        }
        let page = env.store.chunks(self.id, after, env.config.scan_page);
        let last = page.len() < env.config.scan_page;
        let chunks = page.into_iter().map(|(chunk, versions)| (chunk, versions.newest)).collect();
        let reply = JoinChunks { pg: self.id, epoch, join, outcome: Outcome::Ok, after, chunks, last };
        env.reply(conn, Message::JoinChunks(reply));
    }

    /// R8: one chunk, once, only upward, from exactly what this member has.
    pub(crate) fn on_push(&mut self, conn: ConnId, push: Push, stripes: PushedStripes, env: &mut Env) {
        let Push { pg, epoch, join, chunk, from, to, blocks, ids, payload } = push;
        let reply = |outcome| Message::Pushed(Pushed { pg, epoch, join, chunk, to, outcome });
        let versions = env.store.versions(pg, chunk);
        let promised = promised(env, pg);
        let crcs: Vec<_> = pushed_crcs(&blocks, &stripes).collect();
        let range = blocks
            .first()
            .zip(blocks.last())
            .and_then(|(first, last)| BlockRange::new(first.block, (last.block.0 + 1).checked_sub(first.block.0)?));
        let pages = if stripes.is_empty() { range.map_or(0, Store::pages_of) } else { CODED_PAGES_MAX };
        let is_retired = env.store.pg(pg).is_some_and(|s| s.fences.retired.contains(chunk.layer));
        let is_whole = || {
            payload.as_chunks::<{ BLOCK_BYTES as usize }>().0.iter().zip(&crcs).all(|(b, crc)| is_as_pushed(b, *crc))
        };
        let refused = if is_retired {
            Some(Outcome::Missing)
        } else if epoch != promised || self.joining != Some((epoch, join)) {
            Some(Outcome::WrongEpoch { promised })
        } else if versions.newest != from || (to <= from && to != Version::NONE) {
            Some(Outcome::Mismatch { newest: versions.newest })
        } else if payload.len() != crcs.len() * BLOCK_BYTES as usize || !is_whole() {
            Some(Outcome::BadChecksum)
        } else if env.credit.available(env.store.space().recovery) < crcs.len() as u64 + pages {
            Some(Outcome::NoSpace)
        } else {
            None
        };
        if let Some(outcome) = refused {
            env.reply(conn, reply(outcome));
            return;
        }
        env.perf.on_push(env.now);
        let receipt = Receipt { conn, message: reply(Outcome::Ok), bytes: payload.len() };
        let op = if to == Version::NONE {
            StoreOp::DropChunk { pg, chunk }
        } else {
            StoreOp::Push { pg, chunk, from, to, blocks, stripes, ids, payload }
        };
        env.store(pg, op, Pending::Pushed(Box::new(receipt)));
    }

    pub(crate) fn on_credit_request(&mut self, conn: ConnId, request: CreditRequest, env: &mut Env) {
        let CreditRequest { pg, epoch, wanted_total, is_return } = request;
        if epoch != promised(env, pg) {
            // A reply would be taken for a lack of space. The sender's epoch is over or has not begun here, and the
            // sender retries while its epoch lasts.
            return env.dropped.count(DropReason::OtherEpoch);
        }
        if is_return {
            env.credit.give_back(pg, epoch, wanted_total);
            return;
        }
        let free = if self.is_being_joined(epoch, env) { env.store.space().recovery } else { env.open_space() };
        let granted_total = env.credit.request(pg, epoch, wanted_total, free);
        env.reply(conn, Message::CreditGrant(CreditGrant { pg, epoch, wanted_total, granted_total }));
    }

    pub(crate) fn on_reserved_request(&mut self, conn: ConnId, request: ReservedRequest, env: &mut Env) {
        let ReservedRequest { pg, epoch, wanted_total } = request;
        if epoch != promised(env, pg) {
            // See `on_credit_request`.
            return env.dropped.count(DropReason::OtherEpoch);
        }
        let space = env.store.space();
        let free = if self.is_being_joined(epoch, env) { space.recovery } else { space.free };
        let granted_total = env.credit.request(pg, epoch, wanted_total, free);
        let is_reclaiming = granted_total < wanted_total && env.store.reclaim();
        let grant = ReservedGrant { pg, epoch, wanted_total, granted_total, is_reclaiming };
        env.reply(conn, Message::ReservedGrant(grant));
    }

    pub(crate) fn on_destage_request(&mut self, conn: ConnId, request: ReservedRequest, env: &mut Env) {
        let ReservedRequest { pg, epoch, wanted_total } = request;
        if epoch != promised(env, pg) {
            // See `on_credit_request`.
            return env.dropped.count(DropReason::OtherEpoch);
        }
        let mut granted_total = env.credit.request(pg, epoch, 0, 0);
        // Grant all or nothing: a destage cannot use a partial grant, and clients would then spend it out of the
        // reserve.
        if granted_total + env.credit.available(env.store.space().recovery) >= wanted_total {
            granted_total = env.credit.request(pg, epoch, wanted_total, env.store.space().recovery);
        }
        let is_reclaiming = granted_total < wanted_total && env.store.reclaim();
        env.reply(conn, Message::DestageGrant(ReservedGrant { pg, epoch, wanted_total, granted_total, is_reclaiming }));
    }

    /// Whether this member is being recovered. New writes to its chunks then use recovery's part of the reserve too.
    fn is_being_joined(&self, epoch: Epoch, env: &Env) -> bool {
        self.joining.is_some_and(|(of, _)| of == epoch) && !self.config.is_in_sync(env.me())
    }

    /// R11: every member is in sync and the primary writes again, so no rolled-back version is left anywhere.
    fn forget_rolled_back(&mut self, env: &mut Env) {
        if env.store.pg(self.id).is_some_and(|s| !s.rolled_back.is_empty()) {
            env.store(self.id, StoreOp::ForgetRolledBack { pg: self.id }, Pending::Nothing);
        }
    }

    /// R5: the role in which `holder` may be granted a lease of this PG in this epoch, or `None` if it may not.
    pub(crate) fn may_grant(&self, holder: OsdId, epoch: Epoch, env: &Env) -> Option<Lessee> {
        let lessee = if self.member_reads.is_reader(holder, epoch) { Lessee::Member } else { Lessee::Primary };
        let is_giving_back = self.config.epoch == epoch && self.config.primary != Some(holder);
        let is_refused = if lessee == Lessee::Member { self.withholds_member_leases(env.me()) } else { is_giving_back };
        let may = !is_refused
            && epoch == promised(env, self.id)
            && epoch >= self.wanted
            && env.view.osds.contains_key(&holder);
        may.then_some(lessee)
    }
}
