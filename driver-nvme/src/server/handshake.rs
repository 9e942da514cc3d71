//! Takes a new connection through TLS and ICReq to its Connect command, and hands it to its subsystem's worker.

use super::socket::{self, Socket};
use super::worker::{self, Arrival, Message};
use super::{Loaded, Peer, Shared, tls};
use crate::protocol::{Connect, Link, Refusal};
use ashlar_types::nvme::{DISCOVERY_NQN, Key};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// Long enough for a volume to be opened after a takeover.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a ClientHello. That of an ICReq is zero.
const TLS_HANDSHAKE: u8 = 0x16;

pub(super) async fn run(shared: Arc<Shared>, socket: TcpStream, address: SocketAddr) {
    let result = tokio::time::timeout(TIMEOUT, handshake(&shared, socket, address)).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        // Port checks close without a word.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
            tracing::info!(%address, %error, "an NVMe/TCP handshake failed");
        }
        _ => {}
    }
}

async fn handshake(shared: &Arc<Shared>, socket: TcpStream, address: SocketAddr) -> io::Result<()> {
    socket::configure(&socket)?;
    let (mut socket, tls) = secure(shared, socket).await?;
    let (mut link, mut seed) = (Box::<Link>::default(), [0; 32]);
    openssl::rand::rand_bytes(&mut seed)?;
    let mut connect = loop {
        if let Some(connect) = Connect::receive(&mut link, seed) {
            break connect;
        }
        if link.is_closed() {
            let reason = link.error().map_or("the host sent no valid Connect command".into(), |it| it.to_string());
            socket.close(link).await;
            return Err(io::Error::other(reason));
        }
        poll_fn(|cx| socket.poll_send(cx, link.output())).await?;
        let input = link.input().expect("all output has been sent");
        poll_fn(|cx| socket.poll_receive(cx, input)).await?;
    };
    let peer =
        Peer { subsystem: connect.subsystem.clone(), host: connect.host.clone(), address, has_tls: tls.is_some() };
    // A key counts only for the names that it was looked up by.
    connect.tls = tls.filter(|(it, _)| it.host == peer.host && it.subsystem == peer.subsystem).map(|(_, key)| key);
    let (permit, loaded) = match admit(shared, &connect).await {
        Ok(admitted) => admitted,
        Err(reason) => {
            tracing::info!(%address, host = peer.host, subsystem = peer.subsystem, %reason, "refused an NVMe/TCP host");
            connect.refuse(&mut link, &reason);
            socket.close(link).await;
            return Ok(());
        }
    };
    let mut workers = shared.workers();
    let worker = match (workers.get(&peer.subsystem), loaded) {
        (Some(worker), _) => worker.clone(),
        (None, Some(loaded)) => {
            workers.entry(peer.subsystem.clone()).or_insert(worker::spawn(shared, &peer, Some(loaded))).clone()
        }
        // Each host has its own discovery log.
        (None, None) if peer.subsystem == DISCOVERY_NQN => worker::spawn(shared, &peer, None),
        (None, None) => return Err(io::Error::other("the queue's controller has ended")),
    };
    let sent = worker.send(Message::Arrived(Box::new(Arrival { socket, link, connect, peer, permit })));
    sent.map_err(|_| io::Error::other("the gateway is shutting down"))
}

async fn secure(shared: &Shared, socket: TcpStream) -> io::Result<(Socket, Option<(tls::Identity, Key)>)> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    if first != [TLS_HANDSHAKE] {
        return Ok((Socket::Plain(socket), None));
    }
    let identity = tls::identity(&socket).await?;
    let hosts = shared.subsystems.hosts(&identity.subsystem).await.map_err(io::Error::other)?;
    let key = hosts.keys(&identity.host).and_then(|keys| keys.tls.clone());
    let key = key.ok_or_else(|| io::Error::other(format!("the host {:?} has no TLS key", identity.host)))?;
    Ok((Socket::tls(tls::accept(socket, &identity, &key).await?), Some((identity, key))))
}

/// Opens the volume for a new controller. An I/O queue is checked against its controller instead.
async fn admit(shared: &Shared, connect: &Connect) -> Result<(OwnedSemaphorePermit, Option<Loaded>), Refusal> {
    let is_discovery = connect.subsystem == DISCOVERY_NQN;
    let limit = if is_discovery { &shared.discovery_connections } else { &shared.connections };
    let permit = limit.clone().try_acquire_owned();
    let permit = permit.map_err(|_| Refusal::Unavailable("the gateway has too many connections".into()))?;
    if is_discovery || connect.qid != 0 {
        return Ok((permit, None));
    }
    let hosts = shared.subsystems.hosts(&connect.subsystem).await?;
    hosts.keys(&connect.host).filter(|keys| keys.tls == connect.tls).ok_or(Refusal::NotAuthorized)?;
    let loaded = shared.subsystems.load(&connect.subsystem, false).await;
    // The subsystem exists, so the host must keep trying.
    Ok((permit, Some(loaded.map_err(|refusal| Refusal::Unavailable(refusal.to_string()))?)))
}
