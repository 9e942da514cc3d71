//! What `ashlar snapshot` takes.

use super::{SnapshotDiffArgs, SnapshotGroupCommand, TIMEOUT_SECONDS_MAX, disk, name};
use crate::error::CliError;
use ashlar_types::{DiskName, Name};
use clap::{Args, Subcommand};

/// What a snapshot is waited for by default, as a takeover is.
pub(super) const SNAPSHOT_SECONDS: u64 = 60;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Keep what a volume holds now, attached or not; returns when nothing can change the snapshot any more
    Create {
        #[command(flatten)]
        snapshot: SnapshotArg,
        /// A volume that has its space reserved becomes thin with it, instead of having as much reserved again for what it overwrites
        #[arg(long)]
        thin_snapshots: bool,
        /// How long that is waited for
        #[arg(long, value_name = "SECONDS", default_value_t = SNAPSHOT_SECONDS, value_parser = clap::value_parser!(u64).range(..=TIMEOUT_SECONDS_MAX))]
        timeout: u64,
    },
    /// List the snapshots of a volume, or of all
    List {
        #[arg(value_parser = name)]
        volume: Option<Name>,
    },
    /// Everything about one snapshot
    Show {
        #[command(flatten)]
        snapshot: SnapshotArg,
    },
    /// What has changed between two snapshots of a volume
    Diff(SnapshotDiffArgs),
    /// Rename a snapshot; refused while it is attached or belongs to a group
    Rename {
        #[arg(value_name = "VOLUME@SNAPSHOT", value_parser = disk)]
        snapshot: DiskName,
        /// The new name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Delete a snapshot, whichever; its space is given back in the background. Refused while it is attached
    Delete {
        #[command(flatten)]
        snapshot: SnapshotArg,
    },
    /// Make a volume what its snapshot is; what was written since is lost
    Revert {
        #[command(flatten)]
        snapshot: SnapshotArg,
        /// Take the volume from whoever has it: nothing they still send is carried out
        #[arg(long)]
        force: bool,
    },
    /// Snapshots of several volumes at one moment
    #[command(subcommand)]
    Group(SnapshotGroupCommand),
}

/// A snapshot, as VOLUME@SNAPSHOT or in two words.
#[derive(Debug, Args)]
pub struct SnapshotArg {
    /// VOLUME@SNAPSHOT, or VOLUME followed by SNAPSHOT
    #[arg(value_name = "VOLUME[@SNAPSHOT]", value_parser = disk)]
    pub disk: DiskName,
    #[arg(value_name = "SNAPSHOT", value_parser = name)]
    pub name: Option<Name>,
}

impl SnapshotArg {
    /// The volume and the snapshot of it.
    pub fn resolve(&self) -> Result<(Name, Name), CliError> {
        let volume = self.disk.volume.clone();
        match (self.disk.snapshot.clone(), self.name.clone()) {
            (Some(snapshot), None) | (None, Some(snapshot)) => Ok((volume, snapshot)),
            (None, None) => {
                Err(CliError::Conflict { what: format!("which snapshot of {volume}? name it {volume}@NAME") })
            }
            (Some(snapshot), Some(name)) => {
                let what = format!("{volume}@{snapshot} names a snapshot already; {name} is one name too many");
                Err(CliError::Conflict { what })
            }
        }
    }
}
