//! The server on its socket, with a front end of the `vhost` crate and a disk in memory.

mod cost;
mod device;
mod handover;
mod hostile;
mod messages;
mod migration;
mod reconnect;

use crate::{Disk, Export, OpenFuture, Peer, Serial};
use ashlar_memory_disk::{Completing, MemoryDevice, SERVER_THREAD, server_panics};
use ashlar_types::{BlockDevice, BlockError, BlockReply, BlockRequest, Completions, DeviceInfo};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const MIB: u64 = 1 << 20;
const SERIAL: Serial = Serial(*b"0123456789abcdefghij");
const OK: u8 = 0;
const IOERR: u8 = 1;
const LONG: Duration = Duration::from_secs(60);

struct Fixed(Arc<dyn BlockDevice>);

impl Disk for Fixed {
    fn serial(&self) -> Serial {
        SERIAL
    }

    fn open(&self, _: Peer) -> OpenFuture<'_> {
        Box::pin(async { Ok(self.0.clone()) })
    }

    fn reopen(&self, peer: Peer) -> OpenFuture<'_> {
        self.open(peer)
    }
}

/// All its exports share one thread, as those of a small gateway do.
struct Rig {
    runtime: tokio::runtime::Runtime,
    folder: tempfile::TempDir,
}

impl Rig {
    fn new() -> Rig {
        server_panics();
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name(SERVER_THREAD).enable_all().build().expect("a runtime");
        Rig { runtime, folder: tempfile::tempdir().expect("a folder") }
    }

    fn serve(&self, name: &str, device: Arc<dyn BlockDevice>) -> (Export, PathBuf) {
        let path = self.folder.path().join(name);
        (self.runtime.block_on(Export::listen(&path, Arc::new(Fixed(device)))).expect("a socket"), path)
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
