//! Rotating disks: operations pass through the HDD model before they take the usual random time.

use super::{Happening, Input, World};
use crate::clock::Instant;
use crate::net::ProcId;
use crate::run::Options;
use ashlar_osd_core::store::pair::Medium;
use ashlar_osd_core::{DiskOp, IoId};
use ashlar_sim_disk::hdd::{Access, Drive, Hdd};
use ashlar_types::{OsdId, Tick};

/// Addresses are spread over a disk of this size. Otherwise all data would lie on a few tracks, and scattering would cost nothing.
const CAPACITY: u64 = 16 << 40;

/// Each request carries the delay that follows its service.
pub(super) type SeekingDisk = Hdd<(IoId, Instant)>;

/// One seed in ten has rotating disks. None has where a bug is planted: those need many requests in a short time.
pub(super) fn drive_of(seed: u64, options: Options) -> Option<Drive> {
    let is_seeking = seed % 10 == 9 && options.plant.or(options.aim_as_if).is_none();
    is_seeking.then(|| Drive::RPM_7200.faster(if seed % 20 == 9 { 1 } else { 8 }))
}

impl World {
    /// Completes an operation `delay` after the drive has served it.
    pub(super) fn schedule_disk(&mut self, osd: OsdId, medium: Medium, io: IoId, op: &DiskOp, delay: Instant) {
        let Some(drive) = self.shape.drive.filter(|_| medium == Medium::Disk) else {
            return self.put(self.now + delay, ProcId::Osd(osd), Input::Disk(io));
        };
        let mut access = Access::from(op);
        if let Access::Read { at, .. } | Access::Write { at, .. } = &mut access {
            *at *= CAPACITY / self.shape.disk_bytes;
        }
        let o = self.osds.get_mut(&osd).expect("it has just acted");
        let hdd = o.hdd.get_or_insert_with(|| Hdd::new(drive, CAPACITY));
        let was_idle = hdd.next_completion().is_none();
        hdd.submit(Tick(self.now), (io, delay), access);
        if let Some(at) = hdd.next_completion().filter(|_| was_idle) {
            self.queue.put(at.0, Happening::Served(osd));
        }
    }

    /// The drive works on while its process is paused.
    pub(super) fn on_served(&mut self, osd: OsdId) {
        let Some(hdd) = self.osds.get_mut(&osd).and_then(|o| o.hdd.as_mut()) else { return };
        let Some((io, delay)) = hdd.complete(Tick(self.now)) else { return };
        if let Some(at) = hdd.next_completion() {
            self.queue.put(at.0, Happening::Served(osd));
        }
        self.put(self.now + delay, ProcId::Osd(osd), Input::Disk(io));
    }
}
