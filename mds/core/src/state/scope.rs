//! Device classes of OSDs, and pools that keep to one class or one zone. To the planner an OSD outside a pool's scope is one that is to hold
//! nothing of it.

use super::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::layout::{FailureDomain, Scope};
use ashlar_types::view::OsdInfo;
use ashlar_types::{BootId, Name, OsdId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Scopes {
    pub(super) classes: BTreeMap<OsdId, Name>,
    /// Those that may not use every OSD.
    pub(super) pools: BTreeMap<PoolId, Scope>,
}

impl ClusterState {
    pub(super) fn osd_set_class(&mut self, osd: OsdId, class: Option<Name>) -> Outcome {
        if !self.osds.contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        match class {
            Some(class) => self.level2.scopes.classes.insert(osd, class),
            None => self.level2.scopes.classes.remove(&osd),
        };
        self.layout_changes();
        self.done()
    }

    pub(super) fn pool_set_scope(&mut self, name: &Name, scope: Scope) -> Outcome {
        let id = self.pool_for_volume(Some(name))?;
        let pool = &self.pools[&id].value;
        self.check_scope(&scope, pool.info.replicas, pool.failure_domain)?;
        self.set_scope(id, scope);
        self.done()
    }

    pub(super) fn set_scope(&mut self, pool: PoolId, scope: Scope) {
        match scope == Scope::default() {
            true => self.level2.scopes.pools.remove(&pool),
            false => self.level2.scopes.pools.insert(pool, scope),
        };
        self.layout_changes();
    }

    pub(super) fn check_scope(&self, scope: &Scope, replicas: u8, domain: FailureDomain) -> Result<(), ControlError> {
        if let (Some(zone), FailureDomain::Zone) = (&scope.zone, domain) {
            return Err(invalid(format!(
                "copies cannot be in different zones and all in zone {zone}; choose a smaller failure domain"
            )));
        }
        let osds = self.osds_for(scope).count();
        if *scope != Scope::default() && osds < usize::from(replicas) {
            return Err(wrong_state(format!(
                "{replicas} copies need {replicas} {scope}, but there are {osds}; `ashlar osd place` sets class and zone"
            )));
        }
        Ok(())
    }

    pub(super) fn scope_of(&self, pool: PoolId) -> Scope {
        self.level2.scopes.pools.get(&pool).cloned().unwrap_or_default()
    }

    pub(super) fn class_of(&self, osd: OsdId) -> Option<&Name> {
        self.level2.scopes.classes.get(&osd)
    }

    /// The OSDs that take copies of a pool with this scope. One that was only given an id has no disk yet.
    pub(super) fn osds_for<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a OsdInfo> {
        let started = self.osds.values().map(|osd| &osd.value.info).filter(|info| info.boot != BootId(0));
        started
            .filter(|info| self.is_to_hold(info.id) && scope.admits(self.class_of(info.id), &self.place(info.id).zone))
    }
}
