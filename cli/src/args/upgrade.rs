//! Rolling upgrades.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// The cluster's level, and which daemons still run an older program
    Status,
    /// Raise the cluster's level to this program's; older programs cannot take part afterwards
    Finish {
        /// Also if some daemons are down
        #[arg(long)]
        force: bool,
    },
}
