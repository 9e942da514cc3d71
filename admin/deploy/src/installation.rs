//! Finds the daemons and the secret files of this host, even if some of its configuration is damaged.

use crate::cluster_file::ClusterFile;
use crate::config::{self, ApiConfig, ConfigFile, GatewayConfig, MdsConfig, OsdDaemonConfig};
use crate::error::DeployError;
use crate::keyring::Keyring;
use crate::layout::Layout;
use crate::place::Place;
use crate::setup::systemd;
use ashlar_system::FOLDER_DEFAULT;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The configuration keys that name a file with a secret.
const SECRET_KEYS: [&str; 8] = [
    "backup_passphrase_file",
    "credentials",
    "credentials_file",
    "key",
    "master_key_file",
    "openrc",
    "password_file",
    "secret_file",
];

#[derive(Default)]
pub struct Installation {
    /// `None` if the cluster is known only by its addresses.
    pub root: Option<PathBuf>,
    pub daemons: Vec<Daemon>,
}

pub struct Daemon {
    /// `osd.3` in a cluster of `ashlar up`, and `osd-3` on a host.
    pub name: String,
    pub config_path: PathBuf,
    pub config: Result<Config, DeployError>,
    /// Its systemd unit, if its configuration is where the units expect it.
    pub unit: Option<String>,
}

pub enum Config {
    Mds(Box<MdsConfig>),
    Osd(Box<OsdDaemonConfig>),
    Gateway(Box<GatewayConfig>),
    Api(Box<ApiConfig>),
}

impl Installation {
    pub fn at(place: &Place) -> Installation {
        let (root, configs) = match place {
            Place::Addresses(_) => return Installation::default(),
            Place::Folder(root) => (root.as_path(), listed_configs(root).unwrap_or_else(|| found_configs(root))),
            Place::Host(folder) => (folder.root(), found_configs(folder.root())),
        };
        let daemons = configs.into_iter().filter_map(|(name, config_path)| {
            let config = Config::read(&name, &config_path)?;
            let unit = (root == Path::new(FOLDER_DEFAULT)).then(|| systemd::unit(&name));
            Some(Daemon { name, config_path, config, unit })
        });
        Installation { root: Some(root.to_owned()), daemons: daemons.collect() }
    }

    /// Returns the secret files that a configuration names, whether or not they exist, and those in the usual places.
    pub fn secret_files(&self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        if let Some(layout) = self.root.as_deref().and_then(|root| Layout::new(root).ok()) {
            let keyring = entries(Keyring::below(layout.root()).directory());
            files.extend(keyring.into_iter().filter(|path| path.extension().is_some_and(|end| end == "pem")));
            files.extend([layout.openrc(), layout.master_key()].into_iter().filter(|path| path.exists()));
        }
        for daemon in &self.daemons {
            // A plain table also serves for a configuration that the daemon would refuse.
            let text = std::fs::read_to_string(&daemon.config_path).unwrap_or_default();
            add_secret_files(&text.parse().unwrap_or_default(), &mut files);
        }
        files
    }
}

impl Config {
    /// Returns `None` if `name` is not that of a daemon.
    fn read(name: &str, path: &Path) -> Option<Result<Config, DeployError>> {
        let numbered = name.split_once(['.', '-']).filter(|(_, number)| number.parse::<u32>().is_ok());
        Some(match numbered.map_or(name, |(kind, _)| kind) {
            "mds" => config::read(path).map(Box::new).map(Config::Mds),
            "osd" => config::read(path).map(Box::new).map(Config::Osd),
            "gateway" => config::read(path).map(Box::new).map(Config::Gateway),
            "api" => config::read(path).map(Box::new).map(Config::Api),
            _ => return None,
        })
    }

    /// The settings with their defaults, and without the comments of the file.
    pub fn to_toml(&self) -> String {
        match self {
            Config::Mds(config) => config.to_toml(),
            Config::Osd(config) => config.to_toml(),
            Config::Gateway(config) => config.to_toml(),
            Config::Api(config) => config.to_toml(),
        }
    }

    pub fn listen(&self) -> String {
        match self {
            Config::Mds(config) => config.listen.clone(),
            Config::Osd(config) => config.listen.clone(),
            Config::Gateway(config) => config.nbd_listen.to_string(),
            Config::Api(config) => config.listen.to_string(),
        }
    }

    pub fn credentials(&self) -> Option<&Path> {
        match self {
            Config::Mds(config) => config.credentials.as_deref(),
            Config::Osd(config) => config.credentials.as_deref(),
            Config::Gateway(config) => config.credentials.as_deref(),
            Config::Api(config) => config.credentials.as_deref(),
        }
    }
}

/// Lists a directory in order. One that cannot be read counts as empty.
pub fn entries(directory: &Path) -> BTreeSet<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn listed_configs(root: &Path) -> Option<Vec<(String, PathBuf)>> {
    let layout = Layout::new(root).ok()?;
    let services = ClusterFile::load(&layout).ok()??.services();
    Some(services.into_iter().map(|service| (service.to_string(), layout.config(service))).collect())
}

fn found_configs(root: &Path) -> Vec<(String, PathBuf)> {
    let candidates = entries(root).into_iter().filter_map(|path| {
        let name = path.file_name()?.to_str()?;
        Some(match name.strip_suffix(".toml") {
            Some(stem) => (stem.to_owned(), path.clone()),
            None => (name.to_owned(), path.join("config.toml")),
        })
    });
    candidates.filter(|(_, config)| config.is_file()).collect()
}

fn add_secret_files(table: &toml::Table, files: &mut BTreeSet<PathBuf>) {
    for (key, value) in table {
        match value {
            toml::Value::Table(inner) => add_secret_files(inner, files),
            // The API writes it at its first start.
            toml::Value::String(path) if key == "openrc" && !Path::new(path).exists() => {}
            toml::Value::String(path) if SECRET_KEYS.contains(&key.as_str()) => files.extend([path.into()]),
            _ => {}
        }
    }
}
