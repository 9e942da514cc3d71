//! Writes a host's files with the mode and the owner that its daemons need.

use crate::account::Account;
use crate::atomic_file::{self, Flush, Options};
use crate::{DATA_DEFAULT, FOLDER_DEFAULT, SystemError};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::{fs, io};

/// Replaces it as a whole. Never readable for others, not even for a moment.
pub fn write(path: &Path, contents: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), SystemError> {
    // Elsewhere, root's secrets stay root's.
    let home = [FOLDER_DEFAULT, DATA_DEFAULT].map(Path::new).into_iter().find(|home| path.starts_with(home));
    let owner = home.and_then(Account::inherited_from);
    replace(path, contents.as_ref(), Options { owner, flush: Flush::File, ..Options::PRIVATE })
}

/// Writes a file without secrets that the daemons can read, whoever writes it and whatever the umask.
pub fn write_readable(path: &Path, text: &str) -> Result<(), SystemError> {
    let owner = Account::inherited_from(atomic_file::directory_of(path));
    replace(path, text.as_bytes(), Options { mode: 0o644, ignores_umask: true, owner, flush: Flush::Directory })
}

/// Creates the missing directories of `path`. Whatever the umask, no other user can replace what they hold.
pub fn create_directories(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

fn replace(path: &Path, contents: &[u8], options: Options) -> Result<(), SystemError> {
    let failed = |source| SystemError::File { action: "write", path: path.to_owned(), source };
    atomic_file::replace(path, contents, options).map_err(failed)
}
