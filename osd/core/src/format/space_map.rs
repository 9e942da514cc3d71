//! The records of the space map: which blocks the index refers to, and a summary of each index page.

use super::codec::Reader;
use super::index_page::{SLOTS, Slot};
use super::{BlockAddr, FormatError, Run};
use bytes::BufMut;

/// The most blocks that one record names.
pub const RUN_BLOCKS_MAX: u32 = (1 << 24) - 1;
/// A full page with up to this many extents counts as contiguous, so that most pages need no summary of their own.
const CONTIGUOUS_EXTENTS_MAX: u16 = 4;
const WORDS: usize = SLOTS / 64;

const USED: u64 = 1;
const FREE: u64 = 2;
const BITS: u64 = 3;
const PAGE: u64 = 4;
const UNREADABLE: u64 = 1 << 18;
const ALL_WRITTEN: u8 = 0;
const RANGES_MAX: u8 = 15;
const BITMAP: u8 = 255;

/// What the store knows about an index page without reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageSummary {
    /// The entries that are not [`Slot::Never`]; `None` stands for all.
    written: Option<Box<[u64; WORDS]>>,
    /// Data blocks that the page refers to.
    pub blocks: u16,
    /// How many runs of adjacent blocks those form, in the order of the entries.
    pub extents: u16,
    /// The page was damaged when the allocator was rebuilt, so it owns no blocks whatever it says later.
    pub is_unreadable: bool,
}

impl PageSummary {
    /// The summary of every page that the space map does not mention.
    pub const CONTIGUOUS: PageSummary =
        PageSummary { written: None, blocks: SLOTS as u16, extents: 1, is_unreadable: false };
    pub const UNREADABLE: PageSummary = PageSummary { written: None, blocks: 0, extents: 0, is_unreadable: true };

    pub fn of(slots: &[Slot; SLOTS]) -> PageSummary {
        let (mut written, mut blocks, mut extents, mut next) = ([0; WORDS], 0, 0, 0);
        for (at, slot) in slots.iter().enumerate() {
            written[at / 64] |= u64::from(*slot != Slot::Never) << (at % 64);
            if let Some(addr) = slot.addr() {
                blocks += 1;
                extents += u16::from(addr.0 != next);
                next = addr.0 + 1;
            }
        }
        if usize::from(blocks) == SLOTS && extents <= CONTIGUOUS_EXTENTS_MAX {
            return PageSummary::CONTIGUOUS;
        }
        let written = (written != [u64::MAX; WORDS]).then(|| Box::new(written));
        PageSummary { written, blocks, extents, is_unreadable: false }
    }

    pub fn is_written(&self, slot: u8) -> bool {
        self.written.as_ref().is_none_or(|words| words[usize::from(slot) / 64] >> (slot % 64) & 1 == 1)
    }

    pub fn heap_bytes(&self) -> usize {
        self.written.as_ref().map_or(0, |words| size_of_val(&**words))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapRecord {
    Used(Run),
    /// Also ends the summaries of pages in the run.
    Free(Run),
    /// One bit for each block from this one on, which is a multiple of 64. A set bit means used.
    Bits(BlockAddr, Vec<u64>),
    Page(BlockAddr, PageSummary),
}

fn put_head(out: &mut Vec<u8>, kind: u64, addr: BlockAddr, value: u64) {
    assert!(addr <= BlockAddr::MAX && value <= u64::from(RUN_BLOCKS_MAX), "a record's fields fit its first word");
    out.put_u64_le(addr.0 | value << 36 | kind << 60);
}

pub fn put_used(out: &mut Vec<u8>, run: Run) {
    put_head(out, USED, run.first, run.count.into());
}

pub fn put_free(out: &mut Vec<u8>, run: Run) {
    put_head(out, FREE, run.first, run.count.into());
}

pub fn put_bits(out: &mut Vec<u8>, first: BlockAddr, words: &[u64]) {
    put_head(out, BITS, first, words.len() as u64);
    words.iter().for_each(|word| out.put_u64_le(*word));
}

pub fn put_page(out: &mut Vec<u8>, addr: BlockAddr, summary: &PageSummary) {
    let counts = u64::from(summary.blocks) | u64::from(summary.extents) << 9;
    put_head(out, PAGE, addr, counts | (u64::from(summary.is_unreadable) * UNREADABLE));
    let Some(words) = &summary.written else { return out.put_u8(ALL_WRITTEN) };
    let mut ranges: Vec<[u8; 2]> = Vec::new();
    for slot in (0..=u8::MAX).filter(|slot| summary.is_written(*slot)) {
        match ranges.last_mut() {
            Some([_, last]) if *last + 1 == slot => *last = slot,
            _ => ranges.push([slot, slot]),
        }
    }
    if (1..=usize::from(RANGES_MAX)).contains(&ranges.len()) {
        out.put_u8(ranges.len() as u8);
        out.put_slice(ranges.as_flattened());
    } else {
        out.put_u8(BITMAP);
        words.iter().for_each(|word| out.put_u64_le(*word));
    }
}

impl MapRecord {
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            MapRecord::Used(run) => put_used(out, *run),
            MapRecord::Free(run) => put_free(out, *run),
            MapRecord::Bits(first, words) => put_bits(out, *first, words),
            MapRecord::Page(addr, summary) => put_page(out, *addr, summary),
        }
    }

    /// Takes one record off the front of `bytes`.
    pub fn decode(bytes: &mut &[u8]) -> Result<MapRecord, FormatError> {
        let mut r = Reader::new(bytes);
        let head = r.u64()?;
        let (first, value) = (BlockAddr(head & BlockAddr::MAX.0), head >> 36 & u64::from(RUN_BLOCKS_MAX));
        let record = match head >> 60 {
            USED => MapRecord::Used(Run { first, count: value as u32 }),
            FREE => MapRecord::Free(Run { first, count: value as u32 }),
            BITS if first.0.is_multiple_of(64) => MapRecord::Bits(first, r.list(value as usize, 8, Reader::u64)?),
            PAGE => MapRecord::Page(first, summary(value, &mut r)?),
            _ => return Err(FormatError::Invalid("a space map record of an unknown kind")),
        };
        *bytes = r.rest();
        Ok(record)
    }
}

fn summary(value: u64, r: &mut Reader<'_>) -> Result<PageSummary, FormatError> {
    let (blocks, extents) = ((value & 511) as u16, (value >> 9 & 511) as u16);
    if value >= 2 * UNREADABLE || usize::from(blocks) > SLOTS || extents > blocks {
        return Err(FormatError::Invalid("a page summary that contradicts itself"));
    }
    let written = match r.u8()? {
        ALL_WRITTEN => None,
        BITMAP => Some(Box::new([r.u64()?, r.u64()?, r.u64()?, r.u64()?])),
        ranges @ ..=RANGES_MAX => {
            let mut words = Box::new([0; WORDS]);
            for _ in 0..ranges {
                (r.u8()?..=r.u8()?).for_each(|slot| words[usize::from(slot) / 64] |= 1 << (slot % 64));
            }
            Some(words)
        }
        _ => return Err(FormatError::Reserved),
    };
    Ok(PageSummary { written, blocks, extents, is_unreadable: value & UNREADABLE != 0 })
}
