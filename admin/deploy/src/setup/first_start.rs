//! Decides whether a metadata node may start on an empty data directory. A missing mount looks like a first start, so each node is
//! recorded outside its data directory, as a line `mds.ID CLUSTER`.
//!
//! A node with credentials also needs the line `new CLUSTER`, which `ashlar init` writes. Earlier versions recorded nothing, and all
//! other credentials come from a cluster that exists already.

use crate::config::MdsConfig;
use crate::error::DeployError;
use crate::keyring::Keyring;
use ashlar_trust::{Credentials, Role};
use ashlar_types::{ClusterId, MdsId};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Kept beside the credentials, the only place outside the state directory where the systemd unit may write.
const FILE_NAME: &str = "mds-started";
const NEW: &str = "new";
/// Stands for the cluster of a configuration that names none.
const ANY_CLUSTER: &str = "-";

/// Lets the metadata nodes that use this keyring create the cluster.
pub fn permit(keyring: &Keyring, cluster: ClusterId) -> Result<(), DeployError> {
    Ok(ashlar_trust::write_private(&file_of(keyring), format!("{NEW} {cluster}\n").as_bytes())?)
}

/// Whether `init` has written this keyring, and no node has started with it.
pub fn is_unused(keyring: &Keyring) -> bool {
    std::fs::read_to_string(file_of(keyring)).is_ok_and(|text| text.starts_with(NEW) && text.lines().count() == 1)
}

fn file_of(keyring: &Keyring) -> PathBuf {
    keyring.path(Role::Mds).with_file_name(FILE_NAME)
}

/// The files in which one node may be recorded.
#[derive(Debug)]
pub struct Record {
    node: String,
    cluster: String,
    needs_permit: bool,
    /// In order of preference.
    files: Vec<PathBuf>,
}

impl Record {
    pub fn of(config: &MdsConfig, config_file: &Path) -> Result<Record, DeployError> {
        let cluster = match &config.credentials {
            Some(path) => Credentials::load(path)?.identity().cluster.to_string(),
            None => config.cluster.as_deref().unwrap_or(ANY_CLUSTER).to_ascii_lowercase(),
        };
        let beside = |path: &Path| {
            let mut name = path.file_name()?.to_owned();
            name.push(".started");
            Some(path.with_file_name(name))
        };
        let shared = config.credentials.as_ref().map(|path| path.with_file_name(FILE_NAME));
        let needs_permit = shared.is_some();
        // The configuration may come through a pipe.
        let own = beside(config_file).filter(|_| config_file.is_file() && !config_file.starts_with("/dev/stdin"));
        let files = [shared, own, beside(&config.data_dir)].into_iter().flatten().collect();
        Ok(Record { node: MdsId(config.id).to_string(), cluster, needs_permit, files })
    }

    /// Returns the reason why this is not the node's first start, if there is one.
    pub fn objection(&self) -> Result<Option<String>, DeployError> {
        let Record { node, cluster, .. } = self;
        if let Some(file) = self.find(node)? {
            let file = file.display();
            return Ok(Some(format!(
                "{node} has run before; if you intend to discard the cluster and all its volumes, delete the node's \
                 line in {file}"
            )));
        }
        if self.needs_permit && self.find(NEW)?.is_none() {
            let file = self.files[0].display();
            return Ok(Some(format!("If this cluster has never run, add the line `{NEW} {cluster}` to {file}")));
        }
        Ok(None)
    }

    /// Records the node in the first file that is writable. Returns false if none is.
    pub fn write(&self) -> Result<bool, DeployError> {
        let line = format!("{} {}\n", self.node, self.cluster);
        Ok(self.find(&self.node)?.is_some() || self.files.iter().any(|file| append(file, &line).is_ok()))
    }

    fn find(&self, subject: &str) -> Result<Option<&Path>, DeployError> {
        let is_ours = |cluster: &str| cluster == self.cluster || cluster == ANY_CLUSTER || self.cluster == ANY_CLUSTER;
        for file in &self.files {
            let text = match std::fs::read_to_string(file) {
                Ok(text) => text,
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                Err(source) => return Err(DeployError::File { action: "read", path: file.clone(), source }),
            };
            let mut lines = text.lines().filter_map(|line| line.trim().split_once(' '));
            if lines.any(|(first, cluster)| first == subject && is_ours(cluster)) {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }
}

/// Appends, because nodes that share credentials may start at the same time.
fn append(path: &Path, line: &str) -> io::Result<()> {
    let is_unterminated = std::fs::read(path).is_ok_and(|bytes| bytes.last().is_some_and(|last| *last != b'\n'));
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(format!("{}{line}", if is_unterminated { "\n" } else { "" }).as_bytes())?;
    file.sync_all()?;
    File::open(std::path::absolute(path)?.parent().unwrap_or(Path::new("/")))?.sync_all()
}
