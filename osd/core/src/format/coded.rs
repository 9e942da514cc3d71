//! What records and checkpoints say of erasure-coded chunks: entries of eight bytes, each a block or a shard with what it is at this member.

use super::FormatError;
use super::codec::{Put, Reader};
use ashlar_types::{BLOCKS_PER_CHUNK, BlockIndex, BlockRange, Crc, Version};
use ashlar_wire::{Coded, Content, Entry, PushedStripes};
use bytes::BufMut;

/// Place u16, kind of content u16, CRC u32.
const ENTRY_BYTES: usize = 8;
const IS_DESTAGE: u32 = 1;
const LEAVES_CLEAN: u32 = 2;
const MALFORMED: FormatError = FormatError::Invalid("entries out of order or out of place");

/// Kind and CRC.
pub(super) fn put_content(out: &mut impl BufMut, content: Content) {
    out.put_u16_le(match content {
        Content::Zero => 0,
        Content::Here(_) => 1,
        Content::Elsewhere(_) => 2,
        Content::Striped(_) => 3,
    });
    out.put_u32_le(content.crc().unwrap_or_default().0);
}

pub(super) fn content(r: &mut Reader<'_>) -> Result<Content, FormatError> {
    match (r.u16()?, Crc(r.u32()?)) {
        (0, Crc(0)) => Ok(Content::Zero),
        (1, crc) => Ok(Content::Here(crc)),
        (2, crc) => Ok(Content::Elsewhere(crc)),
        (3, crc) => Ok(Content::Striped(crc)),
        _ => Err(FormatError::Invalid("a block neither present nor absent")),
    }
}

fn put_entry(out: &mut impl BufMut, entry: &Entry) {
    out.put_u16_le(entry.at.0);
    put_content(out, entry.content);
}

fn entry(r: &mut Reader<'_>) -> Result<Entry, FormatError> {
    let at = BlockIndex(r.u16()?);
    if u32::from(at.0) >= BLOCKS_PER_CHUNK {
        return Err(FormatError::Invalid("a block past the end of its chunk"));
    }
    Ok(Entry { at, content: content(r)? })
}

/// What follows the range in a write.
pub(super) fn put_coded(mut out: impl BufMut, coded: &Coded) {
    out.put_u32_le(u32::from(coded.is_destage) * IS_DESTAGE + u32::from(coded.leaves_clean) * LEAVES_CLEAN);
    for entries in [&coded.blocks, &coded.shards] {
        out.put_count(entries.len());
        entries.iter().for_each(|entry| put_entry(&mut out, entry));
    }
}

pub(super) fn coded(r: &mut Reader<'_>, range: BlockRange) -> Result<Coded, FormatError> {
    let flags = r.u32()?;
    if flags & !(IS_DESTAGE | LEAVES_CLEAN) != 0 {
        return Err(FormatError::Reserved);
    }
    let (blocks, shards) = (r.counted(ENTRY_BYTES, entry)?, r.counted(ENTRY_BYTES, entry)?);
    let (is_destage, leaves_clean) = (flags & IS_DESTAGE != 0, flags & LEAVES_CLEAN != 0);
    Some(Coded { range, blocks, shards, is_destage, leaves_clean }).filter(Coded::is_well_formed).ok_or(MALFORMED)
}

pub(super) fn put_stripes(out: &mut impl BufMut, stripes: &PushedStripes) {
    for entries in [&stripes.blocks, &stripes.shards] {
        out.put_count(entries.len());
        for (stamp, entry) in entries {
            out.put_u64_le(stamp.to_bits());
            put_entry(out, entry);
        }
    }
}

pub(super) fn stripes(r: &mut Reader<'_>) -> Result<PushedStripes, FormatError> {
    let mut list = || -> Result<Vec<(Version, Entry)>, FormatError> {
        r.counted(8 + ENTRY_BYTES, |r| Ok((r.version()?, entry(r)?)))
    };
    Some(PushedStripes { blocks: list()?, shards: list()? }).filter(PushedStripes::is_well_formed).ok_or(MALFORMED)
}
