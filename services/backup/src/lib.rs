//! Backups of volumes in a directory or an S3 bucket (docs/decisions/044-incremental-backups.md).
//!
//! [`Repository`], [`Upload`] and [`Restore`] are the engine. The volume API drives it from its tasks, and
//! [`Backups`] does so for the command line and for schedules.

mod changes;
mod cluster;
mod cutoff;
mod device;
mod download;
mod error;
pub mod manifest;
pub mod object;
pub mod page;
mod patch;
mod record;
mod repository;
mod restore;
mod settings;
mod task;
mod upload;

pub use cluster::{Backups, CreateRequest, Created, RestoreRequest, is_base_snapshot};
pub use cutoff::BaseCutoff;
pub use device::BackupDevice;
pub use download::{Target, download};
pub use error::{BackupError, TransferError};
pub use record::{
    BackupId, BackupInfo, Provenance, RecordError, SourceSnapshot, Span, directory, is_api_directory, is_directory,
};
pub use repository::{
    Catalog, Checked, Denied, Freed, Initialized, KeyError, Locked, Patrol, Removal, Repository, RepositoryError,
    S3Error, S3Options, Unreadable, Writer, Wrong,
};
pub use restore::{Destination, Restore, Restored, Written};
pub use settings::Settings;
pub use task::{Phase, Progress, Task};
pub use upload::{Plan, Upload, Uploaded};

use ashlar_trust::unix_now as now;

/// The size of one read or write of a volume.
const REQUEST_BYTES: usize = 1 << 20;
/// The size of the smallest hole.
const BLOCK_BYTES: usize = 4096;

fn is_zero(data: &[u8]) -> bool {
    static ZEROES: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    data.chunks(BLOCK_BYTES).all(|block| *block == ZEROES[..block.len()])
}

fn random() -> u64 {
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    high ^ low
}
