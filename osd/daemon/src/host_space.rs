//! The file system under a sparse disk file: how much the OSD may still write there, and its reserve file
//! (docs/internals/osd.md#a-full-host).
//! Clients get ENOSPC while some headroom is left. If another program takes that too, the reserve file pays for the writes that were already
//! promised and for the checkpoints that deleting needs.

use crate::disk::Disk;
use ashlar_host_space::{RESERVE_NAME, Reserve, is_full, measure};
use ashlar_types::control::HostSpace;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

const MIB: u64 = 1 << 20;

/// The result of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    pub host: HostSpace,
    /// The bytes that clients may still write.
    pub limit: u64,
    /// Whether so little is left that freed blocks should return to the host at once.
    pub is_short: bool,
}

/// The part of the reserve that is kept for the log and for checkpoints.
fn base_bytes(host: HostSpace) -> u64 {
    (host.total / 64).clamp(2 * MIB, 16 * MIB) / MIB * MIB
}

/// What clients' writes leave free for metadata, logs and other programs.
fn headroom_bytes(host: HostSpace) -> u64 {
    (host.total / 32).clamp(8 * MIB, 256 * MIB)
}

impl Budget {
    fn of(host: HostSpace, reserve_bytes: u64, is_refused: bool) -> Budget {
        let limit = (host.available + reserve_bytes).saturating_sub(base_bytes(host) + headroom_bytes(host));
        // A quota does not show in what is available, but it keeps the reserve from growing.
        let limit = if is_refused && reserve_bytes < base_bytes(host) { 0 } else { limit };
        let host = HostSpace { is_full: limit < 2 * u64::from(ashlar_types::CHUNK_BYTES), ..host };
        Budget { host, limit, is_short: limit < headroom_bytes(host) }
    }
}

#[derive(Debug)]
pub(crate) struct HostFileSystem {
    disk: Disk,
    /// `None` if the disk's directory is on another file system, as that of a bind-mounted file is.
    reserve: Mutex<Option<Reserve>>,
}

impl HostFileSystem {
    pub(crate) fn under(disk: &Disk) -> HostFileSystem {
        let device = |path: &std::path::Path| std::fs::metadata(path).ok().map(|found| found.dev());
        let file = std::fs::canonicalize(&disk.path).ok().filter(|file| device(file) == file.parent().and_then(device));
        let reserve = file.map(|file| {
            let mut name = file.into_os_string();
            if disk.start > 0 {
                name.push(format!(".{}", disk.start / MIB));
            }
            name.push(format!(".{RESERVE_NAME}"));
            Reserve::at(name.into())
        });
        HostFileSystem { disk: disk.clone(), reserve: Mutex::new(reserve) }
    }

    /// Resizes the reserve to cover the `committed` bytes, and measures. May block for as long as the file system's journal takes.
    pub(crate) fn budget(&self, committed: u64) -> Option<Budget> {
        let host = measure(&self.disk.file)?;
        let reserve = self.reserve();
        let Some(reserve) = &*reserve else { return Some(Budget::of(host, 0, false)) };
        let (base, held) = (base_bytes(host), reserve.bytes());
        // In steps, so that it is not resized for each change of credit.
        let wanted = base + committed.next_multiple_of(base);
        let affordable = held + host.available.saturating_sub(headroom_bytes(host) / 2) / MIB * MIB;
        let mut is_refused = false;
        if held < wanted.min(affordable) {
            // Without fallocate, or without the right to create the file, only the headroom protects the OSD.
            is_refused = reserve.grow_to(wanted.min(affordable)).is_err_and(|error| is_full(&error));
        } else if held > wanted && (held >= 2 * wanted || host.available < headroom_bytes(host)) {
            reserve.release(held - wanted);
        }
        Some(Budget::of(measure(&self.disk.file)?, reserve.bytes(), is_refused))
    }

    /// Releases room for a write of `bytes` and for the file system's own records of it. False if the reserve is used up.
    pub(crate) fn make_room(&self, bytes: u64) -> bool {
        self.reserve().as_ref().is_some_and(|reserve| reserve.release(bytes + MIB / 16))
    }

    fn reserve(&self) -> MutexGuard<'_, Option<Reserve>> {
        // The state is in the file, which a panic cannot leave half changed.
        self.reserve.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_is_left_beside_the_headroom_and_the_base_of_the_reserve() {
        let of = |available: u64, reserve: u64, is_refused| {
            let host = HostSpace { total: 1024 * MIB, available: available * MIB, is_full: false };
            let budget = Budget::of(host, reserve * MIB, is_refused);
            (budget.limit / MIB, budget.is_short, budget.host.is_full)
        };
        assert_eq!(of(500, 16, false), (468, false, false));
        assert_eq!(
            of(484, 32, false),
            (468, false, false),
            "the part of the reserve that covers credit is for clients"
        );
        assert_eq!(of(50, 16, false), (18, true, false));
        assert_eq!(of(40, 0, false), (0, true, true), "the reserve is refilled first");
        assert_eq!(of(500, 15, true), (0, true, true), "a quota is used up");
    }
}
