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
    /// List the metadata nodes with their roles and replication lag
    List,
    /// Add a metadata node
    ///
    /// Prints the node's configuration, and saves it if the node is on this host.
    Add(MdsAddArgs),
    /// Remove a metadata node permanently; its daemon then exits
    Remove {
        /// Node id, such as 3 or mds.3
        #[arg(value_parser = mds)]
        id: MdsId,
    },
    /// Transfer leadership to another node
    TransferLeader {
        /// Node id, such as 3 or mds.3
        #[arg(value_parser = mds)]
        id: MdsId,
    },
    /// Back up all metadata to a file, including secrets
    Backup {
        /// Backup file to write
        file: PathBuf,
        /// Configuration file of a stopped node to read directly, which needs no quorum
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// File with a passphrase of at least 12 characters that encrypts the backup [default: ASHLAR_METADATA_PASSPHRASE, or else the backup_passphrase_file of --config]
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Check that a metadata backup is intact, and that its passphrase opens it
    ///
    /// The command changes nothing and does not need a cluster.
    VerifyBackup {
        /// Backup file to read
        file: PathBuf,
        /// File with the passphrase of an encrypted backup [default: ASHLAR_METADATA_PASSPHRASE]
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Restore a backup to a single metadata node
    ///
    /// Stop all daemons first. See docs/guide/recover.md.
    Restore(MdsRestoreArgs),
}

#[derive(Debug, Args)]
pub struct MdsAddArgs {
    /// Node id, which must never have been used in this cluster
    #[arg(value_parser = mds)]
    pub id: MdsId,
    /// HOST:PORT at which clients and other nodes reach the node
    pub address: String,
    /// Data directory on the node's host [default: /var/lib/ashlar/mds, or mds in the --dir of `ashlar join`]
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// Enable and start the node on this host with systemd, and wait until it has joined
    #[arg(long)]
    pub start: bool,
}

#[derive(Debug, Args)]
pub struct MdsRestoreArgs {
    /// Backup file to read
    pub file: PathBuf,
    /// Configuration file of the new node, whose data directory must be empty [default: the node of `ashlar up`, whose disks are surveyed automatically]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Files written by `ashlar osd survey`, one for each OSD
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub survey: Vec<PathBuf>,
    /// Restore even if the disks hold data that is unknown to the backup; that data is lost
    #[arg(long)]
    pub accept_data_loss: bool,
    /// File with the passphrase of an encrypted backup [default: ASHLAR_METADATA_PASSPHRASE, or else the node's backup_passphrase_file]
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
}

fn mds(text: &str) -> Result<MdsId, &'static str> {
    let number = text.strip_prefix("mds.").unwrap_or(text);
    number.parse().map(MdsId).map_err(|_| "expected a node id such as mds.3 or 3; see `ashlar mds list`")
}
