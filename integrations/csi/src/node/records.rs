//! A JSON file for each staged volume. Later versions of the plugin must be able to read it.
//!
//! It is written before the work that it describes, so that interrupted work can be undone. The kernel knows how far
//! that work got.

use super::host::{cannot, if_present};
use super::mounts;
use crate::access::Access;
use crate::request::is_id;
use crate::{Result, Target};
use ashlar_system::atomic_file::{self, Options};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tonic::Status;

#[derive(Serialize, Deserialize)]
pub struct Record {
    pub attachment: String,
    pub target: Target,
    pub staging_path: PathBuf,
    pub staged: Use,
    /// The device was blank when mkfs started, and mkfs is not known to have finished.
    pub is_formatting: bool,
    pub published: BTreeMap<PathBuf, Use>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    pub access: Access,
    pub is_read_only: bool,
}

impl Record {
    /// The published paths that are mounted, which after a reboot are none.
    pub fn in_use(&self) -> Result<Vec<(&Path, &Use)>> {
        let mut mounted = Vec::new();
        for (path, how) in &self.published {
            mounted.extend(mounts::find(path)?.map(|_| (path.as_path(), how)));
        }
        Ok(mounted)
    }
}

#[derive(Debug)]
pub struct Records(PathBuf);

impl Records {
    pub fn open(directory: &Path) -> io::Result<Records> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        Ok(Records(directory.to_owned()))
    }

    fn path(&self, volume: &str) -> Result<PathBuf> {
        let path = is_id(volume).then(|| self.0.join(format!("{volume}.json")));
        path.ok_or_else(|| Status::not_found(format!("volume {volume:?} does not exist")))
    }

    pub fn load(&self, volume: &str) -> Result<Option<Record>> {
        let Ok(path) = self.path(volume) else { return Ok(None) };
        if_present(fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))).map_err(cannot("read", &path))
    }

    pub fn save(&self, volume: &str, record: &Record) -> Result<()> {
        let path = self.path(volume)?;
        let write =
            || atomic_file::replace(&path, &serde_json::to_vec(record)?, Options { mode: 0o666, ..Options::PRIVATE });
        write().map_err(cannot("write", &path))
    }

    pub fn remove(&self, volume: &str) -> Result<()> {
        let path = self.path(volume)?;
        fs::remove_file(&path).map_err(cannot("remove", &path))
    }
}
