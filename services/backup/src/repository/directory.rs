//! The files of a repository in a directory, and who has access to them.
//!
//! The repository's own directory decides, and the umask has no say. What root writes belongs to that directory's owner.
//! If a group may write to the directory, that group shares everything in it. No other user can read anything.

use super::root::is_entry;
use futures_util::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Location;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use rustix::fs::{Mode, OFlags};
use std::fmt;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Once};

const SET_GID: u32 = 0o2000;
/// A deletion removes directories that it leaves empty, even one that a write has just created.
const CREATE_ATTEMPTS: usize = 16;

/// Who gets the files of one repository.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owners {
    /// Set if this thread is root, and the repository is another user's.
    user: Option<u32>,
    group: Option<u32>,
    /// The group bits of a mode then limit the users and groups that the ACL names.
    has_default_acl: bool,
}

impl Owners {
    pub fn of(root: &Path) -> io::Result<Owners> {
        let found = fs::metadata(root)?;
        // A directory like /var/tmp is everybody's, not its group's.
        let is_shared = found.mode() & 0o020 != 0 && found.mode() & (SET_GID | 0o002) != 0o002;
        Ok(Owners {
            user: (rustix::process::geteuid().is_root() && found.uid() != 0).then_some(found.uid()),
            group: is_shared.then_some(found.gid()),
            has_default_acl: is_shared && rustix::fs::getxattr(root, "system.posix_acl_default", &mut [0u8; 0]).is_ok(),
        })
    }

    /// Failures leave the file private. Some file systems have no owners or modes, and a server may squash root.
    fn apply(self, file: &File, is_directory: bool) {
        let is_given = (self.user.is_some() || self.group.is_some()) && fchown(file, self.user, self.group).is_ok();
        let mode = match (is_directory, self.group.is_some() && (is_given || self.has_default_acl)) {
            (false, false) => 0o600,
            (false, true) => 0o660,
            (true, false) => 0o700,
            (true, true) => SET_GID | 0o770,
        };
        if file.metadata().is_ok_and(|found| found.mode() & 0o7777 != mode) {
            let _ = file.set_permissions(Permissions::from_mode(mode));
        }
    }

    /// Succeeds if it exists already.
    pub fn create_directory(self, path: &Path) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.and_then(|()| open_entry(path)).map(|directory| self.apply(&directory, true)),
        }
    }
}

/// Whoever can write to the repository must not be able to point root at another file.
fn open_entry(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Closes the entries of the root that an earlier version has left open to other users, and with them all below.
pub(super) fn protect(root: &Path) -> io::Result<()> {
    let owners = Owners::of(root)?;
    let open_bits = if owners.group.is_some() { 0o007 } else { 0o077 };
    for entry in fs::read_dir(root)?.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_entry)) {
        if let Ok(file) = open_entry(&entry.path())
            && let Ok(found) = file.metadata()
            && found.mode() & open_bits != 0
            && (found.is_dir() || (found.is_file() && found.nlink() == 1))
        {
            owners.apply(&file, found.is_dir());
        }
    }
    Ok(())
}

/// Replaces a file atomically and durably. A crash may leave `NAME#NUMBER`.
fn write(root: &Path, path: &Path, payload: &PutPayload) -> io::Result<()> {
    let (owners, directory) = (Owners::of(root)?, path.parent().unwrap_or(root));
    let (mut number, mut attempts) = (1, 0);
    let (mut file, staged) = loop {
        let staged = path.with_file_name(format!("{}#{number}", path.file_name().unwrap_or_default().display()));
        match File::options().write(true).create_new(true).mode(0o600).open(&staged) {
            Ok(file) => break (file, staged),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            Err(error) if error.kind() == ErrorKind::NotFound && attempts < CREATE_ATTEMPTS => {
                attempts += 1;
                create_directories(owners, root, directory)
                    .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
            }
            Err(error) => return Err(error),
        }
    };
    owners.apply(&file, false);
    let written = payload.iter().try_for_each(|part| file.write_all(part)).and_then(|()| file.sync_all());
    // Some FUSE file systems upload a file when it is closed, and cannot rename an open one.
    drop(file);
    written.and_then(|()| fs::rename(&staged, path)).inspect_err(|_| drop(fs::remove_file(&staged)))?;
    File::open(directory)?.sync_all()
}

/// Never creates the root, which may be the mount point of an absent share.
fn create_directories(owners: Owners, root: &Path, path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| path != root && !path.exists()) else { return Ok(()) };
    create_directories(owners, root, parent)?;
    owners.create_directory(path)?;
    File::open(parent)?.sync_all()
}

/// `object_store`'s file system, whose own writes would follow the umask.
#[derive(Debug)]
pub(super) struct Directory {
    files: LocalFileSystem,
    root: PathBuf,
    protected: Arc<Once>,
}

impl Directory {
    pub fn open(root: &Path) -> object_store::Result<Directory> {
        let files = LocalFileSystem::new_with_prefix(root)?.with_fsync(true).with_automatic_cleanup(true);
        let root = root.canonicalize().map_err(|error| failed(root, &error))?;
        Ok(Directory { files, root, protected: Arc::new(Once::new()) })
    }

    fn unsupported(&self, operation: &str) -> object_store::Error {
        object_store::Error::NotImplemented { operation: operation.to_owned(), implementer: self.to_string() }
    }
}

fn failed(path: &Path, error: &io::Error) -> object_store::Error {
    let source = io::Error::new(error.kind(), format!("{}: {error}", path.display())).into();
    object_store::Error::Generic { store: "LocalFileSystem", source }
}

/// The repository's tag is derived from this text.
impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.files, f)
    }
}

type Reply<'a, T> = Pin<Box<dyn Future<Output = object_store::Result<T>> + Send + 'a>>;
type Replies<T> = BoxStream<'static, object_store::Result<T>>;

// These are the signatures that `async_trait` generates.
impl ObjectStore for Directory {
    fn put_opts<'a: 'c, 'b: 'c, 'c>(
        &'a self,
        location: &'b Location,
        payload: PutPayload,
        options: PutOptions,
    ) -> Reply<'c, PutResult> {
        Box::pin(async move {
            if options.mode != PutMode::Overwrite {
                return Err(self.unsupported("a conditional write"));
            }
            let path = self.files.path_to_filesystem(location)?;
            let (root, protected) = (self.root.clone(), self.protected.clone());
            let put = move || {
                // What this user cannot protect does not stop a backup.
                protected.call_once(|| drop(protect(&root)));
                write(&root, &path, &payload).map_err(|error| failed(&path, &error))
            };
            tokio::task::spawn_blocking(put).await.map_err(|source| object_store::Error::JoinError { source })??;
            Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
        })
    }

    fn put_multipart_opts<'a: 'c, 'b: 'c, 'c>(
        &'a self,
        _: &'b Location,
        _: PutMultipartOptions,
    ) -> Reply<'c, Box<dyn MultipartUpload>> {
        Box::pin(async { Err(self.unsupported("a multipart upload")) })
    }

    fn copy_opts<'a: 'd, 'b: 'd, 'c: 'd, 'd>(
        &'a self,
        _: &'b Location,
        _: &'c Location,
        _: CopyOptions,
    ) -> Reply<'d, ()> {
        Box::pin(async { Err(self.unsupported("a copy")) })
    }

    fn get_opts<'a: 'c, 'b: 'c, 'c>(&'a self, location: &'b Location, options: GetOptions) -> Reply<'c, GetResult> {
        self.files.get_opts(location, options)
    }

    fn delete_stream(&self, locations: Replies<Location>) -> Replies<Location> {
        self.files.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Location>) -> Replies<ObjectMeta> {
        self.files.list(prefix)
    }

    fn list_with_delimiter<'a: 'c, 'b: 'c, 'c>(&'a self, prefix: Option<&'b Location>) -> Reply<'c, ListResult> {
        self.files.list_with_delimiter(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Gid, Uid};
    use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

    const VOLUME: &str = "00000000000000000000000000000001-1";
    const GROUP: u32 = 64_000;

    fn mode(path: &Path) -> u32 {
        path.metadata().expect("it exists").mode() & 0o7777
    }

    fn repository(mode: u32) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a directory");
        fs::set_permissions(root.path(), Permissions::from_mode(mode)).expect("changed");
        root
    }

    fn put(root: &Path, name: &str) -> io::Result<()> {
        write(root, &root.join(VOLUME).join("0").join(name), &PutPayload::from_static(b"data"))
    }

    fn as_user(uid: u32, groups: &[u32], work: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
        let switched = || {
            set_thread_groups(&Vec::from_iter(groups.iter().map(|gid| Gid::from_raw(*gid))))?;
            set_thread_gid(Gid::from_raw(uid)).and_then(|()| set_thread_uid(Uid::from_raw(uid)))?;
            work()
        };
        std::thread::scope(|scope| scope.spawn(switched).join().expect("no panic"))
    }

    #[test]
    fn only_a_group_that_may_write_to_the_repository_gets_access() {
        let (private, shared) = ([0o700, 0o700, 0o600], [0o2770, 0o2770, 0o660]);
        for (own, modes) in [(0o755, private), (0o2755, private), (0o1777, private), (0o2775, shared), (0o770, shared)]
        {
            let root = repository(own);
            put(root.path(), "piece").expect("written");
            let volume = root.path().join(VOLUME);
            assert_eq!([&volume, &volume.join("0"), &volume.join("0/piece")].map(|path| mode(path)), modes, "{own:o}");
        }
    }

    #[test]
    fn the_volumes_of_an_earlier_version_are_closed_and_nothing_else_is_touched() {
        let root = repository(0o755);
        let paths = [VOLUME, "photos"].map(|name| root.path().join(name));
        for path in &paths {
            fs::create_dir(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755))).expect("made");
        }
        std::os::unix::fs::symlink("photos", root.path().join("00000000000000000000000000000001-2")).expect("linked");
        protect(root.path()).expect("listed");
        assert_eq!(paths.map(|path| mode(&path)), [0o700, 0o755]);
    }

    #[test]
    fn root_the_owner_and_the_members_of_a_group_use_each_others_files() {
        if !rustix::process::geteuid().is_root() {
            return eprintln!("skipped: acting as several users needs root");
        }
        for (owner, own, users) in [(64_001, 0o755, &[64_001][..]), (0, 0o775, &[64_001, 64_002])] {
            let directory = repository(own);
            let (root, page) = (directory.path(), directory.path().join(VOLUME).join("0"));
            std::os::unix::fs::chown(root, Some(owner), Some(GROUP)).expect("allowed for root");
            put(root, "root").expect("written");
            for user in users {
                as_user(*user, &[GROUP], || put(root, &user.to_string())).expect("written");
            }
            let read_all = || fs::read_dir(&page)?.try_for_each(|entry| fs::read(entry?.path()).map(drop));
            users.iter().for_each(|user| as_user(*user, &[GROUP], read_all).expect("readable"));
            assert_eq!(as_user(64_003, &[], read_all).expect_err("private").kind(), ErrorKind::PermissionDenied);
        }
    }
}
