//! Decides whether a disk may be overwritten, from its superblocks and the cluster's record alone. A host's own files
//! say nothing about that: a reinstalled host has none, and its disks may hold the only copy of a volume.

use super::inventory;
use crate::error::DeployError;
use ashlar_health::placement;
use ashlar_osd::Window;
use ashlar_osd::parts::Table;
use ashlar_osd_core::format::FormatError;
use ashlar_osd_core::format::superblock::{SLOTS, Superblock};
use ashlar_types::layout::Out;
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, OsdId, Revision};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// An OSD that has its disk or its cache on a drive.
#[derive(Debug)]
pub struct Occupant {
    pub path: PathBuf,
    pub owner: (ClusterId, OsdId),
    /// The newest revision of the cluster view that it has recorded. Only a whole disk without a cache shows it.
    seen: Option<Revision>,
}

/// The newest superblock of a store. Unlike [`super::owner`], it fails if it cannot tell whether there is one.
pub(crate) fn superblock(
    path: &Path,
    read: impl Fn(u64, u32) -> io::Result<Vec<u8>>,
) -> Result<Option<Superblock>, DeployError> {
    let (mut found, mut failure) = (Vec::new(), None);
    for at in SLOTS {
        match read(at, 4096).map(|page| Superblock::decode(&page)) {
            Ok(Ok(superblock)) => found.push(superblock),
            Ok(Err(FormatError::Version { .. })) => {
                return Err(refusal(path, "an OSD of a newer version; upgrade Ashlar on this host"));
            }
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => failure = Some(error),
            _ => {}
        }
    }
    match (found.into_iter().max_by_key(|superblock| superblock.seq), failure) {
        (None, Some(error)) => Err(unreadable(path, error)),
        (newest, _) => Ok(newest),
    }
}

fn unreadable(path: &Path, source: io::Error) -> DeployError {
    DeployError::File { action: "read", path: path.into(), source }
}

/// The OSDs on a disk and on its partitions.
pub fn osds_on(path: &Path) -> Result<Vec<Occupant>, DeployError> {
    let mut found = Vec::new();
    for path in with_partitions(path) {
        if !path.metadata().is_ok_and(|found| found.is_file() || found.file_type().is_block_device()) {
            continue;
        }
        let drive = Window::open(&path, None).map_err(|source| unreadable(&path, source))?;
        if let Some(table) = Table::read(&path) {
            found.extend(table.parts.iter().map(|part| Occupant { path: path.clone(), owner: part.owner, seen: None }));
        } else if let Some(owner) = drive.paired() {
            found.push(Occupant { path, owner, seen: None });
        } else if let Some(Superblock { identity, seen, .. }) = superblock(&path, |at, len| drive.read(at, len))? {
            found.push(Occupant { path, owner: (identity.cluster, identity.osd), seen: Some(seen.revision) });
        }
    }
    Ok(found)
}

fn with_partitions(path: &Path) -> Vec<PathBuf> {
    [vec![path.to_owned()], inventory::partitions(path)].concat()
}

/// Refuses a disk with an OSD that the cluster may still need, other than `except`. Returns the disk's OSDs that are
/// empty and down, but still part of the cluster.
pub fn check_unneeded(view: &ClusterView, path: &Path, except: Option<OsdId>) -> Result<Vec<OsdId>, DeployError> {
    let mut empty = Vec::new();
    for Occupant { path: part, owner: (cluster, id), seen } in osds_on(path)? {
        if cluster != view.cluster || Some(id) == except || is_removed(view, id) {
            continue;
        }
        match why_needed(view, id, seen, &part) {
            Some(why) => return Err(refusal(&part, &format!("{id}, {why}"))),
            None => empty.push(id),
        }
    }
    Ok(empty)
}

pub fn is_removed(view: &ClusterView, id: OsdId) -> bool {
    placement::place(view, id).out == Some(Out::Removed)
}

fn why_needed(view: &ClusterView, id: OsdId, seen: Option<Revision>, path: &Path) -> Option<String> {
    match view.osds.get(&id) {
        // A second path to the OSD's disk cannot be told from a copy of it.
        Some(osd) if osd.up => {
            Some(format!("which is running on {}; if this is a copy of its disk, see docs/guide/hosts.md", osd.host))
        }
        Some(_) if placement::copies_on(view, id) > 0 => Some(format!(
            "which still has replicas; run it on this host with `ashlar osd adopt --disk {}`, or take it out of the \
             cluster with `ashlar osd drain {1} --wait` and `ashlar osd remove {1}`",
            path.display(),
            id.0
        )),
        Some(_) if seen.is_none() => {
            Some(format!("which is still in the cluster; run `ashlar osd remove {}` first", id.0))
        }
        Some(_) if seen <= Some(view.revision) => None,
        _ => Some(
            "which is newer than the cluster's metadata; put the current metadata back (docs/guide/recover.md)".into(),
        ),
    }
}

/// Refuses what no signature and no exclusive open reveals, and explains a disk of another cluster.
pub fn check_free(path: &Path, cluster: ClusterId, wipe: bool) -> Result<(), DeployError> {
    ashlar_osd::check_not_zoned(path)?;
    if let Some(holder) = with_partitions(path).iter().flat_map(|part| inventory::loops_over(part)).next() {
        let what = format!("disk {} is in use by the loop device {holder}; nothing was written", path.display());
        return Err(DeployError::Precondition { what });
    }
    match osds_on(path)?.into_iter().find(|found| found.owner.0 != cluster) {
        Some(Occupant { path: part, owner, .. }) if !wipe => Err(refusal(
            &part,
            &format!(
                "{} of cluster {}, which is another cluster and may still need it; join that cluster and run `ashlar \
                 osd adopt`, or use --wipe to destroy the data if that cluster is gone",
                owner.1, owner.0
            ),
        )),
        _ => Ok(()),
    }
}

pub fn refusal(path: &Path, contents: &str) -> DeployError {
    DeployError::Precondition { what: format!("disk {} holds {contents}", path.display()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::OsdDaemonConfig;
    use ashlar_types::view::{OsdInfo, PgConfig};
    use ashlar_types::{BootId, Epoch, PgId, PoolId};

    /// OSDs 1 and 2 are down, 3 is up and 4 is removed. Only OSD 1 has a replica.
    fn view() -> ClusterView {
        let mut view = ClusterView { cluster: ClusterId(7), ..ClusterView::default() };
        let (boot, pg, first) = (BootId(7), PgId { pool: PoolId(1), index: 0 }, OsdId(1));
        for (id, host) in (1..).map(OsdId).zip(["a", "b", "c"].map(String::from)) {
            view.osds
                .insert(id, OsdInfo { id, boot, up: host == "c", address: String::new(), host, capacity: 1 << 30 });
        }
        let (members, in_sync, primary) = (vec![first], vec![first], Some(first));
        view.pgs
            .insert(pg, PgConfig { pg, epoch: Epoch(1), members, in_sync, primary, primary_boot: boot, min_size: 1 });
        view.layout.get_or_insert_default().osds.entry(OsdId(4)).or_default().out = Some(Out::Removed);
        view
    }

    #[test]
    fn a_disk_is_free_only_when_the_cluster_says_so() {
        let directory = tempfile::tempdir().expect("a directory");
        let view = view();
        let check = |cluster: u128, osd: u32| {
            let path = directory.path().join(format!("{cluster}-{osd}"));
            let config = OsdDaemonConfig::new(&path, OsdId(osd), ClusterId(cluster), vec!["127.0.0.1:1".into()]);
            let config = OsdDaemonConfig { listen: "127.0.0.1:0".into(), ..config };
            ashlar_osd::create_disk_file(&path, 128 << 20).expect("created");
            ashlar_osd::mkfs(&config, false).expect("formatted");
            check_unneeded(&view, &path, None).map_err(|error| error.one_line())
        };
        for (osd, why) in [(1, "ashlar osd adopt"), (3, "is running on c"), (5, "newer than the cluster's metadata")] {
            let refused = check(7, osd).expect_err(why);
            assert!(refused.contains(why) && !refused.contains("--wipe"), "{refused}");
        }
        assert_eq!([check(7, 2), check(7, 4), check(8, 1)], [Ok(vec![OsdId(2)]), Ok(vec![]), Ok(vec![])]);
        assert!(why_needed(&view, OsdId(2), Some(Revision(1)), directory.path()).is_some(), "the metadata is outdated");
    }
}
