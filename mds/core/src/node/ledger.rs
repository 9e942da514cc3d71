//! The leader's sums over volumes and layers. They follow each report and each command, so that a request for space or
//! health does not visit every volume. A new leader begins with an empty ledger.

use crate::state::ClusterState;
use crate::state::usage::{VolumeUsage, bytes, combine};
use ashlar_types::control::{ControlError, SpaceReport, SpaceUse};
use ashlar_types::monitoring::PoolVolumes;
use ashlar_types::{LayerId, Name, PoolId, Revision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

const VOLUME_NAMES_MAX: usize = 5;

/// The volumes that a report of space lists.
#[derive(Clone, Copy)]
pub(super) enum Listed<'a> {
    None,
    One(&'a Name),
    All,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The blocks of each layer on all OSDs together.
    layers: BTreeMap<LayerId, u64>,
    /// The blocks of layers that belong to none of `volumes`.
    orphaned: u64,
    volumes: BTreeMap<VolumeId, VolumeUsage>,
    pools: BTreeMap<PoolId, PoolSums>,
    pools_seen: Revision,
    kept: u64,
}

#[derive(Default)]
struct PoolSums {
    used: SpaceUse,
    promised_bytes: u128,
    listed_bytes: u128,
    /// With ids, because a name may pass to another volume before both are updated.
    listed: BTreeSet<(Name, VolumeId)>,
}

impl Ledger {
    /// `blocks` wraps around for a layer that has shrunk.
    pub(super) fn add_blocks(&mut self, state: &ClusterState, layer: LayerId, blocks: u64) {
        match self.layers.get(&layer).map_or(blocks, |sum| sum.wrapping_add(blocks)) {
            0 => self.layers.remove(&layer),
            sum => self.layers.insert(layer, sum),
        };
        self.orphaned = self.orphaned.wrapping_add(blocks);
        // An entry that lacks the layer is outdated, and gets its blocks from `layers` when it is updated.
        let Some(usage) = state.volume_of_layer(layer).and_then(|volume| self.volumes.get_mut(&volume)) else { return };
        let (used, owned) = (usage.used(), usage.blocks);
        usage.add_blocks(layer, blocks);
        self.orphaned = self.orphaned.wrapping_sub(usage.blocks.wrapping_sub(owned));
        let pool = self.pools.entry(usage.pool).or_default();
        pool.used = combine(combine(pool.used, used, u64::wrapping_sub), usage.used(), u64::wrapping_add);
    }

    /// Updates the entries of up to `limit` volumes that commands have changed.
    pub(super) fn update(&mut self, state: &mut ClusterState, limit: usize) {
        state.note_changed_pools(&mut self.pools_seen);
        for _ in 0..limit {
            let Some(id) = state.pop_changed_volume() else { return };
            self.remove(id);
            if let Some(usage) = state.volume_usage(id, &self.layers) {
                self.insert(id, usage);
            }
        }
    }

    fn remove(&mut self, id: VolumeId) {
        let Some(usage) = self.volumes.remove(&id) else { return };
        self.orphaned = self.orphaned.wrapping_add(usage.blocks);
        self.kept -= u64::from(usage.is_kept);
        let pool = self.pools.entry(usage.pool).or_default();
        pool.used = combine(pool.used, usage.used(), u64::wrapping_sub);
        pool.promised_bytes -= u128::from(usage.size) * u128::from(usage.is_promised);
        if let Some(name) = usage.name {
            pool.listed_bytes -= u128::from(usage.size);
            pool.listed.remove(&(name, id));
        }
    }

    fn insert(&mut self, id: VolumeId, usage: VolumeUsage) {
        self.orphaned = self.orphaned.wrapping_sub(usage.blocks);
        self.kept += u64::from(usage.is_kept);
        let pool = self.pools.entry(usage.pool).or_default();
        pool.used = combine(pool.used, usage.used(), u64::wrapping_add);
        pool.promised_bytes += u128::from(usage.size) * u128::from(usage.is_promised);
        if let Some(name) = &usage.name {
            pool.listed_bytes += u128::from(usage.size);
            pool.listed.insert((name.clone(), id));
        }
        self.volumes.insert(id, usage);
    }

    /// Without the usage of OSDs.
    pub(super) fn report(&self, state: &ClusterState, listed: Listed) -> Result<SpaceReport, ControlError> {
        let entry = |(id, usage): (&VolumeId, &VolumeUsage)| (*id, usage.used());
        let volumes = match listed {
            Listed::None => Vec::new(),
            Listed::One(name) => {
                self.volumes.get_key_value(&state.id_of_volume(name)?).map(entry).into_iter().collect()
            }
            Listed::All => self.volumes.iter().map(entry).collect(),
        };
        let space = |pool| {
            let (used, promised) =
                self.pools.get(&pool).map(|sums| (sums.used, sums.promised_bytes)).unwrap_or_default();
            (pool, state.pool_space(pool, used, saturated(promised)))
        };
        let pools = state.pool_ids().map(space).collect();
        Ok(SpaceReport { volumes, pools, orphaned: bytes(self.orphaned), osds: Vec::new() })
    }

    pub(super) fn layer_blocks(&self) -> &BTreeMap<LayerId, u64> {
        &self.layers
    }

    pub(super) fn pool_volumes(&self, pool: PoolId) -> PoolVolumes {
        let Some(PoolSums { listed, .. }) = self.pools.get(&pool) else { return PoolVolumes::default() };
        let names = listed.iter().take(VOLUME_NAMES_MAX).map(|(name, _)| name.clone()).collect();
        PoolVolumes { count: listed.len() as u64, names }
    }

    /// The number of listed volumes, and the sum of their sizes.
    pub(super) fn listed_totals(&self) -> (u64, u64) {
        let count: usize = self.pools.values().map(|pool| pool.listed.len()).sum();
        (count as u64, saturated(self.pools.values().map(|pool| pool.listed_bytes).sum()))
    }

    /// The number of deleted volumes that are kept for their clones.
    pub(super) fn kept(&self) -> u64 {
        self.kept
    }
}

fn saturated(bytes: u128) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
