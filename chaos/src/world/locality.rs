//! Local pools: their volumes keep to slices, whose primaries and copies follow gateways that change their hosts.

use super::World;
use super::client::volume_name;
use super::migrations::other_pool_name;
use super::operator::pool_name;
use crate::features::Feature;
use crate::rng::Rng;
use ashlar_mds_core::node::NodeEvent;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::locality::Slice;
use ashlar_types::{Level, Name};

impl World {
    fn local_pools(&self) -> Vec<Name> {
        if !self.shape.features.has(Feature::Locality) {
            return Vec::new();
        }
        let is_replicated_in_one_site = self.shape.code.is_none() && self.shape.sites.is_none();
        let first = is_replicated_in_one_site.then(pool_name);
        first.into_iter().chain(self.shape.has_other_pool.then(other_pool_name)).collect()
    }

    /// In some seeds the rule comes after the volumes, which then need a migration to become local.
    pub(super) fn push_locality(&mut self, has_volumes: bool) {
        if has_volumes != (self.shape.has_other_pool && self.shape.volumes.is_multiple_of(2)) {
            return;
        }
        for name in self.local_pools() {
            self.operator.script.push_back(ControlRequest::PoolSetLocal { name, delay: Some(0) });
        }
    }

    /// The checks at the end need PGs that have come to rest.
    pub(super) fn end_locality(&mut self) {
        for name in self.local_pools() {
            self.ask_as_operator(ControlRequest::PoolSetLocal { name, delay: None });
        }
    }

    /// Converts a volume, and tells the leader that each gateway is on some host, as if its guests had migrated there.
    pub fn move_gateways(&mut self, rng: &mut Rng) {
        let Some(leader) = self.mds_leader() else { return };
        let is_sliced = |volume: &VolumeInfo| Slice::of_key(volume.placement_key).is_some();
        let is_outside = |volume: &VolumeInfo| !is_sliced(volume) && self.local_pools().contains(&volume.pool_name);
        let outside = (0..self.shape.volumes)
            .map(volume_name)
            .find_map(|name| self.volumes_alive().into_iter().find(|volume| volume.name == name).filter(is_outside));
        if let Some(volume) = outside.filter(|_| self.shape.has_other_pool && self.is_operator_idle()) {
            let (name, pool) = (volume.name, volume.pool_name);
            self.trace(|| format!("volume {name} is to become local"));
            self.operator.jobs.begin();
            self.ask_as_operator(ControlRequest::VolumeMigrate { name, pool, provision: None, rate: None });
        }
        for attachment in self.volumes_alive().into_iter().filter(is_sliced).flat_map(|volume| volume.attachments) {
            let host = format!("host-{}", rng.between(0, u64::from(self.shape.osds) - 1));
            let request = ControlRequest::GatewayHeartbeat { gateway: attachment.gateway, host, level: Level::NEWEST };
            self.step_mds(leader, NodeEvent::Request { id: u64::MAX, request });
            self.stats.used.set(Feature::Locality, true);
        }
    }
}
