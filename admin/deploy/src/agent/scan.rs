//! Lists the disks that the agent offers, under random ids that exist only in this process. A task names a disk by such
//! an id, so it cannot reach another path, run twice, or act on a disk that has changed since the administrator saw it.

use super::refusal;
use crate::cluster;
use crate::disk::inventory::{self, Disk, State};
use crate::disk::{self, guard, names};
use crate::error::DeployError;
use crate::place::Place;
use crate::setup::osd_journal::Journal;
use crate::up::random_u128;
use ashlar_admin_api::agent::{DiskUsage, HostDisk};
use ashlar_osd::Window;
use ashlar_trust::Fingerprint;
use ashlar_types::OsdId;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::ControlClient;
use rustix::fs::{major, minor};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const ID_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Covers the UUIDs of partition tables, volume managers and file systems.
const HEAD_BYTES: u32 = 1 << 20;

pub struct Scanner {
    only: Vec<PathBuf>,
    seen: Vec<(HostDisk, Fingerprint)>,
    seen_at: Instant,
}

impl Scanner {
    pub fn new(only: &[PathBuf]) -> Result<Scanner, DeployError> {
        Ok(Scanner { only: names::distinct(only)?, seen: Vec::new(), seen_at: Instant::now() })
    }

    /// An unchanged disk keeps its id, so that one administrator's scan does not disturb another's dialog.
    pub async fn scan(&mut self, control: &ControlClient, place: &Place) -> Result<Vec<HostDisk>, DeployError> {
        let (view, place, only) = (cluster::view(control).await?, place.clone(), self.only.clone());
        let mut found = disk::aside(move || list(&place, &only, &view)).await?;
        for (disk, print) in &mut found {
            disk.id = match self.seen.iter().find(|(_, old)| *old == *print && self.seen_at.elapsed() < ID_LIFETIME) {
                Some((old, _)) => old.id.clone(),
                None => format!("{:032x}", random_u128()?),
            };
        }
        (self.seen, self.seen_at) = (found, Instant::now());
        Ok(self.seen.iter().map(|(disk, _)| disk.clone()).collect())
    }

    /// Returns a disk of the last scan, and invalidates its id.
    pub fn take(&mut self, id: &str, allowed: &[DiskUsage]) -> Result<HostDisk, DeployError> {
        let stale = "the disk has changed, or its scan is out of date; nothing was written. Scan the disks again";
        let at = self.seen.iter().position(|(disk, _)| disk.id == id).ok_or_else(|| refusal(stale))?;
        let disk = &self.seen[at].0;
        if !allowed.contains(&disk.usage) {
            return Err(refusal(format!("cannot use {} for this: {}", disk.device, disk.contents)));
        }
        Ok(self.seen.remove(at).0)
    }
}

fn list(place: &Place, only: &[PathBuf], view: &ClusterView) -> Result<Vec<(HostDisk, Fingerprint)>, DeployError> {
    let mut found = Vec::new();
    if let Place::Host(folder) = place {
        let disks = if only.is_empty() { inventory::list()? } else { inventory::named(only) };
        found.extend(disks.into_iter().map(|disk| describe(disk, view, Some(Journal(folder)))));
    } else {
        let (layout, cluster) = Place::local(Some(place.clone()), "agent")?;
        let mut paths: Vec<PathBuf> =
            cluster.osd.into_iter().flat_map(|osd| osd.cache.into_iter().chain([osd.disk])).collect();
        paths.sort();
        paths.dedup();
        found.extend(inventory::named(&paths).into_iter().map(|disk| describe(disk, view, None)));
        found.push(HostDisk {
            id: String::new(),
            device: "a new file".to_owned(),
            path: layout.root().display().to_string(),
            model: String::new(),
            size: 0,
            rotational: false,
            usage: DiskUsage::NewFile,
            contents: "not created yet".to_owned(),
            osds: Vec::new(),
        });
    }
    Ok(found.iter().map(|disk| (disk.clone(), fingerprint(disk))).collect())
}

fn describe(disk: Disk, view: &ClusterView, journal: Option<Journal<'_>>) -> HostDisk {
    let mut contents = disk.state.describe(Some(&view.cluster.to_string())).1;
    let mut osds: Vec<OsdId> = Vec::new();
    if let State::Osd(cluster, ids) | State::Cache(cluster, ids) = &disk.state
        && *cluster == view.cluster
    {
        osds.extend(ids.iter().filter(|id| !guard::is_removed(view, **id)));
        if osds.is_empty() {
            contents.push_str(" (removed)");
        }
    }
    let is_pending = |id: &OsdId| journal.is_some_and(|journal| journal.pending((view.cluster, *id)).is_some());
    let is_down = |id: &OsdId| view.osds.get(id).is_some_and(|osd| !osd.up);
    let usage = match disk.state {
        State::Cache(..) if !osds.is_empty() => DiskUsage::Cache,
        _ if journal.is_none() => DiskUsage::Osd,
        State::Blank => DiskUsage::Blank,
        State::Signature(_) | State::Partitions(_) | State::Cache(..) => DiskUsage::Occupied,
        // Adding the disk again finishes an interrupted creation.
        State::Osd(..) if osds.iter().all(is_pending) => DiskUsage::Occupied,
        State::Osd(..) if osds.iter().all(is_down) => DiskUsage::Adoptable,
        State::Osd(..) => DiskUsage::Osd,
        _ => DiskUsage::Unusable,
    };
    HostDisk {
        id: String::new(),
        device: disk.device.display().to_string(),
        path: disk.path.display().to_string(),
        model: disk.model,
        size: disk.size,
        rotational: disk.is_rotational,
        usage,
        contents,
        osds: osds.iter().map(|id| id.0).collect(),
    }
}

/// Changes when another medium takes the disk's name, or when data that would be erased is replaced.
fn fingerprint(disk: &HostDisk) -> Fingerprint {
    let path = Path::new(&disk.path);
    let medium = path.metadata().ok().map(|node| {
        let sequence = format!("/sys/dev/block/{}:{}/diskseq", major(node.rdev()), minor(node.rdev()));
        (node.ino(), node.created().ok(), std::fs::read(sequence).ok())
    });
    let mut bytes = format!("{disk:?} {medium:?}").into_bytes();
    if matches!(disk.usage, DiskUsage::Blank | DiskUsage::Occupied) {
        bytes.extend(Window::open(path, None).and_then(|drive| drive.read(0, HEAD_BYTES)).unwrap_or_default());
    }
    Fingerprint::of(&bytes)
}
