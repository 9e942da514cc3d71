//! A guest with one request under way over NBD, which holds all that it reads against the oracle and notes how long it waits.

use super::oracle::{Oracle, SECTOR, Stamp};
use super::{Cluster, HostsError, PATIENCE, Result, system, wait_until};
use ashlar_types::rng::Rng;
use ashlar_types::{CHUNK_BYTES, Histogram};
use nbd::client::{NbdClient, handshake};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Enough to meet nearly every PG.
const CHUNKS: u64 = 256;
const CHUNK_SECTORS: u64 = CHUNK_BYTES as u64 / SECTOR as u64;
/// At the beginning of each chunk: so few that they are overwritten and read often.
const USED_SECTORS: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Reads and writes of 1 to 16 sectors, with pauses that leave the processors to the daemons.
    Mixed,
    /// 4 KiB writes, without pause.
    Writes,
}

#[derive(Debug, Default)]
struct Shared {
    answered: u64,
    /// Microseconds.
    latencies: Histogram,
    may_disconnect: bool,
    is_to_stop: bool,
}

#[derive(Debug)]
pub struct Guest {
    shared: Arc<Mutex<Shared>>,
    thread: Option<JoinHandle<Result<()>>>,
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Guest {
    pub const VOLUME_BYTES: u64 = CHUNKS * CHUNK_BYTES as u64;

    /// On a new volume with this number.
    pub fn start(cluster: &Cluster, volume: u64, gateway: u8, load: Load) -> Result<Guest> {
        let export = format!("guest-{volume}");
        cluster.volume(&export, Guest::VOLUME_BYTES, gateway)?;
        Ok(Guest::connect(cluster.nbd_socket(gateway), export, volume, load))
    }

    /// Like [`Guest::start`], on an empty volume that is already attached.
    pub fn connect(socket: PathBuf, export: String, volume: u64, load: Load) -> Guest {
        let (oracle, shared) = (Oracle::new(volume), Arc::<Mutex<Shared>>::default());
        let work = Work {
            socket,
            export,
            load,
            oracle,
            rng: Rng::new(volume),
            stamp: Stamp::default(),
            shared: shared.clone(),
        };
        Guest { shared, thread: Some(std::thread::spawn(|| work.run())) }
    }

    /// Until so many more requests are answered; fails with what the guest has found wrong.
    pub fn wait_for(&mut self, requests: u64) -> Result<()> {
        let goal = lock(&self.shared).answered + requests;
        wait_until("the guest is served", || {
            if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
                self.join()?;
            }
            let left = goal.saturating_sub(lock(&self.shared).answered);
            Ok((left > 0).then(|| format!("{left} of {requests} requests to go")))
        })
    }

    /// Since the last call, in microseconds.
    pub fn take_latencies(&self) -> Histogram {
        std::mem::take(&mut lock(&self.shared).latencies)
    }

    /// Its gateway is about to be killed. Any other failed request is an error.
    pub fn expect_disconnect(&self) {
        lock(&self.shared).may_disconnect = true;
    }

    /// Reads everything once more.
    pub fn finish(mut self) -> Result<()> {
        lock(&self.shared).is_to_stop = true;
        self.join()
    }

    fn join(&mut self) -> Result<()> {
        self.thread.take().map_or(Ok(()), |thread| thread.join().expect("the guest doesn't panic"))
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        lock(&self.shared).is_to_stop = true;
    }
}

type Disk = NbdClient<UnixStream>;

struct Work {
    socket: PathBuf,
    export: String,
    load: Load,
    oracle: Oracle,
    rng: Rng,
    stamp: Stamp,
    shared: Arc<Mutex<Shared>>,
}

impl Work {
    fn run(mut self) -> Result<()> {
        let mut disk = self.begin_session()?;
        while !lock(&self.shared).is_to_stop {
            match self.request(&mut disk) {
                Err(HostsError::System { .. }) if std::mem::take(&mut lock(&self.shared).may_disconnect) => {
                    disk = self.begin_session()?;
                    self.read_all(&mut disk)?;
                }
                result => result?,
            }
        }
        self.read_all(&mut disk)
    }

    fn begin_session(&mut self) -> Result<Disk> {
        let connect = || -> io::Result<Disk> {
            let mut stream = UnixStream::connect(&self.socket)?;
            stream.set_read_timeout(Some(PATIENCE))?;
            let export = handshake(&mut stream, self.export.as_bytes())?;
            Ok(NbdClient::new(stream, &export))
        };
        let mut disk = None;
        wait_until("the gateway serves", || {
            Ok(connect().map(|new| disk = Some(new)).err().map(|error| error.to_string()))
        })?;
        self.stamp.session += 1;
        Ok(disk.expect("waited for"))
    }

    fn request(&mut self, disk: &mut Disk) -> Result<()> {
        let (within, count) = match self.load {
            Load::Mixed => (self.rng.below(USED_SECTORS / 2), 1 + self.rng.below(USED_SECTORS / 2)),
            Load::Writes => (self.rng.below(USED_SECTORS / 8) * 8, 8),
        };
        let first = self.rng.below(CHUNKS) * CHUNK_SECTORS + within;
        if self.load == Load::Mixed {
            std::thread::sleep(Duration::from_millis(4));
            if self.rng.below(3) == 0 {
                return self.read(disk, first, count);
            }
        }
        self.stamp.sequence += 1;
        let data = self.oracle.begin_write(first, count, self.stamp);
        self.timed(disk, first, |disk| disk.write_all(&data))?;
        self.oracle.on_acknowledged(first, count, self.stamp);
        Ok(())
    }

    fn read(&mut self, disk: &mut Disk, first: u64, count: u64) -> Result<()> {
        let mut data = vec![0; count as usize * SECTOR];
        self.timed(disk, first, |disk| disk.read_exact(&mut data))?;
        self.oracle.on_read(first, &data)
    }

    fn read_all(&mut self, disk: &mut Disk) -> Result<()> {
        (0..CHUNKS).try_for_each(|chunk| self.read(disk, chunk * CHUNK_SECTORS, USED_SECTORS))
    }

    fn timed(&self, disk: &mut Disk, first: u64, request: impl FnOnce(&mut Disk) -> io::Result<()>) -> Result<()> {
        let begin = Instant::now();
        disk.seek(SeekFrom::Start(first * SECTOR as u64)).and_then(|_| request(disk)).map_err(system(&self.export))?;
        let mut shared = lock(&self.shared);
        shared.answered += 1;
        shared.latencies.add(u64::try_from(begin.elapsed().as_micros()).unwrap_or(u64::MAX));
        Ok(())
    }
}
