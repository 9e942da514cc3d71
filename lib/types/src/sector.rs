//! The logical sector size of a volume.

use crate::{BLOCK_BYTES, SECTOR_BYTES};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The unit in which a guest addresses a volume. Partition tables and file systems depend on it. It is stored and
/// printed as a number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub enum SectorSize {
    /// 512e: the physical sectors have 4096 bytes.
    #[default]
    Bytes512,
    /// 4Kn.
    Bytes4096,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sector size must be 512 or 4096 bytes")]
pub struct SectorSizeError;

impl SectorSize {
    #[inline]
    pub const fn bytes(self) -> u32 {
        match self {
            SectorSize::Bytes512 => SECTOR_BYTES,
            SectorSize::Bytes4096 => BLOCK_BYTES,
        }
    }

    /// Whether an offset or a length is a whole number of sectors.
    #[inline]
    pub fn divides(self, bytes: u64) -> bool {
        bytes & (u64::from(self.bytes()) - 1) == 0
    }

    /// Rounds a size up to a whole number of sectors. A size too large for that is returned unchanged.
    pub fn round_up(self, bytes: u64) -> u64 {
        bytes.checked_next_multiple_of(u64::from(self.bytes())).unwrap_or(bytes)
    }
}

impl TryFrom<u32> for SectorSize {
    type Error = SectorSizeError;

    fn try_from(bytes: u32) -> Result<SectorSize, SectorSizeError> {
        match bytes {
            SECTOR_BYTES => Ok(SectorSize::Bytes512),
            BLOCK_BYTES => Ok(SectorSize::Bytes4096),
            _ => Err(SectorSizeError),
        }
    }
}

impl From<SectorSize> for u32 {
    fn from(size: SectorSize) -> u32 {
        size.bytes()
    }
}

/// Reads a size such as `4096` or `4KiB`, and the names `512e` and `4Kn`.
impl FromStr for SectorSize {
    type Err = SectorSizeError;

    fn from_str(text: &str) -> Result<SectorSize, SectorSizeError> {
        match text.to_ascii_lowercase().as_str() {
            "512e" => Ok(SectorSize::Bytes512),
            "4kn" => Ok(SectorSize::Bytes4096),
            _ => {
                let bytes = crate::parse_bytes(text).map_err(|_| SectorSizeError)?;
                SectorSize::try_from(u32::try_from(bytes).map_err(|_| SectorSizeError)?)
            }
        }
    }
}

impl fmt::Display for SectorSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged;

    #[test]
    fn only_512_and_4096_are_sector_sizes() {
        for text in ["4096", "4k", "4KiB", "4Kn"] {
            assert_eq!(text.parse(), Ok(SectorSize::Bytes4096), "{text}");
        }
        for text in ["512", "512B", "512e"] {
            assert_eq!(text.parse(), Ok(SectorSize::Bytes512), "{text}");
        }
        for text in ["", "0", "520", "2048", "4kB", "8k", "4294971392"] {
            assert_eq!(text.parse::<SectorSize>(), Err(SectorSizeError), "{text}");
        }
    }

    #[test]
    fn a_sector_size_is_stored_as_its_bytes() {
        assert_eq!(tagged::encode(&SectorSize::Bytes4096), tagged::encode(&4096u32));
        assert_eq!(tagged::decode(&tagged::encode(&4096u32)), Ok(SectorSize::Bytes4096));
        assert!(tagged::decode::<SectorSize>(&tagged::encode(&2048u32)).is_err());
    }
}
