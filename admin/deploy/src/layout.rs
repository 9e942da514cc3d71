//! The folder of a one-machine cluster: which file is where.

use crate::error::DeployError;
use ashlar_system::private_file::create_directories;
use ashlar_types::{MdsId, OsdId};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// A daemon of the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Mds(MdsId),
    Osd(OsdId),
    /// By number, from 1.
    Gateway(u8),
    Api,
}

impl Service {
    /// The subcommand that runs it.
    pub fn subcommand(self) -> &'static str {
        match self {
            Service::Mds(_) => "mds",
            Service::Osd(_) => "osd",
            Service::Gateway(_) => "gateway",
            Service::Api => "api",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Service::Mds(id) => write!(f, "{id}"),
            Service::Osd(id) => write!(f, "{id}"),
            // Every folder has it, and had it when there was no other.
            Service::Gateway(1) => f.write_str("gateway"),
            Service::Gateway(number) => write!(f, "gateway.{number}"),
            Service::Api => f.write_str("api"),
        }
    }
}

/// The paths below one cluster's folder; absolute, so that daemons don't depend on where they are started.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
}

impl Layout {
    pub fn new(root: &Path) -> Result<Layout, DeployError> {
        let root = std::path::absolute(root).map_err(|source| DeployError::File {
            action: "find",
            path: root.into(),
            source,
        })?;
        Ok(Layout { root })
    }

    /// The cluster directory in which `up` has written this configuration file, if it has.
    pub fn around_config(path: &Path) -> Option<Layout> {
        let path = std::path::absolute(path).ok().filter(|path| path.ends_with("config.toml"))?;
        let layout = Layout { root: path.parent()?.parent()?.to_owned() };
        // The root of a host has `/run/lock` too, as a directory.
        (layout.lock_file().is_file() || layout.cluster_file().is_file()).then_some(layout)
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    pub fn site_file(&self) -> PathBuf {
        self.root.join("site.toml")
    }

    /// Held by the one command that is changing the folder.
    pub fn lock_file(&self) -> PathBuf {
        self.root.join("run/lock")
    }

    /// Held by `up --foreground`.
    pub fn supervisor_file(&self) -> PathBuf {
        self.root.join("run/up.pid")
    }

    /// Where a daemon keeps its configuration and its data.
    pub fn folder(&self, service: Service) -> PathBuf {
        self.root.join(service.to_string())
    }

    pub fn config(&self, service: Service) -> PathBuf {
        self.folder(service).join("config.toml")
    }

    pub fn mds_data(&self, id: MdsId) -> PathBuf {
        self.folder(Service::Mds(id)).join("data")
    }

    pub fn osd_disk(&self, id: OsdId) -> PathBuf {
        self.folder(Service::Osd(id)).join("disk")
    }

    pub fn osd_cache(&self, id: OsdId) -> PathBuf {
        self.folder(Service::Osd(id)).join("cache")
    }

    /// How clients sign in to the volume API.
    pub fn openrc(&self) -> PathBuf {
        self.root.join("openrc")
    }

    /// The key with which the volume API seals the keys of encrypted volumes. It is unrelated to
    /// `credentials/master-keys`. Scripts copy and replace it under its released name, so that is the file, unless the
    /// operator has renamed it.
    pub fn master_key(&self) -> PathBuf {
        let (released, clearer) = (self.root.join("master-key"), self.api_master_key());
        if clearer.exists() && !released.exists() { clearer } else { released }
    }

    /// A link to [`Layout::master_key`], whose name says what it is.
    pub fn api_master_key(&self) -> PathBuf {
        self.root.join("api-master-key")
    }

    /// Where the volume API keeps backups; made if it isn't there.
    pub fn backups(&self) -> Result<PathBuf, DeployError> {
        let path = self.root.join("backups");
        // One that exists may be shared with a group. The repository protects what it holds.
        if path.exists() { Ok(path) } else { make_private_directory(&path).map(|()| path) }
    }

    pub fn log(&self, service: Service) -> PathBuf {
        self.root.join("logs").join(format!("{service}.log"))
    }

    pub fn pid_file(&self, service: Service) -> PathBuf {
        self.root.join("run").join(format!("{service}.pid"))
    }

    /// Exists while a daemon is meant to be down (`osd kill`), so that nobody restarts it.
    pub fn stopped_file(&self, service: Service) -> PathBuf {
        self.root.join("run").join(format!("{service}.stopped"))
    }

    /// Makes the folders that everything else needs. Other users may enter the root, because a hypervisor has to reach
    /// the gateway's sockets.
    pub fn make_folders(&self) -> Result<(), DeployError> {
        let path = self.root.join("run");
        create_directories(&path).map_err(|source| DeployError::File { action: "create directory", path, source })?;
        make_private_directory(&self.root.join("logs"))
    }
}

/// Creates it if it is missing.
pub(crate) fn make_private_directory(path: &Path) -> Result<(), DeployError> {
    let made = create_directories(path).and_then(|()| match ashlar_trust::make_private(path) {
        // It is another user's, such as a share that is linked here, and that user decides.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        result => result,
    });
    made.map_err(|source| DeployError::File { action: "create directory", path: path.to_owned(), source })
}
