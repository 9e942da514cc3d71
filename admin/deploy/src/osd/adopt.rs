//! `ashlar osd adopt`: writes the configuration of OSDs whose disks are in this host. It never writes to a disk, and
//! checks all disks before it changes anything.

use crate::cluster;
use crate::config::{ConfigFile as _, OsdDaemonConfig};
use crate::disk::inventory::{self, State};
use crate::disk::names::{self, is_same};
use crate::disk::{self, NewDisk, grant, guard, offline};
use crate::error::DeployError;
use crate::host_folder::{HostFile, HostFolder};
use crate::keyring::Keyring;
use crate::progress::note;
use crate::setup::osd_journal::Journal;
use crate::setup::{hosts, services, systemd};
use ashlar_health::placement;
use ashlar_trust::{Credentials, Role};
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, Name, OsdId};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::ControlClientError::Denied;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct Options {
    /// Without any, all whole disks are searched.
    pub disks: Vec<PathBuf>,
    /// Drives on which to look for caches before the host's block devices are searched.
    pub caches: Vec<PathBuf>,
    pub start: bool,
}

#[derive(Debug)]
pub struct Report {
    /// Each OSD's configuration, and whether this command has written it.
    pub osds: Vec<(OsdDaemonConfig, bool)>,
    /// The units that were started.
    pub units: Vec<String>,
}

struct Adoption<'a> {
    control: &'a ControlClient,
    folder: &'a HostFolder,
    own: HostFile,
    view: ClusterView,
    assigned: BTreeMap<OsdId, String>,
    caches: Vec<PathBuf>,
}

pub async fn run(control: &ControlClient, folder: &HostFolder, options: Options) -> Result<Report, DeployError> {
    let Options { disks, caches, start } = options;
    if start {
        systemd::check(folder, &["osd-1"])?;
    }
    let lock = folder.lock()?;
    let assigned = hosts::assignments(control).await?;
    let (own, view) = (folder.load()?, cluster::view(control).await?);
    let adoption = Adoption { control, folder, own, view, assigned, caches };
    let paths = if disks.is_empty() { adoption.find_disks()? } else { names::distinct(&disks)? };
    let mut osds: Vec<(OsdDaemonConfig, bool)> = Vec::new();
    for path in &paths {
        for osd in adoption.osds_on(path)? {
            let (config, is_new) = adoption.check(path, osd).await?;
            if let Some((first, _)) = osds.iter().find(|(other, _)| other.osd == config.osd) {
                let what = format!("{}, and so does {}; name only one with --disk", config.osd, first.disk.display());
                return Err(guard::refusal(path, &what));
            }
            osds.push((config, is_new));
        }
    }
    for (config, is_new) in &osds {
        if *is_new {
            adoption.claim(config.osd).await?;
            folder.replace_config(&format!("osd-{}", config.osd.0), &config.to_toml())?;
        }
        grant::grant_new(folder, config, config.cache.iter().chain([&config.disk]))?;
    }
    drop(lock);
    let ids: Vec<OsdId> = osds.iter().map(|(config, _)| config.osd).collect();
    let units = if start { services::start_osds(control, &ids).await? } else { Vec::new() };
    Ok(Report { osds, units })
}

impl Adoption<'_> {
    fn find_disks(&self) -> Result<Vec<PathBuf>, DeployError> {
        let mut disks = inventory::list()?;
        disks.retain(|disk| {
            let State::Osd(cluster, ids) = &disk.state else { return false };
            *cluster == self.view.cluster && !ids.iter().all(|id| guard::is_removed(&self.view, *id))
        });
        if disks.is_empty() {
            let what = "no disk of this host holds an OSD of this cluster; see `ashlar disk list`, and name a partition \
                        or a file with --disk";
            return Err(DeployError::Precondition { what: what.into() });
        }
        Ok(disks.into_iter().map(|disk| disk.path).collect())
    }

    /// The host that the cluster lets run this OSD. It is empty if any host may, as after a restore of the metadata.
    fn host_of(&self, id: OsdId) -> &str {
        self.assigned.get(&id).unwrap_or(&self.view.osds[&id].host)
    }

    /// The OSDs to adopt from a drive. A removed one is left out, unless the drive has no other.
    fn osds_on(&self, path: &Path) -> Result<Vec<(ClusterId, OsdId)>, DeployError> {
        disk::bytes(path).map_err(|source| DeployError::File { action: "open", path: path.into(), source })?;
        let is_occupied = guard::osds_on(path)?.iter().any(|found| found.path == path);
        let (removed, live): (Vec<_>, Vec<_>) =
            disk::osds_with_disk_on(path).partition(|(_, id)| guard::is_removed(&self.view, *id));
        let what = match is_occupied {
            true => "only caches; name it with --cache, and the OSDs' disks with --disk",
            false => "no OSD; `ashlar osd create` formats a new one",
        };
        [live, removed].into_iter().find(|osds| !osds.is_empty()).ok_or_else(|| guard::refusal(path, what))
    }

    fn find_cache(
        &self,
        disk: &Path,
        osd: (ClusterId, OsdId),
        configured: Option<&PathBuf>,
    ) -> Result<PathBuf, DeployError> {
        match self.caches.iter().chain(configured).find(|path| ashlar_osd::find_cache(path, osd).is_ok()) {
            Some(path) => names::absolute(path),
            None => offline::search_cache(disk, osd).map(inventory::stable_name),
        }
    }

    /// Returns the OSD's configuration, and whether that has yet to be written.
    async fn check(&self, path: &Path, osd: (ClusterId, OsdId)) -> Result<(OsdDaemonConfig, bool), DeployError> {
        let (cluster, id) = osd;
        let refused = |what: String| guard::refusal(path, &what);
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
            && let Some(found) = ashlar_osd::locate(config).ok().filter(|at| disk::holds(at, osd))
        {
            if !is_same(&found, path) {
                return Err(refused(format!("{id}, and so does {}, which this host uses for it", found.display())));
            }
            if config.host == self.host_of(id) && has_credentials(config) && ashlar_osd::check_cache(config).is_ok() {
                return Ok((config.clone(), false));
            }
        }
        if info.up {
            return Err(refused(format!("{id}, which is running on {}; stop it there first", info.host)));
        }
        let configured = present.as_ref().and_then(|config| config.cache.as_ref());
        let cache = ashlar_osd::is_paired(path, osd).then(|| self.find_cache(path, osd, configured)).transpose()?;
        let store = offline::Source { disk: path.into(), osd: Some(id), cache: cache.clone() }.open()?;
        let superblock = guard::superblock(path, |at, len| store.read(at, len))?;
        let superblock = superblock.ok_or_else(|| refused(format!("{id}, which has no readable superblock")))?;
        let size = disk::bytes_of(path, osd).unwrap_or(0);
        let host = self.own.name.to_string();
        let config = OsdDaemonConfig {
            disk: path.into(),
            cache,
            mds: cluster::mds_addresses(self.control).await?,
            credentials: Keyring::of(self.control).map(|keyring| keyring.provide(Role::Osd, &host)).transpose()?,
            listen: SocketAddr::new(self.own.storage_address, 0).to_string(),
            advertise: None,
            host,
            capacity: Some(superblock.capacity).filter(|capacity| *capacity != size / 4096 * 4096),
            ..present.unwrap_or_else(|| OsdDaemonConfig::new(path, id, cluster, Vec::new()))
        };
        // This opens the disk as the OSD will, and writes nothing.
        disk::check(config.clone(), NewDisk { force: true, ..NewDisk::default() }).await?;
        Ok((config, true))
    }

    /// Tells the cluster that the disk is in this host, and so in this host's rack and zone.
    async fn claim(&self, id: OsdId) -> Result<(), DeployError> {
        let name = self.own.name.as_str();
        if !["", name].contains(&self.host_of(id)) {
            hosts::assign(self.control, name, id).await.map_err(|error| match error {
                DeployError::Control(Denied { .. }) => DeployError::Precondition {
                    what: format!(
                        "{id} belongs to {}; run `ashlar host assign {name} {id}` on a host with the admin role, and \
                         then this command again",
                        self.host_of(id)
                    ),
                },
                other => other,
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
        match self.control.request(ControlRequest::OsdSet { osd: id, change: OsdChange::Place { rack, zone } }).await {
            Err(Denied { .. }) => {
                note(&format!(
                    "{id} keeps the rack and zone of its previous host; correct them with `ashlar osd place`."
                ));
                Ok(())
            }
            placed => Ok(placed.map(drop)?),
        }
    }
}

/// A configuration that was copied from another host names credentials that are missing here, or are not that host's.
fn has_credentials(config: &OsdDaemonConfig) -> bool {
    let fits = |path: &PathBuf| Credentials::load(path).is_ok_and(|own| own.identity().name.as_str() == config.host);
    config.credentials.as_ref().is_none_or(fits)
}
