//! The audit trail.

use super::log_filter::LogFilterArgs;
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the newest entries
    List {
        /// Number of entries to show
        #[arg(long, value_name = "N", default_value_t = 50)]
        last: usize,
        #[command(flatten)]
        filter: LogFilterArgs,
        /// Show only entries whose user, role or host contains this text
        #[arg(long, value_name = "WHO")]
        by: Option<String>,
        /// Show only refused changes
        #[arg(long)]
        refused: bool,
    },
    /// Verify the hash chain, and that it continues an exported file if one is given
    Verify {
        /// File written by `ashlar audit export`
        file: Option<PathBuf>,
        /// Check the file alone, without a cluster
        #[arg(long, requires = "file")]
        offline: bool,
    },
    /// Append new entries to a file as JSON lines
    Export {
        /// File to create or append to
        file: PathBuf,
        /// Keep running and append entries as they arrive
        #[arg(long)]
        follow: bool,
    },
}
