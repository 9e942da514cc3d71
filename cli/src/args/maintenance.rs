//! The arguments of `ashlar host maintenance`.

use super::bin::retention;
use ashlar_types::operations::MAINTENANCE_MAX;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum MaintenanceCommand {
    /// Prepare a host to be stopped: move its primaries away and hold off rebuilding its data
    ///
    /// The command is refused if data or the metadata service would become unavailable without the host.
    /// Run it again to extend the maintenance.
    Enter {
        /// The host, as `ashlar osd list` or `ashlar host list` names it
        host: String,
        /// Time until the maintenance expires, such as 30m or 4h; at most 7d
        #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = duration)]
        seconds: u64,
        /// Skip the check of the metadata service, for a host that runs no metadata node; data is always checked
        #[arg(long)]
        force: bool,
    },
    /// End a host's maintenance
    Exit {
        /// The host
        host: String,
    },
    /// List the hosts that are in maintenance
    List,
}

fn duration(text: &str) -> Result<u64, &'static str> {
    let seconds = retention(text).ok().filter(|seconds| (1..=MAINTENANCE_MAX).contains(seconds));
    seconds.ok_or("expected a duration such as 90s, 30m or 4h, of at most 7d")
}
