//! What a stretched PG does differently (docs/internals/replication.md#two-sites).

use super::Pg;
use super::primary::{InFlight, Primary};
use crate::env::Env;
use crate::lease::RENEW_BEFORE;
use ashlar_types::{ChunkId, Duration, OsdId, PgId, Version};
use ashlar_wire::{Forward, Message};

/// A light load visits each PG only every few seconds, and would otherwise wait for the other site before each read.
const LEASES_KEPT_FOR: Duration = Duration::from_millis(10_000);

impl Pg {
    #[inline]
    pub(super) fn plan_lease_renewal(&mut self, env: &mut Env) {
        if self.keep_leases_at.is_none() && env.view.stretch(self.id.pool).is_some() {
            // All PGs choose the same times, and so share one message.
            let at = (env.now + Duration::from_micros(1)).up_to_multiple_of(RENEW_BEFORE);
            self.keep_leases_at = Some(at);
            env.wake(self.id, at);
        }
    }

    pub(super) fn keep_leases(&mut self, env: &mut Env) {
        if self.keep_leases_at.take_if(|at| *at <= env.now).is_some() && env.now < self.read_at + LEASES_KEPT_FOR {
            self.renew_leases_if(|_, _| true, env);
            self.plan_lease_renewal(env);
        }
    }

    /// Whether the pool is stretched, and the member is in another zone than this OSD.
    pub(super) fn is_far(&self, member: OsdId, env: &Env) -> bool {
        env.view.stretch(self.id.pool).is_some() && env.view.zone_of(member) != env.view.zone_of(env.me())
    }

    fn far_in_sync(&self, env: &Env) -> impl Iterator<Item = OsdId> {
        self.config.in_sync.iter().copied().filter(move |member| self.is_far(*member, env))
    }

    pub(super) fn find_far_members(&mut self, env: &Env) {
        let far = self.far_in_sync(env).collect();
        if let Some(primary) = self.primary() {
            primary.far = far;
        }
    }

    /// R22: whether the member's whole site is silent. The primary then only reports that, because primaries in both
    /// sites would otherwise each keep their own PGs.
    pub(super) fn is_in_silent_site(&self, member: OsdId, env: &Env) -> bool {
        self.is_far(member, env) && self.far_in_sync(env).all(|far| env.peers.is_in_doubt(far))
    }

    /// A site that is behind gets one copy at a time. That copy then becomes the primary, and catches up the other.
    pub(super) fn waits_for_first_copy(&mut self, member: OsdId, env: &Env) -> bool {
        self.is_far(member, env)
            && self.primary().is_some_and(|primary| {
                let mut running = primary.joins.iter().filter(|(_, join)| !join.is_backing_off());
                primary.far.is_empty() && running.any(|(other, _)| env.view.zone_of(*other) == env.view.zone_of(member))
            })
    }

    /// For the planted bug `SiteGoesOnAlone`.
    pub(super) fn ignore_silent_site(&mut self, env: &mut Env) {
        let silent: Vec<OsdId> = self.far_in_sync(env).filter(|far| self.is_in_silent_site(*far, env)).collect();
        let Some(primary) = self.primary() else { return };
        let mut chunks = Vec::new();
        for (chunk, ops) in primary.chunks.iter_mut() {
            for write in &mut ops.chain {
                chunks.extend(silent.iter().filter(|member| write.waiting.remove(member)).map(|_| *chunk));
            }
        }
        chunks.into_iter().for_each(|chunk| self.try_commit(chunk, env));
    }
}

impl Primary {
    /// Arranges that far members get the write's data from its client or from each other, and returns those that need
    /// no prepare. The prepare of a member that passes the write on must be its next message.
    #[inline]
    pub(super) fn forward(&self, pg: PgId, write: &InFlight, env: &mut Env) -> &[OsdId] {
        if self.far.is_empty() || self.prepare_staged(pg, write, env) {
            return &self.far;
        }
        let [via, to, ..] = self.far[..] else { return &[] };
        let is_linked = env.net.is_ready(via) && env.net.is_ready(to);
        if write.payload.is_empty() || !is_linked || env.peers.is_forwarding_paused(to, env.now) {
            return &[];
        }
        let forward =
            Forward { pg, epoch: self.epoch, chunk: write.write.chunk, version: write.write.version, via, to };
        env.send(pg, via, Message::Forward(forward));
        env.send(pg, to, Message::Forward(forward));
        &self.far[1..2]
    }

    /// Sends a write that a member has waited for in vain.
    pub(super) fn on_forward_missed(&self, pg: PgId, to: OsdId, chunk: ChunkId, version: Version, env: &mut Env) {
        let mut chain = self.chunks.get(&chunk).into_iter().flat_map(|ops| &ops.chain);
        let Some(write) = chain.find(|write| write.write.version == version && !write.payload.is_empty()) else {
            return;
        };
        env.peers.pause_forwarding(to, env.now);
        env.send(pg, to, Message::Forward(Forward { pg, epoch: self.epoch, chunk, version, via: env.me(), to }));
        env.send(pg, to, write.prepare_for(to, pg, self.epoch));
    }
}
