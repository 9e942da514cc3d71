//! `ashlar osd cache`: adds, drains or replaces the cache of an OSD that has data.
//!
//! The configuration names a cache before the disk is paired with it, and until the disk no longer is. An interrupted
//! command therefore never loses track of the cache.

use super::maintenance::in_maintenance;
use super::runner::Runner;
use crate::cluster;
use crate::disk::division::{self, Drive};
use crate::disk::offline::Source;
use crate::disk::{self, guard, names};
use crate::error::DeployError;
use crate::place::Place;
use crate::progress::note;
use ashlar_osd::OsdError;
use ashlar_osd::parts::{self, UNIT};
use ashlar_osd_core::store::pair::{Drained, Medium};
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{OsdId, format_bytes};
use ashlar_wire_control::ControlClient;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DOWN_TIMEOUT: Duration = Duration::from_secs(10);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct NewCache {
    pub path: PathBuf,
    pub bytes: Option<u64>,
    pub wipe: bool,
    /// Whether a different cache of the OSD is drained first, instead of being an error.
    pub replace: bool,
}

#[derive(Debug)]
pub struct Report {
    /// The drive and the size of the cache that the OSD has now.
    pub cache: Option<(PathBuf, u64)>,
    pub changed: bool,
    /// The command that starts the OSD, if that is left to the operator.
    pub start_command: Option<String>,
}

/// Gives an OSD this cache, or none, and leaves it running. With `force`, it is stopped even if PGs have to pause.
pub async fn set(
    control: &ControlClient,
    place: &Place,
    id: OsdId,
    new: Option<NewCache>,
    force: bool,
) -> Result<Report, DeployError> {
    let mut runner = Runner::find(place, (cluster::view(control).await?.cluster, id))?;
    // Waiting for the lock may have taken a while.
    let view = cluster::view(control).await?;
    let osd = view.osds.get(&id).ok_or(DeployError::UnknownOsd { osd: id })?;
    let (is_up, host) = (osd.up, osd.host.clone());
    let current = current(&runner)?;
    let cache = new.as_ref().map(|new| plan(&runner, &view, current.as_ref(), new)).transpose()?;
    let changed = cache != current || (cache.is_none() && runner.config.cache.is_some());
    if changed {
        // The view still shows an OSD as up for a moment after it has ended.
        if is_up && !force && runner.needs_stop()? {
            check_stoppable(&view, id)?;
        }
        runner.stop()?;
        Source::of(&runner.config)?.open_stopped()?;
        wait_for(control, DOWN_TIMEOUT, |view| view.osds.get(&id).is_none_or(|osd| !osd.up)).await;
        let conversion = async {
            let converted = convert(&mut runner, view, cache.clone(), new.is_some_and(|new| new.wipe)).await;
            // Most failures leave a store that can run.
            converted.and(runner.start(control).await)
        };
        // Erasing a large cache takes longer than `osd_out_after`.
        if current.is_some() { in_maintenance(control, &host, conversion).await? } else { conversion.await? }
    } else {
        runner.start(control).await?;
    }
    // The next OSD can be stopped only once this one has caught up.
    let is_in_sync = |pg: &PgConfig| !pg.members.contains(&id) || pg.in_sync.contains(&id);
    let start_command = runner.manual_start();
    if start_command.is_none() && !wait_for(control, CATCH_UP_TIMEOUT, |view| view.pgs.values().all(is_in_sync)).await {
        note(&format!("{id} is still catching up; see `ashlar status`."));
    }
    Ok(Report { cache, changed, start_command: start_command.filter(|_| changed || !is_up) })
}

/// The cache that the disk is paired with. Fails if that is lost, because only a rebuild helps then.
fn current(runner: &Runner<'_>) -> Result<Option<(PathBuf, u64)>, OsdError> {
    match ashlar_osd::check_cache(&runner.config) {
        Err(OsdError::NotPaired { .. }) => return Ok(None),
        checked => checked?,
    }
    let Some(path) = ashlar_osd::locate_cache(&runner.config)? else { return Ok(None) };
    ashlar_osd::find_cache(&path, runner.config.owner()).map(|part| Some((path, part.len)))
}

/// Returns the drive and the size of the requested cache. Writes nothing.
fn plan(
    runner: &Runner<'_>,
    view: &ClusterView,
    current: Option<&(PathBuf, u64)>,
    new: &NewCache,
) -> Result<(PathBuf, u64), DeployError> {
    let (config, id) = (&runner.config, runner.config.osd);
    let disk = ashlar_osd::locate(config)?;
    let path = names::cache_apart(&new.path, std::slice::from_ref(&disk))?;
    if let Some((old, bytes)) = current {
        if names::is_same(old, &path) && new.bytes.is_none_or(|wanted| wanted / UNIT * UNIT == *bytes) {
            return Ok((old.clone(), *bytes));
        }
        if !new.replace {
            let (size, old) = (format_bytes(*bytes), old.display());
            let what = format!("{id} already has a cache of {size} on {old}; use `ashlar osd cache replace`");
            return Err(DeployError::Precondition { what });
        }
    }
    if disk::holds(&path, config.owner()) {
        return Err(division::refusal(
            &path,
            format!("it is a copy of the disk of {id}, or another path to that disk"),
        ));
    }
    let Some(size) = disk::bytes_of(&disk, config.owner()).ok().filter(|_| disk::holds(&disk, config.owner())) else {
        return Err(guard::refusal(&disk, &format!("no readable store of {id}; see `ashlar doctor`")));
    };
    let is_gone = |osd| osd == id || guard::is_removed(view, osd);
    let drive = Drive { path: &path, cluster: view.cluster, is_gone: &is_gone, wipe: new.wipe };
    let sizes = drive.plan_caches(config, &[size], new.bytes)?;
    Ok((path, sizes[0]))
}

fn check_stoppable(view: &ClusterView, id: OsdId) -> Result<(), DeployError> {
    let remains = |osd: &&OsdId| **osd != id && view.osds.get(osd).is_some_and(|osd| osd.up);
    let pauses =
        |pg: &&PgConfig| pg.in_sync.contains(&id) && pg.in_sync.iter().filter(remains).count() < pg.min_size.into();
    let Some(PgConfig { pg, .. }) = view.pgs.values().find(pauses) else { return Ok(()) };
    let what = format!(
        "cannot stop {id}: {pg} would have too few replicas in sync; wait until the other OSDs have recovered, or use \
         --force to let I/O pause"
    );
    Err(DeployError::Precondition { what })
}

async fn convert(
    runner: &mut Runner<'_>,
    view: ClusterView,
    cache: Option<(PathBuf, u64)>,
    wipe: bool,
) -> Result<(), DeployError> {
    if runner.config.cache.is_some() {
        let config = runner.config.clone();
        report_faults(runner.config.osd, disk::aside(move || Ok(ashlar_osd::detach_cache(&config)?)).await?);
        runner.set_cache(None)?;
    }
    let Some((path, bytes)) = cache else { return Ok(()) };
    division::provide_file(&path, &[bytes])?;
    let is_gone = |osd| guard::is_removed(&view, osd);
    let drive = Drive { path: &path, cluster: view.cluster, is_gone: &is_gone, wipe };
    drive.check()?;
    drive.allocate(runner.config.osd, Medium::Flash, bytes)?;
    runner.set_cache(Some(path.clone()))?;
    let config = runner.config.clone();
    let attached = disk::aside(move || Ok(ashlar_osd::attach_cache(&config)?)).await;
    // An OSD does not start with a cache that it is not paired with, and repeating the command may fail again.
    if attached.is_err() && matches!(ashlar_osd::check_cache(&runner.config), Err(OsdError::NotPaired { .. })) {
        let released = parts::release_cache(&path, runner.config.owner());
        runner.set_cache(None)?;
        return attached.and(released.map_err(DeployError::from));
    }
    attached
}

fn report_faults(id: OsdId, Drained { damaged, unverified }: Drained) {
    if damaged > 0 {
        note(&format!(
            "The old cache of {id} had damage in its write buffer (blocks: {damaged}). Run `ashlar scrub --deep` to \
             repair the data from other OSDs."
        ));
    }
    if unverified > 0 {
        note(&format!(
            "The old cache of {id} could not be erased completely (blocks: {unverified}), and may still hold data. \
             Sanitize or destroy the drive before it leaves your control."
        ));
    }
}

/// Returns whether the condition came to hold in time.
async fn wait_for(control: &ControlClient, timeout: Duration, holds: impl Fn(&ClusterView) -> bool) -> bool {
    let begin = Instant::now();
    while begin.elapsed() < timeout {
        if cluster::view(control).await.is_ok_and(|view| holds(&view)) {
            return true;
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    false
}
