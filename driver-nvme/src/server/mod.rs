//! The sockets and tasks of the target. A connection's handshake runs on the caller's runtime. It then joins the one task
//! that serves its subsystem, beside the volume's own, so that a request takes no lock and wakes no other thread.

mod handshake;
mod lobby;
mod memory;
mod socket;
mod subsystems;
mod tls;
mod worker;

pub use subsystems::{Loaded, Peer, Subsystems, SubsystemsFuture, Tap};

use crate::protocol::QueueId;
use lobby::Lobby;
use memory::Memory;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use worker::Message;

const CONNECTIONS_MAX: usize = 16_384;
/// Discovery needs no permission, so it has its own limit and cannot use up the other.
const DISCOVERY_CONNECTIONS_MAX: usize = 512;
/// A further connection evicts the oldest handshake.
const HANDSHAKES_MAX: usize = 512;
/// Connections that are with their subsystem, but have not completed Connect and authentication.
const UNTRUSTED_MAX: usize = 1024;
/// The memory for data that all subsystems share. Beyond it, each queue has only its reserve.
const SHARED_BYTES: usize = 1 << 30;
/// Without a pause after a failure, such as a lack of descriptors, the loop would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);

/// A handle; clones are the same server.
#[derive(Clone)]
pub struct Server(Arc<Shared>);

struct Shared {
    subsystems: Arc<dyn Subsystems>,
    port_id: u16,
    /// By NQN. Connections are sent under this lock, and a worker leaves under it.
    workers: Mutex<BTreeMap<String, UnboundedSender<Message>>>,
    connections: Arc<Semaphore>,
    discovery_connections: Arc<Semaphore>,
    untrusted: Lobby<(UnboundedSender<Message>, QueueId)>,
    memory: Arc<Memory>,
    /// The listener and the workers hold its receivers.
    is_shut_down: watch::Sender<bool>,
}

impl Shared {
    fn workers(&self) -> MutexGuard<'_, BTreeMap<String, UnboundedSender<Message>>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server {
    /// Serves subsystems and discovery, with and without TLS. `port_id` must differ between a subsystem's gateways.
    pub fn start(listener: TcpListener, subsystems: Arc<dyn Subsystems>, port_id: u16) -> Server {
        let shared = Arc::new(Shared {
            subsystems,
            port_id,
            workers: Mutex::default(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            discovery_connections: Arc::new(Semaphore::new(DISCOVERY_CONNECTIONS_MAX)),
            untrusted: Lobby::new(UNTRUSTED_MAX),
            memory: Memory::new(SHARED_BYTES),
            is_shut_down: watch::Sender::new(false),
        });
        let (server, mut shutdown) = (Server(shared.clone()), shared.is_shut_down.subscribe());
        tokio::spawn(async move {
            let mut handshakes = VecDeque::new();
            tokio::select! {
                () = accept(shared, listener, &mut handshakes) => {}
                _ = shutdown.wait_for(|is_shut_down| *is_shut_down) => {}
            }
            handshakes.iter().for_each(AbortHandle::abort);
        });
        server
    }

    /// The NQNs of the subsystems that have connections.
    pub fn in_use(&self) -> BTreeSet<String> {
        self.0.workers().keys().cloned().collect()
    }

    /// Makes a subsystem load its state again.
    pub fn refresh(&self, subsystem: &str) {
        if let Some(worker) = self.0.workers().get(subsystem) {
            // This fails only during the shutdown.
            let _ = worker.send(Message::Refresh);
        }
    }

    /// Closes all connections. Hosts repeat their unanswered commands, at a gateway that first fences this one.
    pub async fn shutdown(&self) {
        self.0.is_shut_down.send_replace(true);
        self.0.is_shut_down.closed().await;
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("port_id", &self.0.port_id).finish_non_exhaustive()
    }
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, handshakes: &mut VecDeque<AbortHandle>) {
    let mut has_failed = false;
    loop {
        let accepted = listener.accept().await;
        handshakes.retain(|task| !task.is_finished());
        if handshakes.len() >= HANDSHAKES_MAX || accepted.is_err() {
            handshakes.pop_front().inspect(AbortHandle::abort);
        }
        let had_failed = std::mem::replace(&mut has_failed, accepted.is_err());
        match accepted {
            Ok((socket, address)) => {
                handshakes.push_back(tokio::spawn(handshake::run(shared.clone(), socket, address)).abort_handle());
            }
            Err(_) if had_failed => tokio::time::sleep(ACCEPT_PAUSE).await,
            Err(error) => tracing::warn!(%error, "cannot accept an NVMe/TCP connection"),
        }
    }
}
