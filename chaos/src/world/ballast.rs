//! Makes a pool nearly full with a thick volume that reserves what it can, and deletes that volume when the faults end.

use super::operator::pool_name;
use super::{Phase, Shape, World};
use crate::features::Feature;
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, Provision};

const CHUNK_BYTES: u64 = 4 << 20;

pub(super) fn ballast_name() -> Name {
    Name::new("ballast").expect("a valid name")
}

fn create(size: u64) -> ControlRequest {
    let (name, pool) = (ballast_name(), Some(pool_name()));
    ControlRequest::VolumeCreate { name, size, pool, provision: Provision::Lazy, wipe_freed: false }
}

impl World {
    pub(super) fn has_ballast(&self) -> bool {
        self.volumes_alive().iter().any(|volume| volume.name == ballast_name())
    }

    pub fn fill_pool(&mut self) {
        if self.is_operator_idle() && !self.has_ballast() {
            let Shape { disk_bytes, osds, replicas, code, .. } = self.shape;
            let raw = disk_bytes * u64::from(osds) / u64::from(replicas);
            self.ask_as_operator(create(raw * code.map_or(1, |code| code.data().into()) / CHUNK_BYTES * CHUNK_BYTES));
        }
    }

    /// A refused size is followed by a smaller one.
    pub(super) fn on_ballast_answered(&mut self, size: u64, is_created: bool) {
        if is_created {
            self.stats.used.set(Feature::NearlyFull, true);
        } else if size > CHUNK_BYTES && self.phase == Phase::Load {
            self.operator.script.insert(1, create(size - CHUNK_BYTES));
        }
    }

    pub(super) fn drop_ballast(&mut self) {
        if self.shape.features.has(Feature::NearlyFull) && self.is_operator_idle() && self.has_ballast() {
            self.ask_as_operator(ControlRequest::VolumeDelete { name: ballast_name(), with_snapshots: false });
        }
    }
}
