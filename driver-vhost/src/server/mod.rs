//! The server: a Unix socket for each disk, and on it one front end at a time.
//!
//! E1: the next front end is served when the device has nothing of the last one any more. So what a reconnect submits again follows what
//!     was submitted before, and reconnecting is no way around the bound on memory (B1).

mod announcer;
mod connection;
mod control;
mod flight;
mod memory;
mod message;
mod session;
mod vring;

use crate::protocol::{QUEUES_MAX, Serial};
use crate::ring::{RING_SIZE_MAX, RingError};
use ashlar_types::BlockDevice;
use connection::Connection;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::Instrument;
use vhost::vhost_user::message::FrontendReq;

/// After a failed accept (no file descriptors left, say) before the next; else the loop would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub type OpenFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Arc<dyn BlockDevice>, Box<dyn std::error::Error + Send + Sync>>> + Send + 'a>>;

/// What a socket serves.
pub trait Disk: Send + Sync + 'static {
    fn serial(&self) -> Serial;

    /// For each connection, which drops the device when it ends. After an error it is closed, and QEMU tries again.
    fn open(&self, peer: Peer) -> OpenFuture<'_>;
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
    stop: oneshot::Sender<()>,
    task: JoinSet<()>,
}

/// What a front end has asked for and can't have. Its connection is closed.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error(transparent)]
    Message(#[from] message::MessageError),
    #[error("{0:?} is of a feature that was not offered")]
    NotOffered(FrontendReq),
    #[error("queue {index} has no descriptor for kicks; queues are not polled")]
    Polling { index: u8 },
    #[error("features {unknown:#x} were not offered")]
    Features { unknown: u64 },
    #[error("there is no queue {index}; at most {QUEUES_MAX} are served")]
    Queue { index: u32 },
    #[error("{queues} queues of {size} are too many: at most {QUEUES_MAX} of {RING_SIZE_MAX} are served")]
    Shape { queues: u16, size: u16 },
    #[error("the record of requests in flight was not made for a queue {index} of {size}")]
    NoRecord { index: u8, size: u16 },
    #[error("queue {index}: {source}")]
    Ring { index: u8, source: RingError },
    #[error("address {address:#x} is in no memory that is shared; QEMU needs a memory backend with share=on")]
    Unmapped { address: u64 },
    #[error("{len} bytes at {offset} are not inside a memory file of {file_len}")]
    Short { offset: u64, len: u64, file_len: u64 },
    #[error("more than {} regions of memory", memory::REGIONS_MAX)]
    Regions,
    #[error(transparent)]
    Table(#[from] vm_memory::GuestRegionCollectionError),
    #[error("cannot {what}: {source}")]
    System { what: &'static str, source: io::Error },
}

impl Export {
    /// Serves from now on. A socket file that nobody listens on is replaced.
    pub async fn listen(path: &Path, disk: Arc<dyn Disk>) -> io::Result<Export> {
        let listener = bind(path).await?;
        let inode = std::fs::metadata(path)?.ino();
        let ((stop, stopped), mut task) = (oneshot::channel(), JoinSet::new());
        task.spawn(serve(listener, disk, stopped).instrument(tracing::info_span!("vhost", socket = %path.display())));
        Ok(Export { path: path.to_owned(), inode, stop, task })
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

async fn bind(path: &Path) -> io::Result<UnixListener> {
    match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            match UnixStream::connect(path).await {
                Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => std::fs::remove_file(path)?,
                _ => return Err(error),
            }
            UnixListener::bind(path)
        }
        bound => bound,
    }
}

async fn serve(listener: UnixListener, disk: Arc<dyn Disk>, mut stopped: oneshot::Receiver<()>) {
    let mut next = None;
    loop {
        let connecting = async {
            let socket = match next.take() {
                Some(socket) => socket,
                None => accept(&listener).await,
            };
            connect(socket, &*disk).await
        };
        let connection = tokio::select! {
            connection = connecting => connection,
            _ = &mut stopped => return,
        };
        let Some(mut connection) = connection else { continue };
        loop {
            tokio::select! {
                () = connection.ended() => break,
                socket = accept(&listener) => match connection.is_ending() {
                    // E1.
                    true => next = Some(socket),
                    false => tracing::info!("a second vhost-user front end was refused"),
                },
                _ = &mut stopped => {
                    connection.drain();
                    return connection.ended().await;
                }
            }
        }
    }
}

/// Not those that only wanted to know whether somebody listens.
async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((socket, _)) if has_hung_up(&socket) => {}
            Ok((socket, _)) => return socket,
            Err(error) => {
                tracing::warn!(%error, "a vhost-user connection could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn connect(socket: UnixStream, disk: &dyn Disk) -> Option<Connection> {
    let connecting = async {
        let credentials = socket.peer_cred()?;
        let peer = Peer { user: credentials.uid(), process: credentials.pid().filter(|pid| *pid != 0) };
        let device = disk.open(peer).await?;
        Ok(Connection::start(socket.into_std()?, device, disk.serial())?)
    };
    let connected: Result<_, Box<dyn std::error::Error + Send + Sync>> = connecting.await;
    connected.inspect_err(|error| tracing::info!(%error, "a vhost-user front end is not served")).ok()
}

fn has_hung_up(socket: &impl AsFd) -> bool {
    let mut asked = [PollFd::new(socket, PollFlags::RDHUP)];
    poll(&mut asked, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
