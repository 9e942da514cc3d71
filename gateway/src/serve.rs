//! The life of a gateway: it registers with the metadata service, starts the front ends, and serves until it is shut down
//! or restarted.

use crate::config::{GatewayConfig, ReadFrom};
use crate::error::GatewayError;
use crate::fd_store;
use crate::guests::{Guests, Store};
use crate::local_users::LocalUsers;
use crate::metrics::GatewayMetrics;
use crate::nbd::{Clearances, InUse, Volumes};
use crate::outage::outlast;
use crate::restart::parcel::Parcel;
use crate::restart::resume::Resumption;
use crate::restart::{self, Door, Invocation, Wish, pause};
use crate::size_pace::SizePace;
use crate::targets::Portal;
use crate::ublk::Devices;
use crate::{iscsi, nvme};
use ashlar_client::{Gateway, GatewayOptions, IoThreads, ReadPolicy};
use ashlar_driver_nbd::{Limits, Listen, Server, TlsServer};
use ashlar_metrics::{Daemon, Monitor};
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, Role};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::monitoring::{DaemonId, DaemonKind};
use ashlar_types::nvme::Fabric;
use ashlar_types::{BootId, Level};
use ashlar_wire_control::{ControlClient, ControlClientError};
use rustix::rand::{GetRandomFlags, getrandom};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How long requests under way may take when the process is asked to end, and then the volumes to close. `down` waits for both:
/// who is killed instead leaves its socket behind, and sessions that were not closed.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(6);
const CLOSE_PATIENCE: Duration = Duration::from_secs(2);
/// What neither of them counts: idle clients that are still told, and the process's end.
const SHUTDOWN_REST: Duration = Duration::from_secs(1);
/// The longest that a shutdown takes. A supervisor must wait longer before it kills the process.
pub const SHUTDOWN_TIME_MAX: Duration = SHUTDOWN_GRACE.saturating_add(CLOSE_PATIENCE).saturating_add(SHUTDOWN_REST);

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);

pub fn load_tls(config: &GatewayConfig) -> Result<Option<TlsServer>, GatewayError> {
    let loaded = config.nbd_tls.as_ref().map(|tls| {
        TlsServer::load(ashlar_trust::tls_provider(), &tls.certificate, &tls.key, tls.client_authority.as_deref())
    });
    loaded.transpose().map_err(GatewayError::NbdTls)
}

/// Until it is asked to end, or to restart: then it gives what its successor needs.
/// Without an `invocation` the process is not the gateway's own: there is no restart and no service manager.
pub async fn serve(
    config: GatewayConfig,
    invocation: Option<&Invocation>,
    mut inherited: Option<Parcel>,
    kept: fd_store::Kept,
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Parcel>, GatewayError> {
    config.check().map_err(|reason| GatewayError::Config { reason })?;
    let tls = load_tls(&config)?;
    let credentials =
        Credentials::of_daemon(&config.mds, config.credentials.as_deref(), Role::Gateway, Some(&config.name))?;
    let control = ControlClient::with_credentials(config.mds.clone(), credentials)?;
    tokio::spawn(control.clone().keep_renewed());
    let boot = new_boot_id()?;
    let sessions = inherited.as_mut().and_then(|parcel| parcel.sessions.take());
    // Attachments and jobs know the process by this id, which outlives a restart if the sessions do.
    let holder = sessions.as_ref().map_or(boot, |(boot, _)| *boot);
    let mut ended = std::pin::pin!(shutdown);
    let gateway = tokio::select! {
        gateway = connect(&config, &control, holder) => gateway?,
        () = &mut ended => return Ok(None),
    };
    let has_sessions = sessions.is_some();
    gateway.take_over(sessions.map(|(_, sessions)| sessions).unwrap_or_default());
    let defaults = Limits::default();
    let limits = Limits {
        connections_max: config.nbd_connections_max,
        connections_per_export_max: defaults.connections_per_export_max.max(config.nbd_connections_max / 4),
        shutdown_grace: SHUTDOWN_GRACE,
        refuses_at_shutdown: config.nbd_refuse_at_shutdown,
        ..defaults
    };
    let clients = crate::clients::Clients::default();
    let metrics = GatewayMetrics::new(
        gateway.clone(),
        control.clone(),
        clients.clone(),
        tls.as_ref(),
        config.metrics_volumes_max,
    );
    let clearances = Clearances::new(control.clone(), config.name.clone());
    let in_use = InUse::new(gateway.clone(), control.clone());
    let (guests, users) = (Guests::load(Store::of_gateway(&config)), LocalUsers::new(&config.qemu_users));
    let volumes = Volumes {
        guests: guests.clone(),
        users: users.clone(),
        gateway: gateway.clone(),
        clients: clients.clone(),
        gateway_name: config.name.clone(),
        clearances: clearances.clone(),
        in_use: in_use.clone(),
    };
    let server = Server::new(Arc::new(volumes.clone()), limits);
    let size_pace = SizePace::default();
    let devices =
        Devices::new(gateway.clone(), config.name.clone(), control.clone(), clients.clone(), size_pace.clone());
    let front_ends = crate::vhost::FrontEnds {
        clients: clients.clone(),
        guests: guests.clone(),
        users,
        may_always_migrate: config.vhost_user_migrate_any,
    };
    let mut vhost = crate::vhost::Sockets::new(
        gateway.clone(),
        control.clone(),
        front_ends,
        config.nbd_socket.clone(),
        SHUTDOWN_GRACE,
        size_pace,
    );
    let (mut listeners, mut adopting) = (Vec::new().into_iter(), None);
    if let Some(Parcel { asker, began, nbd, vhost: left, .. }) = inherited {
        // First, since their guests wait.
        let resumption = Resumption::new(gateway.clone(), has_sessions, nbd.lost);
        let (claimed, left) = tokio::select! {
            claims = resumption.claim(&config, nbd.connections, left) => claims,
            () = &mut ended => return Ok(None),
        };
        let resuming = vhost.adopt(left).await;
        adopting = Some((asker, tokio::spawn(resumption.adopt(server.clone(), volumes, claimed, resuming, began))));
        listeners = nbd.listeners.into_iter();
    }
    let on_tcp = Listen { tls: tls.clone(), inherited: listeners.next().or(kept.tcp) };
    let on_unix = Listen { tls: tls.filter(|_| config.is_tls_on_socket()), inherited: listeners.next().or(kept.unix) };
    let daemon = |what| move |source: std::io::Error| GatewayError::System { what, source };
    let address =
        server.listen_tcp(config.nbd_listen, on_tcp).await.map_err(daemon("cannot listen for NBD on nbd_listen"))?;
    let advertised = config.nbd_advertise.clone().unwrap_or_else(|| address.to_string());
    let request = ControlRequest::RegisterGateway {
        gateway: config.name.clone(),
        boot,
        nbd_address: advertised.clone(),
        nbd_socket: config.nbd_socket.display().to_string(),
    };
    let register = || control.request(request.clone());
    // R17. A twin waits here rather than exit: it may be the original, and a service manager would give it up.
    let may_wait = |error: &ControlClientError| error.is_outage() || is_refusal_of_twin(error);
    tokio::select! {
        registered = outlast("registering", may_wait, register) => drop(registered?),
        () = &mut ended => return Ok(None),
    }
    let _ = heartbeat(&config, &control).await;
    let portal = |fabric| Portal {
        fabric,
        gateway: gateway.clone(),
        control: control.clone(),
        clients: clients.clone(),
        guests: guests.clone(),
        name: config.name.clone(),
        boot,
    };
    let iscsi = match &config.iscsi {
        Some(iscsi) => {
            tokio::select! {
                serving = iscsi::serve(portal(Fabric::Iscsi), iscsi, SHUTDOWN_GRACE) => match serving {
                    // The metadata service refuses the portal, for example because it is older. NBD goes on without.
                    Err(GatewayError::Control(error)) => {
                        tracing::error!(%error, "iSCSI is not served; remove the cause, then restart this gateway");
                        None
                    }
                    serving => Some(serving?),
                },
                () = &mut ended => return Ok(None),
            }
        }
        None => {
            tokio::select! {
                () = async { portal(Fabric::Iscsi).withdraw().await } => {}
                () = &mut ended => return Ok(None),
            }
            None
        }
    };
    let nvme = tokio::select! {
        started = nvme::Service::start(portal(Fabric::Nvme), config.nvme.as_ref()) => started?,
        () = &mut ended => return Ok(None),
    };
    let monitor = start_monitor(&config, &control, advertised, metrics, adopting.is_some()).await;
    let door = invocation
        .and_then(|invocation| Door::open(&config, invocation, in_use.clone(), guests.clone(), devices.clone()));
    // Last, since `up` takes it for a sign that the gateway is up: by then the cluster knows its addresses.
    // A socket file that a killed process left is ours: the pid file, or the service manager, allows one process.
    server.listen_unix(&config.nbd_socket, on_unix).await.map_err(daemon("cannot listen for NBD on nbd_socket"))?;
    if invocation.is_some() {
        fd_store::keep(server.listeners());
    }
    tracing::info!(gateway = %config.name, %boot, %address, socket = %config.nbd_socket.display(), "serving");
    let asked_to_restart = async {
        if let Some((asker, adopting)) = adopting
            && let Ok(restarted) = adopting.await
        {
            restart::report(asker, restarted);
        }
        Door::granted(door.as_ref(), &config, &control).await
    };
    // As long as any guest is served, which is also for most of a restart.
    let mut chores = Box::pin(async {
        tokio::join!(
            clients.work(&control, &config.name),
            heartbeats(&config, &control, &request),
            clearances.follow(config.iscsi.is_some() || config.nvme.is_some()),
            in_use.follow()
        )
    });
    let wish = tokio::select! {
        () = gateway.work() => None,
        () = vhost.follow() => None,
        _ = &mut chores => None,
        wish = asked_to_restart => Some(wish),
        () = &mut ended => None,
    };
    drop(door);
    let began = SystemTime::now();
    gateway.lift_limits();
    let end_targets = || async {
        if let Some(iscsi) = &iscsi {
            iscsi.shutdown().await;
        }
        if let Some(nvme) = &nvme {
            nvme.shutdown().await;
        }
    };
    if let Some(Wish { asker, takes_vhost_user }) = wish {
        let packing = async {
            if !takes_vhost_user {
                vhost.shutdown().await;
            }
            let (nbd, vhost) = pause::all(&clients, &server, &mut vhost, &devices, end_targets()).await;
            // Nobody is left to hear of a request. If there is one, the successor fences it as after a crash.
            let sessions = gateway.hand_over().await.map(|sessions| (holder, sessions));
            Parcel { asker, began, nbd, vhost, sessions }
        };
        tokio::select! {
            // A signal must not be lost with this program.
            biased;
            () = &mut ended => {}
            parcel = packing => return Ok(Some(parcel)),
            _ = &mut chores => {}
        }
    }
    drop(chores);
    tokio::join!(server.shutdown(), end_targets(), vhost.shutdown(), devices.pause(|_| true), monitor.stop());
    gateway.shutdown().await;
    Ok(None)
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

/// Whether another machine runs this gateway (R17). Repeating the request is right for any other cause of this error.
fn is_refusal_of_twin(error: &ControlClientError) -> bool {
    matches!(error, ControlClientError::Refused(ControlError::Unavailable(_)))
}

async fn heartbeats(config: &GatewayConfig, control: &ControlClient, registration: &ControlRequest) {
    loop {
        tokio::time::sleep(HEARTBEAT_PERIOD).await;
        if let Err(error) = heartbeat(config, control).await
            && is_refusal_of_twin(&error)
        {
            tracing::error!(%error, "another machine has taken this gateway's place; no further volume can be opened");
            // The twin has registered its own addresses.
            let _ = outlast("registering again", |_| true, || control.request(registration.clone())).await;
            tracing::info!("the other machine is silent, and this gateway has its place back");
        }
    }
}

/// Without them the gateway serves all the same, and only isn't chosen for new attachments.
async fn heartbeat(config: &GatewayConfig, control: &ControlClient) -> Result<(), ControlClientError> {
    let host = config.host.clone().unwrap_or_else(host_name);
    let request = ControlRequest::GatewayHeartbeat { gateway: config.name.clone(), host, level: Level::NEWEST };
    let sent = control.request_within(request, HEARTBEAT_PERIOD).await;
    sent.map(drop).inspect_err(|error| tracing::debug!(%error, "cannot send a heartbeat"))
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

/// Daemons may start in any order: waits for the metadata service as long as it takes.
async fn connect(config: &GatewayConfig, control: &ControlClient, boot: BootId) -> Result<Gateway, ControlClientError> {
    let defaults = GatewayOptions::default();
    let base_cache_bytes = config.clone_cache_bytes.unwrap_or(defaults.base_cache_bytes);
    let jobs_max = config.jobs_max.unwrap_or(defaults.jobs_max);
    let options = GatewayOptions { close_patience: CLOSE_PATIENCE, base_cache_bytes, jobs_max, ..defaults };
    let control = Arc::new(control.watching(ashlar_wire_control::Interest::Gateway));
    let connect = || Gateway::connect_on(Some(io_threads(config)), control.clone(), config.name.clone(), boot, options);
    let gateway = outlast("starting", |_| true, connect).await?;
    gateway.cluster().set_read_policy(match config.read_from.unwrap_or(ReadFrom::Local) {
        ReadFrom::Local => ReadPolicy::Local { host: config.host.clone().unwrap_or_else(host_name) },
        ReadFrom::Primary => ReadPolicy::Primary,
    });
    Ok(gateway)
}
