//! The arguments of `ashlar disk`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum DiskCommand {
    /// List this machine's disks, and show whether each can become an OSD
    List,
}
