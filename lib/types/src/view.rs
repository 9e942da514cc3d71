//! The cluster view: what the metadata service publishes to OSDs and gateways, by revision.

use crate::capability::DataPath;
use crate::erasure::{Code, Coding};
use crate::hardware::{Drives, NO_DRIVES};
use crate::history::Position;
use crate::layout::{Layout, Turnover};
use crate::locality::Slice;
use crate::qos::Shares;
use crate::scrub::PgScrub;
use crate::wipe::{FreedWipes, Wipe};
use crate::{
    AttachmentId, BLOCKS_PER_CHUNK, BootId, ChunkIndex, ClusterId, Epoch, Generation, IdSet, LayerId, Name, OsdId,
    PgId, PoolId, Revision, StackRevision, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Everything that the data path needs to know of the cluster. Also a difference: [`ClusterView::apply`] takes a view that holds
/// only what changed since an earlier revision.
///
/// Implementations of `ashlar_client::Control` construct this structure, so new data goes into its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    pub cluster: ClusterId,
    pub revision: Revision,
    pub data_path: DataPath,
    pub osds: BTreeMap<OsdId, OsdInfo>,
    pub pools: BTreeMap<PoolId, PoolInfo>,
    pub pgs: BTreeMap<PgId, PgConfig>,
    /// Barriers not yet passed by all their PGs. Always complete, never a difference.
    pub barriers: Vec<Barrier>,
    /// Layers that are being merged into those above them. Always complete, like barriers.
    pub merges: Vec<Merge>,
    /// PGs that were scrubbed or are to be. Entries go only with their pool.
    pub scrubs: BTreeMap<PgId, PgScrub>,
    /// Complete; in a difference `None` if it is as before.
    pub reservations: Option<Reservations>,
    /// OSDs that have to wipe their free space. Always complete.
    pub wipes: Vec<Wipe>,
    /// Complete; in a difference `None` if it is as before.
    pub wipe_freed: Option<FreedWipes>,
    /// Complete; in a difference `None` if it is as before.
    pub layout: Option<Layout>,
    /// PGs whose members have changed. Entries go only with their pool. Of the same moment as `pgs`.
    pub turnovers: BTreeMap<PgId, Turnover>,
    /// PGs that were split from another, with the epoch of the split. Entries go only with their pool. Of the same moment as `pgs` and `pools`.
    pub splits: BTreeMap<PgId, Epoch>,
    /// When the [`Terms`](crate::export::Terms) of any attachment last changed; gateways ask for those of their own.
    pub terms_revision: Revision,
    /// Complete; in a difference `None` if it is as before.
    pub shares: Option<Shares>,
    /// Of the PGs of erasure-coded pools. Entries go only with their pool. Of the same moment as `pgs`.
    pub codings: BTreeMap<PgId, Coding>,
}

impl ClusterView {
    /// Takes over what `newer` holds. Ignored unless `newer` is of a later revision, so a late message does no harm.
    /// A view of metadata that was rolled back is ignored too (R14).
    pub fn apply(&mut self, newer: ClusterView) -> bool {
        if newer.revision <= self.revision || !newer.continues(self.position()) {
            return false;
        }
        self.cluster = newer.cluster;
        self.revision = newer.revision;
        self.data_path.apply(newer.data_path);
        self.osds.extend(newer.osds);
        self.pools.extend(newer.pools);
        for (pg, config) in newer.pgs {
            let known = self.pgs.get(&pg).map_or(Epoch(0), |c| c.epoch);
            assert!(config.epoch >= known, "R2: the epoch of {pg} went from {known} to {}", config.epoch);
            self.pgs.insert(pg, config);
        }
        self.barriers = newer.barriers;
        self.merges = newer.merges;
        self.wipes = newer.wipes;
        self.scrubs.extend(newer.scrubs);
        if newer.reservations.is_some() {
            self.reservations = newer.reservations;
        }
        if newer.wipe_freed.is_some() {
            self.wipe_freed = newer.wipe_freed;
        }
        self.turnovers.extend(newer.turnovers);
        self.splits.extend(newer.splits);
        self.terms_revision = newer.terms_revision;
        if newer.shares.is_some() {
            self.shares = newer.shares;
        }
        self.codings.extend(newer.codings);
        if let Some(layout) = newer.layout {
            self.remove_pools(&layout.deleted_pools);
            self.layout = Some(layout);
        }
        true
    }

    /// Whether the cluster has reached `level`.
    pub fn has_level(&self, level: crate::Level) -> bool {
        self.layout.as_ref().and_then(|layout| layout.level).is_some_and(|reached| reached >= level)
    }

    #[inline]
    pub fn drives(&self) -> &Drives {
        self.layout.as_ref().map_or(&NO_DRIVES, |layout| &layout.drives)
    }

    pub fn is_deleted(&self, pool: PoolId) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.deleted_pools.contains(&pool))
    }

    fn remove_pools(&mut self, deleted: &BTreeSet<PoolId>) {
        self.pools.retain(|pool, _| !deleted.contains(pool));
        self.pgs.retain(|pg, _| !deleted.contains(&pg.pool));
        self.scrubs.retain(|pg, _| !deleted.contains(&pg.pool));
        self.turnovers.retain(|pg, _| !deleted.contains(&pg.pool));
        self.splits.retain(|pg, _| !deleted.contains(&pg.pool));
        self.codings.retain(|pg, _| !deleted.contains(&pg.pool));
    }

    pub fn position(&self) -> Position {
        self.data_path.eras.last().map(|era| Position { revision: self.revision, era: era.id }).unwrap_or_default()
    }

    /// Whether the metadata that published this view has passed through `earlier`.
    pub fn continues(&self, earlier: Position) -> bool {
        earlier.is_in(&self.data_path.eras, self.revision)
    }

    /// `None`: the pool is replicated.
    pub fn code_of(&self, pool: PoolId) -> Option<Code> {
        self.codings.get(&PgId { pool, index: 0 }).map(|coding| coding.code)
    }

    /// How many of a pool's `replicas` members it takes to keep the data once: `k`, or 1 where each has all.
    pub fn data_shards(&self, pool: PoolId) -> u8 {
        self.code_of(pool).map_or(1, Code::data)
    }

    /// The `min_size` that the pool has from level 8, unless an operator has set another.
    pub fn default_min_size(&self, pool: &PoolInfo) -> u8 {
        crate::layout::default_min_size(pool.replicas, self.code_of(pool.id), self.stretch(pool.id).is_some())
    }

    pub fn is_min_size_fixed(&self, pool: PoolId) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.fixed_min_sizes.contains(&pool))
    }

    /// The PG that serves a chunk of a volume (docs/internals/replication.md#layers-and-jobs): by the volume's
    /// placement key, so that all layers of one volume meet in one PG.
    pub fn pg_of(&self, pool: PoolId, placement_key: u64, chunk: ChunkIndex) -> Option<PgId> {
        let pg_count = self.pools.get(&pool)?.pg_count;
        Some(PgId { pool, index: place_chunk(placement_key, chunk, pg_count) })
    }
}

/// What OSDs keep free for volumes that have their whole size reserved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    /// How many chunks of such volumes each PG serves; none is 0.
    pub chunks: BTreeMap<PgId, u64>,
    /// The volumes and their top layers.
    pub volumes: BTreeMap<VolumeId, LayerId>,
}

/// Blocks that are kept free for a chunk: its own, and its index pages twice, since a checkpoint writes new ones before it frees the old.
pub const RESERVED_BLOCKS_PER_CHUNK: u64 = BLOCKS_PER_CHUNK as u64 + 8;

/// What each member of a PG keeps free for so many chunks. In an erasure-coded PG that is a shard of each row and the
/// index pages of chunk and shards; `overlay_blocks` is the most that its overlay may take beside.
pub fn reserved_blocks(chunks: u64, code: Option<Code>, overlay_blocks: u64) -> u64 {
    let Some(code) = code else { return chunks * RESERVED_BLOCKS_PER_CHUNK };
    chunks * (u64::from(code.rows_per_chunk()) + 12) + overlay_blocks.min(chunks * u64::from(BLOCKS_PER_CHUNK))
}

/// Blocks that an OSD keeps free beside, if anything is reserved on it: what is overwritten is freed only after the new blocks are written, so a write
/// of a whole chunk, and one that waits for it, need room even where all that is reserved is full.
pub const RESERVED_HEADROOM_BLOCKS: u64 = 2 * BLOCKS_PER_CHUNK as u64;

/// Which of `pg_count` PGs serves a chunk. Linear hashing: growing `pg_count` by one splits exactly one PG in two.
pub fn place_chunk(placement_key: u64, chunk: ChunkIndex, pg_count: u32) -> u32 {
    assert!(pg_count > 0, "a pool has at least one PG");
    // The finalizer of splitmix64 (Steele, Lea, Flood 2014): spreads neighbouring chunks over all PGs.
    let mut x = placement_key.wrapping_add(u64::from(chunk.0).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let hash = (x ^ (x >> 31)) as u32;
    pg_of_hash(Slice::of_key(placement_key).map_or(hash, |slice| slice.confine(chunk, hash)), pg_count)
}

/// The PG of a hash, in a pool of `pg_count`.
pub fn pg_of_hash(hash: u32, pg_count: u32) -> u32 {
    let wide = pg_count.next_power_of_two();
    let slot = hash & (wide - 1);
    if slot < pg_count { slot } else { slot & (wide / 2 - 1) }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdInfo {
    pub id: OsdId,
    /// Of its present or last process; `BootId(0)` before its first.
    pub boot: BootId,
    pub up: bool,
    /// `HOST:PORT` of the data protocol.
    pub address: String,
    /// Failure domain, innermost but the OSD itself.
    pub host: String,
    /// Bytes.
    pub capacity: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolInfo {
    pub id: PoolId,
    pub name: Name,
    /// Members of each PG: copies, or `k + m` shards.
    pub replicas: u8,
    /// Writes need this many in-sync members (R12).
    pub min_size: u8,
    pub pg_count: u32,
}

/// The configuration of a PG. Changed only by a compare-and-set on `epoch` in the metadata service (R2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgConfig {
    pub pg: PgId,
    pub epoch: Epoch,
    pub members: Vec<OsdId>,
    /// Subset of `members`; never empty once the PG was active.
    pub in_sync: Vec<OsdId>,
    /// One of `in_sync`; `None` while none of them is up.
    pub primary: Option<OsdId>,
    /// The process that may serve this epoch (R7).
    pub primary_boot: BootId,
    pub min_size: u8,
}

impl PgConfig {
    #[inline]
    pub fn is_in_sync(&self, osd: OsdId) -> bool {
        self.in_sync.contains(&osd)
    }

    #[inline]
    pub fn is_member(&self, osd: OsdId) -> bool {
        self.members.contains(&osd)
    }

    /// Members that are not in sync, in order.
    pub fn joining(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.members.iter().copied().filter(|m| !self.is_in_sync(*m))
    }
}

/// The lowest generation that each attachment of a volume may have, and the lowest revision of its stack
/// (docs/internals/replication.md#fencing).
/// Floors only rise: [`Floor::raise`] takes the higher of each part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    pub stack_revision: StackRevision,
    /// Attachments older than this are refused unless `generations` lists them. Attachment ids rise.
    pub oldest_attachment: AttachmentId,
    pub generations: BTreeMap<AttachmentId, Generation>,
    /// The volume is being deleted: everything is refused.
    pub closed: bool,
    /// Describes the stack of `stack_revision`. Released positional formats have no room for it.
    #[serde(skip)]
    pub lineage: Option<Lineage>,
}

/// The layers of a volume, as an encoded [`StackRecord`](crate::lineage::StackRecord). Of two for one stack revision,
/// the newer one sorts last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage(pub Arc<[u8]>);

impl Floor {
    pub fn raise(&mut self, other: &Floor) {
        if (other.stack_revision, &other.lineage) > (self.stack_revision, &self.lineage) {
            self.lineage.clone_from(&other.lineage);
        }
        self.stack_revision = self.stack_revision.max(other.stack_revision);
        self.oldest_attachment = self.oldest_attachment.max(other.oldest_attachment);
        for (attachment, generation) in &other.generations {
            let lowest = self.generations.entry(*attachment).or_default();
            *lowest = (*lowest).max(*generation);
        }
        self.closed |= other.closed;
    }

    /// Whether a request of this attachment generation lies below the floor.
    pub fn fences(&self, attachment: AttachmentId, generation: Generation) -> bool {
        self.closed
            || match self.generations.get(&attachment) {
                Some(lowest) => generation < *lowest,
                None => attachment < self.oldest_attachment && attachment != AttachmentId::FROZEN,
            }
    }
}

/// What a PG refuses for good (docs/internals/replication.md#fencing). It only grows, and stays small however many
/// volumes come and go: of a volume that is gone only its place in a range of ids is kept
/// (docs/decisions/023-volumes-that-are-gone.md).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// Of volumes that are not gone.
    pub floors: BTreeMap<VolumeId, Floor>,
    /// Everything that names one of these volumes is refused.
    pub gone: IdSet<VolumeId>,
    /// Layers of which nothing is kept, and nothing taken any more.
    pub retired: IdSet<LayerId>,
}

impl Fences {
    pub fn raise(&mut self, other: &Fences) {
        self.gone.extend(&other.gone);
        self.retired.extend(&other.retired);
        // Only what `other` names is looked at: a PG may have 40,000 floors, and each barrier raises one.
        for (first, last) in other.gone.ranges() {
            while let Some(volume) = self.floors.range(first..=last).next().map(|(volume, _)| *volume) {
                self.floors.remove(&volume);
            }
        }
        for (volume, floor) in other.floors.iter().filter(|(volume, _)| !self.gone.contains(**volume)) {
            self.floors.entry(*volume).or_default().raise(floor);
        }
    }

    /// What of these is not in `known`: enough for somebody who has that.
    pub fn beyond(&self, known: &Fences) -> Fences {
        let is_new = |volume: VolumeId, floor: &Floor| {
            let mut raised = known.floors.get(&volume).cloned().unwrap_or_default();
            raised.raise(floor);
            !known.gone.contains(volume) && known.floors.get(&volume) != Some(&raised)
        };
        let floors = self.floors.iter().filter(|(volume, floor)| is_new(**volume, floor));
        Fences {
            floors: floors.map(|(volume, floor)| (*volume, floor.clone())).collect(),
            gone: self.gone.beyond(&known.gone),
            retired: self.retired.beyond(&known.retired),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.floors.is_empty() && self.gone.is_empty() && self.retired.is_empty()
    }

    /// The volumes that are gone or have a floor.
    pub fn volumes(&self) -> impl Iterator<Item = RangeInclusive<VolumeId>> {
        let gone = self.gone.ranges().map(|(first, last)| first..=last);
        gone.chain(self.floors.keys().map(|volume| *volume..=*volume))
    }

    /// Refuses the same requests, and takes less room.
    pub fn without_lineages(mut self) -> Fences {
        self.floors.values_mut().for_each(|floor| floor.lineage = None);
        self
    }

    /// The same in parts of at most `entries_max` floors, ranges and generations each (one floor is never parted).
    pub fn into_parts(self, entries_max: usize) -> Vec<Fences> {
        const RANGE_BYTES: usize = 16;
        let mut parts = vec![Fences::default()];
        let mut entries = 0;
        let mut part = |parts: &mut Vec<Fences>, count: usize| {
            if entries > 0 && entries + count > entries_max {
                parts.push(Fences::default());
                entries = 0;
            }
            entries += count;
            parts.len() - 1
        };
        for (first, last) in self.gone.ranges() {
            let at = part(&mut parts, 1);
            parts[at].gone.insert(first, last);
        }
        for (first, last) in self.retired.ranges() {
            let at = part(&mut parts, 1);
            parts[at].retired.insert(first, last);
        }
        for (volume, floor) in self.floors {
            let lineage_bytes = floor.lineage.as_ref().map_or(0, |lineage| lineage.0.len());
            let at = part(&mut parts, 1 + floor.generations.len() + lineage_bytes.div_ceil(RANGE_BYTES));
            parts[at].floors.insert(volume, floor);
        }
        parts
    }

    /// Whether a request of this attachment generation of the volume is to be refused.
    pub fn fences(&self, volume: VolumeId, attachment: AttachmentId, generation: Generation) -> bool {
        self.gone.contains(volume) || self.floors.get(&volume).is_some_and(|f| f.fences(attachment, generation))
    }
}

/// A floor that each named PG must make durable, and have no older write undecided, before the barrier is passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    pub id: u64,
    pub volume: VolumeId,
    pub floor: Floor,
    /// Where the volume is being deleted: it, and the ids beside it that no volume of its pool has or will have.
    pub gone: IdSet<VolumeId>,
    /// Layers whose chunks each PG drops with the floor, with the ids beside them, likewise.
    pub retire: IdSet<LayerId>,
    /// Those that have not passed it yet.
    pub pgs: Vec<PgId>,
}

/// A frozen layer that nobody names any more and that has one child: each named PG moves what it has of it into that child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    pub id: u64,
    pub volume: VolumeId,
    pub from: LayerId,
    /// Its child.
    pub into: LayerId,
    /// Those that are not done yet, in order.
    pub pgs: Vec<PgId>,
    /// Whether PGs merge while a member is out of sync, which then has to copy the moved blocks.
    // Released metadata snapshots store this struct by position, so the flags are stored beside it.
    #[serde(skip)]
    pub runs_degraded: bool,
    /// Whether the leader has seen no progress for a long time.
    #[serde(skip)]
    pub is_stalled: bool,
}

impl Merge {
    pub fn new(id: u64, volume: VolumeId, from: LayerId, into: LayerId, pgs: Vec<PgId>) -> Merge {
        Merge { id, volume, from, into, pgs, runs_degraded: false, is_stalled: false }
    }

    pub fn waits_for(&self, pg: PgId) -> bool {
        self.pgs.binary_search(&pg).is_ok()
    }
}

impl Barrier {
    /// What each of its PGs shall refuse.
    pub fn fences(&self) -> Fences {
        Fences {
            floors: BTreeMap::from([(self.volume, self.floor.clone())]),
            gone: self.gone.clone(),
            retired: self.retire.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floor_with(revision: u32, lineage: Option<&[u8]>) -> Floor {
        let lineage = lineage.map(|bytes| Lineage(bytes.into()));
        Floor { stack_revision: StackRevision(revision), lineage, ..Floor::default() }
    }

    #[test]
    fn a_floor_keeps_only_the_newest_lineage_of_its_own_stack_revision() {
        let rising = [floor_with(2, None), floor_with(2, Some(&[1])), floor_with(2, Some(&[2])), floor_with(3, None)];
        for (first, second) in (0..4).flat_map(|first| (0..4).map(move |second| (first, second))) {
            let mut floor = rising[first].clone();
            floor.raise(&rising[second]);
            assert_eq!(floor, rising[first.max(second)]);
        }
    }

    #[test]
    fn long_lineages_count_towards_the_size_of_a_part() {
        let floors = (0..10).map(|id| (VolumeId(id), floor_with(2, Some(&[1; 8000])))).collect();
        assert_eq!(Fences { floors, ..Fences::default() }.into_parts(1024).len(), 5);
    }

    #[test]
    fn growing_a_pool_by_one_splits_one_pg() {
        for count in 1..40 {
            for chunk in 0..500 {
                let old = place_chunk(7, ChunkIndex(chunk), count);
                let new = place_chunk(7, ChunkIndex(chunk), count + 1);
                assert!(new == old || new == count);
            }
        }
    }

    #[test]
    fn a_floor_fences_older_generations_and_unlisted_older_attachments() {
        let mut floor = Floor::default();
        assert!(!floor.fences(AttachmentId(1), Generation(1)));
        floor.raise(&Floor {
            oldest_attachment: AttachmentId(5),
            generations: BTreeMap::from([(AttachmentId(3), Generation(2))]),
            ..Floor::default()
        });
        assert!(floor.fences(AttachmentId(4), Generation(9)));
        assert!(floor.fences(AttachmentId(3), Generation(1)));
        assert!(!floor.fences(AttachmentId(3), Generation(2)));
        assert!(!floor.fences(AttachmentId(5), Generation(1)));
        assert!(!floor.fences(AttachmentId::FROZEN, Generation(0)), "what is frozen may be read by anybody");
        floor.closed = true;
        assert!(floor.fences(AttachmentId::FROZEN, Generation(0)));
    }

    #[test]
    fn fences_grow_by_what_is_new_in_whatever_parts() {
        let floor = |oldest| Floor {
            oldest_attachment: AttachmentId(oldest),
            generations: BTreeMap::from([(AttachmentId(3), Generation(oldest as u32))]),
            ..Floor::default()
        };
        let known = Fences {
            floors: (1..9).map(|v| (VolumeId(v), floor(1))).collect(),
            gone: IdSet::range(VolumeId(20), VolumeId(22)),
            retired: IdSet::range(LayerId(20), LayerId(22)),
        };
        assert!(known.beyond(&known).is_empty());
        let mut newer = known.clone();
        newer.floors.insert(VolumeId(2), floor(2));
        newer.retired.insert(LayerId(30), LayerId(30));
        newer.raise(&Fences { gone: IdSet::range(VolumeId(7), VolumeId(8)), ..Fences::default() });
        let difference = newer.beyond(&known);
        assert_eq!(difference.floors.len(), 1);
        for parts in [vec![newer.clone()], difference.into_parts(1), newer.clone().into_parts(3)] {
            let mut raised = known.clone();
            parts.iter().for_each(|part| raised.raise(part));
            assert_eq!(raised, newer);
        }
        assert!(!newer.floors.contains_key(&VolumeId(7)) && newer.fences(VolumeId(7), AttachmentId(9), Generation(9)));
        let mut late = newer.clone();
        late.raise(&Fences { floors: BTreeMap::from([(VolumeId(7), floor(1))]), ..Fences::default() });
        assert_eq!(late, newer, "the floor of a volume that is gone says nothing new");
    }

    #[test]
    fn chunks_spread_evenly_over_pgs() {
        let mut load = [0u32; 32];
        for chunk in 0..32_000 {
            load[place_chunk(99, ChunkIndex(chunk), 32) as usize] += 1;
        }
        assert!(load.iter().all(|n| (850..1150).contains(n)), "{load:?}");
    }
}
