//! Writes that activation has kept and could not commit (A3 in activation.rs, R12). They are the front of their chunks'
//! chains in the new epoch, and their data is read from the disk for the members that join. Blocks that are torn here
//! come from another in-sync member: the write can be repaired only once it is committed, and that needs the join.

use super::InFlight;
use crate::env::Env;
use crate::net::Below;
use crate::pg::member_set::MemberSet;
use crate::pg::{Pending, Pg, Role};
use crate::store::api::{ReadKind, ReadOutcome};
use ashlar_types::{BLOCK_BYTES, ChunkId, Crc, Duration, Epoch, Tick, Version, aligned_payload};
use ashlar_wire::{Change, FetchReply, FetchRequest, Message, Outcome, WriteMeta};
use bytes::Bytes;

/// The delay before a failed read is retried. It doubles with each attempt.
const READ_RETRY: Duration = Duration::from_millis(200);
const DOUBLINGS_MAX: u32 = 5;
/// A member reads the whole write for each block that it is asked for, so one attempt asks for this many at most.
const FETCHES_MAX: usize = 64;

impl Pg {
    /// A3, R12: undecided writes wait for more members. Members that already have them are not awaited again.
    pub(super) fn adopt_undecided(&mut self, env: &mut Env) {
        let now = env.now;
        let undecided: Vec<WriteMeta> = env.store.prepared(self.id).map(|p| p.write.clone()).collect();
        assert!(undecided.is_empty() || self.scheme.is_none(), "EC5: {} has decided all", self.id);
        let primary = self.expect_primary();
        let epoch = primary.epoch;
        primary.has_adopted_merge = undecided.iter().any(|write| write.change.is_merge());
        for write in &undecided {
            let in_flight = InFlight {
                write: write.clone(),
                payload: Bytes::new(),
                is_loaded: !matches!(write.change, Change::Write { .. }),
                waiting: MemberSet::default(),
                since: now,
                last_ack_at: now,
                read_retry: None,
                commit_round: 0,
                watch: None,
                sent: env.perf.when_sent(now),
                spread: None,
            };
            primary.chunks.entry(write.chunk).or_default().chain.push_back(in_flight);
        }
        for WriteMeta { chunk, version, change, .. } in undecided {
            if matches!(change, Change::Write { .. }) {
                let pending = Pending::AdoptedData { epoch, chunk, version };
                env.read(self.id, chunk, change.range(), ReadKind::Prepared(version), pending);
            }
        }
    }

    pub(in crate::pg) fn on_adopted_data(
        &mut self,
        epoch: Epoch,
        chunk: ChunkId,
        version: Version,
        outcome: ReadOutcome,
        env: &mut Env,
    ) {
        let (pg, others) = (self.id, self.others_in_sync(env));
        // The completion is stale if the role has ended, or if the write has left the chain.
        let Some(primary) = self.primary().filter(|p| p.epoch == epoch) else { return };
        let Some(ops) = primary.chunks.get_mut(&chunk) else { return };
        let Some(write) = ops.chain.iter_mut().find(|w| w.write.version == version) else { return };
        let Change::Write { range, crcs } = &write.write.change else { return };
        let is_missing =
            |block: &_| outcome.bad.contains(block) && !primary.fetched.contains_key(&(chunk, version, *block));
        let missing: Vec<_> = range.iter().zip(crcs).filter(|(block, _)| is_missing(block)).collect();
        if !missing.is_empty() {
            // The write may have been acknowledged, so it must not be dropped. The disk error may be transient.
            let tries = write.read_retry.map_or(0, |(tries, _)| tries);
            let span = READ_RETRY.as_micros() << tries.min(DOUBLINGS_MAX);
            write.read_retry = Some((tries + 1, env.now + Duration::from_micros(span)));
            if tries == 0 {
                env.warn(format!(
                    "{pg}: the data of undecided write {version} of {chunk} cannot be read; no member can join until \
                     a retry succeeds or another member supplies it"
                ));
            }
            for (block, crc) in missing.into_iter().take(FETCHES_MAX) {
                let request = FetchRequest { pg, epoch, chunk, block, stamp: version, crc: *crc };
                others.iter().for_each(|member| env.send(pg, *member, Message::FetchRequest(request.clone())));
            }
            self.arm_timer(env);
            return;
        }
        let mut payload = aligned_payload(range.bytes() as usize);
        for (at, block) in range.iter().enumerate() {
            let fetched = primary.fetched.remove(&(chunk, version, block));
            payload.extend_from_slice(fetched.as_ref().unwrap_or_else(|| &outcome.data[at]));
        }
        (write.payload, write.is_loaded, write.read_retry) = (payload.freeze(), true, None);
        self.drive_joins(env);
    }

    /// Keeps a good block of an adopted write for the next attempt. Returns false if the reply is for no such write.
    pub(in crate::pg) fn take_adopted_block(&mut self, reply: &FetchReply) -> bool {
        let Some(primary) = self.primary() else { return false };
        let mut chain = primary.chunks.get(&reply.chunk).into_iter().flat_map(|ops| &ops.chain);
        let Some(write) = chain.find(|w| w.write.version == reply.stamp && !w.is_loaded) else { return false };
        let Change::Write { range, crcs } = &write.write.change else { return false };
        let expected = range.iter().zip(crcs).find(|(block, _)| *block == reply.block).map(|(_, crc)| *crc);
        let is_whole = reply.outcome == Outcome::Ok && reply.payload.len() == BLOCK_BYTES as usize;
        if is_whole && expected == Some(Crc::of(&reply.payload)) {
            primary.fetched.insert((reply.chunk, reply.stamp, reply.block), reply.payload.clone());
        }
        true
    }

    /// M2 in merge.rs: an earlier primary may have committed an adopted merge and reported it. Stacks then lack the lower
    /// layer, which still has the blocks here.
    pub(super) fn misses_adopted_merge(&self, top: ChunkId, below: &Below, env: &Env) -> bool {
        let is_read = |chunk: ChunkId| {
            chunk == top
                || (chunk.index == top.index && below.as_ref().is_some_and(|below| below.contains(&chunk.layer)))
        };
        matches!(&self.role, Role::Active(primary) if primary.has_adopted_merge)
            && env.store.prepared(self.id).any(|prepared| {
                prepared.write.merged_chunk().is_some_and(|lower| is_read(prepared.write.chunk) && !is_read(lower))
            })
    }

    /// Retries failed reads of adopted writes, without limit: no member can be recovered without their data.
    pub(super) fn reread_adopted(&mut self, env: &mut Env) {
        let now = env.now;
        let Some(primary) = self.primary() else { return };
        let epoch = primary.epoch;
        let mut due = Vec::new();
        for in_flight in primary.chunks.values_mut().flat_map(|c| &mut c.chain) {
            if let Some((tries, _)) = in_flight.read_retry.filter(|(_, at)| *at <= now) {
                in_flight.read_retry = Some((tries, Tick(u64::MAX)));
                due.push((in_flight.write.chunk, in_flight.write.version, in_flight.write.change.range()));
            }
        }
        for (chunk, version, range) in due {
            let pending = Pending::AdoptedData { epoch, chunk, version };
            env.read(self.id, chunk, range, ReadKind::Prepared(version), pending);
        }
    }
}
