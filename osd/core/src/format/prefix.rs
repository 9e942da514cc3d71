//! The 40-byte prefix of every on-disk structure.

use super::codec::{Reader, u32_at, u64_at};
use super::{FORMAT_VERSION, FormatError, Identity};
use ashlar_types::{ClusterId, Crc, OsdId};

/// The prefix holds: magic u64, version u32, CRC u32, cluster u128, OSD u32, reserved u32.
pub const PREFIX_BYTES: usize = 40;
pub(super) const VERSION_AT: usize = 8;
pub(super) const CRC_AT: usize = 12;
pub(super) const CLUSTER_AT: usize = 16;
pub(super) const OSD_AT: usize = 32;
const RESERVED_AT: usize = 36;

/// Fills in the prefix of a structure whose other bytes are final.
pub fn seal(bytes: &mut [u8], magic: u64, identity: Identity) -> Crc {
    seal_as(bytes, magic, FORMAT_VERSION, identity)
}

/// Like [`seal`], with an explicit format version.
pub fn seal_as(bytes: &mut [u8], magic: u64, version: u32, identity: Identity) -> Crc {
    assert!(bytes.len() >= PREFIX_BYTES, "F1: every structure has a prefix");
    bytes[..VERSION_AT].copy_from_slice(&magic.to_le_bytes());
    bytes[VERSION_AT..CRC_AT].copy_from_slice(&version.to_le_bytes());
    bytes[CLUSTER_AT..OSD_AT].copy_from_slice(&identity.cluster.0.to_le_bytes());
    bytes[OSD_AT..RESERVED_AT].copy_from_slice(&identity.osd.0.to_le_bytes());
    bytes[RESERVED_AT..PREFIX_BYTES].fill(0);
    bytes[CRC_AT..CLUSTER_AT].fill(0);
    let crc = Crc::of(bytes);
    bytes[CRC_AT..CLUSTER_AT].copy_from_slice(&crc.0.to_le_bytes());
    crc
}

/// Checks the prefix and the checksum of a whole structure. Only an intact structure is reported as foreign.
pub(super) fn open(bytes: &[u8], magic: u64, identity: Identity) -> Result<Crc, FormatError> {
    open_versions(bytes, magic, FORMAT_VERSION, identity).map(|(crc, _)| crc)
}

/// Like [`open`], but accepts any version up to `newest`, and also returns the version.
pub(super) fn open_versions(
    bytes: &[u8],
    magic: u64,
    newest: u32,
    identity: Identity,
) -> Result<(Crc, u32), FormatError> {
    let opened = open_up_to(bytes, magic, newest)?;
    let found = owner(bytes)?;
    if found != identity {
        return Err(FormatError::Foreign { cluster: found.cluster, osd: found.osd });
    }
    Ok(opened)
}

/// Like [`open_versions`], without checking the identity.
pub(super) fn open_up_to(bytes: &[u8], magic: u64, newest: u32) -> Result<(Crc, u32), FormatError> {
    if bytes.len() < PREFIX_BYTES {
        return Err(FormatError::Short { need: PREFIX_BYTES, have: bytes.len() });
    }
    let found_magic = u64_at(bytes, 0);
    if found_magic != magic {
        return Err(FormatError::Magic { expected: magic, found: found_magic });
    }
    let (found, calculated) = (Crc(u32_at(bytes, CRC_AT)), calculate(bytes));
    if found != calculated {
        return Err(FormatError::Checksum { found, calculated });
    }
    let version = u32_at(bytes, VERSION_AT);
    if version == 0 || version > newest {
        return Err(FormatError::Version { found: version });
    }
    if u32_at(bytes, RESERVED_AT) != 0 {
        return Err(FormatError::Reserved);
    }
    Ok((found, version))
}

/// Returns the identity of the OSD that wrote a structure.
pub(super) fn owner(bytes: &[u8]) -> Result<Identity, FormatError> {
    let mut reader = Reader::new(bytes.get(CLUSTER_AT..).unwrap_or(&[]));
    Ok(Identity { cluster: ClusterId(reader.u128()?), osd: OsdId(reader.u32()?) })
}

fn calculate(bytes: &[u8]) -> Crc {
    Crc::of(&bytes[..CRC_AT]).append(&[0; 4]).append(&bytes[CLUSTER_AT..])
}
