//! The table of a divided drive. A copy is in each superblock slot, so a drive holds a table or a store, never both.
//! The layout is in docs/internals/formats.md.

use crate::probe::Window;
use ashlar_osd_core::format::superblock::SLOTS;
use ashlar_osd_core::store::pair::Medium;
use ashlar_types::{ClusterId, Crc, OsdId};
use std::ops::Range;
use std::path::Path;

/// Parts begin and end at multiples of this. The first unit of a drive holds the table.
pub const UNIT: u64 = 1 << 20;
pub const PARTS_MAX: usize = 64;

pub(super) const PAGE: usize = 4096;
const MAGIC: &[u8; 8] = b"ASHLdiv1";
const MAGIC_AT: usize = 512;
const ENTRIES_AT: usize = 520;
const ENTRY_BYTES: usize = 40;
const CRC_AT: usize = PAGE - 4;
const _: () = assert!(ENTRIES_AT + PARTS_MAX * ENTRY_BYTES <= CRC_AT);
/// The entry of a protective MBR. Other tools see that the drive is taken, and the kernel creates no partition for it.
const MBR_ENTRY: [u8; 16] = [0, 0, 2, 0, 0xee, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];

/// A range of bytes that serves one OSD as its disk or as its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    pub owner: (ClusterId, OsdId),
    pub medium: Medium,
    pub at: u64,
    pub len: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// In the order of their offsets.
    pub parts: Vec<Part>,
}

impl Table {
    /// Returns `None` if the drive is not divided, or is unreadable.
    pub fn read(path: &Path) -> Option<Table> {
        let drive = Window::open(path, None).ok()?;
        SLOTS.iter().find_map(|at| Table::decode(&drive.read(*at, PAGE as u32).ok()?))
    }

    pub(crate) fn in_header(header: &[u8]) -> Option<Table> {
        SLOTS.iter().find_map(|at| Table::decode(header.get(*at as usize..)?))
    }

    /// The unused ranges of a drive of `size` bytes.
    pub fn gaps(&self, size: u64) -> Vec<Range<u64>> {
        let starts = [UNIT].into_iter().chain(self.parts.iter().map(|part| part.at + part.len));
        let ends = self.parts.iter().map(|part| part.at).chain([size]).map(|end| end.min(size) / UNIT * UNIT);
        starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
    }

    /// The largest size of which `count` more parts fit.
    pub fn room(&self, size: u64, count: usize) -> u64 {
        if self.parts.len() + count > PARTS_MAX {
            return 0;
        }
        let shares = |gap: Range<u64>| (1..=count as u64).map(move |n| (gap.end - gap.start) / n / UNIT * UNIT);
        let mut sizes: Vec<u64> = self.gaps(size).into_iter().flat_map(shares).collect();
        sizes.sort_unstable();
        sizes.into_iter().rev().take(count).min().unwrap_or(0)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut page = vec![0; MAGIC_AT];
        page[446..462].copy_from_slice(&MBR_ENTRY);
        page[510..].copy_from_slice(&[0x55, 0xaa]);
        page.extend(MAGIC);
        for Part { owner: (cluster, osd), medium, at, len } in &self.parts {
            page.extend(cluster.0.to_le_bytes());
            page.extend(osd.0.to_le_bytes());
            page.extend((1 + u32::from(*medium == Medium::Flash)).to_le_bytes());
            page.extend(at.to_le_bytes());
            page.extend(len.to_le_bytes());
        }
        page.resize(CRC_AT, 0);
        page.extend(Crc::of(&page).0.to_le_bytes());
        page
    }

    pub(super) fn decode(page: &[u8]) -> Option<Table> {
        let page = page.get(..PAGE)?;
        let (mut table, mut end) = (Table::default(), UNIT);
        for entry in page[ENTRIES_AT..].as_chunks::<ENTRY_BYTES>().0.iter().take(PARTS_MAX) {
            let medium = match entry[20] {
                1 => Medium::Disk,
                2 => Medium::Flash,
                _ => break,
            };
            let cluster = ClusterId(u128::from_le_bytes(*entry.first_chunk()?));
            let osd = OsdId(u32::from_le_bytes(*entry[16..].first_chunk()?));
            let (at, len) = (u64::from_le_bytes(*entry[24..].first_chunk()?), u64::from_le_bytes(*entry.last_chunk()?));
            end = at.checked_add(len).filter(|_| at >= end && len > 0 && (at | len).is_multiple_of(UNIT))?;
            table.parts.push(Part { owner: (cluster, osd), medium, at, len });
        }
        // This checks the magic, the reserved bytes and the checksum.
        (table.encode() == page).then_some(table)
    }
}
