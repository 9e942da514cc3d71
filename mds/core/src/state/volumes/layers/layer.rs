//! Layers: which exist, and what lies below each (docs/internals/replication.md#layers-and-jobs). A volume's layers are
//! a tree: its top and its snapshots each name one, and what is read there is that layer and the chain of its parents,
//! the stack.
//! L1: a parent is older than its child, of the same volume, and frozen: nobody's top. L2: each layer is in the stack of a tip (the top, a
//! snapshot's layer, one on which clones stand, or the base of a non-persistent volume), or is being retired. L3: a layer that is being retired stays known until its volume's barrier has passed, and is in no stack.

use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, limit};
use ashlar_types::control::ControlError;
use ashlar_types::{IdSet, LayerId, PoolId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Bound;

pub(in crate::state) const LAYERS_MAX: usize = 2_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct LayerRecord {
    #[serde(rename = "v")]
    pub(in crate::state) volume: VolumeId,
    #[serde(rename = "p")]
    pub(in crate::state) parent: Option<LayerId>,
}

impl ClusterState {
    /// Whether the pool has room for so many more.
    pub(in crate::state) fn check_room_for_layers(&self, pool: PoolId, more: usize) -> Result<(), ControlError> {
        let all = self.volumes.layers.len();
        if all + more > LAYERS_MAX {
            self.wait_for_purge(None)?;
            let most = format!("a cluster can have at most {LAYERS_MAX}");
            return Err(limit(format!("cannot add {more} layers to the existing {all} layers: {most}")));
        }
        let in_pool = self.volumes.census.layers.of(pool);
        if let Some(most) = self.rules().layers_per_pool_max().filter(|most| in_pool + more > *most) {
            let most = format!("a pool can have at most {most}");
            return Err(limit(format!("cannot add {more} layers to the {in_pool} layers in the pool: {most}")));
        }
        Ok(())
    }

    pub(in crate::state) fn add_layer(&mut self, volume: VolumeId, parent: Option<LayerId>) -> LayerId {
        self.add_layer_in(self.backing(volume).pool, volume, parent)
    }

    /// The same for a volume that is not filed yet.
    pub(in crate::state) fn add_layer_in(
        &mut self,
        pool: PoolId,
        volume: VolumeId,
        parent: Option<LayerId>,
    ) -> LayerId {
        self.volumes.census.layers.add(pool);
        let id = LayerId(self.next.layer);
        self.next.layer += 1;
        self.volumes.layers.insert(id, LayerRecord { volume, parent });
        self.layer_made();
        id
    }

    /// A layer and what lies below it, in order.
    pub(in crate::state) fn stack(&self, top: LayerId) -> Vec<LayerId> {
        self.chain(top).collect()
    }

    pub(in crate::state) fn chain(&self, top: LayerId) -> impl Iterator<Item = LayerId> + '_ {
        let parent = |id: &LayerId| self.volumes.layers.get(id).expect("L2: what is in a stack exists").parent;
        std::iter::successors(Some(top), parent)
    }

    /// All layers of a volume that somebody reads.
    pub(in crate::state) fn layers_in_use(&self, id: VolumeId) -> BTreeSet<LayerId> {
        self.layers_below(self.tips(id))
    }

    /// All layers in the stacks of these.
    pub(in crate::state) fn layers_below(&self, tips: impl Iterator<Item = LayerId>) -> BTreeSet<LayerId> {
        let mut used = BTreeSet::new();
        for tip in tips {
            // Where a chain joins one that was followed before, the rest is known.
            for layer in self.chain(tip) {
                if !used.insert(layer) {
                    break;
                }
            }
        }
        used
    }

    /// The ids of the layers that a volume gives up, and those beside them, as far as no other layer of the pool has them. Told so
    /// generously, what PGs keep of the dead are the gaps between the living, however many there were. Those that other volumes are giving up
    /// count as living: what is still under way to them ends with the barriers of those.
    pub(in crate::state) fn retired_ids(&self, backing: &Backing) -> IdSet<LayerId> {
        let stays = |(id, layer): &(&LayerId, &LayerRecord)| {
            self.pool_of(layer) == backing.pool && !backing.retiring.contains(id)
        };
        let mut ids = IdSet::default();
        for layer in &backing.retiring {
            if ids.contains(*layer) {
                continue;
            }
            let before = self.volumes.layers.range(..layer).rfind(stays).map_or(0, |(id, _)| id.0);
            let behind = (Bound::Excluded(*layer), Bound::Unbounded);
            let after = self.volumes.layers.range(behind).find(stays).map_or(self.next.layer, |(id, _)| id.0);
            ids.insert(LayerId(before + 1), LayerId(after - 1));
        }
        ids
    }

    fn pool_of(&self, layer: &LayerRecord) -> PoolId {
        self.backing(layer.volume).pool
    }
}
