//! Local pools (docs/internals/locality.md): gives new volumes their slices, and tells the leader what should follow which
//! gateway. The leader's part is in node/locality.rs, and the choice of moves in planner/claims.rs.

use super::planner::Claim;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid};
use ashlar_types::locality::{DELAY_MAX, LocalPools, Slice};
use ashlar_types::split::placement_key;
use ashlar_types::{BLOCK_BYTES, CHUNK_BYTES, Epoch, LayerId, Name, OsdId, PgId, PoolId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// A volume's slice puts at most one part in this many of the pool's smallest OSD into each PG.
const OSD_PARTS: u64 = 8;

/// The host that a PG follows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Home {
    pub(crate) host: String,
    /// Whether its volumes have stayed there for long enough to get a copy.
    pub(crate) is_due: bool,
    /// Where they were before, the latest first.
    pub(crate) former: Vec<String>,
}

/// What an OSD has reported.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OsdSpace {
    /// Bytes, including those that are reserved.
    pub(crate) used: u64,
    /// Whether `used` may still include a copy that has moved away.
    pub(crate) is_shedding: bool,
}

impl ClusterState {
    pub(in crate::state) fn pool_set_local(&mut self, name: &Name, delay: Option<u64>) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        if delay > Some(DELAY_MAX) {
            return Err(invalid("the delay before a copy follows its volume can be at most one day"));
        }
        if delay.is_some() && (self.code_of(pool).is_some() || self.is_stretched(pool)) {
            let what = if self.is_stretched(pool) { "stretched" } else { "erasure coded" };
            return Err(invalid(format!(
                "pool {name} is {what}, so it cannot be local; use a replicated pool in one site"
            )));
        }
        self.pool_mut(pool).local_after = delay;
        self.done()
    }

    pub(crate) fn local_pools(&self) -> LocalPools {
        LocalPools(self.placement.pools.iter().filter_map(|(id, pool)| Some((*id, pool.value.local_after?))).collect())
    }

    /// Log entries depend on this rule, so it must not change within a level.
    pub(in crate::state) fn new_placement_key(&self, volume: VolumeId, pool: PoolId, size: u64) -> u64 {
        let hash = placement_key(self.cluster, volume);
        self.new_slice(pool, size, hash as u16).map_or(hash, Slice::key)
    }

    /// Whether the volume is older than its pool's rule or has outgrown its slice, and a new slice would hold it.
    pub(in crate::state) fn would_gain_slice(&self, volume: &Volume) -> bool {
        let backing = self.backing_of(volume);
        !Slice::of_key(backing.placement_key).is_some_and(|slice| slice.holds(volume.size))
            && self.new_slice(backing.pool, volume.size, 0).is_some_and(|slice| slice.holds(volume.size))
    }

    /// `None` if the pool is not local, or the volume needs all of it.
    fn new_slice(&self, pool: PoolId, size: u64, random: u16) -> Option<Slice> {
        let record = Some(&self.placement.pools[&pool].value).filter(|record| record.local_after.is_some())?;
        let pgs = record.info.pg_count.next_power_of_two().max(record.fixed_pgs.unwrap_or(0)).min(Slice::WIDTH_MAX);
        let smallest = self.osds_for(&record.scope).map(|osd| osd.capacity).filter(|bytes| *bytes > 0).min()?;
        let chunks_per_pg = 1u64 << (smallest / OSD_PARTS / u64::from(CHUNK_BYTES)).max(1).ilog2();
        let width = size.div_ceil(chunks_per_pg * u64::from(CHUNK_BYTES)).next_power_of_two();
        let width = u32::try_from(width).ok().map(|width| width.max(Slice::WIDTH_MIN)).filter(|width| *width < pgs)?;
        let mut users = vec![0u64; (pgs / width) as usize];
        for (pg, count) in self.volumes.census().slices.get(&pool).into_iter().flat_map(|slices| &slices.users) {
            users[(pg % pgs / width) as usize] += u64::from(*count);
        }
        let (place, _) = (0u32..).zip(users).min_by_key(|(_, users)| *users)?;
        // The higher bits decide which half of a PG gets the slice when the pool grows.
        let first = (random & !(pgs as u16 - 1)) | (place * width) as u16;
        Some(Slice::new(first, width, (chunks_per_pg * u64::from(width)).min(1 << 31) as u32))
    }

    /// The pools whose PGs differ in size, because some belong to slices. Their rule may have been removed since.
    pub(crate) fn sliced_pools(&self) -> impl Iterator<Item = PoolId> {
        self.volumes.census().slices.keys().copied()
    }

    /// What a review of all of them visits.
    pub(crate) fn locality_cost(&self) -> u64 {
        let cost = |(pool, slices): (&PoolId, &crate::state::volumes::census::Slices)| {
            slices.volumes.len() as u64 + u64::from(self.pg_count(*pool))
        };
        self.volumes.census().slices.iter().map(cost).sum()
    }

    fn slices(&self, pool: PoolId) -> impl Iterator<Item = (&VolumeId, &Slice)> {
        self.volumes.census().slices.get(&pool).into_iter().flat_map(|slices| &slices.volumes)
    }

    /// The indexes of the PGs that belong to a slice.
    pub(super) fn claimed_pgs(&self, pool: PoolId) -> BTreeSet<u32> {
        let users = self.volumes.census().slices.get(&pool).into_iter().flat_map(|slices| slices.users.keys());
        users.map(|hash| ashlar_types::view::pg_of_hash(*hash, self.pg_count(pool))).collect()
    }

    /// The host that each PG should follow: the one that has the most bytes of its volumes attached. A volume counts if
    /// all its attachments are on one host, and that host has an OSD.
    pub(crate) fn wanted_homes<'a>(
        &'a self,
        pool: PoolId,
        host_of: impl Fn(&'a str) -> &'a str,
    ) -> BTreeMap<PgId, &'a str> {
        let scope = self.scope_of(pool);
        let with_osds: BTreeSet<&str> = self.osds_for(&scope).map(|osd| osd.host.as_str()).collect();
        let mut votes: BTreeMap<(u32, &str), u64> = BTreeMap::new();
        for (id, slice) in self.slices(pool) {
            let Some(volume) = self.volumes.table().get(id) else { continue };
            let mut hosts = volume.own_attachments().map(|attachment| host_of(&attachment.gateway));
            let Some(host) = hosts.next().filter(|first| with_osds.contains(first) && hosts.all(|it| it == *first))
            else {
                continue;
            };
            for pg in slice.pgs(self.pg_count(pool)) {
                *votes.entry((pg, host)).or_default() += volume.size / u64::from(slice.width());
            }
        }
        let mut votes: Vec<_> = votes.into_iter().collect();
        // A later entry replaces an earlier one of its PG.
        votes.sort_by_key(|(_, bytes)| *bytes);
        votes.into_iter().map(|((index, host), _)| (PgId { pool, index }, host)).collect()
    }

    /// The member on the host that should lead the PG, unless it is its first member already.
    pub(crate) fn local_primary(&self, pg: PgId, host: &str) -> Option<(PgId, Epoch, OsdId)> {
        let (config, leaving) = (&self.placement.pgs[&pg].value, self.leaving(pg));
        let is_local = |osd: &OsdId| self.placement.osds[osd].value.info.host == host && !leaving.contains(osd);
        let osd = config.in_sync.iter().copied().find(|osd| is_local(osd) && self.is_up(*osd))?;
        let is_due = !is_local(&config.members[0])
            && config.epoch.0 < Epoch::MAX.0 - crate::state::placement::pgs::pg::EPOCHS_RESERVED;
        is_due.then_some((pg, config.epoch, osd))
    }

    /// The members that are giving up a copy.
    pub(crate) fn leaving_osds(&self) -> impl Iterator<Item = OsdId> {
        self.placement.places.turnovers.values().flat_map(|turnover| turnover.value.leaving.iter().copied())
    }

    /// By index, the PGs that belong to a slice. `blocks` counts each layer's blocks on all OSDs.
    pub(in crate::state) fn claims(
        &self,
        pool: PoolId,
        blocks: &BTreeMap<LayerId, u64>,
        homes: &BTreeMap<PgId, Home>,
        number_of: impl Fn(&str) -> Option<u32>,
    ) -> BTreeMap<u32, Claim> {
        let info = &self.placement.pools[&pool].value.info;
        let mut claims: BTreeMap<u32, Claim> = BTreeMap::new();
        for (id, slice) in self.slices(pool) {
            let backing = self.backing(*id);
            let stored: u64 = self.layers_in_use(backing.id).iter().filter_map(|layer| blocks.get(layer)).sum();
            let reserved = if backing.reserve.is_some() { self.describe(backing).size } else { 0 };
            // For a volume that has outgrown its slice, this is too much, which only makes moves more cautious.
            let bytes = (stored * u64::from(BLOCK_BYTES) / u64::from(info.replicas)).max(reserved);
            for pg in slice.pgs(info.pg_count) {
                claims.entry(pg).or_default().bytes += bytes / u64::from(slice.width());
            }
        }
        for (index, claim) in &mut claims {
            let Some(home) = homes.get(&PgId { pool, index: *index }) else { continue };
            (claim.home, claim.is_due) = (number_of(&home.host), home.is_due);
            claim.former = home.former.iter().filter_map(|host| number_of(host)).collect();
        }
        claims
    }

    /// Whether all PGs also hold chunks of ordinary volumes.
    pub(super) fn has_unsliced_volumes(&self, pool: PoolId) -> bool {
        self.volumes.census().volumes.of(pool)
            > self.volumes.census().slices.get(&pool).map_or(0, |slices| slices.volumes.len())
    }
}
