//! Connects to another cluster's endpoint, and authenticates it before anything is sent.

use crate::Failure;
use crate::frames::{self, Frames};
use crate::hello::{self, Reply, Request, Welcome};
use crate::tls::Identity;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The other side connects back and writes its records before it answers.
const PAIR_TIMEOUT: Duration = Duration::from_secs(40);
/// Shorter than [`TIMEOUT`], so that dropped packets are reported as a network problem.
const TCP_TIMEOUT: Duration = Duration::from_secs(4);
/// The head start of each address of a host name (RFC 8305).
const STAGGER: Duration = Duration::from_millis(250);

pub(crate) struct Dialer {
    pub(crate) tls: TlsConnector,
}

impl Dialer {
    pub(crate) async fn call(
        &self,
        address: &str,
        pinned: Identity,
        request: Request,
    ) -> Result<(Frames, Welcome), Failure> {
        let limit = if matches!(request, Request::Pair { .. }) { PAIR_TIMEOUT } else { TIMEOUT };
        let call = async {
            let mut frames = self.open(address, pinned).await?;
            hello::send(&mut frames, request).await?;
            let welcome = hello::receive::<Reply>(&mut frames).await??;
            frames.remote_bandwidth = welcome.bandwidth;
            Ok::<_, Failure>((frames, welcome))
        };
        frames::within(limit, Box::pin(call)).await
    }

    pub(crate) async fn open(&self, address: &str, pinned: Identity) -> Result<Frames, Failure> {
        let connect = async { connect_any(ashlar_wire_control::resolve(address).await?).await };
        let stream = timeout(TCP_TIMEOUT, connect).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let socket = stream.and_then(frames::socket).map_err(Failure::Unreachable)?;
        let stream = self.tls.connect(ashlar_trust::server_name(), socket).await.map_err(|error| {
            tracing::debug!(address, %error, "the TLS handshake with a mirror endpoint failed");
            Failure::Handshake
        })?;
        match Identity::of_other_side(stream.get_ref().1).ok_or(Failure::Handshake)? {
            found if found == pinned => Ok(Frames::new(stream.into())),
            found if found.cluster == pinned.cluster => Err(Failure::OtherKey),
            found => Err(Failure::OtherCluster(found.cluster)),
        }
    }
}

/// A name may list several API instances. A fixed order keeps the connections on one, where they share the bandwidth.
async fn connect_any(mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    addresses.sort_unstable();
    let (mut untried, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let mut failure = io::Error::other("the host name has no address");
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        let Ok(finished) = timeout(STAGGER, attempts.join_next()).await else { continue };
        match finished.ok_or(failure)?? {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::reserved_port;

    #[tokio::test]
    async fn an_instance_that_is_down_is_skipped() {
        let mut ports = [reserved_port(), reserved_port()];
        ports.sort_by_key(|(_, address)| *address);
        let [(_reserved, down), (socket, up)] = ports;
        let _listener = socket.listen(1).expect("bound");
        assert_eq!(connect_any(vec![down, up]).await.and_then(|stream| stream.peer_addr()).expect("connected"), up);
    }
}
