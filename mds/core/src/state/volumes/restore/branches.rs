//! Finds the layers of a moved volume that its stack does not name: those of the snapshots that a revert has left aside,
//! and all copies while the tail is incomplete (Q3).

use ashlar_types::lineage::{MoveRecord, StackRecord};
use ashlar_types::{LayerId, SnapshotId};
use std::collections::BTreeMap;

/// The layers that a lineage names.
#[derive(Default)]
pub(super) struct Tree {
    parents: BTreeMap<LayerId, Option<LayerId>>,
    pub(super) snapshots: BTreeMap<SnapshotId, LayerId>,
}

impl Tree {
    pub(super) fn of(stack: &StackRecord, moved: &MoveRecord) -> Tree {
        let Some(stack) = stack.layers() else { return Tree::default() };
        let below = stack.iter().skip(1).copied().map(Some).chain([None]);
        let branches = moved.branches.iter().filter_map(|(layer, step)| {
            Some((*layer, Some(LayerId(layer.0.checked_sub(*step)?)).filter(|parent| parent != layer)))
        });
        let layer_at = |position: usize| match position.checked_sub(stack.len()) {
            Some(branch) => moved.branches.get(branch).map(|(layer, _)| *layer),
            None => Some(stack[position]),
        };
        Tree {
            parents: branches.chain(stack.iter().copied().zip(below)).collect(),
            snapshots: moved.snapshots.iter().filter_map(|(id, at)| Some((*id, layer_at(*at as usize)?))).collect(),
        }
    }

    /// The stack of `tip`, top first, or `None` if the lineage does not name all of it.
    pub(super) fn stack(&self, tip: LayerId) -> Option<Vec<LayerId>> {
        let (mut layers, mut next) = (Vec::new(), Some(tip));
        while let Some(layer) = next {
            layers.push(layer);
            next = *self.parents.get(&layer)?;
        }
        Some(layers)
    }
}
