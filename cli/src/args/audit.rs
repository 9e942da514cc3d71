//! The audit trail.

use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the newest entries
    List {
        /// How many
        #[arg(long, value_name = "N", default_value_t = 50)]
        last: usize,
        /// Only those whose caller or change contains this text
        #[arg(long = "match", value_name = "TEXT")]
        matching: Option<String>,
    },
    /// Check the chain of hashes; with an export, also that the cluster's trail continues it
    Verify {
        /// As `export` wrote it
        file: Option<PathBuf>,
        /// Check the file alone, without a cluster
        #[arg(long, requires = "file")]
        offline: bool,
    },
    /// Append the entries that a file lacks, as lines of JSON
    Export {
        file: PathBuf,
        /// Stay and append new entries as they come, so that the file has those that the cluster drops
        #[arg(long)]
        follow: bool,
    },
}
