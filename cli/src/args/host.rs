//! What `ashlar init`, `join` and `host` take.

use super::name;
use super::osd::osd;
use crate::config::parse_cluster;
use crate::host_folder::FOLDER_DEFAULT;
use crate::up::MDS_PORT;
use ashlar_trust::Role;
use ashlar_types::{ClusterId, Name, OsdId};
use clap::{Args, Subcommand};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// This host on the management network: where its metadata node listens [default port: 7400]
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    pub address: SocketAddr,
    /// This host's name in the cluster [default: this machine's]
    #[arg(long, value_parser = name)]
    pub name: Option<Name>,
    /// How long certificates are good; they are renewed after a third of it
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    pub certificate_lifetime: u64,
    /// Make only the CA and this host's credentials, for a cluster that runs without TLS and has a metadata node here
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub existing_cluster: Option<ClusterId>,
    #[command(flatten)]
    pub site: SiteArgs,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// As `ashlar host add` printed it; `-` reads it from stdin, where other users of this machine don't see it
    pub token: String,
    #[command(flatten)]
    pub site: SiteArgs,
}

#[derive(Debug, Args)]
pub struct SiteArgs {
    /// The folder for credentials and configuration files; data goes there too, but with the default to /var/lib/ashlar
    #[arg(long, value_name = "DIR", default_value = FOLDER_DEFAULT)]
    pub dir: PathBuf,
    /// This host on the storage network: where its OSDs listen [default: its address on the management network]
    #[arg(long, value_name = "IP", value_parser = ip)]
    pub storage_address: Option<IpAddr>,
    /// Where this host stands, for the OSDs that are created on it
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// Likewise
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
}

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// List the hosts that have joined or have a token
    List,
    /// Print a token with which one host joins, once; it replaces an earlier one for that name
    Add(HostAddArgs),
    /// Shut a host out: refuse its certificates and its token, and fence the volumes that its gateway has
    Revoke {
        #[arg(value_parser = name)]
        name: Name,
        /// Even if the metadata service could not spare a node on that host
        #[arg(long)]
        force: bool,
    },
    /// Let a host run an OSD whose disk was moved to it
    Assign {
        #[arg(value_parser = name)]
        name: Name,
        #[arg(value_parser = osd)]
        osd: OsdId,
    },
    /// On this host: renew all keys and certificates now, and write the present metadata nodes into the configuration files
    Refresh,
}

#[derive(Debug, Args)]
pub struct HostAddArgs {
    /// Its name in the cluster: the failure domain of its OSDs, and the name of its gateway
    #[arg(value_parser = name)]
    pub name: Name,
    /// What it may be, with commas: mds, osd, gateway, api, admin. With mds it gets the CA's key
    #[arg(long, required = true, value_delimiter = ',')]
    pub roles: Vec<Role>,
    /// Let its gateway work on jobs (flatten, zero, migrate) of volumes that are not attached to it; it gets at their data
    #[arg(long)]
    pub jobs: bool,
    /// How long the token is good
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    pub expires: u64,
}

fn lifetime(text: &str) -> Result<u64, &'static str> {
    let seconds = super::bin::retention(text).ok().filter(|seconds| *seconds > 0);
    seconds.ok_or("a time is written as 90s, 30m, 12h or 7d, from 1s to 3650d")
}

fn ip(text: &str) -> Result<IpAddr, &'static str> {
    text.parse()
        .ok()
        .filter(|ip: &IpAddr| !ip.is_unspecified())
        .ok_or("name one IP address at which others reach this host")
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() > 0 && !address.ip().is_unspecified() => Ok(address),
        _ => ip(text).map(|ip| SocketAddr::new(ip, MDS_PORT)),
    }
}
