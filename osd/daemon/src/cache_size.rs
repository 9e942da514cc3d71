//! The default size of the index cache, from the disk and this OSD's share of the host's memory.

use crate::OsdDaemonConfig;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const MIB: u64 = 1 << 20;
const CACHE_MIN: u64 = 48 * MIB;
/// The index of a full disk takes 1/256 of it, so this caches a sixteenth of the index.
const DISK_BYTES_PER_CACHE_BYTE: u64 = 4096;
/// The caches of all OSDs take at most one part in so many of the memory.
const MEMORY_PARTS: u64 = 4;

/// `config` is the OSD's configuration file.
pub(crate) fn default(capacity: u64, config: Option<&Path>) -> u64 {
    on_host(Path::new("/"), capacity, config)
}

/// `root` is where /proc and /sys are.
fn on_host(root: &Path, capacity: u64, config: Option<&Path>) -> u64 {
    let wanted = capacity / DISK_BYTES_PER_CACHE_BYTE;
    if wanted <= CACHE_MIN {
        return CACHE_MIN;
    }
    // Running processes cannot be counted: at boot, the first OSD would take itself for the only one.
    let osds = config.map_or(0, configured_osds).max(large_disks(root, capacity)).max(1) as u64;
    let allowed = memory_share(root, osds).unwrap_or(0) / MEMORY_PARTS;
    (wanted.min(allowed) / MIB * MIB).max(CACHE_MIN)
}

/// Counts the OSDs that are configured beside this one: in `*.toml`, or in `../*/config.toml` as `ashlar up` has them.
fn configured_osds(config: &Path) -> usize {
    let config = std::path::absolute(config).unwrap_or_default();
    let files: Vec<PathBuf> = match config.ends_with("config.toml") {
        true => config.ancestors().nth(2).into_iter().flat_map(entries).map(|dir| dir.join("config.toml")).collect(),
        false => config.parent().into_iter().flat_map(entries).collect(),
    };
    let files = files.iter().filter(|file| file.extension().is_some_and(|it| it == "toml") && file.is_file());
    let osds = files.filter_map(|file| OsdDaemonConfig::from_file(file).ok()).map(|osd| (osd.cluster, osd.osd));
    osds.collect::<BTreeSet<_>>().len()
}

/// Counts the physical disks of at least half this size. They may have OSDs whose configurations are elsewhere.
fn large_disks(root: &Path, capacity: u64) -> usize {
    let is_large = |disk: &PathBuf| number(&disk.join("size")).is_some_and(|sectors| sectors >= capacity / 512 / 2);
    entries(&root.join("sys/block")).filter(|disk| disk.join("device").exists()).filter(is_large).count()
}

/// One OSD's share of the host's memory, or of the tightest limit of a cgroup that it is in.
fn memory_share(root: &Path, osds: u64) -> Option<u64> {
    let meminfo = read(&root.join("proc/meminfo"));
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    let mut share = total.trim().parse::<u64>().ok()?.saturating_mul(1024) / osds;
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let (mount, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("sys/fs/cgroup", path),
            [_, controllers, path] if controllers.split(',').any(|it| it == "memory") => ("sys/fs/cgroup/memory", path),
            _ => continue,
        };
        for (level, group) in Path::new(path.trim_start_matches('/')).ancestors().enumerate() {
            let group = root.join(mount).join(group);
            let is_own = level == 0 && read(&group.join("cgroup.procs")).lines().count() == 1;
            // No limit reads as "max", or as a huge number.
            let limits = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|file| number(&group.join(file)));
            share = limits
                .into_iter()
                .flatten()
                .map(|limit| if is_own { limit } else { limit / osds })
                .fold(share, u64::min);
        }
    }
    Some(share)
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

fn number(file: &Path) -> Option<u64> {
    read(file).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ClusterId, OsdId};

    const DISK: u64 = 16 << 40;

    struct Host(tempfile::TempDir);

    impl Host {
        fn with_memory(gib: u64) -> Host {
            let host = Host(tempfile::tempdir().expect("a directory"));
            host.write("proc/meminfo", format!("MemTotal:    {} kB\nMemFree: 1 kB\n", gib << 20));
            host
        }

        fn write(&self, file: &str, text: impl ToString) {
            let file = self.0.path().join(file);
            std::fs::create_dir_all(file.parent().expect("in the root")).expect("created");
            std::fs::write(file, text.to_string()).expect("written");
        }

        fn configure(&self, file: &str, osd: u32) {
            let config = OsdDaemonConfig::new("disk", OsdId(osd), ClusterId(1), vec!["mds:1".into()]);
            let config = OsdDaemonConfig { listen: "127.0.0.1:0".into(), ..config };
            self.write(file, toml::to_string(&config).expect("TOML"));
        }

        fn cache_mib(&self, capacity: u64, config: &str) -> u64 {
            on_host(self.0.path(), capacity, Some(&self.0.path().join(config))) / MIB
        }
    }

    #[test]
    fn the_cache_follows_the_disk_as_far_as_memory_allows() {
        let sizes = |gib| [1 << 30, 1 << 40, DISK].map(|disk| Host::with_memory(gib).cache_mib(disk, "etc/osd.toml"));
        assert_eq!([sizes(64), sizes(4), sizes(0)], [[48, 256, 4096], [48, 256, 1024], [48; 3]]);
        assert_eq!(on_host(Path::new("/nonexistent"), DISK, None), CACHE_MIN);
    }

    #[test]
    fn the_osds_of_a_host_share_its_memory() {
        let host = Host::with_memory(16);
        (1..=4).for_each(|osd| host.configure(&format!("etc/osd-{osd}.toml"), osd));
        (1..=2).for_each(|osd| host.configure(&format!("up/osd.{osd}/config.toml"), osd));
        host.write("etc/mds.toml", "id = 1");
        assert_eq!(["etc/osd-1.toml", "up/osd.1/config.toml"].map(|file| host.cache_mib(DISK, file)), [1024, 2048]);
        for disk in 0..8 {
            host.write(&format!("sys/block/sd{disk}/size"), DISK / 512);
            host.write(&format!("sys/block/sd{disk}/device"), "");
            host.write(&format!("sys/block/dm-{disk}/size"), DISK / 512);
        }
        assert_eq!(host.cache_mib(DISK, "etc/osd-1.toml"), 512);
    }

    #[test]
    fn a_cgroup_limit_is_shared_unless_the_osd_is_alone_under_it() {
        let host = Host::with_memory(256);
        (1..=2).for_each(|osd| host.configure(&format!("etc/osd-{osd}.toml"), osd));
        let with = |file: &str, text: &str| {
            host.write(file, text);
            host.cache_mib(DISK, "etc/osd-1.toml")
        };
        host.write("proc/self/cgroup", "0::/slice/osd\n");
        host.write("sys/fs/cgroup/slice/osd/cgroup.procs", "7\n");
        assert_eq!(with("sys/fs/cgroup/slice/osd/memory.max", "max\n"), 4096);
        assert_eq!(with("sys/fs/cgroup/slice/memory.max", "8589934592\n"), 1024);
        assert_eq!(with("sys/fs/cgroup/slice/osd/memory.high", "2147483648\n"), 512);
        assert_eq!(with("sys/fs/cgroup/slice/osd/cgroup.procs", "7\n8\n"), 256);
        host.write("proc/self/cgroup", "4:memory:/container\n");
        assert_eq!(with("sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n"), 128);
    }
}
