//! What `ashlar mds` takes: as a daemon, and for the group of metadata nodes.

use super::DaemonArgs;
use ashlar_types::MdsId;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
pub struct MdsCommand {
    #[command(subcommand)]
    pub command: Option<MdsAction>,
    #[command(flatten)]
    pub daemon: Option<DaemonArgs>,
}

#[derive(Debug, Subcommand)]
pub enum MdsAction {
    /// List the metadata nodes: who leads, who votes, and who is behind
    List,
    /// Let a new node join; prints the configuration to start it with, and saves it if this is its host
    Add(MdsAddArgs),
    /// Take a node out for good; its process stops by itself
    Remove {
        #[arg(value_parser = mds)]
        id: MdsId,
    },
    /// Hand the lead over to another node
    TransferLeader {
        #[arg(value_parser = mds)]
        id: MdsId,
    },
    /// Write all metadata to a file, secrets included
    Backup {
        file: PathBuf,
        /// Read the folder of the stopped node with this configuration, which needs no majority
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Make a group of one node from a backup, while all daemons are stopped (docs/recover.md)
    Restore(MdsRestoreArgs),
}

#[derive(Debug, Args)]
pub struct MdsAddArgs {
    /// Its number, which no node of this cluster has had before
    #[arg(value_parser = mds)]
    pub id: MdsId,
    /// HOST:PORT at which clients and the other nodes reach it
    pub address: String,
    /// Folder of its log and state, on its machine [default: /var/lib/ashlar/mds, or mds in the --dir of `ashlar join`]
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct MdsRestoreArgs {
    pub file: PathBuf,
    /// Of the node to be; its data folder must be empty [default: that of the cluster's folder, whose disks are then surveyed]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// What `osd survey` wrote, for every OSD
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub survey: Vec<PathBuf>,
    /// Also if the disks hold what the backup does not know, which is lost
    #[arg(long)]
    pub accept_data_loss: bool,
}

fn mds(text: &str) -> Result<MdsId, &'static str> {
    let number = text.strip_prefix("mds.").unwrap_or(text);
    number.parse().map(MdsId).map_err(|_| "a metadata node is named like mds.3, or 3; `ashlar mds list` lists them")
}
