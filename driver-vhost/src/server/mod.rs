//! The server: a Unix socket for each disk, which another process can take over with its front end.

mod announcer;
mod connection;
mod control;
mod flight;
mod listener;
mod memory;
mod message;
mod migration;
mod parked;
mod session;
mod vring;
mod worker;

pub use parked::{Handover, Parked};

use crate::protocol::{QUEUES_MAX, Serial};
use crate::ring::{RING_SIZE_MAX, RingError};
use ashlar_types::BlockDevice;
use listener::Listener;
use parked::{Descriptors, FrontEnd};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::Instrument;
use vhost::vhost_user::message::FrontendReq;

pub type OpenFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Arc<dyn BlockDevice>, Box<dyn std::error::Error + Send + Sync>>> + Send + 'a>>;

/// What a socket serves.
pub trait Disk: Send + Sync + 'static {
    fn serial(&self) -> Serial;

    /// For each connection, which drops the device when it ends. After an error it is closed, and QEMU tries again.
    fn open(&self, peer: Peer) -> OpenFuture<'_>;

    /// The same for the connection that [`Export::adopt`] goes on with. It fails unless that may still use what it had.
    fn reopen(&self, peer: Peer) -> OpenFuture<'_>;

    /// Whether the front end that was admitted last is offered the dirty log, without which it refuses to migrate.
    fn may_migrate(&self) -> bool;

    /// The front end has closed its connection itself.
    fn on_left(&self) {}

    /// Where and how to serve the queues of the device that was opened last.
    fn threads(&self) -> Threads;
}

#[derive(Clone, Debug)]
pub struct Threads {
    /// The queues are assigned to these in turn. There is at least one, and the first should be the device's.
    pub runtimes: Vec<Handle>,
    /// For this long after a request or completion, a queue is polled and the guest does not notify. Zero disables it.
    pub poll_timeout: Duration,
}

/// The process of a front end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub user: u32,
    /// `None` if it is in another namespace.
    pub process: Option<i32>,
}

/// A disk on its socket. Dropping it is to a front end as if the process had died. It needs a tokio runtime with time and I/O.
#[derive(Debug)]
pub struct Export {
    path: PathBuf,
    /// Of the socket file, which a successor may have replaced by the time that this one ends.
    inode: u64,
    /// Sent for a hand-over, dropped for a shutdown.
    stop: oneshot::Sender<Patience>,
    task: JoinSet<Option<Handover>>,
}

/// How long a hand-over waits. Then the connection is closed, as by a crash.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// For a front end to end a message, to take its reply, or to put back a region of memory that a queue is in.
    pub front_end: Duration,
    /// For all of it, which includes the requests that are at the device.
    pub device: Duration,
}

/// What a front end has asked for and can't have. Its connection is closed.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error(transparent)]
    Message(#[from] message::MessageError),
    #[error("{0:?} requires a feature that was not offered")]
    NotOffered(FrontendReq),
    #[error("queue {index} has no kick descriptor, and polling is not supported")]
    Polling { index: u8 },
    #[error("features {unknown:#x} were not offered")]
    Features { unknown: u64 },
    #[error("there is no queue {index}; at most {QUEUES_MAX} are served")]
    Queue { index: u32 },
    #[error("{queues} queues of size {size} exceed the limit of {QUEUES_MAX} queues of size {RING_SIZE_MAX}")]
    Shape { queues: u16, size: u16 },
    #[error("the in-flight region does not cover queue {index} of size {size}")]
    NoRecord { index: u8, size: u16 },
    #[error("queue {index}: {source}")]
    Ring { index: u8, source: RingError },
    #[error("address {address:#x} is not in shared memory; QEMU needs a memory backend with share=on")]
    Unmapped { address: u64 },
    #[error("{len} bytes at {offset} are not inside a memory file of {file_len}")]
    Short { offset: u64, len: u64, file_len: u64 },
    #[error("shared memory starts at {offset} in its file, which is not a multiple of this host's page size, {page}")]
    Unaligned { offset: u64, page: u64 },
    #[error("more than {} regions of memory", memory::REGIONS_MAX)]
    Regions,
    #[error("the dirty log covers guest addresses below {covered:#x}, but must cover those below {needed:#x}")]
    LogTooSmall { covered: u64, needed: u64 },
    #[error("descriptor {place} was not handed over")]
    NotHandedOver { place: usize },
    #[error(transparent)]
    Table(#[from] vm_memory::GuestRegionCollectionError),
    #[error("cannot {what}: {source}")]
    System { what: &'static str, source: io::Error },
}

impl Export {
    /// Serves from now on. A socket file that nobody listens on is replaced.
    pub async fn listen(path: &Path, disk: Arc<dyn Disk>) -> io::Result<Export> {
        Export::start(path, Listener::bind(path, disk).await?, None)
    }

    /// Goes on where [`Export::hand_over`] has ended. The future says whether a front end does, once its disk is open.
    pub async fn adopt(
        path: &Path,
        disk: Arc<dyn Disk>,
        Handover { descriptors, parked }: Handover,
    ) -> io::Result<(Export, impl Future<Output = bool> + use<>)> {
        let (descriptors, (tell, told)) = (Descriptors(descriptors), oneshot::channel());
        let listener = Listener::inherit(path, disk, &parked, &descriptors).await?;
        let inherited = parked.front_end.map(|front_end| (front_end, descriptors, tell));
        Ok((Export::start(path, listener, inherited)?, async { told.await == Ok(true) }))
    }

    fn start(
        path: &Path,
        mut listener: Listener,
        inherited: Option<(FrontEnd, Descriptors, oneshot::Sender<bool>)>,
    ) -> io::Result<Export> {
        let inode = std::fs::metadata(path)?.ino();
        let ((stop, stopped), mut task) = (oneshot::channel(), JoinSet::new());
        let work = async move {
            let serving = async {
                if let Some((front_end, descriptors, tell)) = inherited {
                    // Nobody needs to listen.
                    let _ = tell.send(listener.resume(&front_end, &descriptors).await);
                }
                listener.serve().await
            };
            let asked = tokio::select! {
                never = serving => match never {},
                asked = stopped => asked,
            };
            let Ok(patience) = asked else {
                listener.close().await;
                return None;
            };
            let warn = |error: &SetupError| tracing::warn!(%error, "cannot hand over a vhost-user socket; closing it");
            listener.hand_over(patience).await.inspect_err(warn).ok()
        };
        task.spawn(work.instrument(tracing::info_span!("vhost", socket = %path.display())));
        Ok(Export { path: path.to_owned(), inode, stop, task })
    }

    /// Ends without the front end noticing more than a pause; a new one waits in the socket's backlog. `None`: the process has no descriptors left.
    pub async fn hand_over(mut self, patience: Patience) -> Option<Handover> {
        self.stop.send(patience).ok()?;
        self.task.join_next().await?.ok()?
    }

    /// Removes the socket, returns the requests in flight to the guest, and closes the connection. Those that take longer than `grace`
    /// stay on record for whoever serves the front end next.
    pub async fn shutdown(mut self, grace: Duration) {
        if std::fs::metadata(&self.path).is_ok_and(|file| file.ino() == self.inode) {
            // What is left behind is replaced by the next who listens.
            let _ = std::fs::remove_file(&self.path);
        }
        drop(self.stop);
        if tokio::time::timeout(grace, self.task.join_next()).await.is_err() {
            self.task.shutdown().await;
        }
    }
}
