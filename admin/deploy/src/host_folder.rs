//! The folder of one host of a cluster, as `ashlar init` and `ashlar join` make it: `host.toml`, credentials, and a configuration file for each
//! daemon. Those are the operator's once they are written: commands change only their addresses and the host's name.

use crate::cluster_file::{from_toml, to_toml};
use crate::error::DeployError;
use crate::keyring::Keyring;
use crate::setup::systemd;
use ashlar_system::account::{self, Account};
use ashlar_system::private_file::{create_directories, write_readable};
use ashlar_system::{DATA_DEFAULT, FOLDER_DEFAULT};
use ashlar_trust::known_nodes;
use ashlar_types::Name;
use rustix::fs::{Access, FlockOperation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const HOST_FILE: &str = "host.toml";
/// The name of `host.toml` among [`HostFolder::tables`].
const HOST: &str = "host";
/// The configuration keys whose value can be the host's name.
pub const NAME_KEYS: [&str; 3] = ["name", "host", "gateway"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostFile {
    /// 32 hexadecimal digits.
    pub cluster: String,
    pub name: Name,
    /// `HOST:PORT` each.
    pub mds: Vec<String>,
    /// This and the following: for `osd create`.
    pub storage_address: IpAddr,
    pub rack: Option<Name>,
    pub zone: Option<Name>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostFolder(PathBuf);

impl HostFolder {
    pub fn new(root: &Path) -> Result<HostFolder, DeployError> {
        let absolute = std::path::absolute(root);
        absolute.map(HostFolder).map_err(|source| DeployError::File { action: "find", path: root.into(), source })
    }

    /// If a host has been set up there.
    pub fn at(root: &Path) -> Option<HostFolder> {
        HostFolder::new(root).ok().filter(|_| root.join(HOST_FILE).exists())
    }

    pub fn root(&self) -> &Path {
        &self.0
    }

    pub fn is_default(&self) -> bool {
        self.0 == Path::new(FOLDER_DEFAULT)
    }

    pub fn data(&self) -> &Path {
        if self.is_default() { Path::new(DATA_DEFAULT) } else { &self.0 }
    }

    pub fn keyring(&self) -> Keyring {
        Keyring::below(&self.0)
    }

    pub fn load(&self) -> Result<HostFile, DeployError> {
        read(&self.0.join(HOST_FILE))
    }

    pub fn save(&self, host: &HostFile) -> Result<(), DeployError> {
        Ok(write_readable(&self.0.join(HOST_FILE), &to_toml(host))?)
    }

    /// Creates the directory if necessary, checks that it is writable, and excludes other setup commands until the
    /// result is dropped.
    pub fn lock(&self) -> Result<File, DeployError> {
        let failed = |source| DeployError::File { action: "write to", path: self.0.clone(), source };
        if self.is_default()
            && account::is_root()
            && let Some(account) = Account::of_daemons()
        {
            for (path, mode) in [(self.root(), 0o750), (self.data(), 0o750), (self.keyring().directory(), 0o700)] {
                let failed = |source| DeployError::File { action: "create", path: path.into(), source };
                account.provide_directory(path, mode).map_err(failed)?;
            }
        }
        create_directories(&self.0).map_err(failed)?;
        rustix::fs::access(&self.0, Access::WRITE_OK).map_err(|error| failed(error.into()))?;
        let directory = File::open(&self.0).map_err(failed)?;
        match rustix::fs::flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => {
                crate::progress::note(&format!(
                    "Waiting for another ashlar command that is changing {}.",
                    self.0.display()
                ));
                rustix::fs::flock(&directory, FlockOperation::LockExclusive)
            }
            locked => locked,
        }
        .map_err(|error| failed(error.into()))?;
        Ok(directory)
    }

    /// `daemon`: as `mds` or `osd-3`.
    pub fn config(&self, daemon: &str) -> PathBuf {
        self.0.join(format!("{daemon}.toml"))
    }

    /// One that is there stays.
    pub fn write_config(&self, daemon: &str, text: &str) -> Result<(), DeployError> {
        let path = self.config(daemon);
        if path.exists() { Ok(()) } else { Ok(write_readable(&path, text)?) }
    }

    pub fn replace_config(&self, daemon: &str, text: &str) -> Result<(), DeployError> {
        Ok(write_readable(&self.config(daemon), text)?)
    }

    pub fn start_command(&self, daemon: &str) -> String {
        if self.is_default() {
            return format!("systemctl enable --now {}", systemd::unit(daemon));
        }
        let kind = daemon.split_once('-').map_or(daemon, |(kind, _)| kind);
        format!("ashlar {kind} --config {}", self.config(daemon).display())
    }

    /// Corrects the key `mds` in `host.toml`, and in the files of the daemons that have their credentials from here.
    pub fn set_mds(&self, mds: &[String]) -> Result<(), DeployError> {
        known_nodes::save(&self.keyring().authority(), mds)?;
        let mds = toml::Value::from(mds.to_vec());
        for (name, mut table) in self.tables()? {
            if table.insert("mds".into(), mds.clone()).is_some_and(|old| old != mds) {
                self.replace_config(&name, &to_toml(&table))?;
            }
        }
        Ok(())
    }

    /// Changes the host's name in the daemons' files, and then in `host.toml`, which marks this step as complete.
    pub fn rename(&self, old: &Name, new: &Name) -> Result<(), DeployError> {
        let mut tables = self.tables()?;
        tables.sort_by_key(|(name, _)| name == HOST);
        for (name, mut table) in tables {
            let before = table.clone();
            for key in NAME_KEYS {
                if let Some(value) = table.get_mut(key).filter(|value| value.as_str() == Some(old.as_str())) {
                    *value = new.as_str().into();
                }
            }
            if table != before {
                self.replace_config(&name, &to_toml(&table))?;
            }
        }
        Ok(())
    }

    /// `host.toml` and the files of the daemons that have their credentials from here, by names such as `osd-3`.
    pub fn tables(&self) -> Result<Vec<(String, toml::Table)>, DeployError> {
        let failed = |source| DeployError::File { action: "read", path: self.0.clone(), source };
        let mut tables = Vec::new();
        for entry in std::fs::read_dir(&self.0).map_err(failed)? {
            let file = entry.map_err(failed)?.file_name();
            let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".toml")) else { continue };
            let table: toml::Table = read(&self.config(name))?;
            let credentials = table.get("credentials").and_then(toml::Value::as_str).map(Path::new);
            if name == HOST || credentials.is_some_and(|file| file.starts_with(&self.0)) {
                tables.push((name.to_owned(), table));
            }
        }
        tables.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(tables)
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, DeployError> {
    let text = std::fs::read_to_string(path);
    from_toml(path, &text.map_err(|source| DeployError::File { action: "read", path: path.into(), source })?)
}
