//! `ashlar gateway`: ties the NBD server to the volume library, and starts the iSCSI one (iscsi.rs). Exports are the volumes attached to this gateway's name; each
//! connection asks for its volume anew, so what exists may change.

mod clearances;
mod exports;
mod fd_store;
mod in_use;
mod parcel;
mod pause;
mod pieces;
pub mod restart;

use super::iscsi::{self, Portal};
use super::{asked_to_end, runtime};
use crate::args::{DaemonArgs, TakeOverArgs};
use crate::config::GatewayConfig;
use crate::control::Control;
use crate::down;
use crate::error::CliError;
use crate::output::Output;
use ashlar_client::{Gateway, GatewayOptions};
use ashlar_driver_nbd::{Limits, Listen, Server, TlsServer};
use ashlar_trust::Role;
use ashlar_types::control::ControlRequest;
use ashlar_types::{BootId, Level};
use ashlar_wire_control::ControlClient;
use clearances::Clearances;
use exports::Volumes;
use in_use::InUse;
use parcel::Parcel;
use restart::{Door, Wish};
use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::thread::disable_transparent_huge_pages;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How long requests under way may take when the process is asked to end, and then the volumes to close. `down` waits for both:
/// who is killed instead leaves its socket behind, and sessions that were not closed.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(6);
const CLOSE_PATIENCE: Duration = Duration::from_secs(2);
/// What neither of them counts: idle clients that are still told, and the process's end.
const SHUTDOWN_REST: Duration = Duration::from_secs(1);
const _: () = assert!(
    SHUTDOWN_GRACE.as_secs() + CLOSE_PATIENCE.as_secs() + SHUTDOWN_REST.as_secs() < down::STOP_SECONDS,
    "a gateway ends by itself before `down` kills it"
);

/// Four times NBD's connections, for iSCSI, vhost-user and the copies of a hand-over. It takes the kernel 128 KiB.
const DESCRIPTORS_EXPECTED: i32 = 16_384;

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);
/// Between two tries to reach the metadata service at the start.
const PAUSE: Duration = Duration::from_millis(200);

pub fn run(args: &DaemonArgs, take_over: &TakeOverArgs) -> Result<Output, CliError> {
    if let Some(version) = take_over.try_take_over {
        return restart::try_take_over(args, version);
    }
    // Else each corner of its memory that a request touches counts as 2 MiB. Where the kernel can't, it works as well.
    let _ = disable_transparent_huge_pages(true);
    super::run("gateway", args, |config: GatewayConfig| {
        raise_open_files_limit();
        grow_descriptor_table();
        let inherited = take_over.take_over.then(|| Parcel::unpack(std::io::stdin())).transpose();
        let inherited =
            inherited.map_err(|source| CliError::System { what: "cannot take connections over", source })?;
        let kept = fd_store::take();
        // It is not wound up before a restart: that would wait for every thread.
        let runtime = runtime(threads())?;
        let served = runtime.block_on(serve(args, config, inherited, kept));
        fd_store::release();
        match served? {
            Some(parcel) => Err(restart::execute(args, &parcel)),
            None => Ok(()),
        }
    })
}

fn load_tls(config: &GatewayConfig) -> Result<Option<TlsServer>, CliError> {
    let loaded = config.nbd_tls.as_ref().map(|tls| {
        TlsServer::load(ashlar_trust::tls_provider(), &tls.certificate, &tls.key, tls.client_authority.as_deref())
    });
    loaded.transpose().map_err(|source| CliError::Daemon { what: "nbd_tls", source: source.into() })
}

/// Half of the processors: the others do the work of those who ask, and a request that wakes another thread on its way costs more than it gains.
fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
}

/// Each connection is a descriptor, and the usual soft limit is 1024.
fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
}

/// The kernel doubles the table whenever it is full, and in a process with threads waits for an RCU grace period then (`expand_fdtable`): 6 to 13 ms in
/// which the thread that accepts serves no guest. So it gets its size before there are threads. It never shrinks.
fn grow_descriptor_table() {
    let allowed = getrlimit(Resource::Nofile).current.and_then(|limit| i32::try_from(limit).ok());
    let last = allowed.unwrap_or(i32::MAX).min(DESCRIPTORS_EXPECTED) - 1;
    if let Err(error) = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last) {
        tracing::debug!(%error, "the table of descriptors grows when it has to");
    }
}

/// Until it is asked to end, or to restart: then it gives what its successor needs.
async fn serve(
    args: &DaemonArgs,
    config: GatewayConfig,
    inherited: Option<Parcel>,
    kept: fd_store::Kept,
) -> Result<Option<Parcel>, CliError> {
    let tls = load_tls(&config)?;
    let control = Control::of_daemon(&config.mds, config.credentials.as_deref(), Role::Gateway, Some(&config.name))?;
    let control = control.client().clone();
    tokio::spawn(control.clone().keep_renewed());
    let boot = BootId(super::random_u64()?);
    let mut ended = std::pin::pin!(asked_to_end());
    let gateway = tokio::select! {
        gateway = connect(&config, &control, boot) => gateway,
        ended = &mut ended => return ended.map(|()| None),
    };
    let defaults = Limits::default();
    let limits = Limits {
        connections_max: config.nbd_connections_max,
        connections_per_export_max: defaults.connections_per_export_max.max(config.nbd_connections_max / 4),
        shutdown_grace: SHUTDOWN_GRACE,
        refuses_at_shutdown: config.nbd_refuse_at_shutdown,
        ..defaults
    };
    let clients = super::clients::Clients::default();
    let clearances = Clearances::new(control.clone(), config.name.clone());
    let in_use = InUse::new(gateway.clone(), control.clone());
    let volumes = Volumes {
        gateway: gateway.clone(),
        clients: clients.clone(),
        gateway_name: config.name.clone(),
        clearances: clearances.clone(),
        in_use: in_use.clone(),
    };
    let server = Server::new(Arc::new(volumes.clone()), limits);
    let mut vhost = super::vhost::Sockets::new(
        gateway.clone(),
        control.clone(),
        clients.clone(),
        config.nbd_socket.clone(),
        SHUTDOWN_GRACE,
    );
    let (mut listeners, mut adopting) = (Vec::new().into_iter(), None);
    if let Some(Parcel { asker, began, nbd, vhost: left }) = inherited {
        // First, since their guests wait.
        let (granted, left) = restart::still_granted(&gateway, &config, nbd.connections, left).await;
        let resuming = vhost.adopt(left).await;
        adopting = Some((asker, tokio::spawn(restart::adopt(server.clone(), volumes, granted, resuming, began))));
        listeners = nbd.listeners.into_iter();
    }
    let on_tcp = Listen { tls: tls.clone(), inherited: listeners.next().or(kept.tcp) };
    let on_unix = Listen { tls: tls.filter(|_| config.is_tls_on_socket()), inherited: listeners.next().or(kept.unix) };
    let daemon = |what| move |source: std::io::Error| CliError::Daemon { what, source: source.into() };
    let address =
        server.listen_tcp(config.nbd_listen, on_tcp).await.map_err(daemon("cannot listen for NBD on nbd_listen"))?;
    let request = ControlRequest::RegisterGateway {
        gateway: config.name.clone(),
        boot,
        nbd_address: config.nbd_advertise.clone().unwrap_or_else(|| address.to_string()),
        nbd_socket: config.nbd_socket.display().to_string(),
    };
    tokio::select! {
        registered = control.request(request) => drop(registered?),
        ended = &mut ended => return ended.map(|()| None),
    }
    heartbeat(&config, &control).await;
    let iscsi = match &config.iscsi {
        Some(iscsi) => {
            let portal = Portal {
                gateway: gateway.clone(),
                control: control.clone(),
                clients: clients.clone(),
                name: config.name.clone(),
                boot,
            };
            tokio::select! {
                serving = iscsi::serve(portal, iscsi, SHUTDOWN_GRACE) => match serving {
                    // An older metadata node doesn't know what it takes. NBD goes on without.
                    Err(CliError::Control(error)) => {
                        tracing::error!(%error, "iSCSI is not served: renew the metadata nodes first, then restart this gateway");
                        None
                    }
                    serving => Some(serving?),
                },
                ended = &mut ended => return ended.map(|()| None),
            }
        }
        None => {
            tokio::select! {
                // An older metadata node keeps no such record.
                withdrawn = iscsi::withdraw(&control, &config.name) => if let Err(error) = withdrawn {
                    tracing::warn!(error = %error.one_line(), "the cluster may still know an iSCSI portal of this gateway");
                },
                ended = &mut ended => return ended.map(|()| None),
            }
            None
        }
    };
    let door = Door::open(&config);
    // Last, since `up` takes it for a sign that the gateway is up: by then the cluster knows its addresses.
    // A socket file that a killed process left is ours: the pid file, or the service manager, allows one process.
    server.listen_unix(&config.nbd_socket, on_unix).await.map_err(daemon("cannot listen for NBD on nbd_socket"))?;
    fd_store::keep(server.listeners());
    tracing::info!(gateway = %config.name, %boot, %address, socket = %config.nbd_socket.display(), "serving");
    let asked_to_restart = async {
        if let Some((asker, adopting)) = adopting
            && let Ok(restarted) = adopting.await
        {
            restart::report(asker, restarted);
        }
        Door::granted(door.as_ref(), args, &config, &control).await
    };
    // As long as any guest is served, which is also for most of a restart.
    let mut chores = Box::pin(async {
        tokio::join!(
            clients.work(&control, &config.name),
            heartbeats(&config, &control),
            clearances.follow(config.iscsi.is_some()),
            in_use.follow()
        )
    });
    let wish = tokio::select! {
        () = gateway.work() => None,
        () = vhost.follow() => None,
        _ = &mut chores => None,
        wish = asked_to_restart => Some(wish),
        ended = &mut ended => ended.map(|()| None)?,
    };
    drop(door);
    let began = SystemTime::now();
    gateway.lift_limits();
    let end_iscsi = || async {
        if let Some(iscsi) = &iscsi {
            iscsi.shutdown().await;
        }
    };
    if let Some(Wish { asker, takes_vhost_user }) = wish {
        let packing = async {
            if !takes_vhost_user {
                vhost.shutdown().await;
            }
            let (nbd, vhost) = pause::all(&clients, &server, &mut vhost, end_iscsi()).await;
            // Nobody is left to hear of a request, and the successor's barrier comes after it as after a crash.
            gateway.shutdown_within(Duration::ZERO).await;
            Parcel { asker, began, nbd, vhost }
        };
        tokio::select! {
            // A signal must not be lost with this program.
            biased;
            ended = &mut ended => ended?,
            parcel = packing => return Ok(Some(parcel)),
            _ = &mut chores => {}
        }
    }
    drop(chores);
    tokio::join!(server.shutdown(), end_iscsi(), vhost.shutdown());
    gateway.shutdown().await;
    Ok(None)
}

async fn heartbeats(config: &GatewayConfig, control: &ControlClient) {
    loop {
        tokio::time::sleep(HEARTBEAT_PERIOD).await;
        heartbeat(config, control).await;
    }
}

/// Without them the gateway serves all the same, and only isn't chosen for new attachments.
async fn heartbeat(config: &GatewayConfig, control: &ControlClient) {
    let host = config.host.clone().unwrap_or_else(crate::up::host_name);
    let request = ControlRequest::GatewayHeartbeat { gateway: config.name.clone(), host, level: Level::NEWEST };
    if let Err(error) = control.request_within(request, HEARTBEAT_PERIOD).await {
        tracing::debug!(%error, "a heartbeat was lost");
    }
}

/// Daemons may start in any order: waits for the metadata service as long as it takes.
async fn connect(config: &GatewayConfig, control: &ControlClient, boot: BootId) -> Gateway {
    let defaults = GatewayOptions::default();
    let base_cache_bytes = config.clone_cache_bytes.unwrap_or(defaults.base_cache_bytes);
    let jobs_max = config.jobs_max.unwrap_or(defaults.jobs_max);
    let options = GatewayOptions { close_patience: CLOSE_PATIENCE, base_cache_bytes, jobs_max, ..defaults };
    let mut told = None;
    loop {
        let control = Arc::new(control.clone());
        match Gateway::connect(control, config.name.clone(), boot, options).await {
            Ok(gateway) => return gateway,
            Err(error) => super::tell_of_waiting(&mut told, &error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
