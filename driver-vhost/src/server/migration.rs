//! Starts, replaces and stops the dirty log of a live migration ("Migration").
//!
//! L1: when a message that changes logging is answered, the change applies to all later writes, including those of requests in flight.
//! L2: if logging is on before a log arrives, all memory is marked in that log. This is QEMU's order when it reconnects during a
//!     migration, and it has then discarded the previous log with the marks that it had not read.
//! L3: a connection is closed if its queues could write to an address that the log does not cover.

use super::control::Control;
use super::message::{Message, Reply};
use super::vring::Vring;
use super::{SetupError, memory};
use crate::ring::{DirtyLog, used_ring_bytes};
use vhost::vhost_user::message::{VhostUserProtocolFeatures, VhostUserVirtioFeatures};
use vm_memory::GuestAddress;

pub const LOG_ALL: u64 = VhostUserVirtioFeatures::LOG_ALL.bits();
pub const LOG_SHMFD: u64 = VhostUserProtocolFeatures::LOG_SHMFD.bits();

impl Control {
    /// Returns the log while logging is on.
    pub fn active_log(&self) -> Option<&DirtyLog> {
        self.log.as_ref().filter(|_| self.features & LOG_ALL != 0)
    }

    pub fn set_log_base(&mut self, message: &mut Message) -> Result<Reply, SetupError> {
        let log = memory::map_log(&message.take()?, message.take_file()?)?;
        let ranges = self.logged_ranges();
        check_coverage(&log, &ranges)?;
        self.log = Some(log);
        self.update_logging()?;
        // L2. This follows the switch, so that no write falls between the two.
        if let Some(log) = self.active_log() {
            ranges.into_iter().for_each(|(start, len)| log.mark(start, len));
        }
        Ok(Reply::number(0))
    }

    /// Applies the front end's settings to the running queues (L1, L3).
    pub fn update_logging(&self) -> Result<(), SetupError> {
        let is_served = |vring: &Vring| vring.is_enabled && vring.running.is_some();
        // While QEMU starts a device, the log can still be that of an earlier migration. It is replaced before the queues are enabled.
        if let Some(log) = self.active_log()
            && self.shared.sessions().any(|session| session.vrings.iter().any(is_served))
        {
            check_coverage(log, &self.logged_ranges())?;
        }
        self.for_each_vring(|vring| {
            if let Some(running) = &mut vring.running {
                running.ring.set_log(self.active_log().cloned(), vring.used_log_address);
            }
        });
        Ok(())
    }

    /// Returns the start and length of all that can be marked. A used ring's log address may lie outside of the guest's memory.
    fn logged_ranges(&self) -> Vec<(GuestAddress, u64)> {
        let regions =
            self.memory.regions().map(|(region, _)| (GuestAddress(region.guest_phys_addr), region.memory_size));
        let mut ranges: Vec<_> = regions.collect();
        self.for_each_vring(|vring| {
            let address = vring.used_log_address.filter(|_| vring.running.is_some());
            ranges.extend(address.map(|address| (address, used_ring_bytes(vring.size))));
        });
        ranges
    }
}

fn check_coverage(log: &DirtyLog, ranges: &[(GuestAddress, u64)]) -> Result<(), SetupError> {
    let needed = ranges.iter().map(|(start, len)| start.0.saturating_add(*len)).max().unwrap_or(0);
    if needed > log.end() { Err(SetupError::LogTooSmall { covered: log.end(), needed }) } else { Ok(()) }
}
