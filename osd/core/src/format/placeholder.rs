//! What a joining member keeps in the place of a block or a shard that nobody can give (docs/decisions/075-placeholders-for-lost-blocks.md).
//!
//! Its index entry is the true one, and a placeholder never has the checksum in that entry. So to reads, scrubs and repairs it is a damaged block like any
//! other. Only who asks whether a push has arrived whole has to know it.

use super::PAGE_BYTES;
use ashlar_types::{Crc, aligned_payload};
use bytes::{BufMut, Bytes};

const MAGIC: &[u8; 16] = b"ASHLAR-LOST-V1\0\0";

/// In the entry of a placeholder for a shard whose checksum only its lost holder knew. Whatever `k` good shards give may replace such a one.
pub const CRC_UNKNOWN: Crc = Crc(u32::from_le_bytes(*b"LOST"));

/// The block that stands for one with this checksum: the magic, that checksum, and zeroes; or a one behind them, where that would have the checksum.
pub fn placeholder(crc: Crc) -> Bytes {
    let mut block = aligned_payload(PAGE_BYTES);
    block.put_slice(MAGIC);
    block.put_u32_le(crc.0);
    block.resize(PAGE_BYTES, 0);
    if Crc::of(&block) == crc {
        block[PAGE_BYTES - 1] = 1;
    }
    block.freeze()
}

/// Whether `block` stands for one with this checksum.
pub fn is_placeholder(block: &[u8], crc: Crc) -> bool {
    block.starts_with(MAGIC) && *block == placeholder(crc)
}

/// Whether a block of a push is as it was sent.
pub fn is_as_pushed(block: &[u8], crc: Crc) -> bool {
    Crc::of(block) == crc || is_placeholder(block, crc)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_is_what_disks_in_the_field_hold() {
        let block = placeholder(Crc(0x0403_0201));
        assert_eq!(block[..20], *b"ASHLAR-LOST-V1\0\0\x01\x02\x03\x04");
        assert_eq!((&block[20..], CRC_UNKNOWN), (&[0; PAGE_BYTES - 20][..], Crc(0x5453_4f4c)));
    }

    #[test]
    fn a_placeholder_stands_for_one_checksum_and_only_whole() {
        let mut block = placeholder(Crc(7)).to_vec();
        assert!(is_as_pushed(&block, Crc(7)) && !is_as_pushed(&block, Crc(8)));
        block[2048] = 1;
        assert!(!is_as_pushed(&block, Crc(7)));
    }
}
