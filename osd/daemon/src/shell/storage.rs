//! The shell's disk and cache: the core's operations on the ring, and their results as events.

use super::{Core, Shell, Tag};
use crate::counters::add;
use crate::disk::Disk;
use crate::disk_thread::Job;
use crate::ring::{Done, Op};
use ashlar_host_space::is_full;
use ashlar_osd_core::store::pair::Medium;
use ashlar_osd_core::{DiskError, DiskOp, Event, IoId, Moment};
use ashlar_types::aligned_payload;
use ashlar_types::perf::Stage;
use bytes::Bytes;
use std::io;
use std::sync::Arc;

impl<C: Core> Shell<C> {
    // ---- The disk.

    pub(super) fn start_disk(&mut self, medium: Medium, id: IoId, op: DiskOp) {
        if let Some(held) = &mut self.held_writes
            && matches!(op, DiskOp::Write { .. } | DiskOp::Discard { .. })
        {
            return held.push((medium, id, op));
        }
        let counters = &self.shared.counters;
        let device = match medium {
            Medium::Disk => &self.disk,
            Medium::Flash => self.cache.as_ref().expect("only a store with a cache uses flash"),
        };
        let file = device.file.clone();
        let offset = |at: u64, len: u64| device.offset(at, len).expect("the store stays within its device");
        let op = match op {
            DiskOp::Write { at, data, through } => {
                let bytes: usize = data.iter().map(Bytes::len).sum();
                let (at, through) = (offset(at, bytes as u64), through || !device.has_volatile_cache);
                // A write to the disk behind a cache takes too long to share a wake-up with the others.
                self.started += usize::from(medium == Medium::Flash || self.cache.is_none());
                let (pieces, copied) = device.aligned(data);
                add(&counters.disk_writes_total, 1);
                add(&counters.disk_write_bytes_total, bytes as u64);
                add(&counters.disk_write_copied_bytes_total, copied as u64);
                self.count_host_bytes(bytes as u64);
                Op::Write { file, at, pieces, through }
            }
            DiskOp::Read { at, len } => {
                let at = offset(at, u64::from(len));
                add(&counters.disk_reads_total, 1);
                add(&counters.disk_read_bytes_total, u64::from(len));
                Op::Read { file, at, len: len as usize, buffer: aligned_payload(len as usize) }
            }
            DiskOp::Flush => {
                add(&counters.disk_flushes_total, 1);
                Op::Flush { file }
            }
            DiskOp::Discard { at, len } => {
                assert!(medium == Medium::Disk, "a cache gets no discards");
                let at = offset(at, len);
                if !self.can_discard {
                    return self.deferred.push(Event::Disk(id, Ok(Bytes::new())));
                }
                add(&counters.disk_discards_total, 1);
                if self.disk.is_block_device {
                    return self
                        .disk_jobs
                        .send(Job::Discard { id, at, len })
                        .expect("the disk's thread outlives the shell");
                }
                Op::Discard { file, at, len }
            }
        };
        let begun = self.core.perf().when_sent(self.now);
        self.submit_disk(id, begun, op);
    }

    pub(super) fn release_writes(&mut self) {
        for (medium, id, op) in self.held_writes.take().unwrap_or_default() {
            self.start_disk(medium, id, op);
        }
    }

    fn device_of(&self, op: &Op) -> &Disk {
        let (Op::Read { file, .. } | Op::Write { file, .. } | Op::Flush { file }) = op else { return &self.disk };
        self.cache.as_ref().filter(|cache| Arc::ptr_eq(&cache.file, file)).unwrap_or(&self.disk)
    }

    pub(super) fn submit_disk(&mut self, id: IoId, begun: Moment, op: Op) {
        self.disk_ops += 1;
        self.ring.submit(Tag::Disk(id, begun), op);
    }

    /// A discard is a hint, so a disk whose discards fail stays in service and gets no more of them.
    pub(super) fn on_discarded(&mut self, id: IoId, result: io::Result<()>) {
        let Err(error) = result else { return self.event(Event::Disk(id, Ok(Bytes::new()))) };
        if is_unsupported(&error) {
            tracing::info!(osd = self.osd.0, disk = %self.disk.path.display(), "the disk does not support discard");
        } else {
            add(&self.shared.counters.disk_errors_total, 1);
            tracing::error!(osd = self.osd.0, "{}", self.disk.describe("discard", &error));
        }
        self.can_discard = false;
        self.event(Event::Disk(id, Ok(Bytes::new())));
    }

    pub(super) fn on_disk(&mut self, id: IoId, begun: Moment, op: Op, result: io::Result<Done>) {
        self.disk_ops -= 1;
        if let Some(stage) = stage_of(&op) {
            self.core.perf().on_done(stage, begun, self.now);
        }
        let result = match (result, op) {
            (Ok(_), Op::Read { buffer, .. }) => Ok(buffer.freeze()),
            (Ok(_), Op::Write { .. }) => {
                self.note_host_has_room();
                Ok(Bytes::new())
            }
            (Ok(_), _) => Ok(Bytes::new()),
            (Err(error), op @ (Op::Write { .. } | Op::Discard { .. }))
                if is_full(&error) && !self.device_of(&op).is_block_device =>
            {
                return self.on_host_full(id, begun, op);
            }
            (Err(error), Op::Discard { .. }) => return self.on_discarded(id, Err(error)),
            (Err(error), op) => {
                add(&self.shared.counters.disk_errors_total, 1);
                add(&self.shared.counters.media_errors_total, u64::from(!is_full(&error)));
                self.is_host_full |= is_full(&error) && !self.device_of(&op).is_block_device;
                tracing::error!(osd = self.osd.0, "{}", self.device_of(&op).describe(&format!("{op:?}"), &error));
                Err(DiskError { kind: error.kind(), code: error.raw_os_error() })
            }
        };
        self.event(Event::Disk(id, result));
    }
}

fn stage_of(op: &Op) -> Option<Stage> {
    match op {
        Op::Write { .. } => Some(Stage::DiskWrite),
        Op::Read { .. } => Some(Stage::DiskRead),
        Op::Flush { .. } => Some(Stage::DiskFlush),
        _ => None,
    }
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::ENODEV))
}
