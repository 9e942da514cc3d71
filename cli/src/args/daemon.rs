//! Arguments that all daemons take.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// Run the daemon in the foreground with this TOML configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Print the configuration with every default filled in, and exit
    #[arg(long)]
    pub print_config: bool,
    /// File that holds the process ID and stays locked while the daemon runs
    #[arg(long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Log level (error, warn, info, debug or trace), or a filter such as info,ashlar_mds=debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    /// Start a new session, so that Ctrl-C and terminal hangups do not stop the daemon
    #[arg(long)]
    pub own_session: bool,
}
