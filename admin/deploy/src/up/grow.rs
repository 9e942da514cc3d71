//! Adds an OSD on a new file to a running cluster. Unlike `up --osds`, it starts no other daemon.

use super::{FOLDER_PATIENCE, Options, Services, add_pending, begin_cluster};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::osd::create;
use crate::place::Place;
use crate::process;
use ashlar_types::OsdId;
use ashlar_wire_control::ControlClient;
use std::path::Path;

pub async fn add_file(
    control: &ControlClient,
    folder: &Path,
    new: &create::Options,
) -> Result<Vec<OsdId>, DeployError> {
    let _lock = process::lock_folder(&Layout::new(folder)?.lock_file(), folder, FOLDER_PATIENCE)?;
    let (layout, before) = Place::local(Some(Place::Folder(folder.into())), "agent")?;
    if before.pending.len() > 1 || before.pending.iter().any(|osd| osd.disk.is_some()) {
        return Err(DeployError::Precondition { what: "some OSDs are unfinished; run `ashlar up` first".into() });
    }
    let (osds, cache) = (Some(before.osd.len() as u32 + 1), new.cache.clone());
    let options = Options { osds, osd_bytes: new.bytes, cache, cache_bytes: new.cache_bytes, ..Options::default() };
    let (cluster, mut refusals) = begin_cluster(&layout, &options).await?;
    refusals.pop().map_or(Ok(()), Err)?;
    let mut services = Services::new(&layout, cluster);
    add_pending(&mut services, control, |_| true).await?.pop().map_or(Ok(()), Err)?;
    let ids: Vec<OsdId> = services.cluster.osd.iter().skip(before.osd.len()).map(|osd| osd.id).collect();
    for id in &ids {
        create::describe(control, *id, new).await?;
        services.bring_up(&[Service::Osd(*id)]).await?.pop().map_or(Ok(()), Err)?;
    }
    // The caller keeps running, so an OSD that ends would stay a zombie.
    for mut child in services.children.into_values() {
        std::thread::spawn(move || child.wait());
    }
    Ok(ids)
}
