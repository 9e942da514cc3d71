//! Reads and writes the files of metadata backups and surveys, and finds a backup's passphrase.

use crate::error::CliError;
use ashlar_deploy::config::MdsConfig;
use ashlar_mds::backup::ClusterState;
use ashlar_mds::backup_file::{self, BackupFileError};
use ashlar_seal::{EnvelopeError, Passphrase};
use ashlar_system::private_file;
use std::fmt::Display;
use std::path::Path;

const PASSPHRASE_VARIABLE: &str = "ASHLAR_METADATA_PASSPHRASE";

pub struct Backup {
    pub state: ClusterState,
    /// The length of the file.
    pub bytes: usize,
    pub is_encrypted: bool,
}

/// The passphrase that the command line or the environment gives.
pub fn passphrase(file: Option<&Path>) -> Result<Option<Passphrase>, CliError> {
    Ok(Passphrase::from_file_or_variable(file, PASSPHRASE_VARIABLE)?)
}

pub fn or_configured(given: Option<Passphrase>, config: &MdsConfig) -> Result<Option<Passphrase>, CliError> {
    Ok(given.map(Ok).or_else(|| config.backup_passphrase_file.as_deref().map(Passphrase::read)).transpose()?)
}

/// With a passphrase it refuses a plain file, which anyone could have put in the place of the encrypted one.
pub fn open_backup(path: &Path, bytes: &[u8], passphrase: Option<&Passphrase>) -> Result<Backup, CliError> {
    let state = backup_file::decode(bytes, passphrase).map_err(|error| refused(path, error))?;
    let is_encrypted = backup_file::is_encrypted(bytes);
    if passphrase.is_some() && !is_encrypted {
        return Err(refused(path, "is not encrypted; if you trust the file, leave the passphrase out"));
    }
    Ok(Backup { state, bytes: bytes.len(), is_encrypted })
}

/// Only what can be read back replaces an older backup.
pub fn save_backup(path: &Path, state: &[u8], passphrase: Option<&Passphrase>) -> Result<Backup, CliError> {
    let bytes = backup_file::encode(state, passphrase)?;
    let backup = open_backup(path, &bytes, passphrase)?;
    let present = path.is_file().then(|| read(path).ok()).flatten();
    let (cluster, revision) = (backup.state.cluster(), backup.state.applied());
    match present.map(|bytes| backup_file::decode(&bytes, passphrase)) {
        Some(Ok(newer)) if newer.cluster() == cluster && newer.applied() > revision => {
            let reason = format!(
                "contains revision {} of this cluster; refusing to overwrite it with the older revision {revision}; \
                 choose another file",
                newer.applied(),
            );
            Err(refused(path, reason))
        }
        // It may be newer, and a forgotten option must not end the encryption.
        Some(Err(BackupFileError::PassphraseNeeded | BackupFileError::Envelope(EnvelopeError::WrongPassphrase))) => {
            let reason = "is an encrypted backup; refusing to overwrite it without its passphrase; give that with \
                          --passphrase-file, or choose another file";
            Err(refused(path, reason))
        }
        _ => write(path, &bytes).map(|()| backup),
    }
}

/// Arguments in the wrong order must not cost a disk.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    if path.exists() && (!path.is_file() || ashlar_osd::owner(path).is_some()) {
        return Err(refused(path, "is a disk or a directory; refusing to overwrite it"));
    }
    Ok(private_file::write(path, bytes)?)
}

pub fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    if ashlar_osd::owner(path).is_some() {
        let reason = "is an OSD disk, not a backup or survey file; create a survey of it with `ashlar osd survey`";
        return Err(refused(path, reason));
    }
    std::fs::read(path).map_err(|source| CliError::File { action: "read", path: path.to_owned(), source })
}

pub fn refused(path: &Path, reason: impl Display) -> CliError {
    CliError::Config { path: path.to_owned(), reason: reason.to_string() }
}
