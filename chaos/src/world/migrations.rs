//! Volumes that migrate between two pools (docs/decisions/073-migration.md): what the operator asks, and how a gateway changes over.

use super::client::volume_name;
use super::operator::pool_name;
use super::{Shape, World};
use crate::aim::Aim;
use crate::net::ProcId;
use ashlar_client::core::ClientEvent;
use ashlar_types::Name;
use ashlar_types::control::{AttachGrant, BaseLayer, ControlReply, ControlRequest};
use ashlar_types::rng::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Draws of its own, so that the other seeds stay what they were.
const POOLS_STREAM: u64 = 0x3b;

pub(super) fn draw_has_other_pool(rng: &Rng, aim: Aim, shape: &Shape) -> bool {
    match aim {
        Aim::Migrations | Aim::MovingSnapshots | Aim::NewKeys => true,
        // Full disks have no room for a second copy, the racks are laid out for one pool, and gentle seeds are left undisturbed.
        Aim::FullDisk | Aim::Cluster | Aim::Gentle => false,
        // A replicated pool could lose its last copy too.
        Aim::LostShards => false,
        _ => !shape.has_lazy && rng.clone().fork(POOLS_STREAM).permille(80),
    }
}

pub(super) fn other_pool_name() -> Name {
    Name::new("other").expect("a good name")
}

impl World {
    /// Mostly to the pool that it isn't in; otherwise a migration that was given up goes on.
    pub fn migrate(&mut self, volume: u32, rng: &mut Rng) {
        let name = volume_name(volume);
        let info = self.volumes_alive().into_iter().find(|info| info.name == name);
        let Some(info) = info.filter(|_| self.is_operator_idle()) else { return };
        let pool = if (info.pool_name == pool_name()) == rng.permille(900) { other_pool_name() } else { pool_name() };
        self.trace(|| format!("volume {volume} is to migrate to {pool}"));
        self.operator.jobs.begin();
        let rate = rng.permille(300).then_some(1 << 20);
        let request =
            self.with_new_key(ControlRequest::VolumeMigrate { name, pool, provision: None, rate }, info.pool_name);
        self.ask_as_operator(request);
    }

    /// Moves the last of the first volumes on once its previous move has ended. The others are left to other faults.
    pub fn change_tier(&mut self, rng: &mut Rng) {
        if self.open_jobs().is_none() {
            self.migrate(self.shape.volumes - 1, rng);
        }
    }

    /// Whether a move that has just been accepted returns a volume to the pool in which it was created.
    pub(super) fn is_way_back(&self, name: &Name, pool: &Name) -> bool {
        let has_moved = self.volumes_alive().iter().any(|info| info.name == *name && info.has_moved());
        has_moved && *pool == pool_name()
    }

    pub(super) fn change_over(&mut self, id: u32, base: Option<BaseLayer>) {
        self.trace(|| format!("client {id} changes over, onto {base:?}"));
        self.net.on_process_end(self.now, ProcId::Client(id), false);
        let base = base.map(|layer| self.begin_base(ProcId::Client(id), layer));
        let client = self.clients.get_mut(&id).expect("it has just acted");
        self.stats.moved_snapshots += u64::from(client.snapshot.is_some());
        let left = std::mem::replace(&mut client.base, base);
        left.into_iter().for_each(|left| self.end_base(left));
    }

    /// After the rest of what its session asked for when it changed over.
    pub(super) fn tell_whole_view(&mut self, id: u32) {
        let view = Arc::new(self.clients[&id].view.clone());
        self.step_client(id, ClientEvent::View(view));
    }

    /// What is read of volumes that have left their pool, and are kept for those who still stand on them.
    pub(super) fn left_behind(&self) -> Vec<AttachGrant> {
        let Some(state) = self.newest_state() else { return Vec::new() };
        let volumes = self.volumes_alive();
        let mut waiting: Vec<BaseLayer> = volumes.iter().filter_map(|info| Some(info.origin.as_ref()?.base)).collect();
        let mut found = BTreeMap::new();
        while let Some(BaseLayer { volume, layer, .. }) = waiting.pop() {
            let is_listed = volumes.iter().any(|info| info.id == volume);
            if let Some(Ok(reply)) = state.query(&ControlRequest::BaseGrant { volume, layer })
                && let (ControlReply::Opened(grant), _) = reply.split_encrypted()
                && !is_listed
            {
                waiting.extend(grant.base);
                found.insert(layer, grant);
            }
        }
        found.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::aim::Aim;
    use crate::run::{Options, run_seed};

    #[test]
    fn snapshots_move_under_faults() {
        let options = Options { aim: Some(Aim::MovingSnapshots), ..Options::default() };
        let passed = (3..9).map(|seed| run_seed(seed, options)).inspect(|it| assert!(it.failure.is_none(), "{it}"));
        assert!(passed.map(|report| report.stats.moved_snapshots).sum::<u64>() >= 4);
    }
}
