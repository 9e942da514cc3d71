//! `ashlar osd create`: formats disks as OSDs. All disks are checked before the first one is written.

use super::osd_set;
use crate::args::OsdCreateArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::config::{self, ConfigFile as _, OsdDaemonConfig};
use ashlar_deploy::disk::inventory::{self, State};
use ashlar_deploy::disk::names::is_same;
use ashlar_deploy::disk::{self, NewDisk, grant, guard};
use ashlar_deploy::host_folder::HostFolder;
use ashlar_deploy::keyring::Keyring;
use ashlar_deploy::layout::{Layout, Service};
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::osd_journal::Journal;
use ashlar_deploy::setup::{plan, services, systemd};
use ashlar_deploy::{DeployError, cluster};
use ashlar_system::account::Account;
use ashlar_trust::Role;
use ashlar_trust::hosts::host_name;
use ashlar_trust::plan::DefaultPool;
use ashlar_types::control::ControlRequest;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, OsdId};
use ashlar_wire_control::ControlClientError::Denied;
use serde::Serialize;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// How far earlier commands have come with a disk.
#[derive(PartialEq)]
enum Stage {
    New,
    /// It has an id, and may not be formatted.
    Pending(OsdId),
    Finished(Box<OsdDaemonConfig>),
}

struct Creation<'a> {
    control: &'a Control,
    place: &'a Place,
    /// Only a host of `init` or `join` has one.
    journal: Option<Journal<'a>>,
    view: ClusterView,
    args: OsdCreateArgs,
    /// Lacks the disk and the id.
    template: OsdDaemonConfig,
}

pub async fn create(control: &Control, place: &Place, args: OsdCreateArgs) -> Result<Output, CliError> {
    if args.start {
        systemd::check(place.host_for("--start")?, &["osd-1"])?;
    }
    let folder = if let Place::Host(folder) = place { Some(folder) } else { None };
    let lock = folder.map(HostFolder::lock).transpose()?;
    let creation = Creation::new(control, place, folder, args).await?;
    let args = &creation.args;
    let paths = if args.all_available { creation.available_disks()? } else { distinct(&args.disk)? };
    let mut stages = Vec::new();
    for path in &paths {
        let stage = creation.check(path, &paths).await?;
        if stage != Stage::New && stages.contains(&stage) {
            let what = format!("disk {} is a copy of another of these disks; leave one of them out", path.display());
            return Err(CliError::Usage { what });
        }
        stages.push(stage);
    }
    let mut osds = Vec::new();
    for (disk, stage) in paths.into_iter().zip(stages) {
        let (config, created) = match stage {
            Stage::New => (creation.format(&disk, None).await?, true),
            Stage::Pending(id) => (creation.format(&disk, Some(id)).await?, true),
            Stage::Finished(config) => (*config, false),
        };
        let (osd, config_toml) = (config.osd.0, config.to_toml());
        osds.push(CreatedOsdJson { osd, disk, created, started: args.start, config: config.to_json(), config_toml });
    }
    drop(lock);
    let mut lines: Vec<String> = osds.iter().map(|osd| creation.describe(osd)).collect();
    if args.start {
        let is_pool_wanted = plan::read(control).await?.default_pool == DefaultPool::Wanted;
        let ids: Vec<OsdId> = osds.iter().map(|osd| OsdId(osd.osd)).collect();
        lines.push(format!("Enabled and running: {}.", services::start_osds(control.client(), &ids).await?.join(", ")));
        if is_pool_wanted {
            lines.push(plan::wait_for_pool(control).await?);
        }
    }
    let text = lines.join("\n");
    Ok(if args.disk.len() == 1 { Output::new(text, &osds[0]) } else { Output::new(text, osds) })
}

/// Makes the paths absolute, and refuses two names for one disk.
pub fn distinct(typed: &[PathBuf]) -> Result<Vec<PathBuf>, CliError> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in typed {
        let path = std::path::absolute(path).map_err(|source| CliError::File {
            action: "find",
            path: path.clone(),
            source,
        })?;
        let what = match paths.iter().find(|first| disk::names::overlap(first, &path)) {
            Some(first) => format!("--disk {} and --disk {} are the same disk", first.display(), path.display()),
            None if path.to_str().is_none() => format!("the path {} is not valid UTF-8", path.display()),
            None => {
                paths.push(path);
                continue;
            }
        };
        return Err(CliError::Usage { what });
    }
    Ok(paths)
}

impl<'a> Creation<'a> {
    async fn new(
        control: &'a Control,
        place: &'a Place,
        folder: Option<&'a HostFolder>,
        mut args: OsdCreateArgs,
    ) -> Result<Self, CliError> {
        // Without a host's folder an example; where it listens only its machine knows.
        let (mut listen, mut nodes) = ("127.0.0.1:0".to_owned(), place.mds_addresses()?);
        if let Some(folder) = folder {
            let own = folder.load()?;
            (args.rack, args.zone) = (args.rack.or(own.rack), args.zone.or(own.zone));
            args.host = args.host.or(Some(own.name.into()));
            (listen, nodes) =
                (SocketAddr::new(own.storage_address, 0).to_string(), cluster::mds_addresses(control).await?);
        }
        let host = args.host.clone().unwrap_or_else(host_name);
        let credentials = Keyring::of(control.client()).map(|keyring| keyring.provide(Role::Osd, &host)).transpose()?;
        let view = control.view().await?;
        let template =
            OsdDaemonConfig { listen, credentials, host, ..OsdDaemonConfig::new("", OsdId(0), view.cluster, nodes) };
        Ok(Creation { control, place, journal: folder.map(Journal), view, args, template })
    }

    /// The blank disks, and those that an earlier run took. An OSD that has run and was stopped stays stopped.
    fn available_disks(&self) -> Result<Vec<PathBuf>, CliError> {
        self.place.host_for("--all-available")?;
        let mut disks = inventory::list()?;
        let can_adopt = disks.iter().any(|disk| match disk.state {
            State::Osd(cluster, id) => {
                cluster == self.view.cluster
                    && self.view.osds.contains_key(&id)
                    && self.stage_of(&disk.path, (cluster, id)).is_none()
            }
            _ => false,
        });
        if can_adopt {
            note(
                "Some disks hold OSDs of this cluster that are not set up on this host; `ashlar osd adopt` does that.",
            );
        }
        disks.retain(|disk| match disk.state {
            State::Osd(cluster, id) => self.stage_of(&disk.path, (cluster, id)).is_some() && !self.is_stopped(id),
            _ => disk.state == State::Blank,
        });
        if disks.is_empty() {
            let what = "this host has no blank, unused disk; `ashlar disk list` shows why each disk is not usable";
            return Err(CliError::NotFound { what: what.into() });
        }
        Ok(disks.into_iter().map(|disk| disk.path).collect())
    }

    fn is_stopped(&self, id: OsdId) -> bool {
        self.view.osds.get(&id).is_some_and(|osd| !osd.up && osd.boot != BootId(0))
    }

    /// The stage of a formatted disk, if it holds an OSD of this host and is not a copy of that OSD's disk.
    fn stage_of(&self, path: &Path, osd: (ClusterId, OsdId)) -> Option<Stage> {
        let (journal, info) = (self.journal?, self.view.osds.get(&osd.1).filter(|_| osd.0 == self.view.cluster)?);
        let is_here = |config: &OsdDaemonConfig| ashlar_osd::locate(config).is_ok_and(|found| is_same(&found, path));
        match journal.finished(osd) {
            Some(config) => is_here(&config).then(|| Stage::Finished(Box::new(config))),
            None => journal
                .pending(osd)
                .filter(|config| info.boot == BootId(0) && is_here(config))
                .map(|_| Stage::Pending(osd.1)),
        }
    }

    /// The id that an interrupted command took for this path, unless another of `all` the disks holds that OSD.
    fn pending_id(&self, path: &Path, all: &[PathBuf]) -> Option<OsdId> {
        let (journal, cluster) = (self.journal?, self.view.cluster);
        let unused = self.view.osds.values().filter(|osd| osd.boot == BootId(0));
        let mut pending = unused.filter_map(|osd| journal.pending((cluster, osd.id)));
        let id = pending.find(|config| config.disk == path || is_same(&config.disk, path))?.osd;
        all.iter().all(|other| disk::owner(other) != Some((cluster, id))).then_some(id)
    }

    /// Refuses a disk that cannot be used. Writes nothing.
    async fn check(&self, path: &Path, all: &[PathBuf]) -> Result<Stage, CliError> {
        let own = disk::owner(path).filter(|(cluster, _)| *cluster == self.view.cluster);
        // Repeating a command with --wipe must not destroy the OSD that it created.
        if let Some(osd) = own
            && let Some(stage) = self.stage_of(path, osd)
            && !(self.args.wipe && self.is_stopped(osd.1))
        {
            return Ok(stage);
        }
        guard::check_unneeded(&self.view, path, None)?;
        if let Some((_, id)) = own.filter(|_| !self.args.wipe) {
            let what = if guard::is_removed(&self.view, id) {
                format!("{id}, which was removed from the cluster; use --wipe to format it as a new OSD")
            } else {
                format!(
                    "{id}, which has no replicas; run it on this host with `ashlar osd adopt --disk {}`, or use \
                     --wipe to replace it with a new OSD",
                    path.display()
                )
            };
            return Err(guard::refusal(path, &what).into());
        }
        disk::check(self.config(path, OsdId(0)), self.new_disk()).await?;
        Ok(self.pending_id(path, all).map_or(Stage::New, Stage::Pending))
    }

    async fn format(&self, path: &Path, pending: Option<OsdId>) -> Result<OsdDaemonConfig, CliError> {
        // Formatting the disks before this one may have taken minutes, so the cluster is asked again.
        for old in guard::check_unneeded(&self.control.view().await?, path, pending)? {
            self.remove(old).await?;
        }
        let id = match pending {
            Some(id) => id,
            None => self.take_id().await?,
        };
        let (config, args) = (self.config(path, id), &self.args);
        let (rack, zone, class) = (args.rack.clone(), args.zone.clone(), args.class.clone());
        if let Err(failure) = osd_set::describe_new(self.control, id, rack, zone, class, args.weight).await {
            if pending.is_none() {
                // It would be in every list as one that never started.
                self.control.ask(ControlRequest::OsdRemove { osd: id }).await?;
            }
            return Err(failure);
        }
        if let Some(journal) = self.journal {
            journal.begin(&config)?;
            if pending.is_none() {
                journal.id_recorded()?;
            }
        }
        disk::prepare(config.clone(), self.new_disk()).await?;
        if let Some(journal) = self.journal {
            if let Some(account) = Account::inherited_from(journal.0.keyring().directory()) {
                grant::grant_new(&config, account)?;
            }
            journal.finish(id)?;
        }
        Ok(config)
    }

    /// Removes an empty OSD whose disk is about to be formatted, so that the cluster does not wait for its return.
    async fn remove(&self, id: OsdId) -> Result<(), CliError> {
        match self.control.ask(ControlRequest::OsdRemove { osd: id }).await {
            Err(CliError::Control(Denied { .. })) => {
                note(&format!("The disk held {id}. Run `ashlar osd remove {}` on a host with the admin role.", id.0));
            }
            removed => drop(removed?),
        }
        Ok(self.journal.map_or(Ok(()), |journal| journal.retire((self.view.cluster, id)))?)
    }

    async fn take_id(&self) -> Result<OsdId, CliError> {
        let host = &self.template.host;
        if let Some(journal) = self.journal
            && let Some(id) = journal.reclaim_id(&self.view, host)?
        {
            return Ok(id);
        }
        let (id, cluster) = self.control.osd_create(host.clone()).await?;
        check_id_is_new(self.place, id, cluster).map(|()| id)
    }

    fn config(&self, disk: &Path, osd: OsdId) -> OsdDaemonConfig {
        OsdDaemonConfig { disk: disk.into(), osd, ..self.template.clone() }
    }

    fn new_disk(&self) -> NewDisk {
        NewDisk { bytes: self.args.size, preallocate: self.args.preallocate, force: self.args.wipe }
    }

    fn describe(&self, osd: &CreatedOsdJson) -> String {
        let (id, disk, cluster, toml) = (OsdId(osd.osd), osd.disk.display(), self.view.cluster, &osd.config_toml);
        let Some(Journal(folder)) = self.journal else {
            let next = "save this, correct the addresses, and run `ashlar osd --config FILE`";
            return format!("# {id} of cluster {cluster}: {next}.\n{toml}");
        };
        let daemon = format!("osd-{}", id.0);
        let (file, start) = (folder.config(&daemon), folder.start_command(&daemon));
        let done = if osd.created {
            format!("was created on {disk}")
        } else {
            format!("already exists on {disk}, and is unchanged")
        };
        match (osd.started, self.args.disk.len()) {
            (true, _) => format!("{id} {done}."),
            (false, 1) => format!(
                "# {id} of cluster {cluster} {done}.\n# This is saved as {}; run `{start}`.\n{toml}",
                file.display()
            ),
            (false, _) => format!("{id} {done}. Start it with `{start}`."),
        }
    }
}

/// Refuses an id that an OSD of this host has already, which only outdated metadata gives out.
fn check_id_is_new(place: &Place, id: OsdId, cluster: ClusterId) -> Result<(), CliError> {
    let path = match place {
        Place::Host(folder) => folder.config(&format!("osd-{}", id.0)),
        Place::Folder(folder) => Layout::new(folder)?.config(Service::Osd(id)),
        Place::Addresses(_) => return Ok(()),
    };
    match config::read::<OsdDaemonConfig>(&path) {
        Ok(present) if (present.cluster, present.osd) == (cluster, id) => Err(DeployError::OsdIdUsed { id }.into()),
        _ => Ok(()),
    }
}

#[derive(Serialize)]
struct CreatedOsdJson {
    osd: u32,
    disk: PathBuf,
    /// False if an earlier command created it.
    created: bool,
    started: bool,
    config: Value,
    config_toml: String,
}
