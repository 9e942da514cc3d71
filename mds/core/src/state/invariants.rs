//! What must hold after every command. Called by the simulator and the tests after each, by the node after each snapshot.

use super::ClusterState;
use ashlar_types::Epoch;
use ashlar_types::view::PgConfig;
use std::collections::BTreeSet;

impl ClusterState {
    /// # Panics
    /// Where the state contradicts itself: our bug, never somebody's input.
    pub fn assert_invariants(&self) {
        assert!(self.view_revision.0 <= self.applied, "the view is not ahead of the log");
        for (id, pg) in self.placement.pgs().iter() {
            assert!(pg.value.pg == *id && pg.modified <= self.view_revision, "{id} is filed where it belongs");
            self.assert_pg(&pg.value);
        }
        for pool in self.placement.pools().values().map(|p| &p.value.info) {
            let of_pool = self.placement.pgs().of_pool(pool.id).count();
            assert!(of_pool == pool.pg_count as usize, "{} has all its PGs", pool.id);
            let lags =
                |config: &PgConfig| config.min_size < pool.min_size && config.in_sync.len() < pool.min_size.into();
            let mut configs = self.placement.pgs().of_pool(pool.id).filter(|config| config.epoch < Epoch::MAX);
            assert!(
                configs.all(|config| config.min_size == pool.min_size || lags(config) || config.primary.is_none()),
                "R12: a PG of {} has its pool's min_size, unless it has yet to get as many members",
                pool.id
            );
            assert!((1..=pool.replicas).contains(&pool.min_size), "R12: min_size lies within the copies");
        }
        self.assert_scrubs();
        self.monitoring.assert_bounded();
        self.assert_volumes();
        self.assert_merges();
        self.assert_splits();
        self.assert_reserves();
        self.assert_groups();
        self.assert_mirrors();
        self.assert_jobs();
        self.assert_migrations();
        self.assert_arrivals();
        self.assert_keys();
        self.assert_bin();
        self.assert_locks();
        self.assert_sources();
        self.assert_wipes();
        self.assert_modes();
        self.assert_records();
        self.assert_wipe_freed();
        self.assert_layout();
        self.assert_sites();
        self.assert_complete();
        self.assert_history();
        self.assert_barriers();
    }

    fn assert_pg(&self, config: &PgConfig) {
        let pg = config.pg;
        assert!(!config.in_sync.is_empty(), "R2: {pg} has an in-sync member");
        assert!(config.in_sync.iter().all(|m| config.is_member(*m)), "R2: in_sync of {pg} lies within its members");
        let distinct: BTreeSet<_> = config.members.iter().collect();
        assert!(distinct.len() == config.members.len(), "{pg} has each member once");
        assert!(config.epoch >= Epoch(1) && config.epoch <= Epoch::MAX, "epochs of {pg} begin at 1");
        assert!(self.coding(pg).map(|coding| coding.code) == self.code_of(pg.pool), "{pg} has its pool's code");
        self.coding(pg).into_iter().for_each(|coding| self.assert_coding(config, coding));
        if config.epoch == Epoch::MAX {
            return;
        }
        let up = config.in_sync.iter().filter(|m| self.is_up(**m)).count();
        if self.waits_for_site(pg, &config.in_sync) {
            assert!(config.primary.is_none(), "R21: {pg} serves nothing without its complete site");
            return assert!(self.survivors(config) == config.in_sync, "S1: {pg} waits only for its complete site");
        }
        let is_among_last = self.coding(pg).is_some() && config.in_sync.len() <= self.in_sync_min(pg.pool);
        assert!(up == 0 || up == config.in_sync.len() || is_among_last, "S1: {pg} waits for nobody known dead");
        match config.primary {
            Some(primary) => {
                assert!(config.is_in_sync(primary), "R2: the primary of {pg} is in sync");
                assert!(self.is_up(primary), "the primary of {pg} is up");
                assert!(self.is_present(primary, config.primary_boot), "R7: {pg} names its primary's present process");
            }
            None => assert!(up == 0, "{pg} has a primary where anybody can be it"),
        }
    }
}
