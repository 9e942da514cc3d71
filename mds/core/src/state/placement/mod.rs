//! Where data is kept: OSDs, pools and the configurations of their PGs.

pub(super) mod moves;
pub(super) mod osds;
pub(super) mod pgs;
pub(super) mod pools;
mod restore;

use super::Revised;
use super::format::fields::stored_fields;
use ashlar_types::operations::Operations;
use ashlar_types::scrub::{PgScrub, ScrubCursor};
use ashlar_types::sites::Sites;
use ashlar_types::{JobId, Name, OsdId, PgId, PoolId, Revision};
use moves::layout::Places;
use moves::move_job::MoveRecord;
use osds::osd::OsdRecord;
use pgs::coded::Codings;
use pgs::pg_table::PgTable;
use pgs::scrub::Scrubs;
use pools::pool::PoolRecord;
use std::collections::BTreeMap;

pub(super) type Osds = BTreeMap<OsdId, Revised<OsdRecord>>;
pub(super) type Pools = BTreeMap<PoolId, Revised<PoolRecord>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Placement {
    osds: Osds,
    places: Places,
    pools: Pools,
    /// With the name that each had, for the wipe records that outlive it.
    deleted_pools: BTreeMap<PoolId, Name>,
    pgs: PgTable,
    codings: Codings,
    splits: pools::split::Splits,
    recovery: pgs::recovery::Recovery,
    complete: pgs::complete::CompleteCopies,
    scrubs: Scrubs,
    scrub_cursors: BTreeMap<PgId, ScrubCursor>,
    /// When each pool's scrub schedule began, in seconds since 1970.
    scrubs_since: BTreeMap<PoolId, u64>,
    operations: Revised<Operations>,
    sites: Sites,
}

stored_fields!(Placement {
    required osds,
    required places,
    required pools,
    required deleted_pools,
    required pgs,
    required codings,
    required splits,
    required recovery,
    optional complete,
    required scrubs,
    optional scrub_cursors,
    optional scrubs_since,
    optional operations,
    optional sites,
} except {});

impl Placement {
    pub(super) fn osds(&self) -> &Osds {
        &self.osds
    }

    pub(super) fn pools(&self) -> &Pools {
        &self.pools
    }

    pub(super) fn pgs(&self) -> &PgTable {
        &self.pgs
    }

    pub(super) fn pool(&self, pool: PoolId) -> &PoolRecord {
        &self.pools[&pool].value
    }

    pub(super) fn hosts_in_maintenance(&self) -> impl Iterator<Item = &String> {
        self.operations.value.maintenance.keys()
    }

    pub(super) fn move_jobs(&self) -> impl Iterator<Item = (&JobId, &MoveRecord)> {
        self.recovery.jobs.iter()
    }

    pub(super) fn scrub_changes(&self, revision: Revision) -> BTreeMap<PgId, PgScrub> {
        self.scrubs.since(revision)
    }

    /// Whether the last scrub of one of the pool's PGs found damage that it could not repair.
    pub(super) fn has_scrub_damage(&self, pool: PoolId) -> bool {
        let mut scrubs = self.pgs.of_pool(pool).filter_map(|config| self.scrubs.pgs.get(&config.pg));
        scrubs.any(|scrub| scrub.value.mismatches() > 0 || scrub.value.unrepaired_blocks() > 0)
    }

    /// Takes the tables that the reader of an old snapshot has converted.
    pub(super) fn load_converted(&mut self, osds: Osds, pools: Pools, codings: Codings) {
        (self.osds, self.pools, self.codings) = (osds, pools, codings);
    }
}

#[cfg(test)]
impl Placement {
    pub(super) fn insert_pg(&mut self, config: Revised<ashlar_types::view::PgConfig>) {
        self.pgs.insert(config.value.pg, config);
    }

    pub(super) fn places(&self) -> &Places {
        &self.places
    }

    pub(super) fn recovery(&self) -> &pgs::recovery::Recovery {
        &self.recovery
    }

    pub(super) fn sites(&self) -> &Sites {
        &self.sites
    }
}
