//! Finds the chunks that a merge has dropped at some members and not at others. A member that lacks one is ahead.

use crate::state::ClusterState;
use crate::state::restore::PoolFences;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::PgConfig;
use ashlar_types::{ChunkId, ChunkIndex, LayerId, OsdId, Version, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The newest committed version of each chunk, ordered so that the layers of one place in a volume are adjacent.
type Newest = BTreeMap<(Option<VolumeId>, ChunkIndex, LayerId), Version>;

/// The lower and the upper layer of each merge that is undecided on some disk.
pub(in crate::state) fn begun_merges(surveys: &[Survey]) -> BTreeMap<LayerId, LayerId> {
    let merging = surveys.iter().flat_map(|survey| survey.pgs.values()).flat_map(|copy| &copy.merging);
    merging.map(|(lower, (upper, _))| (lower.layer, upper.layer)).collect()
}

impl ClusterState {
    /// The volumes with a snapshot that was deleted after the backup, and whose layer is partly merged.
    pub(in crate::state) fn volumes_with_emptied_snapshots(
        &self,
        begun: &BTreeMap<LayerId, LayerId>,
        fences: &PoolFences,
    ) -> BTreeSet<VolumeId> {
        let has_snapshot = |layer: &LayerId| {
            let volume = self.volumes.table.get(&self.volumes.layers.get(layer)?.volume)?;
            let backing = self.backing_of(volume);
            let is_live = !backing.floor.closed && !fences.get(&backing.pool)?.retired.contains(*layer);
            (is_live && volume.snapshots.values().any(|snapshot| snapshot.layer == *layer)).then_some(volume.id())
        };
        begun.keys().filter_map(has_snapshot).collect()
    }

    /// `is_complete`: every disk was surveyed and is current, so an in-sync member is among those with the newest promise.
    pub(in crate::state) fn merged_chunks(
        &self,
        copies: &[(OsdId, &PgSurvey)],
        is_complete: bool,
    ) -> BTreeSet<ChunkId> {
        let copies = || copies.iter().map(|(_, copy)| *copy);
        // A later epoch may have rolled the merge back.
        let is_committed = |(upper, merge): &(ChunkId, Version)| {
            copies().filter_map(|copy| copy.committed.get(upper)).any(|at| at.epoch() == merge.epoch() && at >= merge)
        };
        let prepared = copies().flat_map(|copy| &copy.merging);
        let mut merged: BTreeSet<_> =
            prepared.filter(|(_, write)| is_committed(write)).map(|(lower, _)| *lower).collect();
        if !is_complete {
            return merged;
        }
        // A member may also have been absent, or be catching up. An in-sync member has the newest version of every
        // chunk, so a chunk that none of the members with that version has is gone from the PG.
        let promised = copies().map(|copy| copy.promised).max();
        let current: Vec<&PgSurvey> = copies().filter(|copy| Some(copy.promised) == promised).collect();
        let mut newest = self.newest_by_place(&current);
        // A joining member may be the last to have a chunk of a retired layer.
        newest.retain(|(.., layer), _| copies().all(|copy| !copy.fences.retired.contains(*layer)));
        let is_merged = |lower: &ChunkId| {
            self.chunks_above(*lower, &newest).any(|(upper, version)| {
                current.iter().all(|copy| !copy.has(upper, version) || !copy.committed.contains_key(lower))
            })
        };
        let held = copies().flat_map(|copy| copy.committed.keys().copied());
        merged.extend(
            held.filter(|chunk| current.iter().any(|copy| !copy.committed.contains_key(chunk))).filter(is_merged),
        );
        merged
    }

    /// The members that hold a chunk which the in-sync members have merged without them. The restored metadata may not
    /// know of that merge, and a join would take the chunk for a write that the others have lost (R16).
    pub(in crate::state) fn behind_merges(&self, config: &PgConfig, copies: &[(OsdId, &PgSurvey)]) -> Vec<OsdId> {
        let (in_sync, joining): (Vec<_>, Vec<_>) = copies
            .iter()
            .copied()
            .filter(|(osd, _)| config.is_member(*osd))
            .partition(|(osd, _)| config.is_in_sync(*osd));
        if joining.is_empty() {
            return Vec::new();
        }
        let in_sync: Vec<&PgSurvey> = in_sync.into_iter().map(|(_, copy)| copy).collect();
        let newest = self.newest_by_place(&in_sync);
        let is_merged = |(lower, at): (&ChunkId, &Version)| {
            in_sync.iter().any(|copy| !copy.committed.contains_key(lower) && !copy.fences.retired.contains(lower.layer))
                && self.chunks_above(*lower, &newest).any(|(_, version)| version > *at)
        };
        joining.into_iter().filter(|(_, copy)| copy.committed.iter().any(is_merged)).map(|(osd, _)| osd).collect()
    }

    fn newest_by_place(&self, copies: &[&PgSurvey]) -> Newest {
        let mut newest = Newest::new();
        for (chunk, version) in copies.iter().flat_map(|copy| &copy.committed).filter(|(_, v)| **v != Version::NONE) {
            let known = newest.entry((self.volume_of(*chunk), chunk.index, chunk.layer)).or_default();
            *known = (*known).max(*version);
        }
        newest
    }

    /// The chunks that `lower` may have been merged into. The backup need not know their layers.
    fn chunks_above(&self, lower: ChunkId, newest: &Newest) -> impl Iterator<Item = (ChunkId, Version)> {
        let of =
            move |volume| newest.range((volume, lower.index, lower.layer)..=(volume, lower.index, LayerId(u64::MAX)));
        let found = of(self.volume_of(lower)).chain(of(None)).filter(move |((.., layer), _)| *layer > lower.layer);
        found.map(|((_, index, layer), version)| (ChunkId { layer: *layer, index: *index }, *version))
    }

    fn volume_of(&self, chunk: ChunkId) -> Option<VolumeId> {
        self.volumes.layers.get(&chunk.layer).map(|layer| layer.volume)
    }
}
