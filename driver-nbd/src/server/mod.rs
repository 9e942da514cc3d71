//! The server: listens, admits connections, runs the protocol core over sockets. It has no opinion about the protocol.
//!
//! V1: a connection costs three tasks, whatever it asks; a request costs none.
//! V2: memory per connection is bounded by [`Limits`], and so is the number of connections. What ended ones still have at a
//!     device is bounded for each export.
//! V3: a client waits for nobody but itself and the device, unless it has more than a MiB under way: then it may wait for
//!     other clients, each of which must then go on within [`Limits::stall_time_wanted`], or within [`Limits::stall_time`] if it has been at work.
//!     The same holds below a MiB while its export's device is far behind (A4 in accounts.rs).

mod accounts;
mod connection;
mod crowd;
mod export;
mod flight;
mod handover;
mod link;
mod listen;
mod pace;
mod pool;
mod reader;
mod registry;
mod slices;
mod socket;
mod source;
mod tls;
mod turnstile;
mod window;
mod writer;

pub use crate::protocol::OpenError;
pub use export::{Export, ExportEntry, ExportFuture, Exports, Later, Origin, Peer};
pub use handover::{AdoptError, Handover, Parked};
pub use listen::Listen;
pub use source::{Holder, Source};
pub use tls::{TlsError, TlsServer};

use accounts::Accounts;
use handover::Parking;
use listen::Listener;
use registry::Registry;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use turnstile::Turnstile;

/// What clients may take. None of these changes while the server runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Connections at a time. A further one pushes out one that is still in the handshake, so that idle ones keep nobody from
    /// connecting; or one that has ended, or was not read for `stall_time`, and waits for its device. Else, when it opens its export,
    /// one of a host that has many to one export; for that, 64 more may be in the handshake. If there is none, it is closed.
    /// Default 4,096.
    pub connections_max: usize,
    /// Of them, connections to one export, including those that have ended and of which the device still has requests: an
    /// export whose device does not answer must not take all. Here too a host that has many gives way. Default 1,024.
    pub connections_per_export_max: usize,
    /// From the connection to the transmission phase. Default 30 s. A slow open of the export adds five minutes.
    pub handshake_time: Duration,
    /// In the handshake: how long a client may say nothing, and how long it may take to set TLS up. Default 10 s.
    pub handshake_silence: Duration,
    /// Requests of a connection under way; no more are read until one is answered. Default 256.
    pub requests_max: usize,
    /// Payload bytes of a connection's requests under way, read or written; a single request may exceed it.
    /// Default 64 MiB.
    pub payload_bytes_max: usize,
    /// Of those, bytes of reads that are begun for a connection that has not yet shown that it takes replies. A longer read is
    /// fetched in slices; if its reply must be in one piece, it is begun alone. Default 1 MiB.
    pub read_bytes_first: usize,
    /// Payload bytes of all connections together, beyond the first MiB of each, which nobody can take from it. Default 1 GiB.
    pub payload_bytes_shared: usize,
    /// Of those, bytes of connections to one export. A request that is longer takes all of them. Default 256 MiB.
    pub payload_bytes_per_export: usize,
    /// Who has some of those and sends nothing of a payload, or takes nothing of a reply, for this long is closed, so that it
    /// can't keep them from others. Default 30 s.
    pub stall_time: Duration,
    /// The same while somebody waits for them. Default 2 s: a few retransmissions of TCP.
    pub stall_time_wanted: Duration,
    /// The same for who has none of them: in the middle of a request, or with replies that the kernel does not take. Long, because
    /// it may be a stopped process that can't connect again, and keeps a MiB at most. Default 15 minutes, after which TCP too gives up.
    pub stall_time_own: Duration,
    /// At shutdown: whether further requests are refused with `NBD_ESHUTDOWN`. If not they stay unread, and a client that reconnects
    /// sends them to the next server. Default true.
    pub refuses_at_shutdown: bool,
    /// At shutdown: how long clients that have nothing under way are still told `NBD_ESHUTDOWN`. Default 200 ms.
    pub shutdown_linger: Duration,
    /// At shutdown: how long requests under way may take. Default 10 s.
    pub shutdown_grace: Duration,
    /// At a hand-over: how long handshakes may take to end, and each client to send the rest of a request and to take
    /// its replies; once while the others are served, and once more when they are parked. Default 1 s.
    pub handover_time: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 4096,
            connections_per_export_max: 1024,
            handshake_time: Duration::from_secs(30),
            handshake_silence: Duration::from_secs(10),
            requests_max: 256,
            payload_bytes_max: 64 << 20,
            read_bytes_first: 1 << 20,
            payload_bytes_shared: 1 << 30,
            payload_bytes_per_export: 256 << 20,
            stall_time: Duration::from_secs(30),
            stall_time_wanted: Duration::from_secs(2),
            stall_time_own: Duration::from_secs(15 * 60),
            refuses_at_shutdown: true,
            shutdown_linger: Duration::from_millis(200),
            shutdown_grace: Duration::from_secs(10),
            handover_time: Duration::from_secs(1),
        }
    }
}

/// An NBD server; a handle, clones are the same server, which runs until [`Server::shutdown`] or
/// [`Server::hand_over`]. It needs a tokio runtime with time and I/O.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Shared>,
}

struct Shared {
    exports: Arc<dyn Exports>,
    limits: Limits,
    registry: Arc<Registry>,
    accounts: Arc<Accounts>,
    /// True once the server shuts down.
    shutdown: watch::Sender<bool>,
    listeners: Mutex<Vec<Listener>>,
    /// Has a receiver for each connection that is in the handshake.
    handshakes: watch::Sender<()>,
    turnstile: Arc<Turnstile>,
    /// True once a hand-over is prepared. Has a receiver for each established connection that may yet be found stuck.
    preparing: watch::Sender<bool>,
    /// Of listeners that accept no more.
    resting: Mutex<Vec<OwnedFd>>,
    park: watch::Sender<Parking>,
    /// Never marks a change as seen, so that it tells without a lock that there has been none.
    parking: watch::Receiver<Parking>,
    parked: Mutex<Vec<(OwnedFd, Parked)>>,
    /// See [`Handover::lost`].
    lost: AtomicUsize,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("limits", &self.shared.limits)
            .field("connections", &self.connections())
            .finish_non_exhaustive()
    }
}

impl Server {
    pub fn new(exports: Arc<dyn Exports>, limits: Limits) -> Server {
        let (park, parking) = watch::channel(Parking::default());
        let shared = Shared {
            exports,
            registry: Arc::new(Registry::new(limits.connections_max)),
            accounts: Arc::new(Accounts::new(
                limits.connections_per_export_max,
                limits.payload_bytes_per_export,
                limits.payload_bytes_shared,
            )),
            limits,
            shutdown: watch::Sender::new(false),
            listeners: Mutex::default(),
            handshakes: watch::Sender::new(()),
            turnstile: Arc::default(),
            preparing: watch::Sender::new(false),
            resting: Mutex::default(),
            park,
            parking,
            parked: Mutex::default(),
            lost: AtomicUsize::new(0),
        };
        Server { shared: Arc::new(shared) }
    }

    /// Connections now, handshakes included.
    pub fn connections(&self) -> usize {
        self.shared.registry.connections()
    }

    /// Stops listening; requests under way are answered, further ones not done ([`Limits::refuses_at_shutdown`]); then
    /// every connection is closed. Returns when all are, soon after [`Limits::shutdown_grace`] at the latest.
    pub async fn shutdown(&self) {
        self.shared.shutdown.send_replace(true);
        for listener in self.shared.take_listeners() {
            listener.close().await;
        }
        let (registry, limits) = (&self.shared.registry, &self.shared.limits);
        if tokio::time::timeout(limits.shutdown_linger, registry.wait_until_empty()).await.is_ok() {
            return;
        }
        // They have nothing under way, and may say nothing for long.
        registry.abort_handshakes();
        if tokio::time::timeout(limits.shutdown_grace, registry.wait_until_empty()).await.is_err() {
            registry.abort_all();
            registry.wait_until_empty().await;
        }
    }
}
