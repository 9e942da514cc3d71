//! Reservations: volumes whose whole size every OSD keeps free for them, and how much more than there is the volumes of a pool may be promised.
//! The view says how many chunks of reserved volumes each PG serves; who keeps it keeps room for them (docs/decisions/033-reservations.md).
//! V1: what is reserved of a PG is the sum over the reserved volumes. V2: a volume that is being deleted, or only kept for its clones, has nothing
//! reserved. V3: a reservation is asked for until the leader has heard of all OSDs whether it is kept; a volume that was made with it cannot be
//! used before.

use crate::state::command::Verdict;
use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, Outcome, invalid, limit, unavailable};
use ashlar_types::control::{ControlError, ControlReply, OverCommit, Provision, SpaceUse};
use ashlar_types::view::{Reservations, place_chunk, reserved_blocks};
use ashlar_types::{CHUNK_BYTES, ChunkIndex, LayerId, Name, OsdId, PgId, PoolId, Revision, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Each OSD is told all of them with each change of one.
const RESERVED_VOLUMES_MAX: usize = 10_000;
/// 64 TiB: which PG serves a chunk is reckoned chunk by chunk.
const RESERVED_BYTES_MAX: u64 = 1 << 46;
const OVER_COMMIT_MAX: OverCommit = OverCommit(1_000_000);

/// What becomes of a volume whose space cannot be kept free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum OtherwiseIs {
    /// It was made with it.
    Gone,
    /// It was thin, or wants more than it had: so others keep what they have.
    Thin,
    /// It needs no more than before, or will not when what it has given up is freed.
    Kept,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Reserve {
    /// Whole chunks that its size takes.
    chunks: u32,
    /// `None`: all OSDs keep it. Else what they are asked for since the view of this revision.
    asked: Option<(Revision, OtherwiseIs)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Reserves {
    pub(in crate::state) modified: Revision,
    pub(in crate::state) chunks: BTreeMap<PgId, u64>,
}

/// What a request would take of each OSD, in blocks.
pub(crate) type Demand = BTreeMap<OsdId, u64>;

impl ClusterState {
    fn reserve_of(&self, volume: VolumeId) -> Option<Reserve> {
        self.backings().get(&volume)?.reserve
    }

    fn all_reserves(&self) -> impl Iterator<Item = (&VolumeId, Reserve)> {
        self.volumes.census.reserved.iter().filter_map(|id| Some((id, self.reserve_of(*id)?)))
    }

    pub(in crate::state) fn reservations_since(&self, revision: Revision) -> Option<Reservations> {
        let reserves = &self.volumes.reserves;
        let tops = self.volumes.census.reserved.iter().map(|volume| (*volume, self.backing(*volume).top));
        (reserves.modified > revision)
            .then(|| Reservations { chunks: reserves.chunks.clone(), volumes: tops.collect() })
    }

    pub(in crate::state) fn provision_of(&self, volume: VolumeId) -> Provision {
        match self.volumes.census.reserved.contains(&volume) {
            true if self.is_eager(volume) => Provision::Eager,
            true => Provision::Lazy,
            false => Provision::Thin,
        }
    }

    pub(in crate::state) fn is_reserving(&self, volume: VolumeId) -> bool {
        self.reserve_of(volume).is_some_and(|reserve| reserve.asked.is_some())
    }

    /// V3
    pub(in crate::state) fn is_being_created(&self, volume: VolumeId) -> bool {
        let asked = self.reserve_of(volume).and_then(|reserve| reserve.asked);
        asked.is_some_and(|(_, otherwise)| otherwise == OtherwiseIs::Gone)
    }

    /// Of a volume that has its space reserved, before it gets another size.
    pub(in crate::state) fn check_reserved_size(&self, volume: VolumeId, size: u64) -> Result<(), ControlError> {
        match self.provision_of(volume) {
            Provision::Thin => Ok(()),
            Provision::Lazy | Provision::Eager => check_bytes(size),
        }
    }

    /// Whether one more volume can have its space reserved.
    pub(in crate::state) fn check_reserve(&self, size: u64) -> Result<(), ControlError> {
        check_bytes(size)?;
        if self.volumes.census.reserved.len() >= RESERVED_VOLUMES_MAX {
            let most = format!("at most {RESERVED_VOLUMES_MAX} volumes of a cluster can have reserved space");
            return Err(limit(format!("{most}; use a thin volume")));
        }
        Ok(())
    }

    /// A new volume has its space reserved.
    pub(in crate::state) fn reserve_new(&mut self, volume: VolumeId) {
        self.set_reserve(volume, Some(OtherwiseIs::Gone));
    }

    /// A volume that is in use has its space reserved, if the OSDs can keep it.
    pub(in crate::state) fn reserve_or_stay_thin(&mut self, volume: VolumeId) {
        self.set_reserve(volume, Some(OtherwiseIs::Thin));
    }

    /// A thick volume has moved. If its reservation is short in the new pool, health says so.
    pub(in crate::state) fn reserve_in_any_case(&mut self, volume: VolumeId) {
        self.set_reserve(volume, Some(OtherwiseIs::Kept));
    }

    pub(in crate::state) fn volume_set(&mut self, name: &Name, provision: Provision) -> Outcome {
        let volume = self.open_volume(name)?;
        let id = volume.id();
        if self.is_being_created(id) {
            return Err(unavailable(format!("volume {name} is still being created")));
        }
        let was = self.provision_of(id);
        if provision == Provision::Eager && was != Provision::Eager {
            self.check_eager(volume)?;
        }
        match (was == Provision::Thin, provision == Provision::Thin) {
            (true, false) => {
                self.check_reserve(volume.size)?;
                self.reserve_or_stay_thin(id);
            }
            (false, true) => self.unreserve(id),
            (true, true) | (false, false) => {}
        }
        self.set_eager(id, provision == Provision::Eager);
        Ok(ControlReply::Volume(self.volume_info(&self.volumes.table[&id])))
    }

    /// The size of a volume, or the layer that takes its writes, is another one.
    pub(in crate::state) fn revise_reserve(&mut self, volume: VolumeId, wants_more: bool) {
        if let Some(reserve) = self.reserve_of(volume) {
            let otherwise = if wants_more { OtherwiseIs::Thin } else { OtherwiseIs::Kept };
            let otherwise = reserve.asked.map_or(otherwise, |(_, before)| before);
            self.set_reserve(volume, Some(otherwise));
        }
    }

    /// The view in which what is reserved changed last.
    pub(crate) fn reserves_modified(&self) -> Revision {
        self.volumes.reserves.modified
    }

    pub(in crate::state) fn unreserve(&mut self, volume: VolumeId) {
        self.set_eager(volume, false);
        self.set_reserve(volume, None);
    }

    fn set_reserve(&mut self, volume: VolumeId, otherwise: Option<OtherwiseIs>) {
        if let Some(before) = self.backing_mut(volume).reserve.take() {
            self.volumes.census.reserved.remove(&volume);
            self.volumes.reserves.modified = self.touch_view();
            for (pg, count) in self.chunks_by_pg(self.backing(volume), before.chunks) {
                let reserved = self.volumes.reserves.chunks.get_mut(&pg).expect("V1");
                *reserved -= count;
                if *reserved == 0 {
                    self.volumes.reserves.chunks.remove(&pg);
                }
            }
        }
        let Some(otherwise) = otherwise else { return };
        let since = self.touch_view();
        let chunks = chunks_of(self.volumes.table[&volume].size);
        for (pg, count) in self.chunks_by_pg(self.backing(volume), chunks) {
            *self.volumes.reserves.chunks.entry(pg).or_default() += count;
        }
        self.volumes.reserves.modified = since;
        self.volumes.census.reserved.insert(volume);
        self.backing_mut(volume).reserve = Some(Reserve { chunks, asked: Some((since, otherwise)) });
    }

    /// V1, after PGs have split. Both halves have the same members, so no OSD keeps more or less than before.
    pub(in crate::state) fn recount_reserves(&mut self, pool: PoolId) {
        let mut chunks = self.volumes.reserves.chunks.clone();
        chunks.retain(|pg, _| pg.pool != pool);
        for (id, reserve) in self.all_reserves().filter(|(id, _)| self.backing(**id).pool == pool) {
            for (pg, count) in self.chunks_by_pg(self.backing(*id), reserve.chunks) {
                *chunks.entry(pg).or_default() += count;
            }
        }
        if chunks != self.volumes.reserves.chunks {
            self.volumes.reserves.chunks = chunks;
            self.volumes.reserves.modified = self.touch_view();
        }
    }

    fn chunks_by_pg(&self, backing: &Backing, chunks: u32) -> BTreeMap<PgId, u64> {
        let (pool, key) = (backing.pool, backing.placement_key);
        let pg_count =
            self.placement.pools().get(&pool).expect("a pool with volumes is not deleted").value.info.pg_count;
        let mut counts = vec![0u64; pg_count as usize];
        (0..chunks).for_each(|index| counts[place_chunk(key, ChunkIndex(index), pg_count) as usize] += 1);
        let by_pg = (0..).zip(counts).filter(|(_, count)| *count > 0);
        by_pg.map(|(index, count)| (PgId { pool, index }, count)).collect()
    }

    /// What OSDs are asked to keep: volumes, since which view, and of whom it is asked. The leader tells by [`Verdict`] what it has heard.
    pub(crate) fn asked_reserves(&self) -> impl Iterator<Item = (VolumeId, Revision, BTreeSet<OsdId>)> {
        self.all_reserves().filter_map(|(id, reserve)| {
            let (since, _) = reserve.asked?;
            let pool = self.backing(*id).pool;
            let members = self.placement.pgs().of_pool(pool).flat_map(|config| &config.members);
            let up = members.copied().filter(|osd| self.is_up(*osd));
            Some((*id, since, up.collect()))
        })
    }

    pub(in crate::state) fn reserve_judged(&mut self, verdict: &Verdict) -> Outcome {
        let Verdict { volume, since, is_kept } = *verdict;
        let asked = self.reserve_of(volume).and_then(|reserve| reserve.asked);
        let Some((_, otherwise)) = asked.filter(|(of, _)| *of == since) else {
            return self.unchanged();
        };
        match (is_kept, otherwise) {
            (true, _) | (false, OtherwiseIs::Kept) => {
                self.backing_mut(volume).reserve.as_mut().expect("just seen").asked = None;
            }
            (false, OtherwiseIs::Thin) => self.unreserve(volume),
            (false, OtherwiseIs::Gone) => {
                self.unreserve(volume);
                self.close(volume);
            }
        }
        self.done()
    }

    /// What each member keeps free for so many chunks, but for the overlay, which goes by the size of its disk.
    fn blocks_for(&self, pool: PoolId, chunks: u64) -> u64 {
        reserved_blocks(chunks, self.code_of(pool), 0)
    }

    /// What making a volume takes; nothing of a pool that isn't there.
    pub(crate) fn demand_of_new(&self, pool: Option<&Name>, size: u64) -> Demand {
        let Ok(pool) = self.pool_for_volume(pool) else { return Demand::new() };
        let pgs: Vec<_> = self.placement.pgs().of_pool(pool).collect();
        // Where its chunks will be isn't known before it has an id. They spread evenly, the more there are the better.
        let chunks = u64::from(chunks_of(size.min(RESERVED_BYTES_MAX)));
        let each = chunks.div_ceil(pgs.len().max(1) as u64);
        let mut demand = Demand::new();
        for osd in pgs.iter().flat_map(|config| &config.members) {
            *demand.entry(*osd).or_default() += self.blocks_for(pool, each);
        }
        demand.values_mut().for_each(|blocks| *blocks = (*blocks).min(self.blocks_for(pool, chunks)));
        demand
    }

    /// What it takes that an existing volume has so many bytes reserved, beyond what it has reserved; and its top layer.
    pub(crate) fn demand_of_size(&self, name: &Name, size: u64) -> Option<(Demand, LayerId)> {
        let volume = self.volume(name).ok()?;
        let backing = self.backing_of(volume);
        let before = backing.reserve.map_or(0, |reserve| reserve.chunks);
        let mut demand = self.demand(backing, chunks_of(size.min(RESERVED_BYTES_MAX)));
        for (osd, blocks) in self.demand(backing, before) {
            let left = demand.entry(osd).or_default();
            *left = left.saturating_sub(blocks);
        }
        Some((demand, backing.top))
    }

    fn demand(&self, backing: &Backing, chunks: u32) -> Demand {
        let mut demand = Demand::new();
        for (pg, count) in self.chunks_by_pg(backing, chunks) {
            for osd in &self.placement.pgs()[&pg].value.members {
                *demand.entry(*osd).or_default() += self.blocks_for(pg.pool, count);
            }
        }
        demand
    }

    /// The top layer and the size of a volume that has its space reserved.
    pub(crate) fn reserved_top(&self, name: &Name) -> Option<(LayerId, u64)> {
        let volume = self.volume(name).ok()?;
        self.volumes.census.reserved.contains(&volume.id()).then_some((self.backing_of(volume).top, volume.size))
    }

    pub(crate) fn snapshot_size(&self, volume: &Name, snapshot: &Name) -> Option<u64> {
        Some(self.volume(volume).ok()?.snapshot(snapshot).ok()?.size)
    }

    pub(crate) fn size_of(&self, name: &Name) -> Option<u64> {
        Some(self.volume(name).ok()?.size)
    }

    pub(in crate::state) fn pool_set(&mut self, name: &Name, over_commit: Option<OverCommit>) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        check_over_commit(over_commit)?;
        self.set_over_commit(pool, over_commit);
        self.done()
    }

    /// Whether volumes of so many bytes more may be promised.
    pub(in crate::state) fn check_promise(&self, pool: PoolId, more: u64) -> Result<(), ControlError> {
        let Some(over_commit) = self.placement.pool(pool).over_commit else { return Ok(()) };
        let space = self.pool_space(pool, SpaceUse::default(), self.promised_bytes(pool));
        let most = self.usable_bytes(pool, over_commit.of(space.capacity));
        let promised = self.usable_bytes(pool, space.provisioned);
        if promised.saturating_add(more) <= most {
            return Ok(());
        }
        let name = &self.placement.pool(pool).info.name;
        let ratio = f64::from(over_commit.0) / 100.0;
        let in_bin = match self.usable_bytes(pool, space.in_bin) {
            0 => String::new(),
            bytes => format!(", including {bytes} for volumes in the bin (`bin purge` frees them),"),
        };
        Err(limit(format!(
            "cannot provision {more} more bytes in pool {name}: {promised} are already provisioned{in_bin} and its \
             over-commit ratio of {ratio} allows {most}; change the ratio with `pool set {name} --over-commit`"
        )))
    }

    /// Over all members.
    pub(super) fn reserved_blocks_of(&self, backing: &Backing) -> u64 {
        let replicas = u64::from(self.placement.pool(backing.pool).info.replicas);
        backing.reserve.map_or(0, |reserve| self.blocks_for(backing.pool, reserve.chunks.into()) * replicas)
    }

    pub(in crate::state) fn assert_reserves(&self) {
        let mut chunks: BTreeMap<PgId, u64> = BTreeMap::new();
        for (id, reserve) in self.all_reserves() {
            let volume = self.volumes.table.get(id).expect("V2: a volume with a reservation exists");
            assert!(!self.backing_of(volume).floor.closed, "V2: {} has nothing reserved", volume.name);
            assert!(reserve.chunks == chunks_of(volume.size), "all of {} is reserved", volume.name);
            for (pg, count) in self.chunks_by_pg(self.backing_of(volume), reserve.chunks) {
                *chunks.entry(pg).or_default() += count;
            }
        }
        assert!(chunks == self.volumes.reserves.chunks, "V1: what is reserved of PGs");
    }
}

fn check_bytes(size: u64) -> Result<(), ControlError> {
    match size > RESERVED_BYTES_MAX {
        true => Err(invalid("a volume can have at most 64 TiB reserved; a thin one can be larger")),
        false => Ok(()),
    }
}

pub(in crate::state) fn check_over_commit(over_commit: Option<OverCommit>) -> Result<(), ControlError> {
    match over_commit {
        Some(ratio) if ratio.0 == 0 || ratio > OVER_COMMIT_MAX => {
            Err(invalid("the over-commit ratio must be 0.01 to 10000; without one a pool has no limit".to_owned()))
        }
        _ => Ok(()),
    }
}

fn chunks_of(size: u64) -> u32 {
    u32::try_from(size.div_ceil(u64::from(CHUNK_BYTES))).expect("a volume's chunks have indexes of 32 bits")
}
