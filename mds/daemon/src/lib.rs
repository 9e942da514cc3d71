//! The metadata daemon: a thread that runs [`MetadataNode`], RocksDB under it, gRPC in front.
//! It has no opinion about the protocol: it turns calls and completed writes into events, and actions into writes, messages
//! and answers.
//!
//! [`run`] is everything; [`MdsConfig`] is what it takes.

mod access;
mod administrators;
mod admission;
pub mod backup;
pub mod backup_file;
mod bootstrap;
mod caller;
mod config;
mod enrolment;
mod findings;
mod heartbeats;
mod hosts;
mod keys;
mod level;
mod listener;
mod lockouts;
mod metrics;
mod node_thread;
mod pulse;
mod replacement;
mod rotation;
mod run_marker;
mod scheduled_backup;
mod sealing;
mod server;
mod sole_process;
mod store;
mod transport;
mod views;
mod voters;
mod witnesses;

pub use ashlar_mds_core::state::AuditChange;
pub use config::{ConfigError, MdsConfig, PeerConfig, bin_window_default, osd_out_after_default};
pub use store::StoreError;

use ashlar_mds_core::node::{MetadataNode, NodeError};
use ashlar_trust::plan::Bootstrap;
use ashlar_types::BoxFuture;
use ashlar_wire_control::proto::control_server::ControlServer;
use ashlar_wire_control::proto::enrolment_server::EnrolmentServer;
use ashlar_wire_control::proto::raft_transport_server::RaftTransportServer;
use ashlar_wire_control::{ControlClient, ControlClientError, MESSAGE_BYTES_MAX};
use enrolment::{EnrolmentService, Keys};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

#[derive(Debug, thiserror::Error)]
pub enum MdsError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(
        "a restored node starts as a single-node group; remove the other nodes from `peers`, and add new ones with \
         `ashlar mds add`"
    )]
    NotAlone,
    #[error("a witness cannot be the only metadata node, because it has no keys; restore on a host in a site")]
    Witness,
    #[error(transparent)]
    Credentials(#[from] ashlar_trust::TrustError),
    #[error(transparent)]
    Control(#[from] ControlClientError),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("the control server ended: {source}")]
    Server { source: tonic::transport::Error },
    #[error("the node's thread could not start: {source}")]
    Thread { source: io::Error },
    #[error("the node's thread panicked")]
    Panicked,
}

/// How long calls get to end once the node has stopped.
const GOODBYE: Duration = Duration::from_millis(500);
/// Requests of one connection that their callers may give up before the node has read them, as during a stall. Beyond
/// these, the connection is closed.
const CANCELLED_REQUESTS_MAX: usize = 4096;
/// All daemons of a large cluster connect at once to a new leader. The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;

/// Runs a metadata node until `shutdown` is ready, or until it cannot go on. Begins a new data folder if there is none.
/// Returns `Ok` once everything is stopped and the folder is closed.
pub async fn run(config: MdsConfig, shutdown: impl Future<Output = ()> + Send) -> Result<(), MdsError> {
    serve_boxed(config, true, Box::pin(shutdown)).await
}

/// Like [`run`], but refuses a data directory that holds no node.
pub async fn run_existing(config: MdsConfig, shutdown: impl Future<Output = ()> + Send) -> Result<(), MdsError> {
    check_data_dir(&config.data_dir)?;
    serve_boxed(config, false, Box::pin(shutdown)).await
}

/// Refuses a data directory that is missing, empty or incomplete. Changes nothing.
pub fn check_data_dir(path: &Path) -> Result<(), MdsError> {
    Ok(store::check_present(path)?)
}

/// Creates the node's data directory unless it holds the node already, and does not start the node.
pub fn create(config: &MdsConfig) -> Result<(), MdsError> {
    let (settings, _) = settings_and_keys(config)?;
    Ok(store::Guarded::open(&settings).map(drop)?)
}

fn settings_and_keys(config: &MdsConfig) -> Result<(config::Settings, Option<Keys>), MdsError> {
    let mut settings = config.check()?;
    let keys = config.credentials.as_deref().map(|path| Keys::load(path, settings.cluster)).transpose()?;
    // So a folder of another cluster is refused, and a new one gets the certificate's.
    settings.cluster = keys.as_ref().map(|keys| keys.credentials.identity().cluster).or(settings.cluster);
    Ok((settings, keys))
}

#[inline(never)]
fn serve_boxed(
    config: MdsConfig,
    may_create: bool,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), MdsError>> {
    Box::pin(serve(config, may_create, shutdown))
}

async fn serve(config: MdsConfig, may_create: bool, mut shutdown: BoxFuture<'_, ()>) -> Result<(), MdsError> {
    let (mut settings, keys) = settings_and_keys(&config)?;
    settings.may_create = may_create;
    let credentials = keys.as_ref().map(|keys| keys.credentials.clone());
    let client = ControlClient::with_credentials(settings.peers.values().cloned(), credentials.clone())?;
    let door =
        listener::Door { credentials, allows_plaintext: config.allow_plaintext, lockouts: Arc::default(), node: None };
    if door.allows_plaintext {
        tracing::warn!("allow_plaintext is set: any client that can reach this node has full access");
    }
    let opened = store::Guarded::open(&settings)?;
    let cluster = opened.node_config.cluster;
    let node = MetadataNode::restore(opened.node_config.clone(), opened.durable)?;
    let (address, book) = (settings.peers[&settings.id].clone(), Arc::new(transport::AddressBook::default()));
    let process = Arc::new(sole_process::Process::new(&opened.node_config, door.clone(), book.clone()));
    let moved_from = node.members().address(settings.id).filter(|listed| *listed != address).map(str::to_owned);
    if let Some(twin) = process.find_twin(moved_from.clone(), settings.listen).await {
        drop((node, opened.store));
        return process.stand_by(twin, shutdown).await;
    }
    // Bound before the node starts: a node that cannot be reached must not take part in elections.
    let incoming = bind(settings.listen)?;
    let marker = run_marker::RunMarker::create(&settings.data_dir);
    tracing::info!(mds = settings.id.0, %cluster, listen = %settings.listen, "starting the metadata node");

    let space = Arc::new(store::SpaceStatus::default());
    let hosts = Arc::new(hosts::Hosts::new(settings.id, space.clone()));
    let mut raft_out = transport::Outgoing::new(&opened.node_config, process.clone(), space.clone());
    raft_out.list_members(&node);
    if moved_from.is_some() {
        // The others would otherwise learn the new address only after an election timeout.
        for peer in node.members().ids().filter(|peer| *peer != settings.id) {
            raft_out.send(peer, None, Vec::new());
        }
    }
    let told_of_peers = raft_out.node();
    let (handle, mut done) = node_thread::start(node, opened.store, raft_out, space, door.lockouts.clone())
        .map_err(|source| MdsError::Thread { source })?;
    let _ = told_of_peers.set(handle.clone());
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let witnesses = Arc::new(witnesses::Witnesses::new(handle.clone(), settings.id, settings.is_witness));
    let volume_keys = Arc::new(keys::KeyService::new(
        handle.clone(),
        settings.id,
        cluster,
        door.credentials.clone(),
        witnesses.clone(),
    ));
    let demands_certificates = settings.has_certificates == Some(true);
    let control = server::ControlService::new(handle.clone(), volume_keys.clone(), demands_certificates, hosts.clone());
    let agent_polls = control.agent_polls.clone();
    let raft = server::RaftService::new(handle.clone(), settings.id, cluster, book, hosts, witnesses.clone());
    let raft = sole_process::Gate::new(raft, process.clone(), handle.clone());
    let (imported, is_imported) = tokio::sync::watch::channel(false);
    let enrolment = keys.map(|keys| {
        let service = EnrolmentServer::new(EnrolmentService::new(handle.clone(), keys, client.clone(), is_imported));
        let service = service.max_decoding_message_size(enrolment::REQUEST_BYTES_MAX);
        InterceptedService::new(service, enrolment::limit_anonymous_calls())
    });
    let (accepted, connections) = tokio::sync::mpsc::channel(1);
    let server = Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_REQUESTS_MAX))
        // Requests are small, so tonic's own limit (4 MiB) holds for them. Raft's messages are not.
        .add_service(ControlServer::with_interceptor(control, caller::turn_strangers_away))
        .add_service(RaftTransportServer::new(raft).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_optional_service(enrolment)
        .serve_with_incoming_shutdown(ReceiverStream::new(connections), async {
            // Told to stop, or nobody is left who could tell: the same.
            let _ = stopped.await;
        });
    let mut server = tokio::spawn(server);
    let mut tasks = tokio::task::JoinSet::new();
    if let Some(credentials) = &door.credentials {
        tasks.spawn(replacement::run(handle.clone(), credentials.clone()));
    }
    tasks.spawn(listener::Door { node: Some(handle.clone()), ..door }.serve(incoming, accepted));
    tasks.spawn(client.clone().keep_renewed());
    tasks.spawn(level::run(settings.id, handle.clone(), client.clone()));
    let (sealing_failed, sealing_failure) = tokio::sync::watch::channel(None);
    tasks.spawn(volume_keys.clone().keep_sealing_key(sealing_failed));
    tasks.spawn(findings::sealing::run(settings.id, handle.clone(), client.clone(), sealing_failure));
    tasks.spawn(volume_keys.clone().report_expiry(client.clone()));
    tasks.spawn(volume_keys.run());
    tasks.spawn(witnesses.run());
    tasks.spawn(findings::agents::run(agent_polls, handle.clone(), client.clone()));
    tasks.spawn(findings::exposure::run(handle.clone(), client.clone()));
    tasks.spawn(findings::paths::run(settings.id, handle.clone(), client.clone()));
    if !settings.is_witness {
        tasks.spawn(voters::run(handle.clone(), client.clone()));
        tasks.spawn(scheduled_backup::run(handle.clone(), config.backup_passphrase_file.clone()));
    }
    if settings.listen.to_string() != address {
        tasks.spawn(process.clone().check_own_address());
    }
    let listen = config.metrics_listen.clone();
    tasks.spawn(metrics::run(settings.id, address, listen, client, handle.clone(), marker.follows_clean_stop));
    if let Some(credentials) = &config.credentials {
        tasks.spawn(bootstrap::run(handle.clone(), Bootstrap::path_beside(credentials), imported));
    }

    let mut twin = None;
    let ended = tokio::select! {
        () = &mut shutdown => None,
        found = process.displaced() => {
            twin = Some(found);
            None
        }
        result = &mut done => Some(result.unwrap_or(Err(MdsError::Panicked))),
        result = &mut server => Some(match result {
            Ok(Err(source)) => Err(MdsError::Server { source }),
            Ok(Ok(())) | Err(_) => Err(MdsError::Panicked),
        }),
    };
    if ended.is_none() {
        marker.remove();
    }
    // The node first: its end ends the calls that wait for it, and those would keep the server.
    handle.stop();
    let result = match ended {
        Some(result) => result,
        None => done.await.unwrap_or(Err(MdsError::Panicked)),
    };
    let _ = stop.send(());
    tasks.shutdown().await;
    // A client that does not hang up is left behind.
    let _ = tokio::time::timeout(GOODBYE, &mut server).await;
    server.abort();
    tracing::info!(mds = settings.id.0, "metadata node stopped");
    match (result, twin) {
        (Ok(()), Some(twin)) => process.stand_by(twin, shutdown).await,
        (result, _) => result,
    }
}

fn bind(address: SocketAddr) -> Result<TcpIncoming, MdsError> {
    let listen = || {
        let listener = std::net::TcpListener::bind(address)?;
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        tokio::net::TcpListener::from_std(listener)
    };
    let listener = listen().map_err(|source| MdsError::Listen { address, source })?;
    // Without TCP_NODELAY a call takes 40 ms and more.
    Ok(TcpIncoming::from(listener).with_nodelay(Some(true)))
}
