//! The daemons' configuration files: TOML, nothing unknown accepted. The same files whether `up` writes them or a person. What
//! stands in them is defined beside each daemon.

pub use ashlar_api_daemon::config::{ApiConfig, MirrorConfig, NotificationsConfig};
pub use ashlar_gateway::{GatewayConfig, IscsiConfig, NbdTlsConfig, NvmeConfig, SOCKET_PATH_BYTES_MAX};
pub use ashlar_mds::{MdsConfig, PeerConfig};
pub use ashlar_osd::OsdDaemonConfig;

use crate::cluster_file::{from_toml, replace_file, to_toml};
use crate::error::DeployError;
use ashlar_csi::CsiConfig;
use ashlar_types::ClusterId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;

/// A configuration file of one kind of daemon.
pub trait ConfigFile: Clone + Serialize + DeserializeOwned + PartialEq {
    /// What is wrong with it, beyond its form.
    fn refusal(&self) -> Option<String>;

    fn to_toml(&self) -> String {
        to_toml(self)
    }

    fn to_json(&self) -> serde_json::Value {
        serde_json::to_value(self).expect("our own structures have a JSON form")
    }
}

impl ConfigFile for ApiConfig {
    fn refusal(&self) -> Option<String> {
        self.check().err()
    }
}

impl ConfigFile for CsiConfig {
    fn refusal(&self) -> Option<String> {
        self.check().err().map(str::to_owned)
    }
}

impl ConfigFile for GatewayConfig {
    fn refusal(&self) -> Option<String> {
        self.check().err()
    }
}

impl ConfigFile for MdsConfig {
    fn refusal(&self) -> Option<String> {
        self.validate().err().map(|error| error.to_string())
    }
}

impl ConfigFile for OsdDaemonConfig {
    fn refusal(&self) -> Option<String> {
        self.check().err().map(|error| error.to_string())
    }
}

/// Reads a file in order to act on it. Refuses one that was moved or copied with its cluster directory, until `up` has corrected it.
pub fn load<C: ConfigFile>(path: &Path) -> Result<C, DeployError> {
    crate::up::origin::check_config(path)?;
    read(path)
}

pub fn read<C: ConfigFile>(path: &Path) -> Result<C, DeployError> {
    let text = std::fs::read_to_string(path).map_err(|source| DeployError::File {
        action: "read",
        path: path.to_owned(),
        source,
    })?;
    let config: C = from_toml(path, &text)?;
    match config.refusal() {
        None => Ok(config),
        Some(reason) => Err(DeployError::Config { path: path.to_owned(), reason }),
    }
}

/// Makes a file say what `up` decided and leaves everything else that a person put there: `fresh` is the whole content of
/// a new file, `decide` sets the fields that are `up`'s own.
pub fn write_decided<C: ConfigFile>(path: &Path, fresh: C, decide: impl FnOnce(&mut C, C)) -> Result<(), DeployError> {
    if !path.exists() {
        return replace_file(path, &to_toml(&fresh));
    }
    let before: C = load(path)?;
    let mut config = before.clone();
    decide(&mut config, fresh);
    if config == before { Ok(()) } else { replace_file(path, &to_toml(&config)) }
}

/// No cluster has the id 0.
pub fn parse_cluster(text: &str) -> Result<ClusterId, String> {
    let id = text.parse::<ClusterId>().ok().filter(|id| id.0 != 0);
    id.ok_or_else(|| format!("cluster: {text:?} is not 32 hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_api_daemon::config::{GlanceConfig, KeystoneConfig, NovaConfig, TlsConfig};
    use ashlar_gateway::ProofConfig;
    use ashlar_types::OsdId;
    use ashlar_volume_api::service::S3Options;

    const INSTALL: &str = include_str!("../../../docs/guide/install.md");
    const OPENSTACK: &str = include_str!("../../../docs/openstack/setup.md");
    const REFERENCE: &str = include_str!("../../../docs/reference/configuration.md");

    /// The indented blocks that begin like TOML.
    fn toml_blocks(page: &str) -> Vec<String> {
        const INDENT: &str = "       ";
        let mut blocks = vec![String::new()];
        for line in page.lines() {
            let block = blocks.last_mut().expect("one at least");
            match line.strip_prefix(INDENT) {
                Some(line) => block.push_str(&format!("{line}\n")),
                None if line.is_empty() => block.push('\n'),
                None => blocks.push(String::new()),
            }
        }
        blocks.retain(|block| block.trim_start().lines().next().is_some_and(|line| line.contains(" = ")));
        blocks
    }

    fn assert_accepted<C: ConfigFile>(text: &str) {
        let config: C =
            from_toml(Path::new("docs/guide/install.md"), text).unwrap_or_else(|e| panic!("{}\n{text}", e.one_line()));
        assert_eq!(config.refusal(), None, "{text}");
    }

    #[test]
    fn the_examples_of_the_install_page_are_accepted() {
        let blocks = toml_blocks(INSTALL);
        assert_eq!(blocks.len(), 3, "of a metadata node, a gateway and an API: {blocks:?}");
        assert_accepted::<MdsConfig>(&blocks[0]);
        assert_accepted::<GatewayConfig>(&blocks[1]);
        assert_accepted::<ApiConfig>(&blocks[2]);
        let keystone = OPENSTACK.split("```").find_map(|block| block.strip_prefix("toml")).expect("an example");
        assert!(keystone.contains("[keystone]"), "{keystone}");
        assert_accepted::<ApiConfig>(&format!("{}{keystone}", blocks[2]));
    }

    #[test]
    fn every_setting_is_listed_for_who_operates() {
        let mds = MdsConfig {
            id: 1,
            data_dir: "/d".into(),
            listen: "h:1".into(),
            peers: Vec::new(),
            cluster: Some("c".into()),
            bin_window: "01:00-05:00".into(),
            osd_out_after: 1,
            backup_passphrase_file: Some("/p".into()),
            metrics_listen: Some("off".into()),
            join: true,
            credentials: Some("/c".into()),
            allow_plaintext: true,
        };
        let osd = OsdDaemonConfig {
            advertise: Some("h:1".into()),
            cache: Some("/c".into()),
            capacity: Some(1),
            credentials: Some("/c".into()),
            log_bytes: Some(1),
            index_cache_bytes: Some(1),
            share_depth: Some(1),
            tcp_only: true,
            client_connections_max: Some(1),
            metrics_listen: Some("off".into()),
            ..OsdDaemonConfig::new("/d", OsdId(1), ClusterId(1), Vec::new())
        };
        let proof = ProofConfig { user: "u".into(), secret_file: "/s".into() };
        let gateway = GatewayConfig {
            name: "g".into(),
            host: Some("h".into()),
            credentials: Some("/c".into()),
            mds: Vec::new(),
            nbd_listen: "127.0.0.1:1".parse().expect("an address"),
            nbd_advertise: Some("h:1".into()),
            nbd_socket: "/s".into(),
            nbd_connections_max: 1,
            nbd_refuse_at_shutdown: true,
            qemu_users: vec![42436],
            vhost_user_migrate_any: true,
            nbd_tls: Some(NbdTlsConfig {
                certificate: "/c".into(),
                key: "/k".into(),
                client_authority: None,
                unix: true,
            }),
            iscsi: Some(IscsiConfig {
                listen: "127.0.0.1:1".parse().expect("an address"),
                advertise: Some("h:1".into()),
                chap_md5: true,
                discovery: Some(proof.clone()),
                discovery_mutual: Some(proof),
            }),
            nvme: Some(NvmeConfig { listen: ([127, 0, 0, 1], 2).into(), advertise: Some("h:2".into()) }),
            clone_cache_bytes: Some(1),
            read_from: Some(ashlar_gateway::ReadFrom::Primary),
            jobs_max: Some(1),
            io_threads: Some(1),
            threads_per_volume: Some(1),
            poll_microseconds: Some(1),
            metrics_listen: Some("off".into()),
            metrics_volumes_max: Some(1),
        };
        let keystone = KeystoneConfig {
            url: "http://k/v3".into(),
            username: "u".into(),
            password_file: "/p".into(),
            user_domain: "d".into(),
            project: "p".into(),
            project_domain: "d".into(),
            remember_seconds: 1,
        };
        let s3 = S3Options {
            url: "s3://b".into(),
            endpoint: Some("https://s".into()),
            region: Some("r".into()),
            credentials_file: Some("/c".into()),
        };
        let api = ApiConfig {
            listen: "127.0.0.1:1".parse().expect("an address"),
            mds: Vec::new(),
            public_endpoint: Some("http://h".into()),
            restart_on_change: true,
            mirror_listen: "127.0.0.1:2".parse().ok(),
            gateway: Some("g".into()),
            iscsi_chap: true,
            credentials: Some("/c".into()),
            connections_max: 1,
            backup_folder: Some("/b".into()),
            backup_passphrase_file: Some("/p".into()),
            backup_allow_plain: true,
            https: true,
            backup_s3: Some(s3),
            openrc: Some("/o".into()),
            master_key_file: Some("/m".into()),
            metrics_listen: Some("off".into()),
            history_file: Some("/h".into()),
            glance: Some(GlanceConfig {
                url: "http://g".into(),
                folder: "/f".into(),
                cache_images_max: Some(1),
                cache_gib_max: Some(1),
            }),
            notifications: Some(NotificationsConfig::default()),
            nova: Some(NovaConfig { url: "http://n".into() }),
            keystone: Some(keystone),
            mirror: Some(MirrorConfig { listen: ([127, 0, 0, 1], 2).into(), advertise: Some("h:2".into()) }),
            tls: Some(TlsConfig {
                certificate: Some("/c".into()),
                key: Some("/k".into()),
                ca_file: Some("/a".into()),
                names: vec!["h".into()],
            }),
        };
        let gateway_iscsi = gateway.to_json()["iscsi"].clone();
        let gateway_proof = gateway_iscsi["discovery"].clone();
        let api_keystone = api.to_json()["keystone"].clone();
        let api_s3 = api.to_json()["backup_s3"].clone();
        let api_glance = api.to_json()["glance"].clone();
        let page = REFERENCE.split("## Settings").nth(1).expect("a section");
        let daemons = [
            ("mds", mds.to_json()),
            ("osd", osd.to_json()),
            ("gateway", gateway.to_json()),
            ("gateway", gateway_iscsi),
            ("gateway", gateway_proof),
            ("api", api.to_json()),
            ("api", api_keystone),
            ("api", api_s3),
            ("api", api_glance),
            ("api", api.to_json()["tls"].clone()),
            ("api", api.to_json()["nova"].clone()),
            ("api", api.to_json()["mirror"].clone()),
        ];
        for (daemon, config) in daemons {
            let section = page.split(&format!("`ashlar {daemon} --config FILE`")).nth(1).expect(daemon);
            let section = section.split("--config FILE").next().expect("a first part");
            for key in config.as_object().expect("a structure").keys() {
                assert!(section.contains(&format!("\n| `{key}` |")), "{daemon}: {key}");
            }
        }
    }
}
