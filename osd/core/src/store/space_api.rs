//! What the OSD asks of the store about space: what is free, what the rest holds, and getting it back.

use super::api::{Accounting, Space};
use super::{Phase, Store};
use crate::policy::Policy;
use ashlar_types::LayerId;
use std::collections::BTreeSet;

impl<P: Policy> Store<P> {
    pub fn space(&self) -> Space {
        match &self.phase {
            Phase::Running(running) => running.space(&self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => Space::default(),
        }
    }

    /// How much volumes with reserved space may have here in all, and the layers that they write to. Until it is told that is nothing.
    pub fn set_reserved(&mut self, blocks: u64, layers: BTreeSet<LayerId>) {
        self.state.set_reserved(blocks, layers);
    }

    /// Whether space is on its way back, of what was overwritten or dropped. Sees to it that it is: to be called by who lacks it.
    pub fn reclaim(&mut self) -> bool {
        match &mut self.phase {
            Phase::Running(running) => running.reclaim(&mut self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }

    /// Has a checkpoint give back what was overwritten or dropped, but for what that costs an index page for each block.
    pub fn tidy(&mut self) {
        if let Phase::Running(running) = &mut self.phase {
            running.tidy(&mut self.state);
        }
    }

    /// Whether something was written since the last checkpoint began that may have replaced something.
    pub fn has_overwritten(&self) -> bool {
        self.state.reclaimable > 0
    }

    /// Whether layers or much of one were given up, and nothing is going on that a checkpoint would be in the way of.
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

    /// Blocks of data that a layer has here, over all PGs. Of those that were overwritten since the last checkpoint, both count.
    pub fn layer_blocks(&self, layer: LayerId) -> u64 {
        self.state.counts.of(layer)
    }

    /// Blocks of the layers of which that is another number than was told by this, at most `limit` of them; 0 of one that is gone.
    pub fn take_changed_layers(&mut self, limit: usize) -> Vec<(LayerId, u64)> {
        self.state.counts.take_changed(limit)
    }

    /// What [`Store::take_changed_layers`] gave was lost.
    pub fn on_changed_layers_lost(&mut self, told: &[(LayerId, u64)]) {
        self.state.counts.on_lost(told.iter().map(|(layer, _)| *layer));
    }

    /// Whether a discard may make so many index pages due without space for them: they replace others when the checkpoint ends.
    pub fn has_reserve_for(&self, pages: u64) -> bool {
        match &self.phase {
            Phase::Running(running) => running.has_reserve_for(pages, &self.state),
            Phase::New | Phase::Mounting(_) | Phase::Failed => false,
        }
    }
}
