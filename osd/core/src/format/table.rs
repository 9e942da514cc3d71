//! Tables: state that is too large to be written by every checkpoint. A table is a list of segments, each a byte stream
//! in pages of its own. `store::table` explains how they are kept short.

use super::codec::{Put, Reader, check_zero, put_u32_at, put_u64_at, u32_at, u64_at};
use super::{BlockAddr, FormatError, Identity, PAGE_BYTES, Run, prefix};
use bytes::BufMut;
use std::collections::VecDeque;

pub const MAGIC: u64 = u64::from_le_bytes(*b"ASHLtabl");

pub(super) const CHECKPOINT_AT: usize = prefix::PREFIX_BYTES;
pub(super) const ADDRESS_AT: usize = 48;
pub(super) const USED_AT: usize = 56;
const END: usize = 60;
pub(super) const PAYLOAD_AT: usize = 64;
/// Bytes of a segment in each page.
pub const PAYLOAD_BYTES: usize = PAGE_BYTES - PAYLOAD_AT;
const CURSOR_BYTES: usize = 32;

/// How far the refresh has got on its endless way around a table's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    pub lap: u64,
    /// The first key that is not refreshed in this lap. Each table gives the words its own meaning.
    pub key: [u64; 3],
}

/// What one checkpoint has added to a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub checkpoint: u64,
    /// Where its refresh began.
    pub start: Cursor,
    /// Its pages, in order.
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Where the last segment's refresh ended.
    pub end: Cursor,
    /// Oldest first.
    pub segments: VecDeque<Segment>,
}

pub fn encode_page(checkpoint: u64, addr: BlockAddr, payload: &[u8], identity: Identity, page: &mut [u8]) {
    assert_eq!(page.len(), PAGE_BYTES, "a page");
    page.fill(0);
    put_u64_at(page, CHECKPOINT_AT, checkpoint);
    put_u64_at(page, ADDRESS_AT, addr.0);
    put_u32_at(page, USED_AT, payload.len() as u32);
    page[PAYLOAD_AT..PAYLOAD_AT + payload.len()].copy_from_slice(payload);
    prefix::seal(page, MAGIC, identity);
}

/// Returns the payload of the page that `checkpoint` wrote at `addr`.
pub fn decode_page(page: &[u8], identity: Identity, checkpoint: u64, addr: BlockAddr) -> Result<&[u8], FormatError> {
    let page = page.get(..PAGE_BYTES).ok_or(FormatError::Short { need: PAGE_BYTES, have: page.len() })?;
    prefix::open(page, MAGIC, identity)?;
    for (what, at, expected) in [("checkpoint", CHECKPOINT_AT, checkpoint), ("address", ADDRESS_AT, addr.0)] {
        let found = u64_at(page, at);
        if found != expected {
            return Err(FormatError::Place { what, expected, found });
        }
    }
    let (payload, rest) = page[PAYLOAD_AT..]
        .split_at_checked(u32_at(page, USED_AT) as usize)
        .ok_or(FormatError::Invalid("a table page with an impossible length"))?;
    check_zero(&page[END..PAYLOAD_AT])?;
    check_zero(rest)?;
    Ok(payload)
}

fn put_cursor(out: &mut Vec<u8>, cursor: Cursor) {
    out.put_u64_le(cursor.lap);
    cursor.key.iter().for_each(|word| out.put_u64_le(*word));
}

fn cursor(r: &mut Reader<'_>) -> Result<Cursor, FormatError> {
    let cursor = Cursor { lap: r.u64()?, key: [r.u64()?, r.u64()?, r.u64()?] };
    if cursor.lap > u64::MAX / 2 { Err(FormatError::Invalid("an impossible number of laps")) } else { Ok(cursor) }
}

pub(super) fn put_table(out: &mut Vec<u8>, table: &Table) {
    put_cursor(out, table.end);
    out.put_count(table.segments.len());
    for segment in &table.segments {
        out.put_u64_le(segment.checkpoint);
        put_cursor(out, segment.start);
        out.put_count(segment.runs.len());
        segment.runs.iter().for_each(|run| out.put_run(*run));
    }
}

pub(super) fn table(r: &mut Reader<'_>) -> Result<Table, FormatError> {
    let segment =
        |r: &mut Reader<'_>| Ok(Segment { checkpoint: r.u64()?, start: cursor(r)?, runs: r.counted(8, Reader::run)? });
    Ok(Table { end: cursor(r)?, segments: r.counted(CURSOR_BYTES + 12, segment)?.into() })
}
