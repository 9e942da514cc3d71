//! Proposes how `--all-available` uses a host's drives.

use crate::disk::inventory::Disk;

/// A little less than the common size of 1.92 TB.
const NVME_BYTES_PER_OSD: u64 = 1_900_000_000_000;
const NVME_OSDS_MAX: u64 = 4;

/// Splits a large NVMe drive, as far as each OSD on the flash drives among `all` still gets a CPU.
pub(super) fn osds_per_disk(disk: &Disk, all: &[Disk], cpus: usize) -> usize {
    if disk.is_rotational || !disk.device.to_string_lossy().starts_with("/dev/nvme") {
        return 1;
    }
    let flash = all.iter().filter(|other| !other.is_rotational).count().max(1);
    ((disk.size / NVME_BYTES_PER_OSD).min(NVME_OSDS_MAX) as usize).min(cpus / flash).max(1)
}

/// Returns, for each of `disks` rotating disks, the index of the SSD on which it gets the largest share of `room`.
pub(super) fn pair(disks: usize, room: &[u64]) -> Vec<usize> {
    let mut chosen = Vec::new();
    for _ in 0..disks {
        let share = |ssd: &usize| room[*ssd] / (1 + chosen.iter().filter(|other| *other == ssd).count() as u64);
        let best: Option<usize> = (0..room.len()).rev().max_by_key(share);
        chosen.extend(best);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::inventory::State;

    #[test]
    fn disks_are_spread_over_the_ssds_by_their_room() {
        assert_eq!(pair(4, &[100, 100]), [0, 1, 0, 1]);
        assert_eq!(pair(4, &[100, 0, 330]), [2, 2, 2, 0]);
        assert!(pair(2, &[]).is_empty());
    }

    #[test]
    fn only_large_nvme_drives_are_split_and_only_with_cpus_to_spare() {
        let all = [("nvme0n1", 960), ("nvme1n1", 3840), ("nvme2n1", 15360), ("sda", 7680)].map(|(name, gigabytes)| {
            let device = std::path::Path::new("/dev").join(name);
            let (path, size) = (device.clone(), gigabytes * 1_000_000_000);
            Disk { device, path, model: String::new(), size, is_rotational: false, state: State::Blank }
        });
        let counts = |cpus| all.each_ref().map(|disk| osds_per_disk(disk, &all, cpus));
        assert_eq!([64, 12, 2].map(counts), [[1, 2, 4, 1], [1, 2, 3, 1], [1; 4]]);
    }
}
