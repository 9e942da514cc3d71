//! Device classes of OSDs, and pools that keep to one class or one zone. To the planner an OSD outside a pool's scope is one that is to hold
//! nothing of it.

use crate::state::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::layout::{FailureDomain, Scope};
use ashlar_types::view::OsdInfo;
use ashlar_types::{BootId, Name, OsdId, PoolId};
use std::collections::BTreeMap;

impl ClusterState {
    pub(in crate::state) fn osd_set_class(&mut self, osd: OsdId, class: Option<Name>) -> Outcome {
        if !self.placement.osds.contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        let is_removed = class.is_none() && self.rules().remembers_removed_classes();
        let record = &mut self.placement.osds.get_mut(&osd).expect("looked up above").value;
        (record.class, record.is_class_removed) = (class, is_removed);
        self.layout_changes();
        self.done()
    }

    pub(in crate::state) fn pool_set_scope(&mut self, name: &Name, scope: Scope) -> Outcome {
        let id = self.pool_for_volume(Some(name))?;
        self.check_scope_of_sites(name, &scope)?;
        let pool = &self.placement.pools[&id].value;
        self.check_scope(&scope, pool.info.replicas, pool.failure_domain)?;
        if scope != Scope::default() {
            self.check_drives(&scope, pool.info.replicas, "copies")?;
        }
        self.set_scope(id, scope);
        self.done()
    }

    pub(super) fn set_scope(&mut self, pool: PoolId, scope: Scope) {
        self.pool_mut(pool).scope = scope;
        self.layout_changes();
    }

    pub(in crate::state) fn check_scope(
        &self,
        scope: &Scope,
        replicas: u8,
        domain: FailureDomain,
    ) -> Result<(), ControlError> {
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

    pub(in crate::state) fn scope_of(&self, pool: PoolId) -> Scope {
        self.placement.pools.get(&pool).map(|pool| pool.value.scope.clone()).unwrap_or_default()
    }

    pub(in crate::state) fn class_of(&self, osd: OsdId) -> Option<&Name> {
        self.placement.osds.get(&osd)?.value.class.as_ref()
    }

    pub(in crate::state) fn classes(&self) -> BTreeMap<OsdId, Name> {
        self.placement.osds.iter().filter_map(|(id, osd)| Some((*id, osd.value.class.clone()?))).collect()
    }

    /// The scopes of the pools that may not use every OSD.
    pub(in crate::state) fn scopes(&self) -> BTreeMap<PoolId, Scope> {
        self.placement
            .pools
            .keys()
            .map(|id| (*id, self.scope_of(*id)))
            .filter(|(_, scope)| *scope != Scope::default())
            .collect()
    }

    /// The OSDs that take copies of a pool with this scope. One that was only given an id has no disk yet.
    pub(in crate::state) fn osds_for(&self, scope: &Scope) -> impl Iterator<Item = &OsdInfo> {
        let started = self.placement.osds.values().map(|osd| &osd.value.info).filter(|info| info.boot != BootId(0));
        started
            .filter(|info| self.is_to_hold(info.id) && scope.admits(self.class_of(info.id), &self.place(info.id).zone))
    }
}
