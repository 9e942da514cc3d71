//! Pools: made with all their PGs, each at epoch 1.

use crate::state::format::placement_v9;
use crate::state::volumes::space::reserve::check_over_commit;
use crate::state::{ClusterState, Command, Outcome, Revised, exists, invalid, limit, wrong_state};
use ashlar_types::control::{ControlError, ControlReply, OverCommit};
use ashlar_types::erasure::Code;
use ashlar_types::layout::{FailureDomain, PoolSpec, Scope, default_min_size};
use ashlar_types::view::{OsdInfo, PgConfig, PoolInfo};
use ashlar_types::{BootId, Epoch, Name, OsdId, PgId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const POOLS_MAX: usize = 256;
/// A new pool has at most this many PGs, because one log entry places them all.
const FIRST_PGS_MAX: u32 = 4096;
const REPLICAS_MAX: u8 = 5;
/// The pool that is meant where a request names none and there are several.
pub(super) const DEFAULT_POOL: &str = "default";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct PoolRecord {
    pub(in crate::state) info: PoolInfo,
    pub(in crate::state) failure_domain: FailureDomain,
    pub(in crate::state) scope: Scope,
    pub(in crate::state) over_commit: Option<OverCommit>,
    /// The seconds for which an operator wants deleted volumes kept in the bin, or 0.
    pub(in crate::state) retention: u64,
    /// Whether an operator has set the retention to 0, from level 8 on. Otherwise 0 stands for the default.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub(in crate::state) has_no_bin: bool,
    /// The PG count that an operator has set, in place of the automatic target.
    pub(in crate::state) fixed_pgs: Option<u32>,
    /// Whether the volumes that are created here, or migrate here, are encrypted.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub(in crate::state) encrypts: bool,
    /// The delay of its rule of locality, in seconds.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub(in crate::state) local_after: Option<u64>,
    /// The `min_size` that an operator has set. The pool has a lower one while it has too few replicas for it.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub(in crate::state) fixed_min_size: Option<u8>,
    /// Whether the pool gets more replicas as drives are added.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub(in crate::state) has_automatic_replicas: bool,
}

impl PoolRecord {
    pub(in crate::state) fn new(info: PoolInfo, failure_domain: FailureDomain) -> PoolRecord {
        PoolRecord {
            info,
            failure_domain,
            scope: Scope::default(),
            over_commit: None,
            retention: 0,
            has_no_bin: false,
            fixed_pgs: None,
            encrypts: false,
            local_after: None,
            fixed_min_size: None,
            has_automatic_replicas: false,
        }
    }
}

impl ClusterState {
    /// The command that makes this pool, for the leader to propose.
    pub fn plan_pool(&self, spec: PoolSpec) -> Result<Command, ControlError> {
        let osds = self.check_pool(&spec, None)?;
        let members = self.place_new(&spec, pg_count(osds.len(), spec.replicas));
        Ok(Command::PoolPlaced { spec: Box::new(spec), code: None, members })
    }

    /// An entry that names no members.
    pub(in crate::state) fn pool_create(&mut self, spec: PoolSpec) -> Outcome {
        let osds = self.check_pool(&spec, None)?;
        // The placement of such an entry is frozen, and knows nothing of drives.
        if self.drives().has_shared_disks() {
            return Err(wrong_state("some OSDs share a drive, so a pool cannot be created together with records"));
        }
        let (id, pg_count) = (PoolId(self.next.pool), pg_count(osds.len(), spec.replicas));
        let map =
            placement_v9::place(id, pg_count, spec.replicas, &osds, self.placement.pgs.values().map(|pg| &pg.value));
        self.pool_placed(spec, None, map)
    }

    pub(in crate::state) fn pool_placed(
        &mut self,
        spec: PoolSpec,
        code: Option<Code>,
        map: Vec<Vec<OsdId>>,
    ) -> Outcome {
        let osds = self.check_pool(&spec, code)?;
        if !map.iter().flatten().all(|osd| osds.contains_key(osd)) {
            // The OSDs have changed since it was planned; clients ask again by themselves.
            return Err(ControlError::Busy);
        }
        let id = PoolId(self.next.pool);
        let (fixed_min_size, min_size) = match self.has_automatic_redundancy() {
            true => {
                let fixed = spec.min_size.filter(|asked| code.is_none_or(|code| *asked != code.data()));
                (fixed, fixed.unwrap_or(default_min_size(spec.replicas, code, false)))
            }
            false => (None, min_size(&spec)),
        };
        let pg_count = u32::try_from(map.len()).expect("planned for a number of PGs");
        let PoolSpec { name, replicas, over_commit, failure_domain, scope, .. } = spec;
        let info = PoolInfo { id, name, replicas, min_size, pg_count };

        self.next.pool += 1;
        let modified = self.touch_view();
        for (index, members) in (0..).zip(map) {
            let pg = PgId { pool: id, index };
            // An erasure-coded pool may begin with vacant positions, and reaches its `min_size` as they are filled.
            let first_min_size = if code.is_some() { min_size.min(members.len() as u8) } else { min_size };
            let mut config = first_config(pg, members, first_min_size, &osds);
            if let Some(code) = code {
                let coding = crate::state::placement::pgs::coded::first_coding(code, &config.members);
                config.in_sync = self.enough_in_sync(&coding, &config.members, &config.in_sync, &config.members);
            }
            self.placement.pgs.insert(pg, Revised { modified, value: config });
        }
        let value = PoolRecord { scope, over_commit, fixed_min_size, ..PoolRecord::new(info.clone(), failure_domain) };
        self.placement.pools.insert(id, Revised { modified, value });
        self.layout_changes();
        Ok(ControlReply::Pool(info))
    }

    pub(in crate::state) fn pool_rename(&mut self, name: &Name, to: Name) -> Outcome {
        let id = self.pool_for_volume(Some(name))?;
        if self.pool_for_volume(Some(&to)).is_ok() {
            return Err(exists("pool", to));
        }
        let modified = self.touch_view();
        let pool = self.placement.pools.get_mut(&id).expect("looked up above");
        (pool.modified, pool.value.info.name) = (modified, to.clone());
        self.report_pool_rename(name, &to);
        Ok(ControlReply::Pool(self.placement.pools[&id].value.info.clone()))
    }

    /// For settings outside [`PoolInfo`]: the pool's revision in the view stays.
    pub(in crate::state::placement) fn pool_mut(&mut self, id: PoolId) -> &mut PoolRecord {
        &mut self.placement.pools.get_mut(&id).expect("the caller looked it up").value
    }

    pub(in crate::state) fn set_over_commit(&mut self, pool: PoolId, over_commit: Option<OverCommit>) {
        self.pool_mut(pool).over_commit = over_commit;
    }

    pub(in crate::state) fn set_retention(&mut self, pool: PoolId, retention: u64, has_no_bin: bool) {
        let pool = self.pool_mut(pool);
        (pool.retention, pool.has_no_bin) = (retention, has_no_bin);
    }

    pub(in crate::state) fn set_encrypts(&mut self, pool: PoolId, encrypts: bool) {
        self.pool_mut(pool).encrypts = encrypts;
    }

    /// The OSDs that a new pool may use.
    pub(in crate::state) fn check_pool(
        &self,
        spec: &PoolSpec,
        code: Option<Code>,
    ) -> Result<BTreeMap<OsdId, OsdInfo>, ControlError> {
        check_over_commit(spec.over_commit)?;
        let name = &spec.name;
        if self.placement.pools.values().any(|p| p.value.info.name == *name) {
            return Err(exists("pool", name));
        }
        if self.placement.pools.len() >= POOLS_MAX {
            return Err(limit(format!("the cluster has reached the limit of {POOLS_MAX} pools")));
        }
        self.check_scope(&spec.scope, code.map_or(spec.replicas, Code::data), spec.failure_domain)?;
        let osds: BTreeMap<_, _> = self.osds_for(&spec.scope).map(|o| (o.id, o.clone())).collect();
        match code {
            Some(code) => self.check_shards(spec, code, osds.len())?,
            None => check_copies(spec.replicas, min_size(spec), osds.len())?,
        }
        let (needed, what) = code.map_or((spec.replicas, "copies"), |code| (code.data(), "data shards"));
        self.check_drives(&spec.scope, needed, what)?;
        Ok(osds)
    }

    /// The pool that a request means: the named one, else the only one, else the one named `default`.
    pub(in crate::state) fn pool_for_volume(&self, name: Option<&Name>) -> Result<PoolId, ControlError> {
        let by_name = |wanted: &str| {
            self.placement.pools.values().map(|p| &p.value.info).find(|p| p.name.as_str() == wanted).map(|p| p.id)
        };
        if let Some(name) = name {
            return by_name(name.as_str()).ok_or_else(|| crate::state::not_found("pool", name));
        }
        let mut pools = self.placement.pools.keys();
        match (pools.next(), pools.next()) {
            (None, _) => Err(wrong_state("there is no pool; create one with `ashlar pool create`")),
            (Some(only), None) => Ok(*only),
            _ => by_name(DEFAULT_POOL).ok_or_else(|| {
                let names: Vec<_> = self.placement.pools.values().map(|p| p.value.info.name.as_str()).collect();
                invalid(format!("there are several pools; choose one with --pool: {}", names.join(", ")))
            }),
        }
    }
}

/// One less than `replicas` unless given, but at least 1: one failure costs no availability (R12: 2 of 3).
fn min_size(spec: &PoolSpec) -> u8 {
    spec.min_size.unwrap_or(default_min_size(spec.replicas, None, false))
}

/// How many PGs a pool gets: about 32 copies for each OSD, a power of two, at least 8. What `PoolCreate` entries mean depends on it, so it is
/// frozen as placement_v9.rs is; [`ClusterState::plan_pool`] is free to choose otherwise.
pub(in crate::state) fn pg_count(osds: usize, replicas: u8) -> u32 {
    pg_count_up_to(FIRST_PGS_MAX, osds, replicas)
}

pub(super) fn pg_count_up_to(most: u32, osds: usize, replicas: u8) -> u32 {
    const COPIES_PER_OSD: usize = 32;
    const PGS_MIN: usize = 8;
    let wanted = osds.saturating_mul(COPIES_PER_OSD) / usize::from(replicas.max(1));
    wanted.clamp(PGS_MIN, most as usize).next_power_of_two() as u32
}

pub(in crate::state) fn check_copies(replicas: u8, min_size: u8, osds: usize) -> Result<(), ControlError> {
    if !(1..=REPLICAS_MAX).contains(&replicas) {
        return Err(invalid(format!("a pool must have 1 to {REPLICAS_MAX} copies, not {replicas}")));
    }
    if !(1..=replicas).contains(&min_size) {
        return Err(invalid(format!("min_size must be 1 to {replicas} (the number of copies), not {min_size}")));
    }
    if osds < usize::from(replicas) {
        return Err(wrong_state(format!(
            "{replicas} copies need {replicas} OSDs, but only {osds} have started and are in; start more OSDs or use fewer copies"
        )));
    }
    Ok(())
}

/// Nothing was ever written to a new PG, so any of its members is in sync; those that are down join when they return (S1).
fn first_config(pg: PgId, members: Vec<OsdId>, min_size: u8, osds: &BTreeMap<OsdId, OsdInfo>) -> PgConfig {
    let is_up = |id: &OsdId| osds.get(id).is_some_and(|o| o.up);
    let up: Vec<OsdId> = members.iter().copied().filter(is_up).collect();
    let primary = up.first().copied();
    let primary_boot = primary.and_then(|p| osds.get(&p)).map_or(BootId(0), |o| o.boot);
    let in_sync = if up.is_empty() { members.clone() } else { up };
    PgConfig { pg, epoch: Epoch(1), members, in_sync, primary, primary_boot, min_size }
}

#[cfg(test)]
mod tests {
    use super::pg_count;

    #[test]
    fn the_number_of_pgs_follows_the_number_of_osds() {
        assert_eq!(pg_count(3, 3), 32);
        assert_eq!(pg_count(1, 1), 32);
        assert_eq!(pg_count(1, 5), 8);
        assert_eq!(pg_count(100_000, 1), 4096);
    }
}
