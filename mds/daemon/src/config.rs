//! What a metadata daemon is told. Checked whole before anything is touched.

use ashlar_mds_core::node::DailyWindow;
use ashlar_types::operations::OSD_OUT_AFTER_MAX;
use ashlar_types::{ClusterId, Duration, MdsId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The `[mds]` configuration, in TOML. Nothing of it changes while the daemon runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MdsConfig {
    /// This node's number in its group, from 1. No default.
    pub id: u64,
    /// Where log and state are kept; created at the first start. No default.
    pub data_dir: PathBuf,
    /// `IP:PORT` to listen on, for clients and for the other nodes; port 0 is refused. No default.
    pub listen: String,
    /// Nodes of the group, this one included. A new group begins with these, 1, 3 or 5, the same at all of them; later it knows its nodes by itself, and
    /// the other nodes' addresses are only a fallback. No default.
    pub peers: Vec<PeerConfig>,
    /// A new node joins the group that `ashlar mds add` has told of it, and begins with nothing. Without effect where the data folder has a node already.
    #[serde(default)]
    pub join: bool,
    /// The identity of the cluster, 32 hexadecimal digits. May be left out where the data folder has one already, and in a
    /// group of one, which then draws one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// When volumes in the bin whose time is over are purged: a part of each day in UTC, as `01:00-05:00`. May go around midnight; the same at all
    /// nodes, since the leader's counts. The whole day, `00:00-24:00`, unless given.
    #[serde(default = "bin_window_default")]
    pub bin_window: String,
    /// After how many seconds an OSD that is down is given up: other OSDs get its copies. 600 unless given, at most a year; 0: never. The same at all
    /// nodes, since the leader's counts.
    #[serde(default = "osd_out_after_default", deserialize_with = "ashlar_types::deserialize_seconds")]
    pub osd_out_after: u64,
    /// The file with this node's key and certificate; the CA's key lies beside it. Without it there is no TLS, and everybody may do everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<PathBuf>,
    /// Whoever comes without TLS may do everything, also beside `credentials` and beyond loopback: while a cluster changes over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,
    /// Where to serve Prometheus metrics: `IP:PORT`, `IP:FIRST-LAST` or `off`. Default: loopback, on port 9747 if it is free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_listen: Option<String>,
    /// The file with the passphrase that encrypts this node's metadata backups. Default: they are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_passphrase_file: Option<PathBuf>,
}

/// A machine has started again by then.
pub fn osd_out_after_default() -> u64 {
    600
}

/// The whole day.
pub fn bin_window_default() -> String {
    DailyWindow::WHOLE_DAY.to_string()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerConfig {
    /// From 1.
    pub id: u64,
    /// `HOST:PORT` at which clients and other nodes reach it.
    pub address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ConfigError {
    pub key: &'static str,
    pub reason: String,
}

/// A configuration that makes sense.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) id: MdsId,
    pub(crate) data_dir: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) peers: BTreeMap<MdsId, String>,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) bin_window: DailyWindow,
    pub(crate) osd_out_after: Duration,
    pub(crate) has_certificates: Option<bool>,
    pub(crate) join: bool,
    pub(crate) is_witness: bool,
    /// Whether a data directory without a node gets a new one.
    pub(crate) may_create: bool,
}

impl MdsConfig {
    pub fn from_toml(text: &str) -> Result<MdsConfig, toml::de::Error> {
        toml::from_str(text)
    }

    /// Checks every key; the first that is wrong is named.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check().map(|_| ())
    }

    pub(crate) fn check(&self) -> Result<Settings, ConfigError> {
        let wrong = |key, reason: String| Err(ConfigError { key, reason });
        if self.id == 0 {
            return wrong("id", "metadata nodes are numbered from 1".into());
        }
        if self.data_dir.as_os_str().is_empty() {
            return wrong("data_dir", "must not be empty".into());
        }
        if let Err(error) = ashlar_metrics::check_listen(self.metrics_listen.as_deref()) {
            return wrong(error.key, error.reason);
        }
        if self.backup_passphrase_file.as_ref().is_some_and(|path| !path.is_absolute()) {
            return wrong("backup_passphrase_file", "is not an absolute path".into());
        }
        let Ok(listen) = self.listen.parse::<SocketAddr>() else {
            return wrong("listen", format!("{:?} is not IP:PORT", self.listen));
        };
        if listen.port() == 0 {
            return wrong("listen", "a fixed port is required; port 0 would change at each start".into());
        }
        if self.credentials.is_none() && !self.allow_plaintext && !listen.ip().is_loopback() {
            let way = "see docs/guide/security.md to set them up; until then, `allow_plaintext = true` allows \
                       unauthenticated access";
            return wrong("credentials", format!("are needed to listen on {}; {way}", listen.ip()));
        }
        let cluster = match &self.cluster {
            None => None,
            Some(text) => Some(parse_cluster(text)?),
        };
        let is_new = !self.data_dir.join("CURRENT").exists();
        let peers = self.check_peers()?;
        if is_new && !self.join && !matches!(peers.len(), 1 | 3 | 5) {
            return wrong("peers", format!("a new group must have 1, 3 or 5 nodes, not {}", peers.len()));
        }
        if cluster.is_none() && is_new && (self.join || peers.len() > 1) {
            return wrong("cluster", "must be given: all nodes of a new group have to agree on it".into());
        }
        let bin_window = match self.bin_window.parse::<DailyWindow>() {
            Ok(window) => window,
            Err(reason) => return wrong("bin_window", format!("{:?} {reason}", self.bin_window)),
        };
        if self.osd_out_after > OSD_OUT_AFTER_MAX {
            return wrong("osd_out_after", format!("{} s is more than a year; use 0 for never", self.osd_out_after));
        }
        let osd_out_after = Duration::from_millis(self.osd_out_after * 1000);
        let (id, data_dir, join) = (MdsId(self.id), self.data_dir.clone(), self.join);
        let is_witness = self.credentials.as_deref().is_some_and(ashlar_trust::witness::is_marked);
        let has_certificates = match (&self.credentials, self.allow_plaintext) {
            (None, _) => Some(false),
            (Some(_), true) => None,
            (Some(_), false) => Some(true),
        };
        Ok(Settings {
            has_certificates,
            id,
            data_dir,
            listen,
            peers,
            cluster,
            bin_window,
            osd_out_after,
            join,
            is_witness,
            may_create: true,
        })
    }

    fn check_peers(&self) -> Result<BTreeMap<MdsId, String>, ConfigError> {
        let wrong = |reason: String| Err(ConfigError { key: "peers", reason });
        let mut addresses = BTreeSet::new();
        let mut peers = BTreeMap::new();
        for PeerConfig { id, address } in &self.peers {
            let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
            if !port.is_some_and(|p| p.parse::<u16>().is_ok_and(|p| p > 0)) {
                return wrong(format!("{address:?} is not HOST:PORT"));
            }
            if *id == 0 || peers.insert(MdsId(*id), address.clone()).is_some() {
                return wrong(format!("the id {id} is 0 or given twice"));
            }
            if !addresses.insert(address) {
                return wrong(format!("the address {address} is given twice"));
            }
        }
        if !peers.contains_key(&MdsId(self.id)) {
            return wrong(format!("must include this node's own id {}", self.id));
        }
        Ok(peers)
    }
}

fn parse_cluster(text: &str) -> Result<ClusterId, ConfigError> {
    match text.parse::<ClusterId>() {
        Ok(id) if id.0 != 0 => Ok(id),
        _ => Err(ConfigError { key: "cluster", reason: format!("{text:?} must be 32 hexadecimal digits, not all 0") }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good() -> MdsConfig {
        MdsConfig {
            id: 1,
            data_dir: "/var/lib/ashlar/mds".into(),
            listen: "127.0.0.1:7400".into(),
            peers: vec![PeerConfig { id: 1, address: "localhost:7400".into() }],
            cluster: None,
            bin_window: bin_window_default(),
            osd_out_after: osd_out_after_default(),
            backup_passphrase_file: None,
            metrics_listen: None,
            join: false,
            credentials: None,
            allow_plaintext: false,
        }
    }

    fn refused(change: impl FnOnce(&mut MdsConfig)) -> &'static str {
        let mut config = good();
        change(&mut config);
        config.validate().expect_err("refused").key
    }

    #[test]
    fn a_configuration_goes_through_toml() {
        let config = MdsConfig { cluster: Some("0123456789abcdef0123456789abcdef".into()), ..good() };
        let text = toml::to_string(&config).expect("writes");
        assert_eq!(MdsConfig::from_toml(&text), Ok(config.clone()));
        assert_eq!(config.validate(), Ok(()));
        assert!(MdsConfig::from_toml(&format!("colour = 1\n{text}")).is_err(), "unknown keys are mistakes");
    }

    #[test]
    fn the_bin_is_emptied_all_day_unless_a_window_is_given() {
        let text = toml::to_string(&good()).expect("writes");
        assert!(text.contains("bin_window = \"00:00-24:00\""), "{text}");
        let without: String =
            text.lines().filter(|line| !line.contains("bin_window")).map(|l| format!("{l}\n")).collect();
        assert_eq!(MdsConfig::from_toml(&without), Ok(good()));
        let config = MdsConfig { bin_window: "24:00-01:00".into(), ..good() };
        let refused = config.validate().expect_err("no part of a day").to_string();
        let expected =
            "bin_window: \"24:00-01:00\" is not a daily time window such as 01:00-05:00 (UTC, from 00:00 to 24:00)";
        assert_eq!(refused, expected);
    }

    #[test]
    fn an_osd_is_given_up_after_ten_minutes_unless_told_otherwise() {
        let text = toml::to_string(&good()).expect("writes");
        let without = text.replace("osd_out_after = 600\n", "");
        assert_ne!(text, without);
        let config = MdsConfig::from_toml(&without).expect("reads");
        assert_eq!(config.check().map(|settings| settings.osd_out_after), Ok(Duration::from_millis(600_000)));
    }

    #[test]
    fn what_is_wrong_is_named_by_key() {
        assert_eq!(refused(|c| c.id = 0), "id");
        assert_eq!(refused(|c| c.id = 2), "peers");
        assert_eq!(refused(|c| c.data_dir = "".into()), "data_dir");
        assert_eq!(refused(|c| c.listen = "localhost".into()), "listen");
        assert_eq!(refused(|c| c.listen = "127.0.0.1:0".into()), "listen");
        assert_eq!(refused(|c| c.listen = "0.0.0.0:7400".into()), "credentials");
        assert_eq!(refused(|c| c.backup_passphrase_file = Some("p".into())), "backup_passphrase_file");
        assert_eq!(refused(|c| c.peers.clear()), "peers");
        assert_eq!(refused(|c| c.peers[0].address = "nowhere".into()), "peers");
        assert_eq!(refused(|c| c.peers.push(PeerConfig { id: 2, address: "b:1".into() })), "peers");
        assert_eq!(refused(|c| c.cluster = Some("12".into())), "cluster");
        assert_eq!(refused(|c| c.bin_window = "at night".into()), "bin_window");
        assert_eq!(refused(|c| c.osd_out_after = u64::MAX), "osd_out_after");
        let three = |c: &mut MdsConfig| {
            c.peers = (1..=3).map(|id| PeerConfig { id, address: format!("host{id}:7400") }).collect();
        };
        assert_eq!(refused(three), "cluster");
        assert_eq!(refused(|c| c.join = true), "cluster");
    }
}
