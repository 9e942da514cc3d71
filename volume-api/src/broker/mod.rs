//! Publishes notifications to RabbitMQ, with the exchange and queues that oslo.messaging uses (docs/openstack/telemetry.md).

mod frames;
mod session;

use ashlar_http_client::https;
use frames::Frames;
use rustls::RootCertStore;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(60);

pub type PublishFuture<'a> = Pin<Box<dyn Future<Output = Result<(), BrokerError>> + Send + 'a>>;

pub trait Broker: Send + Sync {
    /// Succeeds when the broker has queued all messages. After an error it may have any of them.
    fn publish<'a>(&'a self, messages: &'a [String]) -> PublishFuture<'a>;
}

/// What went wrong at each host.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub struct BrokerError(pub Vec<String>);

#[derive(Debug, thiserror::Error)]
enum AmqpError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the broker did not respond in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the broker refused with {code}: {text}")]
    Refused { code: u16, text: String },
    #[error("the broker did not queue a message; its queue may be full")]
    Rejected,
    #[error("the reply is not valid AMQP 0-9-1; check the port and the setting tls")]
    Protocol,
}

/// How a missing exchange or queue is created. Listeners fail unless they declare them in the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueType {
    #[default]
    Transient,
    Durable,
    Quorum,
}

/// The virtual host, the exchange and each topic must have at most [`RabbitOptions::NAME_BYTES_MAX`].
#[derive(Clone, Debug)]
pub struct RabbitOptions {
    /// `HOST:PORT` of the nodes of one RabbitMQ cluster.
    pub hosts: Vec<String>,
    pub username: String,
    pub virtual_host: String,
    pub exchange: String,
    pub topics: Vec<String>,
    pub queue_type: QueueType,
}

impl RabbitOptions {
    /// AMQP's 255, less the `.info` that follows a topic.
    pub const NAME_BYTES_MAX: usize = 250;
}

/// Connects for each delivery. Those are seconds apart, and so there is no idle connection to keep alive or to find dead.
pub struct Rabbit {
    options: RabbitOptions,
    /// The spellings of the password, which are tried in turn.
    passwords: Vec<String>,
    tls: Option<TlsConnector>,
    /// The index of the host that worked last.
    preferred: AtomicUsize,
}

impl Rabbit {
    pub fn new(options: RabbitOptions, passwords: Vec<String>) -> Rabbit {
        assert!(!passwords.is_empty(), "a password has a spelling");
        Rabbit { options, passwords, tls: None, preferred: AtomicUsize::new(0) }
    }

    /// Without `roots` it trusts the machine's authorities.
    pub fn with_tls(self, roots: Option<RootCertStore>) -> io::Result<Rabbit> {
        Ok(Rabbit { tls: Some(Arc::new(https::tls_config(roots)?).into()), ..self })
    }

    async fn connect(&self, address: &str) -> Result<session::Session, AmqpError> {
        let (last, others) = self.passwords.split_last().expect("`new` has checked it");
        for password in others {
            match self.connect_with(address, password).await {
                Err(AmqpError::Refused { .. }) => {}
                connected => return connected,
            }
        }
        self.connect_with(address, last).await
    }

    async fn connect_with(&self, address: &str, password: &str) -> Result<session::Session, AmqpError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let frames = match &self.tls {
            None => Frames::new(stream),
            Some(tls) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
                let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
                Frames::new(tls.connect(name, stream).await?)
            }
        };
        session::Session::open(frames, &self.options, password).await
    }

    async fn publish_at(&self, address: &str, messages: &[String]) -> Result<(), AmqpError> {
        let mut session = timeout(CONNECT_TIMEOUT, self.connect(address)).await??;
        timeout(PUBLISH_TIMEOUT, session.deliver(&self.options, messages)).await??;
        // The messages are confirmed. Closing only keeps a warning out of the broker's log.
        let _ = timeout(CONNECT_TIMEOUT, session.close()).await;
        Ok(())
    }
}

impl Broker for Rabbit {
    fn publish<'a>(&'a self, messages: &'a [String]) -> PublishFuture<'a> {
        Box::pin(async move {
            let (hosts, first) = (&self.options.hosts, self.preferred.load(Ordering::Relaxed));
            let mut failures = Vec::new();
            for index in (first..hosts.len()).chain(0..first) {
                match self.publish_at(&hosts[index], messages).await {
                    Ok(()) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(());
                    }
                    Err(error) => failures.push(format!("{}: {error}", hosts[index])),
                }
            }
            Err(BrokerError(failures))
        })
    }
}

impl std::fmt::Debug for Rabbit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rabbit").field("options", &self.options).finish_non_exhaustive()
    }
}
