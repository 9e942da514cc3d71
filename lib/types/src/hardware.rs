//! The physical drives behind OSDs, and which OSDs fail together because they share one.

use crate::OsdId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most drives that an OSD reports for its disk, and for its cache.
pub const DRIVES_MAX: usize = 64;

/// Ordered from slow to fast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DriveKind {
    Hdd,
    Ssd,
    Nvme,
}

impl DriveKind {
    /// The name of its device class.
    pub fn word(self) -> &'static str {
        match self {
            DriveKind::Hdd => "hdd",
            DriveKind::Ssd => "ssd",
            DriveKind::Nvme => "nvme",
        }
    }
}

/// What an OSD has detected about its devices. A drive's id is unique only within its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Hardware {
    /// The kind of the disk; `None` for a file or a loop device.
    pub kind: Option<DriveKind>,
    /// The drives behind the disk. A logical volume can span several, and a file counts as a drive.
    pub disk: BTreeSet<String>,
    /// The drives behind the cache; empty without a cache.
    pub cache: BTreeSet<String>,
}

impl Hardware {
    pub fn new(
        kind: Option<DriveKind>,
        disk: impl IntoIterator<Item = String>,
        cache: impl IntoIterator<Item = String>,
    ) -> Hardware {
        Hardware { kind, disk: disk.into_iter().collect(), cache: cache.into_iter().collect() }
    }

    /// All drives that the OSD depends on.
    pub fn drives(&self) -> impl Iterator<Item = &String> {
        self.disk.union(&self.cache)
    }
}

/// A summary of all OSDs' hardware for the cluster view. It leaves out the drives' ids, since every daemon receives
/// it, and is empty in a cluster without caches or shared drives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drives {
    /// These map an OSD to the lowest OSD of its group, unless it is that one.
    disk_groups: BTreeMap<OsdId, OsdId>,
    cache_groups: BTreeMap<OsdId, OsdId>,
    hybrid: BTreeSet<OsdId>,
    /// The OSDs whose disk is flash. They are listed only if some OSD is hybrid.
    flash: BTreeSet<OsdId>,
}

pub(crate) static NO_DRIVES: Drives = Drives {
    disk_groups: BTreeMap::new(),
    cache_groups: BTreeMap::new(),
    hybrid: BTreeSet::new(),
    flash: BTreeSet::new(),
};

impl Drives {
    /// Takes each OSD with its host.
    pub fn new(osds: &[(OsdId, &str, &Hardware)]) -> Drives {
        let hybrid: BTreeSet<OsdId> =
            osds.iter().filter(|(.., hardware)| !hardware.cache.is_empty()).map(|(osd, ..)| *osd).collect();
        let flash = osds.iter().filter(|(.., hardware)| !hybrid.is_empty() && hardware.kind > Some(DriveKind::Hdd));
        let flash = flash.map(|(osd, ..)| *osd).collect();
        Drives { disk_groups: groups(osds, false), cache_groups: groups(osds, true), hybrid, flash }
    }

    /// The same for OSDs whose disks share a drive, directly or through other OSDs.
    pub fn disk_group(&self, osd: OsdId) -> OsdId {
        self.disk_groups.get(&osd).copied().unwrap_or(osd)
    }

    /// Like [`Drives::disk_group`], but caches count too. So each disk group lies within one cache group.
    pub fn cache_group(&self, osd: OsdId) -> OsdId {
        self.cache_groups.get(&osd).copied().unwrap_or(osd)
    }

    pub fn has_shared_disks(&self) -> bool {
        !self.disk_groups.is_empty()
    }

    pub fn has_cache(&self, osd: OsdId) -> bool {
        self.hybrid.contains(&osd)
    }

    /// Whether a healthy `osd` can be expected to write about as fast as the slowest of the other `members`. A hard
    /// disk cannot match a cache, and a hybrid OSD cannot match flash with the writes that bypass its cache.
    #[inline]
    pub fn can_keep_up(&self, osd: OsdId, members: &[OsdId]) -> bool {
        let speed = |osd: OsdId| if self.flash.contains(&osd) { 2 } else { u8::from(self.has_cache(osd)) };
        self.hybrid.is_empty()
            || !members.iter().any(|member| self.has_cache(*member))
            || members.iter().any(|other| *other != osd && speed(*other) <= speed(osd))
    }
}

/// Finds the connected components by union-find.
fn groups(osds: &[(OsdId, &str, &Hardware)], with_caches: bool) -> BTreeMap<OsdId, OsdId> {
    fn root(parents: &BTreeMap<OsdId, OsdId>, mut osd: OsdId) -> OsdId {
        while let Some(parent) = parents.get(&osd) {
            osd = *parent;
        }
        osd
    }
    let (mut parents, mut first_on) = (BTreeMap::new(), BTreeMap::new());
    for (osd, host, hardware) in osds {
        for drive in hardware.disk.iter().chain(hardware.cache.iter().filter(|_| with_caches)) {
            let first = *first_on.entry((host, drive)).or_insert(*osd);
            let (a, b) = (root(&parents, first), root(&parents, *osd));
            if a != b {
                parents.insert(a.max(b), a.min(b));
            }
        }
    }
    parents.keys().map(|osd| (*osd, root(&parents, *osd))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each OSD has a host, a disk and a cache, with one letter for each drive. Drive `f` is flash.
    fn drives(osds: &[(&str, &str, &str)]) -> Drives {
        let hardware = osds.iter().map(|(_, disk, cache)| {
            let kind = if *disk == "f" { DriveKind::Ssd } else { DriveKind::Hdd };
            Hardware::new(Some(kind), disk.chars().map(String::from), cache.chars().map(String::from))
        });
        let hardware: Vec<Hardware> = hardware.collect();
        Drives::new(&Vec::from_iter((1..).zip(osds).zip(&hardware).map(|((id, osd), it)| (OsdId(id), osd.0, it))))
    }

    #[test]
    fn groups_follow_shared_drives_within_a_host() {
        let all = drives(&[("h", "a", ""), ("h", "b", "f"), ("h", "ab", ""), ("h", "f", ""), ("other", "a", "f")]);
        assert_eq!([1, 2, 3, 4, 5].map(|osd| all.disk_group(OsdId(osd)).0), [1, 1, 1, 4, 5]);
        assert_eq!([1, 2, 3, 4, 5].map(|osd| all.cache_group(OsdId(osd)).0), [1, 1, 1, 1, 5]);
        assert_eq!(drives(&[("h", "a", ""), ("h", "f", ""), ("h", "", ""), ("h", "", "")]), NO_DRIVES);
    }

    #[test]
    fn a_member_is_not_compared_with_faster_hardware_in_a_pg_with_a_cache() {
        let (hdd, hybrid, flash) = (("h", "a", ""), ("h", "a", "f"), ("h", "f", ""));
        for (osds, expected) in [
            ([hdd, hybrid, hybrid], false),
            ([hybrid, flash, flash], false),
            ([hdd, hdd, hybrid], true),
            ([hybrid, hybrid, flash], true),
            ([flash, hybrid, hybrid], true),
            ([hdd, flash, flash], true),
        ] {
            assert_eq!(drives(&osds).can_keep_up(OsdId(1), &[1, 2, 3].map(OsdId)), expected, "{osds:?}");
        }
    }
}
