//! The mirror endpoint: accepts connections, answers their hellos, and hands those of peers to the handler.

use crate::connection::Side;
use crate::frames::{self, Frames, within};
use crate::hello::{self, Reply, Request, Welcome};
use crate::links::Snapshot;
use crate::tls::Identity;
use crate::{Connection, Failure, Links, Peer, Refusal, pairing};
use ashlar_types::Name;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// Connections that have not completed their hello.
pub(crate) const HANDSHAKES_MAX: usize = 128;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than the caller's timeout, so that the caller learns the reason.
const METADATA_TIMEOUT: Duration = Duration::from_secs(4);
/// `accept` mostly fails for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);

struct Caller {
    frames: Frames,
    identity: Identity,
    request: Result<Request, Refusal>,
    snapshot: Arc<Snapshot>,
}

impl Links {
    /// Serves the endpoint until the future is dropped. Each connection of a peer runs `handler` in a task of its own.
    pub async fn serve<H, F>(self, listener: TcpListener, handler: H)
    where
        H: Fn(Name, Connection) -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let handler: Arc<Handler> = Arc::new(move |peer, connection| drop(tokio::spawn(handler(peer, connection))));
        let mut handshakes: Vec<(IpAddr, JoinHandle<()>)> = Vec::new();
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    handshakes.retain(|(_, task)| !task.is_finished());
                    if handshakes.len() >= HANDSHAKES_MAX {
                        handshakes.remove(victim(&handshakes)).1.abort();
                    }
                    handshakes
                        .push((network(from.ip()), self.clone().spawn_handshake(stream, from.ip(), handler.clone())));
                    // Lets earlier handshakes progress before a burst of connections can evict them.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the mirror endpoint");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn spawn_handshake(self, stream: TcpStream, from: IpAddr, handler: Arc<Handler>) -> JoinHandle<()> {
        tokio::spawn(async move {
            if let Err(error) = self.answer(stream, &*handler).await {
                // At a higher level, any host could fill the log.
                tracing::debug!(%from, %error, "dropped a connection to the mirror endpoint");
            }
        })
    }

    async fn answer(&self, stream: TcpStream, handler: &Handler) -> Result<(), Failure> {
        let Caller { mut frames, identity, request, snapshot } =
            within(HANDSHAKE_TIMEOUT, self.identify(stream)).await?;
        let known = snapshot.registry.authenticate(identity).cloned();
        let mut admitted = None;
        let peer = match request {
            Err(refusal) => Err(refusal),
            Ok(Request::Check) => known,
            Ok(Request::Pair { secret, address }) => {
                pairing::redeem(&self.control, &snapshot, &secret, identity, &address).await
            }
            Ok(Request::Open { bandwidth }) => known.and_then(|peer| {
                let budget = self.budget(&peer.name);
                admitted = Some((budget.slots.clone().try_acquire_owned().map_err(|_| Refusal::Busy)?, budget));
                frames.remote_bandwidth = bandwidth;
                Ok(peer)
            }),
        };
        let reply: Reply = peer.clone().map(|Peer { name, bandwidth, .. }| Welcome { name, bandwidth });
        hello::send(&mut frames, reply).await?;
        if let (peer, Some((_slot, budget))) = (peer?, admitted) {
            let name = peer.name.clone();
            handler(name, Connection::new(frames, peer, Side::Server { _slot }, budget, self.latest.subscribe()));
        }
        Ok(())
    }

    async fn identify(&self, stream: TcpStream) -> Result<Caller, Failure> {
        // Silent connections and the probes of load balancers cost no buffer and no metadata request.
        if stream.peek(&mut [0]).await? == 0 {
            return Err(Failure::Closed);
        }
        let is_current = matches!(timeout(METADATA_TIMEOUT, self.read_after(Instant::now())).await, Ok(Ok(_)));
        let snapshot = self.latest.borrow().clone();
        let acceptor = snapshot.registry.key().and_then(|key| key.acceptor()).map_err(io::Error::other)?;
        let stream = acceptor.accept(frames::socket(stream)?).await?;
        let identity = Identity::of_other_side(stream.get_ref().1).ok_or(Failure::Handshake)?;
        let mut frames = Frames::new(stream.into());
        let request = match hello::receive(&mut frames).await {
            Ok(request) if is_current => Ok(request),
            Ok(_) => Err(Refusal::Unavailable),
            Err(Failure::Version { .. } | Failure::Malformed) => Err(Refusal::Incompatible),
            Err(failure) => return Err(failure),
        };
        Ok(Caller { frames, identity, request, snapshot })
    }
}

type Handler = dyn Fn(Name, Connection) + Send + Sync;

/// One IPv6 host can use a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The oldest handshake of the network that has the most, so that a flood evicts only its own connections.
fn victim<T>(handshakes: &[(IpAddr, T)]) -> usize {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for (network, _) in handshakes {
        *counts.entry(*network).or_default() += 1;
    }
    (0..handshakes.len()).rev().max_by_key(|index| counts[&handshakes[*index].0]).expect("the list is full")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_evicts_its_own_oldest_handshake() {
        let evicted = |sources: [&str; 4]| victim(&sources.map(|ip| (network(ip.parse().expect("an address")), ())));
        assert_eq!(evicted(["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.2"]), 1);
        assert_eq!(evicted(["::ffff:10.0.0.1", "::ffff:10.0.0.2", "fd00::1", "fd00::2"]), 2);
        assert_eq!(evicted(["10.0.0.4", "10.0.0.3", "10.0.0.2", "10.0.0.1"]), 0);
    }
}
