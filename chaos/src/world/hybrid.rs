//! Hybrid OSDs: which seeds have them, how their caches are changed, damaged and lost, and the checks that only they
//! need.

use super::osd::is_data;
use super::verify::Aside;
use super::{Phase, Shape, World};
use crate::aim::Aim;
use crate::clock::Instant;
use crate::plant::Plant;
use crate::run::{Options, Reason};
use crate::workload::WorkloadProfile;
use ashlar_osd_core::store::api::{PairError, StoreError};
use ashlar_osd_core::store::pair::{self, Medium, Perform};
use ashlar_sim_disk::SimDisk;
use ashlar_sim_disk::hdd::Drive;
use ashlar_types::hardware::Hardware;
use ashlar_types::rng::Rng;
use ashlar_types::{BLOCK_BYTES, OsdId};
use std::collections::BTreeSet;

/// A stream of its own, so that a seed without caches takes the same course with and without the draw.
const STREAM: u64 = 0x3f;
/// A write of this many blocks bypasses the write buffer.
const LARGE_BLOCKS: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caches {
    None,
    /// Each OSD starts with a cache drive of its own, and may be drained.
    Separate,
    /// All OSDs are on one host, which has as many cache drives as a PG has members.
    Shared,
}

/// Makes a quarter of the seeds hybrid, and gives a quarter of those the aim `flash`, unless the options say otherwise.
pub(super) fn complete(seed: u64, options: Options) -> Options {
    let (mut rng, plant) = (Rng::new(seed).fork(STREAM), options.plant.or(options.aim_as_if));
    let (is_drawn, is_aimed) = (rng.one_in(4), rng.one_in(4));
    let is_hybrid = options.is_hybrid.unwrap_or(plant.map_or(is_drawn, Plant::needs_flash));
    let aim = options.aim.or((is_hybrid && is_aimed && plant.is_none()).then_some(Aim::Flash));
    Options { aim, is_hybrid: Some(is_hybrid), ..options }
}

pub(super) fn draw(rng: &mut Rng, aim: Aim, shape: &mut Shape, workload: &mut WorkloadProfile) {
    shape.caches = Caches::Separate;
    if aim == Aim::Flash && !shape.has_other_pool && rng.permille(400) {
        (shape.caches, shape.osds) = (Caches::Shared, u32::from(shape.replicas) + 2);
    }
    if aim == Aim::Flash && rng.one_in(3) {
        // Little but a wipe writes to a block again while the buffer still has it (HY2).
        (shape.wipes_freed, shape.disk_bytes) = (true, shape.disk_bytes.min(64 << 20));
    }
    if shape.drive.is_none() {
        (shape.drive, shape.is_rotational) = (Some(Drive::RPM_7200.faster(if rng.one_in(4) { 1 } else { 8 })), true);
    }
    if rng.permille(600) {
        workload.sweep.1 = LARGE_BLOCKS * shape.code.map_or(1, |code| code.data().into());
        workload.filling_permille = (workload.filling_permille * 16 / workload.sweep.1).max(rng.between(1, 6));
    }
}

impl World {
    /// Pairs a plain disk with a new cache. Half of the caches have the smallest size, so their buffers often fill.
    pub(super) fn attach_cache(&mut self, osd: OsdId, disk: &mut SimDisk) -> Result<(), StoreError> {
        let spare = *self.rng.choose(&[0, 0, 6 << 20, 128 << 20]).expect("not empty");
        let capacity = pair::flash_bytes_min(self.shape.disk_bytes, self.shape.log_bytes) + spare;
        disk.flash = Some(Box::new(SimDisk::new(capacity, !self.rng.one_in(5))));
        let (config, mut ids) = (self.store_config(osd, disk), self.rng.fork(STREAM));
        self.run_offline(disk, |perform| pair::attach(&config, ids.next_u64(), perform))
    }

    /// Runs a command, in half of the cases after a first attempt that a power cut has ended.
    fn run_offline(
        &mut self,
        disk: &mut SimDisk,
        mut command: impl FnMut(Perform<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.rng.one_in(2) {
            let _ = command(&mut disk.perform_up_to(self.rng.below(100)));
            disk.crash(&mut self.rng);
        }
        command(&mut |medium, op| disk.perform_on(medium, op))
    }

    /// Sometimes adds, drains or replaces the cache of an OSD that is about to start.
    pub(super) fn maybe_change_cache(&mut self, osd: OsdId) {
        let permille = if self.aim() == Some(Aim::Flash) { 300 } else { 80 };
        if self.shape.caches == Caches::None || self.phase != Phase::Load || !self.rng.permille(permille) {
            return;
        }
        let Some(mut disk) = self.osds.get(&osd).filter(|o| !o.process.is_up).map(|o| o.disk.clone()) else { return };
        match self.change_cache(osd, &mut disk) {
            Ok(()) => self.osds.get_mut(&osd).expect("it was just found").disk = disk,
            Err(error) => self.fail(Reason::Stores(format!("{osd}: its cache cannot be changed: {error}"))),
        }
        self.stats.cache_changes += 1;
    }

    fn change_cache(&mut self, osd: OsdId, disk: &mut SimDisk) -> Result<(), StoreError> {
        if disk.flash.is_some() {
            self.trace(|| format!("{osd}: its cache is drained"));
            let config = self.store_config(osd, disk);
            self.run_offline(disk, |perform| pair::detach(&config, perform).map(drop))?;
            if disk.flash.take().is_some_and(|flash| flash.blocks_from(0).any(|(_, block)| is_data(block))) {
                self.fail(Reason::Stores(format!("{osd}: its drained cache still holds data")));
            }
            if self.shape.caches == Caches::Separate && self.rng.one_in(2) {
                return Ok(());
            }
        }
        self.trace(|| format!("{osd} gets a new cache"));
        self.attach_cache(osd, disk)
    }

    /// Chooses the device that a fault hits.
    pub(super) fn draw_medium(&mut self, osd: OsdId) -> Medium {
        let has_flash = self.osds.get(&osd).is_some_and(|o| o.disk.flash.is_some());
        if has_flash && self.rng.one_in(2) { Medium::Flash } else { Medium::Disk }
    }

    /// Damages copies and tag pages at all OSDs. No OSD counts as damaged afterwards, because this must be harmless.
    pub fn rot_copies(&mut self, rng: &mut Rng) {
        self.trace(|| "copies on flash rot".to_owned());
        for disk in self.osds.values_mut().map(|o| &mut o.disk) {
            let (Some(view), Some(flash)) = (disk.view(), &mut disk.flash) else { continue };
            let used = flash.blocks_from(view.copies().start).filter(|(_, block)| block.iter().any(|byte| *byte != 0));
            for at in used.map(|(at, _)| at).collect::<Vec<_>>() {
                match rng.below(8) {
                    0 => flash.make_unreadable(at),
                    1 => flash.rot(at + 8 + rng.below(500), 4),
                    _ => {}
                }
            }
        }
    }

    fn cache_drive_of(&self, osd: OsdId) -> u32 {
        if self.shape.caches == Caches::Shared { osd.0 % u32::from(self.shape.replicas) } else { osd.0 }
    }

    pub(super) fn hardware_of(&self, osd: OsdId) -> Hardware {
        let cache = self.osds[&osd].disk.flash.as_ref().map(|_| format!("ssd-{}", self.cache_drive_of(osd)));
        Hardware::new(None, [format!("hdd-{}", osd.0)], cache)
    }

    /// The drive behind an OSD's cache is replaced by a blank one. All OSDs that used it must refuse to mount. They are
    /// formatted again, and rebuilt from their peers.
    pub fn lose_cache(&mut self, osd: OsdId, down: Instant) {
        let shares_drive = |other: &OsdId| self.cache_drive_of(*other) == self.cache_drive_of(osd);
        let lost: Vec<OsdId> = self.osds.keys().copied().filter(shares_drive).collect();
        self.stats.shared_caches_lost += u64::from(lost.len() > 1);
        for osd in lost {
            let mut disk = self.osds[&osd].disk.clone();
            let Some(flash) = &mut disk.flash else { continue };
            **flash = SimDisk::new(flash.capacity(), true);
            self.trace(|| format!("{osd} loses its cache"));
            let (refusal, expected) = (self.mount_copy(osd, disk).err(), PairError::Blank(Medium::Flash).to_string());
            if !refusal.is_some_and(|reason| reason.to_string().ends_with(&expected)) {
                self.fail(Reason::Stores(format!("{osd} does not refuse a blank cache")));
            }
            self.replace_disk(osd, None, down);
        }
    }

    /// No PG has two members behind one cache drive.
    pub(super) fn check_caches_apart(&self) -> Result<(), Reason> {
        for config in self.truth.pgs.values() {
            let drives: BTreeSet<u32> = config.members.iter().map(|osd| self.cache_drive_of(*osd)).collect();
            if drives.len() < config.members.len() {
                return Err(Reason::Stores(format!("{config:?} has two members behind one cache drive")));
            }
        }
        Ok(())
    }

    /// The flash holds no clients' data but that of blocks which are in use.
    pub(super) fn check_freed_on_flash(&self, osd: OsdId, store: &Aside) -> Result<(), Reason> {
        let disk = &self.osds[&osd].disk;
        let Some(flash) = &disk.flash else { return Ok(()) };
        let used = (0..disk.capacity()).step_by(BLOCK_BYTES as usize).filter(|at| !store.is_free(*at));
        let mut read = disk.reader();
        let live: BTreeSet<Vec<u8>> = used.filter_map(|at| read(at, BLOCK_BYTES).ok()).collect();
        match flash.blocks_from(0).find(|(_, block)| is_data(block) && !live.contains(&block[..])) {
            Some((at, _)) => Err(Reason::Stores(format!("{osd}: freed data is left on its flash at {at}"))),
            None => Ok(()),
        }
    }
}
