//! The folder of one host of a cluster, as `ashlar init` and `ashlar join` make it: `host.toml`, credentials, and a configuration file for each
//! daemon. Those are the operator's once they are written: only their list of metadata nodes is ever changed.

use crate::cluster_file::{from_toml, replace_file, to_toml};
use crate::error::CliError;
use crate::keyring::Keyring;
use ashlar_types::Name;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub const FOLDER_DEFAULT: &str = "/etc/ashlar";
const DATA_DEFAULT: &str = "/var/lib/ashlar";
const HOST_FILE: &str = "host.toml";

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
    pub fn new(root: &Path) -> Result<HostFolder, CliError> {
        let absolute = std::path::absolute(root);
        absolute.map(HostFolder).map_err(|source| CliError::File { action: "find", path: root.into(), source })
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

    pub fn load(&self) -> Result<HostFile, CliError> {
        read(&self.0.join(HOST_FILE))
    }

    pub fn save(&self, host: &HostFile) -> Result<(), CliError> {
        replace_file(&self.0.join(HOST_FILE), &to_toml(host))
    }

    /// Before something is asked of the cluster that can't be taken back.
    pub fn check_writable(&self) -> Result<(), CliError> {
        let checked = std::fs::create_dir_all(&self.0)
            .and_then(|()| Ok(rustix::fs::access(&self.0, rustix::fs::Access::WRITE_OK)?));
        checked.map_err(|source| CliError::File { action: "write to", path: self.0.clone(), source })
    }

    /// `daemon`: as `mds` or `osd-3`.
    pub fn config(&self, daemon: &str) -> PathBuf {
        self.0.join(format!("{daemon}.toml"))
    }

    /// One that is there stays.
    pub fn write_config(&self, daemon: &str, text: &str) -> Result<(), CliError> {
        let path = self.config(daemon);
        if path.exists() { Ok(()) } else { replace_file(&path, text) }
    }

    pub fn start_command(&self, daemon: &str) -> String {
        if self.is_default() {
            return format!("systemctl enable --now ashlar-{}", daemon.replace('-', "@"));
        }
        let kind = daemon.split_once('-').map_or(daemon, |(kind, _)| kind);
        format!("ashlar {kind} --config {}", self.config(daemon).display())
    }

    /// Corrects the key `mds` in `host.toml`, and in the files of the daemons that have their credentials from here.
    pub fn set_mds(&self, mds: &[String]) -> Result<(), CliError> {
        let failed = |source| CliError::File { action: "read", path: self.0.clone(), source };
        let mds = toml::Value::from(mds.to_vec());
        for entry in std::fs::read_dir(&self.0).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.extension().is_none_or(|extension| extension != "toml") {
                continue;
            }
            let mut table: toml::Table = read(&path)?;
            let credentials = table.get("credentials").and_then(toml::Value::as_str).map(Path::new);
            let is_ours = path.ends_with(HOST_FILE) || credentials.is_some_and(|file| file.starts_with(&self.0));
            if is_ours && table.insert("mds".into(), mds.clone()).is_some_and(|old| old != mds) {
                replace_file(&path, &to_toml(&table))?;
            }
        }
        Ok(())
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, CliError> {
    let text = std::fs::read_to_string(path);
    from_toml(path, &text.map_err(|source| CliError::File { action: "read", path: path.into(), source })?)
}
