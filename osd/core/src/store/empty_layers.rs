//! Tracks which of a few layers have no chunk on this disk. The directories are searched once for each layer. From then
//! on, only the creation of a chunk touches the set, so neither overwrites nor idle layers cost anything.

use super::Store;
use super::directory::Directory;
use super::state::State;
use ashlar_types::{ChunkId, ChunkIndex, LayerId};
use std::collections::BTreeSet;

impl Store {
    /// Adds those of `layers` that have no chunk to [`Store::empty_layers`]. The store must be mounted.
    pub fn watch_layers(&mut self, mut layers: BTreeSet<LayerId>) {
        for (_, mem) in self.state.pgs.iter() {
            remove_present(&mem.directory, &mut layers);
        }
        self.state.empty_layers.extend(layers);
    }

    pub fn unwatch_layer(&mut self, layer: LayerId) {
        self.state.empty_layers.remove(&layer);
    }

    /// The watched layers in which nothing was written, discarded or pushed. Undecided writes count.
    pub fn empty_layers(&self) -> &BTreeSet<LayerId> {
        &self.state.empty_layers
    }
}

impl State {
    pub(super) fn assert_empty_layers(&self) {
        let mut empty = self.empty_layers.clone();
        self.pgs.iter().for_each(|(_, mem)| remove_present(&mem.directory, &mut empty));
        assert_eq!(empty, self.empty_layers, "an empty layer has no chunk");
    }
}

/// Skips ahead in both sorted sets. New layers have the highest ids, so one search usually settles all of them.
fn remove_present(directory: &Directory, layers: &mut BTreeSet<LayerId>) {
    let mut next = layers.first().copied();
    while let Some(layer) = next {
        let before = layer.0.checked_sub(1).map(|id| ChunkId { layer: LayerId(id), index: ChunkIndex(u32::MAX) });
        let Some(found) = directory.iter_after(before).next().map(|entry| entry.chunk().layer) else { return };
        layers.remove(&found);
        next = layers.range(found..).next().copied();
    }
}
