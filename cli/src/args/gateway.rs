//! What `ashlar gateway` takes: as a daemon, and for the cluster's gateways.

use super::DaemonArgs;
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
    /// Only find out whether connections that are packed in this version could be taken over
    #[arg(long, hide = true, value_name = "VERSION")]
    pub try_take_over: Option<u32>,
    /// Go on with the sockets that wait on standard input
    #[arg(long, hide = true)]
    pub take_over: bool,
}

#[derive(Debug, Subcommand)]
pub enum GatewayAction {
    /// List the gateways: where each runs, whether it is up, and how much is attached to it
    List,
    /// Restart a gateway of this machine in place, with its program and configuration as they are now; NBD and vhost-user clients stay connected
    Restart(RestartArgs),
}

#[derive(Debug, Args)]
pub struct RestartArgs {
    /// One of the folder's gateways [default: all of them that run, in turn]
    pub name: Option<String>,
    /// The gateway that runs with this configuration, rather than one of a folder
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    pub config: Option<PathBuf>,
}
