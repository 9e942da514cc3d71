//! Replaces files atomically, with a fixed mode and the right owner.

use crate::error::CliError;
use crate::host_folder::{DATA_DEFAULT, FOLDER_DEFAULT};
use crate::setup::account::Account;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Replaces it as a whole. Never readable for others, not even for a moment.
pub fn write(path: &Path, contents: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), CliError> {
    // Elsewhere, root's secrets stay root's.
    let home = [FOLDER_DEFAULT, DATA_DEFAULT].map(Path::new).into_iter().find(|home| path.starts_with(home));
    replace(path, contents.as_ref(), None, home.and_then(Account::inherited_from))
}

/// Writes a file without secrets that the daemons can read, whoever writes it and whatever the umask.
pub fn write_readable(path: &Path, text: &str) -> Result<(), CliError> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    replace(path, text.as_bytes(), Some(0o644), Account::inherited_from(directory))?;
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(|source| CliError::File { action: "write", path: path.to_owned(), source })
}

/// Writes a file that only the owner of its directory can read.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<(), CliError> {
    Ok(ashlar_trust::write_private(path, &serde_json::to_vec(value).expect("our own structures have a JSON form"))?)
}

/// Returns `None` if the file does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CliError> {
    let reason = "is damaged; delete it and run this command again";
    match fs::read(path) {
        Ok(bytes) => {
            serde_json::from_slice(&bytes).map_err(|_| CliError::Config { path: path.into(), reason: reason.into() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CliError::File { action: "read", path: path.into(), source }),
    }
}

fn replace(path: &Path, contents: &[u8], mode: Option<u32>, owner: Option<Account>) -> Result<(), CliError> {
    let attempt = || {
        let fresh = path.with_extension("new");
        // One that a crash left may have other permissions.
        match fs::remove_file(&fresh) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&fresh)?;
        mode.map(|mode| file.set_permissions(Permissions::from_mode(mode))).transpose()?;
        owner.map(|owner| owner.take(&file)).transpose()?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&fresh, path)
    };
    attempt().map_err(|source| CliError::File { action: "write", path: path.to_owned(), source })
}
