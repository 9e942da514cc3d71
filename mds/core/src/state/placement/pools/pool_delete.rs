//! Deleting a pool. A tombstone stays for good: views are differences, and an OSD may return after any time with
//! chunks of the pool. Pool ids are never reused, so a tombstone cannot match a later pool.

use crate::state::volumes::backing::Backing;
use crate::state::{ClusterState, Outcome, unavailable, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::recovery::MoveGoal;
use ashlar_types::{Name, PgId, PoolId};

impl ClusterState {
    pub(in crate::state) fn pool_delete(&mut self, name: &Name) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        self.check_pool_unused(pool, name)?;
        for pg in (0..self.pg_count(pool)).map(|index| PgId { pool, index }) {
            self.placement.pgs.remove(pg);
            self.placement.codings.pgs.remove(&pg);
            self.placement.splits.epochs.remove(&pg);
            self.placement.scrubs.pgs.remove(&pg);
            self.placement.scrub_cursors.remove(&pg);
            self.placement.places.turnovers.remove(&pg);
            self.placement.recovery.runners_up.remove(&pg);
            self.placement.complete.remove(&pg);
        }
        self.end_jobs_like(MoveGoal::Replicas(pool));
        self.placement.recovery.jobs.values_mut().for_each(|job| job.moving.retain(|pg| pg.pool != pool));
        self.placement.pools.remove(&pool);
        self.forget_stretch(pool);
        self.placement.scrubs_since.remove(&pool);
        self.layout_changes();
        self.placement.deleted_pools.insert(pool, name.clone());
        self.done()
    }

    fn check_pool_unused(&self, pool: PoolId, name: &Name) -> Result<(), ControlError> {
        let refusal = format!("cannot delete pool {name}");
        let is_used = |backing: &Backing| backing.pool == pool && !backing.floor.closed && backing.replaces().is_none();
        if let Some((_, description, volume)) = self.volumes.table().iter().find(|(backing, ..)| is_used(backing)) {
            let next_step = match volume {
                None => ", which a clone or a migrated volume still reads; flatten or delete that first",
                Some(volume) if self.is_listed(volume) => "; delete or migrate the pool's volumes first",
                Some(_) => " in the bin; remove it with `ashlar bin purge` first",
            };
            return Err(wrong_state(format!("{refusal}: it has volume {}{next_step}", description.name)));
        }
        if let Some(job) = self.volumes.jobs().all().find(|job| job.migration().is_some_and(|to| to.pool == pool)) {
            return Err(wrong_state(format!("{refusal}: {} is migrating a volume to it", job.id)));
        }
        if self.volumes.census().volumes.of(pool) > 0 {
            return Err(unavailable(format!("{refusal}: its volumes are still being deleted; try again in a moment")));
        }
        Ok(())
    }

    /// The name of a pool that exists or has existed.
    pub(in crate::state) fn last_pool_name(&self, pool: PoolId) -> &Name {
        self.placement
            .pools
            .get(&pool)
            .map_or_else(|| &self.placement.deleted_pools[&pool], |pool| &pool.value.info.name)
    }
}
