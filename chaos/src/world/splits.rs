//! The pool grows: when the operator asks for it, and where chunks must be afterwards.

use super::{Shape, World};
use crate::aim::Aim;
use crate::clock::Instant;
use crate::run::Reason;
use ashlar_types::PgId;
use ashlar_types::control::ControlRequest;
use ashlar_types::rng::Rng;
use ashlar_types::split::parent_of;
use ashlar_types::view::PgConfig;

/// Draws of its own, so that the other seeds stay what they were.
const GROWTH_STREAM: u64 = 0x2c;
/// PGs that split in one step, at least.
const STEP: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub struct Growth {
    /// So long before the faults end.
    before_end: Instant,
    pgs: u32,
}

impl Growth {
    pub(super) fn draw(rng: &Rng, aim: Aim, shape: &Shape) -> Option<Growth> {
        let mut rng = rng.clone().fork(GROWTH_STREAM);
        let doubling = Growth::doubling(&mut rng, shape);
        match aim {
            Aim::Splits => Some(Growth { before_end: shape.load_time, pgs: 128 }),
            // Nothing splits on full disks, the cluster grows by itself, and gentle seeds are left undisturbed.
            Aim::FullDisk | Aim::Cluster | Aim::Gentle => None,
            _ => rng.permille(80).then_some(doubling),
        }
    }

    pub(super) fn doubling(rng: &mut Rng, shape: &Shape) -> Growth {
        let before_end = rng.between(shape.load_time / 2, shape.load_time);
        Growth { before_end, pgs: if shape.osds == u32::from(shape.replicas) { 64 } else { 128 } }
    }
}

impl World {
    pub(super) fn drive_growth(&mut self) {
        let Some(Growth { before_end, pgs }) = self.shape.growth else { return };
        let is_asked = self.truth.layout.iter().flat_map(|l| l.pg_targets.values()).any(|target| target.is_fixed);
        if !is_asked && self.now + before_end >= self.phase_until && self.is_operator_idle() {
            // A pool that has been given fewer replicas may have grown further by itself.
            let name = super::operator::pool_name();
            let pool = self.truth.pools.values().find(|pool| pool.name == name);
            let pgs = pool.map_or(pgs, |pool| pgs.max(pool.pg_count.next_power_of_two()));
            self.trace(|| format!("the pool is to have {pgs} PGs"));
            self.ask_as_operator(ControlRequest::PoolSetPgs { name, pgs: Some(pgs) });
        }
    }

    /// Whether this PG is whole and among the next to split.
    pub fn splits_next(&self, config: &PgConfig) -> bool {
        let pool = config.pg.pool;
        let count = self.truth.pools[&pool].pg_count;
        let is_next = (count..count + STEP).any(|index| parent_of(PgId { pool, index }) == config.pg);
        is_next && config.in_sync.len() == config.members.len()
    }

    /// Each chunk on each disk is in the PG that clients would ask for it.
    pub(super) fn check_placed(&self) -> Result<(), Reason> {
        let left = self.left_behind().into_iter().map(|grant| (grant.layers, grant.pool, grant.placement_key));
        let volumes: Vec<_> =
            self.volumes_alive().into_iter().map(|v| (v.layers, v.pool, v.placement_key)).chain(left).collect();
        for (osd, machine) in self.osds.iter().filter_map(|(osd, o)| Some((osd, o.machine.as_ref()?))) {
            for pg in self.truth.pgs.keys() {
                for (chunk, _) in machine.store().chunks(*pg, None, usize::MAX) {
                    let volume = volumes.iter().find(|(layers, ..)| layers.contains(&chunk.layer));
                    let home = volume.and_then(|(_, pool, key)| self.truth.pg_of(*pool, *key, chunk.index));
                    if home != Some(*pg) {
                        return Err(Reason::Stores(format!("{osd} has {chunk} in {pg}, not in {home:?}")));
                    }
                }
            }
        }
        Ok(())
    }
}
