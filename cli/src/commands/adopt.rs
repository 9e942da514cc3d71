//! `ashlar osd adopt`: writes the configuration of OSDs whose disks are in this host. It never writes to a disk, and
//! checks all disks before it changes anything.

use super::disk::distinct;
use super::{host, osd_set};
use crate::args::OsdAdoptArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use crate::placement;
use ashlar_deploy::config::{ConfigFile as _, OsdDaemonConfig};
use ashlar_deploy::disk::inventory::{self, State};
use ashlar_deploy::disk::names::is_same;
use ashlar_deploy::disk::{self, NewDisk, grant, guard};
use ashlar_deploy::host_folder::{HostFile, HostFolder};
use ashlar_deploy::keyring::Keyring;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::osd_journal::Journal;
use ashlar_deploy::setup::{hosts, services, systemd};
use ashlar_deploy::{DeployError, cluster};
use ashlar_system::account::Account;
use ashlar_trust::{Credentials, Role};
use ashlar_types::layout::OsdChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, OsdId};
use ashlar_wire_control::ControlClientError::Denied;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

struct Adoption<'a> {
    control: &'a Control,
    folder: &'a HostFolder,
    own: HostFile,
    view: ClusterView,
    assigned: BTreeMap<OsdId, String>,
}

pub async fn run(control: &Control, place: &Place, args: OsdAdoptArgs) -> Result<Output, CliError> {
    let folder = place.host_for("`osd adopt`")?;
    if args.start {
        systemd::check(folder, &["osd-1"])?;
    }
    let lock = folder.lock()?;
    let assigned = match host::assignments(control).await {
        // Older metadata nodes show them only to administrators.
        Err(CliError::Control(Denied { .. })) => BTreeMap::new(),
        found => found?,
    };
    let adoption = Adoption { control, folder, own: folder.load()?, view: control.view().await?, assigned };
    let paths = if args.disk.is_empty() { adoption.find_disks()? } else { distinct(&args.disk)? };
    let mut checked: Vec<(OsdDaemonConfig, bool)> = Vec::new();
    for path in &paths {
        let (config, is_new) = adoption.check(path).await?;
        if let Some((first, _)) = checked.iter().find(|(other, _)| other.osd == config.osd) {
            let what = format!("{}, and so does {}; name only one with --disk", config.osd, first.disk.display());
            return Err(guard::refusal(path, &what).into());
        }
        checked.push((config, is_new));
    }
    let (mut lines, mut values) = (Vec::new(), Vec::new());
    for (config, adopted) in &checked {
        let daemon = format!("osd-{}", config.osd.0);
        if *adopted {
            adoption.claim(config.osd).await?;
            folder.replace_config(&daemon, &config.to_toml())?;
        }
        if let Some(account) = Account::inherited_from(folder.keyring().directory()) {
            grant::grant_new(config, account)?;
        }
        let done = if *adopted { "was adopted" } else { "is already set up on this host" };
        let next =
            if args.start { String::new() } else { format!(" Start it with `{}`.", folder.start_command(&daemon)) };
        lines.push(format!("{} on {} {done}.{next}", config.osd, config.disk.display()));
        values.push(AdoptedJson {
            osd: config.osd.0,
            disk: config.disk.clone(),
            adopted: *adopted,
            started: args.start,
        });
    }
    drop(lock);
    if args.start {
        let ids: Vec<OsdId> = checked.iter().map(|(config, _)| config.osd).collect();
        lines.push(format!("Enabled and running: {}.", services::start_osds(control.client(), &ids).await?.join(", ")));
    }
    Ok(Output::new(lines.join("\n"), values))
}

impl Adoption<'_> {
    fn find_disks(&self) -> Result<Vec<PathBuf>, CliError> {
        let mut disks = inventory::list()?;
        disks.retain(|disk| {
            matches!(disk.state, State::Osd(cluster, id) if cluster == self.view.cluster && !guard::is_removed(&self.view, id))
        });
        if disks.is_empty() {
            let what = "no disk of this host holds an OSD of this cluster; see `ashlar disk list`, and name a partition \
                        or a file with --disk";
            return Err(CliError::NotFound { what: what.into() });
        }
        Ok(disks.into_iter().map(|disk| disk.path).collect())
    }

    /// The host that the cluster lets run this OSD. It is empty if any host may, as after a restore of the metadata.
    fn host_of(&self, id: OsdId) -> &str {
        self.assigned.get(&id).unwrap_or(&self.view.osds[&id].host)
    }

    /// Returns the OSD's configuration, and whether that has yet to be written.
    async fn check(&self, path: &Path) -> Result<(OsdDaemonConfig, bool), CliError> {
        let refused = |what: String| CliError::from(guard::refusal(path, &what));
        let size = disk::bytes(path).map_err(|source| CliError::File { action: "open", path: path.into(), source })?;
        let superblock = guard::superblock(path)?;
        let superblock = superblock.ok_or_else(|| refused("no OSD; `ashlar osd create` formats a new one".into()))?;
        let (cluster, id) = (superblock.identity.cluster, superblock.identity.osd);
        if cluster != self.view.cluster {
            return Err(refused(format!("{id} of another cluster ({cluster}); adopt it on a host of that cluster")));
        }
        if guard::is_removed(&self.view, id) {
            return Err(refused(format!("{id}, which was removed from the cluster and cannot return")));
        }
        let unknown = || refused(format!("{id}, which the metadata does not know; see docs/guide/recover.md"));
        let info = self.view.osds.get(&id).ok_or_else(unknown)?;

        let present = Journal(self.folder).finished((cluster, id));
        if let Some(config) = &present
            && let Some(found) = ashlar_osd::locate(config).ok().filter(|at| disk::owner(at) == Some((cluster, id)))
        {
            if !is_same(&found, path) {
                return Err(refused(format!("{id}, and so does {}, which this host uses for it", found.display())));
            }
            if config.host == self.host_of(id) && has_credentials(config) {
                return Ok((config.clone(), false));
            }
        }
        if info.up {
            return Err(refused(format!("{id}, which is running on {}; stop it there first", info.host)));
        }
        let host = self.own.name.to_string();
        let config = OsdDaemonConfig {
            disk: path.into(),
            mds: cluster::mds_addresses(self.control).await?,
            credentials: Keyring::of(self.control.client())
                .map(|keyring| keyring.provide(Role::Osd, &host))
                .transpose()?,
            listen: SocketAddr::new(self.own.storage_address, 0).to_string(),
            advertise: None,
            host,
            capacity: Some(superblock.capacity).filter(|capacity| *capacity != size / 4096 * 4096),
            ..present.unwrap_or_else(|| OsdDaemonConfig::new(path, id, cluster, Vec::new()))
        };
        // This opens the disk as the OSD will, and writes nothing.
        disk::check(config.clone(), NewDisk { bytes: None, preallocate: false, force: true }).await?;
        Ok((config, true))
    }

    /// Tells the cluster that the disk is in this host, and so in this host's rack and zone.
    async fn claim(&self, id: OsdId) -> Result<(), CliError> {
        let name = self.own.name.as_str();
        if !["", name].contains(&self.host_of(id)) {
            hosts::assign(self.control, name, id).await.map_err(|error| match error {
                DeployError::Control(Denied { .. }) => CliError::Precondition {
                    what: format!(
                        "{id} belongs to {}; run `ashlar host assign {name} {id}` on a host with the admin role, and \
                         then this command again",
                        self.host_of(id)
                    ),
                },
                other => other.into(),
            })?;
        }
        if ["", name].contains(&self.view.osds[&id].host.as_str()) {
            return Ok(());
        }
        let neighbour = self.view.osds.values().find(|osd| osd.host == name);
        let here = neighbour.map(|osd| placement::place(&self.view, osd.id)).unwrap_or_default();
        let rack = self.own.rack.as_ref().map_or(here.rack, Name::to_string);
        let zone = self.own.zone.as_ref().map_or(here.zone, Name::to_string);
        let before = placement::place(&self.view, id);
        if (&before.rack, &before.zone) == (&rack, &zone) {
            return Ok(());
        }
        match osd_set::set(self.control, id, OsdChange::Place { rack, zone }).await {
            Err(CliError::Control(Denied { .. })) => {
                note(&format!(
                    "{id} keeps the rack and zone of its previous host; correct them with `ashlar osd place`."
                ));
                Ok(())
            }
            placed => placed,
        }
    }
}

/// A configuration that was copied from another host names credentials that are missing here, or are not that host's.
fn has_credentials(config: &OsdDaemonConfig) -> bool {
    let fits = |path: &PathBuf| Credentials::load(path).is_ok_and(|own| own.identity().name.as_str() == config.host);
    config.credentials.as_ref().is_none_or(fits)
}

#[derive(Serialize)]
struct AdoptedJson {
    osd: u32,
    disk: PathBuf,
    /// False if this host had its configuration already.
    adopted: bool,
    started: bool,
}
