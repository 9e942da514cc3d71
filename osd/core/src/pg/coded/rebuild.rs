//! Makes shards anew from those of other members: for a member that joins, for this OSD's own that are damaged, and for a deep scrub, which compares
//! every shard with what the others give.

use super::gather::{Arrival, Gather, Goal, Shard, Stripe};
use crate::env::{DigestRead, Env};
use crate::erasure::ZERO_SHARD;
use crate::format::placeholder::{CRC_UNKNOWN, placeholder};
use crate::pg::Pg;
use crate::store::IoClass;
use crate::store::api::{ReadOutcome, Token};
use ashlar_types::erasure::Row;
use ashlar_types::{BlockIndex, ChunkId, Crc, OsdId, Version};
use ashlar_wire::{Content, DigestEntry, Entry, FetchReply, Outcome};
use bytes::Bytes;

impl Pg {
    /// Begins to make a joining member's shards of the rows that these striped blocks are in. [`Pg::on_push_shards`] gets them, with `token`.
    pub(in crate::pg) fn rebuild_for_join(
        &mut self,
        token: Token,
        (member, join): (OsdId, u32),
        chunk: ChunkId,
        striped: &[(Version, Entry)],
        class: IoClass,
        env: &mut Env,
    ) {
        let scheme = self.scheme.clone().expect("only such a PG has striped blocks");
        let position = scheme.position(member).expect("the view gives each member a position");
        let mut gather = Gather::new(Goal::Push { member, join }, class, scheme, chunk);
        for (stamp, entry) in striped {
            gather.expect(entry.at, *stamp, entry.content.crc().unwrap_or_default());
        }
        gather.stripes.values_mut().for_each(|stripe| stripe.shards[position].is_wanted = true);
        self.begin_gather(token, gather, env);
    }

    pub(crate) fn is_rebuilding(&self) -> bool {
        self.gathers.active.values().any(|gather| matches!(gather.goal, Goal::Push { .. }))
    }

    pub(super) fn finish_shards(&mut self, token: Token, member: OsdId, join: u32, gather: &Gather, env: &mut Env) {
        let position = gather.scheme.position(member).expect("it had one when this began");
        let mut lacking = 0;
        let rebuilt = gather.stripes.iter().map(|(row, stripe)| {
            let expected = stripe.shards[position].expected;
            let (content, data) = match stripe.wanted(&gather.scheme).next() {
                Some((_, data)) if expected.is_none() && data == ZERO_SHARD[..] => (Content::Zero, Bytes::new()),
                Some((_, data)) => (Content::Here(expected.unwrap_or_else(|| Crc::of(&data))), data),
                None => {
                    lacking += 1;
                    let crc = expected.unwrap_or(CRC_UNKNOWN);
                    (Content::Here(crc), placeholder(crc))
                }
            };
            (stripe.generation, Entry { at: row.slot(), content }, data)
        });
        let shards = rebuilt.collect();
        self.on_push_shards(token, (member, join), gather.chunk, shards, lacking, env);
    }

    /// Begins to make this OSD's shard of a row anew, unless that is under way. It goes on as a copy that was fetched, so it is taken only if it has
    /// the checksum that the damaged one had, where that is known.
    pub(in crate::pg) fn rebuild_own(&mut self, shards: ChunkId, at: BlockIndex, generation: Version, env: &mut Env) {
        let (chunk, row) = (shards.owner(), Row(at.0));
        let is_it = |g: &Gather| matches!(g.goal, Goal::Repair) && g.chunk == chunk && g.stripes.contains_key(&row);
        let Some(scheme) = self.scheme.clone().filter(|_| !self.gathers.active.values().any(is_it)) else { return };
        let Some(position) = scheme.position(env.me()) else { return };
        let mut gather = Gather::new(Goal::Repair, IoClass::Client, scheme, chunk);
        gather.stripe(row, generation).shards[position].is_wanted = true;
        let token = env.new_token();
        self.begin_gather(token, gather, env);
    }

    pub(super) fn finish_repair(&mut self, gather: &Gather, env: &mut Env) {
        for (row, stripe) in &gather.stripes {
            let rebuilt = stripe.wanted(&gather.scheme).next().map(|(_, data)| data);
            let reply = FetchReply {
                pg: self.id,
                epoch: self.config.epoch,
                chunk: gather.chunk.shards(),
                block: row.slot(),
                stamp: stripe.generation,
                outcome: if rebuilt.is_some() { Outcome::Ok } else { Outcome::Missing },
                payload: rebuilt.unwrap_or_default(),
            };
            self.on_fetch_reply(env.me(), reply, env);
        }
    }

    pub(in crate::pg) fn is_auditing(&self, read: &DigestRead) -> bool {
        self.gathers.active.values().any(|gather| matches!(&gather.goal, Goal::Audit(audit) if audit.0.is_same(read)))
    }

    /// The primary's own part of a deep scrub ends when all shards of the chunk are checked, those of all members. Returns whether there are any.
    pub(in crate::pg) fn begin_audit(
        &mut self,
        read: &DigestRead,
        entry: DigestEntry,
        index: &ReadOutcome,
        env: &mut Env,
    ) -> bool {
        let is_own = read.deep && read.conn.is_none() && self.is_active() && read.epoch == self.config.epoch;
        let Some(scheme) = self.scheme.clone().filter(|_| is_own) else { return false };
        if self.is_auditing(read) {
            return true;
        }
        let mut gather = Gather::new(Goal::Audit(Box::new((read.clone(), entry))), IoClass::Scrub, scheme, index.chunk);
        for (block, stamp, content) in index.contents() {
            if let Content::Striped(crc) = content {
                gather.expect(block, stamp, crc);
            }
        }
        let token = env.new_token();
        self.begin_gather(token, gather, env);
        true
    }

    pub(super) fn finish_audit(&mut self, read: &DigestRead, mut entry: DigestEntry, gather: &Gather, env: &mut Env) {
        let shards = gather.stripes.values().flat_map(|stripe| &stripe.shards);
        let unreadable = shards.filter(|shard| shard.state == Arrival::Unreadable).count();
        entry.bad = entry.bad.saturating_add(u16::try_from(unreadable).unwrap_or(u16::MAX));
        // G2
        let is_unchanged = env.store.versions(self.id, gather.chunk).committed == entry.committed;
        let is_wrong = |stripe: &Stripe| {
            let good = stripe.shards.iter().filter_map(Shard::data).count();
            let agree = |all: Vec<Bytes>| stripe.shards.iter().zip(all).all(|(s, d)| s.data().is_none_or(|s| *s == d));
            (is_unchanged && stripe.shards.iter().any(|shard| shard.state == Arrival::Other))
                || (good >= gather.scheme.code().data().into() && !stripe.decode(&gather.scheme).is_some_and(agree))
        };
        for (row, stripe) in gather.stripes.iter().filter(|(_, stripe)| is_wrong(stripe)) {
            let (chunk, generation) = (gather.chunk, stripe.generation);
            let text = format!(
                "the shards of row {} of {chunk} at {generation} don't fit together; it is encoded anew",
                row.0
            );
            self.note_wrong_stripe(chunk, text);
            // A destage takes only blocks that have the index's checksum (EC3), whichever shard is the wrong one.
            self.destage().into_iter().for_each(|destage| destage.overlay.add_misfit(chunk, *row, env.now));
            env.wake(self.id, env.now);
        }
        self.answer_digest(read, entry, env);
    }
}
