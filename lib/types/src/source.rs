//! A *source* is a disk outside the cluster that a new volume reads like a clone's parent, until its job has copied it
//! (docs/internals/sources.md).

use crate::{JobId, Name, SectorSize, StableId};
use serde::{Deserialize, Serialize};

/// An NBD export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// `HOST:PORT`
    pub address: String,
    /// A backup's is random, and is the secret that opens it.
    pub export: String,
    /// Bytes.
    pub size: u64,
    pub contents: Contents,
    /// Whether the server shows an administrator's certificate of this cluster, and wants one of its clients.
    pub uses_tls: bool,
}

/// Identifies what the export has to hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    /// The SHA-256 of a sample of its blocks, in hexadecimal digits.
    Sampled(String),
    /// The id of a backup. Its server checks every block.
    Backup(String),
}

impl Source {
    /// For operators. It holds no secret.
    pub fn describe(&self) -> String {
        match &self.contents {
            Contents::Sampled(_) => format!("nbd://{}/{}", self.address, self.export),
            Contents::Backup(id) => format!("backup {id} at {}", self.address),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub name: Name,
    pub pool: Option<Name>,
    pub source: Source,
    /// The bytes a second that the job may write.
    pub rate: Option<u64>,
    pub encrypt: bool,
    pub sector_size: SectorSize,
    pub wipe_freed: bool,
}

/// A volume that still reads its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Importing {
    pub volume: StableId,
    pub name: Name,
    pub is_in_bin: bool,
    pub job: JobId,
    /// See [`Source::describe`].
    pub source: String,
    /// The backup's id, for an instant restore.
    pub backup: Option<String>,
}
