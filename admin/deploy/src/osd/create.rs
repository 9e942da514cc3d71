//! `ashlar osd create`: formats disks as OSDs.

mod plan;

use crate::cluster;
use crate::config::{self, OsdDaemonConfig};
use crate::disk::{self, NewDisk, division, grant, guard};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::keyring::Keyring;
use crate::layout::{Layout, Service};
use crate::place::Place;
use crate::progress::note;
use crate::setup::osd_journal::Journal;
use crate::setup::{self, services, systemd};
use ashlar_osd::parts::Table;
use ashlar_trust::Role;
use ashlar_trust::hosts::host_name;
use ashlar_trust::plan::DefaultPool;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::OsdChange;
use ashlar_types::view::ClusterView;
use ashlar_types::{ClusterId, Name, OsdId};
use ashlar_wire_control::ControlClient;
use ashlar_wire_control::ControlClientError::Denied;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub struct Options {
    /// Without any, all available disks are used.
    pub disks: Vec<PathBuf>,
    pub osds_per_disk: Option<u8>,
    pub cache: Option<PathBuf>,
    /// Uses the available SSDs as caches of the rotating disks.
    pub auto_cache: bool,
    /// The size of each OSD's cache.
    pub cache_bytes: Option<u64>,
    /// The size of the disk files to create.
    pub bytes: Option<u64>,
    pub preallocate: bool,
    pub wipe: bool,
    pub host: Option<String>,
    pub rack: Option<Name>,
    pub zone: Option<Name>,
    pub class: Option<Name>,
    pub weight: u32,
    pub start: bool,
}

/// An OSD whose drives have been checked.
#[derive(Debug)]
pub struct Planned {
    pub disk: PathBuf,
    /// The size of the disk, or of the OSD's part of it.
    pub bytes: u64,
    /// The drive and the size of a new cache.
    pub cache: Option<(PathBuf, u64)>,
    pub stage: Stage,
    is_part: bool,
}

/// How far earlier commands have come with an OSD.
#[derive(Debug, PartialEq)]
pub enum Stage {
    New,
    /// It has an id, and may not be formatted.
    Pending(OsdId),
    Finished(Box<OsdDaemonConfig>),
}

impl Planned {
    pub fn exists(&self) -> bool {
        matches!(self.stage, Stage::Finished(_))
    }
}

#[derive(Debug, Default)]
pub struct Report {
    pub osds: Vec<(Planned, OsdDaemonConfig)>,
    /// The units that were started.
    pub units: Vec<String>,
    /// A sentence about the default pool, if the cluster was waiting for OSDs to create it.
    pub pool: Option<String>,
}

struct Creation<'a> {
    control: &'a ControlClient,
    place: &'a Place,
    /// Only a host of `init` or `join` has one.
    journal: Option<Journal<'a>>,
    view: ClusterView,
    options: Options,
    /// Lacks the drives and the id.
    template: OsdDaemonConfig,
}

/// Returns what [`run`] would create.
pub async fn plan(control: &ControlClient, place: &Place, options: Options) -> Result<Vec<Planned>, DeployError> {
    Creation::new(control, place, options).await?.plan().await
}

pub async fn run(control: &ControlClient, place: &Place, options: Options) -> Result<Report, DeployError> {
    if options.start {
        systemd::check(place.host_for("--start")?, &["osd-1"])?;
    }
    let lock = host_folder(place).map(HostFolder::lock).transpose()?;
    let mut creation = Creation::new(control, place, options).await?;
    let credentials = Keyring::of(control).map(|keyring| keyring.provide(Role::Osd, &creation.template.host));
    creation.template.credentials = credentials.transpose()?;
    let planned = creation.plan().await?;
    // Only the one drive of --cache can be a file that has yet to be created.
    let (drives, sizes): (Vec<PathBuf>, Vec<u64>) = planned.iter().filter_map(|osd| osd.cache.clone()).unzip();
    drives.first().map_or(Ok(()), |drive| division::provide_file(drive, &sizes))?;
    let mut report = Report::default();
    for osd in planned {
        let config = match &osd.stage {
            Stage::New => creation.format(&osd, None).await?,
            Stage::Pending(id) => creation.format(&osd, Some(*id)).await?,
            Stage::Finished(config) => (**config).clone(),
        };
        report.osds.push((osd, config));
    }
    drop(lock);
    if creation.options.start {
        let is_pool_wanted = setup::plan::read(control).await?.default_pool == DefaultPool::Wanted;
        let ids: Vec<OsdId> = report.osds.iter().map(|(_, config)| config.osd).collect();
        report.units = services::start_osds(control, &ids).await?;
        if is_pool_wanted {
            report.pool = Some(setup::plan::wait_for_pool(control).await?);
        }
    }
    Ok(report)
}

fn host_folder(place: &Place) -> Option<&HostFolder> {
    if let Place::Host(folder) = place { Some(folder) } else { None }
}

impl<'a> Creation<'a> {
    async fn new(control: &'a ControlClient, place: &'a Place, mut options: Options) -> Result<Self, DeployError> {
        // Without a host's directory, the address is only an example.
        let (mut listen, mut nodes) = ("127.0.0.1:0".to_owned(), place.mds_addresses()?);
        if let Some(folder) = host_folder(place) {
            let own = folder.load()?;
            (options.rack, options.zone) = (options.rack.or(own.rack), options.zone.or(own.zone));
            options.host = options.host.or(Some(own.name.into()));
            (listen, nodes) =
                (SocketAddr::new(own.storage_address, 0).to_string(), cluster::mds_addresses(control).await?);
        }
        let (host, view) = (options.host.clone().unwrap_or_else(host_name), cluster::view(control).await?);
        let template = OsdDaemonConfig { listen, host, ..OsdDaemonConfig::new("", OsdId(0), view.cluster, nodes) };
        Ok(Creation { control, place, journal: host_folder(place).map(Journal), view, options, template })
    }

    async fn format(&self, osd: &Planned, pending: Option<OsdId>) -> Result<OsdDaemonConfig, DeployError> {
        // Formatting the disks before this one may have taken minutes, so the cluster is asked again.
        let view = cluster::view(self.control).await?;
        if !osd.is_part || Table::read(&osd.disk).is_none() {
            for old in guard::check_unneeded(&view, &osd.disk, pending)? {
                self.remove(old).await?;
            }
        }
        let id = match pending {
            Some(id) => id,
            None => self.take_id().await?,
        };
        if let Err(failure) = describe(self.control, id, &self.options).await {
            if pending.is_none() {
                // It would be in every list as one that never started.
                self.control.request(ControlRequest::OsdRemove { osd: id }).await?;
            }
            return Err(failure);
        }
        let (cache, cache_bytes) = osd.cache.clone().unzip();
        let config = OsdDaemonConfig { osd: id, cache, ..self.config(&osd.disk) };
        if let Some(journal) = self.journal {
            journal.begin(&config)?;
            if pending.is_none() {
                journal.id_recorded()?;
            }
        }
        let new = NewDisk { cache_bytes, ..self.new_disk(osd.is_part.then_some(osd.bytes)) };
        disk::prepare(config.clone(), new, view).await?;
        if let Some(journal) = self.journal {
            grant::grant_new(journal.0, &config, config.cache.iter().chain([&config.disk]))?;
            journal.finish(id)?;
        }
        Ok(config)
    }

    /// Removes an empty OSD whose disk is about to be formatted, so that the cluster does not wait for its return.
    async fn remove(&self, id: OsdId) -> Result<(), DeployError> {
        match self.control.request(ControlRequest::OsdRemove { osd: id }).await {
            Err(Denied { .. }) => {
                note(&format!("The disk held {id}. Run `ashlar osd remove {}` on a host with the admin role.", id.0));
            }
            removed => drop(removed?),
        }
        self.journal.map_or(Ok(()), |journal| journal.retire((self.view.cluster, id)))
    }

    async fn take_id(&self) -> Result<OsdId, DeployError> {
        let host = &self.template.host;
        if let Some(journal) = self.journal
            && let Some(id) = journal.reclaim_id(&self.view, host)?
        {
            return Ok(id);
        }
        let (id, cluster) = self.control.call(ControlRequest::OsdCreate { host: host.clone() }).await?;
        check_id_is_new(self.place, id, cluster).map(|()| id)
    }

    fn config(&self, disk: &Path) -> OsdDaemonConfig {
        OsdDaemonConfig { disk: disk.into(), ..self.template.clone() }
    }

    fn new_disk(&self, part_bytes: Option<u64>) -> NewDisk {
        let Options { bytes, preallocate, wipe, .. } = self.options;
        NewDisk { bytes, preallocate, force: wipe, part_bytes, cache_bytes: None }
    }
}

/// Records the class, location and weight of a new OSD before it starts.
pub(crate) async fn describe(control: &ControlClient, osd: OsdId, options: &Options) -> Result<(), DeployError> {
    let Options { rack, zone, class, weight, .. } = options.clone();
    if class.is_some() {
        let class = class.filter(|class| class.as_str() != "none");
        control.request(ControlRequest::OsdSetClass { osd, class }).await?;
    }
    let [rack, zone] = [rack, zone].map(|name| name.map_or_else(String::new, String::from));
    for change in [OsdChange::Place { rack, zone }, OsdChange::Weight(weight)] {
        control.request(ControlRequest::OsdSet { osd, change }).await?;
    }
    Ok(())
}

/// Refuses an id that an OSD of this host has already, which only outdated metadata gives out.
fn check_id_is_new(place: &Place, id: OsdId, cluster: ClusterId) -> Result<(), DeployError> {
    let path = match place {
        Place::Host(folder) => folder.config(&format!("osd-{}", id.0)),
        Place::Folder(folder) => Layout::new(folder)?.config(Service::Osd(id)),
        Place::Addresses(_) => return Ok(()),
    };
    match config::read::<OsdDaemonConfig>(&path) {
        Ok(present) if (present.cluster, present.osd) == (cluster, id) => Err(DeployError::OsdIdUsed { id }),
        _ => Ok(()),
    }
}
