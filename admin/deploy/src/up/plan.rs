//! What `up` has to add to a folder: its options against what is there. Decides, touches nothing.

use super::Options;
use crate::cluster_file::{ClusterFile, PendingOsd};
use crate::disk::division;
use crate::error::DeployError;
use ashlar_types::format_bytes;
use std::path::Path;

pub const OSDS_DEFAULT: u32 = 3;
pub const OSD_BYTES_DEFAULT: u64 = 10 << 30;

/// The OSDs to add. The paths in `options` are absolute. `bytes_of` tells how large a disk is, where it is readable.
pub fn plan(
    options: &Options,
    cluster: &ClusterFile,
    bytes_of: impl Fn(&Path) -> Option<u64>,
) -> Result<Vec<PendingOsd>, DeployError> {
    if let Some(twice) = options.disks.iter().enumerate().find(|(at, disk)| options.disks[..*at].contains(disk)) {
        return usage_error(format!("--disk {} is given twice", twice.1.display()));
    }
    let have = cluster.osd.len() + cluster.pending.len();
    let have_u32 = u32::try_from(have).unwrap_or(u32::MAX);
    let added = match options.disks.is_empty() {
        true => plan_files(options, cluster, have_u32, bytes_of)?,
        false => plan_disks(options, cluster, have_u32, bytes_of)?,
    };
    match options.code.filter(|code| have + added.len() < code.shards().into()) {
        Some(code) => usage_error(format!("--ec {code} needs {} OSDs, not {}", code.shards(), have + added.len())),
        None => Ok(added),
    }
}

fn plan_disks(
    options: &Options,
    cluster: &ClusterFile,
    have: u32,
    bytes_of: impl Fn(&Path) -> Option<u64>,
) -> Result<Vec<PendingOsd>, DeployError> {
    let mut new = Vec::new();
    for disk in &options.disks {
        let known = cluster.osd.iter().filter(|osd| osd.disk == *disk).count()
            + cluster.pending.iter().filter(|osd| osd.disk.as_ref() == Some(disk)).count();
        let count = options.osds_per_disk.map_or(known.max(1), usize::from);
        if count < known {
            return usage_error(format!("--osds-per-disk {count}: {} already has {known} OSDs", disk.display()));
        }
        let part_bytes = division::part_bytes(bytes_of(disk).unwrap_or(0), count);
        let one = PendingOsd { disk: Some(disk.clone()), part_bytes, wipe: options.wipe, ..PendingOsd::default() };
        new.extend(std::iter::repeat_n(one, count - known));
    }
    let total = have.saturating_add(u32::try_from(new.len()).unwrap_or(u32::MAX));
    match options.osds {
        Some(osds) if osds != total => {
            usage_error(format!("--osds {osds} contradicts --disk: with these disks the cluster has {total} OSDs"))
        }
        _ => Ok(new),
    }
}

fn plan_files(
    options: &Options,
    cluster: &ClusterFile,
    have: u32,
    bytes_of: impl Fn(&Path) -> Option<u64>,
) -> Result<Vec<PendingOsd>, DeployError> {
    let usual = options.code.map_or(OSDS_DEFAULT, |code| code.shards().into());
    let wanted = options.osds.unwrap_or(if have == 0 { usual } else { have });
    if wanted < have {
        return usage_error(format!("--osds {wanted}: this cluster has {have} OSDs, and `up` does not remove OSDs"));
    }
    // Those that are unfinished take the size on.
    if wanted == have && cluster.pending.is_empty() {
        let other = cluster.osd.iter().find_map(|osd| {
            let bytes = bytes_of(&osd.disk)?;
            (options.osd_bytes? != bytes).then_some((osd, bytes))
        });
        if let (Some((osd, bytes)), Some(asked)) = (other, options.osd_bytes) {
            let (asked, bytes) = (format_bytes(asked), format_bytes(bytes));
            return usage_error(format!(
                "--osd-size {asked}: {} already has {bytes}; the size is for new OSDs only",
                osd.id
            ));
        }
    }
    let one = PendingOsd {
        bytes: Some(options.osd_bytes.unwrap_or(OSD_BYTES_DEFAULT)),
        preallocate: options.preallocate,
        ..PendingOsd::default()
    };
    Ok((have..wanted).map(|_| one.clone()).collect())
}

/// OSDs that an earlier `up` could not finish (for want of space, say) get the size and the `--wipe` that are asked for now.
pub fn correct_unfinished(options: &Options, cluster: &mut ClusterFile) {
    for pending in &mut cluster.pending {
        pending.wipe = options.wipe && pending.disk.as_ref().is_some_and(|disk| options.disks.contains(disk));
    }
    let Some(bytes) = options.osd_bytes else { return };
    for pending in cluster.pending.iter_mut().filter(|pending| pending.disk.is_none()) {
        pending.bytes = Some(bytes);
        pending.preallocate = options.preallocate;
    }
}

fn usage_error<T>(what: String) -> Result<T, DeployError> {
    Err(DeployError::Usage { what })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_file::{GatewayEntry, MdsEntry, OsdEntry};
    use ashlar_types::{ClusterId, MdsId, OsdId};

    fn cluster(disks: &[&str]) -> ClusterFile {
        let gateway =
            GatewayEntry { name: "gw".into(), nbd: "h:1".into(), nbd_socket: "/s".into(), iscsi: None, nvme: None };
        let mut cluster = ClusterFile::new(ClusterId(7), MdsEntry { id: MdsId(1), address: "h:2".into() }, gateway);
        cluster.osd = (1..)
            .zip(disks)
            .map(|(id, disk)| OsdEntry {
                id: OsdId(id),
                address: format!("h:{}", 10 + id),
                disk: disk.into(),
                cache: None,
            })
            .collect();
        cluster
    }

    fn added(options: &Options, disks: &[&str]) -> Result<usize, String> {
        plan(options, &cluster(disks), |_| Some(1 << 30)).map(|new| new.len()).map_err(|e| e.one_line())
    }

    #[test]
    fn a_new_cluster_has_three_osds_unless_told_otherwise() {
        assert_eq!(added(&Options::default(), &[]), Ok(3));
        assert_eq!(added(&Options { osds: Some(1), ..Options::default() }, &[]), Ok(1));
        assert_eq!(added(&Options { disks: vec!["/a".into(), "/b".into()], ..Options::default() }, &[]), Ok(2));
    }

    #[test]
    fn the_same_options_again_add_nothing() {
        assert_eq!(added(&Options::default(), &["/x", "/y"]), Ok(0));
        assert_eq!(
            added(&Options { osds: Some(2), osd_bytes: Some(1 << 30), ..Options::default() }, &["/x", "/y"]),
            Ok(0)
        );
        assert_eq!(
            added(&Options { disks: vec!["/x".into(), "/y".into()], ..Options::default() }, &["/x", "/y"]),
            Ok(0)
        );
    }

    #[test]
    fn more_osds_or_disks_are_added() {
        assert_eq!(
            added(&Options { osds: Some(5), osd_bytes: Some(2 << 30), ..Options::default() }, &["/x", "/y"]),
            Ok(3)
        );
        assert_eq!(added(&Options { disks: vec!["/z".into()], ..Options::default() }, &["/x", "/y"]), Ok(1));
    }

    #[test]
    fn unfinished_osds_take_on_another_size() {
        let options = Options { osd_bytes: Some(2 << 30), ..Options::default() };
        let mut cluster = cluster(&["/x"]);
        let unfinished =
            PendingOsd { id: Some(OsdId(2)), bytes: Some(9 << 30), preallocate: true, ..PendingOsd::default() };
        cluster.pending.push(unfinished.clone());
        assert_eq!(plan(&options, &cluster, |_| Some(1 << 30)).expect("no contradiction"), vec![]);
        correct_unfinished(&options, &mut cluster);
        assert_eq!(cluster.pending, vec![PendingOsd { bytes: Some(2 << 30), preallocate: false, ..unfinished }]);
    }

    #[test]
    fn contradictions_are_named() {
        let fewer = added(&Options { osds: Some(1), ..Options::default() }, &["/x", "/y"]);
        assert_eq!(fewer, Err("--osds 1: this cluster has 2 OSDs, and `up` does not remove OSDs".into()));
        let size = added(&Options { osd_bytes: Some(2 << 30), ..Options::default() }, &["/x"]);
        assert_eq!(size, Err("--osd-size 2GiB: osd.1 already has 1GiB; the size is for new OSDs only".into()));
        let both = added(&Options { osds: Some(3), disks: vec!["/a".into()], ..Options::default() }, &[]);
        assert!(both.is_err());
        let twice = added(&Options { disks: vec!["/a".into(), "/a".into()], ..Options::default() }, &[]);
        assert_eq!(twice, Err("--disk /a is given twice".into()));
    }
}
