//! The size, usage and condition of a volume in use.

use super::host::cannot;
use super::records::Record;
use super::{Node, mounts};
use crate::Result;
use crate::access::Access;
use crate::proto::*;
use crate::request::required;
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use tonic::{Code, Status};

impl Node {
    /// Takes no lock, so that the kubelet's polling never aborts another call.
    pub fn node_get_volume_stats(&self, request: PathRequest) -> Result<VolumeStats> {
        let record = self.record_at(&request.volume_id, &request.path)?;
        let path = Path::new(&request.path);
        let usage = match record.staged.access.file_system {
            Some(_) => file_system_usage(path),
            None => self
                .device(&record)
                .and_then(|device| device_bytes(&device))
                .map(|total| vec![VolumeUsage { total, unit: Unit::Bytes.into(), ..VolumeUsage::default() }]),
        };
        let mut faults = Vec::from_iter(self.attacher.fault(&record.target)?);
        faults.extend(usage.as_ref().err().map(|error| error.message().to_owned()));
        if !record.staged.is_read_only
            && mounts::find(&record.staging_path)?.is_some_and(|mount| mount.is_file_system_read_only)
        {
            faults.push("the file system has become read-only".to_owned());
        }
        let abnormal = !faults.is_empty();
        let message = if abnormal { faults.join("; ") } else { "the volume is healthy".to_owned() };
        Ok(VolumeStats {
            usage: usage.unwrap_or_default(),
            volume_condition: Some(VolumeCondition { abnormal, message }),
        })
    }

    pub fn node_expand_volume(&self, request: NodeExpandVolumeRequest) -> Result<NodeExpandVolumeResponse> {
        let range = request.capacity_range.unwrap_or_default().check()?;
        let _lock = self.locks.take("volume", &request.volume_id)?;
        let record = self.record_at(&request.volume_id, &request.volume_path)?;
        let file_system = record.staged.access.file_system;
        if let Some(capability) = &request.volume_capability
            && Access::parse(Some(capability), Code::InvalidArgument)?.file_system.is_some() != file_system.is_some()
        {
            return Err(Status::invalid_argument("the volume is staged with another volume mode"));
        }
        if file_system.is_some() && record.staged.is_read_only {
            return Err(Status::failed_precondition("a file system that is staged read-only cannot grow"));
        }
        let device = self.device(&record)?;
        self.attacher.resize(&record.target, range.required_bytes)?;
        let capacity_bytes = device_bytes(&device)?;
        if !range.contains(capacity_bytes) {
            return Err(Status::out_of_range(format!("the volume has {capacity_bytes} bytes")));
        }
        if let Some(file_system) = file_system {
            // With any other code, the kubelet would start no pod on the volume until it has grown.
            let grown = file_system.grow(&device, &record.staging_path);
            grown.map_err(|error| Status::failed_precondition(error.message()))?;
        }
        Ok(NodeExpandVolumeResponse { capacity_bytes })
    }

    /// The record of a volume that is staged or published at `path`.
    fn record_at(&self, id: &str, path: &str) -> Result<Record> {
        let (id, path) = (required("volume_id", id)?, Path::new(required("volume_path", path)?));
        if let Some(record) = self.records.load(id)?
            && (record.staging_path == path || record.published.contains_key(path) || self.is_device(&record, path))
            && (record.staged.access.file_system.is_none() || mounts::find(path)?.is_some())
        {
            return Ok(record);
        }
        Err(Status::not_found(format!("volume {id} is not at {}", path.display())))
    }

    /// The kubelet names a raw block volume by its own bind mount of the published path.
    fn is_device(&self, record: &Record, path: &Path) -> bool {
        let number = |path: &Path| Some(path.metadata().ok().filter(|file| file.file_type().is_block_device())?.rdev());
        number(path).is_some_and(|given| self.device(record).is_ok_and(|own| number(&own) == Some(given)))
    }
}

fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

pub(super) fn device_bytes(device: &Path) -> Result<i64> {
    File::open(device).and_then(|mut file| file.seek(SeekFrom::End(0))).map(signed).map_err(cannot("open", device))
}

fn file_system_usage(path: &Path) -> Result<Vec<VolumeUsage>> {
    // An XFS that has shut down still answers statvfs, but not stat.
    let counts = path.metadata().and_then(|_| Ok(rustix::fs::statvfs(path)?)).map_err(cannot("read", path))?;
    let usage = |unit: Unit, [total, free, available]: [u64; 3]| VolumeUsage {
        total: signed(total),
        used: signed(total.saturating_sub(free)),
        available: signed(available),
        unit: unit.into(),
    };
    let bytes = [counts.f_blocks, counts.f_bfree, counts.f_bavail].map(|blocks| blocks.saturating_mul(counts.f_frsize));
    Ok(vec![usage(Unit::Bytes, bytes), usage(Unit::Inodes, [counts.f_files, counts.f_ffree, counts.f_favail])])
}
