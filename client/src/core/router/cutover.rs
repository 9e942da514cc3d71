//! Cuts a session over to the pool that its volume has migrated to (docs/decisions/073-migration.md). The session
//! learns of the migration only after the old pool has stopped accepting writes, so each write in flight has either
//! taken effect there or never will.
//!
//! C1: a part that is safe to repeat restarts in the new pool.
//! C2: for any other write, the old PG first reports whether it took effect. No new part starts meanwhile.
//! C3: if the outcome can no longer be determined, the write fails, because it must not take effect twice.

use super::{Part, Router};
use crate::core::Cipher;
use ashlar_types::VolumeId;
use ashlar_types::control::AttachGrant;
use ashlar_wire::IoKind;

impl Router {
    /// Records a grant with a newer volume id. Stale grants are ignored.
    pub(in crate::core) fn on_migrated(&mut self, grant: AttachGrant) {
        let age = |grant: &AttachGrant| (grant.volume, grant.stack_revision);
        if grant.volume > self.grant.volume && self.next.as_ref().is_none_or(|next| age(next) <= age(&grant)) {
            self.next = Some(Box::new(grant));
        }
    }

    /// Keeps the key of the session's volume, or that of the newest one for the cutover.
    pub(in crate::core) fn set_cipher(&mut self, volume: VolumeId, cipher: Cipher) {
        if volume == self.grant.volume {
            self.cipher = Some(cipher);
        } else if volume > self.next_cipher.as_ref().map_or(self.grant.volume, |(next, _)| *next) {
            self.next_cipher = Some((volume, cipher));
        }
    }

    /// Whether a part is safe to repeat (C1). An exclusive session has no other writers, and its own requests keep
    /// their order (V3).
    fn may_repeat(&self, part: &Part) -> bool {
        let kind = part.plain.as_ref().map_or(part.kind, |plain| plain.kind);
        !part.is_write() || (!self.grant.shared && kind != IoKind::CompareAndWrite)
    }

    /// Switches to the new pool, if there is one and C2 allows it. Returns the parts that fail (C3).
    pub(in crate::core) fn cut_over(&mut self) -> Option<Vec<Part>> {
        let volume = self.next.as_ref()?.volume;
        // The key of a later volume may arrive just before its grant.
        if self.next_cipher.as_ref().is_some_and(|(of, _)| *of != volume) {
            return None;
        }
        let is_open = |part: &Part| part.sent.is_some() || part.has_lost_reply;
        // Capabilities for the old pool are not renewed.
        let can_ask = !self.renewal.is_refused();
        if can_ask && self.window.iter().any(|(_, part)| is_open(part) && !self.may_repeat(part)) {
            return None;
        }
        let next = Router::new(*self.next.take()?, self.limits, self.progress());
        let mut old = std::mem::replace(self, next);
        self.cipher = old.next_cipher.take().map(|(_, cipher)| cipher);
        assert!(self.cipher.is_some() || old.cipher.is_none(), "the shell sets the key of an encrypted volume");
        (self.replicas, self.delegates) = (std::mem::take(&mut old.replicas), old.delegates);
        let parts: Vec<Part> = old.window.drain().chain(std::mem::take(&mut old.restarts)).collect();
        let fails = |part: &Part| (is_open(part) || part.is_in_doubt) && !old.may_repeat(part);
        let (failed, others): (Vec<Part>, Vec<Part>) = parts.into_iter().partition(fails);
        self.restart_in_new_pool(others);
        Some(failed)
    }

    /// Queues parts that were started in the old pool for a restart.
    pub(in crate::core) fn restart_in_new_pool(&mut self, parts: impl IntoIterator<Item = Part>) {
        self.restarts.extend(parts.into_iter().map(Part::reset));
    }
}
