//! A server over devices in memory.

#![allow(dead_code)] // throughput.rs uses only a part of it

pub mod raw;

use ashlar_driver_nbd::protocol::{Failure, Snapshot};
use ashlar_driver_nbd::{Export, ExportEntry, ExportFuture, Exports, Later, Limits, Listen, OpenError, Peer, Server};
use ashlar_memory_disk::{Completing, MemoryDevice, SERVER_THREAD, server_panics};
use ashlar_types::BlockDevice;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

pub const MIB: u64 = 1 << 20;

/// Devices by name.
pub struct Shelf {
    /// The export "slow" opens when it gets a permit from here.
    pub slow: tokio::sync::Semaphore,
    pub slow_waits: AtomicUsize,
    devices: Mutex<BTreeMap<String, Arc<dyn BlockDevice>>>,
}

impl Exports for Shelf {
    fn list<'a>(&'a self, _: &'a Peer) -> ExportFuture<'a, Vec<ExportEntry>> {
        let entries = self.devices.lock().expect("not poisoned");
        let entries = entries
            .iter()
            .map(|(name, device)| ExportEntry { name: name.clone(), description: device.info().description });
        let entries = entries.collect();
        Box::pin(async move { Ok(entries) })
    }

    fn open<'a>(&'a self, name: &'a str, _: &'a Peer) -> ExportFuture<'a, Arc<dyn Export>> {
        Box::pin(async move {
            if name == "busy" {
                return Err(OpenError::Busy("volume busy is attached elsewhere".to_owned()));
            }
            if name == "slow" {
                self.slow_waits.fetch_add(1, Ordering::SeqCst);
                self.slow.acquire().await.expect("never closed").forget();
            }
            match self.devices.lock().expect("not poisoned").get(name) {
                Some(device) => {
                    Ok(Arc::new(Plain { name: name.to_owned(), device: device.clone() }) as Arc<dyn Export>)
                }
                None => Err(OpenError::Unknown(format!("no volume is called {name:?}"))),
            }
        })
    }
}

/// A device and nothing else. The one called "cached" gains by being read.
struct Plain {
    name: String,
    device: Arc<dyn BlockDevice>,
}

impl Export for Plain {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn device(&self) -> Arc<dyn BlockDevice> {
        self.device.clone()
    }

    fn size(&self) -> u64 {
        self.device.info().size
    }

    fn grant(&self) -> u64 {
        1
    }

    fn caches_reads(&self) -> bool {
        self.name == "cached"
    }

    fn snapshots(&self) -> ExportFuture<'_, Vec<Snapshot>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn is_resizable(&self) -> bool {
        false
    }

    fn resize(&self, _: u64) -> Later<'_, Result<(), Failure>> {
        unreachable!("it is not resizable")
    }

    fn revoked(&self) -> Later<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// A running server; stops when dropped.
pub struct Running {
    pub server: Server,
    pub tcp: SocketAddr,
    pub unix: PathBuf,
    pub shelf: Arc<Shelf>,
    pub runtime: tokio::runtime::Runtime,
    pub folder: tempfile::TempDir,
}

impl Running {
    pub fn new(limits: Limits) -> Running {
        Running::with_threads(limits, 2)
    }

    pub fn with_threads(limits: Limits, threads: usize) -> Running {
        server_panics(); // counts from now on
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            runtime.worker_threads(threads).thread_name(SERVER_THREAD).enable_all().build().expect("a runtime");
        let shelf = Arc::new(Shelf {
            slow: tokio::sync::Semaphore::new(0),
            slow_waits: AtomicUsize::new(0),
            devices: Mutex::default(),
        });
        let folder = tempfile::tempdir().expect("a temporary folder");
        let unix = folder.path().join("nbd.sock");
        let server = Server::new(shelf.clone(), limits);
        let tcp = runtime.block_on(async {
            server.listen_unix(&unix, Listen::default()).await.expect("a free socket");
            server.listen_tcp("127.0.0.1:0".parse().expect("an address"), Listen::default()).await.expect("a free port")
        });
        Running { server, tcp, unix, shelf, runtime, folder }
    }

    /// Exports a new device.
    pub fn add(&self, name: &str, size: u64, read_only: bool, completing: Completing) -> Arc<MemoryDevice> {
        let device = MemoryDevice::new(size, read_only, completing);
        self.add_device(name, device.clone());
        device
    }

    pub fn add_device(&self, name: &str, device: Arc<dyn BlockDevice>) {
        self.shelf.devices.lock().expect("not poisoned").insert(name.to_owned(), device);
    }

    pub fn unix_uri(&self, name: &str) -> String {
        format!("nbd+unix:///{name}?socket={}", self.unix.display())
    }

    pub fn tcp_uri(&self, name: &str) -> String {
        format!("nbd://{}/{name}", self.tcp)
    }

    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.runtime.block_on(self.server.shutdown());
        if !std::thread::panicking() {
            assert_eq!(server_panics(), 0, "the server panicked");
        }
    }
}
