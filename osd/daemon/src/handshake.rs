//! TLS handshakes, on a thread of their own that begins with the first one. All clients of a restarted OSD come at once: on the data thread
//! their signatures would hold up requests, on the control thread heartbeats.

use crate::shell::{DataPort, ToData};
use crate::tls::Tls;
use ashlar_trust::{Certificate, Credentials, Distrust, Role, same_host};
use ashlar_types::OsdId;
use rustix::net::sockopt;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const HANDSHAKE_TIME: Duration = Duration::from_secs(5);
/// Under way in each direction; apart, so that strangers don't keep this OSD from reaching others.
const HANDSHAKES_MAX: usize = 1024;
/// Beyond these the oldest is dropped, so that connections that say nothing keep nobody out. Fewer than the above, since it frees its place
/// only a moment later.
const INBOUND_MAX: usize = 768;

/// Who opened the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Accepted,
    Dialed { osd: OsdId, serial: u64 },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(
        "the cluster requires TLS and this OSD has no `credentials`; configure them, or run `ashlar data-path tls off`"
    )]
    NoCredentials,
    #[error("{HANDSHAKES_MAX} handshakes are already in progress")]
    TooMany,
    #[error(transparent)]
    Distrust(Box<Distrust>),
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        match error.get_ref().and_then(|cause| cause.downcast_ref()).and_then(Distrust::of) {
            Some(distrust) => HandshakeError::Distrust(Box::new(distrust.clone())),
            None => HandshakeError::Io(error),
        }
    }
}

pub(crate) type Secured = Result<(OwnedFd, Box<Tls>), HandshakeError>;

pub(crate) struct Handshaker {
    credentials: Option<Credentials>,
    port: DataPort,
    runtime: Option<Runtime>,
    accepted: Arc<Semaphore>,
    dialed: Arc<Semaphore>,
    /// The accepted ones, oldest first.
    inbound: VecDeque<JoinHandle<()>>,
    inbound_max: usize,
    patience: Duration,
}

impl Handshaker {
    pub(crate) fn new(credentials: Option<Credentials>, port: DataPort) -> Handshaker {
        let places = || Arc::new(Semaphore::new(HANDSHAKES_MAX));
        Handshaker {
            credentials,
            port,
            runtime: None,
            accepted: places(),
            dialed: places(),
            inbound: VecDeque::new(),
            inbound_max: INBOUND_MAX,
            patience: HANDSHAKE_TIME,
        }
    }

    /// One that has begun ends with [`ToData::Secured`], unless it was accepted and is dropped for a newer one. `received` is
    /// what has been read from the socket already.
    pub(crate) fn begin(&mut self, side: Side, socket: OwnedFd, received: Vec<u8>) -> Result<(), HandshakeError> {
        let credentials = self.credentials.clone().ok_or(HandshakeError::NoCredentials)?;
        let places = if matches!(side, Side::Accepted) { &self.accepted } else { &self.dialed };
        let place = places.clone().try_acquire_owned().map_err(|_| HandshakeError::TooMany)?;
        let runtime = match &mut self.runtime {
            Some(runtime) => runtime,
            none => none
                .insert(Builder::new_multi_thread().worker_threads(1).thread_name("handshakes").enable_all().build()?),
        };
        let (port, patience) = (self.port.clone(), self.patience);
        let handshake = runtime.spawn(async move {
            let result = tokio::time::timeout(patience, secure(side, socket, &received, &credentials)).await;
            let result = result.unwrap_or_else(|late| Err(late.into()));
            port.send(ToData::Secured(side, result.map_err(Into::into)));
            drop(place);
        });
        if matches!(side, Side::Accepted) {
            self.inbound.retain(|handshake| !handshake.is_finished());
            if self.inbound.len() >= self.inbound_max
                && let Some(oldest) = self.inbound.pop_front()
            {
                oldest.abort();
            }
            self.inbound.push_back(handshake);
        }
        Ok(())
    }
}

impl Drop for Handshaker {
    /// Its thread may be waiting for room in the queue of the data thread, which drops this.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn secure(
    side: Side,
    socket: OwnedFd,
    received: &[u8],
    credentials: &Credentials,
) -> io::Result<(OwnedFd, Box<Tls>)> {
    rustix::io::ioctl_fionbio(&socket, true)?;
    let lent = socket.try_clone()?;
    let session = if same_host::is_unix(&socket) {
        shake_hands(side, UnixStream::from_std(lent.into())?, received, credentials).await?
    } else {
        sockopt::set_tcp_nodelay(&socket, true)?;
        shake_hands(side, TcpStream::from_std(lent.into())?, received, credentials).await?
    };
    // io_uring waits by itself.
    rustix::io::ioctl_fionbio(&socket, false)?;
    let peer = Certificate::of_peer(&session).ok_or(io::ErrorKind::PermissionDenied)?.identity;
    Ok((socket, Box::new(Tls::new(session, peer))))
}

async fn shake_hands(
    side: Side,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    received: &[u8],
    credentials: &Credentials,
) -> io::Result<rustls::Connection> {
    let (reader, writer) = tokio::io::split(stream);
    let stream = tokio::io::join(received.chain(reader), writer);
    Ok(match side {
        Side::Accepted => TlsAcceptor::from(credentials.server_config()).accept(stream).await?.into_inner().1.into(),
        Side::Dialed { .. } => {
            let connector = TlsConnector::from(credentials.client_config(Role::Osd));
            connector.connect(ashlar_trust::server_name(), stream).await?.into_inner().1.into()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{DataPort, Handshaker, Side, ToData};
    use ashlar_trust::{Authority, Identity, LIFETIME_DEFAULT, Role};
    use ashlar_types::{ClusterId, OsdId};
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::time::Duration;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn the_oldest_silent_connections_make_room_and_the_newest_get_through() {
        let (cluster, folder) = (ClusterId(7), tempfile::tempdir().expect("a folder"));
        let identity = Identity::new(cluster, Role::Osd, "h1".parse().expect("a name"));
        let authority = Authority::generate(cluster).expect("a CA");
        let credentials = authority.issue(&identity, LIFETIME_DEFAULT, &folder.path().join("osd")).expect("issued");
        let (port, inbox) = DataPort::new().expect("an eventfd");
        let mut handshaker = Handshaker::new(Some(credentials), port);
        handshaker.inbound_max = 2;
        // So that none ends by the clock.
        handshaker.patience = PATIENCE * 100;
        let [first, second, third, fourth] = [(); 4].map(|()| {
            let (accepted, peer) = UnixStream::pair().expect("sockets");
            handshaker.begin(Side::Accepted, accepted.into(), Vec::new()).expect("begun");
            peer
        });
        for mut peer in [first, second] {
            peer.set_read_timeout(Some(PATIENCE)).expect("a socket option");
            assert_eq!(peer.read(&mut [0]).expect("closed"), 0);
        }
        // Those that this OSD dials push nobody out.
        for peer in [third, fourth] {
            handshaker.begin(Side::Dialed { osd: OsdId(2), serial: 1 }, peer.into(), Vec::new()).expect("begun");
        }
        let ends = [(); 4].map(|()| inbox.recv_timeout(PATIENCE).expect("both sides of both end"));
        assert!(ends.iter().all(|end| matches!(end, ToData::Secured(_, Ok(_)))), "{ends:?}");
    }
}
