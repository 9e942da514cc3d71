//! Index page: what a quarter of a chunk (256 blocks) looks like: where each block is, its CRC and the version that wrote it.
//! Version 1 names its layer. Version 2 names its own address instead, so that a merge can give it to another layer.

use super::codec::{check_zero, pack_version, put_u32_at, put_u64_at, u32_at, u64_at, unpack_version};
use super::directory_page::PageRef;
use super::{BlockAddr, FormatError, Identity, PAGE_BYTES, prefix};
use ashlar_types::{BLOCKS_PER_CHUNK, ChunkId, ChunkIndex, Crc, LayerId, Version};
use ashlar_wire::Content;

pub const MAGIC: u64 = u64::from_le_bytes(*b"ASHLindx");
/// Blocks of a chunk that one page describes.
pub const SLOTS: usize = 256;
/// Pages of a chunk.
pub const QUARTERS: usize = BLOCKS_PER_CHUNK as usize / SLOTS;

pub(super) const LAYER_AT: usize = prefix::PREFIX_BYTES;
pub(super) const CHUNK_AT: usize = 48;
pub(super) const QUARTER_AT: usize = 52;
pub(super) const CHECKPOINT_AT: usize = 56;
const END: usize = 64;
pub(super) const ENTRIES_AT: usize = 256;
pub(super) const ENTRY_BYTES: usize = 15;
const _: () = assert!(ENTRIES_AT + SLOTS * ENTRY_BYTES == PAGE_BYTES && END <= ENTRIES_AT && QUARTERS == 4);

/// What is known of one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Slot {
    /// Never written; reads as zeroes.
    #[default]
    Never,
    /// Zeroed by the write `stamp`; reads as zeroes.
    Absent {
        stamp: Version,
    },
    Present {
        addr: BlockAddr,
        crc: Crc,
        stamp: Version,
    },
    /// Erasure-coded: other members hold its data, in the overlay.
    Elsewhere {
        crc: Crc,
        stamp: Version,
    },
    /// Erasure-coded: its data is in generation `stamp` of its row's stripe.
    Striped {
        crc: Crc,
        stamp: Version,
    },
    /// The page that said so was damaged: neither its state nor its data is known. Never answered from.
    Lost,
}

impl Slot {
    pub fn addr(self) -> Option<BlockAddr> {
        match self {
            Slot::Present { addr, .. } => Some(addr),
            Slot::Never | Slot::Absent { .. } | Slot::Elsewhere { .. } | Slot::Striped { .. } | Slot::Lost => None,
        }
    }

    /// `place` gives the address of data that is here.
    pub fn new(stamp: Version, content: Content, place: impl FnOnce() -> BlockAddr) -> Slot {
        match content {
            Content::Zero => Slot::Absent { stamp },
            Content::Here(crc) => Slot::Present { addr: place(), crc, stamp },
            Content::Elsewhere(crc) => Slot::Elsewhere { crc, stamp },
            Content::Striped(crc) => Slot::Striped { crc, stamp },
        }
    }

    /// Raises the stamp of a written block to at least `floor`.
    #[inline]
    pub fn raised_to(mut self, floor: Version) -> Slot {
        if let Slot::Absent { stamp }
        | Slot::Present { stamp, .. }
        | Slot::Elsewhere { stamp, .. }
        | Slot::Striped { stamp, .. } = &mut self
        {
            *stamp = floor.max(*stamp);
        }
        self
    }

    /// `None`: it was never written, or that is not known.
    pub fn written(self) -> Option<(Version, Content)> {
        match self {
            Slot::Never | Slot::Lost => None,
            Slot::Absent { stamp } => Some((stamp, Content::Zero)),
            Slot::Present { crc, stamp, .. } => Some((stamp, Content::Here(crc))),
            Slot::Elsewhere { crc, stamp } => Some((stamp, Content::Elsewhere(crc))),
            Slot::Striped { crc, stamp } => Some((stamp, Content::Striped(crc))),
        }
    }

    pub(super) fn encode(self) -> [u8; ENTRY_BYTES] {
        let (addr, flags, crc, stamp) = match self {
            Slot::Never => (0, NEVER, 0, Version::NONE),
            Slot::Absent { stamp } => (0, ABSENT, 0, stamp),
            Slot::Present { addr, crc, stamp } => {
                assert!(addr <= BlockAddr::MAX && !addr.is_none(), "an address fits its entry");
                (addr.0, PRESENT, crc.0, stamp)
            }
            Slot::Elsewhere { crc, stamp } => (0, ELSEWHERE, crc.0, stamp),
            Slot::Striped { crc, stamp } => (0, STRIPED, crc.0, stamp),
            Slot::Lost => (0, LOST, 0, Version::NONE),
        };
        let mut entry = [0; ENTRY_BYTES];
        entry[..5].copy_from_slice(&(addr | flags << 36).to_le_bytes()[..5]);
        entry[5..9].copy_from_slice(&crc.to_le_bytes());
        entry[9..].copy_from_slice(&pack_version(stamp).to_le_bytes()[..6]);
        entry
    }

    pub(super) fn decode(entry: &[u8; ENTRY_BYTES]) -> Result<Slot, FormatError> {
        let (mut low, mut high) = ([0; 8], [0; 8]);
        low[..5].copy_from_slice(&entry[..5]);
        high[..6].copy_from_slice(&entry[9..]);
        let (word, crc) = (u64::from_le_bytes(low), u32_at(entry, 5));
        let (addr, flags) = (word & BlockAddr::MAX.0, word >> 36);
        let stamp = unpack_version(u64::from_le_bytes(high));
        match (flags, addr, crc) {
            (NEVER, 0, 0) if stamp == Version::NONE => Ok(Slot::Never),
            (LOST, 0, 0) if stamp == Version::NONE => Ok(Slot::Lost),
            (ABSENT, 0, 0) => Ok(Slot::Absent { stamp }),
            (ELSEWHERE, 0, _) => Ok(Slot::Elsewhere { crc: Crc(crc), stamp }),
            (STRIPED, 0, _) => Ok(Slot::Striped { crc: Crc(crc), stamp }),
            (PRESENT, 1.., _) => Ok(Slot::Present { addr: BlockAddr(addr), crc: Crc(crc), stamp }),
            _ => Err(FormatError::Invalid("an index entry that contradicts itself")),
        }
    }
}

const NEVER: u64 = 0;
const ABSENT: u64 = 1;
const PRESENT: u64 = 2;
const LOST: u64 = 3;
const ELSEWHERE: u64 = 4;
const STRIPED: u64 = 5;

/// Which page it is. `checkpoint` tells a page from its own predecessor at the same place, whose rewriting was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PagePlace {
    pub chunk: ChunkId,
    pub quarter: u8,
    pub checkpoint: u64,
    /// Where the page is. A page that is encoded without an address has version 1.
    pub addr: BlockAddr,
}

impl PagePlace {
    /// What the page that a directory entry refers to must say about itself.
    pub fn of(chunk: ChunkId, quarter: u8, page: PageRef) -> PagePlace {
        PagePlace { chunk, quarter, checkpoint: page.checkpoint(), addr: page.addr() }
    }
}

/// The part of a checkpoint's number that the directory keeps of each page.
pub const CHECKPOINT_MASK: u64 = (1 << 28) - 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexPage {
    pub place: PagePlace,
    pub slots: Box<[Slot; SLOTS]>,
}

impl IndexPage {
    pub fn encode(&self, identity: Identity, page: &mut [u8]) {
        assert_eq!(page.len(), PAGE_BYTES, "a page");
        page[..ENTRIES_AT].fill(0);
        let PagePlace { chunk, addr, .. } = self.place;
        let (version, name) = if addr.is_none() { (1, chunk.layer.0) } else { (2, addr.0) };
        put_u64_at(page, LAYER_AT, name);
        put_u32_at(page, CHUNK_AT, self.place.chunk.index.0);
        put_u32_at(page, QUARTER_AT, u32::from(self.place.quarter));
        put_u64_at(page, CHECKPOINT_AT, self.place.checkpoint);
        for (entry, slot) in page[ENTRIES_AT..].as_chunks_mut::<ENTRY_BYTES>().0.iter_mut().zip(self.slots.iter()) {
            entry.copy_from_slice(&slot.encode());
        }
        prefix::seal_as(page, MAGIC, version, identity);
    }

    /// The page of this chunk and quarter; of `checkpoint`, only the bits of [`CHECKPOINT_MASK`] are compared.
    pub fn decode(page: &[u8], identity: Identity, place: PagePlace) -> Result<IndexPage, FormatError> {
        let found = IndexPage::decode_any(page, identity)?;
        let same = |what, expected: u64, found: u64| {
            if expected == found { Ok(()) } else { Err(FormatError::Place { what, expected, found }) }
        };
        if found.place.addr.is_none() {
            same("layer", place.chunk.layer.0, found.place.chunk.layer.0)?;
        } else {
            same("address", place.addr.0, found.place.addr.0)?;
        }
        same("chunk", place.chunk.index.0.into(), found.place.chunk.index.0.into())?;
        same("quarter", place.quarter.into(), found.place.quarter.into())?;
        same("checkpoint", place.checkpoint & CHECKPOINT_MASK, found.place.checkpoint & CHECKPOINT_MASK)?;
        Ok(found)
    }

    /// Any index page of this disk. Version 1 is returned without an address, and version 2 with layer 0.
    pub fn decode_any(page: &[u8], identity: Identity) -> Result<IndexPage, FormatError> {
        let page = page.get(..PAGE_BYTES).ok_or(FormatError::Short { need: PAGE_BYTES, have: page.len() })?;
        let (_, version) = prefix::open_versions(page, MAGIC, 2, identity)?;
        let name = u64_at(page, LAYER_AT);
        let (layer, addr) = if version == 1 { (name, 0) } else { (0, name) };
        if version > 1 && addr == 0 {
            return Err(FormatError::Invalid("a page without an address"));
        }
        check_zero(&page[END..ENTRIES_AT])?;
        let quarter = u32_at(page, QUARTER_AT);
        if quarter as usize >= QUARTERS {
            return Err(FormatError::Invalid("a quarter number out of range"));
        }
        let mut slots = Box::new([Slot::Never; SLOTS]);
        for (entry, slot) in page[ENTRIES_AT..].as_chunks::<ENTRY_BYTES>().0.iter().zip(slots.iter_mut()) {
            *slot = Slot::decode(entry)?;
        }
        let place = PagePlace {
            chunk: ChunkId { layer: LayerId(layer), index: ChunkIndex(u32_at(page, CHUNK_AT)) },
            quarter: quarter as u8,
            checkpoint: u64_at(page, CHECKPOINT_AT),
            addr: BlockAddr(addr),
        };
        Ok(IndexPage { place, slots })
    }
}

/// One entry of a page whose bytes were checked when they were read.
pub fn slot_of(page: &[u8], slot: usize) -> Slot {
    let at = ENTRIES_AT + slot * ENTRY_BYTES;
    Slot::decode(page[at..at + ENTRY_BYTES].try_into().expect("an entry"))
        .expect("the page was checked when it was read")
}
