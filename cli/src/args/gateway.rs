//! What `ashlar gateway` takes: as a daemon, and for the cluster's gateways.

use super::DaemonArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
pub struct GatewayCommand {
    #[command(subcommand)]
    pub command: Option<GatewayAction>,
    #[command(flatten)]
    pub daemon: Option<DaemonArgs>,
}

#[derive(Debug, Subcommand)]
pub enum GatewayAction {
    /// List the gateways: where each runs, whether it is up, and how much is attached to it
    List,
}
