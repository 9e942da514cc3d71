//! `ashlar mds add`: adds a metadata node to the group, and sets it up if it is to run on this host.

use crate::cluster;
use crate::config::{self, ConfigFile as _, MdsConfig};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::keyring::Keyring;
use crate::place::Place;
use crate::progress::note;
use crate::setup::enrol::joining_config;
use crate::setup::{services, systemd};
use crate::up::site::Site;
use ashlar_system::FOLDER_DEFAULT;
use ashlar_trust::Role;
use ashlar_types::MdsId;
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_wire_control::ControlClient;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct AddOptions {
    pub id: MdsId,
    pub address: String,
    pub data_dir: Option<PathBuf>,
    pub start: bool,
}

/// How far the new node has been set up.
#[derive(Debug)]
pub enum Setup {
    /// The operator has to save the configuration on the node's host.
    Manual,
    Saved(HostFolder),
    Started {
        unit: String,
    },
}

pub async fn add(
    control: &ControlClient,
    place: &Place,
    options: AddOptions,
) -> Result<(MdsConfig, Setup), DeployError> {
    let AddOptions { id, address, data_dir, start } = options;
    // The node is to run on this machine if it has that address, and the CA's key.
    let is_here = UdpSocket::bind(address.as_str()).is_ok();
    let own_keys =
        Keyring::of(control).filter(|keyring| is_here && (keyring.authority().exists() || keyring.is_of_witness()));
    let is_free =
        |path: PathBuf| !path.exists() || config::read::<MdsConfig>(&path).is_ok_and(|old| old.join && old.id == id.0);
    let own_folder = match place {
        Place::Host(folder) if own_keys.is_some() && is_free(folder.config("mds")) => Some(folder),
        _ => None,
    };
    if start {
        systemd::check(place.host_for("--start")?, &["mds"])?;
        if own_folder.is_none() {
            let what = format!(
                "cannot use --start: run this on the host at {address}, which needs the mds role and must not have \
                 another node's mds.toml"
            );
            return Err(DeployError::Usage { what });
        }
    }
    let _lock = own_folder.map(HostFolder::lock).transpose()?;
    let usual = HostFolder::new(Path::new(FOLDER_DEFAULT))?;
    let data_dir = data_dir.unwrap_or_else(|| own_folder.unwrap_or(&usual).data().join("mds"));
    let credentials = control.credentials().map(|_| own_keys.unwrap_or(usual.keyring()).path(Role::Mds));
    let saved = own_folder.and_then(|folder| config::read::<MdsConfig>(&folder.config("mds")).ok());
    if saved.is_none()
        || !cluster::mds_nodes(control).await?.iter().any(|node| node.id == id && node.address == address)
    {
        control.request(ControlRequest::MdsAdd { node: id, address: address.clone() }).await?;
    }
    // The node is added, so its configuration must be printed in any case.
    if let Err(error) = record_nodes(place, &cluster::mds_nodes(control).await?) {
        note(&format!("ashlar: {}; the next `ashlar up` records the node's address", error.one_line()));
    }
    let config = saved.unwrap_or(joining_config(control, id, &address, data_dir, credentials).await?);
    let Some(folder) = own_folder else { return Ok((config, Setup::Manual)) };
    folder.write_config("mds", &config.to_toml())?;
    folder.set_mds(&cluster::mds_addresses(control).await?)?;
    if !start {
        return Ok((config, Setup::Saved(folder.clone())));
    }
    Ok((config, Setup::Started { unit: services::start_mds(control, folder).await? }))
}

/// Lets a directory of `up` reach the cluster without its own node.
fn record_nodes(place: &Place, nodes: &[MdsNode]) -> Result<(), DeployError> {
    let Place::Folder(_) = place else { return Ok(()) };
    let (layout, mut cluster) = Place::local(Some(place.clone()), "mds add")?;
    Site::record_nodes(&layout, &mut cluster, nodes)
}
