//! Makes a moved or copied cluster directory use its own files.
//! A copy has the cluster id and the keys of its original, so only addresses keep the daemons of the two apart. It therefore gets its own
//! ports, and is refused if it would share anything with the original.

use super::origin::{self, Origin, is_same_file};
use super::site::Site;
use super::{gateways, ports, random_u128, services};
use crate::cluster::{self, Probe};
use crate::cluster_file::{ClusterFile, MdsEntry, from_toml, replace_file, to_toml};
use crate::config::{self, ApiConfig, MdsConfig, PeerConfig, SOCKET_PATH_BYTES_MAX};
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process;
use crate::progress::note;
use ashlar_health::placement;
use ashlar_trust::Role;
use ashlar_types::Revision;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A copy takes its ports from a random block, because the ports of other copies look free while those are stopped.
const COPY_PORT_FIRST: u16 = 11_000;
const BLOCK_PORTS: u16 = 100;
const BLOCKS: u128 = 80;
const TWIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Settings that would send the clients of a copy to the original, or the peers of the original to the copy.
const PUBLISHED_ADDRESSES: [&str; 4] = ["advertise", "mirror", "nbd_advertise", "public_endpoint"];

/// Follows a move or a copy, and refuses to start beside daemons of another copy that this one could reach. The caller holds its lock.
pub async fn run(layout: &Layout, cluster: &mut ClusterFile) -> Result<(), DeployError> {
    let Some(origin) = Origin::of(layout, cluster) else {
        let original = Site::load(layout, cluster).copy_of.and_then(|root| origin::twin(&root, cluster));
        let original = original.filter(|(original, _)| !is_same_file(original.root(), layout.root()));
        original.iter().try_for_each(|original| check_stopped(layout, original))?;
        return check_no_twin_answers(layout, cluster).await;
    };
    origin::check_pid_files(layout, cluster)?;
    let (here, there) = (layout.root().display(), origin.roots[0].display());
    if let Some(service) = origin::first_running(layout, cluster)? {
        let what =
            format!("{service} is still running with the paths of {there}; run `ashlar down --dir {here}` first");
        return Err(DeployError::Precondition { what });
    }
    let mut change = Change { layout, origin: &origin, replaced: BTreeMap::new() };
    // A copy that has run on the original's disks has outdated ones of its own.
    if origin.original.is_none() || !origin.has_run_here {
        let pending = cluster.pending.iter_mut().flat_map(|osd| osd.disk.iter_mut().chain(&mut osd.cache));
        let finished = cluster.osd.iter_mut().flat_map(|osd| osd.cache.iter_mut().chain([&mut osd.disk]));
        finished.chain(pending).for_each(|disk| *disk = change.path(disk));
    }
    if let Some(original) = &origin.original {
        if let Some(shared) = find_shared(&change, cluster, original)? {
            return Err(DeployError::Precondition {
                what: format!("{here} is a copy of {there}, and both would use {shared}"),
            });
        }
        check_stopped(layout, original)?;
    }
    check_no_twin_answers(layout, cluster).await?;
    if let Some(original) = &origin.original {
        change.replace_ports(cluster, &original.1)?;
        Site::update(layout, cluster, |site| site.copy_of = Some(original.0.root().to_owned()))?;
    }
    change.replace_sockets(cluster)?;
    // The files that reveal the origin come last, so that the next `up` repeats an interrupted change.
    let (nodes, rest): (Vec<_>, Vec<_>) = cluster.services().into_iter().partition(|s| matches!(s, Service::Mds(_)));
    rest.into_iter().try_for_each(|service| change.rewrite_config(service))?;
    cluster.save(layout)?;
    nodes.into_iter().try_for_each(|service| change.rewrite_config(service))?;
    Site::update(layout, cluster, |site| site.directory = Some(layout.root().to_owned()))?;
    note(&match origin.original {
        Some(_) => format!("{here} is a copy of {there}; it now has its own disks, sockets and ports"),
        None => format!("{here} was moved from {there}; its paths are updated"),
    });
    Ok(())
}

/// Until the copy's OSDs have registered, its metadata directs clients and peers to the addresses of the original's OSDs.
fn check_stopped(layout: &Layout, (original, cluster): &(Layout, ClusterFile)) -> Result<(), DeployError> {
    let Some(service) = origin::first_running(original, cluster)? else { return Ok(()) };
    let (here, there) = (layout.root().display(), original.root().display());
    let what = format!(
        "{here} is a copy of {there}, where {service} is running; stop the original for the copy's first start, and \
         then both can run"
    );
    Err(DeployError::Precondition { what })
}

/// Finds a running copy whose directory is not known: the OSDs of the two would accept each other's writes.
async fn check_no_twin_answers(layout: &Layout, cluster: &ClusterFile) -> Result<(), DeployError> {
    let admin = cluster.keyring(layout).map(|keyring| keyring.path(Role::Admin));
    for MdsEntry { id, address } in &cluster.mds {
        let pid_file = layout.pid_file(Service::Mds(*id));
        if process::running(&pid_file)?.is_some()
            || ports::is_free(address)
            || process::holder_of_deleted(&pid_file).is_some()
        {
            continue;
        }
        let control =
            Probe { client: cluster::connect(vec![address.clone()], admin.as_deref())?, timeout: TWIN_TIMEOUT };
        let is_twin = match cluster::view(&control).await {
            Ok(view) => view.cluster.to_string() == cluster.cluster,
            // Only a node of this cluster accepts its certificate.
            Err(error) => cluster.tls && error.needs_finish(),
        };
        if is_twin {
            let what = format!(
                "cannot start {id}: this cluster is already running at {address}, from a copy of the directory or a \
                 manually started node; stop that instance first"
            );
            return Err(DeployError::Precondition { what });
        }
    }
    Ok(())
}

/// Names something that the copy cannot have for itself, with the remedy.
fn find_shared(
    change: &Change<'_>,
    cluster: &ClusterFile,
    (original, theirs): &(Layout, ClusterFile),
) -> Result<Option<String>, DeployError> {
    const ONLY_ONE: &str = "use the original, or delete it if the copy replaces it";
    let layout = change.layout;
    // An OSD whose device does not hold it searches the other devices, and would find the original's.
    let is_device = |disk: &Path| disk.parent() == Some(Path::new("/dev"));
    let is_shared = |disk: &&PathBuf| is_device(disk) || disks(theirs).any(|other| is_same_file(disk, other));
    if let Some(disk) = disks(cluster).find(is_shared) {
        return Ok(Some(format!(
            "the disk {}; use the original, or name a copy of the disk in cluster.toml",
            disk.display()
        )));
    }
    let is_linked = |service: &Service| is_same_file(&layout.folder(*service), &original.folder(*service));
    if let Some(service) = cluster.services().into_iter().find(is_linked) {
        return Ok(Some(format!("the directory that {} resolves to; {ONLY_ONE}", layout.folder(service).display())));
    }
    if let Ok(api) = config::read::<ApiConfig>(&layout.config(Service::Api)) {
        let other = config::read::<ApiConfig>(&original.config(Service::Api)).unwrap_or_else(|_| api.clone());
        let directories = api.backup_folder.map(|path| change.path(&path)).zip(other.backup_folder);
        let is_same_bucket = api.backup_s3.zip(other.backup_s3).is_some_and(|(a, b)| a.url == b.url);
        if is_same_bucket || directories.is_some_and(|(a, b)| is_same_file(&a, &b)) {
            return Ok(Some("the same backup repository; name another one in api/config.toml".into()));
        }
    }
    let same_nodes = Ok(Some(format!("the same group of metadata nodes; {ONLY_ONE}")));
    let ([node], []) = (&cluster.mds[..], &cluster.other_mds[..]) else { return same_nodes };
    let data_dir = layout.mds_data(node.id);
    if is_same_file(&data_dir, &original.mds_data(node.id)) {
        return Ok(Some(format!("the directory that {} resolves to; {ONLY_ONE}", data_dir.display())));
    }
    if ashlar_mds::check_data_dir(&data_dir).is_err() {
        // The node is refused at its start, and `mds restore` needs the new paths.
        return Ok(None);
    }
    let config = MdsConfig {
        id: node.id.0,
        data_dir,
        listen: node.address.clone(),
        peers: vec![PeerConfig { id: node.id.0, address: node.address.clone() }],
        join: false,
        cluster: Some(cluster.cluster.clone()),
        bin_window: ashlar_mds::bin_window_default(),
        osd_out_after: ashlar_mds::osd_out_after_default(),
        backup_passphrase_file: None,
        metrics_listen: None,
        credentials: None,
        allow_plaintext: true,
    };
    if !ashlar_mds::backup::is_only_node(&config)? {
        return same_nodes;
    }
    let mut view = ashlar_mds::backup::salvage(&config)?.view_since(Revision(0));
    placement::forget_removed(&mut view);
    let outside = view.osds.values().find(|osd| !osd.address.is_empty() && cluster.osd_service(osd.id).is_err());
    Ok(outside.map(|osd| format!("{}, which runs outside the directory; {ONLY_ONE}", osd.id)))
}

fn disks(cluster: &ClusterFile) -> impl Iterator<Item = &PathBuf> {
    let pending = cluster.pending.iter().flat_map(|osd| osd.disk.iter().chain(&osd.cache));
    cluster.osd.iter().flat_map(|osd| [&osd.disk].into_iter().chain(&osd.cache)).chain(pending)
}

/// What changes in the directory's files.
struct Change<'a> {
    layout: &'a Layout,
    origin: &'a Origin,
    /// New addresses and socket paths, by the old ones.
    replaced: BTreeMap<String, String>,
}

impl Change<'_> {
    fn path(&self, path: &Path) -> PathBuf {
        // The longest match counts, because one location may be inside another.
        let roots = self.origin.roots.iter().map(PathBuf::as_path).chain([self.layout.root()]);
        let tail = roots.filter_map(|root| path.strip_prefix(root).ok()).min_by_key(|tail| tail.components().count());
        tail.map_or_else(|| path.to_owned(), |tail| self.layout.root().join(tail))
    }

    fn replace_ports(&mut self, cluster: &mut ClusterFile, original: &ClusterFile) -> Result<(), DeployError> {
        let first = COPY_PORT_FIRST + (random_u128()? % BLOCKS) as u16 * BLOCK_PORTS;
        let mut taken = [services::all_addresses(original), services::all_addresses(cluster)].concat();
        let mut replace = |service: Service, address: &mut String| {
            let new = ports::choose(service, first, &taken)?;
            taken.push(new.clone());
            self.replaced.insert(std::mem::replace(address, new.clone()), new);
            Ok::<(), DeployError>(())
        };
        cluster.osd_port_first = first;
        cluster.mds.iter_mut().try_for_each(|node| replace(Service::Mds(node.id), &mut node.address))?;
        cluster.osd.iter_mut().try_for_each(|osd| replace(Service::Osd(osd.id), &mut osd.address))?;
        for number in 1..=cluster.gateway_count() {
            let gateway = cluster.gateway_mut(number);
            let mut addresses = gateway.iscsi.iter_mut().chain(&mut gateway.nvme).chain([&mut gateway.nbd]);
            addresses.try_for_each(|address| replace(Service::Gateway(number), address))?;
        }
        cluster.api.iter_mut().try_for_each(|api| replace(Service::Api, &mut api.address))
    }

    fn replace_sockets(&mut self, cluster: &mut ClusterFile) -> Result<(), DeployError> {
        let unique = format!("{:032x}", random_u128()?);
        for number in 1..=cluster.gateway_count() {
            let socket = &mut cluster.gateway_mut(number).nbd_socket;
            let mut new = self.path(socket);
            let is_shared = self.origin.original.is_some() && !new.starts_with(self.layout.root());
            if is_shared || new.as_os_str().len() > SOCKET_PATH_BYTES_MAX {
                new = gateways::socket_path(self.layout, &unique, number);
            }
            self.replaced.insert(socket.display().to_string(), new.display().to_string());
            *socket = new;
        }
        Ok(())
    }

    /// Covers the operator's own settings too, which `up` otherwise leaves alone.
    fn rewrite_config(&self, service: Service) -> Result<(), DeployError> {
        let path = self.layout.config(service);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(DeployError::File { action: "read", path, source }),
        };
        let mut config = toml::Value::Table(from_toml(&path, &text)?);
        self.rewrite(&mut config);
        replace_file(&path, &to_toml(&config))
    }

    fn rewrite(&self, value: &mut toml::Value) {
        match value {
            toml::Value::String(text) => {
                *text = self
                    .replaced
                    .get(text)
                    .cloned()
                    .unwrap_or_else(|| self.path(Path::new(text)).display().to_string());
            }
            toml::Value::Array(values) => values.iter_mut().for_each(|value| self.rewrite(value)),
            toml::Value::Table(table) => {
                table.retain(|key, _| self.origin.original.is_none() || !PUBLISHED_ADDRESSES.contains(&key));
                table.iter_mut().for_each(|(_, value)| self.rewrite(value));
            }
            _ => {}
        }
    }
}
