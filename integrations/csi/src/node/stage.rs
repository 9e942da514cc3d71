//! Staging: attaching a volume, and mounting its file system once for all pods of the node.

use super::file_system::{is_blank, is_unfinished, make_blank};
use super::records::{Record, Use};
use super::{Node, mounts};
use crate::access::Access;
use crate::proto::{Empty, NodeStageVolumeRequest, PathRequest};
use crate::request::required;
use crate::wait::unfinished;
use crate::{Connection, Result};
use std::collections::BTreeMap;
use std::path::Path;
use tonic::{Code, Status};

impl Node {
    pub fn node_stage_volume(&self, request: NodeStageVolumeRequest) -> Result<Empty> {
        let id = required("volume_id", &request.volume_id)?;
        let path = mounts::absolute("staging_target_path", &request.staging_target_path)?;
        let access = Access::parse(request.volume_capability.as_ref(), Code::FailedPrecondition)?;
        let connection = Connection::from_context(&request.publish_context)?;
        let staged = Use { is_read_only: connection.is_read_only || access.mounts_read_only(), access };
        let _lock = self.locks.take("volume", id)?;
        let mut record = match self.current_record(id, &connection)? {
            Some(record) if record.staging_path == path && record.staged == staged => record,
            Some(record) => {
                let code = if record.staging_path == path { Code::AlreadyExists } else { Code::FailedPrecondition };
                let path = record.staging_path.display();
                return Err(Status::new(code, format!("volume {id} is staged at {path} with other arguments")));
            }
            None => {
                mounts::check_free(path)?;
                Record {
                    attachment: connection.attachment.clone(),
                    target: connection.target.clone(),
                    staging_path: path.to_owned(),
                    staged,
                    is_formatting: false,
                    published: BTreeMap::new(),
                }
            }
        };
        self.records.save(id, &record)?;
        let was_in_use = mounts::find(path)?.is_some() || !record.in_use()?.is_empty();
        let result = self.attacher.attach(&connection).and_then(|device| self.mount(id, &mut record, &device));
        // The kubelet does not unstage after a final error, so the session would stay for ever. After a timeout it
        // calls again, and a slow node would never finish if each call started from the beginning.
        if result.as_ref().is_err_and(|error| error.code() != Code::Unavailable)
            && !was_in_use
            && let Err(error) = self.release(id, &record)
        {
            tracing::warn!(volume = id, error = error.message(), "cannot clean up after a failed staging");
            // Without a device there is nothing to unstage, and a node that lacks a program could never complete that.
            if self.device(&record).is_ok() {
                return result.map(|()| Empty {}).map_err(unfinished);
            }
        }
        result.map(|()| Empty {})
    }

    /// The record of this attachment. What is left of an earlier one is removed before the new secret is used: the
    /// node was fenced, so its cached and queued writes must never reach the volume.
    fn current_record(&self, id: &str, connection: &Connection) -> Result<Option<Record>> {
        match self.records.load(id)? {
            Some(old) if old.attachment != connection.attachment => {
                self.release(id, &Record { is_formatting: false, ..old }).map(|()| None)
            }
            record => Ok(record),
        }
    }

    /// Replaces a fenced staging, for a kubelet that was cut off and still counts on it. The record stays even if this
    /// fails, because that kubelet will not call NodeStageVolume again.
    pub(super) fn restage(&self, id: &str, record: &mut Record, connection: &Connection) -> Result<()> {
        record.is_formatting = false;
        self.disconnect(id, record)?;
        record.target = connection.target.clone();
        self.mount(id, record, &self.attacher.attach(connection)?)?;
        record.attachment = connection.attachment.clone();
        self.records.save(id, record)
    }

    fn mount(&self, id: &str, record: &mut Record, device: &Path) -> Result<()> {
        let Some(file_system) = record.staged.access.file_system else { return Ok(()) };
        let is_read_only = record.staged.is_read_only;
        if mounts::find(&record.staging_path)?.is_none() {
            // The record may be outdated, for example after the node was rolled back, so the device has to agree.
            if record.is_formatting && !is_unfinished(device)? {
                record.is_formatting = false;
                self.records.save(id, record)?;
            }
            if record.is_formatting || (!is_read_only && is_blank(device)?) {
                record.is_formatting = true;
                self.records.save(id, record)?;
                file_system.format(device)?;
                record.is_formatting = false;
                self.records.save(id, record)?;
                tracing::info!(volume = id, ?file_system, "formatted");
            }
            file_system.mount(device, &record.staging_path, &record.staged.access.mount_flags, is_read_only)?;
            tracing::info!(volume = id, device = %device.display(), "mounted");
        }
        // A clone can be larger than its source, and Kubernetes requests no expansion for it.
        // If growing fails, the pod is still better off with its data than without.
        if !is_read_only && let Err(error) = file_system.grow(device, &record.staging_path) {
            tracing::warn!(volume = id, error = error.message(), "cannot grow the file system to its device's size");
        }
        Ok(())
    }

    pub fn node_unstage_volume(&self, request: PathRequest) -> Result<Empty> {
        let id = required("volume_id", &request.volume_id)?;
        let path = mounts::absolute("staging_target_path", &request.path)?;
        let _lock = self.locks.take("volume", id)?;
        if let Some(record) = self.records.load(id)?.filter(|record| record.staging_path == path) {
            self.release(id, &record)?;
        }
        Ok(Empty {})
    }

    fn release(&self, id: &str, record: &Record) -> Result<()> {
        self.disconnect(id, record)?;
        self.records.remove(id)
    }

    fn disconnect(&self, id: &str, record: &Record) -> Result<()> {
        if let Some((path, _)) = record.in_use()?.first() {
            return Err(Status::failed_precondition(format!("volume {id} is still published at {}", path.display())));
        }
        mounts::unmount(&record.staging_path)?;
        // The next node could neither mount nor format half a file system.
        let clear = |device: &Path| if is_unfinished(device)? { make_blank(device) } else { Ok(()) };
        if record.is_formatting
            && let Err(error) = self.device(record).and_then(|device| clear(&device))
        {
            tracing::warn!(volume = id, error = error.message(), "cannot remove an incomplete file system");
        }
        self.attacher.detach(&record.target)?;
        tracing::info!(volume = id, "detached");
        Ok(())
    }
}
