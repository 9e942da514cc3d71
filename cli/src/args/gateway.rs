//! What `ashlar gateway` takes: as a daemon, and for the cluster's gateways.

use super::{DaemonArgs, disk};
use ashlar_types::DiskName;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
pub struct GatewayCommand {
    #[command(subcommand)]
    pub command: Option<GatewayAction>,
    #[command(flatten)]
    pub daemon: Option<DaemonArgs>,
    #[command(flatten)]
    pub take_over: TakeOverArgs,
}

/// What a gateway that restarts in place says to its successor, which may be a later version.
#[derive(Debug, Args)]
pub struct TakeOverArgs {
    /// Check whether handover state of this version is supported, and exit
    #[arg(long, hide = true, value_name = "VERSION")]
    pub try_take_over: Option<u32>,
    /// Take over the sockets passed on standard input
    #[arg(long, hide = true)]
    pub take_over: bool,
}

#[derive(Debug, Subcommand)]
pub enum GatewayAction {
    /// List the gateways with their host, state and attachment count
    List,
    /// Restart a local gateway in place, keeping NBD and vhost-user connections
    ///
    /// The gateway loads the current binary and configuration.
    Restart(RestartArgs),
    /// Close a volume's NBD connections at a local gateway, so that clients reconnect and see its new size
    ///
    /// Requests in flight are answered first. A client that does not reconnect gets I/O errors.
    Disconnect {
        /// Volume name, or VOLUME@SNAPSHOT
        #[arg(value_parser = disk)]
        name: DiskName,
        /// Configuration file of the gateway
        #[arg(long, value_name = "FILE", default_value = "/etc/ashlar/gateway.toml")]
        config: PathBuf,
        /// Only count the connections
        #[arg(long)]
        dry_run: bool,
    },
    /// Let the guests that have lost a volume at a local gateway reconnect to its present attachment
    ///
    /// A process that had the volume before a detach, takeover or revert stays fenced until it ends. Readmit it only if
    /// nothing has changed the volume since, because it resumes with its cached data and waiting writes.
    Readmit {
        /// Volume name, or VOLUME@SNAPSHOT
        #[arg(value_parser = disk)]
        name: DiskName,
        /// Configuration file of the gateway
        #[arg(long, value_name = "FILE", default_value = "/etc/ashlar/gateway.toml")]
        config: PathBuf,
    },
}

#[derive(Debug, Args)]
pub struct RestartArgs {
    /// Gateway of an `ashlar up` cluster [default: each running gateway in turn]
    pub name: Option<String>,
    /// Configuration file of the gateway to restart
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    pub config: Option<PathBuf>,
}
