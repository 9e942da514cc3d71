//! `ashlar osd remove`: removes an OSD from the cluster, and from the directory of a local cluster.

use crate::cluster;
use crate::cluster_file::ClusterFile;
use crate::disk::guard;
use crate::down::{self, STOP_SECONDS};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::place::Place;
use crate::process;
use crate::progress::note;
use ashlar_health::placement::copies_on;
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::MetadataService;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const LOCK_TIMEOUT: Duration = Duration::from_secs(90);
/// A killed OSD is marked down after 1.5 s.
const DOWN_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// What has become of a removed OSD's disk.
#[derive(Debug)]
pub enum Disk {
    /// The OSD did not belong to a local cluster's directory, so its disk was not touched.
    Unknown,
    /// It was a file in the cluster's directory.
    Deleted,
    Kept(PathBuf),
}

/// With `force`, the replicas of an OSD that is down are abandoned.
pub async fn remove(
    control: &dyn MetadataService,
    place: &Place,
    id: OsdId,
    force: bool,
    accept_data_loss: bool,
) -> Result<Disk, DeployError> {
    let view = cluster::view(control).await?;
    let copies = copies_on(&view, id);
    if copies > 0 && is_up(&view, id) {
        let noun = if copies == 1 { "replica" } else { "replicas" };
        let what = format!("{id} has {copies} {noun}; move them first with `ashlar osd drain {} --wait`", id.0);
        return Err(DeployError::Precondition { what });
    }
    let request = match force {
        true => ControlRequest::OsdAbandon { osd: id, accept_data_loss },
        false => ControlRequest::OsdRemove { osd: id },
    };
    let unregister = async || {
        control.request(request.clone()).await?;
        // If a PG must wait for another OSD, only outdated copies were abandoned. A second request returns the reason.
        if accept_data_loss && copies_on(&cluster::view(control).await?, id) > 0 {
            control.request(request.clone()).await?;
        }
        Ok::<(), DeployError>(())
    };
    let Some(layout) = directory_of(place, id)? else { return unregister().await.map(|()| Disk::Unknown) };
    let _lock = process::lock_folder(&layout.lock_file(), layout.root(), LOCK_TIMEOUT)?;
    check_files(&layout, &view, id)?;
    if copies > 0 {
        // It is down already, and a refusal must leave it able to start.
        unregister().await?;
        stop(control, &layout, id).await?;
    } else {
        stop(control, &layout, id).await?;
        unregister().await?;
    }
    delete_files(&layout, id)
}

fn is_up(view: &ClusterView, id: OsdId) -> bool {
    view.osds.get(&id).is_some_and(|osd| osd.up)
}

fn directory_of(place: &Place, id: OsdId) -> Result<Option<Layout>, DeployError> {
    let Place::Folder(_) = place else { return Ok(None) };
    let (layout, cluster) = Place::local(Some(place.clone()), "osd remove")?;
    Ok(cluster.osd_service(id).is_ok().then_some(layout))
}

/// The files are deleted with the OSD's directory, and another OSD may have come to use them.
fn check_files(layout: &Layout, view: &ClusterView, id: OsdId) -> Result<(), DeployError> {
    let is_other =
        |(cluster, osd): &(_, OsdId)| *cluster != view.cluster || !(*osd == id || guard::is_removed(view, *osd));
    for file in [layout.osd_disk(id), layout.osd_cache(id)] {
        if let Some((cluster, other)) = ashlar_osd::owners(&file).into_iter().map(|(osd, _)| osd).find(is_other) {
            let what = format!("{other} of cluster {cluster}, and would be deleted with {id}; move it away first");
            return Err(guard::refusal(&file, &what));
        }
    }
    Ok(())
}

/// Stops the daemon so that no supervisor restarts it, and waits until it is marked down.
async fn stop(control: &dyn MetadataService, layout: &Layout, id: OsdId) -> Result<(), DeployError> {
    let path = layout.stopped_file(Service::Osd(id));
    fs::write(&path, "by `ashlar osd remove`\n").map_err(|source| DeployError::File {
        action: "write",
        path,
        source,
    })?;
    down::stop(layout, &[Service::Osd(id)], Duration::from_secs(STOP_SECONDS))?;
    wait_until_down(control, id).await.map(drop)
}

/// Returns whether an OSD that was stopped is marked down in time.
pub(crate) async fn wait_until_down(control: &dyn MetadataService, id: OsdId) -> Result<bool, DeployError> {
    let begin = Instant::now();
    while begin.elapsed() < DOWN_TIMEOUT {
        if !is_up(&cluster::view(control).await?, id) {
            return Ok(true);
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    Ok(false)
}

fn delete_files(layout: &Layout, id: OsdId) -> Result<Disk, DeployError> {
    let missing = || DeployError::NoCluster { folder: layout.root().to_owned() };
    let mut cluster = ClusterFile::load(layout)?.ok_or_else(missing)?;
    let disk = cluster.osd.iter().find(|osd| osd.id == id).map(|osd| osd.disk.clone());
    cluster.osd.retain(|osd| osd.id != id);
    cluster.save(layout)?;
    // Nothing refers to them any more, so a failure is only reported.
    for path in [layout.folder(Service::Osd(id)), layout.stopped_file(Service::Osd(id))] {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        if let Err(error) = removed {
            note(&format!("cannot delete {}: {error}", path.display()));
        }
    }
    Ok(disk.filter(|disk| *disk != layout.osd_disk(id)).map_or(Disk::Deleted, Disk::Kept))
}
