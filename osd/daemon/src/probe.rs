//! Reads whose a drive is, without taking it from a running OSD.

use crate::disk::range_lock;
use crate::parts::{self, Part, Table};
use crate::signature;
use ashlar_osd_core::store::pair::{self, Medium};
use ashlar_types::{ClusterId, OsdId};
use rustix::fs::{Advice, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Read-only access to a drive, or to one part of it.
#[derive(Debug)]
pub struct Window {
    pub file: File,
    pub part: Option<Part>,
}

impl Window {
    /// Does not block, so that neither a drive without a medium nor a FIFO holds up the caller.
    pub fn open(path: &Path, part: Option<Part>) -> io::Result<Window> {
        let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
        if part.is_some() {
            // Other OSDs keep the drive open, and with it any cached page whose read raced with a direct write.
            let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        }
        Ok(Window { file: file.into(), part })
    }

    pub fn read(&self, at: u64, len: u32) -> io::Result<Vec<u8>> {
        if self.part.is_some_and(|part| at.saturating_add(len.into()) > part.len) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, self.part.map_or(0, |part| part.at) + at)?;
        Ok(bytes)
    }

    /// The OSD whose label it has, if it is one device of a pair.
    pub fn paired(&self) -> Option<(ClusterId, OsdId)> {
        pair::label(&mut |at, len| self.read(at, len)).map(|label| (label.identity.cluster, label.identity.osd))
    }

    /// Keeps the part's OSD from starting. Fails with `WOULDBLOCK` while it runs.
    pub fn lock_part(&self) -> Result<(), Errno> {
        self.part.map_or(Ok(()), |part| range_lock::lock(&self.file, part.at, part.len, false))
    }
}

/// The OSDs that have their disk or their cache on a drive, as far as it is readable.
pub fn owners(path: &Path) -> Vec<((ClusterId, OsdId), Medium)> {
    if let Some(table) = Table::read(path) {
        return table.parts.iter().map(|part| (part.owner, part.medium)).collect();
    }
    let found = Window::open(path, None).ok().and_then(|drive| signature::osd(&mut |at, len| drive.read(at, len)));
    found.map(|owner| (owner, Medium::Disk)).into_iter().collect()
}

/// The first of a drive's [`owners`].
pub fn owner(path: &Path) -> Option<(ClusterId, OsdId)> {
    owners(path).first().map(|(owner, _)| *owner)
}

/// Whether the drive, or a part of it, is the disk of this OSD.
pub fn holds(path: &Path, osd: (ClusterId, OsdId)) -> bool {
    owners(path).contains(&(osd, Medium::Disk))
}

/// Whether the OSD's disk on this drive is unusable without a cache.
pub fn is_paired(path: &Path, osd: (ClusterId, OsdId)) -> bool {
    Window::open(path, parts::find(path, osd, Medium::Disk)).is_ok_and(|disk| disk.paired() == Some(osd))
}

/// Completes a sentence about a drive that does not hold what was expected.
pub(crate) fn describe(path: &Path) -> String {
    match Window::open(path, None).and_then(|drive| drive.read(0, signature::LOOK_BYTES as u32)) {
        Ok(beginning) => signature::find(&beginning).map_or("is blank".into(), |found| format!("holds {found}")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => "is missing".into(),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => "is empty or truncated".into(),
        Err(error) => format!("cannot be read: {error}"),
    }
}
