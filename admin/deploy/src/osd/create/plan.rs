//! Decides which OSDs `osd create` makes of which drives, and refuses drives that cannot be used. Writes nothing.

use super::{Creation, Planned, Stage};
use crate::config::OsdDaemonConfig;
use crate::disk::division::{self, Drive};
use crate::disk::inventory::{self, Disk, State};
use crate::disk::names::{self, is_same};
use crate::disk::{self, guard};
use crate::error::DeployError;
use crate::osd::proposal;
use crate::progress::note;
use ashlar_osd::parts::{Part, Table, UNIT};
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::{BootId, ClusterId, OsdId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A drive for data, and how to use it.
struct Choice {
    disk: PathBuf,
    /// By default, a divided drive keeps its number of OSDs, and any other gets one.
    osds: Option<usize>,
    cache: Option<PathBuf>,
}

impl Creation<'_> {
    pub(super) async fn plan(&self) -> Result<Vec<Planned>, DeployError> {
        let choices = if self.options.disks.is_empty() { self.choose_available()? } else { self.choose_named()? };
        let paths: Vec<PathBuf> = choices.iter().map(|choice| choice.disk.clone()).collect();
        let mut planned: Vec<Planned> = Vec::new();
        for choice in &choices {
            for osd in self.plan_disk(choice, &paths).await? {
                if osd.stage != Stage::New && planned.iter().any(|other| other.stage == osd.stage) {
                    let disk = osd.disk.display();
                    let what = format!("disk {disk} is a copy of another of these disks; leave one of them out");
                    return Err(DeployError::Usage { what });
                }
                planned.push(osd);
            }
        }
        for cache in choices.iter().filter_map(|choice| choice.cache.as_ref()).collect::<BTreeSet<_>>() {
            let uses = |disk: &Path| choices.iter().any(|it| it.disk == disk && it.cache.as_ref() == Some(cache));
            self.plan_cache(cache, planned.iter_mut().filter(|osd| !osd.exists() && uses(&osd.disk)).collect())?;
        }
        if self.options.disks.is_empty() {
            // An OSD that has run and was stopped stays stopped.
            planned.retain(|osd| !matches!(&osd.stage, Stage::Finished(config) if self.is_stopped(config.osd)));
        }
        Ok(planned)
    }

    fn choose_named(&self) -> Result<Vec<Choice>, DeployError> {
        let disks = names::distinct(&self.options.disks)?;
        let cache = self.options.cache.as_ref().map(|cache| names::cache_apart(cache, &disks)).transpose()?;
        let osds = self.options.osds_per_disk.map(usize::from);
        Ok(disks.into_iter().map(|disk| Choice { disk, osds, cache: cache.clone() }).collect())
    }

    /// Chooses the blank disks, and those that an earlier run took.
    fn choose_available(&self) -> Result<Vec<Choice>, DeployError> {
        self.place.host_for("--all-available")?;
        let mut disks = inventory::list()?;
        if disks.iter().any(|disk| self.can_adopt(disk)) {
            note(
                "Some disks hold OSDs of this cluster that are not set up on this host; `ashlar osd adopt` does that.",
            );
        }
        disks.retain(|disk| match &disk.state {
            State::Osd(cluster, ids) => {
                ids.iter().all(|id| self.stage_of(&disk.path, (*cluster, *id)).is_some())
                    && !ids.iter().all(|id| self.is_stopped(*id))
            }
            State::Cache(cluster, _) => *cluster == self.view.cluster,
            other => *other == State::Blank,
        });
        let pairs = self.pair(&disks)?;
        disks.retain(|disk| !matches!(disk.state, State::Cache(..)) && pairs.iter().all(|(_, ssd)| *ssd != disk.path));
        if disks.is_empty() {
            let what = "this host has no blank, unused disk; `ashlar disk list` shows why each disk is not usable";
            return Err(DeployError::Precondition { what: what.into() });
        }
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let choose = |disk: &Disk| {
            let osds =
                self.options.osds_per_disk.map_or_else(|| proposal::osds_per_disk(disk, &disks, cpus), usize::from);
            Choice {
                disk: disk.path.clone(),
                osds: (disk.state == State::Blank && !disk.is_rotational).then_some(osds),
                cache: pairs.iter().find(|(hdd, _)| *hdd == disk.path).map(|(_, ssd)| ssd.clone()),
            }
        };
        Ok(disks.iter().map(choose).collect())
    }

    fn can_adopt(&self, disk: &Disk) -> bool {
        let State::Osd(cluster, ids) = &disk.state else { return false };
        let is_new =
            |id: &OsdId| self.view.osds.contains_key(id) && self.stage_of(&disk.path, (*cluster, *id)).is_none();
        *cluster == self.view.cluster && ids.iter().any(is_new)
    }

    /// Returns each unfinished rotating disk with its SSD for `--auto-cache`, and otherwise only suggests that option.
    fn pair(&self, disks: &[Disk]) -> Result<Vec<(PathBuf, PathBuf)>, DeployError> {
        let is_unfinished = |disk: &&Disk| match &disk.state {
            State::Osd(cluster, ids) => {
                matches!(self.stage_of(&disk.path, (*cluster, ids[0])), Some(Stage::Pending(_)))
            }
            other => *other == State::Blank,
        };
        let hdds: Vec<&Disk> = disks.iter().filter(|disk| disk.is_rotational).filter(is_unfinished).collect();
        let ssds: Vec<&Disk> =
            disks.iter().filter(|it| !it.is_rotational && !matches!(it.state, State::Osd(..))).collect();
        if !self.options.auto_cache {
            if !hdds.is_empty() && !ssds.is_empty() {
                note("This host has rotating disks and SSDs; --auto-cache would use the SSDs as their caches.");
            }
            return Ok(Vec::new());
        }
        if ssds.is_empty() && !hdds.is_empty() {
            let what = "cannot use --auto-cache: this host has no SSD that is blank or a cache; see `ashlar disk list`";
            return Err(DeployError::Precondition { what: what.into() });
        }
        let is_gone = |id| {
            guard::is_removed(&self.view, id) || hdds.iter().any(|hdd| disk::holds(&hdd.path, (self.view.cluster, id)))
        };
        let room: Vec<u64> = ssds.iter().map(|ssd| self.drive(&ssd.path, &is_gone).kept().room(ssd.size, 1)).collect();
        let chosen = proposal::pair(hdds.len(), &room);
        Ok(hdds.iter().zip(chosen).map(|(hdd, ssd)| (hdd.path.clone(), ssds[ssd].path.clone())).collect())
    }

    fn drive<'a>(&self, path: &'a Path, is_gone: &'a dyn Fn(OsdId) -> bool) -> Drive<'a> {
        Drive { path, cluster: self.view.cluster, is_gone, wipe: self.options.wipe }
    }

    fn plan_cache(&self, path: &Path, osds: Vec<&mut Planned>) -> Result<(), DeployError> {
        if osds.is_empty() {
            return Ok(());
        }
        let is_gone = |id| guard::is_removed(&self.view, id) || osds.iter().any(|osd| osd.stage == Stage::Pending(id));
        let disks: Vec<u64> = osds.iter().map(|osd| osd.bytes).collect();
        let sizes = self.drive(path, &is_gone).plan_caches(&self.template, &disks, self.options.cache_bytes)?;
        osds.into_iter().zip(sizes).for_each(|(osd, bytes)| osd.cache = Some((path.into(), bytes)));
        Ok(())
    }

    async fn plan_disk(&self, choice: &Choice, all: &[PathBuf]) -> Result<Vec<Planned>, DeployError> {
        let (path, is_gone) = (&choice.disk, |id| guard::is_removed(&self.view, id));
        let drive = self.drive(path, &is_gone);
        // If the size is unknown, the checks below say why.
        let size = division::size(path).ok().flatten().or(self.options.bytes);
        let (kept, is_divided) = (drive.kept(), Table::read(path).is_some());
        let present = kept.parts.iter().find(|part| part.medium == Medium::Disk).zip(size);
        let count = choice.osds.or(present.map(|(part, size)| (size.saturating_sub(UNIT) / part.len) as usize));
        let count = count.unwrap_or(1).max(1);
        let part_bytes = size.and_then(|size| division::part_bytes(size, count));
        let planned = |stage, part_bytes: Option<u64>| {
            let (bytes, is_part) = (part_bytes.or(size).unwrap_or(0), part_bytes.is_some());
            Planned { disk: path.clone(), bytes, cache: None, stage, is_part }
        };
        let mut stages = Vec::new();
        if let Some(bytes) = part_bytes.filter(|_| is_divided) {
            drive.check()?;
            division::check_equal(path, &kept, bytes)?;
            ashlar_osd::check_size(&self.config(path), bytes)?;
            stages = kept.parts.iter().map(|part| self.stage_of_part(path, part)).collect::<Result<_, _>>()?;
        } else if let Some(stage) = self.check_whole(path, is_divided, part_bytes).await? {
            return Ok(vec![planned(stage, None)]);
        }
        stages.extend(self.pending_id(path, all).map(Stage::Pending));
        stages.resize_with(count, || Stage::New);
        Ok(stages.into_iter().map(|stage| planned(stage, part_bytes)).collect())
    }

    fn stage_of_part(&self, path: &Path, part: &Part) -> Result<Stage, DeployError> {
        let id = part.owner.1;
        let why = match guard::is_removed(&self.view, id) {
            true => "was removed from the cluster; use --wipe to format its part as a new OSD",
            false => "is not set up on this host; run `ashlar osd adopt`, or remove that OSD",
        };
        self.stage_of(path, part.owner).ok_or_else(|| guard::refusal(path, &format!("{id}, which {why}")))
    }

    /// Refuses a disk that cannot be overwritten as a whole, or returns the stage of this host's OSD on it.
    async fn check_whole(
        &self,
        path: &Path,
        is_divided: bool,
        part_bytes: Option<u64>,
    ) -> Result<Option<Stage>, DeployError> {
        let own = disk::owner(path).filter(|(cluster, _)| *cluster == self.view.cluster);
        // Repeating a command with --wipe must not destroy the OSD that it created.
        if let Some(osd) = own
            && !is_divided
            && let Some(stage) = self.stage_of(path, osd)
            && !(self.options.wipe && self.is_stopped(osd.1))
        {
            return Ok(Some(stage));
        }
        guard::check_unneeded(&self.view, path, None)?;
        if let Some((_, id)) = own.filter(|_| !self.options.wipe) {
            let what = if guard::is_removed(&self.view, id) {
                format!("{id}, which was removed from the cluster; use --wipe to format it as a new OSD")
            } else {
                format!(
                    "{id}, which has no replicas; run it on this host with `ashlar osd adopt --disk {}`, or use \
                     --wipe to replace it with a new OSD",
                    path.display()
                )
            };
            return Err(guard::refusal(path, &what));
        }
        disk::check(self.config(path), self.new_disk(part_bytes)).await.map(|()| None)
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

    /// The id that an interrupted command took for this path, unless one of `all` the disks holds that OSD.
    fn pending_id(&self, path: &Path, all: &[PathBuf]) -> Option<OsdId> {
        let (journal, cluster) = (self.journal?, self.view.cluster);
        let unused = self.view.osds.values().filter(|osd| osd.boot == BootId(0));
        let mut pending = unused.filter_map(|osd| journal.pending((cluster, osd.id)));
        let id = pending.find(|config| config.disk == path || is_same(&config.disk, path))?.osd;
        all.iter().all(|other| !disk::holds(other, (cluster, id))).then_some(id)
    }
}
