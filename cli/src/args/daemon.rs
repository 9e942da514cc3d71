//! Arguments that all daemons take.

use clap::{Args, ValueEnum};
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
    /// Log format [default: $ASHLAR_LOG_FORMAT, then text]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
    /// File to log to, which is rotated by size [default: $ASHLAR_LOG_FILE, then standard error]
    #[arg(long, value_name = "FILE")]
    pub log_file: Option<PathBuf>,
    /// Size at which the log file is rotated [default: $ASHLAR_LOG_MAX_SIZE, then 16MiB]
    #[arg(long, value_name = "SIZE", value_parser = log_max_size)]
    pub log_max_size: Option<u64>,
    /// Number of rotated log files to keep, 1 to 100 [default: $ASHLAR_LOG_KEEP, then 4]
    #[arg(long, value_name = "N", value_parser = log_keep)]
    pub log_keep: Option<u8>,
    /// Start a new session, so that Ctrl-C and terminal hangups do not stop the daemon
    #[arg(long)]
    pub own_session: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

pub fn log_max_size(text: &str) -> Result<u64, String> {
    let bytes = super::size(text).map_err(|error| error.to_string())?;
    if bytes < 4096 { Err("the size must be at least 4KiB".into()) } else { Ok(bytes) }
}

pub fn log_keep(text: &str) -> Result<u8, String> {
    text.parse().ok().filter(|count| (1..=100).contains(count)).ok_or_else(|| "expected a number from 1 to 100".into())
}
