//! `ashlar gateway --config FILE`.

use ashlar_types::check_address;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// A gateway: serves the volumes that are attached to its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    /// Its name in the cluster; `volume attach --gateway` names it. One process at a time has it.
    pub name: String,
    /// The machine's name, as its OSDs have it: for `volume attach --host`, and to tell who is near. Default: this machine's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Which copies serve reads in replicated pools. Default: `local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_from: Option<ReadFrom>,
    /// The metadata nodes, `HOST:PORT` each.
    pub mds: Vec<String>,
    /// The file with its key and certificate. Default: none, for a cluster without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<PathBuf>,
    /// `ADDRESS:PORT` to serve NBD on.
    pub nbd_listen: SocketAddr,
    /// `HOST:PORT` at which clients reach that, if it isn't what `nbd_listen` says. Must be given where that is all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbd_advertise: Option<String>,
    /// A Unix socket to serve NBD on; at most 107 bytes long.
    pub nbd_socket: PathBuf,
    /// NBD connections at a time; for one more, a host that has many gives way (docs/guide/nbd.md). Default 4096.
    #[serde(default = "default_connections")]
    pub nbd_connections_max: usize,
    /// Serve NBD on `nbd_listen` only with TLS. Default: only without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nbd_tls: Option<NbdTlsConfig>,
    /// When it is stopped, answer further requests with `NBD_ESHUTDOWN`, which QEMU gives its guest as an I/O error. Default: leave them
    /// unanswered, so that a client that reconnects sends them again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nbd_refuse_at_shutdown: bool,
    /// User ids that the access list entry `local` admits, beside root, the gateway's user, libvirt-qemu, qemu and nova.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub qemu_users: Vec<u32>,
    /// Let every vhost-user front end migrate, because all hosts have QEMU 10.1. Default: only those whose machine type shows it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub vhost_user_migrate_any: bool,
    /// Serve iSCSI too. Default: only NBD.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iscsi: Option<IscsiConfig>,
    /// Serve NVMe/TCP too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nvme: Option<NvmeConfig>,
    /// Bytes that blocks of what linked clones stand on may take in memory, at most 1 TiB. Default 256 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "ashlar_types::size_text")]
    pub clone_cache_bytes: Option<u64>,
    /// Jobs that it works on at a time, at most 64; with 0 it leaves them to others. Default 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs_max: Option<usize>,
    /// Threads that serve volumes, 1 to 1024. Default: one for each usable CPU, and at least `threads_per_volume`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io_threads: Option<usize>,
    /// How many of those threads serve one volume's vhost-user queues and NBD connections, 1 to 16. Default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threads_per_volume: Option<usize>,
    /// How long an I/O thread polls after a request or reply before it sleeps, at most 100,000. Default: adaptive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poll_microseconds: Option<u64>,
    /// Where to serve Prometheus metrics: `IP:PORT`, `IP:FIRST-LAST` or `off`. Default: a free port on loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_listen: Option<String>,
    /// How many of the busiest volumes get their own metrics, at most 10,000. Default 500.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_volumes_max: Option<usize>,
}

/// The values of `read_from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadFrom {
    /// The copy on the gateway's host, or else the primary; other copies too while that OSD is busy.
    Local,
    Primary,
}

/// Absolute paths of PEM files, read when the gateway starts or is restarted in place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NbdTlsConfig {
    /// The gateway's, for the name or address by which clients reach it; then those of intermediate CAs.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CAs of which one must have signed each client's certificate. Default: clients show none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_authority: Option<PathBuf>,
    /// Require TLS on `nbd_socket` too. Default: it has none.
    #[serde(default)]
    pub unix: bool,
}

impl NbdTlsConfig {
    fn check(&self) -> Result<(), String> {
        let paths = [
            ("certificate", Some(&self.certificate)),
            ("key", Some(&self.key)),
            ("client_authority", self.client_authority.as_ref()),
        ];
        match paths.iter().find(|(_, path)| path.is_some_and(|path| !path.is_absolute())) {
            Some((field, _)) => Err(format!("nbd_tls.{field}: is not an absolute path")),
            None => Ok(()),
        }
    }
}

/// Targets for any iSCSI initiator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IscsiConfig {
    /// `ADDRESS:PORT` to serve iSCSI on.
    pub listen: SocketAddr,
    /// `HOST:PORT` at which initiators reach that, if it isn't what `listen` says. Must be given where that is all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Allows MD5 for CHAP besides SHA-256 and SHA3-256. It is the default, because QEMU, Windows and os-brick use no
    /// other hash, and CHAP does not depend on resistance to collisions.
    #[serde(default = "default_chap_md5")]
    pub chap_md5: bool,
    /// What who asks for the list of targets has to prove. Default: nothing; he sees only those that he may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<ProofConfig>,
    /// What the gateway proves to him, if he wants to know. Only beside `discovery`, and with another secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery_mutual: Option<ProofConfig>,
}

fn default_chap_md5() -> bool {
    true
}

/// Subsystems and discovery for NVMe/TCP hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NvmeConfig {
    /// `ADDRESS:PORT` to listen on.
    pub listen: SocketAddr,
    /// `HOST:PORT` that hosts connect to. Default: `listen`, unless that is all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

/// A CHAP user. Read when the gateway starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofConfig {
    pub user: String,
    /// Absolute path of a file whose first line is the secret: 12 to 100 printable characters without spaces.
    pub secret_file: PathBuf,
}

impl ProofConfig {
    fn check(&self, field: &str) -> Result<(), String> {
        if self.user.is_empty() {
            return Err(format!("iscsi.{field}.user: must not be empty"));
        }
        match self.secret_file.is_absolute() {
            true => Ok(()),
            false => Err(format!("iscsi.{field}.secret_file: is not an absolute path")),
        }
    }
}

impl IscsiConfig {
    fn check(&self) -> Result<(), String> {
        self.discovery.iter().try_for_each(|proof| proof.check("discovery"))?;
        self.discovery_mutual.iter().try_for_each(|proof| proof.check("discovery_mutual"))?;
        if self.discovery.is_none() && self.discovery_mutual.is_some() {
            return Err("iscsi.discovery_mutual: needs iscsi.discovery".to_owned());
        }
        check_advertised("iscsi.advertise", self.advertise.as_deref(), self.listen)
    }
}

fn check_advertised(key: &str, address: Option<&str>, listen: SocketAddr) -> Result<(), String> {
    match address {
        Some(address) => check_address(key, address),
        None if listen.ip().is_unspecified() => {
            Err(format!("{key}: is required, because clients cannot connect to {}", listen.ip()))
        }
        None => Ok(()),
    }
}

fn default_connections() -> usize {
    GatewayConfig::CONNECTIONS_DEFAULT
}

impl GatewayConfig {
    pub const CONNECTIONS_DEFAULT: usize = 4096;

    pub fn is_tls_on_socket(&self) -> bool {
        self.nbd_tls.as_ref().is_some_and(|tls| tls.unix)
    }
}

/// What `sun_path` of unix(7) holds, less the byte that ends it.
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

impl GatewayConfig {
    /// Checks the values. The error message starts with the key that is wrong.
    pub fn check(&self) -> Result<(), String> {
        if self.name.is_empty() {
            return Err("name: must not be empty".to_owned());
        }
        if self.host.as_deref() == Some("") {
            return Err("host: must not be empty".to_owned());
        }
        if self.mds.is_empty() {
            return Err("mds: name at least one address".to_owned());
        }
        self.mds.iter().try_for_each(|address| check_address("mds", address))?;
        check_advertised("nbd_advertise", self.nbd_advertise.as_deref(), self.nbd_listen)?;
        if !self.nbd_socket.is_absolute() {
            return Err(format!("nbd_socket: {} is not an absolute path", self.nbd_socket.display()));
        }
        if self.nbd_socket.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
            return Err(format!("nbd_socket: longer than {SOCKET_PATH_BYTES_MAX} bytes"));
        }
        if self.nbd_connections_max == 0 {
            return Err("nbd_connections_max: must be at least 1".to_owned());
        }
        self.nbd_tls.iter().try_for_each(NbdTlsConfig::check)?;
        self.iscsi.iter().try_for_each(IscsiConfig::check)?;
        self.nvme.iter().try_for_each(|it| check_advertised("nvme.advertise", it.advertise.as_deref(), it.listen))?;
        if self.clone_cache_bytes.is_some_and(|bytes| bytes > 1 << 40) {
            return Err("clone_cache_bytes: must be at most 1 TiB".to_owned());
        }
        if self.io_threads.is_some_and(|threads| !(1..=1024).contains(&threads)) {
            return Err("io_threads: must be from 1 to 1024".to_owned());
        }
        let most = self.io_threads.unwrap_or(usize::MAX).min(16);
        if self.threads_per_volume.is_some_and(|threads| !(1..=most).contains(&threads)) {
            return Err("threads_per_volume: must be from 1 to 16, and at most io_threads".to_owned());
        }
        if self.poll_microseconds.is_some_and(|time| time > 100_000) {
            return Err("poll_microseconds: must be at most 100000".to_owned());
        }
        ashlar_metrics::check_listen(self.metrics_listen.as_deref())?;
        if self.metrics_volumes_max.is_some_and(|volumes| volumes > 10_000) {
            return Err("metrics_volumes_max: must be at most 10000".to_owned());
        }
        match self.jobs_max.is_some_and(|jobs| jobs > 64) {
            true => Err("jobs_max: must be at most 64".to_owned()),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> GatewayConfig {
        GatewayConfig {
            name: "host-1".into(),
            host: None,
            read_from: None,
            mds: vec!["127.0.0.1:7400".into()],
            nbd_listen: "127.0.0.1:10809".parse().expect("an address"),
            credentials: None,
            nbd_advertise: None,
            nbd_socket: "/run/nbd.sock".into(),
            nbd_connections_max: GatewayConfig::CONNECTIONS_DEFAULT,
            nbd_tls: None,
            nbd_refuse_at_shutdown: false,
            qemu_users: Vec::new(),
            vhost_user_migrate_any: false,
            iscsi: None,
            nvme: None,
            clone_cache_bytes: None,
            jobs_max: None,
            io_threads: None,
            threads_per_volume: None,
            poll_microseconds: None,
            metrics_listen: None,
            metrics_volumes_max: None,
        }
    }

    #[test]
    fn mistakes_are_named_by_field() {
        assert_eq!(config().check(), Ok(()));
        let refused = |change: fn(&mut GatewayConfig)| {
            let mut config = config();
            change(&mut config);
            config.check().expect_err("refused")
        };
        assert!(refused(|c| c.name.clear()).starts_with("name:"));
        assert!(refused(|c| c.mds.clear()).starts_with("mds:"));
        assert!(refused(|c| c.mds[0] = "7400".into()).starts_with("mds:"));
        assert!(refused(|c| c.nbd_advertise = Some("here".into())).starts_with("nbd_advertise:"));
        assert!(refused(|c| c.nbd_listen = "0.0.0.0:10809".parse().expect("all")).starts_with("nbd_advertise:"));
        assert!(refused(|c| c.nbd_listen = "[::]:10809".parse().expect("all")).starts_with("nbd_advertise:"));
        let everywhere = GatewayConfig {
            nbd_listen: "0.0.0.0:10809".parse().expect("all"),
            nbd_advertise: Some("host-1:10809".into()),
            ..config()
        };
        assert_eq!(everywhere.check(), Ok(()));
        assert!(refused(|c| c.nbd_socket = "nbd.sock".into()).starts_with("nbd_socket:"));
        assert!(refused(|c| c.nbd_socket = format!("/{}", "x".repeat(108)).into()).starts_with("nbd_socket:"));
        assert!(refused(|c| c.nbd_connections_max = 0).starts_with("nbd_connections_max:"));
        let tls = NbdTlsConfig { certificate: "/c".into(), key: "k".into(), client_authority: None, unix: false };
        assert!(
            GatewayConfig { nbd_tls: Some(tls), ..config() }.check().expect_err("refused").starts_with("nbd_tls.key:")
        );
        let iscsi = |listen: &str, advertise: Option<&str>| {
            let listen = listen.parse().expect("an address");
            let advertise = advertise.map(str::to_owned);
            Some(IscsiConfig { listen, advertise, chap_md5: false, discovery: None, discovery_mutual: None })
        };
        assert_eq!(GatewayConfig { iscsi: iscsi("127.0.0.1:3260", None), ..config() }.check(), Ok(()));
        for (wrong, advertise) in [("0.0.0.0:3260", None), ("127.0.0.1:3260", Some("here"))] {
            let refusal = GatewayConfig { iscsi: iscsi(wrong, advertise), ..config() }.check().expect_err("refused");
            assert!(refusal.starts_with("iscsi.advertise:"), "{refusal}");
            let nvme = iscsi(wrong, advertise).map(|it| NvmeConfig { listen: it.listen, advertise: it.advertise });
            let refusal = GatewayConfig { nvme, ..config() }.check().expect_err("refused");
            assert!(refusal.starts_with("nvme.advertise:"), "{refusal}");
        }
        let proof = |user: &str, secret_file: &str| {
            Some(ProofConfig { user: user.to_owned(), secret_file: secret_file.into() })
        };
        for (discovery, discovery_mutual, field) in [
            (proof("", "/s"), None, "iscsi.discovery.user:"),
            (proof("u", "s"), None, "iscsi.discovery.secret_file:"),
            (proof("u", "/s"), proof("t", "s"), "iscsi.discovery_mutual.secret_file:"),
            (None, proof("t", "/s"), "iscsi.discovery_mutual:"),
        ] {
            let iscsi = iscsi("127.0.0.1:3260", None);
            let iscsi = iscsi.map(|iscsi| IscsiConfig { discovery, discovery_mutual, ..iscsi });
            let refusal = GatewayConfig { iscsi, ..config() }.check().expect_err("refused");
            assert!(refusal.starts_with(field), "{refusal}");
        }
        assert!(refused(|c| c.clone_cache_bytes = Some(u64::MAX)).starts_with("clone_cache_bytes:"));
        assert!(refused(|c| c.io_threads = Some(0)).starts_with("io_threads:"));
        assert!(refused(|c| c.io_threads = Some(1025)).starts_with("io_threads:"));
        assert!(refused(|c| c.threads_per_volume = Some(0)).starts_with("threads_per_volume:"));
        assert!(refused(|c| c.threads_per_volume = Some(17)).starts_with("threads_per_volume:"));
        assert!(
            refused(|c| (c.io_threads, c.threads_per_volume) = (Some(2), Some(3))).starts_with("threads_per_volume:")
        );
        assert!(refused(|c| c.poll_microseconds = Some(100_001)).starts_with("poll_microseconds:"));
        assert!(refused(|c| c.jobs_max = Some(65)).starts_with("jobs_max:"));
        assert!(refused(|c| c.metrics_volumes_max = Some(10_001)).starts_with("metrics_volumes_max:"));
    }
}
