//! An object holds some *slices* of one piece: an index with their hashes, followed by their data in frames.
//!
//! The index has the magic `ASHLIDX`, the number of slices (u16), the number (u16) and hash of each slice in rising
//! order, and the stored length of each frame (u32). Integers are little-endian. A slice with [`Hash::ZEROES`] has no
//! data. A *frame* has the next 16 slices that have: as one zstd frame, or as they are if that would not be shorter.
//!
//! An object is named after its index, which fixes its contents and its length. An index has an odd length, so no piece
//! that a guest writes can get the same name.

use crate::is_zero;
use crate::manifest::{HASH_BYTES, Hash, PIECE_BYTES};
use crate::page::{take, take_hash};
use bytes::Bytes;
use std::ops::Range;

/// A database's page, and the least that BLAKE3 hashes at full speed with AVX2.
pub const SLICE_BYTES: usize = 8192;
const FRAME_SLICES: usize = 16;
const MAGIC: [u8; 7] = *b"ASHLIDX";
const ZSTD_LEVEL: i32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectRef {
    pub name: Hash,
    pub(crate) index_bytes: u16,
    pub(crate) frame_bytes: u32,
}

impl ObjectRef {
    /// `None` if no piece can need so many bytes.
    pub(crate) fn new(name: Hash, index_bytes: u16, frame_bytes: u32) -> Option<ObjectRef> {
        (frame_bytes as usize <= PIECE_BYTES).then_some(ObjectRef { name, index_bytes, frame_bytes })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// By rising number.
    pub(crate) slices: Vec<(u16, Hash)>,
    frames: Vec<u32>,
}

/// The bytes of a slice in a piece of `piece_len` bytes.
fn range(number: u16, piece_len: usize) -> Range<usize> {
    let start = usize::from(number) * SLICE_BYTES;
    start..piece_len.min(start + SLICE_BYTES)
}

fn hash_slice(slice: &[u8]) -> Hash {
    if is_zero(slice) { Hash::ZEROES } else { Hash::of(slice) }
}

pub fn hash_slices(piece: &[u8]) -> Vec<Hash> {
    piece.chunks(SLICE_BYTES).map(hash_slice).collect()
}

/// Identifies a piece by the hashes of all its slices.
pub(crate) fn digest(slices: &[Hash]) -> Hash {
    Hash::of(&Vec::from_iter(slices.iter().flat_map(Hash::as_bytes).copied()))
}

/// Whether a sample of the bytes is as evenly spread as ciphertext. Letting zstd find that out would add a third to the
/// CPU time of a backup.
fn looks_random(slice: &[u8]) -> bool {
    // 256 random bytes have 128 equal pairs, with a standard deviation of 11.
    const PAIRS_MAX: u32 = 200;
    let (mut counts, mut pairs) = ([0u16; 256], 0);
    for byte in slice.iter().step_by(31).take(256) {
        pairs += u32::from(counts[usize::from(*byte)]);
        counts[usize::from(*byte)] += 1;
    }
    slice.len() == SLICE_BYTES && pairs <= PAIRS_MAX
}

/// Packs these slices of a piece. The frames have `spare` bytes of unused capacity.
pub fn pack(piece: &[u8], slices: Vec<(u16, Hash)>, spare: usize) -> (Index, Vec<u8>) {
    let with_data = slices.iter().filter(|(_, hash)| *hash != Hash::ZEROES);
    let with_data = Vec::from_iter(with_data.map(|(number, _)| &piece[range(*number, piece.len())]));
    let (mut stored, mut frames) = (Vec::with_capacity(with_data.len() * SLICE_BYTES + spare), Vec::new());
    let mut compressor = None;
    for frame in with_data.chunks(FRAME_SLICES) {
        let start = stored.len();
        frame.iter().for_each(|slice| stored.extend_from_slice(slice));
        if !frame.iter().all(|slice| looks_random(slice))
            && let Ok(compressor) = compressor.get_or_insert_with(|| zstd::bulk::Compressor::new(ZSTD_LEVEL))
            && let Ok(compressed) = compressor.compress(&stored[start..])
            && compressed.len() < stored.len() - start
        {
            stored.truncate(start);
            stored.extend_from_slice(&compressed);
        }
        frames.push((stored.len() - start) as u32);
    }
    (Index { slices, frames }, stored)
}

impl Index {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(9 + self.slices.len() * (2 + HASH_BYTES) + self.frames.len() * 4);
        bytes.extend(MAGIC);
        bytes.extend((self.slices.len() as u16).to_le_bytes());
        for (number, hash) in &self.slices {
            bytes.extend(number.to_le_bytes());
            bytes.extend(hash.as_bytes());
        }
        bytes.extend(self.frames.iter().flat_map(|len| len.to_le_bytes()));
        bytes
    }

    /// `None` unless it is the index of an object that fits a piece of this length.
    pub fn decode(mut bytes: &[u8], piece_len: usize) -> Option<Index> {
        let rest = &mut bytes;
        take(rest).filter(|magic| *magic == MAGIC)?;
        let slices =
            (0..u16::from_le_bytes(take(rest)?)).map(|_| Some((u16::from_le_bytes(take(rest)?), take_hash(rest)?)));
        let mut index = Index { slices: slices.collect::<Option<_>>()?, frames: Vec::new() };
        let frames = (0..index.with_data().count().div_ceil(FRAME_SLICES)).map(|_| take(rest).map(u32::from_le_bytes));
        index.frames = frames.collect::<Option<_>>()?;
        let is_sound = rest.is_empty()
            && index.slices.is_sorted_by(|a, b| a.0 < b.0)
            && index.slices.iter().all(|(number, _)| !range(*number, piece_len).is_empty());
        is_sound.then_some(index)
    }

    pub(crate) fn with_data(&self) -> impl Iterator<Item = &(u16, Hash)> {
        self.slices.iter().filter(|(_, hash)| *hash != Hash::ZEROES)
    }

    /// Puts its hashes among those of all slices of a piece.
    pub(crate) fn overlay(&self, hashes: &mut [Hash]) {
        for (number, hash) in &self.slices {
            hashes[usize::from(*number)] = *hash;
        }
    }

    /// Returns the slices that have data, one after the other. `None` if a frame expands to another length than that of
    /// its slices, or a slice has another hash.
    pub fn unpack(&self, stored: Bytes, piece_len: usize) -> Option<Bytes> {
        let lengths = Vec::from_iter(self.with_data().map(|(number, _)| range(*number, piece_len).len()));
        let expanded = Vec::from_iter(lengths.chunks(FRAME_SLICES).map(|frame| frame.iter().sum::<usize>()));
        if self.frames.iter().map(|len| u64::from(*len)).sum::<u64>() != stored.len() as u64 {
            return None;
        }
        let data = match self.frames.iter().zip(&expanded).all(|(stored, len)| *stored as usize == *len) {
            true => stored,
            false => self.expand(&stored, &expanded)?.into(),
        };
        data.chunks(SLICE_BYTES)
            .zip(self.with_data())
            .all(|(slice, (_, hash))| Hash::of(slice) == *hash)
            .then_some(data)
    }

    fn expand(&self, mut stored: &[u8], lengths: &[usize]) -> Option<Vec<u8>> {
        let (mut data, mut decompressor) = (vec![0; lengths.iter().sum()], zstd::bulk::Decompressor::new().ok()?);
        let mut rest = &mut data[..];
        for (stored_len, len) in self.frames.iter().zip(lengths) {
            let (frame, target) = (stored.split_off(..*stored_len as usize)?, rest.split_off_mut(..*len)?);
            if frame.len() == *len {
                target.copy_from_slice(frame);
            } else {
                // The target's length is all the memory that a frame can make this use.
                decompressor.decompress_to_buffer(frame, target).ok().filter(|expanded| expanded == len)?;
            }
        }
        Some(data)
    }
}

/// Builds a piece from unpacked objects, oldest first.
pub fn assemble(objects: &[(Index, Bytes)], piece_len: usize) -> Bytes {
    if let [(_, data)] = objects
        && data.len() == piece_len
    {
        return data.clone();
    }
    let mut piece = vec![0; piece_len];
    for (index, data) in objects {
        let mut data = data.chunks(SLICE_BYTES);
        for (number, hash) in &index.slices {
            let target = &mut piece[range(*number, piece_len)];
            match (*hash != Hash::ZEROES).then(|| data.next()).flatten() {
                Some(slice) => target.copy_from_slice(slice),
                None => target.fill(0),
            }
        }
    }
    piece.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        bytes
    }

    fn packed(piece: &[u8]) -> (Index, Bytes) {
        let (index, stored) = pack(piece, (0..).zip(hash_slices(piece)).collect(), 0);
        assert_eq!(Index::decode(&index.encode(), piece.len()).as_ref(), Some(&index));
        (index, stored.into())
    }

    #[test]
    fn noise_is_stored_as_it_is_and_text_beside_it_is_compressed() {
        let mut piece = noise(40 * SLICE_BYTES + 512);
        assert!(piece.chunks(SLICE_BYTES).take(40).all(looks_random));
        assert_eq!(packed(&piece).1, piece);
        piece[..SLICE_BYTES].fill(0);
        piece[20 * SLICE_BYTES..][..SLICE_BYTES].fill(b'x');
        let (index, stored) = packed(&piece);
        assert!(stored.len() < 38 * SLICE_BYTES + 1024, "{}", stored.len());
        assert_eq!(index.encode().len() % 2, 1);
        let data = index.unpack(stored, piece.len()).unwrap();
        assert_eq!(assemble(&[(index, data)], piece.len()), piece);
    }

    #[test]
    fn a_frame_that_expands_to_more_or_less_than_its_slices_is_refused() {
        let (mut index, _) = packed(&[7; SLICE_BYTES]);
        for (len, is_right) in
            [(SLICE_BYTES, true), (SLICE_BYTES - 1, false), (SLICE_BYTES + 1, false), (64 << 20, false)]
        {
            let frame = zstd::bulk::compress(&vec![7; len], 1).unwrap();
            index.frames = vec![frame.len() as u32];
            assert_eq!(index.unpack(frame.into(), SLICE_BYTES).is_some(), is_right, "{len}");
        }
    }

    #[test]
    fn no_damage_to_an_object_gives_other_data() {
        let piece = [b"0123456789abcdef".repeat(1024), noise(512)].concat();
        let (index, stored) = packed(&piece);
        for at in 0..stored.len() {
            let mut flipped = stored.to_vec();
            flipped[at] ^= 1;
            assert!(index.unpack(flipped.into(), piece.len()).is_none_or(|data| data == piece));
            assert_eq!(index.unpack(stored.slice(..at), piece.len()), None);
        }
        assert_eq!(Index::decode(&index.encode(), 2 * SLICE_BYTES), None, "a slice lies beyond the piece");
    }
}
