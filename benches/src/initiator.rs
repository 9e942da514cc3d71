//! Load over vhost-user, iSCSI and NVMe/TCP, for which Debian's fio has no engine.
//!
//! It works as fio does: one thread, one buffer per request in flight, and sleeping instead of polling.

mod iscsi;
mod nvme;
mod virtio;

pub use iscsi::Iscsi;
pub use nvme::Nvme;
pub use virtio::Virtio;

use crate::client::{CHECKED_BYTES, Client, Run};
use crate::contents::Contents;
use crate::error::BenchError;
use crate::load::{latencies, noise};
use crate::measure::Kind;
use crate::report::Latency;
use crate::surcharge::Surcharge;
use ashlar_types::BLOCK_BYTES;
use ashlar_types::rng::Rng;
use std::io;
use std::time::{Duration, Instant};

/// The memory that the requests in flight share.
const BUFFER_BYTES: usize = 8 << 20;
const DEPTH_MAX: usize = 32;
const SECTOR_BYTES: u32 = 512;

#[derive(Clone, Copy, Debug, Default)]
pub struct Request {
    /// Below [`DEPTH_MAX`], and unique among the requests in flight.
    slot: usize,
    is_write: bool,
    offset: u64,
    len: u32,
}

impl Request {
    /// Where the request's data is in the initiator's buffer.
    fn buffer(&self) -> std::ops::Range<usize> {
        self.slot * self.len as usize..(self.slot + 1) * self.len as usize
    }
}

/// The client's side of a block protocol, with a buffer of [`BUFFER_BYTES`].
pub trait Initiator {
    const PROTOCOL: &str;

    fn queue(&mut self, request: Request);

    /// Sends what is queued, waits for a completion, and appends the slots of all completed requests.
    fn complete(&mut self, slots: &mut Vec<usize>) -> io::Result<()>;

    /// Overwrites the start of the buffer.
    fn set_buffer(&mut self, data: &[u8]);

    fn buffer(&self, len: usize) -> Vec<u8>;
}

#[derive(Debug)]
pub struct Driver<I> {
    initiator: I,
    volume_bytes: u64,
    rng: Rng,
    surcharge: Surcharge,
}

impl<I: Initiator> Driver<I> {
    pub fn new(connected: io::Result<I>, volume_bytes: u64) -> Result<Driver<I>, BenchError> {
        let mut initiator = connected.map_err(Self::error)?;
        // A store may take a shortcut for zeroes.
        let noise = noise(1);
        initiator.set_buffer(&noise.repeat(BUFFER_BYTES / noise.len()));
        Ok(Driver { initiator, volume_bytes, rng: Rng::new(1), surcharge: Surcharge::default() })
    }

    pub fn paying(self, surcharge: Surcharge) -> Driver<I> {
        Driver { surcharge, ..self }
    }

    fn error(source: io::Error) -> BenchError {
        BenchError::Initiator { protocol: I::PROTOCOL, source }
    }

    fn keep_busy(&mut self, kind: &Kind, time: Duration) -> io::Result<Run> {
        let (is_write, len) = (kind.is_write, kind.request_bytes);
        let positions = self.volume_bytes / u64::from(len);
        let mut latency = latencies();
        let mut free: Vec<usize> = (0..kind.depth).collect();
        let begin = Instant::now();
        let (mut now, mut sent_at, mut requests) = (begin, [begin; DEPTH_MAX], 0);
        while now - begin < time || free.len() < kind.depth {
            if now - begin < time {
                for slot in free.drain(..) {
                    self.surcharge.pay();
                    let position = if kind.random { self.rng.next_u64() } else { requests } % positions;
                    self.initiator.queue(Request { slot, is_write, offset: position * u64::from(len), len });
                    sent_at[slot] = now;
                    requests += 1;
                }
            }
            let recorded = free.len();
            self.initiator.complete(&mut free)?;
            now = Instant::now();
            for slot in &free[recorded..] {
                latency.saturating_record((now - sent_at[*slot]).as_nanos() as u64);
            }
        }
        let (seconds, p99_us) = ((now - begin).as_secs_f64(), Latency::from(&latency).p99);
        Ok(Run { requests, seconds, p99_us, child_cpu_seconds: 0.0 })
    }

    /// Transfers one full queue of adjacent requests.
    fn batch(&mut self, kind: &Kind, is_write: bool, first_block: u64) -> io::Result<()> {
        let len = kind.request_bytes;
        for slot in 0..kind.depth {
            let offset = first_block * u64::from(BLOCK_BYTES) + slot as u64 * u64::from(len);
            self.initiator.queue(Request { slot, is_write, offset, len });
        }
        let mut completed = Vec::new();
        while completed.len() < kind.depth {
            self.initiator.complete(&mut completed)?;
        }
        Ok(())
    }
}

impl<I: Initiator> Client for Driver<I> {
    fn timed(&mut self, kind: &Kind, time: Duration) -> Result<Run, BenchError> {
        self.keep_busy(kind, time).map_err(Self::error)
    }

    fn round_trip(&mut self, kind: &Kind) -> Result<(), BenchError> {
        let mut contents = Contents::new(self.rng.next_u64(), CHECKED_BYTES / u64::from(BLOCK_BYTES));
        let bytes = kind.depth * kind.request_bytes as usize;
        let blocks = bytes as u32 / BLOCK_BYTES;
        let batches = (0..contents.blocks()).step_by(blocks as usize);
        for first in batches.clone() {
            self.initiator.set_buffer(&contents.write(first, blocks));
            self.batch(kind, true, first).map_err(Self::error)?;
        }
        // Otherwise a read that transfers nothing could pass.
        self.initiator.set_buffer(&vec![0; bytes]);
        for first in batches {
            self.batch(kind, false, first).map_err(Self::error)?;
            contents.check(first, contents.expect(first, blocks), &[self.initiator.buffer(bytes).into()])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::KINDS;

    /// A disk that completes one request at a time, the newest first.
    #[derive(Default)]
    struct Memory {
        disk: Vec<u8>,
        buffer: Vec<u8>,
        queued: Vec<Request>,
        deepest: usize,
        completed: u64,
        /// The number of a request that is acknowledged but not carried out.
        dropped: Option<u64>,
    }

    impl Initiator for Memory {
        const PROTOCOL: &str = "memory";

        fn queue(&mut self, request: Request) {
            assert!(self.queued.iter().all(|queued| queued.slot != request.slot));
            self.queued.push(request);
            self.deepest = self.deepest.max(self.queued.len());
        }

        fn complete(&mut self, slots: &mut Vec<usize>) -> io::Result<()> {
            let request = self.queued.pop().expect("a request in flight");
            let stored = &mut self.disk[request.offset as usize..][..request.len as usize];
            match request.is_write {
                _ if self.dropped == Some(self.completed) => {}
                true => stored.copy_from_slice(&self.buffer[request.buffer()]),
                false => self.buffer[request.buffer()].copy_from_slice(stored),
            }
            self.completed += 1;
            slots.push(request.slot);
            Ok(())
        }

        fn set_buffer(&mut self, data: &[u8]) {
            self.buffer[..data.len()].copy_from_slice(data);
        }

        fn buffer(&self, len: usize) -> Vec<u8> {
            self.buffer[..len].to_vec()
        }
    }

    fn driver(dropped: Option<u64>) -> Driver<Memory> {
        let (disk, buffer) = (vec![0; CHECKED_BYTES as usize], vec![0; BUFFER_BYTES]);
        Driver::new(Ok(Memory { disk, buffer, dropped, ..Memory::default() }), CHECKED_BYTES).expect("connected")
    }

    #[test]
    fn a_job_reaches_its_depth_and_counts_only_completed_requests() {
        for kind in KINDS {
            let mut driver = driver(None);
            let run = driver.timed(&kind, Duration::from_millis(2)).expect("no errors");
            let Memory { deepest, completed, queued, .. } = driver.initiator;
            assert_eq!((deepest, completed, queued.len()), (kind.depth, run.requests, 0), "{}", kind.name);
        }
    }

    #[test]
    fn the_data_check_notices_one_dropped_request() {
        driver(None).check_data().expect("all data is right");
        // A large write, a large read, a small write and a small read.
        for dropped in [3, 11, 100, 3000] {
            assert!(matches!(driver(Some(dropped)).check_data(), Err(BenchError::WrongData { .. })), "{dropped}");
        }
    }
}
