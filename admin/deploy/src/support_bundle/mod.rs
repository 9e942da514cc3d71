//! `ashlar support-bundle`: an archive of the cluster's state and of this host's logs and configuration.
//!
//! Two things keep secrets out. `sources` collects from a fixed list that has no key, password or data file, and `archive`
//! passes everything that it stores through `redact`.

mod archive;
mod redact;
mod sources;

pub use archive::Manifest;

use crate::error::DeployError;
use crate::installation::Installation;
use crate::place::Place;
use archive::Archive;
use ashlar_trust::hosts::host_name;
use redact::Redactor;
use serde::Serialize;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, Serialize)]
pub struct Bundle {
    pub file: String,
    pub bytes: u64,
    #[serde(flatten)]
    pub manifest: Manifest,
}

/// Writes a bundle to `path`, or to a new file in the working directory. The manifest records the program's `version`.
pub fn create(place: &Place, path: Option<PathBuf>, version: &'static str) -> Result<Bundle, DeployError> {
    if let Place::Folder(folder) = place
        && !folder.is_dir()
    {
        return Err(DeployError::NoCluster { folder: folder.clone() });
    }
    let name = format!("ashlar-support-{}-{}", host_name(), jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = path.unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let file = path.display().to_string();
    if path.symlink_metadata().is_ok() {
        return Err(DeployError::Usage { what: format!("{file} already exists; choose another name") });
    }
    let (manifest, bytes) =
        write(place, &path, name, version).map_err(|source| DeployError::File { action: "write", path, source })?;
    Ok(Bundle { file, bytes, manifest })
}

fn write(place: &Place, path: &Path, name: String, version: &'static str) -> io::Result<(Manifest, u64)> {
    let installation = Installation::at(place);
    let mut archive = Archive::create(path, name, version, Redactor::for_files(installation.secret_files()))?;
    sources::add_state(&mut archive, place)?;
    sources::add_configuration(&mut archive, &installation)?;
    sources::add_logs(&mut archive, &installation)?;
    sources::add_system(&mut archive)?;
    archive.finish()
}
