//! Blocking I/O, for formatting and converting a disk that is not in service.

use super::{Disk, copy};
use crate::error::OsdError;
use ashlar_osd_core::DiskOp;
use ashlar_types::aligned_payload;
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

impl Disk {
    pub(crate) fn perform(&self, op: DiskOp) -> Result<Bytes, OsdError> {
        let action = match op {
            DiskOp::Read { .. } => "read",
            DiskOp::Flush => "flushed",
            DiskOp::Write { .. } | DiskOp::Discard { .. } => "written",
        };
        self.try_perform(op).map_err(|source| self.failed(action, source))
    }

    pub(crate) fn write_durably(&self, at: u64, bytes: Vec<u8>) -> Result<(), OsdError> {
        self.perform(DiskOp::Write { at, data: vec![bytes.into()], through: true }).map(drop)
    }

    pub(crate) fn try_perform(&self, op: DiskOp) -> io::Result<Bytes> {
        let file = File::from(self.file.try_clone()?);
        let offset = |at, len: usize| self.offset(at, len as u64).ok_or(io::ErrorKind::UnexpectedEof);
        match op {
            DiskOp::Read { at, len } => {
                let mut buffer = aligned_payload(len as usize);
                buffer.resize(len as usize, 0);
                file.read_exact_at(&mut buffer, offset(at, len as usize)?)?;
                return Ok(buffer.freeze());
            }
            DiskOp::Write { at, data, through } => {
                let data = copy(&data);
                file.write_all_at(&data, offset(at, data.len())?)?;
                if through {
                    file.sync_data()?;
                }
            }
            DiskOp::Flush => file.sync_data()?,
            // A discard is only a hint.
            DiskOp::Discard { .. } => {}
        }
        Ok(Bytes::new())
    }

    pub(crate) fn failed(&self, action: &'static str, source: io::Error) -> OsdError {
        let disk = self.path.clone();
        if source.kind() == io::ErrorKind::StorageFull && !self.is_block_device {
            return OsdError::HostFull { disk };
        }
        OsdError::Disk { disk, action, source }
    }
}
