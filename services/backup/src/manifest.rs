//! The root of a backup's tree of BLAKE3 hashes (docs/decisions/044-incremental-backups.md).
//!
//! A *piece* is [`PIECE_BYTES`] of the disk, and the last one may be shorter. A [page](crate::page) describes
//! [`PAGE_HASHES`] neighbouring pieces. The *manifest* has the magic of its [`Format`], the disk's size in bytes (u64,
//! little-endian), and the hashes of its pages. A page without data is not stored, and has the hash [`Hash::ZEROES`].

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

pub const PIECE_BYTES: usize = 4 << 20;
pub const PAGE_HASHES: usize = 1024;
const HEADER_BYTES: usize = 16;
pub(crate) const HASH_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Pieces are stored whole and uncompressed. Backups from below level 7 have this format, and no new one does.
    #[default]
    Whole,
    /// Pieces consist of [objects](crate::object) with compressed slices.
    Sliced,
}

impl Format {
    fn magic(self) -> &'static [u8; 8] {
        match self {
            Format::Whole => b"ASHLBKP1",
            Format::Sliced => b"ASHLBKP2",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hash([u8; HASH_BYTES]);

impl Hash {
    /// Stands for zeroes, which are not kept. No content has it that anybody will ever find.
    pub const ZEROES: Hash = Hash([0; HASH_BYTES]);

    pub fn of(content: &[u8]) -> Hash {
        Hash(*blake3::hash(content).as_bytes())
    }

    pub(crate) fn from_bytes(bytes: [u8; HASH_BYTES]) -> Hash {
        Hash(bytes)
    }

    pub(crate) fn as_bytes(&self) -> &[u8; HASH_BYTES] {
        &self.0
    }

    /// The first 128 bits, for ids that are derived from names.
    pub(crate) fn short(self) -> u128 {
        u128::from_be_bytes(std::array::from_fn(|at| self.0[at]))
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> String {
        hash.to_string()
    }
}

impl TryFrom<String> for Hash {
    type Error = ManifestError;
    fn try_from(text: String) -> Result<Hash, ManifestError> {
        text.parse()
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    #[error("{0:?} is not a hash of 64 hexadecimal digits")]
    Hash(String),
    #[error("the object with hash {0} is not a backup manifest")]
    Manifest(Hash),
    #[error("the object with hash {0} is not a page of a backup manifest")]
    Page(Hash),
}

impl FromStr for Hash {
    type Err = ManifestError;
    fn from_str(text: &str) -> Result<Hash, ManifestError> {
        let hash = HEXLOWER.decode(text.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        hash.map(Hash).ok_or_else(|| ManifestError::Hash(text.chars().take(80).collect()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub format: Format,
    /// Bytes of the disk.
    pub size: u64,
    pub pages: Vec<Hash>,
}

/// How many pieces a disk has.
pub fn pieces(size: u64) -> u64 {
    size.div_ceil(PIECE_BYTES as u64)
}

/// Of the piece at `at`, in bytes; the last one ends with the disk.
pub fn piece_len(size: u64, at: u64) -> usize {
    let left = size.saturating_sub(at.saturating_mul(PIECE_BYTES as u64));
    usize::try_from(left).map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES))
}

/// How many pages the manifest of a disk has.
pub fn pages(size: u64) -> usize {
    usize::try_from(pieces(size).div_ceil(PAGE_HASHES as u64)).unwrap_or(usize::MAX)
}

/// How many pieces the page at `at` has.
pub fn page_len(size: u64, at: usize) -> usize {
    let left = pieces(size).saturating_sub((at as u64).saturating_mul(PAGE_HASHES as u64));
    usize::try_from(left).map_or(PAGE_HASHES, |left| left.min(PAGE_HASHES))
}

impl Manifest {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.pages.len() * HASH_BYTES);
        bytes.extend_from_slice(self.format.magic());
        bytes.extend_from_slice(&self.size.to_le_bytes());
        bytes.extend(self.pages.iter().flat_map(|page| page.0));
        bytes
    }

    /// `hash`: by which it was kept, and which was found right.
    pub fn decode(hash: Hash, bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let wrong = ManifestError::Manifest(hash);
        let Some((header, pages)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Err(wrong) };
        let Some((magic, size)) = header.split_first_chunk::<8>() else { return Err(wrong) };
        let size = u64::from_le_bytes(size.try_into().map_err(|_| wrong.clone())?);
        let Some(pages) = hashes(pages) else { return Err(wrong) };
        match [Format::Whole, Format::Sliced].into_iter().find(|format| format.magic() == magic) {
            Some(format) if pages.len() == self::pages(size) => Ok(Manifest { format, size, pages }),
            _ => Err(wrong),
        }
    }
}

pub(crate) fn hashes(bytes: &[u8]) -> Option<Vec<Hash>> {
    let (hashes, rest) = bytes.as_chunks::<HASH_BYTES>();
    rest.is_empty().then(|| hashes.iter().map(|hash| Hash(*hash)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_as_it_was_written_and_nothing_else_is_one() {
        let manifest = Manifest { format: Format::Whole, size: 5 << 30, pages: vec![Hash::of(b"a"), Hash::ZEROES] };
        let bytes = manifest.encode();
        assert_eq!(bytes[..16], [&b"ASHLBKP1"[..], &[0, 0, 0, 0x40, 1, 0, 0, 0]].concat());
        let hash = Hash::of(&bytes);
        assert_eq!(Manifest::decode(hash, &bytes), Ok(manifest));
        for damaged in
            [&bytes[..0], &bytes[..40], &bytes[..48], &[&bytes[..], &[0; 32]].concat(), &[b"x", &bytes[1..]].concat()]
        {
            assert_eq!(Manifest::decode(hash, damaged), Err(ManifestError::Manifest(hash)));
        }
    }

    #[test]
    fn hashes_are_read_from_hexadecimal_digits() {
        let hash = Hash::of(b"x");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        for wrong in ["", "12", &"g".repeat(64), &"é".repeat(32), &hash.to_string().to_uppercase()] {
            assert!(wrong.parse::<Hash>().is_err(), "{wrong}");
        }
    }
}
