//! The shell on a host that runs out of space: keeps the core's limit current, and retries writes that got ENOSPC instead of failing the store.

use super::{Core, Shell, Tag};
use crate::disk::Disk;
use crate::disk_thread::Job;
use crate::host_space::{Budget, HostFileSystem};
use crate::ring::Op;
use ashlar_osd_core::{Event, IoId, Moment};
use ashlar_types::control::HostSpace;
use ashlar_types::{Duration, Tick};
use bytes::Bytes;
use std::sync::Arc;

/// How often an idle OSD measures.
const MEASURE_EVERY: Duration = Duration::from_millis(1000);
/// A busy one measures when it has written this part of its limit, because other OSDs may be using up the same space.
const MEASURE_PART: u64 = 16;
const MEASURE_BYTES_MIN: u64 = 256 << 10;
const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Host {
    /// Under a sparse file.
    file_system: Option<Arc<HostFileSystem>>,
    budget: Option<Budget>,
    is_measuring: bool,
    measured_at: Tick,
    /// Bytes since then.
    written: u64,
    /// Writes that wait for space; the store bounds how many it has in flight.
    waiting: Vec<(IoId, Moment, Op)>,
    has_warned: bool,
}

impl Host {
    pub(super) fn new(disk: &Disk) -> Host {
        Host {
            file_system: disk.is_sparse.then(|| Arc::new(HostFileSystem::under(disk))),
            budget: None,
            is_measuring: false,
            measured_at: Tick(0),
            written: 0,
            waiting: Vec::new(),
            has_warned: false,
        }
    }

    pub(super) fn space(&self) -> Option<HostSpace> {
        self.budget.map(|budget| HostSpace { is_full: budget.host.is_full || self.has_warned, ..budget.host })
    }
}

impl<C: Core> Shell<C> {
    pub(super) fn measure_host(&mut self) {
        let Some(host) = self.host.file_system.as_ref().filter(|_| !self.host.is_measuring) else { return };
        let job = Job::Measure { host: host.clone(), committed: self.core.committed_bytes() };
        self.host.is_measuring = self.disk_jobs.send(job).is_ok();
        (self.host.measured_at, self.host.written) = (self.now, 0);
    }

    /// With each heartbeat.
    pub(super) fn measure_host_if_due(&mut self) {
        let Some(budget) = self.host.budget else { return };
        if self.host.written > 0 || budget.is_short || self.now >= self.host.measured_at + MEASURE_EVERY {
            self.measure_host();
        }
    }

    pub(super) fn count_host_bytes(&mut self, bytes: u64) {
        let Some(budget) = &self.host.budget else { return };
        self.host.written += bytes;
        if self.host.written > (budget.limit / MEASURE_PART).max(MEASURE_BYTES_MIN) {
            self.measure_host();
        }
    }

    pub(super) fn on_host_budget(&mut self, budget: Option<Budget>) {
        self.host.is_measuring = false;
        let Some(budget) = budget else { return };
        let was_full = self.host.budget.replace(budget).is_some_and(|before| before.host.is_full);
        let (osd, disk, available) = (self.osd.0, self.disk.path.display(), budget.host.available);
        match (was_full, budget.host.is_full) {
            (false, true) => {
                tracing::warn!(osd, %disk, available, "the file system that holds the disk is full; clients get ENOSPC");
            }
            (true, false) => {
                tracing::info!(osd, %disk, available, "the file system that holds the disk has space again")
            }
            _ => {}
        }
        let limit = if self.host.waiting.is_empty() { budget.limit.saturating_sub(self.host.written) } else { 0 };
        self.core.set_host_limit(limit, budget.is_short);
    }

    /// A write or a discard in a file got ENOSPC. Unlike a failed flush, it has lost nothing and can be repeated.
    pub(super) fn on_host_full(&mut self, id: IoId, begun: Moment, op: Op) {
        // Only a measurement lifts the limit again.
        if self.host.budget.is_some() {
            self.core.set_host_limit(0, true);
            self.measure_host();
        }
        let bytes = if let Op::Write { pieces, .. } = &op { pieces.iter().map(Bytes::len).sum() } else { 0 };
        if self.host.file_system.as_ref().is_some_and(|host| host.make_room(bytes as u64)) {
            return self.submit_disk(id, begun, op);
        }
        if matches!(op, Op::Discard { .. }) {
            // Splitting an extent can take space. An error would make the store give up discards, the only way to free any.
            return self.event(Event::Disk(id, Ok(Bytes::new())));
        }
        if !std::mem::replace(&mut self.host.has_warned, true) {
            let disk = self.disk.path.display();
            tracing::error!(osd = self.osd.0, %disk, "the file system that holds the disk is full; writes wait until space is freed");
        }
        if self.host.waiting.is_empty() {
            self.ring.submit(Tag::RetryWrites, Op::Timer { span: RETRY_PAUSE });
        }
        self.host.waiting.push((id, begun, op));
    }

    pub(super) fn retry_writes(&mut self) {
        for (id, begun, op) in std::mem::take(&mut self.host.waiting) {
            self.submit_disk(id, begun, op);
        }
    }

    /// A write has succeeded.
    pub(super) fn note_host_has_room(&mut self) {
        self.host.has_warned &= !self.host.waiting.is_empty();
    }
}
