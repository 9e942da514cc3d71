//! CRC32C (Castagnoli), the checksum of every block, frame and disk structure.

#[cfg(target_arch = "x86_64")]
mod sse;

use serde::{Deserialize, Serialize};
use std::fmt;

/// The CRC32C of some bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Crc(pub u32);

impl Crc {
    /// Every block goes through this wherever it arrives, so it takes the fastest code for this CPU: docs/architecture.md#libraries.
    pub fn of(bytes: &[u8]) -> Crc {
        #[cfg(target_arch = "x86_64")]
        if bytes.len() >= 1024 && is_x86_feature_detected!("vpclmulqdq") && is_x86_feature_detected!("avx512vl") {
            return Crc(crc_fast::crc32_iscsi(bytes));
        }
        Crc::default().append(bytes)
    }

    /// The CRC of what this is the CRC of, followed by `bytes`.
    pub fn append(self, bytes: &[u8]) -> Crc {
        #[cfg(target_arch = "x86_64")]
        if let Some(crc) = sse::append(self.0, bytes) {
            return Crc(crc);
        }
        Crc(crc32c::crc32c_append(self.0, bytes))
    }
}

impl fmt::Display for Crc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for Crc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::Crc;

    #[test]
    fn known_answer_of_rfc_3720_appendix_b4() {
        assert_eq!(Crc::of(&[0u8; 32]), Crc(0x8a91_36aa));
        assert_eq!(Crc::of(b"1234").append(b"56789"), Crc(0xe306_9283));
    }

    /// Each has code of its own for short inputs, for unaligned beginnings, and for what is left at the end.
    #[test]
    fn all_implementations_agree_at_every_length_and_alignment() {
        let bytes: Vec<u8> = (0..9000u32).map(|nth| (nth.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for first in 0..=64 {
            for len in (0..1100).chain(4000..4200).chain([8192]) {
                let part = &bytes[first..first + len];
                assert_eq!(crc_fast::crc32_iscsi(part), crc32c::crc32c(part), "{len} bytes from {first}");
                assert_eq!(Crc::of(part).0, crc32c::crc32c(part), "{len} bytes from {first}");
                assert_eq!(Crc::of(&bytes[..first]).append(part).0, crc32c::crc32c(&bytes[..first + len]));
            }
        }
    }
}
