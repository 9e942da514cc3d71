//! The audit trail.

use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the newest entries
    List {
        /// Number of entries to show
        #[arg(long, value_name = "N", default_value_t = 50)]
        last: usize,
        /// Show only entries whose caller or change contains this text
        #[arg(long = "match", value_name = "TEXT")]
        matching: Option<String>,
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
