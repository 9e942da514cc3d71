//! `ashlar init` and `ashlar join`: make this machine a host of a cluster. Both can be run again at any point.

use crate::cluster;
use crate::cluster_file::to_toml;
use crate::config::{self, ConfigFile as _, GatewayConfig, MdsConfig, PeerConfig};
use crate::error::DeployError;
use crate::host_folder::{HostFile, HostFolder};
use crate::keyring::holder_name;
use crate::layout::Layout;
use crate::progress::note;
use crate::setup::dashboard::{self, Dashboard};
use crate::setup::invitations::{self, Invited};
use crate::setup::{address, first_start, hosts, join_attempt, plan, services, systemd};
use crate::up::{MDS_PORT, NBD_PORT, random_u128};
use ashlar_trust::hosts::host_name;
use ashlar_trust::plan::{Bootstrap, DefaultPool, Plan};
use ashlar_trust::{Credentials, JoinToken, Role, known_nodes, local, unix_now};
use ashlar_types::view::OsdInfo;
use ashlar_types::{ClusterId, MdsId, Name};
use ashlar_wire_control::{Applicant, ControlClient, MetadataService};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

#[derive(Debug)]
pub struct InitOptions {
    /// Where the first metadata node listens. The default is the machine's only address.
    pub address: Option<SocketAddr>,
    pub name: Option<Name>,
    /// The other hosts, which get join tokens.
    pub hosts: Vec<Name>,
    /// One more host, which gets a witness's token.
    pub witness: Option<Name>,
    pub mds_nodes: Option<usize>,
    pub default_pool: bool,
    /// In seconds.
    pub certificate_lifetime: u64,
    /// Creates only credentials, for this cluster that has run without TLS.
    pub existing_cluster: Option<ClusterId>,
    pub site: SiteOptions,
}

#[derive(Debug)]
pub struct JoinOptions {
    /// Where a metadata node of this host would listen. The default follows from the route to the cluster.
    pub address: Option<SocketAddr>,
    /// Lets the token give this host another name.
    pub rename: bool,
    /// Refuses any token but a witness's.
    pub witness: bool,
    pub site: SiteOptions,
}

/// The options that `init` and `join` share.
#[derive(Clone, Debug)]
pub struct SiteOptions {
    /// Enables and starts the daemons' systemd units.
    pub start: bool,
    /// Leaves the API and the agent out of `start`.
    pub no_dashboard: bool,
    /// The default is the API's port on the management address.
    pub dashboard_listen: Option<SocketAddr>,
    pub dir: PathBuf,
    pub storage_address: Option<IpAddr>,
    pub rack: Option<Name>,
    pub zone: Option<Name>,
}

/// A host that has been set up.
#[derive(Debug)]
pub struct Enrolment {
    pub folder: HostFolder,
    pub host: HostFile,
    /// Names of systemd units.
    pub started: Vec<String>,
    /// The commands that remain to be run on this host.
    pub next: Vec<String>,
    pub invited: Vec<Invited>,
    pub dashboard: Option<Dashboard>,
}

pub async fn init(mut options: InitOptions) -> Result<Enrolment, DeployError> {
    if let Some(witness) = options.witness.clone() {
        if *options.mds_nodes.get_or_insert(3) < 3 {
            return Err(DeployError::Usage { what: "--witness needs --mds-nodes 3 or 5, which include it".into() });
        }
        // It comes first, so that the other hosts leave one metadata node to it.
        options.hosts.insert(0, witness);
    }
    let name = options.name.clone().map_or_else(|| holder_name(&host_name()), Ok)?;
    let mut names = BTreeSet::from([&name]);
    if let Some(twice) = options.hosts.iter().find(|host| !names.insert(*host)) {
        let what = format!("the host name {twice} is used twice; --hosts lists each host other than {name} once");
        return Err(DeployError::Usage { what });
    }
    let (folder, present, _lock) = open(&options.site)?;
    let host = match present {
        Some(present) => check_repeated(&folder, &present, &name, &options).map(|()| present)?,
        None => found(&folder, name, &options)?,
    };
    if options.existing_cluster.is_some() {
        let (started, next, invited) = Default::default();
        return Ok(Enrolment { folder, host, started, next, invited, dashboard: None });
    }

    let (keyring, control) = (folder.keyring(), connect(&folder, &host)?);
    let default_pool = if options.default_pool { DefaultPool::Wanted } else { DefaultPool::Unwanted };
    let plan = Plan { mds_nodes: options.mds_nodes.unwrap_or(0), default_pool };
    let has_records = plan != Plan::default() || !options.hosts.is_empty();
    // A node that failed to start has not imported its first records either.
    let is_unused = first_start::is_unused(&keyring) || Bootstrap::path_beside(&keyring.path(Role::Mds)).exists();
    let (mut invited, mut started) = (Vec::new(), Vec::new());
    if has_records && is_unused {
        invited = invitations::before_first_start(&keyring, &host.mds, &options.hosts, options.witness.as_ref(), plan)?;
    }
    if options.site.start {
        started.push(services::start_mds(&control, &folder).await?);
        place(&control, &host.name, &options.site).await;
        started.push(services::start_gateway(&control, &folder).await?);
    }
    if has_records && (!is_unused || options.site.start) {
        invited =
            invitations::while_running(&control, &keyring, &options.hosts, options.witness.as_ref(), plan).await?;
    }
    let dashboard = provide_dashboard(&control, &folder, &options.site, host.storage_address, &mut started).await?;
    let mut next = next_steps(&folder, &options.site);
    next.extend(options.hosts.is_empty().then(|| "ashlar host add NAME".to_owned()));
    Ok(Enrolment { folder, host, started, next, invited, dashboard })
}

/// Creates the CA and this host's files. `host.toml` is written last, and marks this step as complete.
fn found(folder: &HostFolder, name: Name, options: &InitOptions) -> Result<HostFile, DeployError> {
    let (keyring, data, is_new) = (folder.keyring(), folder.data().join("mds"), options.existing_cluster.is_none());
    // The data directory may be the root of a new file system.
    let has_data =
        data.read_dir().map_or(data.exists(), |all| all.flatten().any(|one| one.file_name() != "lost+found"));
    if is_new && (has_data || (folder.config("mds").exists() && !keyring.authority().exists())) {
        let path = if has_data { data } else { folder.config("mds") };
        let what = format!(
            "{} already belongs to a metadata node; use --existing-cluster to keep its cluster, or move it away",
            path.display()
        );
        return Err(DeployError::Precondition { what });
    }
    let listen = options.address.map_or_else(|| address::only().map(|ip| SocketAddr::new(ip, MDS_PORT)), Ok)?;
    let storage_address = options.site.storage_address.unwrap_or(listen.ip());
    [listen.ip(), storage_address].into_iter().try_for_each(address::check_own)?;
    if options.site.start {
        address::check_free(listen)?;
    }
    let cluster = options.existing_cluster.map_or_else(|| random_u128().map(ClusterId), Ok)?;
    // The credentials of an interrupted `init` are worth nothing.
    if !first_start::is_unused(&keyring) {
        keyring.check_reusable(cluster)?;
    }
    let address = listen.to_string();
    if is_new {
        check_leftovers(folder, &name, &address)?;
        first_start::permit(&keyring, cluster)?;
        // Its tokens name the CA that is about to be replaced.
        let path = Bootstrap::path_beside(&keyring.path(Role::Mds));
        if let Some(source) = std::fs::remove_file(&path).err().filter(|error| error.kind() != ErrorKind::NotFound) {
            return Err(DeployError::File { action: "remove", path, source });
        }
    }
    keyring.create(cluster, &name, &Role::ALL, options.certificate_lifetime)?;

    let (rack, zone) = (options.site.rack.clone(), options.site.zone.clone());
    let host = HostFile { cluster: cluster.to_string(), name, mds: vec![address.clone()], storage_address, rack, zone };
    if is_new {
        // Without the cluster's id, which the node takes from its certificate: the file suits a second attempt too.
        let config = json!({
            "id": 1,
            "data_dir": data,
            "listen": address,
            "credentials": keyring.path(Role::Mds),
            "peers": [{ "id": 1, "address": address }],
        });
        folder.write_config("mds", &to_toml(&config))?;
        write_configs(folder, &host)?;
    }
    known_nodes::save(&keyring.path(Role::Mds), &host.mds)?;
    folder.save(&host)?;
    Ok(host)
}

/// Configuration files are never replaced, so those of an interrupted `init` must fit this one.
fn check_leftovers(folder: &HostFolder, name: &Name, address: &str) -> Result<(), DeployError> {
    let (mds, gateway) = (folder.config("mds"), folder.config("gateway"));
    let path = if config::read::<MdsConfig>(&mds).is_ok_and(|old| old.peers.iter().all(|peer| peer.address != address))
    {
        mds
    } else if config::read::<GatewayConfig>(&gateway).is_ok_and(|old| old.name != name.as_str()) {
        gateway
    } else {
        return Ok(());
    };
    let reason = "was written for another --address or --name; use the same options, or move the .toml files away";
    Err(DeployError::Config { path, reason: reason.into() })
}

/// Accepts a second `init` only if it describes the host that the first one created.
fn check_repeated(folder: &HostFolder, host: &HostFile, name: &Name, options: &InitOptions) -> Result<(), DeployError> {
    let is_founder = match options.existing_cluster {
        Some(cluster) => cluster.to_string() == host.cluster && folder.keyring().authority().exists(),
        None => config::read::<MdsConfig>(&folder.config("mds")).is_ok_and(|node| !node.join),
    };
    if !is_founder || host.name != *name {
        return Err(taken(folder, host));
    }
    let lifetime = Credentials::load(&folder.keyring().path(Role::Mds))?.certificate().lifetime();
    let changes = [
        ("--address", options.address.is_some_and(|address| !host.mds.contains(&address.to_string()))),
        ("--storage-address", options.site.storage_address.is_some_and(|ip| ip != host.storage_address)),
        ("--rack", options.site.rack.is_some() && options.site.rack != host.rack),
        ("--zone", options.site.zone.is_some() && options.site.zone != host.zone),
        ("--certificate-lifetime", options.certificate_lifetime != lifetime),
    ];
    let Some((option, _)) = changes.iter().find(|(_, differs)| *differs) else { return Ok(()) };
    let reason = format!("is already set up with a different {option}, which `ashlar init` cannot change");
    Err(DeployError::Config { path: folder.root().into(), reason })
}

pub async fn join(token: JoinToken, options: JoinOptions) -> Result<Enrolment, DeployError> {
    let (folder, present, _lock) = open(&options.site)?;
    let SiteOptions { storage_address, rack, zone, start, .. } = options.site.clone();
    let (keyring, cluster, name) = (folder.keyring(), token.cluster.to_string(), token.host.clone());
    let is_other = |present: &&HostFile| present.cluster != cluster || (present.name != name && !options.rename);
    if let Some(other) = present.as_ref().filter(is_other) {
        return Err(taken(&folder, other));
    }
    let old_name = present.as_ref().map(|present| present.name.clone()).filter(|old| *old != name);
    keyring.check_cluster(token.cluster)?;
    let listen =
        options.address.map_or_else(|| address::towards(&token.mds).map(|ip| SocketAddr::new(ip, MDS_PORT)), Ok)?;
    let storage_address = storage_address.or(present.as_ref().map(|old| old.storage_address)).unwrap_or(listen.ip());
    [listen.ip(), storage_address].into_iter().try_for_each(address::check_own)?;
    let applicant = Applicant { as_witness: options.witness, was_member: present.is_some() };
    let (old_rack, old_zone) = present.map_or((None, None), |present| (present.rack, present.zone));
    let (rack, zone) = (rack.or(old_rack), zone.or(old_zone));
    let mut host = HostFile { cluster, name, mds: token.mds.clone(), storage_address, rack, zone };

    join_attempt::redeem(&keyring, &token, applicant).await?;
    if keyring.is_of_witness() && options.site.zone.is_some() {
        let what = "this token is for a witness, which must be outside both sites; join without --zone".into();
        return Err(DeployError::Usage { what });
    }
    if let Some(old) = &old_name {
        folder.rename(old, &host.name)?;
    }
    let control = connect(&folder, &host)?;
    if let Err(error) = control.follow_replacement().await {
        note(&format!("cannot take part in the CA replacement yet; run `ashlar host refresh` later: {error}"));
    }
    let has_role = |role| keyring.path(role).exists();
    let is_node = || folder.config("mds").exists();
    if has_role(Role::Mds) {
        warn_of_former_node(&control, &folder).await;
    }
    let wanted = match has_role(Role::Mds) && !is_node() {
        true if keyring.is_of_witness() => usize::MAX,
        true => plan::read(&control).await?.mds_nodes,
        false => 0,
    };
    if wanted > 0
        && let Some(id) = plan::add_node(&control, wanted, listen).await?
    {
        let (data, credentials) = (folder.data().join("mds"), Some(keyring.path(Role::Mds)));
        let config = joining_config(&control, id, &listen.to_string(), data, credentials).await?;
        folder.write_config("mds", &config.to_toml())?;
    }
    // The token lists only the nodes that existed when it was created.
    host.mds = cluster::mds_addresses(&control).await?;
    known_nodes::save(&keyring.path(Role::Mds), &host.mds)?;
    write_configs(&folder, &host)?;
    folder.save(&host)?;
    place(&control, &host.name, &options.site).await;

    let mut started = Vec::new();
    if start && has_role(Role::Mds) && is_node() {
        started.push(services::start_mds(&control, &folder).await?);
    }
    if start && has_role(Role::Gateway) {
        started.push(services::start_gateway(&control, &folder).await?);
    }
    if start && options.rename {
        let daemons: Vec<String> = folder.tables()?.into_iter().map(|(daemon, _)| daemon).collect();
        started.extend(services::start_known_osds(&control, &daemons).await?);
    }
    let dashboard = provide_dashboard(&control, &folder, &options.site, listen.ip(), &mut started).await?;
    let mut next = next_steps(&folder, &options.site);
    let lacks_config =
        |osd: &OsdInfo| osd.host == host.name.as_str() && !folder.config(&format!("osd-{}", osd.id.0)).exists();
    if cluster::view(&control).await.is_ok_and(|view| view.osds.values().any(lacks_config)) {
        next.insert(0, format!("ashlar osd adopt{}", start_option(start)));
    }
    if has_role(Role::Mds) && !is_node() && wanted == 0 {
        next.insert(0, format!("ashlar mds add ID {listen}{}", start_option(start)));
    }
    Ok(Enrolment { folder, host, started, next, invited: Vec::new(), dashboard })
}

/// The file of a node that was removed, or dropped by a restore, keeps `join` from adding a new one.
async fn warn_of_former_node(control: &ControlClient, folder: &HostFolder) {
    let path = folder.config("mds");
    if let Ok(own) = config::read::<MdsConfig>(&path)
        && let Some(own) = own.peers.iter().find(|peer| peer.id == own.id)
        && let Ok(nodes) = cluster::mds_nodes(control).await
        && !nodes.iter().any(|node| node.id.0 == own.id && node.address == own.address)
    {
        note(&format!(
            "warning: {} is for mds.{} at {}, which is not in `ashlar mds list`. Unless you are changing its address, \
             move that file and its data directory away, and join again to get a new node",
            path.display(),
            own.id,
            own.address
        ));
    }
}

/// Only warns, because the zone still serves as the default of new OSDs.
async fn place(control: &ControlClient, host: &Name, site: &SiteOptions) {
    if let Some(zone) = &site.zone
        && let Err(error) = hosts::place(control, host, zone.as_str()).await
    {
        note(&format!("warning: cannot place {host} in zone {zone}: {}", error.one_line()));
    }
}

/// Sets up the API, and the agent through which the dashboard manages this host's disks. `fallback` is the management
/// address of a host whose metadata node does not name one.
async fn provide_dashboard(
    control: &ControlClient,
    folder: &HostFolder,
    site: &SiteOptions,
    fallback: IpAddr,
    started: &mut Vec<String>,
) -> Result<Option<Dashboard>, DeployError> {
    if site.no_dashboard || (!site.start && site.dashboard_listen.is_none()) {
        return Ok(None);
    }
    if site.start && folder.keyring().path(Role::Osd).exists() {
        // A host whose units were installed by hand may lack this one, and works without it.
        match systemd::start("agent") {
            Ok(agent) => started.push(agent.wait(async || Ok(())).await?),
            Err(error) => note(&format!("The dashboard cannot manage this host's disks: {}.", error.one_line())),
        }
    }
    let node = config::read::<MdsConfig>(&folder.config("mds")).ok();
    let of_node = node.and_then(|node| node.listen.parse::<SocketAddr>().ok()).map(|listen| listen.ip());
    let management = of_node.filter(|ip| !ip.is_unspecified()).unwrap_or(fallback);
    if !dashboard::configure(folder, management, site.dashboard_listen)? || !site.start {
        return Ok(None);
    }
    let (unit, dashboard) = dashboard::start(control, folder).await?;
    started.push(unit);
    Ok(Some(dashboard))
}

/// The configuration of a node that has just been added to the group.
pub async fn joining_config(
    control: &dyn MetadataService,
    id: MdsId,
    address: &str,
    data_dir: PathBuf,
    credentials: Option<PathBuf>,
) -> Result<MdsConfig, DeployError> {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    let listen = address.parse::<SocketAddr>().map_or_else(|_| format!("0.0.0.0:{port}"), |listen| listen.to_string());
    let peers =
        cluster::mds_nodes(control).await?.into_iter().map(|node| PeerConfig { id: node.id.0, address: node.address });
    Ok(MdsConfig {
        id: id.0,
        data_dir,
        allow_plaintext: credentials.is_none() && local::loopback_port(&listen).is_none(),
        credentials,
        listen,
        peers: peers.collect(),
        join: true,
        cluster: Some(cluster::view(control).await?.cluster.to_string()),
        bin_window: ashlar_mds::bin_window_default(),
        osd_out_after: ashlar_mds::osd_out_after_default(),
        backup_passphrase_file: None,
        metrics_listen: None,
    })
}

/// Returns the directory, the host that it belongs to so far, and its lock.
fn open(site: &SiteOptions) -> Result<(HostFolder, Option<HostFile>, File), DeployError> {
    let (dir, folder) = (&site.dir, HostFolder::new(&site.dir)?);
    let refused = |reason: &str| Err(DeployError::Config { path: dir.into(), reason: reason.into() });
    if Layout::new(dir)?.cluster_file().exists() {
        return refused("is a directory of `ashlar up`; choose another with --dir");
    }
    if folder.root().to_str().is_none() {
        return refused("is not valid UTF-8, so it cannot be used in a configuration file");
    }
    if site.start {
        systemd::check(&folder, &["mds", "gateway"])?;
    }
    let lock = folder.lock()?;
    Ok((folder, HostFolder::at(dir).map(|folder| folder.load()).transpose()?, lock))
}

fn connect(folder: &HostFolder, host: &HostFile) -> Result<ControlClient, DeployError> {
    // After a join with fewer roles than before, the other certificates may have expired.
    let keyring = folder.keyring();
    let mut paths = [Role::Admin].into_iter().chain(Role::ALL).map(|role| keyring.path(role));
    let valid = paths.find(|path| Credentials::load_renewed(path).is_ok_and(|own| own.check_time(unix_now()).is_ok()));
    cluster::connect(host.mds.clone(), Some(&valid.unwrap_or_else(|| keyring.for_command(Role::Mds))))
}

fn taken(folder: &HostFolder, by: &HostFile) -> DeployError {
    let (path, HostFile { name, cluster, .. }) = (folder.root().display(), by);
    DeployError::Precondition {
        what: format!(
            "{path} already belongs to the host {name} of cluster {cluster}; check that this is the right machine, or \
             choose another directory with --dir"
        ),
    }
}

/// NBD and the API begin on loopback, until their network is chosen.
fn write_configs(folder: &HostFolder, host: &HostFile) -> Result<(), DeployError> {
    let keyring = folder.keyring();
    for role in keyring.roles() {
        let mut config = match role {
            Role::Gateway => json!({
                "name": host.name,
                "host": host.name,
                "nbd_listen": format!("127.0.0.1:{NBD_PORT}"),
                "nbd_socket": folder.data().join("nbd.sock"),
            }),
            Role::Api => dashboard::initial_config(folder, &host.mds),
            Role::Mds | Role::Osd | Role::Admin => continue,
        };
        config["mds"] = json!(host.mds);
        config["credentials"] = json!(keyring.path(role));
        folder.write_config(role.word(), &to_toml(&config))?;
    }
    Ok(())
}

/// Returns the end of a suggested command, which repeats the choice of `--start`.
pub fn start_option(start: bool) -> &'static str {
    if start { " --start" } else { "" }
}

fn next_steps(folder: &HostFolder, site: &SiteOptions) -> Vec<String> {
    let daemons = ["mds", "gateway"].into_iter().chain((!site.no_dashboard).then_some("api"));
    let stopped = daemons.filter(|daemon| !site.start && folder.config(daemon).exists());
    let mut next: Vec<String> = stopped.map(|daemon| folder.start_command(daemon)).collect();
    if folder.keyring().path(Role::Osd).exists() {
        next.extend([
            "ashlar disk list".into(),
            format!("ashlar osd create --all-available{}", start_option(site.start)),
        ]);
    }
    next
}
