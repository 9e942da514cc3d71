//! The daemons' configuration files as `up` decides them.

use super::{nbd_tls, tls};
use crate::cluster_file::ClusterFile;
use crate::config::{
    self, ApiConfig, GatewayConfig, IscsiConfig, MdsConfig, NbdTlsConfig, NvmeConfig, OsdDaemonConfig, PeerConfig,
};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::progress::note;
use ashlar_api_daemon::{master_key, openrc};
use ashlar_types::{MdsId, OsdId};
use std::path::{Path, PathBuf};

/// Writes the file of one daemon, or corrects the addresses and paths in it.
pub fn write(layout: &Layout, cluster: &ClusterFile, service: Service) -> Result<(), DeployError> {
    // A gateway's directory has the sockets that hypervisors open.
    if !matches!(service, Service::Gateway(_)) {
        crate::layout::make_private_directory(&layout.folder(service))?;
    }
    match service {
        Service::Mds(id) => write_mds(layout, cluster, id),
        Service::Osd(id) => write_osd(layout, cluster, id),
        Service::Gateway(number) => write_gateway(layout, cluster, number),
        Service::Api => write_api(layout, cluster),
    }
}

fn write_mds(layout: &Layout, cluster: &ClusterFile, id: MdsId) -> Result<(), DeployError> {
    let Some(entry) = cluster.mds.iter().find(|mds| mds.id == id) else { return Ok(()) };
    let fresh = MdsConfig {
        id: id.0,
        data_dir: layout.mds_data(id),
        listen: entry.address.clone(),
        peers: cluster.mds.iter().map(|mds| PeerConfig { id: mds.id.0, address: mds.address.clone() }).collect(),
        cluster: Some(cluster.cluster.clone()),
        bin_window: ashlar_mds::bin_window_default(),
        osd_out_after: ashlar_mds::osd_out_after_default(),
        backup_passphrase_file: None,
        metrics_listen: None,
        join: false,
        credentials: tls::credentials(layout, cluster, Service::Mds(id))?,
        allow_plaintext: false,
    };
    // All but these four is up's own.
    config::write_decided(&layout.config(Service::Mds(id)), fresh, |config, fresh| {
        let bin_window = std::mem::take(&mut config.bin_window);
        *config = MdsConfig {
            bin_window,
            osd_out_after: config.osd_out_after,
            backup_passphrase_file: config.backup_passphrase_file.take(),
            metrics_listen: config.metrics_listen.take(),
            ..fresh
        };
    })
}

fn write_osd(layout: &Layout, cluster: &ClusterFile, id: OsdId) -> Result<(), DeployError> {
    let Some(entry) = cluster.osd.iter().find(|osd| osd.id == id) else { return Ok(()) };
    let fresh = osd_config(layout, cluster, id, &entry.disk, &entry.address)?;
    let fresh = OsdDaemonConfig {
        cache: entry.cache.clone(),
        credentials: tls::credentials(layout, cluster, Service::Osd(id))?,
        ..fresh
    };
    config::write_decided(&layout.config(Service::Osd(id)), fresh, |config, fresh| {
        config.disk = fresh.disk;
        config.cache = fresh.cache;
        config.osd = fresh.osd;
        config.cluster = fresh.cluster;
        config.mds = fresh.mds;
        config.credentials = fresh.credentials;
        config.listen = fresh.listen;
    })
}

/// An OSD of this folder, with defaults for all that `up` has no opinion about.
pub fn osd_config(
    layout: &Layout,
    cluster: &ClusterFile,
    id: OsdId,
    disk: &Path,
    address: &str,
) -> Result<OsdDaemonConfig, DeployError> {
    let config = OsdDaemonConfig::new(disk, id, cluster.id(layout)?, cluster.mds_addresses());
    Ok(OsdDaemonConfig { listen: address.to_owned(), ..config })
}

fn write_gateway(layout: &Layout, cluster: &ClusterFile, number: u8) -> Result<(), DeployError> {
    let entry = cluster.gateway(number);
    let parse = |key: &str, address: &str| {
        address.parse().map_err(|_| DeployError::Config {
            path: layout.cluster_file(),
            reason: format!("{key} of {}: {address:?} is not ADDRESS:PORT", entry.name),
        })
    };
    let nbd_listen = parse("nbd", &entry.nbd)?;
    let iscsi = entry.iscsi.as_ref().map(|address| parse("iscsi", address)).transpose()?;
    let nvme = entry.nvme.as_ref().map(|address| parse("nvme", address)).transpose()?;
    let fresh = GatewayConfig {
        name: entry.name.clone(),
        host: None,
        mds: cluster.mds_addresses(),
        credentials: tls::credentials(layout, cluster, Service::Gateway(number))?,
        nbd_listen,
        nbd_advertise: None,
        nbd_socket: entry.nbd_socket.clone(),
        nbd_connections_max: GatewayConfig::CONNECTIONS_DEFAULT,
        qemu_users: Vec::new(),
        vhost_user_migrate_any: false,
        nbd_tls: nbd_tls::config(layout),
        nbd_refuse_at_shutdown: false,
        iscsi: iscsi.map(|listen| IscsiConfig {
            listen,
            advertise: None,
            chap_md5: true,
            discovery: None,
            discovery_mutual: None,
        }),
        nvme: nvme.map(|listen| NvmeConfig { listen, advertise: None }),
        read_from: None,
        clone_cache_bytes: None,
        jobs_max: None,
        io_threads: None,
        threads_per_volume: None,
        poll_microseconds: None,
        metrics_listen: None,
        metrics_volumes_max: None,
    };
    config::write_decided(&layout.config(Service::Gateway(number)), fresh, |config, fresh| {
        config.name = fresh.name;
        config.mds = fresh.mds;
        config.credentials = fresh.credentials;
        config.nbd_listen = fresh.nbd_listen;
        config.nbd_socket = fresh.nbd_socket;
        if let Some(fresh) = fresh.nbd_tls {
            config.nbd_tls = Some(NbdTlsConfig { unix: config.is_tls_on_socket(), ..fresh });
        }
        config.iscsi = match (config.iscsi.take(), fresh.iscsi) {
            (Some(present), Some(fresh)) => Some(IscsiConfig { listen: fresh.listen, ..present }),
            (_, fresh) => fresh,
        };
        if let Some(fresh) = fresh.nvme {
            config.nvme = Some(NvmeConfig { listen: fresh.listen, ..config.nvme.take().unwrap_or(fresh) });
        }
    })
}

fn write_api(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    let Some(entry) = &cluster.api else { return Ok(()) };
    let listen = entry.address.parse().map_err(|_| DeployError::Config {
        path: layout.cluster_file(),
        reason: format!("api.address: {:?} is not ADDRESS:PORT", entry.address),
    })?;
    let path = layout.config(Service::Api);
    let fresh = ApiConfig {
        listen,
        mds: cluster.mds_addresses(),
        credentials: tls::credentials(layout, cluster, Service::Api)?,
        public_endpoint: None,
        gateway: Some(cluster.gateway.name.clone()),
        iscsi_chap: true,
        connections_max: ApiConfig::CONNECTIONS_DEFAULT,
        backup_folder: Some(layout.backups()?),
        https: false,
        backup_allow_plain: false,
        backup_passphrase_file: None,
        backup_s3: None,
        openrc: Some(layout.openrc()),
        master_key_file: Some(master_key_file(layout, &path)?),
        metrics_listen: None,
        history_file: None,
        glance: None,
        nova: None,
        notifications: None,
        keystone: None,
        mirror: None,
        mirror_listen: None,
        restart_on_change: false,
        tls: None,
    };
    config::write_decided(&path, fresh, |config, fresh| {
        config.listen = fresh.listen;
        config.mds = fresh.mds;
        config.credentials = fresh.credentials;
        config.gateway = fresh.gateway;
        config.openrc = fresh.openrc;
        config.master_key_file = fresh.master_key_file;
        if config.backup_s3.is_none() {
            config.backup_folder = config.backup_folder.take().or(fresh.backup_folder);
        }
    })?;
    let config: ApiConfig = config::load(&path)?;
    // With a Keystone they are a person's, if they are there.
    if config.keystone.is_none() { Ok(openrc::update(&layout.openrc(), &config)?) } else { Ok(()) }
}

/// Makes the key before the configuration names it, and never again: in the place of one that is lost another would be of no use.
fn master_key_file(layout: &Layout, config: &Path) -> Result<PathBuf, DeployError> {
    let named = if config.exists() { config::load::<ApiConfig>(config)?.master_key_file } else { None };
    let own = layout.master_key();
    let path = match named {
        // The API has run, and its configuration was lost.
        None if !config.exists() && (layout.openrc().exists() || layout.log(Service::Api).exists()) => own,
        None => master_key::make(&own).map(|()| own)?,
        // The folder may have moved, and the file with it.
        Some(named) if named.exists() || !own.exists() => named,
        Some(_) => own,
    };
    if path == layout.master_key() {
        // It exists after the first time, and nothing depends on it.
        let _ = std::os::unix::fs::symlink("master-key", layout.api_master_key());
    }
    if !path.exists() {
        note(&format!(
            "the master key {} is missing; encrypted volumes need it, so restore it from your backup",
            path.display()
        ));
    }
    Ok(path)
}
