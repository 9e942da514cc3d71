//! The shell's disk: the core's operations on the ring, and their results as events.

use super::{Core, Shell, Tag};
use crate::counters::add;
use crate::disk_thread::Job;
use crate::ring::{Done, Op};
use ashlar_host_space::is_full;
use ashlar_osd_core::{DiskError, DiskOp, Event, IoId, Moment};
use ashlar_types::aligned_payload;
use ashlar_types::perf::Stage;
use bytes::Bytes;
use std::io;

impl<C: Core> Shell<C> {
    // ---- The disk.

    pub(super) fn start_disk(&mut self, id: IoId, op: DiskOp) {
        let counters = &self.shared.counters;
        let file = self.disk.file.clone();
        let inside = |at: u64, len: u64| at.checked_add(len).is_some_and(|end| end <= self.disk.size);
        let op = match op {
            DiskOp::Write { at, data, through } => {
                let bytes: usize = data.iter().map(Bytes::len).sum();
                assert!(inside(at, bytes as u64), "the store stays within its disk");
                self.started += 1;
                let (pieces, copied) = self.disk.aligned(data);
                add(&counters.disk_writes_total, 1);
                add(&counters.disk_write_bytes_total, bytes as u64);
                add(&counters.disk_write_copied_bytes_total, copied as u64);
                self.count_host_bytes(bytes as u64);
                Op::Write { file, at, pieces, through: through || !self.disk.has_volatile_cache }
            }
            DiskOp::Read { at, len } => {
                assert!(inside(at, u64::from(len)), "the store stays within its disk");
                add(&counters.disk_reads_total, 1);
                add(&counters.disk_read_bytes_total, u64::from(len));
                Op::Read { file, at, len: len as usize, buffer: aligned_payload(len as usize) }
            }
            DiskOp::Flush => {
                add(&counters.disk_flushes_total, 1);
                Op::Flush { file }
            }
            DiskOp::Discard { at, len } => {
                assert!(inside(at, len), "the store stays within its disk");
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
                if is_full(&error) && !self.disk.is_block_device =>
            {
                return self.on_host_full(id, begun, op);
            }
            (Err(error), Op::Discard { .. }) => return self.on_discarded(id, Err(error)),
            (Err(error), op) => {
                add(&self.shared.counters.disk_errors_total, 1);
                add(&self.shared.counters.media_errors_total, u64::from(!is_full(&error)));
                self.is_host_full |= is_full(&error) && !self.disk.is_block_device;
                tracing::error!(osd = self.osd.0, "{}", self.disk.describe(&format!("{op:?}"), &error));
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
