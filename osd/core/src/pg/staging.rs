//! R23: a write from the site without the primary takes one round trip, and its data crosses the link once. The members
//! in the client's site get the data from the client, and report to it directly that they have stored it.

use super::primary::{InFlight, Primary};
use super::{Pg, Role};
use crate::env::Env;
use ashlar_types::{ChunkId, OsdId, PgId, Version};
use ashlar_wire::{IoRequest, Message, Prepare, WriteReceipt};
use bytes::Bytes;

/// What the far members have of a write from its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Staging {
    None,
    /// Only the request for a receipt, because the primary must complete the blocks, or there is no data.
    Request,
    Data,
}

impl Pg {
    pub(super) fn staging_of(&self, request: &IoRequest, copies: &[OsdId]) -> Staging {
        // The client's view may have other zones.
        let are_far = matches!(&self.role, Role::Active(primary) if primary.far == copies);
        match (are_far, request.has_whole_blocks()) {
            (false, _) => Staging::None,
            (true, false) => Staging::Request,
            (true, true) => Staging::Data,
        }
    }

    /// Sends the primary's receipt if only far members are still awaited.
    pub(super) fn send_primary_receipt(&self, chunk: ChunkId, version: Version, env: &mut Env) {
        let Role::Active(primary) = &self.role else { return };
        // A joining member could become a participant of the write after the receipt has left.
        if self.config.in_sync.len() < self.config.members.len() || !self.has_min_size(true) {
            return;
        }
        let mut chain = primary.chunks.get(&chunk).into_iter().flat_map(|ops| &ops.chain);
        let Some(InFlight { write, waiting, .. }) = chain.find(|w| w.write.version == version) else { return };
        // The reply to a fill also paces its job.
        if let Some(to) = primary.ops.get(&write.op).filter(|to| to.staging != Staging::None && !to.is_fill)
            && !waiting.is_empty()
            && waiting.iter().all(|member| primary.far.contains(member))
        {
            env.reply(
                to.conn,
                Message::WriteReceipt(WriteReceipt { op: write.op, version, awaited: waiting.to_vec() }),
            );
        }
    }

    /// Sends this member's receipt for a durable write, if its client has asked for one.
    pub(super) fn send_member_receipt(&self, chunk: ChunkId, version: Version, env: &mut Env) {
        let op = env.store.prepared_of(self.id, chunk).find(|p| p.write.version == version).map(|p| p.write.op);
        if let Some(op) = op
            && let Some(conn) = env.staged.remove(op)
        {
            env.reply(conn, Message::WriteReceipt(WriteReceipt { op, version, awaited: Vec::new() }));
        }
    }
}

impl Primary {
    /// Sends the far members a prepare without data if they have it from the client, and returns whether it did.
    pub(super) fn prepare_staged(&self, pg: PgId, in_flight: &InFlight, env: &mut Env) -> bool {
        if self.ops.get(&in_flight.write.op).is_none_or(|to| to.staging != Staging::Data)
            || self.far.iter().any(|member| env.peers.is_forwarding_paused(*member, env.now))
        {
            return false;
        }
        for member in &self.far {
            let prepare = Prepare { pg, epoch: self.epoch, write: in_flight.write.clone(), payload: Bytes::new() };
            env.send(pg, *member, Message::StagedPrepare(prepare));
        }
        true
    }
}
