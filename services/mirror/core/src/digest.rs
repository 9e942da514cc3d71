//! Hashes a point for verification. The result depends only on the contents, and not on layers, holes or pools.

use crate::page::Page;
use ashlar_types::BLOCK_BYTES;
use ashlar_types::mirror::Cursor;
use serde::{Deserialize, Serialize};

pub const DIGEST_RANGE_BYTES: u64 = 4 << 20;

/// The BLAKE3 hash of one aligned range. A range that contains only zeroes has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    pub start: Cursor,
    pub data_bytes: u64,
    pub hash: [u8; 32],
}

#[derive(Debug, Default)]
pub struct Digester {
    start: Cursor,
    data: blake3::Hasher,
    /// The offsets of the range's blocks. Hashing them last lets BLAKE3 work on long runs of data.
    offsets: Vec<u8>,
}

impl Digester {
    /// Takes the pages of a full copy in order, and returns the ranges that they complete.
    pub fn on_page(&mut self, page: &Page) -> Vec<RangeDigest> {
        let mut done = Vec::new();
        for (run, data) in page.contents() {
            let (mut offset, mut rest) = (run.offset, data.unwrap_or_default());
            while !rest.is_empty() {
                done.extend(self.move_to(Cursor { member: page.start.member, offset }));
                let len = (rest.len() as u64).min(DIGEST_RANGE_BYTES - offset % DIGEST_RANGE_BYTES);
                self.data.update(&rest.split_to(len as usize));
                self.offsets.extend((offset..offset + len).step_by(BLOCK_BYTES as usize).flat_map(u64::to_le_bytes));
                offset += len;
            }
        }
        done.extend(self.move_to(page.end));
        done
    }

    fn move_to(&mut self, at: Cursor) -> Option<RangeDigest> {
        let start = Cursor { offset: at.offset - at.offset % DIGEST_RANGE_BYTES, ..at };
        if start == self.start {
            return None;
        }
        let Digester { start, mut data, offsets } = std::mem::replace(self, Digester { start, ..Digester::default() });
        let data_bytes = data.count();
        (data_bytes > 0).then(|| RangeDigest { start, data_bytes, hash: data.update(&offsets).finalize().into() })
    }
}
