//! Finds the parts of a repository in a directory that this process may not read, as when the hosts that share it run
//! their daemons under different user ids.

use super::directory::protect;
use super::root::is_entry;
use rustix::fs::Access;
use rustix::io::Errno;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The volumes that one step examines, so that a large repository costs a file server no more than a small one.
const VOLUMES_PER_STEP: usize = 16;
/// The entries that are examined in each directory of a volume.
const SAMPLE: usize = 8;
/// From the beginning of one round to the next.
const ROUND_MIN: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error(
    "the user with id {user} may not read {}, which belongs to {owner}; give the user `ashlar` the same id on all hosts \
     and the repository to that user, or share the repository through a group",
    path.display()
)]
pub struct Denied {
    path: PathBuf,
    user: u32,
    owner: String,
}

/// Goes through the repository again and again, a few volumes at a time.
#[derive(Debug)]
pub struct Patrol {
    root: PathBuf,
    /// The entries of the root that are left in this round.
    left: Vec<PathBuf>,
    began: Option<Instant>,
}

impl Patrol {
    pub fn new(root: PathBuf) -> Patrol {
        Patrol { root, left: Vec::new(), began: None }
    }

    /// Blocks. After a failure, the next step examines the same volume. The first step also closes what an earlier
    /// version has left open to other users.
    pub fn step(&mut self) -> Result<(), Denied> {
        check(&self.root, Access::READ_OK | Access::EXEC_OK)?;
        if self.left.is_empty() && self.began.is_none_or(|began| began.elapsed() >= ROUND_MIN) {
            // The caller reports a root that is missing.
            let Ok(entries) = self.root.read_dir() else { return Ok(()) };
            if self.began.replace(Instant::now()).is_none() {
                let _ = protect(&self.root);
            }
            let ours = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_entry));
            self.left.extend(ours.map(|entry| entry.path()));
        }
        for _ in 0..VOLUMES_PER_STEP {
            let Some(path) = self.left.last() else { break };
            examine(path, 2)?;
            // A large volume has too many pages for the sample to meet these.
            ["backups", "manifests"].iter().try_for_each(|name| examine(&path.join(name), 1))?;
            self.left.pop();
        }
        Ok(())
    }
}

fn examine(path: &Path, depth: usize) -> Result<(), Denied> {
    if !path.is_dir() {
        return check(path, Access::READ_OK);
    }
    check(path, Access::READ_OK | Access::EXEC_OK)?;
    let Some(depth) = depth.checked_sub(1) else { return Ok(()) };
    let entries = path.read_dir().into_iter().flatten().flatten();
    // Unfinished files, and those of file servers, are never read.
    let mut ours =
        entries.filter(|entry| entry.file_name().to_str().is_some_and(super::listing::may_be_ours)).take(SAMPLE);
    ours.try_for_each(|entry| examine(&entry.path(), depth))
}

/// Other errors are no matter of ownership; for example, a deletion has removed the file.
fn check(path: &Path, access: Access) -> Result<(), Denied> {
    if rustix::fs::access(path, access) != Err(Errno::ACCESS) {
        return Ok(());
    }
    let owner = path.metadata().map_or("another user".to_owned(), |it| format!("{}:{}", it.uid(), it.gid()));
    Err(Denied { path: path.to_owned(), user: rustix::process::getuid().as_raw(), owner })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn an_unreadable_part_is_reported_until_it_is_mended() {
        let as_owner = || {
            // Root may read everything.
            if rustix::process::geteuid().is_root() {
                rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65534)).expect("allowed for root");
            }
            let root = tempfile::tempdir_in("/tmp").expect("a directory");
            let volume = root.path().join("00000000000000000000000000000001-1");
            fs::create_dir_all(volume.join("backups")).expect("created");
            fs::write(volume.join("backups/record"), "").expect("written");
            fs::write(root.path().join("notes"), "").expect("written");
            let set_mode =
                |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
            set_mode(&root.path().join("notes"), 0);
            for path in [volume.join("backups/record"), volume.join("backups"), volume] {
                let mut patrol = Patrol::new(root.path().to_owned());
                set_mode(&path, 0);
                (0..2).for_each(|_| assert_eq!(patrol.step().expect_err("denied").path, path));
                set_mode(&path, 0o700);
                patrol.step().expect("readable");
            }
        };
        std::thread::spawn(as_owner).join().expect("no panic");
    }
}
