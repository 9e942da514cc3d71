//! Lists one directory of a repository. Desktops, file servers and editors leave files of their own anywhere, so
//! callers use only the names that they can parse.

use super::{Repository, RepositoryError, blocking};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub files: Vec<File>,
    pub directories: Vec<String>,
}

#[derive(Debug)]
pub(super) struct File {
    pub name: String,
    pub bytes: u64,
    /// Seconds since 1970, by the repository's clock.
    pub modified_at: u64,
}

impl Repository {
    /// A directory that does not exist is empty.
    pub(super) async fn list(&self, path: &Path) -> Result<Listing, RepositoryError> {
        if let Some(root) = &self.folder {
            let directory = root.join(path.to_string());
            return blocking(move || list_directory(&directory).map_err(|error| in_directory(error, &directory))).await;
        }
        let found = self.store.list_with_delimiter(Some(path)).await?;
        let file = |object: &ObjectMeta| {
            let modified_at = u64::try_from(object.last_modified.timestamp()).unwrap_or(0);
            Some(File { name: object.location.filename()?.to_owned(), bytes: object.size, modified_at })
        };
        Ok(Listing {
            // A directory marker is listed as an object with the directory's own path.
            files: found.objects.iter().filter(|object| object.location != *path).filter_map(file).collect(),
            directories: found.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect(),
        })
    }
}

fn in_directory(error: io::Error, directory: &std::path::Path) -> io::Error {
    io::Error::new(error.kind(), format!("cannot list {}: {error}", directory.display()))
}

/// `object_store` fails a whole listing for one name that is not a valid path, such as the `Icon\r` of macOS.
fn list_directory(directory: &std::path::Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let entries = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(listing),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let Some(name) = entry.file_name().into_string().ok().filter(|name| may_be_ours(name)) else { continue };
        match fs::metadata(entry.path()) {
            Ok(found) if found.is_dir() => listing.directories.push(name),
            Ok(found) => {
                let modified_at = u64::try_from(found.mtime()).unwrap_or(0);
                listing.files.push(File { name, bytes: found.len(), modified_at });
            }
            // It was deleted during the listing, or is a broken link.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) => {}
            Err(_) if entry.path().is_symlink() => {}
            Err(error) => return Err(error),
        }
    }
    listing.directories.sort();
    listing.files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listing)
}

fn may_be_ours(name: &str) -> bool {
    !name.starts_with('.') && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
}
