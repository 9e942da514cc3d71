//! Replaces files atomically, with a fixed mode and the right owner.

use crate::account::Account;
use crate::{DATA_DEFAULT, FOLDER_DEFAULT, SystemError};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Replaces it as a whole. Never readable for others, not even for a moment.
pub fn write(path: &Path, contents: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), SystemError> {
    // Elsewhere, root's secrets stay root's.
    let home = [FOLDER_DEFAULT, DATA_DEFAULT].map(Path::new).into_iter().find(|home| path.starts_with(home));
    replace(path, contents.as_ref(), None, home.and_then(Account::inherited_from))
}

/// Writes a file without secrets that the daemons can read, whoever writes it and whatever the umask.
pub fn write_readable(path: &Path, text: &str) -> Result<(), SystemError> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    replace(path, text.as_bytes(), Some(0o644), Account::inherited_from(directory))?;
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(|source| SystemError::File { action: "write", path: path.to_owned(), source })
}

/// Creates the missing directories of `path`. Whatever the umask, no other user can replace what they hold.
pub fn create_directories(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

fn replace(path: &Path, contents: &[u8], mode: Option<u32>, owner: Option<Account>) -> Result<(), SystemError> {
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
    attempt().map_err(|source| SystemError::File { action: "write", path: path.to_owned(), source })
}
