//! `ashlar init` and `ashlar join`: make this machine a host of a cluster. They write files and start nothing.
//! `host.toml` is written last, so an `init` that was interrupted can be run again.

use crate::args::{InitArgs, JoinArgs, SiteArgs};
use crate::cluster_file::to_toml;
use crate::daemon::mds::first_start;
use crate::error::CliError;
use crate::host_folder::{HostFile, HostFolder};
use crate::keyring::{Keyring, holder_name};
use crate::layout::Layout;
use crate::output::Output;
use crate::up::{API_PORT, MDS_PORT, NBD_PORT, host_name, random_u128};
use ashlar_trust::{Credentials, JoinToken, Role, unix_now};
use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::{ControlClient, Joined};
use serde::Serialize;
use serde_json::json;
use std::io::Read;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

const TOKEN_BYTES_MAX: u64 = 16 << 10;

pub fn init(args: InitArgs) -> Result<Output, CliError> {
    let SiteArgs { dir, storage_address, rack, zone } = args.site;
    let (folder, present) = open(&dir)?;
    if let Some(present) = present {
        return Err(taken(&folder, &present));
    }
    let is_new = args.existing_cluster.is_none();
    let data = folder.data().join("mds");
    if is_new && (data.exists() || is_of_older_cluster(&folder)) {
        let what =
            format!("{} is of a metadata node already; --existing-cluster gives its cluster a CA", dir.display());
        return Err(CliError::Conflict { what });
    }
    let storage_address = storage_address.unwrap_or(args.address.ip());
    [args.address.ip(), storage_address].into_iter().try_for_each(check_own)?;
    let name = args.name.map_or_else(|| holder_name(&host_name()), Ok)?;
    let cluster = args.existing_cluster.map_or_else(|| random_u128().map(ClusterId), Ok)?;
    // The credentials of an interrupted `init` are worth nothing.
    if !first_start::is_unused(&folder.keyring()) {
        folder.keyring().check_reusable(cluster)?;
    }
    if is_new {
        first_start::permit(&folder.keyring(), cluster)?;
    }
    folder.keyring().create(cluster, &name, &Role::ALL, args.certificate_lifetime)?;

    let address = args.address.to_string();
    let host = HostFile { cluster: cluster.to_string(), name, mds: vec![address.clone()], storage_address, rack, zone };
    let mut next = vec!["docs/security.md says how the daemons change over".to_owned()];
    if is_new {
        // Without the cluster's id, which the node takes from its certificate: the file suits a second attempt too.
        let config = json!({
            "id": 1,
            "data_dir": data,
            "listen": address,
            "credentials": folder.keyring().path(Role::Mds),
            "peers": [{ "id": 1, "address": address }],
        });
        folder.write_config("mds", &to_toml(&config))?;
        next = vec![folder.start_command("mds"), "ashlar host add NAME --roles osd,gateway".to_owned()];
        next.extend(write_configs(&folder, &host, &Role::ALL)?);
    }
    folder.save(&host)?;
    Ok(report(&folder, &host, &Role::ALL, next))
}

fn is_of_older_cluster(folder: &HostFolder) -> bool {
    folder.config("mds").exists() && !folder.keyring().authority().exists()
}

pub async fn join(args: JoinArgs) -> Result<Output, CliError> {
    let token = read_token(args.token)?;
    let SiteArgs { dir, storage_address, rack, zone } = args.site;
    let (folder, present) = open(&dir)?;
    let (cluster, name) = (token.cluster.to_string(), token.host.clone());
    if let Some(other) = present.as_ref().filter(|present| present.cluster != cluster || present.name != name) {
        return Err(taken(&folder, other));
    }
    let storage_address = storage_address.or(present.as_ref().map(|present| present.storage_address));
    let storage_address = storage_address.map_or_else(|| address_towards(&token.mds), Ok)?;
    check_own(storage_address)?;
    let (old_rack, old_zone) = present.map_or((None, None), |present| (present.rack, present.zone));
    let (rack, zone) = (rack.or(old_rack), zone.or(old_zone));
    let host = HostFile { cluster, name, mds: token.mds.clone(), storage_address, rack, zone };

    let joined = ControlClient::join(&token, unix_now()).await?;
    keep(&folder.keyring(), &joined)?;
    let roles: Vec<Role> = folder.keyring().roles().collect();
    let mut next = write_configs(&folder, &host, &roles)?;
    if roles.contains(&Role::Mds) && !folder.config("mds").exists() {
        next.insert(0, format!("ashlar mds add ID IP:{MDS_PORT}"));
    }
    folder.save(&host)?;
    Ok(report(&folder, &host, &roles, next))
}

fn read_token(mut text: String) -> Result<JoinToken, CliError> {
    if text == "-" {
        let read = std::io::read_to_string(std::io::stdin().take(TOKEN_BYTES_MAX));
        text = read.map_err(|source| CliError::System { what: "cannot read the token", source })?;
    }
    Ok(text.parse()?)
}

fn open(dir: &Path) -> Result<(HostFolder, Option<HostFile>), CliError> {
    let folder = HostFolder::new(dir)?;
    let refused = |reason: &str| Err(CliError::Config { path: dir.into(), reason: reason.into() });
    if Layout::new(dir)?.cluster_file().exists() {
        return refused("is a folder of `ashlar up`; name another with --dir");
    }
    if folder.root().to_str().is_none() {
        return refused("is not UTF-8, so no configuration file can name it");
    }
    folder.check_writable()?;
    Ok((folder, HostFolder::at(dir).map(|folder| folder.load()).transpose()?))
}

fn taken(folder: &HostFolder, by: &HostFile) -> CliError {
    let (path, HostFile { name, cluster, .. }) = (folder.root().display(), by);
    CliError::Conflict {
        what: format!("{path} belongs to the host {name} of cluster {cluster}; name another with --dir"),
    }
}

fn check_own(ip: IpAddr) -> Result<(), CliError> {
    let foreign = |error| CliError::Conflict { what: format!("{ip} is not an address of this machine: {error}") };
    UdpSocket::bind((ip, 0)).map(drop).map_err(foreign)
}

/// The kernel picks it when a datagram socket is connected; nothing is sent.
fn address_towards(mds: &[String]) -> Result<IpAddr, CliError> {
    let mut nodes = mds.iter().filter_map(|address| address.to_socket_addrs().ok()).flatten();
    let found = nodes.find_map(|node| {
        let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(node).and_then(|()| socket.local_addr()).ok()
    });
    let no_route = || CliError::Conflict { what: format!("there is no route to a metadata node: {}", mds.join(", ")) };
    found.map(|own| own.ip()).ok_or_else(no_route)
}

/// Saves the new credentials, and removes those from before a revocation: commands would pick them and be refused.
fn keep(keyring: &Keyring, joined: &Joined) -> Result<(), CliError> {
    joined.authority.iter().try_for_each(|authority| authority.save(&keyring.authority()))?;
    let mut generation = 0;
    for (role, key, issued) in &joined.roles {
        generation = Credentials::save(&keyring.path(*role), key, issued)?.identity().generation;
    }
    let is_revoked = |path: &PathBuf| Credentials::load(path).is_ok_and(|old| old.identity().generation < generation);
    let mut revoked = Role::ALL.into_iter().map(|role| keyring.path(role)).filter(is_revoked);
    revoked.try_for_each(|path| {
        std::fs::remove_file(&path).map_err(|source| CliError::File { action: "remove", path, source })
    })
}

/// Returns the commands that go on from here. NBD and HTTP have no TLS, so they begin on loopback.
fn write_configs(folder: &HostFolder, host: &HostFile, roles: &[Role]) -> Result<Vec<String>, CliError> {
    let mut next = Vec::new();
    for role in roles {
        let mut config = match role {
            Role::Gateway => json!({
                "name": host.name,
                "host": host.name,
                "nbd_listen": format!("127.0.0.1:{NBD_PORT}"),
                "nbd_socket": folder.data().join("nbd.sock"),
            }),
            Role::Api => json!({ "listen": format!("127.0.0.1:{API_PORT}"), "openrc": folder.data().join("openrc") }),
            Role::Osd => {
                next.push("ashlar osd create --disk /dev/DISK".to_owned());
                continue;
            }
            Role::Mds | Role::Admin => continue,
        };
        config["mds"] = json!(host.mds);
        config["credentials"] = json!(folder.keyring().path(*role));
        folder.write_config(role.word(), &to_toml(&config))?;
        next.push(folder.start_command(role.word()));
    }
    Ok(next)
}

fn report(folder: &HostFolder, host: &HostFile, roles: &[Role], mut next: Vec<String>) -> Output {
    if !folder.is_default() {
        next.insert(0, format!("export ASHLAR_CLUSTER={}", folder.root().display()));
    }
    let HostFile { cluster, name, mds, storage_address, .. } = host;
    let (path, words) = (folder.root().display(), super::host::words(roles));
    let mut text = format!("This is {name} of cluster {cluster}, with the roles {words}. Its files are in {path}.");
    if !next.is_empty() {
        text.push_str(&format!("\nNext, as needed:\n  {}", next.join("\n  ")));
    }
    let value = EnrolmentJson {
        cluster: cluster.clone(),
        name: name.clone(),
        roles: roles.to_vec(),
        folder: folder.root().to_owned(),
        mds: mds.clone(),
        storage_address: *storage_address,
    };
    Output::new(text, value)
}

#[derive(Serialize)]
struct EnrolmentJson {
    cluster: String,
    name: Name,
    roles: Vec<Role>,
    folder: PathBuf,
    mds: Vec<String>,
    storage_address: IpAddr,
}
