//! The private files in which setup commands record their progress.

use crate::error::DeployError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::{fs, io};

/// Writes a file that only the owner of its directory can read.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<(), DeployError> {
    Ok(ashlar_trust::write_private(path, &serde_json::to_vec(value).expect("our own structures have a JSON form"))?)
}

/// Returns `None` if the file does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DeployError> {
    let reason = "is damaged; delete it and run this command again";
    match fs::read(path) {
        Ok(bytes) => {
            serde_json::from_slice(&bytes).map_err(|_| DeployError::Config { path: path.into(), reason: reason.into() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(DeployError::File { action: "read", path: path.into(), source }),
    }
}
