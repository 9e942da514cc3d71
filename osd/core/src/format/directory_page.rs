//! Directory page: up to 70 neighbouring chunks of one PG: their versions and where their index pages are.

use super::codec::{
    check_zero, pack_version, put_u16_at, put_u32_at, put_u64_at, u16_at, u32_at, u64_at, unpack_version,
};
use super::index_page::{CHECKPOINT_MASK, QUARTERS};
use super::{BlockAddr, FormatError, Identity, PAGE_BYTES, prefix};
use ashlar_types::{ChunkId, ChunkIndex, Crc, LayerId, PgId, PoolId, Version};

pub const MAGIC: u64 = u64::from_le_bytes(*b"ASHLdirp");
/// Chunks in a page.
pub const ENTRIES_MAX: usize = 70;

pub(super) const POOL_AT: usize = prefix::PREFIX_BYTES;
pub(super) const PG_AT: usize = 44;
pub(super) const CHECKPOINT_AT: usize = 48;
pub(super) const COUNT_AT: usize = 56;
const END: usize = 58;
pub(super) const ENTRIES_AT: usize = 128;
pub(super) const ENTRY_BYTES: usize = 56;
const _: () = assert!(ENTRIES_AT + ENTRIES_MAX * ENTRY_BYTES <= PAGE_BYTES && END <= ENTRIES_AT);
pub(super) const ENTRIES_2_AT: usize = 64;
pub(super) const ENTRY_2_BYTES: usize = 57;
const _: () = assert!(ENTRIES_2_AT + ENTRIES_MAX * ENTRY_2_BYTES <= PAGE_BYTES && END <= ENTRIES_2_AT);
const LOST: u8 = 1;
const HAS_LAYER_PAGES: u8 = 2;
const VERSION_BYTES: usize = 6;

/// Where an index page is, and the low 28 bits of the number of the checkpoint that wrote it. Zero: there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PageRef(u64);

impl PageRef {
    pub const NONE: PageRef = PageRef(0);

    pub fn new(addr: BlockAddr, checkpoint: u64) -> PageRef {
        assert!(!addr.is_none() && addr <= BlockAddr::MAX, "an address fits its entry");
        PageRef(addr.0 | (checkpoint & CHECKPOINT_MASK) << 36)
    }

    pub fn is_none(self) -> bool {
        self.0 == 0
    }

    pub fn addr(self) -> BlockAddr {
        BlockAddr(self.0 & BlockAddr::MAX.0)
    }

    pub fn checkpoint(self) -> u64 {
        self.0 >> 36
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    pub chunk: ChunkId,
    /// Some blocks' states were lost with a damaged index page.
    pub lost: bool,
    /// Some of its index pages may have version 1, which ties them to this layer.
    pub has_layer_pages: bool,
    pub committed: Version,
    /// The version of the merge that gave the chunk its pages. Older stamps in them count as this one.
    pub stamp_floor: Version,
    pub pages: [PageRef; QUARTERS],
}

/// Where the entries of a page begin, and the size of each.
fn entries_layout(version: u32) -> (usize, usize) {
    if version == 1 { (ENTRIES_AT, ENTRY_BYTES) } else { (ENTRIES_2_AT, ENTRY_2_BYTES) }
}

impl DirectoryEntry {
    fn encode(&self, version: u32, bytes: &mut [u8]) {
        let (head, pages) = bytes.split_at_mut(bytes.len() - 8 * QUARTERS);
        put_u64_at(head, 0, self.chunk.layer.0);
        put_u32_at(head, 8, self.chunk.index.0);
        if version == 1 {
            assert_eq!(self.stamp_floor, Version::NONE, "format 1 has no relabelled chunks");
            put_u32_at(head, 12, u32::from(self.lost));
            put_u64_at(head, 16, self.committed.to_bits());
        } else {
            head[12] = u8::from(self.lost) * LOST + u8::from(self.has_layer_pages) * HAS_LAYER_PAGES;
            for (field, version) in
                head[13..].as_chunks_mut::<VERSION_BYTES>().0.iter_mut().zip([self.committed, self.stamp_floor])
            {
                field.copy_from_slice(&pack_version(version).to_le_bytes()[..VERSION_BYTES]);
            }
        }
        for (i, page) in self.pages.iter().enumerate() {
            put_u64_at(pages, 8 * i, page.0);
        }
    }

    fn decode(version: u32, bytes: &[u8]) -> Result<DirectoryEntry, FormatError> {
        let pages = std::array::from_fn(|i| PageRef(u64_at(bytes, bytes.len() - 8 * (QUARTERS - i))));
        if pages.iter().any(|page: &PageRef| page.addr().is_none() && !page.is_none()) {
            return Err(FormatError::Invalid("a page without an address"));
        }
        let chunk = ChunkId { layer: LayerId(u64_at(bytes, 0)), index: ChunkIndex(u32_at(bytes, 8)) };
        if version == 1 {
            let lost = match u32_at(bytes, 12) {
                0 => false,
                1 => true,
                _ => return Err(FormatError::Reserved),
            };
            let committed = super::codec::Reader::new(&bytes[16..24]).version()?;
            let has_layer_pages = pages != [PageRef::NONE; QUARTERS];
            return Ok(DirectoryEntry { chunk, lost, has_layer_pages, committed, stamp_floor: Version::NONE, pages });
        }
        let flags = bytes[12];
        if flags & !(LOST | HAS_LAYER_PAGES) != 0 {
            return Err(FormatError::Reserved);
        }
        let version_at = |at| unpack_version(u64_at(bytes, at) & ((1 << (8 * VERSION_BYTES)) - 1));
        Ok(DirectoryEntry {
            chunk,
            lost: flags & LOST != 0,
            has_layer_pages: flags & HAS_LAYER_PAGES != 0,
            committed: version_at(13),
            stamp_floor: version_at(13 + VERSION_BYTES),
            pages,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryPage {
    pub pg: PgId,
    pub checkpoint: u64,
    /// In order of chunk; not empty.
    pub entries: Vec<DirectoryEntry>,
}

/// Encodes a page; returns its CRC, which the checkpoint keeps beside its address.
pub fn encode(
    is_format_2: bool,
    pg: PgId,
    checkpoint: u64,
    entries: impl ExactSizeIterator<Item = DirectoryEntry>,
    identity: Identity,
    page: &mut [u8],
) -> Crc {
    assert_eq!(page.len(), PAGE_BYTES, "a page");
    assert!((1..=ENTRIES_MAX).contains(&entries.len()), "a directory page is neither empty nor too full");
    page.fill(0);
    put_u32_at(page, POOL_AT, pg.pool.0);
    put_u32_at(page, PG_AT, pg.index);
    put_u64_at(page, CHECKPOINT_AT, checkpoint);
    put_u16_at(page, COUNT_AT, entries.len() as u16);
    let version = 1 + u32::from(is_format_2);
    let (entries_at, entry_bytes) = entries_layout(version);
    for (bytes, entry) in page[entries_at..].chunks_exact_mut(entry_bytes).zip(entries) {
        entry.encode(version, bytes);
    }
    prefix::seal_as(page, MAGIC, version, identity)
}

impl DirectoryPage {
    /// Also returns the page's CRC.
    pub fn decode(page: &[u8], identity: Identity) -> Result<(DirectoryPage, Crc), FormatError> {
        let page = page.get(..PAGE_BYTES).ok_or(FormatError::Short { need: PAGE_BYTES, have: page.len() })?;
        let (crc, version) = prefix::open_versions(page, MAGIC, 2, identity)?;
        let (entries_at, entry_bytes) = entries_layout(version);
        let count = usize::from(u16_at(page, COUNT_AT));
        if count == 0 || count > ENTRIES_MAX {
            return Err(FormatError::Invalid("a directory page with an impossible number of chunks"));
        }
        check_zero(&page[END..entries_at])?;
        check_zero(&page[entries_at + count * entry_bytes..])?;
        let entries: Vec<_> = page[entries_at..]
            .chunks_exact(entry_bytes)
            .take(count)
            .map(|bytes| DirectoryEntry::decode(version, bytes))
            .collect::<Result<_, _>>()?;
        if !entries.is_sorted_by(|a, b| a.chunk < b.chunk) {
            return Err(FormatError::Invalid("a directory page out of order"));
        }
        let pg = PgId { pool: PoolId(u32_at(page, POOL_AT)), index: u32_at(page, PG_AT) };
        Ok((DirectoryPage { pg, checkpoint: u64_at(page, CHECKPOINT_AT), entries }, crc))
    }
}
