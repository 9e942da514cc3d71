//! What `ashlar init`, `join` and `host` take.

use super::maintenance::MaintenanceCommand;
use super::name;
use super::osd::osd;
use ashlar_deploy::config::parse_cluster;
use ashlar_deploy::up::{API_PORT, MDS_PORT};
use ashlar_system::FOLDER_DEFAULT;
use ashlar_trust::Role;
use ashlar_trust::hosts::Hypervisor;
use ashlar_types::{ClusterId, Name, OsdId};
use clap::{Args, Subcommand};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Management address of this host, for its metadata node [default: its only address, port 7400]
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    pub address: Option<SocketAddr>,
    /// Name of this host in the cluster [default: the host name]
    #[arg(long, value_parser = name)]
    pub name: Option<Name>,
    /// Other hosts to print join commands for, separated by commas
    #[arg(long, value_name = "NAMES", value_parser = name, value_delimiter = ',')]
    pub hosts: Vec<Name>,
    /// Witness to print a join command for; --mds-nodes includes it, and then defaults to 3
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with_all = ["existing_cluster", "default_pool"])]
    pub witness: Option<Name>,
    /// Number of metadata nodes to grow to as hosts join: 1, 3 or 5
    #[arg(long, value_name = "N", value_parser = node_count)]
    pub mds_nodes: Option<usize>,
    /// Create the pool `default` with three replicas once three hosts have OSDs
    #[arg(long)]
    pub default_pool: bool,
    /// Lifetime of certificates, which are renewed after a third of it
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    pub certificate_lifetime: u64,
    /// Create only the CA and this host's credentials, for a cluster that already has a metadata node here
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    #[arg(conflicts_with_all = ["hosts", "mds_nodes", "default_pool", "start", "dashboard_listen"])]
    pub existing_cluster: Option<ClusterId>,
    #[command(flatten)]
    pub site: SiteArgs,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Token from `ashlar init --hosts` or `ashlar host add`; `-` reads it from stdin, hidden from other users
    pub token: String,
    /// Management address of this host, for its metadata node [default: the address that routes to the cluster, port 7400]
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    pub address: Option<SocketAddr>,
    /// Give this host the name in the token, which `ashlar host rename` has printed
    #[arg(long)]
    pub rename: bool,
    /// Join as a witness, which is outside both sites, votes, and has no data or keys; refuses any other token
    #[arg(long, conflicts_with_all = ["zone", "rack", "storage_address", "dashboard_listen"])]
    pub witness: bool,
    #[command(flatten)]
    pub site: SiteArgs,
}

#[derive(Debug, Args)]
pub struct SiteArgs {
    /// Enable and start this host's metadata node, gateway, agent and dashboard with systemd, and wait until they serve
    #[arg(long)]
    pub start: bool,
    /// Start neither the API, which serves the dashboard and runs schedules and mirrors, nor the agent
    #[arg(long, conflicts_with = "dashboard_listen")]
    pub no_dashboard: bool,
    /// Address of the dashboard and the API; 0.0.0.0 means all [default: with --start, the management address, port 8776]
    #[arg(long, value_name = "IP[:PORT]", value_parser = dashboard_address)]
    pub dashboard_listen: Option<SocketAddr>,
    /// Directory for credentials, configuration and data; with the default, data goes to /var/lib/ashlar
    #[arg(long, value_name = "DIR", default_value = FOLDER_DEFAULT)]
    pub dir: PathBuf,
    /// Storage network address, on which this host's OSDs listen [default: the management address]
    #[arg(long, value_name = "IP", value_parser = ip)]
    pub storage_address: Option<IpAddr>,
    /// Default rack of this host's OSDs
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// Zone of this host, and the default for its OSDs
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
}

#[derive(Debug, Subcommand)]
pub enum HostCommand {
    /// List the hosts that have joined or have a token
    List,
    /// Create a single-use token that lets a host join
    ///
    /// The token replaces any earlier token for the same name.
    Add(HostAddArgs),
    /// Remove a host: move its data away, remove its OSDs, metadata node and gateway, and revoke its certificates
    ///
    /// Nothing is changed if data or the metadata majority would be lost, or if volumes are attached to its gateway. The command waits for the data to move. If it is interrupted, run it again.
    Remove {
        /// Name of the host
        #[arg(value_parser = name)]
        name: Name,
        /// Accept less redundancy: remove OSDs that are down without rebuilding first, and let replicas share a failure domain
        #[arg(long)]
        force: bool,
    },
    /// Revoke a dead or reinstalled host, and create a token for the machine that takes its name and roles
    ///
    /// The host's metadata node is removed, and `ashlar join` adds a new one. Its OSDs stay in the cluster for `ashlar osd adopt`.
    Replace(HostReplaceArgs),
    /// Change the name of a host, its certificates and its gateway
    ///
    /// On the host itself, this does everything. For another host, whose daemons must be stopped, it prints a token for `ashlar join --rename`.
    Rename(HostRenameArgs),
    /// Replace an IP address in this host's configuration
    ///
    /// Run it on the host whose address changes. It works without the metadata service.
    Readdress {
        /// Previous IP address
        #[arg(value_parser = ip)]
        old: IpAddr,
        /// New IP address
        #[arg(value_parser = ip)]
        new: IpAddr,
        /// Restart the daemons whose configuration has the new address with systemd, and wait until they serve
        #[arg(long)]
        restart: bool,
    },
    /// Revoke a host's certificates and token, and fence its gateway
    Revoke {
        /// Name of the host
        #[arg(value_parser = name)]
        name: Name,
        /// Revoke even if losing a metadata node on that host would break the quorum
        #[arg(long)]
        force: bool,
    },
    /// Assign an OSD to the host that its disk was moved to
    Assign {
        /// Host that now has the disk
        #[arg(value_parser = name)]
        name: Name,
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        osd: OsdId,
    },
    /// Renew this host's certificates, update its lists of metadata nodes, and delete the configuration of OSDs that have left
    Refresh,
    /// Take a host out of service temporarily, without rebuilding its data
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
}

#[derive(Debug, Args)]
pub struct HostAddArgs {
    /// Name of the host, which is also its failure domain and the name of its gateway
    #[arg(value_parser = name)]
    pub name: Name,
    /// Roles, separated by commas: mds, osd, gateway, api, admin; or hypervisor alone [default: osd,gateway]
    ///
    /// A host with the mds role receives the CA's key. While `init --mds-nodes` needs more hosts, the default also includes mds, api, admin and --jobs.
    ///
    /// For a host that has already joined, the default is its current roles.
    #[arg(long, value_delimiter = ',', value_parser = role)]
    pub roles: Vec<RoleArg>,
    /// Pools to which the role hypervisor is confined, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = name)]
    pub pool: Vec<Name>,
    /// Let the host's gateway run jobs (flatten, zero, migrate) for any volume, which gives it access to their data
    #[arg(long)]
    pub jobs: bool,
    /// Create the token for a witness: a metadata node without the CA's key or the master key
    #[arg(long, conflicts_with_all = ["roles", "pool", "jobs"])]
    pub witness: bool,
    /// Lifetime of the token
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    pub expires: u64,
}

#[derive(Debug, Args)]
pub struct HostReplaceArgs {
    /// Name of the host
    #[arg(value_parser = name)]
    pub name: Name,
    /// Remove the host's OSDs too; refused if other OSDs do not have all their data
    #[arg(long)]
    pub disks_lost: bool,
    /// Lifetime of the token
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    pub expires: u64,
}

#[derive(Debug, Args)]
pub struct HostRenameArgs {
    /// Current name of the host
    #[arg(value_parser = name)]
    pub name: Name,
    /// New name
    #[arg(value_parser = name)]
    pub new_name: Name,
    /// Restart this host's daemons with systemd, and wait until they serve
    #[arg(long)]
    pub restart: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleArg {
    Certificate(Role),
    Hypervisor,
}

fn role(text: &str) -> Result<RoleArg, String> {
    match text.parse::<Role>() {
        Ok(role) => Ok(RoleArg::Certificate(role)),
        Err(_) if text == Hypervisor::WORD => Ok(RoleArg::Hypervisor),
        Err(roles) => Err(format!("{roles}, or {} alone", Hypervisor::WORD)),
    }
}

fn node_count(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|count| [1, 3, 5].contains(count)).ok_or("expected 1, 3 or 5")
}

pub(super) fn lifetime(text: &str) -> Result<u64, &'static str> {
    let seconds = super::bin::retention(text).ok().filter(|seconds| *seconds > 0);
    seconds.ok_or("expected a duration such as 90s, 30m, 12h or 7d, from 1s to 3650d")
}

fn ip(text: &str) -> Result<IpAddr, &'static str> {
    text.parse()
        .ok()
        .filter(|ip: &IpAddr| !ip.is_unspecified())
        .ok_or("expected an IP address at which other hosts can reach this one")
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() > 0 && !address.ip().is_unspecified() => Ok(address),
        _ => ip(text).map(|ip| SocketAddr::new(ip, MDS_PORT)),
    }
}

fn dashboard_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse::<SocketAddr>().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, API_PORT)));
    address.ok().filter(|it| it.port() > 0).ok_or("expected an IP address with an optional port, such as 10.0.0.1:8776")
}
