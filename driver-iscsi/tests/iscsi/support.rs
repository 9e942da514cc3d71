//! A server over disks in memory.

use ashlar_driver_iscsi::scsi::{self, Identity, KeepError, Naa, PortGroup, Reservations, TargetPort};
use ashlar_driver_iscsi::{
    Access, Chap, Credentials, Names, Opened, Refusal, Server, Settings, TargetEntry, Targets, TargetsFuture, Tenure,
};
use ashlar_memory_disk::{Completing, MemoryDevice, SERVER_THREAD, server_panics};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

pub const MIB: u64 = 1 << 20;

/// Disks by the last part of their name.
#[derive(Default)]
pub struct Disks {
    disks: Mutex<BTreeMap<String, Disk>>,
    /// The disk "slow" opens when it gets a permit from here.
    pub slow: Option<tokio::sync::Semaphore>,
    /// What has to be proved by who asks which disks there are; `None`: nothing.
    discovery: Option<Access>,
    /// Of all of them, where there are other gateways.
    tenure: Option<Tenure>,
}

struct Disk {
    device: Arc<MemoryDevice>,
    access: Access,
    kept: Reservations,
}

pub fn iqn(name: &str) -> String {
    format!("iqn.2026-01.com.example:{name}")
}

pub fn chap(secret: &str) -> Access {
    let credentials = Credentials { name: "me".to_owned(), secret: secret.into() };
    Access::Chap(Chap::new(credentials, None).expect("one secret"))
}

pub fn naa(name: &str) -> Naa {
    let mut naa = [0x60; 16];
    naa.iter_mut().skip(1).zip(name.bytes()).for_each(|(byte, letter)| *byte = letter);
    Naa(naa)
}

impl Disks {
    pub fn in_tenure(tenure: Tenure) -> Disks {
        Disks { tenure: Some(tenure), ..Disks::default() }
    }

    /// Whoever asks for the list has to prove this.
    pub fn guarded(by: Access) -> Disks {
        Disks { discovery: Some(by), ..Disks::default() }
    }

    fn with<T>(&self, target: &str, f: impl FnOnce(&mut Disk) -> T) -> Option<T> {
        let name = target.rsplit(':').next()?;
        self.disks.lock().expect("not poisoned").get_mut(name).map(f)
    }
}

impl Targets for Disks {
    fn list<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>> {
        let disks = self.disks.lock().expect("not poisoned");
        let entries = disks.keys().map(|name| TargetEntry { name: iqn(name), portals: Vec::new() }).collect();
        Box::pin(async { entries })
    }

    fn access<'a>(&'a self, names: &'a Names) -> TargetsFuture<'a, Result<Access, Refusal>> {
        let access = match names.target.as_deref() {
            None => Ok(self.discovery.clone().unwrap_or(Access::Free)),
            Some(target) if target == iqn("moved") => {
                Err(Refusal::Moved { address: "192.0.2.1:3260".to_owned(), for_good: false })
            }
            Some(target) => self.with(target, |disk| disk.access.clone()).ok_or(Refusal::NotFound),
        };
        Box::pin(async { access })
    }

    fn open<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async move {
            if let Some(slow) = self.slow.as_ref().filter(|_| target == iqn("slow")) {
                slow.acquire().await.expect("never closed").forget();
            }
            let groups = [1, 2].map(|port| PortGroup {
                id: port,
                access: scsi::Access::ActiveOptimized,
                ports: vec![TargetPort(port)],
            });
            let identity = Identity {
                naa: naa(target.rsplit(':').next().unwrap_or_default()),
                serial: "1".to_owned(),
                target_name: target.to_owned(),
                groups: groups.to_vec(),
            };
            let opened = |disk: &mut Disk| Opened {
                device: disk.device.clone(),
                identity,
                reservations: disk.kept.clone(),
                tenure: self.tenure,
            };
            self.with(target, opened).ok_or(Refusal::NotFound)
        })
    }

    fn keep<'a>(
        &'a self,
        target: &'a str,
        _: Option<u64>,
        reservations: Reservations,
    ) -> TargetsFuture<'a, Result<(), KeepError>> {
        let kept = self.with(target, |disk| {
            if reservations.revision != disk.kept.revision + 1 {
                return Err(KeepError::Stale(Box::new(disk.kept.clone())));
            }
            disk.kept = reservations;
            Ok(())
        });
        Box::pin(async { kept.unwrap_or(Err(KeepError::Unavailable)) })
    }

    fn confirm<'a>(&'a self, target: &'a str, _: u64) -> TargetsFuture<'a, Result<Option<Reservations>, Refusal>> {
        let kept = self.with(target, |disk| disk.kept.clone());
        Box::pin(async { kept.map(Some).ok_or(Refusal::NotFound) })
    }
}

/// A running server with two portals; stops when dropped.
pub struct Running {
    pub server: Server,
    pub portals: [SocketAddr; 2],
    pub disks: Arc<Disks>,
    pub runtime: tokio::runtime::Runtime,
}

impl Running {
    pub fn new(settings: Settings) -> Running {
        Running::with(settings, Disks::default())
    }

    pub fn with(settings: Settings, disks: Disks) -> Running {
        server_panics(); // counts from now on
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).thread_name(SERVER_THREAD).enable_all().build().expect("a runtime");
        let disks = Arc::new(disks);
        let server = Server::new(disks.clone(), settings);
        let portals = [1, 2].map(|group| {
            let any = "127.0.0.1:0".parse().expect("an address");
            runtime.block_on(server.listen(any, group)).expect("a free port")
        });
        Running { server, portals, disks, runtime }
    }

    /// One disk, called "disk".
    pub fn with_disk(size: u64, completing: Completing) -> (Running, Arc<MemoryDevice>) {
        let running = Running::new(Settings::default());
        let device = running.add("disk", size, completing, Access::Free);
        (running, device)
    }

    pub fn add(&self, name: &str, size: u64, completing: Completing, access: Access) -> Arc<MemoryDevice> {
        let device = MemoryDevice::new(size, false, completing);
        let disk = Disk { device: device.clone(), access, kept: Reservations::default() };
        self.disks.disks.lock().expect("not poisoned").insert(name.to_owned(), disk);
        device
    }

    pub fn require(&self, name: &str, access: Access) {
        self.disks.with(name, |disk| disk.access = access).expect("the disk exists");
    }

    /// As a detach does it: what was kept of its reservations is gone too.
    pub fn remove(&self, name: &str) {
        self.disks.disks.lock().expect("not poisoned").remove(name);
    }

    pub fn url(&self, name: &str) -> String {
        format!("iscsi://{}/{}/0", self.portals[0], iqn(name))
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
