//! Lists one directory of a repository. Desktops, file servers and editors leave files of their own anywhere, so
//! callers use only the names that they can parse.
//!
//! Deletions rely on what a listing lacks. So a name that exists is never left out: it is listed, or the listing fails.

use super::lease::ServerTime;
use super::{Repository, RepositoryError, blocking, history};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub files: Vec<File>,
    pub directories: Vec<String>,
    /// The clock of a bucket's server, in seconds since 1970.
    pub served_at: Option<u64>,
}

#[derive(Debug)]
pub(super) struct File {
    pub name: String,
    /// 0 for a broken link.
    pub bytes: u64,
    pub is_broken_link: bool,
    /// Seconds since 1970, by the repository's clock.
    pub modified_at: u64,
}

impl Repository {
    /// A directory that does not exist is empty.
    pub(super) async fn list(&self, path: &Path) -> Result<Listing, RepositoryError> {
        if let Some((bucket, time)) = self.history() {
            return Box::pin(history::list(bucket, time, path)).await;
        }
        // A share that is not mounted yet must not look like an empty repository.
        let store = self.store().await?;
        if let Some(root) = &self.folder {
            let directory = root.join(path.to_string());
            let list = move || list_directory(&directory, stat).map_err(|error| in_directory(error, &directory));
            return blocking(list).await;
        }
        let found = store.list_with_delimiter(Some(path)).await?;
        let file = |object: &ObjectMeta| {
            let modified_at = u64::try_from(object.last_modified.timestamp()).unwrap_or(0);
            Some(File {
                name: object.location.filename()?.to_owned(),
                bytes: object.size,
                is_broken_link: false,
                modified_at,
            })
        };
        Ok(Listing {
            // A directory marker is listed as an object with the directory's own path.
            files: found.objects.iter().filter(|object| object.location != *path).filter_map(file).collect(),
            directories: found.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect(),
            served_at: found.extensions.get::<ServerTime>().map(|time| time.0),
        })
    }
}

fn in_directory(error: io::Error, directory: &std::path::Path) -> io::Error {
    io::Error::new(error.kind(), format!("cannot list {}: {error}", directory.display()))
}

/// `object_store` fails a whole listing for one name that is not a valid path, such as the `Icon\r` of macOS.
fn list_directory(
    directory: &std::path::Path,
    stat: impl Fn(&std::path::Path) -> io::Result<Metadata>,
) -> io::Result<Listing> {
    let (mut listing, mut failed) = (Listing::default(), BTreeSet::new());
    for name in names(directory)? {
        match stat(&directory.join(&name)) {
            Ok(found) => listing.add(name, &found),
            Err(_) => failed.extend([name]),
        }
    }
    // No error proves that a file was deleted during the listing. Only the directory can tell.
    if !failed.is_empty() {
        for name in names(directory)?.intersection(&failed) {
            let found = stat(&directory.join(name));
            listing
                .add(name.clone(), &found.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?);
        }
    }
    listing.directories.sort();
    listing.files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listing)
}

impl Listing {
    fn add(&mut self, name: String, found: &Metadata) {
        if found.is_dir() {
            self.directories.push(name);
        } else {
            let bytes = if found.is_file() { found.len() } else { 0 };
            let modified_at = u64::try_from(found.mtime()).unwrap_or(0);
            self.files.push(File { name, bytes, is_broken_link: found.is_symlink(), modified_at });
        }
    }
}

/// Describes the target of a link, or the link itself if that fails.
fn stat(path: &std::path::Path) -> io::Result<Metadata> {
    fs::metadata(path).or_else(|_| fs::symlink_metadata(path))
}

fn names(directory: &std::path::Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if let Some(link) = directory.ancestors().find(|path| stat(path).is_ok_and(|found| found.is_symlink())) {
                return Err(io::Error::other(format!("{} is a broken symbolic link", link.display())));
            }
        }
        entries => {
            for entry in entries? {
                names.extend(entry?.file_name().into_string().ok().filter(|name| may_be_ours(name)));
            }
        }
    }
    Ok(names)
}

pub(super) fn may_be_ours(name: &str) -> bool {
    !name.starts_with('.') && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_examined_is_left_out_only_if_it_was_deleted() {
        let directory = tempfile::tempdir().unwrap();
        for kind in [ErrorKind::StaleNetworkFileHandle, ErrorKind::NotFound, ErrorKind::PermissionDenied] {
            fs::write(directory.path().join("record"), "").unwrap();
            let error = list_directory(directory.path(), |_| Err(kind.into())).unwrap_err();
            assert!(error.to_string().starts_with("record: "), "{error}");
            let deleted = list_directory(directory.path(), |path| fs::remove_file(path).and(Err(kind.into())));
            assert!(deleted.unwrap().files.is_empty());
        }
    }
}
