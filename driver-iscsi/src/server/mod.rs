//! The server: listens, logs initiators in, runs their sessions. What is right by the protocols is decided in `protocol` and `scsi`.
//! V1: a session costs two tasks, whatever it asks; a command costs none.
//! V2: a connection has at most 64 KiB of memory before its login is over, and there is a bound to such connections; a new one always finds a place.
//! V3: nothing of an ended session, or of a command that was aborted, reaches a device once whoever ended it was told.
//!
//! The way of a write: `connection` reads, `service` has `protocol::Session` cut and check it, `work` has `scsi` say what to do, and asks the device;
//! its answer is a letter in the session's `mailbox`.

mod connection;
mod elsewhere;
mod listen;
mod login;
mod mailbox;
mod memory;
mod news;
mod registry;
mod service;
mod shelf;
mod targets;
mod tenure;
mod work;

pub use targets::{Opened, Pass, Portal, Tap, TargetEntry, Targets, TargetsFuture, Tenure};

use crate::protocol::{Access, Violation};
use crate::scsi::{Abort, LogicalUnit, Reservations};
use mailbox::{Letter, Order};
use memory::Memory;
use registry::{Record, Registry};
use shelf::Shelf;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

/// None of these changes while the server runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Whether CHAP may use MD5. Much is in use that knows nothing else (libiscsi, and with it QEMU). Default false.
    pub allows_md5: bool,
    /// Sessions at a time, at most 65,534. Default 4,096.
    pub sessions_max: usize,
    /// Connections that have not logged in. A further one pushes out the one that is there longest. Default 512.
    pub logins_max: usize,
    /// From the connection to the session, opening the target included. Default 15 s.
    pub login_time: Duration,
    /// Commands of a session under way. Default 128.
    pub commands_max: u32,
    /// Data bytes under way of all sessions together, beyond the first MiB of each, which nobody can take from it. Default 1 GiB.
    pub data_bytes: usize,
    /// Of those, of the sessions of one target. Default 256 MiB.
    pub data_bytes_per_target: usize,
    /// Data bytes that initiators send unasked, beyond those. Default 256 MiB.
    pub unasked_bytes: usize,
    /// An initiator that was silent for this long is asked for a sign of life; after three times that without one its session ends. Default 15 s.
    pub patience: Duration,
    /// At shutdown: how long initiators that have nothing under way may take to log out. Default 200 ms.
    pub shutdown_linger: Duration,
    /// At shutdown: how long commands under way may take. Default 10 s.
    pub shutdown_grace: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            allows_md5: false,
            sessions_max: 4096,
            logins_max: 512,
            login_time: Duration::from_secs(15),
            commands_max: 128,
            data_bytes: 1 << 30,
            data_bytes_per_target: 256 << 20,
            unasked_bytes: 256 << 20,
            patience: Duration::from_secs(15),
            shutdown_linger: Duration::from_millis(200),
            shutdown_grace: Duration::from_secs(10),
        }
    }
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Ended {
    #[error("the initiator closed the connection")]
    Closed,
    #[error("the initiator logged out")]
    LoggedOut,
    #[error("{0}")]
    Violation(#[from] Violation),
    #[error("the connection broke: {0}")]
    Socket(io::ErrorKind),
    #[error("the initiator stopped responding")]
    Silent,
    #[error("the initiator was too slow while holding shared buffer memory")]
    Stalled,
    #[error("the initiator replaced the session with a new one")]
    Replaced,
    #[error("the target was reset")]
    Reset,
    #[error("the target was closed")]
    TargetClosed,
    #[error("the volume was detached, or taken over")]
    DeviceLost,
    #[error("the server shut down")]
    Shutdown,
}

impl Ended {
    /// Whether the initiator is there to hear the last word.
    fn is_orderly(self) -> bool {
        !matches!(self, Ended::Closed | Ended::Socket(_) | Ended::Silent | Ended::Stalled)
    }
}

/// A session, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    pub initiator: String,
    /// The authentication that its login passed.
    pub proved: Access,
    pub isid: [u8; 6],
    /// The session's handle.
    pub tsih: u16,
    pub address: SocketAddr,
    /// `None`: a discovery session.
    pub target: Option<String>,
    pub portal_group: u16,
    pub since: SystemTime,
    pub header_digest: bool,
    pub data_digest: bool,
    /// SCSI commands since then.
    pub commands: u64,
}

/// An iSCSI server; a handle, clones are the same server, which runs until [`Server::shutdown`]. It needs a tokio runtime with time and I/O.
#[derive(Clone)]
pub struct Server {
    shared: Arc<Shared>,
}

struct Shared {
    targets: Arc<dyn Targets>,
    settings: Settings,
    registry: Arc<Registry>,
    shelf: Shelf,
    memory: Arc<Memory>,
    /// True once the server shuts down.
    shutdown: watch::Sender<bool>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("settings", &self.shared.settings)
            .field("connections", &self.connections())
            .finish_non_exhaustive()
    }
}

impl Server {
    pub fn new(targets: Arc<dyn Targets>, settings: Settings) -> Server {
        let memory = Memory::new(settings.data_bytes, settings.unasked_bytes, settings.data_bytes_per_target);
        let memory = Arc::new(memory);
        let shared = Shared {
            shelf: Shelf::new(targets.clone(), memory.clone()),
            targets,
            registry: Arc::new(Registry::new(settings.sessions_max, settings.logins_max)),
            memory,
            settings,
            shutdown: watch::Sender::new(false),
        };
        Server { shared: Arc::new(shared) }
    }

    /// Opens a network portal; returns its address, with its port where 0 was asked for. `portal_group`: its tag, from 1, which is also the relative target
    /// port identifier. Portals of one group are one target port to SCSI.
    pub async fn listen(&self, address: SocketAddr, portal_group: u16) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        listen::accept(self.shared.clone(), listener, portal_group);
        Ok(address)
    }

    /// Connections now, logins and those whose device is still at work for them included.
    pub fn connections(&self) -> usize {
        self.shared.registry.connections()
    }

    pub fn sessions(&self) -> Vec<SessionInfo> {
        let sessions = self.shared.registry.sessions().into_iter();
        sessions.map(|(tsih, record)| SessionInfo::new(tsih, &record)).collect()
    }

    /// What the sessions of a target share, while there are any: for its reservations, and to change its port groups.
    pub async fn unit(&self, target: &str) -> Option<Arc<LogicalUnit>> {
        Some(self.shared.shelf.find(target).await?.unit.clone())
    }

    /// Another gateway has changed a target's reservations. Returns when they hold here: nobody whom they keep out has anything under way.
    pub async fn obey(&self, target: &str, reservations: Reservations) {
        if let Some(target) = self.shared.shelf.find(target).await {
            let others = target.unit.obey(reservations);
            target.drain(&others, Abort::No, None).await;
        }
    }

    /// Ends a session that has lost access to its target, but not a later one with the same handle.
    pub fn expel(&self, session: &SessionInfo) {
        if let Some(record) = self.shared.registry.session(session.tsih).filter(|record| record.since == session.since)
        {
            record.mailbox.post(Letter::Order(Order::End { why: Ended::TargetClosed, guard: None }));
        }
    }

    /// Ends all sessions of a target that may no longer be used here. Returns when nothing more will be asked of its device.
    pub async fn close_target(&self, target: &str) {
        if let Some(target) = self.shared.shelf.find(target).await {
            let (guard, mut done) = mpsc::unbounded_channel();
            target.end_sessions(Ended::TargetClosed, Some(&guard));
            drop(guard);
            while done.recv().await.is_some() {}
        }
    }

    /// Stops listening, and asks initiators to log out. Who has nothing under way is let go soon, others when their commands have ended. Returns when
    /// all connections are closed, soon after [`Settings::shutdown_grace`] at the latest.
    pub async fn shutdown(&self) {
        self.shared.shutdown.send_replace(true);
        let (registry, settings) = (&self.shared.registry, &self.shared.settings);
        registry.abort_logins();
        let seconds = u16::try_from(settings.shutdown_grace.as_secs()).unwrap_or(u16::MAX);
        registry.order(|| Order::AskLogout(seconds));
        if tokio::time::timeout(settings.shutdown_linger, registry.wait_until_empty()).await.is_ok() {
            return;
        }
        registry.order(|| Order::EndWhenIdle);
        if tokio::time::timeout(settings.shutdown_grace, registry.wait_until_empty()).await.is_err() {
            registry.abort_all();
            registry.wait_until_empty().await;
        }
    }
}

impl SessionInfo {
    fn new(tsih: u16, record: &Record) -> SessionInfo {
        SessionInfo {
            initiator: record.names.initiator.clone(),
            proved: record.proved.clone(),
            isid: record.isid,
            tsih,
            address: record.address,
            target: record.names.target.clone(),
            portal_group: record.portal_group,
            since: record.since,
            header_digest: record.header_digest,
            data_digest: record.data_digest,
            commands: record.commands.load(Ordering::Relaxed),
        }
    }
}
