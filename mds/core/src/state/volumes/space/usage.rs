//! The space that volumes and pools use, given the blocks that OSDs report for each layer.

use crate::state::ClusterState;
use crate::state::volumes::backing::Backing;
use ashlar_types::control::{ControlError, PoolSpace, SpaceReport, SpaceUse};
use ashlar_types::{BLOCK_BYTES, LayerId, Name, OsdId, PoolId, Revision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// What a layer is to its volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Top,
    /// What a non-persistent volume falls back to.
    Base,
    Snapshot,
    Shared,
    Garbage,
}

/// One volume's share of the sums. It can follow a change of a layer's size without a look at the state.
///
/// Blocks are added with wrapping arithmetic, so that a decrease is an addition and no report can overflow a sum.
#[derive(Clone, Debug)]
pub(crate) struct VolumeUsage {
    pub(crate) pool: PoolId,
    pub(crate) size: u64,
    /// `None` if the volume is not listed.
    pub(crate) name: Option<Name>,
    pub(crate) is_promised: bool,
    /// Whether it is deleted, and kept for its clones.
    pub(crate) is_kept: bool,
    /// The blocks of all its layers.
    pub(crate) blocks: u64,
    /// Sorted.
    parts: Vec<(LayerId, Part)>,
    blocks_by_part: [u64; 5],
    reserved_bytes: u64,
}

impl VolumeUsage {
    pub(crate) fn add_blocks(&mut self, layer: LayerId, blocks: u64) {
        let first = self.parts.partition_point(|(other, _)| *other < layer);
        for (nth, (_, part)) in self.parts[first..].iter().take_while(|(other, _)| *other == layer).enumerate() {
            self.blocks_by_part[*part as usize] = self.blocks_by_part[*part as usize].wrapping_add(blocks);
            self.blocks = self.blocks.wrapping_add(if nth == 0 { blocks } else { 0 });
        }
    }

    pub(crate) fn used(&self) -> SpaceUse {
        let [top, base, snapshots, shared, garbage] = self.blocks_by_part.map(bytes);
        let (live, reserved) = (top.saturating_add(base), self.reserved_bytes.saturating_sub(top));
        SpaceUse { live, snapshots, shared, garbage, reserved }
    }
}

impl ClusterState {
    fn is_promised(&self, backing: &Backing) -> bool {
        let is_used = backing.has_volume() || backing.replaces().is_some();
        is_used && !backing.floor.closed && !self.volumes.census.expendable.contains(&backing.id)
    }

    pub(in crate::state) fn is_kept(&self, backing: &Backing) -> bool {
        !backing.has_volume() && backing.replaces().is_none() && !self.volumes.sources.contains_key(&backing.id)
    }

    /// `blocks` has the blocks of each layer on all OSDs together.
    pub(crate) fn volume_usage(&self, id: VolumeId, blocks: &BTreeMap<LayerId, u64>) -> Option<VolumeUsage> {
        let backing = self.backings().get(&id)?;
        let mut parts: Vec<_> = backing.retiring.iter().map(|layer| (*layer, Part::Garbage)).collect();
        let mut reserved_bytes = 0;
        if !backing.floor.closed {
            let shared: BTreeSet<LayerId> = backing.clones.keys().flat_map(|layer| self.chain(*layer)).collect();
            // A snapshot that is taken later freezes neither: it isn't taken of a volume that has a base.
            let (top, base) = (backing.top, self.mode_base(id));
            let is_frozen = |layer: &LayerId| *layer != top && Some(*layer) != base && !shared.contains(layer);
            parts.extend(self.layers_in_use(backing.id).into_iter().filter(is_frozen).map(|it| (it, Part::Snapshot)));
            parts.extend(shared.iter().map(|layer| (*layer, Part::Shared)));
            parts.extend([(top, Part::Top)].into_iter().chain(base.map(|base| (base, Part::Base))));
            reserved_bytes = bytes(self.reserved_blocks_of(backing));
        }
        parts.sort_unstable();
        let mut layers: Vec<LayerId> = parts.iter().map(|(layer, _)| *layer).collect();
        layers.dedup();
        let mut usage = VolumeUsage {
            pool: backing.pool,
            size: self.describe(backing).size,
            name: self.listed_volume(id).map(|volume| volume.name.clone()),
            is_promised: self.is_promised(backing),
            is_kept: self.is_kept(backing),
            blocks: 0,
            parts,
            blocks_by_part: [0; 5],
            reserved_bytes,
        };
        layers.into_iter().for_each(|layer| usage.add_blocks(layer, blocks.get(&layer).copied().unwrap_or(0)));
        Some(usage)
    }

    /// The sum of the sizes of a pool's volumes. It visits every volume.
    pub(super) fn promised_bytes(&self, pool: PoolId) -> u64 {
        let promised =
            self.volumes.table.iter().filter(|(backing, ..)| backing.pool == pool && self.is_promised(backing));
        promised.map(|(_, description, _)| description.size).fold(0, u64::saturating_add)
    }

    pub(crate) fn pool_space(&self, pool: PoolId, used: SpaceUse, promised_bytes: u64) -> PoolSpace {
        let members = self.placement.pgs().of_pool(pool).flat_map(|config| &config.members);
        let osds: BTreeSet<&OsdId> = members.collect();
        let capacity =
            osds.iter().map(|osd| self.placement.osds()[osd].value.info.capacity).fold(0u64, u64::saturating_add);
        PoolSpace {
            used,
            provisioned: self.raw_bytes(pool, promised_bytes),
            capacity: self.stretched_capacity(pool).unwrap_or(capacity),
            over_commit: self.placement.pool(pool).over_commit,
            retention: self.retention_of(pool),
            in_bin: self.raw_bytes(pool, self.bin_bytes_of(pool)),
        }
    }

    /// Computes everything anew. The leader answers requests from its ledger instead (node/ledger.rs).
    pub(crate) fn space_report(
        &self,
        name: Option<&Name>,
        blocks: &BTreeMap<LayerId, u64>,
    ) -> Result<SpaceReport, ControlError> {
        let wanted = name.map(|name| self.id_of_volume(name)).transpose()?;
        let mut report = SpaceReport::default();
        let mut pools: BTreeMap<PoolId, SpaceUse> = self.pool_ids().map(|pool| (pool, SpaceUse::default())).collect();
        for id in self.backings().keys() {
            let usage = self.volume_usage(*id, blocks).expect("it is listed in the table");
            let of_pool = pools.get_mut(&usage.pool).expect("a pool with volumes is not deleted");
            *of_pool = combine(*of_pool, usage.used(), u64::wrapping_add);
            if wanted.is_none_or(|wanted| wanted == *id) {
                report.volumes.push((*id, usage.used()));
            }
        }
        let space = |(pool, used)| (pool, self.pool_space(pool, used, self.promised_bytes(pool)));
        report.pools = pools.into_iter().map(space).collect();
        let orphans = blocks.iter().filter(|(layer, _)| !self.volumes.layers.contains_key(layer));
        report.orphaned = bytes(orphans.map(|(_, blocks)| *blocks).fold(0, u64::wrapping_add));
        Ok(report)
    }

    pub(crate) fn id_of_volume(&self, name: &Name) -> Result<VolumeId, ControlError> {
        Ok(self.volume(name)?.id())
    }

    pub(crate) fn volume_of_layer(&self, layer: LayerId) -> Option<VolumeId> {
        Some(self.volumes.layers.get(&layer)?.volume)
    }

    /// See [`VolumeTable::pop_changed`](crate::state::volumes::volume_table::VolumeTable::pop_changed).
    pub(crate) fn pop_changed_volume(&mut self) -> Option<VolumeId> {
        self.volumes.table.pop_changed()
    }

    pub(crate) fn stop_listing_changed_volumes(&mut self) {
        self.volumes.table.stop_listing_changes();
    }

    /// A reservation depends on its pool's replicas. If a pool has changed after `seen`, this lists the reserved volumes
    /// as changed, and advances `seen`.
    pub(crate) fn note_changed_pools(&mut self, seen: &mut Revision) {
        let modified = self.placement.pools().values().map(|pool| pool.modified).max().unwrap_or_default();
        if modified > std::mem::replace(seen, modified) {
            self.volumes.census.reserved.iter().for_each(|volume| self.volumes.table.note(*volume));
        }
    }
}

pub(crate) fn bytes(blocks: u64) -> u64 {
    blocks.saturating_mul(u64::from(BLOCK_BYTES))
}

/// Applies `operation` to each pair of figures.
pub(crate) fn combine(left: SpaceUse, right: SpaceUse, operation: fn(u64, u64) -> u64) -> SpaceUse {
    SpaceUse {
        live: operation(left.live, right.live),
        snapshots: operation(left.snapshots, right.snapshots),
        shared: operation(left.shared, right.shared),
        garbage: operation(left.garbage, right.garbage),
        reserved: operation(left.reserved, right.reserved),
    }
}
