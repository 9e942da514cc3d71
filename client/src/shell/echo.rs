//! Sends probes that an OSD returns without using its disk. They take the path of requests, with its TLS, and so show
//! what the network alone can do.

use super::cluster::Cluster;
use super::connection::{Connection, LinkError, dial};
use super::same_host::Target;
use super::volume::{Holder, OpenError, request_grant};
use ashlar_types::capability::Capability;
use ashlar_types::control::AttachGrant;
use ashlar_types::view::OsdInfo;
use ashlar_types::{BootId, DiskName};
use ashlar_wire::{Channel, ClientHello, Hello, HelloStatus, Message, PeerHello, Probe, Scope, SignedHello};
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The channel of a socket that is not shared.
const ALONE: Channel = Channel(0);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct EchoError(Cause);

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("the OSD refused the connection ({0:?})")]
    Refused(HelloStatus),
    #[error("the OSD sent an unexpected message")]
    Unexpected,
}

impl From<LinkError> for EchoError {
    fn from(error: LinkError) -> EchoError {
        EchoError(error.into())
    }
}

/// OSDs talk only to the session of an attachment, so probes need one of their own.
#[derive(Clone, Debug)]
pub struct EchoSession {
    cluster: Cluster,
    grant: AttachGrant,
}

/// A connection to one OSD.
pub struct Echo {
    connection: Connection,
    inbox: VecDeque<Message>,
}

impl EchoSession {
    /// Opens a disk that is attached to `gateway`.
    pub async fn open(cluster: &Cluster, name: &DiskName, gateway: &str, boot: BootId) -> Result<Self, OpenError> {
        let holder = Holder { gateway: gateway.to_owned(), boot };
        let granted = request_grant(cluster, name, &holder, TIMEOUT).await?;
        Ok(EchoSession { cluster: cluster.clone(), grant: granted.grant })
    }

    /// Call this once for each OSD.
    pub async fn connect(&self, osd: &OsdInfo) -> Result<Echo, EchoError> {
        let cluster = self.cluster.id();
        let target = Target { cluster, osd: osd.id, boot: osd.boot, address: osd.address.clone() };
        let dialing =
            dial(target, self.cluster.view().data_path.tls_scope(), self.cluster.control().credentials().cloned());
        let stream = tokio::time::timeout(TIMEOUT, dialing).await.map_err(|_| LinkError::TimedOut)??;
        let mut echo = Echo { connection: Connection::new(stream, cluster), inbox: VecDeque::new() };
        let hello =
            Hello { cluster, to: osd.id, from: PeerHello::Client(ClientHello::from(&self.grant)), connection: 1 };
        let greeting = match self.grant.capability.as_deref() {
            Some(&Capability { layers_only, session: signature, .. }) => {
                let scope = Some(Scope { pool: self.grant.pool, layers_only });
                Message::SignedHello(SignedHello { hello, scope, signature })
            }
            None => Message::Hello(hello),
        };
        echo.connection.send(ALONE, greeting);
        match echo.next().await? {
            Message::HelloReply(reply) if reply.status == HelloStatus::Welcome => Ok(echo),
            Message::HelloReply(reply) => Err(EchoError(Cause::Refused(reply.status))),
            _ => Err(EchoError(Cause::Unexpected)),
        }
    }
}

impl fmt::Debug for Echo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Echo").finish_non_exhaustive()
    }
}

impl Echo {
    pub const BYTES_MAX: usize = ashlar_wire::MAX_LIST_ITEMS as usize;

    /// Queues a probe of at most [`Echo::BYTES_MAX`], which leaves during [`Echo::receive`].
    pub fn send(&mut self, bytes: usize) {
        self.connection.send(ALONE, Message::Probe(Probe { padding: vec![0; bytes.min(Echo::BYTES_MAX)] }));
    }

    /// Waits until the oldest probe has come back.
    pub async fn receive(&mut self) -> Result<(), EchoError> {
        match self.next().await? {
            Message::ProbeReply(_) => Ok(()),
            _ => Err(EchoError(Cause::Unexpected)),
        }
    }

    async fn next(&mut self) -> Result<Message, LinkError> {
        let Echo { connection, inbox } = self;
        let received = poll_fn(|cx| {
            // The replies of one read are answered with one write.
            if inbox.is_empty() {
                connection.poll_flush(cx)?;
                let outcome = connection.poll_receive(cx, |_, message| inbox.push_back(message));
                // A refusal arrives together with the end of the connection.
                if inbox.is_empty() {
                    outcome?;
                }
            }
            inbox.pop_front().map_or(Poll::Pending, |message| Poll::Ready(Ok(message)))
        });
        tokio::time::timeout(TIMEOUT, received).await.map_err(|_| LinkError::TimedOut)?
    }
}
