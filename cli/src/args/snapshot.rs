//! What `ashlar snapshot` takes.

use super::{SnapshotDiffArgs, SnapshotGroupCommand, SnapshotLockArgs, TIMEOUT_SECONDS_MAX, disk, name};
use crate::error::CliError;
use ashlar_types::{DiskName, Name};
use clap::{Args, Subcommand};

/// What a snapshot is waited for by default, as a takeover is.
pub(super) const SNAPSHOT_SECONDS: u64 = 60;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Create a snapshot and wait until it is available
    ///
    /// The volume can stay in use.
    Create {
        #[command(flatten)]
        snapshot: SnapshotArg,
        /// Convert a thick volume to thin instead of reserving its size again
        #[arg(long)]
        thin_snapshots: bool,
        /// Seconds to wait for the snapshot to become available
        #[arg(long, value_name = "SECONDS", default_value_t = SNAPSHOT_SECONDS, value_parser = super::seconds_in(0..=TIMEOUT_SECONDS_MAX))]
        timeout: u64,
    },
    /// List snapshots
    List {
        /// Volume to show [default: all]
        #[arg(value_parser = name)]
        volume: Option<Name>,
    },
    /// Show the details of a snapshot
    Show {
        #[command(flatten)]
        snapshot: SnapshotArg,
    },
    /// List the ranges that differ between two snapshots of a volume
    Diff(SnapshotDiffArgs),
    /// Rename a snapshot; refused while it is attached or belongs to a group
    Rename {
        /// Snapshot to rename
        #[arg(value_name = "VOLUME@SNAPSHOT", value_parser = disk)]
        snapshot: DiskName,
        /// New name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Delete a snapshot; refused while it is attached or locked
    ///
    /// Its space is freed in the background.
    Delete {
        #[command(flatten)]
        snapshot: SnapshotArg,
    },
    /// Revert a volume to a snapshot
    ///
    /// An undo snapshot keeps the present contents for as long as the pool's bin keeps a volume.
    Revert {
        #[command(flatten)]
        snapshot: SnapshotArg,
        /// Revert an attached volume and fence its current holder
        #[arg(long)]
        force: bool,
    },
    /// Lock snapshots against deletion for a time, or extend their locks
    ///
    /// The volume of a locked snapshot cannot be deleted either. It can still be written and reverted.
    Lock(SnapshotLockArgs),
    /// Lift a snapshot's governance lock
    Unlock {
        #[command(flatten)]
        snapshot: SnapshotArg,
    },
    /// Manage crash-consistent snapshots of several volumes
    #[command(subcommand)]
    Group(SnapshotGroupCommand),
}

/// A snapshot, as VOLUME@SNAPSHOT or in two words.
#[derive(Debug, Args)]
pub struct SnapshotArg {
    /// Full snapshot name, or only the volume name if SNAPSHOT follows
    #[arg(value_name = "VOLUME[@SNAPSHOT]", value_parser = disk)]
    pub disk: DiskName,
    /// Snapshot name
    #[arg(value_name = "SNAPSHOT", value_parser = name)]
    pub name: Option<Name>,
}

impl SnapshotArg {
    /// The volume and the snapshot of it.
    pub fn resolve(&self) -> Result<(Name, Name), CliError> {
        let volume = self.disk.volume.clone();
        match (self.disk.snapshot.clone(), self.name.clone()) {
            (Some(snapshot), None) | (None, Some(snapshot)) => Ok((volume, snapshot)),
            (None, None) => Err(CliError::Usage { what: format!("the snapshot name is missing; use {volume}@NAME") }),
            (Some(snapshot), Some(name)) => {
                let what = format!("unexpected argument {name}: {volume}@{snapshot} already names a snapshot");
                Err(CliError::Usage { what })
            }
        }
    }
}
