//! Replaces a file as a whole, so that a reader finds the old contents or the new ones.
//!
//! Several processes may replace a file at once. Each holds a lock on its own temporary file, which tells that file from
//! one that a crash has left.

use crate::account::Account;
use rustix::fs::OFlags;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use tempfile::NamedTempFile;

const TEMPORARY_PREFIX: &str = ".ashlar-new-";

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub mode: u32,
    /// Sets the mode with `chmod`, which some file systems refuse.
    pub ignores_umask: bool,
    /// `None` leaves the file to this process's user.
    pub owner: Option<Account>,
    pub flush: Flush,
}

impl Options {
    pub const PRIVATE: Options = Options { mode: 0o600, ignores_umask: false, owner: None, flush: Flush::Directory };
}

/// How much is flushed, which decides what a power loss can leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// It can leave a damaged file.
    Nothing,
    /// It can leave the old contents.
    File,
    /// The file and its directory, so it leaves the new contents.
    Directory,
}

/// Replaces or creates `path`. A symbolic link there is itself replaced.
pub fn replace(path: &Path, contents: &[u8], options: Options) -> io::Result<()> {
    let directory = directory_of(path);
    // A shared directory may have leftovers that only another user can remove.
    let _ = remove_leftovers(directory);
    let temporary = create_locked(directory, options.mode)?;
    let mut file = temporary.as_file();
    if options.ignores_umask {
        file.set_permissions(Permissions::from_mode(options.mode))?;
    }
    if let Some(owner) = options.owner {
        owner.take(file)?;
    }
    file.write_all(contents)?;
    if options.flush != Flush::Nothing {
        file.sync_all()?;
    }
    temporary.persist(path)?;
    if options.flush == Flush::Directory {
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

/// Removes the temporary files that killed writers have left.
pub fn remove_leftovers(directory: &Path) -> io::Result<()> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(TEMPORARY_PREFIX.as_bytes())
            && let Ok(file) = File::options().write(true).custom_flags(flags).open(entry.path())
            && file.try_lock().is_ok()
            && let Err(error) = fs::remove_file(entry.path())
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// The parent of `path`, which is `.` for a bare name.
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn create_locked(directory: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let create = |path: &Path| File::options().write(true).create_new(true).mode(mode).open(path);
    loop {
        let temporary = tempfile::Builder::new().prefix(TEMPORARY_PREFIX).make_in(directory, create)?;
        // Another writer may take the file for a leftover until it is locked. Without locks, none does.
        let is_taken = matches!(temporary.as_file().try_lock(), Err(fs::TryLockError::WouldBlock));
        if !is_taken && temporary.path().try_exists()? {
            return Ok(temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    #[test]
    fn a_leftover_is_removed_and_the_file_of_a_live_writer_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let live = create_locked(directory.path(), 0o600).unwrap();
        fs::write(directory.path().join(format!("{TEMPORARY_PREFIX}killed")), "half").unwrap();
        replace(&directory.path().join("file"), b"whole", Options::PRIVATE).unwrap();
        assert!(live.path().exists());
        assert_eq!(count(directory.path()), 2);
    }

    #[test]
    fn a_link_is_replaced_by_a_file_with_the_mode() {
        let directory = tempfile::tempdir().unwrap();
        let [link, target] = ["link", "target"].map(|name| directory.path().join(name));
        std::os::unix::fs::symlink(&target, &link).unwrap();
        replace(&link, b"new", Options { mode: 0o666, ignores_umask: true, ..Options::PRIVATE }).unwrap();
        assert_eq!(link.symlink_metadata().unwrap().permissions().mode(), 0o100_666);
        assert!(!target.exists());
    }

    #[test]
    fn concurrent_writers_all_succeed_and_never_mix() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("file");
        std::thread::scope(|scope| {
            for writer in 0..4 {
                scope.spawn(move || {
                    for _ in 0..200 {
                        replace(path, &[writer; 4096], Options { flush: Flush::Nothing, ..Options::PRIVATE }).unwrap();
                        let found = fs::read(path).unwrap();
                        assert_eq!(found, [found[0]; 4096]);
                    }
                });
            }
        });
        assert_eq!(count(directory.path()), 1);
    }
}
