//! Reads a versioned bucket as it was at an earlier time.

use super::listing::{File, Listing};
use super::s3::{Bucket, Version};
use super::{Repository, RepositoryError};
use object_store::path::Path;
use std::cmp::Reverse;

impl Repository {
    /// Shows the repository as it was at the end of this second since 1970, by the server's clock. Every write fails.
    #[must_use]
    pub fn as_of(self, time: u64) -> Repository {
        Repository { as_of: Some(time), ..self }
    }

    /// Fails if the repository is opened as of an earlier time, and keeps no earlier versions.
    pub async fn require_history(&self) -> Result<(), RepositoryError> {
        match (&self.bucket, self.as_of) {
            (_, None) => Ok(()),
            (Some(bucket), _) if bucket.has_versions().await? => Ok(()),
            _ => Err(RepositoryError::NoHistory),
        }
    }

    pub(super) fn history(&self) -> Option<(&Bucket, u64)> {
        self.bucket.as_deref().zip(self.as_of)
    }

    /// The version to read. `None` is the current one.
    pub(super) async fn version(&self, path: &Path) -> Result<Option<String>, RepositoryError> {
        let Some(versions) = self.earlier_versions(path).await? else { return Ok(None) };
        let newest = versions.into_iter().next().filter(|version| !version.is_marker);
        Ok(Some(newest.ok_or_else(|| RepositoryError::Missing { path: path.to_string() })?.version_id))
    }

    /// Reads a file that is named after its contents. Any of its versions that passes the checks of `read` is right, so
    /// it does not matter if the file was deleted or overwritten even before the chosen time.
    pub(super) async fn first_intact<T, F: Future<Output = Result<T, RepositoryError>>>(
        &self,
        path: &Path,
        read: impl Fn(Option<String>) -> F,
    ) -> Result<T, RepositoryError> {
        let Some(versions) = self.earlier_versions(path).await? else { return read(None).await };
        let mut damage = RepositoryError::Missing { path: path.to_string() };
        for version in versions {
            if !version.is_marker {
                match read(Some(version.version_id)).await {
                    Err(error) if error.is_damage() => damage = error,
                    result => return result,
                }
            }
        }
        Err(damage)
    }

    /// Newest first. `None` unless the repository is opened as of an earlier time.
    async fn earlier_versions(&self, path: &Path) -> Result<Option<Vec<Version>>, RepositoryError> {
        let Some((bucket, time)) = self.history() else { return Ok(None) };
        let mut entries = bucket.versions(path, false).await?.entries;
        entries.retain(|entry| entry.key.is_empty());
        Ok(Some(until(time, entries)))
    }
}

/// A directory is listed if it has had anything at any time.
pub(super) async fn list(bucket: &Bucket, time: u64, path: &Path) -> Result<Listing, RepositoryError> {
    let mut versions = bucket.versions(path, true).await?;
    versions.directories.dedup();
    Ok(Listing { files: files(until(time, versions.entries)), directories: versions.directories, served_at: None })
}

/// Sorts by key, and newest first. AWS gives whole seconds, so a version wins against a marker of the same time.
fn until(time: u64, mut entries: Vec<Version>) -> Vec<Version> {
    entries.retain(|entry| u64::try_from(entry.created_at.as_second()).is_ok_and(|at| at <= time));
    entries.sort_by_key(|entry| (Reverse(entry.created_at), entry.is_marker));
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    entries
}

fn files(mut sorted: Vec<Version>) -> Vec<File> {
    sorted.dedup_by(|older, newest| older.key == newest.key);
    let file = |entry: Version| {
        let modified_at = entry.created_at.as_second().unsigned_abs();
        File { name: entry.key, bytes: entry.size, is_broken_link: false, modified_at }
    };
    sorted.into_iter().filter(|entry| !entry.is_marker).map(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn a_listing_has_the_newest_version_of_its_time_unless_that_is_a_delete_marker() {
        let seen = |time| {
            // The size 0 stands for a marker.
            let entries =
                [("a", 30, 3), ("a", 10, 1), ("b", 20, 0), ("b", 20, 2), ("a", 20, 0)].map(|(key, at, size)| {
                    let created_at = Timestamp::from_second(at).unwrap();
                    Version { key: key.to_owned(), version_id: String::new(), created_at, size, is_marker: size == 0 }
                });
            String::from_iter(files(until(time, entries.into())).iter().map(|it| format!("{}{}", it.name, it.bytes)))
        };
        assert_eq!([9, 10, 29, 30].map(seen), ["", "a1", "b2", "a3b2"]);
    }
}
