//! Which views the OSD acts on. It waits for one that names this process, because the metadata service has compared
//! the disk with its records by then (R15), and it records each view before acting on it (R14).

use super::{Osd, Relaying};
use crate::Action;
use crate::bug::Bug;
use crate::store::api::{StoreOp, Token};
use ashlar_types::history::{DiskEvidence, DiskMark, Position, Rollback};
use ashlar_types::view::ClusterView;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Views {
    /// The views that came before the store was mounted and the process registered, joined.
    early: ClusterView,
    is_admitted: bool,
    /// Views whose records are not durable yet, in order.
    recording: VecDeque<(Token, Position)>,
    durable: Position,
}

impl Views {
    pub(super) fn on_stored(&mut self, token: Token) {
        if let Some(at) = self.recording.iter().position(|(recording, _)| *recording == token) {
            self.durable = self.recording[at].1;
            self.recording.drain(..=at);
        }
    }
}

impl Osd {
    /// The store has just been mounted. Returns what the process registers with.
    pub(super) fn take_evidence(&mut self) -> DiskEvidence {
        self.views.durable = self.env.store.seen();
        if Bug::OldMetadataTrusted.is_planted() { DiskEvidence::default() } else { self.env.store.evidence() }
    }

    pub(super) fn mark(&self) -> DiskMark {
        if Bug::MarkNotReported.is_planted() {
            return DiskMark::default();
        }
        DiskMark::new(self.views.durable, self.env.store.durable_batch())
    }

    pub(super) fn on_view(&mut self, view: ClusterView) {
        if !self.views.is_admitted {
            self.views.early.apply(view);
            return self.admit_early_view();
        }
        if view.reservations.is_some() {
            self.env.reserved_blocks = None;
        }
        let changes_shares = view.shares.is_some() || !view.pgs.is_empty() || !view.pools.is_empty();
        if self.env.view.apply(view) {
            self.follow_view(changes_shares);
        }
    }

    pub(super) fn admit_early_view(&mut self) {
        let osd = self.env.me();
        let is_registered = self
            .views
            .early
            .osds
            .get(&osd)
            .is_some_and(|info| info.boot == self.env.config.boot || Bug::BootIdIgnored.is_planted());
        if !self.env.mounted || !is_registered {
            return;
        }
        if !self.views.early.continues(self.env.store.seen()) {
            // The leader has compared the evidence, but the watch may have reached a node that was rolled back.
            self.has_failed = true;
            return self.env.actions.push(Action::Fail(Rollback::MetadataOlder { osd }.to_string()));
        }
        self.views.is_admitted = true;
        self.env.view = std::mem::take(&mut self.views.early);
        self.follow_view(true);
    }

    /// R14.
    pub(super) fn record_position(&mut self, position: Position) {
        if position > self.env.store.seen() && !Bug::OldMetadataTrusted.is_planted() {
            let token = self.env.new_token();
            self.env.store.submit(token, StoreOp::Seen(position));
            self.views.recording.push_back((token, position));
        }
    }

    /// The watch of an OSD leaves most PGs out of barriers and merges (`Interest::Osd`). Doing the same here makes the
    /// core behave alike for every source of views, including the simulator.
    fn forget_foreign_pgs(&mut self) {
        let me = self.env.me();
        let ClusterView { barriers, merges, pgs, .. } = &mut self.env.view;
        for awaited in barriers.iter_mut().map(|it| &mut it.pgs).chain(merges.iter_mut().map(|it| &mut it.pgs)) {
            let first = awaited.first().copied();
            awaited.retain(|pg| Some(*pg) == first || pgs.get(pg).is_some_and(|config| config.is_member(me)));
        }
    }

    fn follow_view(&mut self, changes_shares: bool) {
        self.record_position(self.env.view.position());
        self.forget_foreign_pgs();
        self.env.space_wait.on_view(&self.env.view, self.env.now);
        self.relaying = Relaying::new(&self.env.view, self.env.now);
        if !self.env.store.is_format_2() {
            let token = self.env.new_token();
            self.env.store.submit(token, StoreOp::Upgrade);
        }
        if Bug::BootIdIgnored.is_planted()
            && let Some(info) = self.env.view.osds.get(&self.env.me())
        {
            self.env.net.pose_as(info.boot);
        }
        self.key_fetch.on_view(&mut self.env);
        if changes_shares {
            self.shares.on_view(&self.env.view, self.env.me());
        }
        self.wiping.on_view(self.env.me(), &self.env.view.wipes, self.env.now);
        self.refresh_pgs();
    }
}
