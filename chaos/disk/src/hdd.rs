//! The timing of a rotating disk: seeks by distance, rotation, transfer rate, a reordering queue and flushes.
//!
//! The model holds no data and reads no clock. The caller [submits](Hdd::submit) requests with the current time, waits until
//! [`Hdd::next_completion`], and then [takes](Hdd::complete) the finished request. That works in virtual and in real time.
//!
//! The drive serves one request at a time. Of the oldest [`Drive::queue_depth`] requests it picks the one that it can reach first.
//! A flush is not a queued command, as in SATA: it waits for earlier requests, and later ones wait for it.

use ashlar_osd_core::DiskOp;
use ashlar_types::{Duration, Tick};
use std::collections::VecDeque;

/// The data sheet of a drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drive {
    /// The time to move to the next track.
    pub seek_min: Duration,
    /// The time to cross the whole disk. Seek time grows with the square root of the distance.
    pub seek_max: Duration,
    /// The time of one revolution; not zero.
    pub rotation: Duration,
    pub bytes_per_second: u64,
    /// The number of requests that the drive reorders; at least 1.
    pub queue_depth: usize,
    /// A request that has waited this long is served next, wherever it is.
    pub deadline: Duration,
    /// The time of a flush that follows a write. Other flushes are free.
    pub flush: Duration,
}

impl Drive {
    /// A 7,200 rpm drive: about 80 random reads a second at depth 1, 180 at depth 32, and 200 MB/s.
    pub const RPM_7200: Drive = Drive {
        seek_min: Duration(800),
        seek_max: Duration(15_000),
        rotation: Duration(8333),
        bytes_per_second: 200_000_000,
        queue_depth: 32,
        deadline: Duration(500_000),
        flush: Duration(4000),
    };

    /// Returns a drive that does everything `factor` times as fast.
    pub fn faster(self, factor: u64) -> Drive {
        let cut = |span: Duration| Duration((span.0 / factor).max(1));
        Drive {
            seek_min: cut(self.seek_min),
            seek_max: cut(self.seek_max),
            rotation: cut(self.rotation),
            bytes_per_second: self.bytes_per_second * factor,
            queue_depth: self.queue_depth,
            deadline: cut(self.deadline),
            flush: cut(self.flush),
        }
    }

    /// The microseconds that the head needs to pass over the first `bytes` of the disk.
    fn pass(&self, bytes: u64) -> u64 {
        (u128::from(bytes) * 1_000_000 / u128::from(self.bytes_per_second)) as u64
    }
}

/// A request, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read {
        at: u64,
        len: u64,
    },
    Write {
        at: u64,
        len: u64,
    },
    Flush,
    /// A command that does not touch the medium, such as a discard.
    Other,
}

impl From<&DiskOp> for Access {
    fn from(op: &DiskOp) -> Access {
        match op {
            DiskOp::Read { at, len } => Access::Read { at: *at, len: u64::from(*len) },
            DiskOp::Write { at, data, .. } => Access::Write { at: *at, len: data.iter().map(|d| d.len() as u64).sum() },
            DiskOp::Flush => Access::Flush,
            DiskOp::Discard { .. } => Access::Other,
        }
    }
}

/// One drive. `T` is the caller's name for a request.
#[derive(Clone, Debug)]
pub struct Hdd<T> {
    drive: Drive,
    capacity: u64,
    /// The byte after the last transfer.
    head: u64,
    is_dirty: bool,
    /// The request in service, and when it ends.
    serving: Option<(Tick, T)>,
    /// In the order of submission, with its time.
    queue: VecDeque<(Tick, Access, T)>,
}

impl<T> Hdd<T> {
    /// Seek distances are relative to `capacity`, so a small disk seeks as long as a large one.
    pub fn new(drive: Drive, capacity: u64) -> Hdd<T> {
        Hdd { drive, capacity: capacity.max(1), head: 0, is_dirty: false, serving: None, queue: VecDeque::new() }
    }

    /// Changes the timing of the requests that have not started yet.
    pub fn set_drive(&mut self, drive: Drive) {
        self.drive = drive;
    }

    /// Queues a request. An idle drive starts it at once.
    pub fn submit(&mut self, now: Tick, id: T, access: Access) {
        self.queue.push_back((now, access, id));
        if self.serving.is_none() {
            self.serve_next(now);
        }
    }

    /// When the request in service ends; `None` if the drive is idle. Later submissions do not change that time.
    pub fn next_completion(&self) -> Option<Tick> {
        self.serving.as_ref().map(|(ends, _)| *ends)
    }

    /// Takes the request in service if it has ended by `now`. The next one starts at that end, so a caller that wakes up late does
    /// not slow the drive down. Call it until it returns `None`.
    pub fn complete(&mut self, now: Tick) -> Option<T> {
        let (ended, id) = self.serving.take_if(|(ends, _)| *ends <= now)?;
        self.serve_next(ended);
        Some(id)
    }

    fn serve_next(&mut self, free_at: Tick) {
        let Some(&(oldest, ..)) = self.queue.front() else { return };
        let now = free_at.max(oldest);
        let depth = if oldest + self.drive.deadline <= now { 1 } else { self.drive.queue_depth };
        let known = self.queue.iter().take(depth).take_while(|(at, access, _)| *at <= now && *access != Access::Flush);
        let nearest = known.enumerate().min_by_key(|(_, (_, access, _))| self.positioning(*access, now));
        let Some((_, access, id)) = self.queue.remove(nearest.map_or(0, |(nth, _)| nth)) else { return };
        let mut took = self.positioning(access, now);
        match access {
            Access::Read { at, len } | Access::Write { at, len } => {
                took += self.drive.pass(at + len) - self.drive.pass(at);
                self.head = at + len;
                self.is_dirty |= matches!(access, Access::Write { .. });
            }
            Access::Flush if std::mem::take(&mut self.is_dirty) => took += self.drive.flush.0,
            Access::Flush | Access::Other => {}
        }
        self.serving = Some((now + Duration(took), id));
    }

    /// The microseconds from `now` until the first byte of a request is under the head.
    fn positioning(&self, access: Access, now: Tick) -> u64 {
        let (Access::Read { at, .. } | Access::Write { at, .. }) = access else { return 0 };
        let Drive { seek_min, seek_max, rotation, .. } = self.drive;
        let gap = self.drive.pass(at).abs_diff(self.drive.pass(self.head));
        let is_same_track = gap < rotation.0;
        if is_same_track && at >= self.head && matches!(access, Access::Read { .. }) {
            // The drive reads ahead, so a late request does not miss its sector.
            return gap;
        }
        let permille = (u128::from(at.abs_diff(self.head)) * 1_000_000 / u128::from(self.capacity)).isqrt() as u64;
        let seek = if is_same_track { 0 } else { seek_min.0 + (seek_max.0 - seek_min.0) * permille / 1000 };
        let (sector, arrival) = (self.drive.pass(at) % rotation.0, (now.0 + seek) % rotation.0);
        seek + (sector + rotation.0 - arrival) % rotation.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    const CAPACITY: u64 = 16 << 40;

    /// Returns the requests served in ten seconds with `depth` of them in flight, and the longest latency.
    fn run(depth: usize, mut next: impl FnMut() -> Access) -> (u64, Duration) {
        let mut hdd = Hdd::new(Drive::RPM_7200, CAPACITY);
        (0..depth).for_each(|_| hdd.submit(Tick(0), Tick(0), next()));
        let (mut served, mut longest) = (0, Duration(0));
        while let Some(now) = hdd.next_completion().filter(|at| at.0 < 10_000_000) {
            longest = longest.max(now - hdd.complete(now).expect("it has ended"));
            served += 1;
            hdd.submit(now, now, next());
        }
        (served, longest)
    }

    fn random_reads(depth: usize, span: u64) -> (u64, Duration) {
        let mut rng = Rng::new(1);
        run(depth, || Access::Read { at: rng.below(span / 4096) * 4096, len: 4096 })
    }

    #[test]
    fn random_reads_gain_from_a_deep_queue_and_from_short_seeks() {
        let ((alone, _), (queued, longest)) = (random_reads(1, CAPACITY), random_reads(32, CAPACITY));
        assert!((700..900).contains(&alone), "{alone}");
        assert!((alone * 3 / 2..alone * 3).contains(&queued), "{queued}");
        assert!(longest.0 < 2 * Drive::RPM_7200.deadline.0, "{longest:?}");
        assert!(random_reads(1, CAPACITY / 100).0 > alone * 3 / 2);
    }

    #[test]
    fn sequential_requests_reach_the_transfer_rate() {
        for is_write in [false, true] {
            let (mut end, len) = (0, 1 << 20);
            let (served, _) = run(2, || {
                let at = end;
                end += len;
                if is_write { Access::Write { at, len } } else { Access::Read { at, len } }
            });
            assert_eq!(served, 10 * Drive::RPM_7200.bytes_per_second / len);
        }
    }

    #[test]
    fn a_flush_keeps_its_place_and_costs_time_only_after_a_write() {
        let mut hdd = Hdd::new(Drive::RPM_7200, CAPACITY);
        let write = |at| Access::Write { at, len: 4096 };
        for (id, access) in
            [write(0), write(CAPACITY / 2), Access::Flush, Access::Flush, write(4096)].iter().enumerate()
        {
            hdd.submit(Tick(0), id, *access);
        }
        let mut ends = Vec::new();
        while let Some(now) = hdd.next_completion() {
            assert_eq!(hdd.complete(now), Some(ends.len()));
            ends.push(now);
        }
        assert_eq!([ends[2] - ends[1], ends[3] - ends[2]], [Drive::RPM_7200.flush, Duration(0)]);
    }
}
