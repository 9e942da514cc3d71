//! Reads the logical sector size of a VHDX image (MS-VHDX), since `qemu-img` refuses 4096 without saying why.

use super::Opened;

const REGION_TABLE_AT: u64 = 192 << 10;
/// The length of the region table and of the metadata table. Their entries have 32 bytes, and begin with a GUID.
const TABLE_BYTES: u64 = 64 << 10;
const METADATA_REGION: &[u8] = b"\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e";
const LOGICAL_SECTOR_SIZE: &[u8] = b"\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f";

/// `None` if the image is damaged, which `qemu-img` reports.
pub fn logical_sector_bytes(image: &Opened) -> Option<u32> {
    let read = |at: u64, most: u64| if at < image.length { image.read(at, most).ok() } else { None };
    let after_guid = |entries_at: u64, guid: &[u8]| {
        read(entries_at, TABLE_BYTES)?
            .as_chunks::<32>()
            .0
            .iter()
            .find_map(|entry| entry.strip_prefix(guid))
            .map(<[u8]>::to_vec)
    };
    let metadata = u64::from_le_bytes(*after_guid(REGION_TABLE_AT + 16, METADATA_REGION)?.first_chunk()?);
    let item = u32::from_le_bytes(*after_guid(metadata.checked_add(32)?, LOGICAL_SECTOR_SIZE)?.first_chunk()?);
    Some(u32::from_le_bytes(*read(metadata.checked_add(item.into())?, 4)?.first_chunk()?))
}
