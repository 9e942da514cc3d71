//! Divides a drive among OSDs: a cache SSD that several disks share, or a fast drive that one thread cannot saturate.
//!
//! Ashlar has its own table instead of partitions, so that it works on files and in containers too. An OSD finds its
//! part by its id, and holds it with a lock on that range. Changing the table takes the lock on the first unit.

mod table;
#[cfg(test)]
mod tests;

pub use table::{PARTS_MAX, Part, Table, UNIT};

use crate::disk::Disk;
use crate::error::OsdError;
use crate::mkfs;
use ashlar_osd_core::format::superblock::SLOTS;
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::{ClusterId, OsdId};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use std::path::Path;
use table::PAGE;

pub fn find(path: &Path, owner: (ClusterId, OsdId), medium: Medium) -> Option<Part> {
    Table::read(path)?.parts.into_iter().find(|part| (part.owner, part.medium) == (owner, medium))
}

/// Opens and locks an OSD's part, if the drive has one.
pub(crate) fn open(path: &Path, owner: (ClusterId, OsdId), medium: Medium) -> Result<Option<Disk>, OsdError> {
    let Some(part) = find(path, owner, medium) else { return Ok(None) };
    let disk = Disk::open_range(path, part.at, part.len)?;
    // The part may have been given to another OSD before the lock was taken.
    if find(path, owner, medium) == Some(part) { Ok(Some(disk)) } else { Err(OsdError::InUse { disk: path.into() }) }
}

/// Refuses a drive that [`allocate`] would refuse for its contents. Writes nothing.
pub fn check(path: &Path, force: bool) -> Result<(), OsdError> {
    Editor::open(path, force).map(drop)
}

/// Gives an OSD a part whose first unit is blank, after dropping the parts for which `is_free` holds. A drive that is
/// not divided yet must be blank, unless `force` is set.
pub fn allocate(
    path: &Path,
    (owner, medium, len): ((ClusterId, OsdId), Medium, u64),
    is_free: impl Fn(&Part) -> bool,
    force: bool,
) -> Result<(), OsdError> {
    let mut editor = Editor::open(path, force)?;
    let dropped = editor.drop_parts(is_free)?;
    let gap = editor.table.gaps(editor.drive.drive_size).into_iter().find(|gap| gap.end - gap.start >= len);
    let Some(gap) = gap.filter(|_| editor.table.parts.len() < PARTS_MAX) else {
        return Err(OsdError::Failed { disk: path.into(), reason: format!("has no room for a part of {len} bytes") });
    };
    if medium == Medium::Flash && !editor.drive.is_block_device {
        match rustix::fs::fallocate(&editor.drive.file, FallocateFlags::empty(), gap.start, len) {
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(errno) => {
                return Err(OsdError::Disk { disk: path.into(), action: "preallocated", source: errno.into() });
            }
        }
    }
    if editor.is_new && force {
        mkfs::clear_end(&editor.drive)?;
    }
    if !dropped.is_empty() || editor.is_new {
        editor.save()?;
    }
    // The new owner must not find the labels of an earlier one.
    editor.drive.write_durably(gap.start, vec![0; UNIT as usize])?;
    editor.table.parts.push(Part { owner, medium, at: gap.start, len });
    editor.table.parts.sort_by_key(|part| part.at);
    editor.save()
}

/// Frees an OSD's cache, if the drive has it. The drive is blank again once its last part is freed.
pub fn release_cache(path: &Path, owner: (ClusterId, OsdId)) -> Result<(), OsdError> {
    let Some(own) = find(path, owner, Medium::Flash) else { return Ok(()) };
    let mut editor = match Editor::open(path, false) {
        // Another program may use the drive now, so the entry stays.
        Err(OsdError::Occupied { .. }) => return Ok(()),
        editor => editor?,
    };
    let _dropped = editor.drop_parts(|part| *part == own)?;
    editor.save()
}

struct Editor {
    drive: Disk,
    table: Table,
    is_new: bool,
}

impl Editor {
    fn open(path: &Path, force: bool) -> Result<Editor, OsdError> {
        let is_new = Table::read(path).is_none();
        let mut drive = if is_new { Disk::open(path)? } else { Disk::open_range(path, 0, UNIT)? };
        drive.size = drive.drive_size;
        let header = mkfs::beginning(&drive)?;
        let table = Table::in_header(&header);
        if table.is_none() != is_new {
            return Err(OsdError::InUse { disk: path.into() });
        }
        let found = match is_new {
            true => mkfs::find_signature(&drive)?,
            false => (!is_intact(&header)).then(|| "other data beside Ashlar's table of parts".to_owned()),
        };
        match found.filter(|_| !force) {
            Some(found) => Err(OsdError::Occupied { disk: path.into(), found }),
            None => Ok(Editor { drive, table: table.unwrap_or_default(), is_new }),
        }
    }

    /// Fails if a process still uses one of the parts. Returns their locks.
    fn drop_parts(&mut self, is_free: impl Fn(&Part) -> bool) -> Result<Vec<Disk>, OsdError> {
        let dropped = self.table.parts.extract_if(.., |part| is_free(part));
        dropped.map(|part| Disk::open_range(&self.drive.path, part.at, part.len)).collect()
    }

    /// Writes one copy after the other, so that a power cut leaves the old table or the new one.
    fn save(&self) -> Result<(), OsdError> {
        let mut copies = [SLOTS[0]..SLOTS[1], SLOTS[1]..UNIT];
        let page = if self.table.parts.is_empty() { Vec::new() } else { self.table.encode() };
        if page.is_empty() {
            // The second copy alone would look like a drive that another program has formatted.
            copies.reverse();
        }
        copies.into_iter().try_for_each(|copy| {
            let mut bytes = page.clone();
            bytes.resize((copy.end - copy.start) as usize, 0);
            self.drive.write_durably(copy.start, bytes)
        })
    }
}

/// A program that formats a divided drive may leave a copy of the table, which must not invite writes to that drive.
fn is_intact(header: &[u8]) -> bool {
    let mut pages = (0..).step_by(PAGE).zip(header.chunks(PAGE));
    Table::decode(header).is_some() && pages.all(|(at, page)| SLOTS.contains(&at) || page == [0; PAGE])
}
