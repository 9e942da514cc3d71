//! The requests of each test.

use super::threads::CpuUse;
use crate::error::{CliError, reasons};
use crate::transfer::Disk;
use ashlar_system::random;
use ashlar_types::{BLOCK_BYTES, BlockError, Histogram};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const LARGE_BYTES: u32 = 1 << 20;
/// Requests wait for an inactive PG without limit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Test {
    pub kind: Kind,
    pub writes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Latency,
    Iops,
    Bandwidth,
}

impl Test {
    /// Large requests come first, because random writes fragment the volumes.
    pub const ALL: [Test; 6] = [
        Test { kind: Kind::Bandwidth, writes: false },
        Test { kind: Kind::Bandwidth, writes: true },
        Test { kind: Kind::Latency, writes: false },
        Test { kind: Kind::Latency, writes: true },
        Test { kind: Kind::Iops, writes: false },
        Test { kind: Kind::Iops, writes: true },
    ];

    pub fn bytes(self) -> u32 {
        if self.kind == Kind::Bandwidth { LARGE_BYTES } else { BLOCK_BYTES }
    }

    /// Requests in flight for each volume.
    pub fn depth(self) -> usize {
        match self.kind {
            Kind::Latency => 1,
            Kind::Iops => 64,
            Kind::Bandwidth => 16,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// In microseconds.
    pub latencies: Histogram,
    pub bytes: u64,
    pub elapsed: Duration,
    /// Of this host, if it was measured.
    pub cpu: CpuUse,
}

impl Measured {
    pub fn add(&mut self, bytes: usize, sent: Instant, began: Instant) {
        self.latencies.add(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX));
        (self.bytes, self.elapsed) = (self.bytes + bytes as u64, began.elapsed());
    }

    /// Of measurements that ran side by side.
    pub fn sum(parts: impl IntoIterator<Item = Measured>) -> Measured {
        parts.into_iter().fold(Measured::default(), |mut sum, part| {
            sum.latencies.merge(&part.latencies);
            Measured { bytes: sum.bytes + part.bytes, elapsed: sum.elapsed.max(part.elapsed), ..sum }
        })
    }

    pub fn bytes_per_second(&self) -> f64 {
        self.bytes as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// Writes the whole volume, because blocks that were never written are read without a disk.
pub async fn fill(disk: Disk) -> Result<(), CliError> {
    let count = disk.size() / u64::from(LARGE_BYTES);
    let test = Test { kind: Kind::Bandwidth, writes: true };
    drive(disk, test, move |number| number < count).await.map(drop)
}

pub async fn run(disk: Disk, test: Test, span: Duration) -> Result<Measured, CliError> {
    let end = Instant::now() + span;
    drive(disk, test, move |number| number == 0 || Instant::now() < end).await
}

async fn drive(
    disk: Disk,
    test: Test,
    is_due: impl Fn(u64) -> bool + Copy + Send + 'static,
) -> Result<Measured, CliError> {
    let mut data = vec![0; test.bytes() as usize];
    random::fill(&mut data)?;
    let (data, next, began) = (Bytes::from(data), Arc::new(AtomicU64::new(0)), Instant::now());
    let (mut slots, positions) = (JoinSet::new(), disk.size() / u64::from(test.bytes()));
    // Each test gets an order of its own, or it would find the blocks of the previous one in the caches.
    let order = std::hash::RandomState::new();
    for _ in 0..test.depth() {
        let (disk, data, next, order) = (disk.clone(), data.clone(), next.clone(), order.clone());
        slots.spawn(async move {
            let mut measured = Measured::default();
            while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| is_due(*number)) {
                let position = match test.kind {
                    Kind::Bandwidth => number,
                    Kind::Latency | Kind::Iops => std::hash::BuildHasher::hash_one(&order, number),
                };
                let (offset, sent) = (position % positions * u64::from(test.bytes()), Instant::now());
                let request = async {
                    match test.writes {
                        true => disk.write(offset, data.clone()).await,
                        false => disk.read(offset, test.bytes()).await.map(drop),
                    }
                };
                tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(|_| timed_out())?.map_err(failed)?;
                measured.add(data.len(), sent, began);
            }
            Ok(measured)
        });
    }
    slots.join_all().await.into_iter().collect::<Result<Vec<_>, CliError>>().map(Measured::sum)
}

fn timed_out() -> CliError {
    let seconds = REQUEST_TIMEOUT.as_secs();
    CliError::Unavailable { what: format!("a request has waited for {seconds} s; see `ashlar health`") }
}

fn failed(error: BlockError) -> CliError {
    CliError::Precondition { what: format!("a request has failed: {}; see `ashlar health`", reasons(&error)) }
}
