//! Rolling upgrades.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster level and the daemons that still run an older version
    Status,
    /// Raise the cluster level to this version's; older versions can no longer join
    Finish {
        /// Finish even if some daemons are down
        #[arg(long)]
        force: bool,
    },
}
