//! What OSDs say to the metadata service: how they fare, and which changes of a PG they ask for.

use super::HostSpace;
use crate::dropped::Dropped;
use crate::hardware::Hardware;
use crate::history::DiskMark;
use crate::perf::PerfReport;
use crate::{BootId, LayerId, OsdId, PgId, Revision};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdHeartbeat {
    pub osd: OsdId,
    pub boot: BootId,
    /// Processes whose connections broke or who don't answer: starts detection, proves nothing.
    pub suspects: Vec<(OsdId, BootId)>,
    /// In a box, since it would make every request larger.
    pub usage: Box<OsdUsage>,
    /// Of the view that `usage` is by.
    pub view: Revision,
    /// Blocks of layers that have changed since they were last told to this leader; 0 of one that is gone. Seldom more often than each second.
    pub layers: Vec<(LayerId, u64)>,
    /// Histograms that have changed since they were last told to this leader. Seldom more often than each second; nothing of an idle OSD.
    pub perf: PerfReport,
}

/// Bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdUsage {
    pub total: u64,
    pub used: u64,
    /// Blocks found damaged and repaired since the process started.
    pub repaired_blocks: u64,
    /// Blocks found damaged that no copy could repair.
    pub lost_blocks: u64,
    /// What writes may take now.
    pub free: u64,
    /// What volumes that have their size reserved may still take. More than is free: the reservation isn't kept.
    pub unfilled: u64,
    /// Of what is used: superblocks and log,
    pub fixed: u64,
    /// index,
    pub index: u64,
    /// and data of layers. The rest is about to be free, or undecided.
    pub data: u64,
    /// Of what is free: what a wipe under way has not looked at yet.
    pub wipe_left: u64,
    /// Of what volumes that wipe as they free have given up: what is not wiped yet, about.
    pub unwiped: u64,
    /// Of the same: what was overwritten and could not be read back.
    pub wipe_unverified: u64,
    /// Of the erasure-coded PGs that this OSD leads: what was written and is not in stripes yet,
    pub overlay: u64,
    /// and how much that may be before writes wait.
    pub overlay_max: u64,
    /// How many of them have lately held back a write: each has its own part of that.
    pub overlay_full_pgs: u64,
    /// Rows that were encoded anew for merges since the process started, because both layers had something of them.
    pub recoded_rows: u64,
    /// The file system that holds the OSD's disk, if that is a sparse file.
    pub host: Option<HostSpace>,
    pub mark: DiskMark,
    /// A PG that this OSD leads and does not serve, and the outdated member that it cannot do without (R16).
    pub blocked: Option<(PgId, OsdId)>,
    pub dropped: Dropped,
}

/// An OSD's statistics, sent once a second. [`OsdUsage`] has what the leader needs with every heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OsdReport {
    pub osd: OsdId,
    pub fragmentation: Fragmentation,
    #[serde(default)]
    pub cache: Option<CacheReport>,
    /// Repeated here for a process that has registered without it.
    #[serde(default)]
    pub hardware: Hardware,
}

impl OsdReport {
    pub fn new(osd: OsdId, fragmentation: Fragmentation) -> OsdReport {
        OsdReport { osd, fragmentation, cache: None, hardware: Hardware::default() }
    }
}

/// The statistics of a hybrid OSD's cache. The counters start at zero with each process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CacheStats {
    /// The size of the cache device.
    pub size_bytes: u64,
    /// The size of the write buffer.
    pub buffer_bytes: u64,
    /// Buffered writes that have not reached the disk.
    pub dirty_bytes: u64,
    /// Copies of blocks that are kept for reads.
    pub cached_bytes: u64,
    /// Blocks that were read from the cache.
    pub hit_blocks: u64,
    /// Blocks that had to be read from the disk.
    pub missed_blocks: u64,
    /// Bytes written to the cache device.
    pub written_bytes: u64,
    /// Bytes moved from the write buffer to the disk.
    pub moved_bytes: u64,
    /// Blocks that the cache device has returned damaged.
    pub damaged_blocks: u64,
    /// The time for which writes were delayed because the write buffer was filling.
    pub delayed_micros: u64,
}

impl CacheStats {
    /// `None` before the first read.
    pub fn hit_percent(&self) -> Option<f64> {
        let blocks = self.hit_blocks.saturating_add(self.missed_blocks);
        (blocks > 0).then(|| self.hit_blocks as f64 * 100.0 / blocks as f64)
    }
}

/// A cache's statistics, with the SMART data of its drive where that is available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CacheReport {
    pub stats: CacheStats,
    pub smart_passed: Option<bool>,
    /// The part of the drive's rated endurance that is used. It can exceed 100.
    pub wear_percent: Option<u8>,
}

impl CacheReport {
    pub fn new(stats: CacheStats, smart_passed: Option<bool>, wear_percent: Option<u8>) -> CacheReport {
        CacheReport { stats, smart_passed, wear_percent }
    }
}

/// How scattered the data and the free space of a disk are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Fragmentation {
    /// The data that index pages refer to.
    pub data_bytes: u64,
    /// The device reads that it takes to read that data in volume order.
    pub data_extents: u64,
    pub free_bytes: u64,
    /// The free space in extents of at least 256 KiB.
    pub free_contiguous_bytes: u64,
    /// Data that the background rewrite has moved since the process started.
    pub rewritten_bytes: u64,
}

impl Fragmentation {
    /// Device reads for each MiB of data: 1 if it is contiguous, and 256 at worst. `None` without data.
    pub fn extents_per_mib(&self) -> Option<f64> {
        (self.data_bytes > 0).then(|| self.data_extents as f64 * f64::from(1 << 20) / self.data_bytes as f64)
    }

    /// The percentage of the free space that is in small extents. `None` without free space.
    pub fn free_fragmented_percent(&self) -> Option<f64> {
        let fragmented = self.free_bytes.saturating_sub(self.free_contiguous_bytes);
        (self.free_bytes > 0).then(|| fragmented as f64 * 100.0 / self.free_bytes as f64)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PgChange {
    /// Out of `in_sync` (R2: refused for the last one).
    Remove(OsdId),
    /// A caught-up joining member into `in_sync`.
    Add(OsdId),
    /// Same members, next epoch: the version numbers of a chunk are used up, or undecided writes must be settled.
    NextEpoch,
    /// The primary cannot go on (it is damaged); another in-sync member takes over, or it stays if it is the last.
    Resign,
}
