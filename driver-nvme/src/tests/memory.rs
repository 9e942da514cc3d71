//! One subsystem over a disk in memory. The example `memory_subsystem` uses this file too.

use crate::{
    DiscoveryEntry, HostList, Loaded, Ownership, Refusal, Reservations, Server, SubsystemState, Subsystems,
    SubsystemsFuture,
};
use ashlar_memory_disk::{Completing, MemoryDevice};
use ashlar_types::nvme::HostKeys;
use ashlar_types::{BlockDevice, SessionId};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

pub const NQN: &str = "nqn.2026-12.io.ashlar:memory";

pub struct Memory {
    pub address: SocketAddr,
    pub device: Arc<MemoryDevice>,
    /// An error stands for a cluster that does not respond, or for a detached volume.
    pub state: Mutex<Result<SubsystemState, Refusal>>,
}

impl Memory {
    pub async fn serve(address: &str, keys: HostKeys, completing: Completing) -> (Arc<Memory>, Server) {
        let listener = TcpListener::bind(address).await.expect("a free address");
        let state = SubsystemState {
            ownership: Some(Ownership { generation: 0, session: SessionId(1) }),
            hosts: HostList::any(keys),
            namespace_id: [0x61; 16],
            ..SubsystemState::default()
        };
        let (address, device) = (listener.local_addr().expect("bound"), MemoryDevice::new(64 << 20, false, completing));
        let memory = Arc::new(Memory { address, device, state: Mutex::new(Ok(state)) });
        (memory.clone(), Server::start(listener, memory, 1))
    }

    pub fn with<T>(&self, access: impl FnOnce(&mut SubsystemState) -> T) -> Result<T, Refusal> {
        self.state.lock().expect("not poisoned").as_mut().map(access).map_err(|refusal| refusal.clone())
    }
}

impl Subsystems for Memory {
    fn discover<'a>(&'a self, host: &'a str) -> SubsystemsFuture<'a, Vec<DiscoveryEntry>> {
        let (subsystem, address) = (NQN.to_owned(), self.address);
        let entry =
            move |keys: &HostKeys| DiscoveryEntry { subsystem, address, port_id: 1, requires_tls: keys.tls.is_some() };
        Box::pin(async move { self.with(|state| state.hosts.keys(host).map(entry).into_iter().collect()) })
    }

    fn hosts<'a>(&'a self, subsystem: &'a str) -> SubsystemsFuture<'a, HostList> {
        Box::pin(
            async move { if subsystem == NQN { self.with(|it| it.hosts.clone()) } else { Err(Refusal::NotFound) } },
        )
    }

    fn load<'a>(&'a self, _subsystem: &'a str, _take: bool) -> SubsystemsFuture<'a, Loaded> {
        Box::pin(async {
            let state = self.with(|state| SubsystemState { size: self.device.info().size, ..state.clone() })?;
            Ok(Loaded { state, device: self.device.clone(), runtime: Handle::current() })
        })
    }

    fn store<'a>(&'a self, _subsystem: &'a str, _generation: u64, next: Reservations) -> SubsystemsFuture<'a, ()> {
        Box::pin(async { self.with(|state| state.reservations = next) })
    }
}
