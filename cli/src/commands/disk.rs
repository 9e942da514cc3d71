//! `ashlar osd create`: makes a disk an OSD's.

use super::{mds, osd_set};
use crate::args::OsdCreateArgs;
use crate::cluster_file::replace_file;
use crate::config::ConfigFile as _;
use crate::config::{self, OsdDaemonConfig};
use crate::control::Control;
use crate::disk::{self, NewDisk};
use crate::error::CliError;
use crate::keyring::Keyring;
use crate::layout::{Layout, Service};
use crate::output::Output;
use crate::place::Place;
use crate::up::host_name;
use ashlar_trust::Role;
use ashlar_types::control::ControlRequest;
use ashlar_types::{ClusterId, OsdId};
use serde::Serialize;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;

pub async fn create(control: &Control, place: &Place, mut args: OsdCreateArgs) -> Result<Output, CliError> {
    let absolute = |source| CliError::File { action: "find", path: args.disk.clone(), source };
    let path = std::path::absolute(&args.disk).map_err(absolute)?;
    if let (false, Some((cluster, osd))) = (args.wipe, disk::owner(&path)) {
        let what = format!("disk {} holds {osd} of cluster {cluster}; --wipe destroys it", path.display());
        return Err(CliError::Conflict { what });
    }
    // Without a host's folder an example; where it listens only its machine knows.
    let (mut listen, mut nodes) = ("127.0.0.1:0".to_owned(), place.mds_addresses()?);
    if let Place::Host(folder) = place {
        folder.check_writable()?;
        let own = folder.load()?;
        (args.rack, args.zone) = (args.rack.or(own.rack), args.zone.or(own.zone));
        args.host = args.host.or(Some(own.name.into()));
        (listen, nodes) = (SocketAddr::new(own.storage_address, 0).to_string(), mds::addresses(control).await?);
    }
    let host = args.host.clone().unwrap_or_else(host_name);
    let credentials = Keyring::of(control).map(|keyring| keyring.provide(Role::Osd, &host)).transpose()?;
    let cluster = control.view().await?.cluster;
    let config = OsdDaemonConfig::new(path.clone(), OsdId(0), cluster, nodes);
    let config = OsdDaemonConfig { listen, credentials, host: host.clone(), ..config };
    let new = NewDisk { bytes: args.size, preallocate: args.preallocate, force: args.wipe };
    disk::check(config.clone(), new).await?;
    let (id, cluster) = control.osd_create(host).await?;
    check_id_is_new(place, id, cluster)?;
    if let Err(failure) = osd_set::describe_new(control, id, args.rack, args.zone, args.class, args.weight).await {
        // It would be in every list as one that never started.
        control.ask(ControlRequest::OsdRemove { osd: id }).await?;
        return Err(failure);
    }
    let config = OsdDaemonConfig { osd: id, cluster, ..config };
    disk::prepare(config.clone(), new).await?;
    let way = match place {
        Place::Host(folder) => {
            let daemon = format!("osd-{}", id.0);
            replace_file(&folder.config(&daemon), &config.to_toml())?;
            format!("this is saved as {}; run `{}`", folder.config(&daemon).display(), folder.start_command(&daemon))
        }
        _ => "save this, correct the addresses, and run `ashlar osd --config FILE`".to_owned(),
    };
    let text = format!("# {id} of cluster {cluster}: {way}.\n{}", config.to_toml());
    Ok(Output::new(
        text,
        CreatedOsdJson { osd: id.0, disk: path, config: config.to_json(), config_toml: config.to_toml() },
    ))
}

/// Refuses an id that an OSD of this host has already, which only outdated metadata gives out.
fn check_id_is_new(place: &Place, id: OsdId, cluster: ClusterId) -> Result<(), CliError> {
    let path = match place {
        Place::Host(folder) => folder.config(&format!("osd-{}", id.0)),
        Place::Folder(folder) => Layout::new(folder)?.config(Service::Osd(id)),
        Place::Addresses(_) => return Ok(()),
    };
    match config::read::<OsdDaemonConfig>(&path) {
        Ok(present) if (present.cluster, present.osd) == (cluster, id) => Err(CliError::OsdIdUsed { id }),
        _ => Ok(()),
    }
}

#[derive(Serialize)]
struct CreatedOsdJson {
    osd: u32,
    disk: PathBuf,
    config: Value,
    config_toml: String,
}
