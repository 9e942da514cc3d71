//! What the library that reads qcow2 doesn't say: whether the file is whole. What is missing at its end would be read as zeroes.
//! How images are written into streams is in layout.rs.
//! The format: <https://gitlab.com/qemu-project/qemu/-/blob/master/docs/interop/qcow2.rst>, "Header" and "Cluster mapping".

mod layout;

pub use layout::Layout;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub const MAGIC: [u8; 4] = *b"QFI\xfb";
const HEADER_BYTES: usize = 72;
/// What QEMU takes: 512 bytes to 2 MiB.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 9..=21;
/// What QEMU takes: 32 MiB.
const L1_ENTRIES_MAX: u32 = 32 << 17;
const L2_OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
/// Of an entry of a second-level table.
const COMPRESSED: u64 = 1 << 62;
const SECTOR: u64 = 512;
// The incompatible features.
const DIRTY: u64 = 1 << 0;
const CORRUPT: u64 = 1 << 1;
const DATA_FILE: u64 = 1 << 2;
const COMPRESSION_TYPE: u64 = 1 << 3;
const EXTENDED_L2: u64 = 1 << 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub is_encrypted: bool,
    pub has_backing: bool,
    pub has_data_file: bool,
    /// It uses a feature that the library lacks: zstd, extended L2 entries, or lazy reference counts that were left dirty.
    pub needs_qemu: bool,
    /// Of an entry of a second-level table.
    entry_bytes: u64,
    /// Bytes.
    pub cluster: u64,
    l1_entries: u32,
    l1_offset: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("its header is damaged: {0}")]
    Damaged(&'static str),
    #[error("it uses {0}, which is not supported")]
    Unsupported(&'static str),
    #[error("it extends to byte {needed}, but the file ends at byte {has}")]
    Truncated { needed: u64, has: u64 },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Header {
    pub fn read(file: &File, file_len: u64) -> Result<Header, HeaderError> {
        let mut bytes = [0; HEADER_BYTES];
        if file_len < HEADER_BYTES as u64 {
            return Err(HeaderError::Truncated { needed: HEADER_BYTES as u64, has: file_len });
        }
        file.read_exact_at(&mut bytes, 0)?;
        let mut features = [0; 8];
        if bytes[4..8] >= [0, 0, 0, 3][..] && file_len >= HEADER_BYTES as u64 + 8 {
            file.read_exact_at(&mut features, HEADER_BYTES as u64)?;
        }
        let features = u64::from_be_bytes(features);
        if features & !(DIRTY | CORRUPT | DATA_FILE | COMPRESSION_TYPE | EXTENDED_L2) != 0 {
            return Err(HeaderError::Unsupported("a newer qcow2 feature"));
        }
        if features & CORRUPT != 0 {
            return Err(HeaderError::Damaged("the corrupt flag is set"));
        }
        let u32_at = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let cluster_bits = u32_at(20);
        if !CLUSTER_BITS.contains(&cluster_bits) {
            return Err(HeaderError::Damaged("the cluster size is invalid"));
        }
        let header = Header {
            is_encrypted: u32_at(32) != 0,
            has_backing: bytes[8..16] != [0; 8],
            has_data_file: features & DATA_FILE != 0,
            needs_qemu: features & (DIRTY | COMPRESSION_TYPE | EXTENDED_L2) != 0,
            entry_bytes: if features & EXTENDED_L2 != 0 { 16 } else { 8 },
            cluster: 1 << cluster_bits,
            l1_entries: u32_at(36),
            l1_offset: u64::from_be_bytes(bytes[40..48].try_into().expect("eight bytes")),
        };
        if header.l1_entries > L1_ENTRIES_MAX {
            return Err(HeaderError::Damaged("a table exceeds the maximum size"));
        }
        // A disk of many EiB of nothing takes as long to look through as one that has them.
        let size = u64::from_be_bytes(bytes[24..32].try_into().expect("eight bytes"));
        let reaches = u128::from(header.l1_entries)
            * u128::from(header.cluster / header.entry_bytes)
            * u128::from(header.cluster);
        if u128::from(size) > reaches {
            return Err(HeaderError::Damaged("the L1 table is too small for the virtual size"));
        }
        Ok(header)
    }

    /// That all tables are in the file, each for one part of the disk: so what they say is no more than the file has room for.
    pub fn check_tables(&self, file: &File, file_len: u64) -> Result<(), HeaderError> {
        let is_inside = |from: u64, len: u64| {
            let needed = from.checked_add(len).ok_or(HeaderError::Damaged("a table offset is out of range"))?;
            if needed <= file_len { Ok(()) } else { Err(HeaderError::Truncated { needed, has: file_len }) }
        };
        let mut table = vec![0; self.l1_entries as usize * 8];
        is_inside(self.l1_offset, table.len() as u64)?;
        file.read_exact_at(&mut table, self.l1_offset)?;
        let (entries, _) = table.as_chunks::<8>();
        let mut table = vec![0; usize::try_from(self.cluster).expect("2 MiB at most")];
        let mut known = BTreeSet::new();
        for offset in entries.iter().map(|entry| u64::from_be_bytes(*entry) & L2_OFFSET).filter(|offset| *offset != 0) {
            if !offset.is_multiple_of(self.cluster) || !known.insert(offset) {
                return Err(HeaderError::Damaged("its tables overlap"));
            }
            is_inside(offset, self.cluster)?;
            file.read_exact_at(&mut table, offset)?;
            let (entries, _) = table.as_chunks::<8>();
            // The second half of an extended entry is a bitmap.
            let entries = entries.iter().step_by(self.entry_bytes as usize / 8).map(|entry| u64::from_be_bytes(*entry));
            entries
                .filter(|entry| entry & COMPRESSED != 0)
                .try_for_each(|entry| is_inside(0, self.compressed_end(entry)))?;
        }
        Ok(())
    }

    /// Where the sectors of a compressed cluster end. A byte less, and it could not be told from one that is whole: what is missing would be
    /// decompressed as zeroes. QEMU writes whole sectors.
    fn compressed_end(&self, entry: u64) -> u64 {
        let bits = 62 - (self.cluster.ilog2() - 8);
        let (offset, more) = (entry & ((1 << bits) - 1), (entry & (COMPRESSED - 1)) >> bits);
        (offset / SECTOR + more + 1) * SECTOR
    }

    /// Where the file ends at least if such a run of clusters is in it: of the last one only what was ever written need be there.
    /// That excuses neither a file that ends within a sector nor a subcluster, which is always written whole.
    pub fn least_end(&self, offset: u64, len: u64, file_len: u64) -> u64 {
        if self.entry_bytes > 8 || !file_len.is_multiple_of(SECTOR) {
            return offset.saturating_add(len);
        }
        offset + len.saturating_sub(1) / self.cluster * self.cluster + 1
    }
}
