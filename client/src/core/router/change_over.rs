//! A session follows its volume to another pool (docs/decisions/073-migration.md). It is told of that only when nothing can be written in the old
//! pool any more, so all that it has under way is either done there or never will be.
//!
//! C1: what does no harm when it is done twice simply begins anew in the new pool. C2: of any other write the old PG says first whether it was
//! done; nothing new is begun meanwhile. C3: where that can't be learnt any more the write fails, since it must not take effect a second time.

use super::{Part, Router};
use ashlar_types::control::AttachGrant;
use ashlar_wire::IoKind;

impl Router {
    /// A grant under a newer id. Late ones change nothing.
    pub(in crate::core) fn on_migrated(&mut self, grant: AttachGrant) {
        let age = |grant: &AttachGrant| (grant.volume, grant.stack_revision);
        if grant.volume > self.grant.volume && self.next.as_ref().is_none_or(|next| age(next) <= age(&grant)) {
            self.next = Some(Box::new(grant));
        }
    }

    /// C1. Nobody else writes where the session has the volume alone, and its own requests keep their order (V3).
    fn may_repeat(&self, part: &Part) -> bool {
        !part.is_write() || (!self.grant.shared && part.kind != IoKind::CompareAndWrite)
    }

    /// Takes up the new pool, if there is one and C2 allows it. Gives the parts that fail (C3).
    pub(in crate::core) fn change_over(&mut self) -> Option<Vec<Part>> {
        self.next.as_ref()?;
        let is_open = |part: &Part| part.sent.is_some() || part.has_lost_answer;
        // Capabilities for the old pool are not renewed.
        let can_ask = !self.renewal.is_refused();
        if can_ask && self.window.iter().any(|(_, part)| is_open(part) && !self.may_repeat(part)) {
            return None;
        }
        let next = Router::new(*self.next.take()?, self.limits, self.progress());
        let mut old = std::mem::replace(self, next);
        self.replicas = std::mem::take(&mut old.replicas);
        let parts: Vec<Part> = old.window.drain().chain(std::mem::take(&mut old.restarts)).collect();
        let fails = |part: &Part| (is_open(part) || part.is_in_doubt) && !old.may_repeat(part);
        let (failed, others): (Vec<Part>, Vec<Part>) = parts.into_iter().partition(fails);
        self.begin_anew(others);
        Some(failed)
    }

    /// Parts that were begun in the old pool.
    pub(in crate::core) fn begin_anew(&mut self, parts: impl IntoIterator<Item = Part>) {
        self.restarts.extend(parts.into_iter().map(Part::anew));
    }
}
