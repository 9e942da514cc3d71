//! A disk's socket, and on it one front end at a time.
//!
//! E1: the next front end is served when the device has nothing of the last one any more. So what a reconnect submits again follows what
//!     was submitted before, and reconnecting is no way around the bound on memory (B1).

use super::connection::Connection;
use super::parked::{Descriptors, FrontEnd, Handover, Parked};
use super::{Disk, Patience, Peer, SetupError};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};

/// After a failed accept (no file descriptors left, say) before the next; else the loop would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Why a front end is not served: the disk's reason, or ours.
type Refusal = Box<dyn std::error::Error + Send + Sync>;

pub struct Listener {
    socket: UnixListener,
    disk: Arc<dyn Disk>,
    /// Accepted, and not served yet.
    waiting: Option<UnixStream>,
    connection: Option<Connection>,
}

impl Listener {
    pub async fn bind(path: &Path, disk: Arc<dyn Disk>) -> io::Result<Listener> {
        Ok(Listener { socket: bind(path).await?, disk, waiting: None, connection: None })
    }

    /// A predecessor's, without its front end. A socket whose file is gone is replaced.
    pub async fn inherit(
        path: &Path,
        disk: Arc<dyn Disk>,
        parked: &Parked,
        from: &Descriptors,
    ) -> io::Result<Listener> {
        let old: net::UnixListener = from.get(parked.listener).map_err(io::Error::other)?;
        let fits = old.local_addr()?.as_pathname() == Some(path) && path.exists();
        let socket = if fits { UnixListener::from_std(old)? } else { bind(path).await? };
        let waiting = parked.waiting.map(|place| from.get(place)).transpose().map_err(io::Error::other)?;
        Ok(Listener { socket, disk, waiting: waiting.map(UnixStream::from_std).transpose()?, connection: None })
    }

    /// Goes on with a predecessor's front end, and says whether it could.
    pub async fn resume(&mut self, front_end: &FrontEnd, from: &Descriptors) -> bool {
        let resuming = async {
            let socket: net::UnixStream = from.get(front_end.socket)?;
            socket.set_nonblocking(true)?;
            let socket = UnixStream::from_std(socket)?;
            let device = self.disk.reopen(peer_of(&socket)?).await?;
            let restore = |control: &mut _| front_end.restore(control, from);
            Ok(Connection::start(socket, device, &*self.disk, restore)?)
        };
        let resumed: Result<_, Refusal> = resuming.await;
        self.connection = resumed
            .inspect_err(|error| tracing::warn!(%error, "cannot resume a vhost-user connection; closing it"))
            .ok();
        self.connection.is_some()
    }

    /// Wherever this is cancelled, no connection is lost.
    pub async fn serve(&mut self) -> Infallible {
        loop {
            let Some(connection) = &mut self.connection else {
                let refused = |error: &Refusal| tracing::info!(%error, "refused a vhost-user front end");
                self.connection = self.connect().await.inspect_err(refused).ok();
                continue;
            };
            tokio::select! {
                () = connection.ended() => {
                    if connection.has_left() {
                        self.disk.on_left();
                    }
                    self.connection = None;
                }
                socket = accept(&self.socket) => match connection.is_ending() {
                    // E1.
                    true => self.waiting = Some(socket),
                    false => tracing::info!("a second vhost-user front end was refused"),
                },
            }
        }
    }

    async fn connect(&mut self) -> Result<Connection, Refusal> {
        let socket = match self.waiting.take() {
            Some(socket) => socket,
            None => accept(&self.socket).await,
        };
        let peer = peer_of(&socket)?;
        self.waiting = Some(socket);
        let opened = self.disk.open(peer).await;
        let socket = self.waiting.take().expect("it was put there above");
        Ok(Connection::start(socket, opened?, &*self.disk, |_| Ok(()))?)
    }

    /// Returns what is in flight to the guest, and closes the connection.
    pub async fn close(self) {
        if let Some(connection) = self.connection {
            connection.drain().await;
        }
    }

    pub async fn hand_over(self, patience: Patience) -> Result<Handover, SetupError> {
        let mut descriptors = Descriptors::default();
        let listener = descriptors.put(&self.socket)?;
        let waiting = self.waiting.map(|socket| descriptors.put(socket)).transpose()?;
        let front_end = match self.connection {
            Some(connection) => connection.park(patience, &mut descriptors).await,
            None => None,
        };
        Ok(Handover { descriptors: descriptors.0, parked: Parked { listener, waiting, front_end } })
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

fn peer_of(socket: &UnixStream) -> io::Result<Peer> {
    let credentials = socket.peer_cred()?;
    Ok(Peer { user: credentials.uid(), process: credentials.pid().filter(|pid| *pid != 0) })
}

pub fn has_hung_up(socket: &impl AsFd) -> bool {
    let mut asked = [PollFd::new(socket, PollFlags::RDHUP)];
    poll(&mut asked, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
