//! What a disk's partition table says about the disk: its sector size and its least size.

use ashlar_types::SectorSize;

/// The bytes at the start of a disk that [`Table::of`] needs.
pub const TABLE_BYTES: usize = 4096 + 512;
/// Where partitioning tools begin the first partition.
const FIRST_PARTITION_AT: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// `end`: the size of the disk that the table was written for, in bytes.
    Gpt { sector_size: SectorSize, end: u64 },
    /// The range that the partitions cover, in sectors. An MBR does not record their size.
    Mbr { start: u64, end: u64 },
}

impl Table {
    pub fn of(head: &[u8]) -> Option<Table> {
        gpt(head, SectorSize::Bytes512).or_else(|| gpt(head, SectorSize::Bytes4096)).or_else(|| mbr(head))
    }

    /// A disk with this table has at least so many bytes.
    pub fn least_bytes(self) -> u64 {
        match self {
            Table::Gpt { end, .. } => end,
            Table::Mbr { end, .. } => end * 512,
        }
    }

    /// The sector size that the table was written for, if that can be told, on a disk of `size` bytes.
    pub fn sector_size(self, size: u64, is_4kn_device: bool) -> Option<SectorSize> {
        match self {
            Table::Gpt { sector_size, .. } => Some(sector_size),
            Table::Mbr { end, .. } if end * 4096 > size => Some(SectorSize::Bytes512),
            Table::Mbr { start, .. } if is_4kn_device || start * 4096 == FIRST_PARTITION_AT => {
                Some(SectorSize::Bytes4096)
            }
            Table::Mbr { .. } => None,
        }
    }
}

/// The header is in the second sector, and names the last one, which holds its backup.
fn gpt(head: &[u8], sector_size: SectorSize) -> Option<Table> {
    let header = head.get(sector_size.bytes() as usize..).filter(|header| header.starts_with(b"EFI PART"))?;
    let last = u64::from_le_bytes(*header.get(32..)?.first_chunk()?);
    Some(Table::Gpt { sector_size, end: last.saturating_add(1).saturating_mul(sector_size.bytes().into()) })
}

fn mbr(head: &[u8]) -> Option<Table> {
    const PROTECTIVE: u8 = 0xee;
    let entries = head.get(446..512)?.strip_suffix(b"\x55\xaa")?.as_chunks::<16>().0.iter();
    // The boot sector of a file system has the same signature, and code in this place.
    if entries.clone().any(|entry| !matches!(entry[0], 0 | 0x80)) {
        return None;
    }
    let partitions = entries.filter(|entry| !matches!(entry[4], 0 | PROTECTIVE)).map(|entry| {
        let number = |at: usize| u32::from_le_bytes([entry[at], entry[at + 1], entry[at + 2], entry[at + 3]]);
        (u64::from(number(8)), u64::from(number(8)) + u64::from(number(12)))
    });
    let (start, end) = partitions.reduce(|(start, end), (first, last)| (start.min(first), end.max(last)))?;
    Some(Table::Mbr { start, end })
}

#[cfg(test)]
mod tests {
    use super::*;
    use SectorSize::{Bytes512, Bytes4096};

    fn with_gpt(mut head: Vec<u8>, at: usize, last: u64) -> Vec<u8> {
        head[at..at + 8].copy_from_slice(b"EFI PART");
        head[at + 32..at + 40].copy_from_slice(&last.to_le_bytes());
        head
    }

    fn with_mbr(kind: u8, start: u32, sectors: u32) -> Vec<u8> {
        let mut head = vec![0; TABLE_BYTES];
        head[450] = kind;
        head[454..462].copy_from_slice(&[start.to_le_bytes(), sectors.to_le_bytes()].concat());
        head[510..512].copy_from_slice(b"\x55\xaa");
        head
    }

    #[test]
    fn the_place_of_a_gpt_gives_the_sector_size() {
        let protective = with_mbr(0xee, 1, u32::MAX);
        assert_eq!(Table::of(&protective), None);
        let large = with_gpt(protective, 4096, 4095);
        assert_eq!(Table::of(&large), Some(Table::Gpt { sector_size: Bytes4096, end: 16 << 20 }));
        assert_eq!(Table::of(&large[..4100]), None);
        let both = with_gpt(large, 512, 32767);
        assert_eq!(Table::of(&both), Some(Table::Gpt { sector_size: Bytes512, end: 16 << 20 }));
    }

    #[test]
    fn an_mbr_means_large_sectors_only_if_its_partitions_fit_and_something_else_points_to_them() {
        let sector_size = |start, sectors, is_4kn_device| {
            Table::of(&with_mbr(0x83, start, sectors)).expect("a table").sector_size(16 << 20, is_4kn_device)
        };
        assert_eq!(sector_size(256, 3840, false), Some(Bytes4096));
        assert_eq!(sector_size(2048, 1024, true), Some(Bytes4096));
        assert_eq!(sector_size(2048, 1024, false), None);
        assert_eq!(sector_size(2048, 30720, true), Some(Bytes512));
    }
}
