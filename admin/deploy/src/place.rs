//! Where a cluster is: in a folder of this machine, or behind the addresses of its metadata nodes.

use crate::cluster_file::{ClusterFile, GatewayEntry, MdsEntry};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::layout::{Layout, Service};
use crate::process::running;
use crate::up::{inventory, origin};
use ashlar_system::FOLDER_DEFAULT;
use ashlar_trust::{Role, local};
use std::path::{Path, PathBuf};

/// What `--cluster` and `$ASHLAR_CLUSTER` name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Of `ashlar up`.
    Folder(PathBuf),
    /// Of `ashlar init` or `ashlar join`.
    Host(HostFolder),
    /// `HOST:PORT` of metadata nodes.
    Addresses(Vec<String>),
}

#[derive(Debug, thiserror::Error)]
#[error("expected a cluster directory or HOST:PORT")]
pub struct PlaceError;

impl Place {
    /// Text with a `/`, and anything that isn't HOST:PORT, is a folder.
    pub fn parse(text: &str) -> Result<Place, PlaceError> {
        if text.trim().is_empty() {
            return Err(PlaceError);
        }
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        if !text.contains('/') && parts.iter().all(|part| is_address(part)) {
            return Ok(Place::Addresses(parts.into_iter().map(str::to_owned).collect()));
        }
        Ok(HostFolder::at(Path::new(text)).map_or_else(|| Place::Folder(PathBuf::from(text)), Place::Host))
    }

    /// The folder of `ashlar up`: `~/.ashlar`.
    pub fn default_folder() -> Result<PathBuf, DeployError> {
        match std::env::home_dir() {
            Some(home) if home.is_absolute() => Ok(home.join(".ashlar")),
            _ => Err(DeployError::NoHome),
        }
    }

    /// What `--cluster` says, else `$ASHLAR_CLUSTER` (empty is as good as unset), else the folder of `up`, or this host's if only that is there.
    pub fn or_default(place: Option<Place>) -> Result<Place, DeployError> {
        if let Some(place) = place {
            return Ok(place);
        }
        match std::env::var("ASHLAR_CLUSTER") {
            Ok(text) if !text.trim().is_empty() => {
                Place::parse(&text).map_err(|error| DeployError::Usage { what: format!("$ASHLAR_CLUSTER: {error}") })
            }
            _ => {
                let own = Place::default_folder();
                let host =
                    HostFolder::at(Path::new(FOLDER_DEFAULT)).filter(|_| !own.as_ref().is_ok_and(|own| own.exists()));
                host.map_or_else(|| own.map(Place::Folder), |host| Ok(Place::Host(host)))
            }
        }
    }

    /// The folder that `up` and `down` work on.
    pub fn folder_for(
        dir: Option<PathBuf>,
        place: Option<Place>,
        command: &'static str,
    ) -> Result<PathBuf, DeployError> {
        match (dir, Place::or_default(place)) {
            (Some(dir), _) if HostFolder::at(&dir).is_none() => Ok(dir),
            (Some(_), _) | (None, Ok(Place::Host(_))) => Err(DeployError::Usage {
                what: format!(
                    "`{command}` works only on a cluster of `ashlar up`; on a host of `ashlar init` or `ashlar join`, use systemctl"
                ),
            }),
            (None, Ok(Place::Folder(dir))) => Ok(dir),
            (None, Ok(Place::Addresses(_))) => Err(DeployError::NeedsFolder { command }),
            (None, Err(error)) => Err(error),
        }
    }

    /// The local folder and what it says of itself, for commands about this machine's processes.
    pub fn local(place: Option<Place>, command: &'static str) -> Result<(Layout, ClusterFile), DeployError> {
        let folder = Place::folder_for(None, place, command)?;
        open_folder(&folder)
    }

    /// The host's directory, for a command or an option that needs one.
    pub fn host_for(&self, what: &str) -> Result<&HostFolder, DeployError> {
        match self {
            Place::Host(folder) => Ok(folder),
            _ => Err(DeployError::Usage {
                what: format!(
                    "{what} needs the directory of `ashlar init` or `ashlar join`; select it with --cluster, usually {FOLDER_DEFAULT}"
                ),
            }),
        }
    }

    /// How to reach the metadata nodes.
    pub fn mds_addresses(&self) -> Result<Vec<String>, DeployError> {
        match self {
            Place::Addresses(addresses) => Ok(addresses.clone()),
            Place::Host(folder) => Ok(folder.load()?.mds),
            Place::Folder(folder) => {
                let (layout, cluster) = open_folder(folder)?;
                // Nodes that a person runs elsewhere have no pid file here; ours, when they are down, answer nobody.
                let is_ours = |mds: &&MdsEntry| layout.pid_file(Service::Mds(mds.id)).exists();
                let is_down = |mds: &MdsEntry| matches!(running(&layout.pid_file(Service::Mds(mds.id))), Ok(None));
                let ours: Vec<&MdsEntry> = cluster.mds.iter().filter(is_ours).collect();
                if ours.len() == cluster.mds.len() && ours.into_iter().all(is_down) {
                    if cluster.other_mds.is_empty() {
                        return Err(DeployError::Down { folder: folder.clone() });
                    }
                    return Ok([cluster.other_mds, cluster.mds.into_iter().map(|own| own.address).collect()].concat());
                }
                Ok(cluster.mds_addresses())
            }
        }
    }

    /// The file for a command that an administrator may give, or `role`. `None`: without TLS.
    pub fn credentials(&self, role: Role) -> Result<Option<PathBuf>, DeployError> {
        let found = match self {
            Place::Host(folder) => Some(folder.keyring().for_command(role)),
            Place::Folder(folder) => {
                let (layout, cluster) = open_folder(folder)?;
                cluster.keyring(&layout).map(|keyring| keyring.path(Role::Admin))
            }
            Place::Addresses(addresses) if addresses.iter().all(|at| local::loopback_port(at).is_some()) => {
                local::find(addresses)
            }
            Place::Addresses(_) => HostFolder::at(Path::new(FOLDER_DEFAULT)).map(|own| own.keyring().for_command(role)),
        };
        Ok(local::named().or(found))
    }

    /// The gateways of the folder, if this names one, and whether each runs.
    pub fn gateways(&self) -> Option<Vec<(GatewayEntry, bool)>> {
        let Place::Folder(folder) = self else { return None };
        let (layout, cluster) = open_folder(folder).ok()?;
        let runs = |service| matches!(running(&layout.pid_file(service)), Ok(Some(_)));
        Some(cluster.gateways().map(|(service, entry)| (entry.clone(), runs(service))).collect())
    }
}

fn open_folder(folder: &Path) -> Result<(Layout, ClusterFile), DeployError> {
    let layout = Layout::new(folder)?;
    let Some(cluster) = ClusterFile::load(&layout)? else {
        inventory::check_empty(&layout)?;
        return Err(DeployError::NoCluster { folder: folder.to_owned() });
    };
    inventory::check_identity(&layout, &cluster)?;
    origin::check_directory(&layout, &cluster)?;
    Ok((layout, cluster))
}

fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_and_addresses_are_told_apart() {
        let addresses = |list: &[&str]| Place::Addresses(list.iter().map(|s| (*s).to_owned()).collect());
        assert_eq!(Place::parse("host:7400").expect("address"), addresses(&["host:7400"]));
        assert_eq!(Place::parse("[::1]:7400, b:7401").expect("addresses"), addresses(&["[::1]:7400", "b:7401"]));
        assert_eq!(Place::parse("./host:7400").expect("folder"), Place::Folder("./host:7400".into()));
        assert_eq!(Place::parse("here").expect("folder"), Place::Folder("here".into()));
        assert_eq!(Place::parse("host:port").expect("folder"), Place::Folder("host:port".into()));
        assert!(Place::parse(" ").is_err());
    }
}
