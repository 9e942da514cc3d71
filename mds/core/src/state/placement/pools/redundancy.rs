//! The settings of a pool that follow by themselves from level 8, unless an operator has fixed them: `min_size` follows
//! the replicas, and the replicas of a local cluster's pool follow its drives.
//!
//! The pool's `min_size` is a target. A PG that has fewer members in sync keeps its lower value until it has enough
//! (`reconfigure` in pg.rs), so a rising target never stops writes.

use super::pool::{DEFAULT_POOL, PoolRecord};
use crate::state::{ClusterState, invalid};
use ashlar_types::control::{AUTOMATIC, ControlError};
use ashlar_types::erasure::Code;
use ashlar_types::layout::default_min_size;
use ashlar_types::view::OsdInfo;
use ashlar_types::{Level, PoolId};
use std::collections::BTreeSet;
use std::net::SocketAddr;

const AUTOMATIC_REPLICAS_MAX: u8 = 3;

impl ClusterState {
    pub(in crate::state) fn has_automatic_redundancy(&self) -> bool {
        self.level() >= Level::EIGHT
    }

    /// The pool's fixed `min_size` after a request that gives `asked`, and its `min_size` with these replicas.
    pub(in crate::state) fn next_min_size(
        &self,
        pool: PoolId,
        replicas: u8,
        asked: Option<u8>,
        is_stretched: bool,
    ) -> (Option<u8>, u8) {
        let default = default_min_size(replicas, self.code_of(pool), is_stretched);
        // R20: one site must be able to take writes alone.
        let most = if is_stretched { default } else { replicas };
        match (asked, self.placement.pools[&pool].value.fixed_min_size) {
            (Some(AUTOMATIC), _) | (None, None) => (None, default),
            (Some(asked), _) => (Some(asked), asked),
            (None, Some(fixed)) => (Some(fixed), fixed.min(most)),
        }
    }

    /// One replica on each running drive, up to three, and never fewer than the pool has.
    pub(in crate::state) fn automatic_replicas(&self, pool: PoolId) -> u8 {
        let drives = self.count_drives(pool, |osd| osd.up).min(AUTOMATIC_REPLICAS_MAX.into());
        self.placement.pools[&pool].value.info.replicas.max(drives as u8)
    }

    fn count_drives(&self, pool: PoolId, counts: impl Fn(&OsdInfo) -> bool) -> usize {
        let (drives, scope) = (self.drives(), self.scope_of(pool));
        let groups = self.osds_for(&scope).filter(|osd| counts(osd)).map(|osd| drives.disk_group(osd.id));
        groups.collect::<BTreeSet<_>>().len()
    }

    /// Called when an OSD comes up or is taken in.
    pub(in crate::state) fn grow_automatic_replicas(&mut self) {
        let can_grow = |pool: &&PoolRecord| {
            pool.has_automatic_replicas
                && pool.info.replicas < AUTOMATIC_REPLICAS_MAX
                && pool.info.replicas < self.automatic_replicas(pool.info.id)
        };
        let pools = self.placement.pools.values().map(|pool| &pool.value).filter(can_grow);
        for name in pools.map(|pool| pool.info.name.clone()).collect::<Vec<_>>() {
            // The drives were just counted. A refusal changes nothing, and must not keep the OSD from starting.
            let _ = self.set_copies(&name, Some(AUTOMATIC), None, None, false);
        }
    }

    /// The raise to level 8. Earlier levels did not record what an operator had chosen. A `min_size` above the default
    /// can only be a choice, while one below it is also what a pool was left with when it got more replicas.
    pub(in crate::state) fn adopt_automatic_redundancy(&mut self) {
        let is_on_loopback = |osd: &OsdInfo| osd.address.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback());
        let is_local_cluster = self.osds_known().all(is_on_loopback);
        for info in self.placement.pools.values().map(|pool| pool.value.info.clone()).collect::<Vec<_>>() {
            let (code, is_stretched) = (self.code_of(info.id), self.is_stretched(info.id));
            let default = default_min_size(info.replicas, code, is_stretched);
            // `ashlar up` gave its pool as many replicas as there were drives.
            let is_as_created = is_local_cluster
                && info.name.as_str() == DEFAULT_POOL
                && (code.is_none() && !is_stretched)
                && info.replicas < AUTOMATIC_REPLICAS_MAX
                && usize::from(info.replicas) == self.count_drives(info.id, |_| true);
            let modified = self.touch_view();
            let pool = self.placement.pools.get_mut(&info.id).expect("it was just listed");
            pool.value.has_automatic_replicas = is_as_created;
            pool.value.fixed_min_size = Some(info.min_size).filter(|min_size| *min_size > default);
            if info.min_size < default {
                (pool.modified, pool.value.info.min_size) = (modified, default);
                self.pgs_follow_min_size(info.id);
            }
        }
    }

    pub(in crate::state) fn pools_with_fixed_min_size(&self) -> BTreeSet<PoolId> {
        self.placement.pools.iter().filter(|(_, pool)| pool.value.fixed_min_size.is_some()).map(|(id, _)| *id).collect()
    }

    /// Refuses a `min_size` that an erasure-coded pool cannot have.
    pub(in crate::state) fn check_coded_min_size(&self, code: Code, min_size: u8) -> Result<(), ControlError> {
        let (k, shards) = (code.data(), code.shards());
        if !(k..=shards).contains(&min_size) {
            return Err(invalid(format!("min_size must be {k} to {shards} for erasure code {code}, not {min_size}")));
        }
        if min_size != k && !self.has_automatic_redundancy() {
            return Err(invalid(format!(
                "erasure code {code} has a min_size of {k} below level 8; run `ashlar upgrade finish` first"
            )));
        }
        Ok(())
    }
}
