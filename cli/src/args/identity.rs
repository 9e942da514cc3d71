//! What `ashlar identity` takes.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum IdentityCommand {
    /// Restore full access for the user `admin` and write a new password to `openrc`
    RestoreAdmin(RestoreAdminArgs),
}

#[derive(Debug, Args)]
pub struct RestoreAdminArgs {
    /// Volume API configuration that locates `openrc` [default: the cluster directory's]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}
