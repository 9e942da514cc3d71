//! `ashlar up`: a whole cluster in one folder, or whatever is missing of it. Everything it does is done by the daemons'
//! configuration files, `osd create` and `pool create`; it only does them in order.
//! U1: whatever is interrupted, running it again finishes it: each step is recorded in `cluster.toml` when it is done.
//! U2: a disk that can't be an OSD's is said, and keeps nothing else from coming up, now or later.

pub mod configs;
pub mod gateways;
pub mod inventory;
mod metadata;
mod mirror;
pub mod nbd_tls;
pub mod origin;
mod plan;
mod ports;
mod relocate;
mod services;
pub mod site;
mod supervise;
pub mod tls;

pub use ashlar_trust::hosts::host_name;
pub use ports::{API_PORT, MDS_PORT, NBD_PORT};
pub use services::Services;

use crate::args::UpArgs;
use crate::cluster_file::{ApiEntry, ClusterFile, GatewayEntry, MdsEntry, OsdEntry, PendingOsd};
use crate::config::{self, ApiConfig};
use crate::control::Control;
use crate::disk::{self, NewDisk};
use crate::error::CliError;
use crate::layout::{Layout, Service};
use crate::output::{Output, note};
use crate::place::Place;
use crate::process;
use ashlar_osd::OsdError;
use ashlar_types::control::ControlRequest;
use ashlar_types::erasure::Code;
use ashlar_types::layout::PoolSpec;
use ashlar_types::{BootId, ClusterId, MdsId, Name, OsdId, format_bytes};
use plan::Wish;
use serde::Serialize;
use site::Site;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use supervise::EndSignals;

/// How long another `up` or `down` of the same folder may take.
const FOLDER_PATIENCE: Duration = Duration::from_secs(90);
const POOL_DEFAULT: &str = "default";
const REPLICAS_DEFAULT: usize = 3;
/// Placement groups find their primaries in far less.
const PGS_PATIENCE: Duration = Duration::from_secs(15);

pub async fn run(args: UpArgs, place: Option<Place>, as_json: bool) -> Result<Output, CliError> {
    let folder = Place::folder_for(args.dir.clone(), place, "up")?;
    let layout = Layout::new(&folder)?;
    layout.make_folders()?;
    let lock = process::lock_folder(&layout.lock_file(), &folder, FOLDER_PATIENCE)?;
    // Before the pid file is held: `down` finds it by that, and tells it to end.
    let mut end = args.foreground.then(EndSignals::catch).transpose()?;
    let _held = args.foreground.then(|| process::hold_pid_file(&layout.supervisor_file())).transpose()?;
    let begin = Instant::now();
    let wish = wish(&args)?;
    let (mut cluster, mut failures) = begin_cluster(&layout, &wish).await?;
    tls::decide(&layout, &mut cluster, &args)?;
    if args.nbd_tls {
        nbd_tls::make(&layout)?;
    }
    let mut services = Services::new(&layout, cluster);
    let endpoint = mirror::plan(&services, args.mirror_listen)?;
    tokio::select! {
        brought_up = bring_everything_up(&mut services, &wish, endpoint) => failures.extend(brought_up?),
        () = EndSignals::recv_if(&mut end) => return supervise::stop(&mut services),
    }
    if args.nbd_tls {
        failures.extend(nbd_tls::turn_on(&layout, &services.cluster).await.err());
    }
    let output = report(&services, begin.elapsed()).await?;
    drop(lock);
    let Some(end) = end else {
        return match failures.into_iter().next() {
            Some(first) => Err(first),
            None => Ok(output),
        };
    };
    failures.iter().for_each(|failure| note(&format!("ashlar: {}", failure.one_line())));
    output.print(as_json).map_err(|source| CliError::System { what: "cannot write to standard output", source })?;
    supervise::run(services, end).await
}

fn wish(args: &UpArgs) -> Result<Wish, CliError> {
    Ok(Wish {
        osds: args.osds,
        code: args.ec,
        gateways: args.gateways,
        osd_bytes: args.osd_size,
        preallocate: args.preallocate,
        disks: disk::names::as_typed(&args.disk)?,
        wipe: args.wipe,
    })
}

/// The folder's cluster, made if there is none, with what the options add noted down before anything is done; and why some of what
/// they add can't be.
async fn begin_cluster(layout: &Layout, wish: &Wish) -> Result<(ClusterFile, Vec<CliError>), CliError> {
    let found = load_checked(layout).await?;
    let mut cluster = match found.clone() {
        Some(cluster) => cluster,
        None => new_cluster(layout)?,
    };
    if cluster.api.is_none() {
        let address = ports::choose(Service::Api, ports::API_PORT, &services::all_addresses(&cluster))?;
        cluster.api = Some(ApiEntry { address });
    }
    gateways::add(layout, &mut cluster, wish.gateways)?;
    let is_empty = cluster.osd.is_empty() && cluster.pending.is_empty();
    let wish = &Wish { disks: disk::names::recognise(&wish.disks, &mut cluster), ..wish.clone() };
    let added = plan::plan(wish, &cluster, |path| disk::bytes(path).ok())?;
    plan::correct_unfinished(wish, &mut cluster);
    cluster.pending.extend(added);
    let mut refusals = drop_refused(layout, &mut cluster).await?;
    if is_empty && !refusals.is_empty() {
        // Nothing that could come up meanwhile, and the first pool would get the wrong number of replicas.
        return Err(refusals.remove(0));
    }
    if found.as_ref() != Some(&cluster) {
        cluster.save(layout)?;
    }
    Ok((cluster, refusals))
}

/// Loads `cluster.toml`, follows a move or a copy of the directory, and refuses state that is missing or contradicts the file.
async fn load_checked(layout: &Layout) -> Result<Option<ClusterFile>, CliError> {
    let Some(mut cluster) = ClusterFile::load(layout)? else { return inventory::check_empty(layout).map(|()| None) };
    cluster.id(layout)?;
    inventory::check_identity(layout, &cluster)?;
    inventory::check_osds(layout, &cluster)?;
    relocate::run(layout, &mut cluster).await?;
    inventory::check_metadata(layout, &cluster)?;
    Ok(Some(cluster))
}

/// U2: an OSD without an id is only a wish, and so is `--wipe`; one that can't be granted is forgotten, and may be made again.
async fn drop_refused(layout: &Layout, cluster: &mut ClusterFile) -> Result<Vec<CliError>, CliError> {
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

async fn check_disk(layout: &Layout, cluster: &ClusterFile, pending: &PendingOsd) -> Result<(), CliError> {
    // Its folder is named after an id that it doesn't have yet; nothing is there.
    let path = pending.disk.clone().unwrap_or_else(|| layout.osd_disk(NO_OSD));
    let config = configs::osd_config(layout, cluster, NO_OSD, &path, "127.0.0.1:0")?;
    // Devices change their names at boot, and the same `up --wipe` may be run again.
    for (part, found) in disk::guard::osds_on(&path)? {
        let id = found.identity.osd;
        if found.identity.cluster == config.cluster && pending.id != Some(id) {
            let way = "to reuse the disk, remove that OSD and run `ashlar osd create --wipe`";
            return Err(disk::guard::refusal(&part, &format!("{id} of this cluster; {way}")));
        }
    }
    match disk::check(config, new_disk(pending)).await {
        Err(CliError::Osd(OsdError::Failed { reason, .. })) if pending.disk.is_none() => {
            let size = format_bytes(pending.bytes.unwrap_or_default());
            Err(CliError::Usage { what: format!("--osd-size {size}: {reason}") })
        }
        checked => checked,
    }
}

/// Ids are given out from 1.
const NO_OSD: OsdId = OsdId(0);

fn new_disk(pending: &PendingOsd) -> NewDisk {
    NewDisk { bytes: pending.bytes, preallocate: pending.preallocate, force: pending.wipe }
}

fn new_cluster(layout: &Layout) -> Result<ClusterFile, CliError> {
    let id = MdsId(1);
    let mds = ports::choose(Service::Mds(id), ports::MDS_PORT, &[])?;
    let cluster = ClusterId(random_u128()?);
    let gateway = gateways::new_entry(layout, &cluster.to_string(), 1, &[])?;
    Ok(ClusterFile::new(cluster, MdsEntry { id, address: mds }, gateway))
}

pub fn random_u128() -> Result<u128, CliError> {
    let mut bytes = [0u8; 16];
    crate::random::fill(&mut bytes)?;
    // 0 stands for no cluster.
    Ok(u128::from_le_bytes(bytes).max(1))
}

/// What failed for good; the rest is up.
async fn bring_everything_up(
    services: &mut Services<'_>,
    wish: &Wish,
    endpoint: Option<mirror::Change>,
) -> Result<Vec<CliError>, CliError> {
    let node_failures = metadata::bring_up(services).await?;
    tls::publish(services.layout, &services.cluster);
    let control = services.control()?;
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
    let taken_away = gateways::take_away(services.layout, &mut services.cluster, &control, wish.gateways).await;
    failures.extend(taken_away.err());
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
        // Otherwise the next `up` makes it: a pool keeps the number of replicas that it was made with.
        make_default_pool(services, &control, wish.code).await?;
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
    control: &Control,
    is_due: fn(&PendingOsd) -> bool,
) -> Result<Vec<CliError>, CliError> {
    let mut failures = Vec::new();
    let mut at = 0;
    while at < services.cluster.pending.len() {
        if !is_due(&services.cluster.pending[at]) {
            at += 1;
            continue;
        }
        let Err(failure) = add_osd(services, control, at).await else { continue };
        if matches!(failure, CliError::Control(_)) {
            // Each further OSD would wait for the same timeout.
            at = services.cluster.pending.len();
        } else if matches!(failure, CliError::OsdIdUsed { .. }) {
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
fn remove_if_too_small(layout: &Layout, pending: &PendingOsd, failure: &CliError) {
    if let (None, Some(id), CliError::Osd(OsdError::Failed { .. })) = (&pending.disk, pending.id, failure)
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
fn is_refusal(failure: &CliError) -> bool {
    let CliError::Osd(failure) = failure else { return false };
    matches!(
        failure,
        OsdError::Occupied { .. }
            | OsdError::NotADisk { .. }
            | OsdError::Zoned { .. }
            | OsdError::TooSmall { .. }
            | OsdError::Failed { .. }
    )
}

async fn add_osd(services: &mut Services<'_>, control: &Control, at: usize) -> Result<(), CliError> {
    let id = match services.cluster.pending[at].id {
        Some(id) => id,
        None => {
            let id = match services.cluster.osd_ids_unused.pop() {
                Some(id) => id,
                None => control.osd_create(host_name()).await?.0,
            };
            services.cluster.pending[at].id = Some(id);
            services.cluster.save(services.layout)?;
            id
        }
    };
    let has_registered = control.view().await?.osds.get(&id).is_some_and(|osd| osd.boot != BootId(0));
    if has_registered || services.cluster.osd_service(id).is_ok() || services.layout.config(Service::Osd(id)).exists() {
        return Err(CliError::OsdIdUsed { id });
    }
    let pending = services.cluster.pending[at].clone();
    let path = pending.disk.clone().unwrap_or_else(|| services.layout.osd_disk(id));
    let taken = services::all_addresses(&services.cluster);
    let address = ports::choose(Service::Osd(id), services.cluster.osd_port_first, &taken)?;
    let config = configs::osd_config(services.layout, &services.cluster, id, &path, &address)?;
    disk::prepare(config, new_disk(&pending)).await?;
    services.cluster.osd.push(OsdEntry { id, address, disk: path });
    services.cluster.pending.remove(at);
    services.cluster.save(services.layout)
}

async fn make_default_pool(services: &Services<'_>, control: &Control, code: Option<Code>) -> Result<(), CliError> {
    let (name, pools) = (Name::new(POOL_DEFAULT).expect("a name"), control.pools().await?);
    if let Some(code) = code {
        if pools.is_empty() {
            let spec = Box::new(PoolSpec::coded(name, code, None));
            return control.ask(ControlRequest::PoolCreate { spec, code: Some(code) }).await.map(|_| ());
        }
        let view = control.view().await?;
        if !pools.iter().any(|pool| pool.name == name && view.code_of(pool.id) == Some(code)) {
            let what = format!(
                "--ec {code} applies only to a new cluster; add an erasure-coded pool to this one with `ashlar pool \
                 create NAME --ec {code}`"
            );
            return Err(CliError::Usage { what });
        }
    }
    if !pools.is_empty() || services.cluster.osd.is_empty() {
        return Ok(());
    }
    let replicas = services.cluster.osd.len().min(REPLICAS_DEFAULT);
    if replicas < REPLICAS_DEFAULT {
        note(&format!(
            "the pool {POOL_DEFAULT} keeps {replicas} {} because there are too few OSDs for the recommended \
             {REPLICAS_DEFAULT}",
            if replicas == 1 { "copy" } else { "copies" }
        ));
    }
    let replicas = u8::try_from(replicas).expect("at most three");
    control.ask(ControlRequest::pool_create(name, replicas, None, None)).await.map(|_| ())
}

async fn wait_for_primaries(control: &Control) -> Result<(), CliError> {
    let begin = Instant::now();
    while begin.elapsed() < PGS_PATIENCE {
        let view = control.view().await?;
        if ashlar_health::pgs::summarize(&view).without_primary == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    note("some placement groups have no primary yet; see `ashlar status`");
    Ok(())
}

async fn report(services: &Services<'_>, took: Duration) -> Result<Output, CliError> {
    let (layout, cluster) = (services.layout, &services.cluster);
    let started: Vec<String> = services.children.keys().map(Service::to_string).collect();
    let view = services.control()?.view().await?;
    let pools: Vec<_> = view.pools.values().collect();
    let api_config = config::read::<ApiConfig>(&layout.config(Service::Api)).ok();
    let has_tls = api_config.as_ref().is_some_and(|config| config.tls.is_some());
    let scheme = if has_tls { "https" } else { "http" };
    let api = cluster.api.as_ref().map(|api| format!("{scheme}://{}/v3", api.address));
    let dashboard = api_config.as_ref().map(ApiConfig::dashboard_url);
    let mirror_address = api_config.as_ref().and_then(|config| Some(config.mirror.as_ref()?.address()));
    let osds: Vec<_> = cluster
        .osd
        .iter()
        .map(|osd| OsdJson {
            id: osd.id.0,
            address: osd.address.clone(),
            disk: osd.disk.clone(),
            bytes: disk::bytes(&osd.disk).ok(),
        })
        .collect();
    let value = ClusterJson {
        folder: layout.root().to_owned(),
        cluster: cluster.cluster.clone(),
        mds: cluster.mds_addresses(),
        tls: cluster.tls,
        nbd_address: cluster.gateway.nbd.clone(),
        nbd_socket: cluster.gateway.nbd_socket.clone(),
        nbd_certificates: nbd_tls::folder(layout),
        iscsi_address: cluster.gateway.iscsi.clone(),
        gateway: cluster.gateway.name.clone(),
        gateways: cluster.gateways().map(|(_, gateway)| gateway_json(gateway)).collect(),
        api: api.clone(),
        dashboard: dashboard.clone(),
        mirror_address: mirror_address.clone(),
        openrc: layout.openrc(),
        osds,
        pools: pools.iter().map(|pool| PoolJson { name: pool.name.clone(), replicas: pool.replicas }).collect(),
        started: started.clone(),
    };
    let mut text = String::new();
    let what = if started.is_empty() {
        "is already running".to_owned()
    } else {
        format!("is up after {:.1} s", took.as_secs_f64())
    };
    let _ = writeln!(text, "The cluster in {} {what}.", layout.root().display());
    let _ = writeln!(text, "  mds   {}", cluster.mds_addresses().join(", "));
    for osd in &cluster.osd {
        let _ = writeln!(text, "  {} {}, {}", osd.id, osd.address, describe_disk(osd.id, &osd.disk));
    }
    for pool in &pools {
        let kept = view
            .code_of(pool.id)
            .map_or_else(|| format!("{} replicas", pool.replicas), |code| format!("erasure-coded {code}"));
        let _ = writeln!(text, "  pool  {}, {kept}, writes need {}", pool.name, pool.min_size);
    }
    let _ = writeln!(text, "  NBD   {} and {}", cluster.gateway.nbd, cluster.gateway.nbd_socket.display());
    if let Some(folder) = nbd_tls::folder(layout) {
        let _ = writeln!(text, "        TCP connections require TLS; client certificates are in {}", folder.display());
    }
    if let Some(iscsi) = &cluster.gateway.iscsi {
        let _ = writeln!(text, "  iSCSI {iscsi}");
    }
    for gateway in &cluster.more_gateways {
        let _ = writeln!(text, "  {}: {}", gateway.name, describe_gateway(gateway));
    }
    if let Some(api) = &api {
        let _ = writeln!(text, "  API   {api}, for OpenStack clients: `. {}`", shell_word(&layout.openrc()));
    }
    if let Some(address) = &mirror_address {
        let _ = writeln!(text, "  peers {address}, for mirroring: `ashlar mirror peer token NAME`");
    }
    if let Some(dashboard) = &dashboard {
        // The password itself is not printed, because this output often ends up in logs.
        let account = match api_config.and_then(|config| config.keystone) {
            Some(_) => "with your Keystone account".to_owned(),
            None => format!("as admin, with the password from `grep OS_PASSWORD {}`", shell_word(&layout.openrc())),
        };
        let _ = writeln!(text, "Dashboard: {dashboard}\n  Sign in {account}.");
    }
    let _ = writeln!(text, "Try next:");
    if Place::default_folder().ok().as_deref() != Some(layout.root()) {
        let _ = writeln!(text, "  export ASHLAR_CLUSTER={}", shell_word(layout.root()));
    }
    text.push_str("  ashlar volume create disk1 --size 1GiB\n  ashlar volume attach disk1\n  ashlar status\n");
    Ok(Output::new(text, value))
}

pub fn describe_gateway(gateway: &GatewayEntry) -> String {
    let iscsi = gateway.iscsi.as_ref().map(|address| format!(", iSCSI {address}")).unwrap_or_default();
    format!("NBD {} and {}{iscsi}", gateway.nbd, gateway.nbd_socket.display())
}

pub fn gateway_json(gateway: &GatewayEntry) -> GatewayJson {
    GatewayJson {
        name: gateway.name.clone(),
        nbd_address: gateway.nbd.clone(),
        nbd_socket: gateway.nbd_socket.clone(),
        iscsi_address: gateway.iscsi.clone(),
    }
}

fn describe_disk(_id: OsdId, path: &Path) -> String {
    match disk::bytes(path) {
        Ok(bytes) => format!("{} on {}", format_bytes(bytes), path.display()),
        Err(_) => path.display().to_string(),
    }
}

fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%=,".contains(c);
    if text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[derive(Serialize)]
struct OsdJson {
    id: u32,
    address: String,
    disk: PathBuf,
    bytes: Option<u64>,
}

#[derive(Serialize)]
struct ClusterJson {
    folder: PathBuf,
    cluster: String,
    mds: Vec<String>,
    tls: bool,
    nbd_address: String,
    nbd_socket: PathBuf,
    nbd_certificates: Option<PathBuf>,
    iscsi_address: Option<String>,
    gateway: String,
    gateways: Vec<GatewayJson>,
    api: Option<String>,
    dashboard: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror_address: Option<String>,
    openrc: PathBuf,
    osds: Vec<OsdJson>,
    pools: Vec<PoolJson>,
    started: Vec<String>,
}

#[derive(Serialize)]
struct PoolJson {
    name: Name,
    replicas: u8,
}

#[derive(Serialize)]
pub struct GatewayJson {
    name: String,
    nbd_address: String,
    nbd_socket: PathBuf,
    iscsi_address: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::shell_word;
    use std::path::Path;

    #[test]
    fn odd_folders_are_quoted_for_the_shell() {
        assert_eq!(shell_word(Path::new("/tmp/a-b")), "/tmp/a-b");
        assert_eq!(shell_word(Path::new("/tmp/it's mine")), r"'/tmp/it'\''s mine'");
    }
}
