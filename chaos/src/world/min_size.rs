//! The operator changes a pool's replicas and `min_size` under load. What each PG must then have is worked out here, so
//! that the check of replies (R12 in verify.rs) does not depend on the metadata service being right.

use super::World;
use super::operator::pool_name;
use crate::features::Feature;
use crate::run::Reason;
use ashlar_types::control::{AUTOMATIC, ControlRequest};
use ashlar_types::rng::Rng;
use ashlar_types::view::{PgConfig, PoolInfo};

impl World {
    /// Fixes `min_size`, lets it follow again, or gives a replicated pool other replicas.
    pub fn change_redundancy(&mut self, rng: &mut Rng) {
        let name = pool_name();
        let Some(pool) = self.truth.pools.values().find(|pool| pool.name == name) else { return };
        let (least, all) = (self.truth.data_shards(pool.id), self.shape.replicas);
        // A pool that has been filled with fewer replicas has no room to get them back.
        let may_resize =
            self.shape.code.is_none() && self.shape.sites.is_none() && !self.shape.features.has(Feature::NearlyFull);
        let mut between = |low: u8, high: u8| rng.between(low.into(), high.into()) as u8;
        let (replicas, min_size) = match between(0, 3) {
            _ if may_resize && pool.replicas < all => (Some(all), None),
            0 | 1 if may_resize => (Some(between(1, all - 1)), None),
            2 => (None, Some(AUTOMATIC)),
            _ => (None, Some(between(least, pool.replicas))),
        };
        // `min_size` follows the replicas only from level 8.
        if self.is_operator_idle() && !self.awaits_raise() {
            self.trace(|| format!("the pool is to have replicas {replicas:?} and min_size {min_size:?}"));
            self.ask_as_operator(ControlRequest::PoolSetCopies { name, replicas, min_size, failure_domain: None });
        }
    }

    /// Checks the configurations that a step of the view has brought, each with the `min_size` that it had before.
    pub(super) fn check_min_sizes(&mut self, changed: &[(PgConfig, Option<u8>)]) {
        // Some planted bugs falsify the view.
        if self.plant.is_some() {
            return;
        }
        for (config, before) in changed {
            let Some(pool) = self.truth.pools.get(&config.pg.pool) else { continue };
            let wanted = if self.truth.is_min_size_fixed(pool.id) { pool.min_size } else { self.safe_min_size(pool) };
            // A step may combine several changes, so a PG is held to its former value only if the pool's never changes.
            let is_steady = !self.shape.features.has(Feature::MinSize) && self.shape.sites.is_none();
            let may_lag = config.in_sync.len() < wanted.into() && !(is_steady && before.is_some_and(|it| it >= wanted));
            if pool.min_size != wanted || config.min_size > wanted || (config.min_size < wanted && !may_lag) {
                let text = format!("R12: {config:?} of {pool:?} should have a min_size of {wanted}");
                return self.fail(Reason::Answers(text));
            }
        }
    }

    fn safe_min_size(&self, pool: &PoolInfo) -> u8 {
        match (self.truth.code_of(pool.id), pool.replicas) {
            // At level 7, `k` shards are enough for a write.
            (Some(code), _) if self.awaits_raise() => code.data(),
            (Some(code), shards) if shards == code.data() + 1 => code.data(),
            (Some(code), _) => code.data() + 1,
            (None, 1 | 2) => 1,
            (None, replicas) if self.truth.stretch(pool.id).is_some() => replicas / 2,
            (None, replicas) => replicas - 1,
        }
    }
}
