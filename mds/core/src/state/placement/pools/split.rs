//! Pools grow: PGs split in the order of their indexes, a few at a time, until the pool has its target (docs/decisions/057-pg-splits.md).
//! H1: a split skips one epoch; both halves go on with the next, with the same members and primary. OSDs rely on the gap to notice a split.
//! H2: only a PG with all members in sync splits: so none of them still has chunks from an earlier time as a member, which the
//!     split's promise would make look current.
//! H3: what the parent owes, the child owes too: barriers, merges, a scrub.

use crate::state::{ClusterState, Outcome, Revised, changed, invalid};
use ashlar_types::control::ControlReply;
use ashlar_types::split::{LAYERS_ASKED_MAX, PgTarget, parent_of};
use ashlar_types::view::PgConfig;
use ashlar_types::{Epoch, LayerId, Name, OsdId, PgId, PoolId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// PGs of one OSD that split in one step: each holds its requests for an activation.
const SPLITS_PER_OSD_MAX: u32 = 4;
/// Bounds what one step adds to the view.
const SPLITS_PER_STEP_MAX: u32 = 1024;
/// What the fullest OSD may hold, in percent of its share.
const BALANCE_PERCENT: u128 = 103;
/// No pool grows beyond this by itself, because the barriers and merges of a large volume involve all PGs of its pool.
const AUTOMATIC_MAX: u32 = 16_384;
/// An operator may ask for so many times the usual number of PGs. They never merge, so a slip could not be undone.
const FIXED_FACTOR_MAX: u32 = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Splits {
    /// By the child.
    pub(in crate::state) epochs: BTreeMap<PgId, Revised<Epoch>>,
    /// Of the last split.
    modified: Revision,
    /// When a doubling last began, which may raise a target that the view shows.
    pub(in crate::state) doubled: Revision,
}

/// How many PGs a pool needs on OSDs of these sizes: the usual number, or twice that where whole PGs could not be shared out within
/// [`BALANCE_PERCENT`]. From 34 copies for each OSD on they always can.
pub(in crate::state) fn pgs_needed(most: u32, sizes: &[u64], replicas: u8) -> u32 {
    let count = super::pool::pg_count_up_to(most, sizes.len(), replicas);
    let copies = u128::from(count) * u128::from(replicas);
    let total: u128 = sizes.iter().copied().map(u128::from).sum();
    let room: u128 = sizes.iter().map(|size| copies * u128::from(*size) * BALANCE_PERCENT / (100 * total.max(1))).sum();
    let is_all_everywhere = sizes.len() <= usize::from(replicas);
    if is_all_everywhere || room >= copies { count } else { most.min(count * 2) }
}

impl ClusterState {
    /// A doubling that has begun is finished: until then some PGs are twice as large as others, and placement counts all alike.
    pub(in crate::state) fn pg_target(&self, pool: PoolId, sizes: impl FnOnce() -> Vec<u64>) -> PgTarget {
        let (info, fixed) = (&self.placement.pools[&pool].value.info, self.placement.pools[&pool].value.fixed_pgs);
        let may_grow = info.pg_count < AUTOMATIC_MAX;
        let wanted =
            fixed.or_else(|| may_grow.then(|| pgs_needed(AUTOMATIC_MAX, &sizes(), info.replicas))).unwrap_or(0);
        PgTarget { count: wanted.max(info.pg_count.next_power_of_two()), is_fixed: fixed.is_some() }
    }

    pub(in crate::state) fn pg_count(&self, pool: PoolId) -> u32 {
        self.placement.pools[&pool].value.info.pg_count
    }

    pub(in crate::state) fn pool_set_pgs(&mut self, name: &Name, pgs: Option<u32>) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        let info = self.placement.pools[&pool].value.info.clone();
        let least = info.pg_count.next_power_of_two();
        let usual = super::pool::pg_count(self.osds_for(&self.scope_of(pool)).count(), info.replicas);
        let most = (usual * FIXED_FACTOR_MAX).max(least);
        if let Some(pgs) = pgs.filter(|pgs| !pgs.is_power_of_two() || !(least..=most).contains(pgs)) {
            return Err(invalid(format!(
                "pool {name} can't have {pgs} placement groups: it has {} and they cannot be merged; with these \
                 OSDs, choose a power of two from {least} to {most}",
                info.pg_count
            )));
        }
        let before = std::mem::replace(&mut self.pool_mut(pool).fixed_pgs, pgs);
        if before != pgs {
            self.layout_changes();
        }
        Ok(ControlReply::Pool(info))
    }

    /// The leader's next step: a pool, and how many PGs it is to have. Nothing splits on `full` OSDs, which would have to write the PG's
    /// directory anew.
    pub(crate) fn next_growth(&self, full: &BTreeSet<OsdId>) -> Option<(PoolId, u32)> {
        if self.placement.places.is_paused {
            return None;
        }
        self.pg_targets().into_iter().find_map(|(pool, PgTarget { count: target, .. })| {
            let mut splitting: BTreeMap<OsdId, u32> = BTreeMap::new();
            let mut has_room = |osd: &OsdId| {
                let count = splitting.entry(*osd).or_default();
                *count += 1;
                *count <= SPLITS_PER_OSD_MAX && !full.contains(osd)
            };
            let first = self.pg_count(pool);
            let children = (first..target.min(first + SPLITS_PER_STEP_MAX)).map(|index| PgId { pool, index });
            let may_split =
                |child: &PgId| self.ready_parent(*child).is_some_and(|p| p.members.iter().all(&mut has_room));
            children.take_while(may_split).last().map(|last| (pool, last.index + 1))
        })
    }

    /// H2
    fn ready_parent(&self, child: PgId) -> Option<&PgConfig> {
        let parent = &self.placement.pgs.get(&parent_of(child))?.value;
        let is_whole = parent.primary.is_some() && parent.in_sync.len() == parent.members.len();
        let has_epochs = parent.epoch.0 < Epoch::MAX.0 - crate::state::placement::pgs::pg::EPOCHS_RESERVED;
        (is_whole && has_epochs && self.leaving(parent.pg).is_empty()).then_some(parent)
    }

    /// As far as the PGs are still ready and no operator has set fewer meanwhile. The automatic target plays no part: its rule may
    /// change, what a log means may not.
    pub(in crate::state) fn pool_grow(&mut self, pool: PoolId, pgs: u32) -> Outcome {
        let Some(before) = self.placement.pools.get(&pool).map(|pool| pool.value.info.pg_count) else {
            return self.unchanged();
        };
        let target = self.placement.pools[&pool].value.fixed_pgs.unwrap_or(pgs);
        for child in (before..pgs.min(target)).map(|index| PgId { pool, index }) {
            let Some(parent) = self.ready_parent(child).cloned() else { break };
            self.split(parent, child);
        }
        if self.pg_count(pool) == before {
            return self.unchanged();
        }
        self.recount_reserves(pool);
        self.done()
    }

    /// For a restore: a split that the disks show and the backup lacks. `promised`: the most that an OSD has promised which is yet to split.
    pub(in crate::state) fn split_again(&mut self, child: PgId, promised: Epoch) {
        let parent = self.placement.pgs[&parent_of(child)].value.clone();
        self.pool_mut(child.pool).fixed_pgs.take_if(|count| *count <= child.index);
        self.split(PgConfig { epoch: parent.epoch.max(promised), ..parent }, child);
    }

    fn split(&mut self, whole: PgConfig, child: PgId) {
        let (parent, epoch, modified) = (whole.pg, whole.epoch.next(), self.touch_view());
        for pg in [parent, child] {
            self.placement
                .pgs
                .insert(pg, Revised { modified, value: PgConfig { pg, epoch: epoch.next(), ..whole.clone() } });
        }
        self.placement.splits.epochs.insert(child, Revised { modified, value: epoch });
        self.placement.splits.modified = modified;
        if child.index.is_power_of_two() {
            self.placement.splits.doubled = modified;
        }
        let pool = self.placement.pools.get_mut(&child.pool).expect("a pool with PGs is not deleted");
        (pool.modified, pool.value.info.pg_count) = (modified, child.index + 1);
        if let Some(value) = self.placement.places.turnovers.get(&parent).map(|turnover| turnover.value.clone()) {
            self.placement.places.turnovers.insert(child, Revised { modified, value });
        }
        self.coding(parent).cloned().into_iter().for_each(|coding| self.set_coding(child, coding));
        self.volumes.extend_to_child(parent, child);
        self.inherit_scrub(parent, child);
    }

    pub(in crate::state) fn layer_volumes(&self, layers: &[LayerId]) -> Outcome {
        if layers.len() > LAYERS_ASKED_MAX {
            return Err(invalid(format!("a request can name at most {LAYERS_ASKED_MAX} layers, not {}", layers.len())));
        }
        let key = |layer| Some(self.backing(self.volumes.layers().get(layer)?.volume).placement_key);
        Ok(ControlReply::LayerKeys(layers.iter().map(|layer| (*layer, key(layer))).collect()))
    }

    pub(in crate::state) fn splits_since(&self, revision: Revision) -> BTreeMap<PgId, Epoch> {
        let Splits { epochs, modified, .. } = &self.placement.splits;
        if *modified > revision { changed(epochs, revision, |epoch| *epoch) } else { BTreeMap::new() }
    }

    pub(in crate::state) fn assert_splits(&self) {
        for (child, epoch) in &self.placement.splits.epochs {
            for half in [parent_of(*child), *child] {
                assert!(self.placement.pgs[&half].value.epoch > epoch.value, "H1: {half} has gone on after the split");
            }
        }
        for (pool, Revised { value, .. }) in &self.placement.pools {
            assert!(
                value.fixed_pgs.is_none_or(|count| value.info.pg_count <= count),
                "{pool} has not grown beyond what was set"
            );
        }
    }
}
