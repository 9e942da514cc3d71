//! The system user that runs the daemons, and how root creates files for that user.

use crate::{DATA_DEFAULT, SystemError};
use rustix::fs::{Gid, Mode, OFlags, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::process::Command;

pub const USER: &str = "ashlar";

#[derive(Clone, Copy, Debug)]
pub struct Account {
    pub uid: u32,
    pub gid: u32,
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Runs `work` as the daemons' user if root is about to write to `path` in their state directory. This is for files that
/// a library creates.
pub fn as_owner_of<T: Send>(path: &Path, work: impl FnOnce() -> T + Send) -> Result<T, SystemError> {
    let nearest = path.ancestors().find(|path| path.starts_with(DATA_DEFAULT) && path.exists());
    let Some(Account { uid, gid }) = nearest.and_then(Account::inherited_from) else { return Ok(work()) };
    // On Linux, each thread has its own credentials.
    let unprivileged = move || -> io::Result<T> {
        set_thread_groups(&[])?;
        set_thread_gid(Gid::from_raw(gid))?;
        set_thread_uid(Uid::from_raw(uid))?;
        Ok(work())
    };
    let done = std::thread::scope(|scope| scope.spawn(unprivileged).join());
    let done = done.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    done.map_err(|source| SystemError::File { action: "switch to the owner of", path: path.into(), source })
}

impl Account {
    /// Asks `id`, because the user need not be in /etc/passwd.
    pub fn of_daemons() -> Option<Account> {
        let id = |option| {
            let output = Command::new("id").args([option, USER]).output().ok()?;
            String::from_utf8_lossy(&output.stdout).trim().parse().ok()
        };
        Some(Account { uid: id("-u")?, gid: id("-g")? })
    }

    /// The owner of `path`, if this process is root and the owner is not.
    pub fn inherited_from(path: &Path) -> Option<Account> {
        let found = path.metadata().ok().filter(|found| is_root() && found.uid() != 0)?;
        Some(Account { uid: found.uid(), gid: found.gid() })
    }

    /// Calls `chown` only for a change, because a sandbox or a file system may forbid the call.
    pub fn take(self, file: &File) -> io::Result<()> {
        let found = file.metadata()?;
        if (found.uid(), found.gid()) == (self.uid, self.gid) {
            return Ok(());
        }
        fchown(file, Some(self.uid), Some(self.gid))
    }

    /// Creates a directory for this user. An existing one is taken over only if it is empty and belongs to root.
    pub fn provide_directory(self, path: &Path, mode: u32) -> io::Result<()> {
        std::fs::create_dir_all(path)?;
        if path.is_symlink() || path.metadata()?.uid() != 0 || path.read_dir()?.next().is_some() {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        directory.set_permissions(Permissions::from_mode(mode))?;
        self.take(&directory)
    }
}
