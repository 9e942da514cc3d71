//! `ashlar up`: a whole cluster in one folder, or whatever is missing of it. Everything it does is done by the daemons'
//! configuration files, `osd create` and `pool create`; it only does them in order.
//! U1: whatever is interrupted, running it again finishes it: each step is recorded in `cluster.toml` when it is done.
//! U2: a disk that can't be an OSD's is said, and keeps nothing else from coming up, now or later.

mod caches;
pub mod configs;
pub mod gateways;
pub(crate) mod grow;
pub mod inventory;
mod metadata;
mod mirror;
pub mod nbd_tls;
mod options;
pub(crate) mod origin;
mod plan;
mod ports;
mod relocate;
mod services;
pub mod site;
mod supervise;
pub(crate) mod tls;
mod unraised;

pub use options::{MirrorListen, Options};
pub use origin::check_config;
pub use ports::{API_PORT, MDS_PORT, NBD_PORT};
pub use services::Services;
pub use unraised::Unraised;

use crate::cluster_file::{ApiEntry, ClusterFile, MdsEntry, OsdEntry, PendingOsd};
use crate::config::OsdDaemonConfig;
use crate::disk::division::Drive;
use crate::disk::guard::Occupant;
use crate::disk::{self, NewDisk};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::progress::note;
use crate::{cluster, first_administrator, process};
use ashlar_osd::OsdError;
use ashlar_osd::parts::Table;
use ashlar_trust::hosts::host_name;
use ashlar_types::control::{AUTOMATIC, ControlRequest};
use ashlar_types::erasure::Code;
use ashlar_types::layout::PoolSpec;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, Level, MdsId, Name, OsdId, format_bytes};
use ashlar_wire_control::ControlClient;
use site::Site;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use supervise::EndSignals;

/// How long another `up` or `down` of the same folder may take.
const FOLDER_PATIENCE: Duration = Duration::from_secs(90);
const POOL_DEFAULT: &str = "default";
const REPLICAS_DEFAULT: usize = 3;
/// Placement groups find their primaries in far less.
const PGS_PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub enum Outcome {
    Running(Box<Report>),
    /// A signal has ended a run in the foreground. `killed` names the daemons that did not exit in time.
    Stopped {
        killed: Vec<String>,
    },
}

#[derive(Debug)]
pub enum State {
    Serving(Box<ClusterView>),
    /// The cluster is at this level, and serves after `ashlar upgrade finish`.
    NeedsFinish(Level),
}

/// A cluster that has come up.
#[derive(Debug)]
pub struct Report {
    pub layout: Layout,
    pub cluster: ClusterFile,
    pub state: State,
    /// The daemons that were not running before.
    pub started: Vec<Service>,
    pub took: Duration,
}

/// Brings up the cluster in `folder`. In the foreground, it then calls `print` and supervises the daemons.
pub async fn run(
    folder: &Path,
    options: Options,
    print: impl FnOnce(&Report) -> std::io::Result<()>,
) -> Result<Outcome, DeployError> {
    let layout = Layout::new(folder)?;
    layout.make_folders()?;
    let lock = process::lock_folder(&layout.lock_file(), folder, FOLDER_PATIENCE)?;
    // Before the pid file is held: `down` finds it by that, and tells it to end.
    let mut end = options.foreground.then(EndSignals::catch).transpose()?;
    let _held = options.foreground.then(|| process::hold_pid_file(&layout.supervisor_file())).transpose()?;
    let begin = Instant::now();
    let options = Options { disks: disk::names::as_typed(&options.disks)?, ..options };
    let (mut cluster, mut failures) = begin_cluster(&layout, &options).await?;
    tls::decide(&layout, &mut cluster, &options)?;
    if options.nbd_tls {
        nbd_tls::make(&layout)?;
    }
    let mut services = Services::new(&layout, cluster);
    let endpoint = mirror::plan(&services, options.mirror_listen)?;
    tokio::select! {
        brought_up = bring_everything_up(&mut services, &options, endpoint) => failures.extend(brought_up?),
        () = EndSignals::recv_if(&mut end) => return supervise::stop(&mut services),
    }
    let control = services.control()?;
    let state = match unraised::level(&control).await? {
        Some(level) => State::NeedsFinish(level),
        None => {
            if options.nbd_tls {
                failures.extend(nbd_tls::turn_on(&layout, &services.cluster).await.err());
            }
            failures.extend(first_administrator::authorize(&control, &layout.openrc()).await.err());
            State::Serving(Box::new(cluster::view(&control).await?))
        }
    };
    let report = Report {
        took: begin.elapsed(),
        layout: layout.clone(),
        cluster: services.cluster.clone(),
        state,
        started: services.children.keys().copied().collect(),
    };
    drop(lock);
    let Some(end) = end else {
        return match failures.into_iter().next() {
            Some(first) => Err(first),
            None => Ok(Outcome::Running(Box::new(report))),
        };
    };
    failures.iter().for_each(|failure| note(&format!("ashlar: {}", failure.one_line())));
    print(&report).map_err(|source| DeployError::System { what: "cannot write to standard output", source })?;
    supervise::run(services, end).await
}

/// The folder's cluster, made if there is none, with what the options add noted down before anything is done; and why some of what
/// they add can't be.
async fn begin_cluster(layout: &Layout, options: &Options) -> Result<(ClusterFile, Vec<DeployError>), DeployError> {
    let found = load_checked(layout).await?;
    let mut cluster = match found.clone() {
        Some(cluster) => cluster,
        None => new_cluster(layout)?,
    };
    if cluster.api.is_none() {
        let address = ports::choose(Service::Api, ports::API_PORT, &services::all_addresses(&cluster))?;
        cluster.api = Some(ApiEntry { address });
    }
    gateways::add(layout, &mut cluster, options.gateways)?;
    let is_empty = cluster.osd.is_empty() && cluster.pending.is_empty();
    let options = &Options { disks: disk::names::recognise(&options.disks, &mut cluster), ..options.clone() };
    let added = plan::plan(options, &cluster, |path| disk::bytes(path).ok())?;
    plan::correct_unfinished(options, &mut cluster);
    cluster.pending.extend(added);
    let mut refusals = drop_refused(layout, &mut cluster).await?;
    if is_empty && !refusals.is_empty() {
        // Nothing that could come up meanwhile, and the first pool would get the wrong number of replicas.
        return Err(refusals.remove(0));
    }
    if refusals.is_empty() || !cluster.pending.is_empty() {
        caches::assign(layout, &mut cluster, options)?;
    }
    if found.as_ref() != Some(&cluster) {
        cluster.save(layout)?;
    }
    Ok((cluster, refusals))
}

/// Loads `cluster.toml`, follows a move or a copy of the directory, and refuses state that is missing or contradicts the file.
async fn load_checked(layout: &Layout) -> Result<Option<ClusterFile>, DeployError> {
    let Some(mut cluster) = ClusterFile::load(layout)? else { return inventory::check_empty(layout).map(|()| None) };
    cluster.id(layout)?;
    inventory::check_identity(layout, &cluster)?;
    inventory::check_osds(layout, &cluster)?;
    relocate::run(layout, &mut cluster).await?;
    inventory::check_metadata(layout, &cluster)?;
    Ok(Some(cluster))
}

/// U2: an OSD without an id is only a request, and so is `--wipe`. A refused request is forgotten, and can be repeated.
async fn drop_refused(layout: &Layout, cluster: &mut ClusterFile) -> Result<Vec<DeployError>, DeployError> {
    // A mistake in the file is no disk's fault.
    cluster.id(layout)?;
    let mut refusals = Vec::new();
    for pending in std::mem::take(&mut cluster.pending) {
        let refusal = match pending.id {
            Some(_) if !pending.wipe => None,
            _ => check_disk(layout, cluster, &pending).await.err(),
        };
        match refusal {
            Some(refusal) => {
                cluster.osd_ids_unused.extend(pending.id);
                refusals.push(refusal);
            }
            None => cluster.pending.push(pending),
        }
    }
    Ok(refusals)
}

async fn check_disk(layout: &Layout, cluster: &ClusterFile, pending: &PendingOsd) -> Result<(), DeployError> {
    // Its folder is named after an id that it doesn't have yet; nothing is there.
    let path = pending.disk.clone().unwrap_or_else(|| layout.osd_disk(NO_OSD));
    let config = configs::osd_config(layout, cluster, NO_OSD, &path, "127.0.0.1:0")?;
    if let Some(bytes) = pending.part_bytes.filter(|_| Table::read(&path).is_some()) {
        let is_gone = |id| cluster.osd_service(id).is_err();
        ashlar_osd::check_size(&config, bytes)?;
        return Drive { path: &path, cluster: config.cluster, is_gone: &is_gone, wipe: pending.wipe }
            .check_split(bytes);
    }
    // Devices change their names at boot, and the same `up --wipe` may be run again.
    for Occupant { path: part, owner: (of, id), .. } in disk::guard::osds_on(&path)? {
        if of == config.cluster && pending.id != Some(id) {
            let way = "to reuse the disk, remove that OSD and run `ashlar osd create --wipe`";
            return Err(disk::guard::refusal(&part, &format!("{id} of this cluster; {way}")));
        }
    }
    match disk::check(config, new_disk(pending)).await {
        Err(DeployError::Osd(OsdError::Failed { reason, .. })) if pending.disk.is_none() => {
            let size = format_bytes(pending.bytes.unwrap_or_default());
            Err(DeployError::Usage { what: format!("--osd-size {size}: {reason}") })
        }
        checked => checked,
    }
}

/// Ids are given out from 1.
const NO_OSD: OsdId = OsdId(0);

fn new_disk(pending: &PendingOsd) -> NewDisk {
    let PendingOsd { bytes, preallocate, wipe, part_bytes, cache_bytes, .. } = *pending;
    NewDisk { bytes, preallocate, force: wipe, part_bytes, cache_bytes }
}

fn new_cluster(layout: &Layout) -> Result<ClusterFile, DeployError> {
    let id = MdsId(1);
    let mds = ports::choose(Service::Mds(id), ports::MDS_PORT, &[])?;
    let cluster = ClusterId(random_u128()?);
    let gateway = gateways::new_entry(layout, &cluster.to_string(), 1, &[])?;
    Ok(ClusterFile::new(cluster, MdsEntry { id, address: mds }, gateway))
}

pub fn random_u128() -> Result<u128, DeployError> {
    let mut bytes = [0u8; 16];
    ashlar_system::random::fill(&mut bytes)?;
    // 0 stands for no cluster.
    Ok(u128::from_le_bytes(bytes).max(1))
}

/// What failed for good; the rest is up.
async fn bring_everything_up(
    services: &mut Services<'_>,
    options: &Options,
    endpoint: Option<mirror::Change>,
) -> Result<Vec<DeployError>, DeployError> {
    let node_failures = metadata::bring_up(services).await?;
    tls::publish(services.layout, &services.cluster);
    let control = services.control()?;
    if unraised::level(&control).await?.is_some() {
        let failures = unraised::start_daemons(services, &control, options, endpoint).await;
        return Ok(node_failures.into_iter().chain(failures).collect());
    }
    let mut failures = add_pending(services, &control, |pending| pending.id.is_some()).await?;
    // Only the existing disks can tell that the metadata is outdated, so they are heard before it gives out ids.
    let existing: Vec<Service> = services.cluster.osd.iter().map(|osd| Service::Osd(osd.id)).collect();
    let osd_failures = services.bring_up(&existing).await?;
    let (is_whole, are_osds_up) = (failures.is_empty(), osd_failures.is_empty());
    let is_heard = are_osds_up || osd_failures.len() < existing.len();
    failures.extend(osd_failures);
    let new_failures = add_pending(services, &control, |pending| pending.id.is_none()).await?;
    let is_whole = is_whole && is_heard && new_failures.is_empty();
    failures.extend(new_failures);
    let taken_away = gateways::take_away(services.layout, &mut services.cluster, &control, options.gateways).await;
    failures.extend(taken_away.err());
    failures.extend(gateways::add_nvme(services.layout, &mut services.cluster).err());
    if let Some(change) = endpoint {
        failures.extend(mirror::apply(services, change).await.err());
    }
    let rest = services
        .cluster
        .services()
        .into_iter()
        .filter(|service| !matches!(service, Service::Mds(_)) && !existing.contains(service));
    failures.extend(services.bring_up(&rest.collect::<Vec<_>>()).await?);
    if is_whole {
        // Otherwise the next `up` makes it, with all the OSDs that were asked for.
        make_default_pool(services, &control, options.code).await?;
    }
    if failures.is_empty() {
        wait_for_primaries(&control).await?;
    }
    let recorded = Site::update(services.layout, &services.cluster, |site| {
        site.directory.get_or_insert_with(|| services.layout.root().to_owned());
        site.copy_of.take_if(|_| are_osds_up);
    });
    // The cluster is up, perhaps on a full file system.
    if let Err(error) = recorded {
        note(&error.one_line());
    }
    Ok(node_failures.into_iter().chain(failures).collect())
}

/// Finishes pending OSDs up to their being part of the cluster, not yet running. What fails stays for the next `up`, unless it can't
/// ever be.
async fn add_pending(
    services: &mut Services<'_>,
    control: &ControlClient,
    is_due: fn(&PendingOsd) -> bool,
) -> Result<Vec<DeployError>, DeployError> {
    let mut failures = Vec::new();
    let mut at = 0;
    while at < services.cluster.pending.len() {
        if !is_due(&services.cluster.pending[at]) {
            at += 1;
            continue;
        }
        let Err(failure) = add_osd(services, control, at).await else { continue };
        if matches!(failure, DeployError::Control(_)) {
            // Each further OSD would wait for the same timeout.
            at = services.cluster.pending.len();
        } else if matches!(failure, DeployError::OsdIdUsed { .. }) {
            services.cluster.pending.remove(at);
            services.cluster.save(services.layout)?;
        } else if is_refusal(&failure) {
            // U2: the disk has changed since it was checked. The id serves the next OSD.
            let pending = services.cluster.pending.remove(at);
            remove_if_too_small(services.layout, &pending, &failure);
            services.cluster.osd_ids_unused.extend(pending.id);
            services.cluster.osd_ids_unused.sort_unstable_by(|a, b| b.cmp(a));
            services.cluster.save(services.layout)?;
        } else {
            at += 1;
        }
        failures.push(failure);
    }
    Ok(failures)
}

/// A file of `up`'s own on which no store fits would be in the way of the next OSD of this id.
fn remove_if_too_small(layout: &Layout, pending: &PendingOsd, failure: &DeployError) {
    if let (None, Some(id), DeployError::Osd(OsdError::Failed { .. })) = (&pending.disk, pending.id, failure)
        && holds_only_zeros(&layout.osd_disk(id)).unwrap_or(false)
    {
        // If it can't be removed, the next one is refused as this one was.
        let _ = std::fs::remove_file(layout.osd_disk(id));
    }
}

fn holds_only_zeros(path: &Path) -> std::io::Result<bool> {
    let mut file = std::fs::File::open(path)?;
    let (mut buffer, zeros) = (vec![0_u8; 1 << 20], vec![0_u8; 1 << 20]);
    loop {
        match std::io::Read::read(&mut file, &mut buffer)? {
            0 => return Ok(true),
            len if buffer[..len] != zeros[..len] => return Ok(false),
            _ => {}
        }
    }
}

/// Whether the disk is the reason, and will be so tomorrow.
fn is_refusal(failure: &DeployError) -> bool {
    let DeployError::Osd(failure) = failure else { return matches!(failure, DeployError::Division { .. }) };
    matches!(
        failure,
        OsdError::Occupied { .. }
            | OsdError::NotADisk { .. }
            | OsdError::Zoned { .. }
            | OsdError::Alignment { .. }
            | OsdError::TooSmall { .. }
            | OsdError::Failed { .. }
    )
}

async fn add_osd(services: &mut Services<'_>, control: &ControlClient, at: usize) -> Result<(), DeployError> {
    let pending = &services.cluster.pending[at];
    // This comes first, so that a refusal leaves no id behind.
    caches::provide_shared(&services.cluster, pending)?;
    let id = match services.cluster.pending[at].id {
        Some(id) => id,
        None => {
            let id = match services.cluster.osd_ids_unused.pop() {
                Some(id) => id,
                None => control.call::<(OsdId, ClusterId)>(ControlRequest::OsdCreate { host: host_name() }).await?.0,
            };
            services.cluster.pending[at].id = Some(id);
            services.cluster.save(services.layout)?;
            id
        }
    };
    let view = cluster::view(control).await?;
    let has_registered = view.osds.get(&id).is_some_and(|osd| osd.boot != BootId(0));
    if has_registered || services.cluster.osd_service(id).is_ok() || services.layout.config(Service::Osd(id)).exists() {
        return Err(DeployError::OsdIdUsed { id });
    }
    let pending = services.cluster.pending[at].clone();
    let path = pending.disk.clone().unwrap_or_else(|| services.layout.osd_disk(id));
    let taken = services::all_addresses(&services.cluster);
    let address = ports::choose(Service::Osd(id), services.cluster.osd_port_first, &taken)?;
    let config = configs::osd_config(services.layout, &services.cluster, id, &path, &address)?;
    let cache = pending.cache.clone().or(pending.cache_bytes.map(|_| services.layout.osd_cache(id)));
    disk::prepare(OsdDaemonConfig { cache: cache.clone(), ..config }, new_disk(&pending), view).await?;
    services.cluster.osd.push(OsdEntry { id, address, disk: path, cache });
    services.cluster.pending.remove(at);
    services.cluster.save(services.layout)
}

async fn make_default_pool(
    services: &Services<'_>,
    control: &ControlClient,
    code: Option<Code>,
) -> Result<(), DeployError> {
    let (name, pools) = (Name::new(POOL_DEFAULT).expect("a name"), cluster::pools(control).await?);
    if let Some(code) = code {
        if pools.is_empty() {
            let spec = Box::new(PoolSpec::coded(name, code, None));
            return Ok(control.request(ControlRequest::PoolCreate { spec, code: Some(code) }).await.map(drop)?);
        }
        let view = cluster::view(control).await?;
        if !pools.iter().any(|pool| pool.name == name && view.code_of(pool.id) == Some(code)) {
            let what = format!(
                "--ec {code} applies only to a new cluster; add an erasure-coded pool to this one with `ashlar pool \
                 create NAME --ec {code}`"
            );
            return Err(DeployError::Usage { what });
        }
    }
    if !pools.is_empty() || services.cluster.osd.is_empty() {
        return Ok(());
    }
    // Two replicas never share a disk.
    let drives: BTreeSet<_> = services.cluster.osd.iter().map(|osd| &osd.disk).collect();
    let replicas = drives.len().min(REPLICAS_DEFAULT);
    let what = if drives.len() < services.cluster.osd.len() { "disks" } else { "OSDs" };
    if replicas < REPLICAS_DEFAULT {
        note(&format!(
            "the pool {POOL_DEFAULT} keeps {replicas} {} because there are too few {what} for the recommended \
             {REPLICAS_DEFAULT}",
            if replicas == 1 { "copy" } else { "copies" }
        ));
    }
    let replicas = u8::try_from(replicas).expect("at most three");
    control.request(ControlRequest::pool_create(name.clone(), replicas, None, None)).await?;
    if usize::from(replicas) < REPLICAS_DEFAULT && cluster::view(control).await?.has_level(Level::EIGHT) {
        let grows =
            ControlRequest::PoolSetCopies { name, replicas: Some(AUTOMATIC), min_size: None, failure_domain: None };
        control.request(grows).await?;
    }
    Ok(())
}

async fn wait_for_primaries(control: &ControlClient) -> Result<(), DeployError> {
    let begin = Instant::now();
    while begin.elapsed() < PGS_PATIENCE {
        let view = cluster::view(control).await?;
        if ashlar_health::pgs::summarize(&view).without_primary == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    note("some placement groups have no primary yet; see `ashlar status`");
    Ok(())
}
