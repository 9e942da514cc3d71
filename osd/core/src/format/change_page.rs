//! Change page: quarters of chunks of one PG of which a single block has changed since their index page was written, each with that change.

use super::codec::{check_zero, put_u16_at, put_u32_at, put_u64_at, u16_at, u32_at, u64_at};
use super::index_page::{self, SLOTS, Slot};
use super::{FormatError, Identity, PAGE_BYTES, prefix};
use ashlar_types::{BLOCKS_PER_CHUNK, ChunkId, ChunkIndex, Crc, LayerId, PgId, PoolId};

pub const MAGIC: u64 = u64::from_le_bytes(*b"ASHLchng");
/// Changes in a page.
pub const CHANGES_MAX: usize = 139;

pub(super) const POOL_AT: usize = prefix::PREFIX_BYTES;
pub(super) const PG_AT: usize = 44;
pub(super) const CHECKPOINT_AT: usize = 48;
pub(super) const COUNT_AT: usize = 56;
const END: usize = 58;
pub(super) const CHANGES_AT: usize = 64;
const SLOT_AT: usize = 14;
pub(super) const CHANGE_BYTES: usize = SLOT_AT + index_page::ENTRY_BYTES;
const _: () = assert!(CHANGES_AT + CHANGES_MAX * CHANGE_BYTES <= PAGE_BYTES && END <= CHANGES_AT);

/// A quarter of a chunk.
pub type Quarter = (ChunkId, u8);

/// A changed block, as it is on disk: memory holds many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedChange([u8; CHANGE_BYTES]);

impl PackedChange {
    /// `block` is one of the quarter's 256, and has data.
    pub fn new((chunk, quarter): Quarter, block: u8, slot: Slot) -> PackedChange {
        assert!(slot.addr().is_some(), "only a block with data stands alone");
        let mut bytes = [0; CHANGE_BYTES];
        put_u64_at(&mut bytes, 0, chunk.layer.0);
        put_u32_at(&mut bytes, 8, chunk.index.0);
        put_u16_at(&mut bytes, 12, u16::from(quarter) * SLOTS as u16 + u16::from(block));
        bytes[SLOT_AT..].copy_from_slice(&slot.encode());
        PackedChange(bytes)
    }

    pub fn quarter(&self) -> Quarter {
        let chunk = ChunkId { layer: LayerId(u64_at(&self.0, 0)), index: ChunkIndex(u32_at(&self.0, 8)) };
        (chunk, (usize::from(u16_at(&self.0, 12)) / SLOTS) as u8)
    }

    /// Which of the quarter's blocks.
    pub fn block(&self) -> u8 {
        (usize::from(u16_at(&self.0, 12)) % SLOTS) as u8
    }

    pub fn slot(&self) -> Slot {
        self.checked_slot().expect("it was checked when it was read")
    }

    fn checked_slot(&self) -> Result<Slot, FormatError> {
        Slot::decode(self.0[SLOT_AT..].try_into().expect("the rest of a change"))
    }

    fn decode(bytes: &[u8]) -> Result<PackedChange, FormatError> {
        let change = PackedChange(bytes.try_into().expect("chunks_exact"));
        if u32::from(u16_at(&change.0, 12)) >= BLOCKS_PER_CHUNK {
            return Err(FormatError::Invalid("a block past the end of its chunk"));
        }
        if change.checked_slot()?.addr().is_none() {
            return Err(FormatError::Invalid("a single-block index delta without data"));
        }
        Ok(change)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangePage {
    pub pg: PgId,
    pub checkpoint: u64,
    /// In order of chunk and quarter, one for each; not empty.
    pub changes: Vec<PackedChange>,
}

/// Encodes a page; returns its CRC, which the checkpoint keeps beside its address.
pub fn encode(pg: PgId, checkpoint: u64, changes: &[PackedChange], identity: Identity, page: &mut [u8]) -> Crc {
    assert_eq!(page.len(), PAGE_BYTES, "a page");
    assert!((1..=CHANGES_MAX).contains(&changes.len()), "a change page is neither empty nor too full");
    page.fill(0);
    put_u32_at(page, POOL_AT, pg.pool.0);
    put_u32_at(page, PG_AT, pg.index);
    put_u64_at(page, CHECKPOINT_AT, checkpoint);
    put_u16_at(page, COUNT_AT, changes.len() as u16);
    for (bytes, change) in page[CHANGES_AT..].as_chunks_mut::<CHANGE_BYTES>().0.iter_mut().zip(changes) {
        bytes.copy_from_slice(&change.0);
    }
    prefix::seal(page, MAGIC, identity)
}

impl ChangePage {
    /// Also returns the page's CRC.
    pub fn decode(page: &[u8], identity: Identity) -> Result<(ChangePage, Crc), FormatError> {
        let page = page.get(..PAGE_BYTES).ok_or(FormatError::Short { need: PAGE_BYTES, have: page.len() })?;
        let crc = prefix::open(page, MAGIC, identity)?;
        let count = usize::from(u16_at(page, COUNT_AT));
        if count == 0 || count > CHANGES_MAX {
            return Err(FormatError::Invalid("a change page with an impossible number of changes"));
        }
        check_zero(&page[END..CHANGES_AT])?;
        check_zero(&page[CHANGES_AT + count * CHANGE_BYTES..])?;
        let changes: Vec<_> = page[CHANGES_AT..]
            .as_chunks::<CHANGE_BYTES>()
            .0
            .iter()
            .take(count)
            .map(|bytes| PackedChange::decode(bytes))
            .collect::<Result<_, _>>()?;
        if !changes.is_sorted_by(|a, b| a.quarter() < b.quarter()) {
            return Err(FormatError::Invalid("a change page out of order"));
        }
        let pg = PgId { pool: PoolId(u32_at(page, POOL_AT)), index: u32_at(page, PG_AT) };
        Ok((ChangePage { pg, checkpoint: u64_at(page, CHECKPOINT_AT), changes }, crc))
    }
}
