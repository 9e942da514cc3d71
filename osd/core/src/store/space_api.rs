//! What the OSD asks of the store about space: what is free, what the rest holds, and getting it back.

use super::api::{Accounting, Space};
use super::{Phase, Store};
use ashlar_types::LayerId;
use std::collections::BTreeSet;

impl Store {
    pub fn space(&self) -> Space {
        match &self.phase {
            Phase::Running(running) => running.space(&self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => Space::default(),
        }
    }

    /// Sets the total blocks reserved on this disk, and the layers that may use them. Initially, none are reserved.
    pub fn set_reserved(&mut self, blocks: u64, layers: BTreeSet<LayerId>) {
        self.state.set_reserved(blocks, layers);
    }

    /// Starts to free overwritten and dropped blocks for a caller that lacks space. Returns whether any will be freed.
    pub fn reclaim(&mut self) -> bool {
        match &mut self.phase {
            Phase::Running(running) => running.reclaim(&mut self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }

    /// Requests a checkpoint that frees overwritten and dropped blocks, except where each would cost an index page.
    pub fn tidy(&mut self) {
        if let Phase::Running(running) = &mut self.phase {
            running.tidy(&mut self.state);
        }
    }

    /// Whether a write since the start of the last checkpoint may have replaced a block.
    pub fn has_overwritten(&self) -> bool {
        self.state.reclaimable > 0
    }

    /// Whether layers or a large part of one were dropped, and a checkpoint would delay no other work.
    pub fn has_dropped(&self) -> bool {
        match &self.phase {
            Phase::Running(running) => running.has_dropped(&self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }

    /// The index pages that the running checkpoint and the next one have to write.
    pub fn pages_due(&self) -> u64 {
        match &self.phase {
            Phase::Running(running) => running.pages_due(&self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => 0,
        }
    }

    /// Marks all free space as untrimmed. The store does not remember across a restart what it has freed and not trimmed.
    pub fn forget_trims(&mut self) {
        if let Phase::Running(running) = &mut self.phase {
            running.space.forget_trims();
        }
    }

    /// What the used space holds.
    pub fn accounting(&self) -> Accounting {
        match &self.phase {
            Phase::Running(running) => running.accounting(&self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => Accounting::default(),
        }
    }

    /// A layer's data blocks in all PGs. A block that was overwritten since the last checkpoint counts twice.
    pub fn layer_blocks(&self, layer: LayerId) -> u64 {
        self.state.counts.of(layer)
    }

    /// Returns up to `limit` block counts that have changed since they were last returned. A deleted layer has 0.
    pub fn take_changed_layers(&mut self, limit: usize) -> Vec<(LayerId, u64)> {
        self.state.counts.take_changed(limit)
    }

    /// Marks layers as changed again, after a report from [`Store::take_changed_layers`] was lost.
    pub fn on_changed_layers_lost(&mut self, reported: &[(LayerId, u64)]) {
        self.state.counts.on_lost(reported.iter().map(|(layer, _)| *layer));
    }

    /// Whether a discard may make so many index pages due without space for them: they replace others when the checkpoint ends.
    pub fn has_reserve_for(&self, pages: u64) -> bool {
        match &self.phase {
            Phase::Running(running) => running.has_reserve_for(pages, &self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }
}
