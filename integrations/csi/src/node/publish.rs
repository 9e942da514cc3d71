//! Publishing: a bind mount of the staged file system or device for one pod.

use super::host::{cannot, if_present, run};
use super::records::{Record, Use};
use super::{Node, mounts, not_staged};
use crate::access::Access;
use crate::proto::{Empty, NodePublishVolumeRequest, PathRequest};
use crate::request::required;
use crate::wait::unfinished;
use crate::{Connection, Result};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use tonic::{Code, Status};

impl Node {
    pub fn node_publish_volume(&self, request: NodePublishVolumeRequest) -> Result<Empty> {
        let id = required("volume_id", &request.volume_id)?;
        let path = mounts::absolute("target_path", &request.target_path)?;
        let access = Access::parse(request.volume_capability.as_ref(), Code::FailedPrecondition)?;
        let staging_path = Path::new(&request.staging_target_path);
        let _lock = self.locks.take("volume", id)?;
        let record = self.records.load(id)?.filter(|record| record.staging_path == staging_path);
        let mut record = record.ok_or_else(not_staged)?;
        if let Ok(connection) = Connection::from_context(&request.publish_context)
            && connection.attachment != record.attachment
        {
            self.restage(id, &mut record, &connection)?;
        }
        let is_block = record.staged.access.file_system.is_none();
        let device = self.device(&record)?;
        // Otherwise the pod would write to the node's own disk.
        if !is_block && mounts::find(staging_path)?.is_none() {
            return Err(not_staged());
        }
        let is_read_only = request.readonly || record.staged.is_read_only || access.mounts_read_only();
        let wanted = Use { access, is_read_only };
        admit(&record, path, &wanted)?;
        record.published.insert(path.to_owned(), wanted);
        self.records.save(id, &record)?;
        if is_block {
            set_read_only(&device, is_read_only)?;
        }
        let mount = mounts::find(path)?;
        if mount.is_none() {
            let created = if is_block {
                File::options().append(true).create(true).open(path).map(drop)
            } else {
                fs::create_dir_all(path)
            };
            created.map_err(cannot("create", path))?;
            mounts::bind(if is_block { &device } else { staging_path }, path)?;
        }
        if is_read_only && !is_block && !mount.is_some_and(|mount| mount.is_read_only) {
            // The kubelet does not unpublish after a final error, and the mount would then prevent unstaging.
            mounts::make_read_only(path).or_else(|error| mounts::unmount(path).map_err(unfinished).and(Err(error)))?;
        }
        Ok(Empty {})
    }

    pub fn node_unpublish_volume(&self, request: PathRequest) -> Result<Empty> {
        let id = required("volume_id", &request.volume_id)?;
        let path = mounts::absolute("target_path", &request.path)?;
        let _lock = self.locks.take("volume", id)?;
        let Some(mut record) = self.records.load(id)?.filter(|record| record.published.contains_key(path)) else {
            return match mounts::find(path)? {
                Some(_) => Err(Status::not_found(format!("the mount at {} is not of volume {id}", path.display()))),
                None => Ok(Empty {}),
            };
        };
        mounts::unmount(path)?;
        let is_block = record.staged.access.file_system.is_none();
        if_present(if is_block { fs::remove_file(path) } else { fs::remove_dir(path) })
            .map_err(cannot("remove", path))?;
        record.published.remove(path);
        self.records.save(id, &record)?;
        Ok(Empty {})
    }
}

/// The specification's table for a second NodePublishVolume.
fn admit(record: &Record, path: &Path, wanted: &Use) -> Result<()> {
    let in_use = record.in_use()?;
    match in_use.iter().find(|(other, _)| *other == path) {
        Some((_, present)) if *present == wanted => return Ok(()),
        Some(_) => return Err(Status::already_exists("the volume is published at this path with other arguments")),
        None => mounts::check_free(path)?,
    }
    if wanted.access.file_system != record.staged.access.file_system {
        return Err(Status::failed_precondition("the volume is staged with another volume mode or file system"));
    }
    for (other, present) in in_use {
        let reason = if !wanted.access.allows_several_pods() || !present.access.allows_several_pods() {
            "its access mode allows only one pod"
        } else if wanted.access.file_system.is_none() && wanted.is_read_only != present.is_read_only {
            "a block device cannot be both read-only and writable on one node"
        } else {
            continue;
        };
        return Err(Status::failed_precondition(format!(
            "the volume is published at {}, and {reason}",
            other.display()
        )));
    }
    Ok(())
}

/// A read-only mount of a device file does not prevent writes to the device.
fn set_read_only(device: &Path, is_read_only: bool) -> Result<()> {
    run(Command::new("blockdev").arg(if is_read_only { "--setro" } else { "--setrw" }).arg(device), &[]).map(drop)
}
