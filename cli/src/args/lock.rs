//! Locks that keep snapshots and backups from being deleted.

use super::{bin, disk};
use crate::error::CliError;
use ashlar_types::DiskName;
use ashlar_types::lock::LockMode;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub struct SnapshotLockArgs {
    /// Snapshots to lock; either all are locked, or none
    #[arg(value_name = "VOLUME@SNAPSHOT", value_parser = disk, required = true)]
    pub names: Vec<DiskName>,
    /// Duration of the lock from now, such as 12h or 30d
    #[arg(long = "for", value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub seconds: u64,
    /// Lock mode
    #[arg(long, value_enum, default_value = "governance")]
    pub mode: LockModeArg,
    /// Confirm a compliance lock, which nobody can lift or shorten
    #[arg(long)]
    pub accept_irreversible: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LockModeArg {
    /// A security administrator can lift the lock
    Governance,
    /// Nobody can lift or shorten the lock
    Compliance,
}

impl From<LockModeArg> for LockMode {
    fn from(mode: LockModeArg) -> LockMode {
        match mode {
            LockModeArg::Governance => LockMode::Governance,
            LockModeArg::Compliance => LockMode::Compliance,
        }
    }
}

/// Refuses a compliance lock without `--accept-irreversible`.
pub fn confirm_lock(mode: LockMode, is_accepted: bool) -> Result<(), CliError> {
    if mode == LockMode::Governance || is_accepted {
        return Ok(());
    }
    let what = "nobody can lift or shorten a compliance lock, even if its data fills the pool or the repository; \
                confirm that with --accept-irreversible";
    Err(CliError::Usage { what: what.to_owned() })
}
