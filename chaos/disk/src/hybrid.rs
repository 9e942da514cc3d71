//! A disk with a cache device, and the offline operations on the two.

use crate::{SimDisk, io_error};
use ashlar_osd_core::store::api::{FlashConfig, StoreConfig};
use ashlar_osd_core::store::pair::{self, Medium, View};
use ashlar_osd_core::{DiskOp, DiskResult, IoId};

impl SimDisk {
    pub fn device(&self, medium: Medium) -> &SimDisk {
        if medium == Medium::Disk { self } else { self.flash.as_ref().expect("the disk has a cache device") }
    }

    pub fn device_mut(&mut self, medium: Medium) -> &mut SimDisk {
        if medium == Medium::Disk { self } else { self.flash.as_mut().expect("the disk has a cache device") }
    }

    /// The disk itself, and its cache device if it has one.
    pub fn devices(&self) -> impl Iterator<Item = (Medium, &SimDisk)> {
        std::iter::once((Medium::Disk, self)).chain(self.flash.as_deref().map(|flash| (Medium::Flash, flash)))
    }

    pub fn flash_config(&self, write_through: bool) -> Option<FlashConfig> {
        let flash = self.flash.as_ref()?;
        Some(FlashConfig { capacity: flash.capacity, volatile_cache: flash.volatile_cache, write_through })
    }

    /// Performs an operation at once. Those that are in flight stay in flight.
    pub fn perform_on(&mut self, medium: Medium, op: DiskOp) -> DiskResult {
        let (device, unused) = (self.device_mut(medium), IoId(u64::MAX));
        device.submit(unused, op);
        device.complete(unused)
    }

    /// Returns a function that performs `count` operations, and fails all later ones as if its process had died.
    pub fn perform_up_to(&mut self, mut count: u64) -> impl FnMut(Medium, DiskOp) -> DiskResult {
        move |medium, op| {
            count = count.checked_sub(1).ok_or_else(io_error)?;
            self.perform_on(medium, op)
        }
    }

    /// Returns `None` without a cache device.
    ///
    /// # Panics
    /// If the two devices are not a valid pair.
    pub fn view(&self) -> Option<View> {
        let flash = self.flash_config(false)?;
        let owner = pair::label(&mut |at, len| self.read_now(at, len)).expect("the disk is paired").identity;
        let config = StoreConfig {
            cluster: owner.cluster,
            osd: owner.osd,
            capacity: self.capacity,
            log_bytes: 0,
            index_cache_bytes: 0,
            volatile_cache: self.volatile_cache,
            write_through: false,
            is_rotational: false,
            flash: Some(flash),
        };
        Some(View::open(&config, &mut |medium, op| self.perform_read(medium, &op)).expect("the devices are a pair"))
    }

    /// Returns a function that reads the store's addresses, on whichever device they are. For offline tools.
    pub fn reader(&self) -> impl FnMut(u64, u32) -> std::io::Result<Vec<u8>> {
        let view = self.view();
        move |at, len| match &view {
            Some(view) => view.read(&mut |medium, op| self.perform_read(medium, &op), at, len),
            None => self.read_now(at, len),
        }
    }

    fn perform_read(&self, medium: Medium, op: &DiskOp) -> DiskResult {
        let DiskOp::Read { at, len } = *op else { panic!("a view only reads") };
        self.device(medium).read(at, len)
    }
}
