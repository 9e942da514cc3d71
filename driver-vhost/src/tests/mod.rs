//! The server on its socket, with a front end of the `vhost` crate and a disk in memory.

mod cost;
mod device;
mod handover;
mod hostile;
mod messages;
mod migration;
mod reconnect;
mod threads;

use crate::{Disk, Export, OpenFuture, Peer, Serial, Threads};
use ashlar_memory_disk::{Completing, MemoryDevice, SERVER_THREAD, server_panics};
use ashlar_types::{BlockDevice, BlockError, BlockReply, BlockRequest, Completions, DeviceInfo};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const MIB: u64 = 1 << 20;
const SERIAL: Serial = Serial(*b"0123456789abcdefghij");
const OK: u8 = 0;
const IOERR: u8 = 1;
const LONG: Duration = Duration::from_secs(60);

struct Fixed(Arc<dyn BlockDevice>, Threads);

impl Disk for Fixed {
    fn may_migrate(&self) -> bool {
        true
    }

    fn serial(&self) -> Serial {
        SERIAL
    }

    fn open(&self, _: Peer) -> OpenFuture<'_> {
        Box::pin(async { Ok(self.0.clone()) })
    }

    fn reopen(&self, peer: Peer) -> OpenFuture<'_> {
        self.open(peer)
    }

    fn threads(&self) -> Threads {
        self.1.clone()
    }
}

/// All its exports share the same threads, as those of a small gateway do.
struct Rig {
    runtime: Runtime,
    other_threads: Vec<Runtime>,
    poll_timeout: Duration,
    folder: tempfile::TempDir,
}

impl Rig {
    fn new() -> Rig {
        Rig::with(1, Duration::ZERO)
    }

    /// The default, and one whose polling keeps starting and ending on two threads.
    fn both() -> [Rig; 2] {
        [Rig::new(), Rig::with(2, Duration::from_micros(30))]
    }

    fn with(threads: usize, poll_timeout: Duration) -> Rig {
        server_panics();
        let start = |_| {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(1).thread_name(SERVER_THREAD).enable_all().build().expect("a runtime")
        };
        let folder = tempfile::tempdir().expect("a directory");
        Rig { runtime: start(0), other_threads: (1..threads).map(start).collect(), poll_timeout, folder }
    }

    fn fixed(&self, device: Arc<dyn BlockDevice>) -> Fixed {
        let runtimes = [&self.runtime].into_iter().chain(&self.other_threads).map(|runtime| runtime.handle().clone());
        Fixed(device, Threads { runtimes: runtimes.collect(), poll_timeout: self.poll_timeout })
    }

    fn serve(&self, name: &str, device: Arc<dyn BlockDevice>) -> (Export, PathBuf) {
        let path = self.folder.path().join(name);
        (self.runtime.block_on(Export::listen(&path, Arc::new(self.fixed(device)))).expect("a socket"), path)
    }

    fn shutdown(&self, export: Export, grace: Duration) {
        self.runtime.block_on(export.shutdown(grace));
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || server_panics() == 0, "the server has panicked");
    }
}

fn disk(completing: Completing) -> Arc<MemoryDevice> {
    MemoryDevice::new(64 * MIB, false, completing)
}

/// Carries out nothing before it is told to.
struct Held {
    disk: Arc<MemoryDevice>,
    waiting: Mutex<Vec<(BlockRequest, Arc<dyn Completions>)>>,
}

impl Held {
    fn over(disk: &Arc<MemoryDevice>) -> Arc<Held> {
        Arc::new(Held { disk: disk.clone(), waiting: Mutex::default() })
    }

    fn count(&self) -> usize {
        self.waiting.lock().expect("no panic").len()
    }

    /// The one that is now at this place of those that wait.
    fn finish(&self, index: usize) {
        let (request, completions) = self.waiting.lock().expect("no panic").remove(index);
        self.disk.submit(request, &completions);
    }

    fn answer(&self, index: usize, result: Result<BlockReply, BlockError>) {
        let (request, completions) = self.waiting.lock().expect("no panic").remove(index);
        completions.complete(request.tag, result);
    }
}

impl BlockDevice for Held {
    fn info(&self) -> DeviceInfo {
        self.disk.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.waiting.lock().expect("no panic").push((request, completions.clone()));
    }
}
