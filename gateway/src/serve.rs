//! The life of a gateway: it registers with the metadata service, starts the front ends, and serves until it is shut down
//! or restarted.

mod registration;
mod servers;

use crate::config::{GatewayConfig, ReadFrom};
use crate::error::GatewayError;
use crate::fd_store;
use crate::metrics::GatewayMetrics;
use crate::nbd::Volumes;
use crate::outage::outlast;
use crate::restart::parcel::Parcel;
use crate::restart::resume::Resumption;
use crate::restart::{self, Door, Invocation, Restarted};
use ashlar_client::{Gateway, GatewayOptions, IoThreads, ReadPolicy};
use ashlar_driver_nbd::{Listen, TlsServer};
use ashlar_metrics::{Daemon, Monitor};
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, Role};
use ashlar_types::BootId;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_wire_control::{ControlClient, ControlClientError};
use rustix::rand::{GetRandomFlags, getrandom};
use servers::Servers;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::os::unix::net::UnixStream;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::task::JoinHandle;

/// How long requests under way may take when the process is asked to end, and then the volumes to close. `down` waits for both:
/// who is killed instead leaves its socket behind, and sessions that were not closed.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(6);
const CLOSE_PATIENCE: Duration = Duration::from_secs(2);
/// What neither of them counts: idle clients that are still told, and the process's end.
const SHUTDOWN_REST: Duration = Duration::from_secs(1);
/// The longest that a shutdown takes. A supervisor must wait longer before it kills the process.
pub const SHUTDOWN_TIME_MAX: Duration = SHUTDOWN_GRACE.saturating_add(CLOSE_PATIENCE).saturating_add(SHUTDOWN_REST);

pub fn load_tls(config: &GatewayConfig) -> Result<Option<TlsServer>, GatewayError> {
    let loaded = config.nbd_tls.as_ref().map(|tls| {
        TlsServer::load(ashlar_trust::tls_provider(), &tls.certificate, &tls.key, tls.client_authority.as_deref())
    });
    loaded.transpose().map_err(GatewayError::NbdTls)
}

pub fn control_client(config: &GatewayConfig) -> Result<ControlClient, GatewayError> {
    let credentials =
        Credentials::of_daemon(&config.mds, config.credentials.as_deref(), Role::Gateway, Some(&config.name))?;
    Ok(ControlClient::with_credentials(config.mds.clone(), credentials)?)
}

/// Until it is asked to end, or to restart: then it gives what its successor needs.
/// Without an `invocation` the process is not the gateway's own: there is no restart and no service manager.
pub async fn serve(
    config: GatewayConfig,
    invocation: Option<&Invocation>,
    inherited: Option<Parcel>,
    kept: fd_store::Kept,
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Parcel>, GatewayError> {
    config.check().map_err(|reason| GatewayError::Config { reason })?;
    let tls = load_tls(&config)?;
    let control = control_client(&config)?;
    tokio::spawn(control.clone().keep_renewed());
    let mut ended = pin!(shutdown);
    let Started { running, boot, address, advertised, metrics, on_unix } = tokio::select! {
        started = start(&config, &control, tls, inherited, kept) => started?,
        () = &mut ended => return Ok(None),
    };
    let Servers { nbd, volumes, devices, .. } = &running.servers;
    let monitor = start_monitor(&config, &control, advertised, metrics, running.resuming.is_some()).await;
    let door = invocation.and_then(|invocation| {
        Door::open(&config, invocation, volumes.in_use.clone(), volumes.guests.clone(), devices.clone())
    });
    // Last, since `up` takes it for a sign that the gateway is up: by then the cluster knows its addresses.
    // A socket file that a killed process left is ours: the pid file, or the service manager, allows one process.
    let listening = nbd.listen_unix(&config.nbd_socket, on_unix).await;
    listening.map_err(|source| GatewayError::System { what: "cannot listen for NBD on nbd_socket", source })?;
    if invocation.is_some() {
        fd_store::keep(nbd.listeners());
    }
    tracing::info!(gateway = %config.name, %boot, %address, socket = %config.nbd_socket.display(), "serving");
    Ok(running.run(&config, &control, door, monitor, ended).await)
}

/// A gateway that is registered, and listens everywhere but on its Unix sockets.
struct Started {
    running: Running,
    boot: BootId,
    /// Where NBD listens on TCP.
    address: SocketAddr,
    /// The address that the cluster gives to NBD clients.
    advertised: String,
    metrics: GatewayMetrics,
    on_unix: Listen,
}

struct Running {
    servers: Servers,
    /// Attachments and jobs know the process by this id, which outlives a restart if the sessions do.
    holder: BootId,
    registration: ControlRequest,
    /// After a restart: the connection that has requested it, and the task that resumes the predecessor's clients.
    resuming: Option<(UnixStream, JoinHandle<Restarted>)>,
}

/// The part of the start that waits for the metadata service, and that a shutdown therefore cancels.
async fn start(
    config: &GatewayConfig,
    control: &ControlClient,
    tls: Option<TlsServer>,
    mut inherited: Option<Parcel>,
    kept: fd_store::Kept,
) -> Result<Started, GatewayError> {
    let boot = new_boot_id()?;
    let sessions = inherited.as_mut().and_then(|parcel| parcel.sessions.take());
    let (holder, has_sessions) = (sessions.as_ref().map_or(boot, |(boot, _)| *boot), sessions.is_some());
    let gateway = connect(config, control, holder).await?;
    gateway.take_over(sessions.map(|(_, sessions)| sessions).unwrap_or_default());
    let mut servers = Servers::new(config, &gateway, control);
    let clients = servers.volumes.clients.clone();
    let metrics =
        GatewayMetrics::new(gateway.clone(), control.clone(), clients, tls.as_ref(), config.metrics_volumes_max);
    let (mut listeners, mut resuming) = (Vec::new().into_iter(), None);
    if let Some(Parcel { asker, began, nbd, vhost, .. }) = inherited {
        // First, since their guests wait.
        let resumption = Resumption::new(gateway, has_sessions, nbd.lost);
        resuming = Some((asker, servers.resume(config, resumption, nbd.connections, vhost, began).await));
        listeners = nbd.listeners.into_iter();
    }
    let on_tcp = Listen { tls: tls.clone(), inherited: listeners.next().or(kept.tcp) };
    let on_unix = Listen { tls: tls.filter(|_| config.is_tls_on_socket()), inherited: listeners.next().or(kept.unix) };
    let listening = servers.nbd.listen_tcp(config.nbd_listen, on_tcp).await;
    let address =
        listening.map_err(|source| GatewayError::System { what: "cannot listen for NBD on nbd_listen", source })?;
    let advertised = config.nbd_advertise.clone().unwrap_or_else(|| address.to_string());
    let registration = registration::register(config, control, boot, advertised.clone()).await?;
    servers.start_portals(config, control, boot).await?;
    let running = Running { servers, holder, registration, resuming };
    Ok(Started { running, boot, address, advertised, metrics, on_unix })
}

impl Running {
    /// Serves until `ended` completes or a restart is granted. After a restart, returns what the successor needs.
    async fn run(
        self,
        config: &GatewayConfig,
        control: &ControlClient,
        door: Option<Door>,
        monitor: Monitor,
        mut ended: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<Parcel> {
        let Running { mut servers, holder, registration, resuming } = self;
        let Volumes { gateway, clients, clearances, in_use, .. } = servers.volumes.clone();
        let asked_to_restart = async {
            if let Some((asker, resuming)) = resuming
                && let Ok(restarted) = resuming.await
            {
                restart::report(asker, restarted);
            }
            Door::granted(door.as_ref(), config, control).await
        };
        // As long as any guest is served, which is also for most of a restart.
        let mut chores = Box::pin(async {
            tokio::join!(
                clients.work(control, &config.name),
                registration::heartbeats(config, control, &registration),
                clearances.follow(config.iscsi.is_some() || config.nvme.is_some()),
                in_use.follow()
            )
        });
        let asker = tokio::select! {
            () = gateway.work() => None,
            () = servers.vhost.follow() => None,
            _ = &mut chores => None,
            asker = asked_to_restart => Some(asker),
            () = &mut ended => None,
        };
        drop(door);
        let began = SystemTime::now();
        gateway.lift_limits();
        if let Some(asker) = asker {
            let packing = async {
                let (nbd, vhost) = servers.hand_over().await;
                // Nobody is left to hear of a request. If there is one, the successor fences it as after a crash.
                let sessions = gateway.hand_over().await.map(|sessions| (holder, sessions));
                Parcel { asker, began, nbd, vhost, sessions }
            };
            tokio::select! {
                // A signal must not be lost with this program.
                biased;
                () = &mut ended => {}
                parcel = packing => return Some(parcel),
                _ = &mut chores => {}
            }
        }
        drop(chores);
        tokio::join!(servers.shutdown(), monitor.stop());
        gateway.shutdown().await;
        None
    }
}

async fn start_monitor(
    config: &GatewayConfig,
    control: &ControlClient,
    address: String,
    metrics: GatewayMetrics,
    is_restarted_in_place: bool,
) -> Monitor {
    let id = DaemonId::new(DaemonKind::Gateway, &config.name);
    let host = config.host.clone().unwrap_or_else(host_name);
    let (listen, control) = (config.metrics_listen.clone(), control.clone());
    let daemon = Daemon { id, host, address, listen, control, follows_clean_stop: is_restarted_in_place };
    Monitor::start(daemon, Arc::new(metrics)).await
}

fn new_boot_id() -> Result<BootId, GatewayError> {
    let mut bytes = [0u8; 8];
    getrandom(&mut bytes, GetRandomFlags::empty())
        .map_err(|errno| GatewayError::System { what: "cannot generate a boot id", source: errno.into() })?;
    // 0 stands for none.
    Ok(BootId(u64::from_le_bytes(bytes).max(1)))
}

fn io_threads(config: &GatewayConfig) -> IoThreads {
    let cpus = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let per_volume = config.threads_per_volume.and_then(NonZeroUsize::new).unwrap_or(NonZeroUsize::MIN);
    let threads = IoThreads::new(config.io_threads.and_then(NonZeroUsize::new).unwrap_or(cpus.max(per_volume)))
        .with_threads_per_volume(per_volume);
    match config.poll_microseconds {
        Some(micros) => threads.with_polling(Duration::from_micros(micros)),
        None => threads,
    }
}

/// Daemons may start in any order: waits for the metadata service as long as it takes, and for the raise of a cluster
/// below level 7, which refuses the view until then.
async fn connect(config: &GatewayConfig, control: &ControlClient, boot: BootId) -> Result<Gateway, ControlClientError> {
    let defaults = GatewayOptions::default();
    let base_cache_bytes = config.clone_cache_bytes.unwrap_or(defaults.base_cache_bytes);
    let jobs_max = config.jobs_max.unwrap_or(defaults.jobs_max);
    let options = GatewayOptions { close_patience: CLOSE_PATIENCE, base_cache_bytes, jobs_max, ..defaults };
    let control = Arc::new(control.watching(ashlar_wire_control::Interest::Gateway));
    let connect = || Gateway::connect(control.clone(), config.name.clone(), boot, options, Some(io_threads(config)));
    let gateway = outlast("starting", |_| true, connect).await?;
    gateway.cluster().set_read_policy(match config.read_from.unwrap_or(ReadFrom::Local) {
        ReadFrom::Local => ReadPolicy::Local { host: config.host.clone().unwrap_or_else(host_name) },
        ReadFrom::Primary => ReadPolicy::Primary,
    });
    Ok(gateway)
}
