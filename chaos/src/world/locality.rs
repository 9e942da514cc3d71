//! Local pools: their volumes keep to slices, whose primaries and copies follow gateways that change their hosts.

use super::World;
use super::client::volume_name;
use super::migrations::other_pool_name;
use super::operator::pool_name;
use crate::features::Feature;
use ashlar_mds_core::node::NodeEvent;
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::locality::Slice;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, Level, Name, PgId, Revision};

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

    /// The feature counts as used once all PGs of a volume have their first member on its gateway's host.
    fn note_local_volumes(&mut self) {
        let Some(state) = self.newest_state().filter(|_| !self.operator.gateway_hosts.is_empty()) else { return };
        let view = state.view_since(Revision(0));
        for volume in self.volumes_alive() {
            let host = volume.attachments.first().and_then(|it| self.operator.gateway_hosts.get(&it.gateway));
            let (Some(host), Some(slice)) = (host, Slice::of_key(volume.placement_key)) else { continue };
            let first = |index| view.pgs[&PgId { pool: volume.pool, index }].members[0];
            let is_local = slice.pgs(view.pools[&volume.pool].pg_count).all(|pg| view.osds[&first(pg)].host == *host);
            self.trace(|| format!("volume {} is local: {is_local}", volume.name));
            if is_local {
                self.stats.used.set(Feature::Locality, true);
            }
        }
    }

    /// The checks at the end need PGs that have come to rest.
    pub(super) fn end_locality(&mut self) {
        self.note_local_volumes();
        for name in self.local_pools() {
            self.ask_as_operator(ControlRequest::PoolSetLocal { name, delay: None });
        }
    }

    /// Converts a volume, and tells the leader that each gateway is on some host, as if its guests had migrated there.
    pub fn move_gateways(&mut self, rng: &mut Rng) {
        self.note_local_volumes();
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
            let gateway = attachment.gateway;
            let request = if self.operator.gateway_hosts.contains_key(&gateway) {
                let host = format!("host-{}", rng.between(0, u64::from(self.shape.osds) - 1));
                self.operator.gateway_hosts.insert(gateway.clone(), host.clone());
                ControlRequest::GatewayHeartbeat { gateway, host, level: Level::NEWEST }
            } else {
                // The leader hears only registered gateways.
                self.operator.gateway_hosts.insert(gateway.clone(), String::new());
                let (nbd_address, nbd_socket) = Default::default();
                ControlRequest::RegisterGateway { gateway, boot: BootId(1), nbd_address, nbd_socket }
            };
            self.step_mds(leader, NodeEvent::Request { id: u64::MAX, request });
        }
    }
}
