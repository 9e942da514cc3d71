//! Keeps a stalled sweep from deleting files after its lock has been broken.
//!
//! The sweep names each file by a path through an empty directory of its own. Breaking the lock removes that directory,
//! and the kernel then fails every later deletion.

use super::directory::Owners;
use super::{RepositoryError, blocking};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A subdirectory of a volume's directory.
#[derive(Clone, Debug)]
pub(super) struct Fence(pub PathBuf);

impl Fence {
    pub async fn create(&self) -> Result<(), RepositoryError> {
        let directory = self.0.clone();
        // Whoever breaks the lock has to remove it.
        blocking(move || Owners::of(directory.ancestors().nth(2).unwrap_or(&directory))?.create_directory(&directory))
            .await
    }

    pub async fn remove(&self) -> Result<(), RepositoryError> {
        let directory = self.0.clone();
        // A file server may have put a file of its own into it.
        blocking(move || ignoring(ErrorKind::NotFound, std::fs::remove_dir_all(directory))).await
    }

    /// The paths are relative to the volume's directory. This does nothing once the fence has been removed.
    pub async fn delete(&self, files: Vec<PathBuf>) -> Result<(), RepositoryError> {
        let volume = self.0.join("..");
        blocking(move || delete_below(&volume, &files)).await
    }
}

pub(super) fn delete_below(directory: &Path, files: &[PathBuf]) -> io::Result<()> {
    files.iter().try_for_each(|file| ignoring(ErrorKind::NotFound, std::fs::remove_file(directory.join(file))))
}

fn ignoring(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use crate::Task;
    use crate::repository::lock::{Kind, Lock};
    use crate::repository::{Repository, RepositoryError};
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[tokio::test]
    async fn a_sweep_that_wakes_up_after_its_lock_was_broken_deletes_nothing() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let (repository, volume) = (Repository::folder(root.path()).expect("it exists"), root.path().join("v"));
        fs::create_dir_all(volume.join("0")).expect("created");
        ["0/first", "0/reused"].iter().for_each(|file| fs::write(volume.join(file), "piece").expect("written"));
        let sweep = Lock::announce(&repository, "v", Kind::Sweep, "old").await.expect("locked");
        let fence = sweep.confirm_fenced().await.expect("held");
        fence.delete(vec!["0/first".into()]).await.expect("deleted");
        assert!(!volume.join("0/first").exists());
        fs::create_dir(fence.0.join("@eaDir")).expect("created");

        for entry in fs::read_dir(&volume).expect("listed").flatten() {
            let long_ago = SystemTime::now() - Duration::from_secs(600);
            File::open(entry.path()).and_then(|file| file.set_modified(long_ago)).expect("aged");
        }
        let mut writer = repository.writer("v", "new").await.expect("locked");
        writer.ready(&Task::default()).await.expect("the sweep has expired");

        fence.delete(vec!["0/reused".into()]).await.expect("it does nothing");
        assert!(matches!(sweep.delete(vec!["v/0/reused".into()]).await, Err(RepositoryError::LockLost)));
        assert!(volume.join("0/reused").exists());
        sweep.release(true).await.expect("released");
        assert!(!fence.0.exists());
    }
}
