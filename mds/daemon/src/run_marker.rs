//! A file that exists in the data directory while the node runs, so that the next process knows whether this one has
//! crashed. Other daemons report a clean stop to the leader, but a node may stop together with the rest of its group.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

pub(crate) const NAME: &str = "ashlar-running";

#[derive(Debug)]
pub(crate) struct RunMarker {
    path: PathBuf,
    pub(crate) follows_clean_stop: bool,
}

impl RunMarker {
    /// The caller must have the directory's lock. A failure only means that a crash goes uncounted.
    pub(crate) fn create(data_dir: &Path) -> RunMarker {
        let path = data_dir.join(NAME);
        let follows_clean_stop = !path.exists();
        if let Err(error) = File::create(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot create the file that reveals a crash of this node");
        }
        RunMarker { path, follows_clean_stop }
    }

    pub(crate) fn remove(self) {
        let _ = fs::remove_file(self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marker_that_was_left_behind_means_a_crash() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert!(RunMarker::create(directory.path()).follows_clean_stop);
        let second = RunMarker::create(directory.path());
        assert!(!second.follows_clean_stop);
        second.remove();
        assert!(RunMarker::create(directory.path()).follows_clean_stop);
    }
}
