//! The rules for the PGs of stretched pools (R21 and R22 in docs/internals/replication.md#two-sites). They only choose
//! among the configurations that R2 allows, so a mistake here costs availability and never a write.

use crate::state::{ClusterState, Outcome, mix};
use ashlar_types::layout::OsdPlace;
use ashlar_types::recovery::Fault;
use ashlar_types::sites::{RoundTrips, Sites};
use ashlar_types::view::PgConfig;
use ashlar_types::{OsdId, PgId, PoolId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the leader has found to differ from the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitesReview {
    pub primaries: Vec<(PoolId, String)>,
    pub round_trips: RoundTrips,
}

impl ClusterState {
    pub fn sites(&self) -> &Sites {
        &self.placement.sites
    }

    pub(in crate::state) fn is_stretched(&self, pool: PoolId) -> bool {
        self.placement.sites.pools.contains_key(&pool)
    }

    /// The preferred site comes first.
    pub(crate) fn site_names(&self) -> impl Iterator<Item = &str> {
        self.placement.sites.zones.iter().flatten().map(String::as_str)
    }

    pub(in crate::state) fn zone_of(&self, osd: OsdId) -> &str {
        self.placement.places.osds.get(&osd).map_or("", |place| &place.zone)
    }

    pub(in crate::state) fn zone_of_osds_on(&self, host: &str) -> Option<&str> {
        let zones = self.osds_known().filter(|osd| osd.host == host).map(|osd| self.zone_of(osd.id));
        zones.filter(|zone| !zone.is_empty()).last()
    }

    pub(crate) fn zone_of_host(&self, host: &str) -> Option<&str> {
        self.zone_of_osds_on(host).or_else(|| self.placement.sites.hosts.get(host).map(String::as_str))
    }

    pub(in crate::state) fn is_site_down(&self, zone: &str) -> bool {
        !self.osds_up().any(|(osd, _)| self.zone_of(osd) == zone)
    }

    pub(crate) fn pools_behind(&self, zone: &str) -> usize {
        self.placement.sites.pools.values().filter(|stretch| stretch.behind.contains(zone)).count()
    }

    fn count_in(&self, zone: &str, osds: &[OsdId]) -> usize {
        osds.iter().filter(|osd| self.zone_of(**osd) == zone).count()
    }

    /// The site that can serve the pool alone, if the other one cannot.
    fn only_complete_site(&self, pool: PoolId) -> Option<&str> {
        let behind =
            self.placement.sites.pools.get(&pool).map(|stretch| &stretch.behind).filter(|behind| behind.len() == 1)?;
        self.site_names().find(|zone| !behind.contains(*zone))
    }

    /// R22: the site that goes on if the two lose each other now.
    pub(crate) fn winning_site(&self) -> Option<&str> {
        self.site_names().min_by_key(|zone| {
            let mut configs = self.placement.sites.pools.keys().flat_map(|pool| self.placement.pgs.of_pool(*pool));
            let is_read_only = configs.any(|config| self.count_in(zone, &config.in_sync) < config.min_size.into());
            (self.pools_behind(zone), self.is_site_down(zone), is_read_only)
        })
    }

    /// Whether the other site may be cut off from the winner.
    pub(crate) fn may_be_partitioned(&self, winner: &str) -> bool {
        self.is_site_down(winner) || self.faults().keys().any(|fault| self.is_between_sites(*fault))
    }

    pub(super) fn is_between_sites(&self, (osd, fault): (OsdId, Fault)) -> bool {
        matches!(fault, Fault::CutFrom(peer) if self.zone_of(peer) != self.zone_of(osd))
    }

    /// R21: `running`, with the members that stay in sync although they are down.
    pub(super) fn keeping_complete_site(&self, config: &PgConfig, running: Vec<OsdId>) -> Vec<OsdId> {
        let Some(site) = self.only_complete_site(config.pg.pool).filter(|site| self.count_in(site, &running) == 0)
        else {
            return running;
        };
        config.in_sync.iter().copied().filter(|osd| running.contains(osd) || self.zone_of(*osd) == site).collect()
    }

    /// R21: whether a copy on `osd` has to wait for the other site, because only that is complete, and all its OSDs are
    /// down or `lost`.
    pub(in crate::state) fn awaits_complete_site(
        &self,
        pool: PoolId,
        osd: OsdId,
        is_lost: impl Fn(OsdId) -> bool,
    ) -> bool {
        let is_down = |site| self.osds_up().all(|(other, _)| self.zone_of(other) != site || is_lost(other));
        self.only_complete_site(pool).is_some_and(|site| self.zone_of(osd) != site && is_down(site))
    }

    /// R21: whether the pool has a complete site, and would have none with only the OSDs that stay.
    pub(in crate::state) fn loses_complete_site(&self, pool: PoolId, stays: impl Fn(OsdId) -> bool) -> bool {
        let stays_complete = |zone: &str| {
            self.placement
                .pgs
                .of_pool(pool)
                .all(|config| config.in_sync.iter().any(|osd| self.zone_of(*osd) == zone && stays(*osd)))
        };
        self.placement.sites.pools.get(&pool).is_some_and(|stretch| stretch.behind.len() < 2)
            && !self.site_names().any(stays_complete)
    }

    /// Whether R21 keeps this PG without a primary.
    pub(in crate::state) fn waits_for_site(&self, pg: PgId, in_sync: &[OsdId]) -> bool {
        self.is_stretched(pg.pool) && in_sync.iter().any(|osd| !self.is_up(*osd))
    }

    /// Whether a stretched PG would go on without this OSD, with too few members that are known to run to take writes.
    pub(crate) fn is_needed_for_stretched_writes(&self, osd: OsdId, is_running: impl Fn(OsdId) -> bool) -> bool {
        let mut configs = self.placement.pgs.of_member(osd).filter(|config| self.is_stretched(config.pg.pool));
        configs.any(|config| {
            let running = config.in_sync.iter().filter(|other| **other != osd && is_running(**other)).count();
            config.is_in_sync(osd) && (1..usize::from(config.min_size)).contains(&running)
        })
    }

    /// R20: whether the site of this leaving member has no in-sync copy that stays.
    pub(super) fn site_depends_on(&self, osd: OsdId, pg: PgId, in_sync: &[OsdId], leaving: &BTreeSet<OsdId>) -> bool {
        let zone = self.zone_of(osd);
        self.is_stretched(pg.pool)
            && self.placement.sites.admits(pg.pool, zone)
            && in_sync.iter().all(|other| leaving.contains(other) || self.zone_of(*other) != zone)
    }

    /// R22: the members that stay in sync, if the primary reaches none in the other site.
    pub(super) fn winning_half(&self, config: &PgConfig, winner: &str) -> Option<Vec<OsdId>> {
        let primary = config.primary.filter(|_| self.is_stretched(config.pg.pool))?;
        let mut far = config.in_sync.iter().filter(|osd| self.zone_of(**osd) != self.zone_of(primary)).peekable();
        if far.peek().is_none() || !far.all(|osd| self.are_cut_off(primary, *osd)) {
            return None;
        }
        let winner = self.only_complete_site(config.pg.pool).unwrap_or(winner);
        // A pool that is being stretched can still have members in a third zone.
        let site = if self.count_in(winner, &config.in_sync) > 0 { winner } else { self.zone_of(primary) };
        Some(config.in_sync.iter().copied().filter(|osd| self.zone_of(*osd) == site).collect())
    }

    /// The member that is meant to be the primary.
    pub(in crate::state) fn home(&self, pg: PgId, members: &[OsdId], in_sync: &[OsdId]) -> Option<OsdId> {
        let Some(stretch) = self.placement.sites.pools.get(&pg.pool) else { return members.first().copied() };
        // A primary beside a joining member catches it up without the link between the sites.
        let joining = members.iter().filter(|osd| !in_sync.contains(osd) && self.is_up(**osd));
        let mut zones = joining.map(|osd| self.zone_of(*osd)).chain([stretch.primaries.as_str()]);
        let zone = zones.find(|zone| self.count_in(zone, in_sync) > 0)?;
        let candidates = in_sync.iter().copied().filter(|osd| self.zone_of(*osd) == zone);
        candidates.min_by_key(|osd| mix(u64::from(pg.index) << 32 | u64::from(osd.0)))
    }

    fn lacks_copy(&self, zone: &str, config: &PgConfig) -> bool {
        config.in_sync.iter().all(|osd| self.zone_of(*osd) != zone)
    }

    fn lacks_any_copy(&self, zone: &str, pool: PoolId) -> bool {
        self.placement.pgs.of_pool(pool).any(|config| self.lacks_copy(zone, config))
    }

    fn zones_behind(&self, pool: PoolId) -> BTreeSet<String> {
        self.site_names().filter(|zone| self.lacks_any_copy(zone, pool)).map(str::to_owned).collect()
    }

    /// Whether the changed PGs alter which sites are behind, or have no primary. After a failure each PG sends its
    /// own commands, so visiting all PGs for each of them would stall the service.
    fn affects_sites(&self, pool: PoolId, changed: &BTreeMap<PgId, PgConfig>) -> bool {
        let own: Vec<&PgConfig> = changed.values().filter(|config| config.pg.pool == pool).collect();
        let differs = |zone: &str| {
            let lacks = own.iter().any(|config| self.lacks_copy(zone, config));
            if self.placement.sites.pools[&pool].behind.contains(zone) {
                !lacks && !self.lacks_any_copy(zone, pool)
            } else {
                lacks
            }
        };
        !own.is_empty() && (own.iter().any(|config| config.primary.is_none()) || self.site_names().any(differs))
    }

    /// Ends each command, so that the entry that takes a site's last copy out of sync also records the site as behind.
    pub(in crate::state) fn update_sites(&mut self) {
        let has_new_layout = self.layout_modified().0 == self.applied;
        if self.placement.sites.pools.is_empty() || !(has_new_layout || self.placement.pgs.modified().0 == self.applied)
        {
            return;
        }
        if has_new_layout {
            self.inherit_zones();
        }
        let changed = self.placement.pgs.since(Revision(self.applied - 1));
        let pools = self.placement.sites.pools.keys().copied();
        let affected: Vec<PoolId> =
            pools.filter(|pool| has_new_layout || self.affects_sites(*pool, &changed)).collect();
        for pool in affected {
            self.record_behind(pool);
            // This ends, because each round takes a member out of sync.
            while self.resume_waiting_pgs(pool) {
                self.record_behind(pool);
            }
        }
    }

    pub(in crate::state) fn record_behind(&mut self, pool: PoolId) {
        let behind = self.zones_behind(pool);
        if let Some(stretch) = self.placement.sites.pools.get_mut(&pool).filter(|stretch| stretch.behind != behind) {
            stretch.behind = behind;
            self.layout_changes();
        }
    }

    /// A disk that is added to a site's host would otherwise stay unused.
    fn inherit_zones(&mut self) {
        let unplaced = self.osds_known().filter(|osd| self.zone_of(osd.id).is_empty());
        let zones: Vec<_> =
            unplaced.filter_map(|osd| Some((osd.id, self.zone_of_host(&osd.host)?.to_owned()))).collect();
        for (osd, zone) in zones {
            self.set_place(osd, OsdPlace { zone, ..self.place(osd) });
        }
    }

    /// How many writable attachments each gateway holds in each stretched pool.
    pub(crate) fn stretched_attachments(&self) -> BTreeMap<(PoolId, &str), usize> {
        let mut counts = BTreeMap::new();
        let attached = self.volumes.census().attached.iter().map(|id| &self.volumes.table()[id]);
        for volume in attached.filter(|volume| self.is_stretched(self.backing_of(volume).pool)) {
            for attachment in volume.attachments.values().filter(|attachment| !attachment.read_only) {
                *counts.entry((self.backing_of(volume).pool, attachment.gateway.as_str())).or_default() += 1;
            }
        }
        counts
    }

    /// The primaries move with the next [`crate::state::Command::Rebalance`].
    pub(in crate::state) fn sites_review(&mut self, review: SitesReview) -> Outcome {
        for (pool, zone) in review.primaries {
            let is_site = self.site_names().any(|site| site == zone);
            if let Some(stretch) = self.placement.sites.pools.get_mut(&pool).filter(|_| is_site) {
                stretch.primaries = zone;
            }
        }
        self.placement.sites.round_trips = review.round_trips;
        self.layout_changes();
        self.done()
    }

    pub(in crate::state) fn assert_sites(&self) {
        assert!(
            self.placement.sites.zones.is_some() != self.placement.sites.pools.is_empty(),
            "sites exist while a pool is stretched"
        );
        for (id, stretch) in &self.placement.sites.pools {
            let pool = &self.placement.pools[id].value.info;
            assert!(pool.replicas.is_multiple_of(2), "R20: {id} has as many copies in each site");
            assert!(pool.min_size <= pool.replicas / 2, "R20: either site of {id} can take writes alone");
            assert!(stretch.behind == self.zones_behind(*id), "R21: the sites that lack a copy of {id} are recorded");
        }
    }
}
