//! The OSD daemon: one data thread with one io_uring for disk and network, one control thread for everything slow, around
//! `ashlar_osd_core::Osd`.
//!
//! [`run`] is the daemon, [`mkfs`] prepares a disk for it. Nothing here knows the replication protocol or the disk's layout.

mod cache_size;
mod clock;
mod config;
mod connection;
mod control;
mod counters;
mod disk;
mod disk_thread;
mod error;
mod handshake;
mod hardware;
mod host_space;
mod hybrid;
mod locate;
mod metrics;
mod mkfs;
pub mod parts;
mod perf_outbox;
mod probe;
mod ring;
mod same_host;
mod shell;
mod signature;
mod smart;
mod space_outbox;
mod tls;

pub use config::OsdDaemonConfig;
pub use control::Shutdown;
pub use counters::Counters;
pub use disk::check_not_zoned;
pub use error::OsdError;
pub use hybrid::{attach_cache, cache_bytes_min, check_cache, detach_cache, find_cache};
pub use locate::{locate, locate_cache, search_cache, why_disk_is_absent};
pub use mkfs::{check_disk, check_size, create_disk_file, mkfs};
pub use probe::{Window, holds, is_paired, owner, owners};
pub use signature::contents_of;

use ashlar_osd_core::{Action, Event, Osd, OsdConfig, Perf, SpaceUpdate};
use ashlar_types::control::OsdUsage;
use ashlar_types::{BootId, Tick};
use ashlar_wire_control::ControlClient;
use control::{Control, Identity};
use ring::Descriptor;
use shell::{ConnectionLimit, Core, DataPort, Parts, Shared, Shell};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// Messages that may wait for the control thread.
const CONTROL_WAITING_MAX: usize = 4096;

const LISTEN_BACKLOG: i32 = 4096;

impl Core for Osd {
    fn step(&mut self, now: Tick, event: Event, actions: &mut Vec<Action>) {
        Osd::step(self, now, event, actions);
    }

    fn poll(&mut self, now: Tick, actions: &mut Vec<Action>) {
        Osd::poll(self, now, actions);
    }

    fn usage(&self) -> OsdUsage {
        Osd::usage(self)
    }

    fn take_space_update(&mut self) -> SpaceUpdate {
        Osd::take_space_update(self)
    }

    fn on_space_update_lost(&mut self, update: &SpaceUpdate) {
        Osd::on_space_update_lost(self, update);
    }

    fn set_host_limit(&mut self, bytes: u64, is_short: bool) {
        Osd::set_host_limit(self, bytes, is_short);
    }

    fn committed_bytes(&self) -> u64 {
        Osd::committed_bytes(self)
    }

    fn perf(&mut self) -> &mut Perf {
        Osd::perf(self)
    }
}

/// Serves one disk until `shutdown` is triggered or the OSD must give up. The calling thread becomes the data thread.
pub fn run(config: OsdDaemonConfig, shutdown: Shutdown) -> Result<(), OsdError> {
    config.check()?;
    tracing::info!(osd = config.osd.0, ?config, "loaded the OSD configuration");
    let credentials = config.load_credentials()?;
    let limit = ConnectionLimit::new(config.client_connections_max(), allow_many_descriptors());
    check_cache(&config)?;
    let (disk, cache) = hybrid::open(&config)?;
    disk.make_private();
    cache.iter().for_each(|cache| cache.make_private());
    if disk.path != config.disk {
        let (configured, found) = (config.disk.display(), disk.path.display());
        tracing::warn!(osd = config.osd.0, %configured, %found, "the disk's kernel name has changed");
    }
    // A device that has failed may report no sectors. The mount would read nothing, and so never be woken.
    if disk.size < u64::from(ashlar_types::BLOCK_BYTES) {
        let reason = format!("has only {} bytes, and so no superblock; see `dmesg` if it is a device", disk.size);
        return Err(OsdError::Failed { disk: disk.path, reason });
    }
    let store = mkfs::store_config(&config, &disk, cache.as_ref())?;
    let boot = draw_boot_id()?;
    let (listeners, bound) = listen(&config, boot)?;
    let cache_path = cache.as_ref().map(|cache| cache.path.as_path());
    let identity = Identity {
        cluster: config.cluster,
        osd: config.osd,
        boot,
        address: config.advertised(bound),
        host: config.host.clone(),
        capacity: store.capacity,
        hardware: hardware::probe(&disk.path, cache_path),
        metrics_listen: config.metrics_listen.clone(),
    };
    tracing::info!(
        osd = config.osd.0,
        %boot,
        address = identity.address,
        disk = %config.disk.display(),
        index_cache_bytes = store.index_cache_bytes,
        "starting the OSD"
    );

    let client = ControlClient::with_credentials(config.mds.clone(), credentials.clone())
        .map_err(|source| OsdError::Control { source })?;
    let (port, inbox) = DataPort::new().map_err(|source| OsdError::System { what: "eventfd", source })?;
    let (outbox, control_inbox) = tokio::sync::mpsc::channel(CONTROL_WAITING_MAX);
    let shared = Arc::new(Shared::default());
    let metrics =
        metrics::OsdMetrics::new(boot, shared.clone(), smart::watch(&disk.path), cache_path.map(smart::watch));
    let control = Control::new(identity, client, port.clone(), shared.clone(), metrics);
    let control = std::thread::Builder::new()
        .name("control".into())
        .spawn(move || control.run(control_inbox, shutdown))
        .map_err(|source| OsdError::System { what: "cannot start the control thread", source })?;

    let core_config = OsdConfig {
        store,
        boot,
        unix_at_tick_0: clock::unix_at_tick_0(),
        share_depth: config.share_depth.unwrap_or(OsdConfig::SHARE_DEPTH_DEFAULT),
        destage_after: ashlar_osd_core::DESTAGE_AFTER,
        lost_after: ashlar_osd_core::LOST_AFTER,
        scan_page: OsdConfig::SCAN_PAGE_DEFAULT,
    };
    let core = Osd::new(core_config, clock::now());
    let (osd, cluster) = (config.osd, config.cluster);
    let parts = Parts { core, osd, cluster, disk, cache, listeners, limit, credentials, port, inbox, outbox, shared };
    let served = Shell::new(parts).and_then(Shell::run);
    // The data thread's end of the channel is gone now, so the control thread ends too.
    let controlled = control.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    served.and(controlled)
}

/// The sockets to listen on, and the address of the one that others are told of.
fn listen(config: &OsdDaemonConfig, boot: BootId) -> Result<(Vec<Descriptor>, SocketAddr), OsdError> {
    let address = config.listen_address()?;
    let failed = |source| OsdError::Listen { address: config.listen.clone(), source };
    let listener = TcpListener::bind(address).map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let mut listeners: Vec<Descriptor> = vec![Arc::new(listener.into())];
    if !config.tcp_only {
        match same_host::listen(&same_host::name(config.cluster, config.osd, boot)) {
            Ok(listener) => listeners.push(Arc::new(listener.into())),
            Err(error) => {
                tracing::warn!(osd = config.osd.0, %error, "cannot listen on the Unix socket; local clients will use TCP")
            }
        }
    }
    for listener in &listeners {
        // The standard library asks for 128 waiting connections; all clients of a restarted OSD come at once.
        rustix::net::listen(listener, LISTEN_BACKLOG).map_err(|e| failed(e.into()))?;
    }
    Ok((listeners, bound))
}

/// At random, so that no two processes ever share one (R7); zero stands for none.
fn draw_boot_id() -> Result<BootId, OsdError> {
    let mut bytes = [0; 8];
    let failed = |e: rustix::io::Errno| OsdError::System { what: "cannot generate a boot id", source: e.into() };
    let drawn = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty()).map_err(failed)?;
    assert!(drawn == bytes.len(), "R7: up to 256 bytes come whole");
    Ok(BootId(u64::from_ne_bytes(bytes).max(1)))
}

/// Each connection takes a descriptor; the soft limit is often 1024. Returns the limit.
fn allow_many_descriptors() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ClusterId, OsdId};

    #[tokio::test]
    async fn tcp_only_leaves_out_the_unix_socket() {
        for tcp_only in [false, true] {
            let defaults = OsdDaemonConfig::new("disk", OsdId(1), ClusterId(1), Vec::new());
            let config = OsdDaemonConfig { listen: "127.0.0.1:0".into(), tcp_only, ..defaults };
            let boot = draw_boot_id().expect("a boot id");
            let (_listeners, bound) = listen(&config, boot).expect("a free port");
            std::net::TcpStream::connect(bound).expect("TCP is always served");
            let users = ashlar_trust::same_host::TrustedUsers::of(None);
            let unix = same_host::connect(&same_host::name(config.cluster, config.osd, boot), users).await;
            assert_eq!(unix.is_err(), tcp_only);
        }
    }
}
