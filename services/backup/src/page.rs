//! A page says which objects hold each piece of 4 GiB of a disk.
//!
//! In [`Format::Whole`], it is one hash for each piece. In [`Format::Sliced`], each piece begins with one byte:
//!
//! | byte | what follows |
//! | --- | --- |
//! | 0 | Nothing: the piece is zeroes. |
//! | 1 to 8 | The digest, and so many objects, oldest first: name, length of the index (u16), length of the frames (u32) |
//! | 255 | The hash of a whole, uncompressed piece |

use crate::manifest::{Format, HASH_BYTES, Hash, ManifestError, hashes};
use crate::object::ObjectRef;

/// Bounds the requests that read one piece.
pub const OBJECTS_MAX: usize = 8;
const WHOLE: u8 = 255;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    Zeroes,
    Whole(Hash),
    Sliced {
        /// Identifies the contents, so that an unchanged piece is recognised without reading its objects.
        digest: Hash,
        /// A slice is taken from the last object that has it, and is zeroes if none does.
        objects: Vec<ObjectRef>,
    },
}

impl Piece {
    pub fn objects(&self) -> &[ObjectRef] {
        if let Piece::Sliced { objects, .. } = self { objects } else { &[] }
    }

    /// The names of the files that it needs.
    pub fn names(&self) -> impl Iterator<Item = Hash> {
        let whole = if let Piece::Whole(hash) = self { Some(*hash) } else { None };
        whole.into_iter().chain(self.objects().iter().map(|object| object.name))
    }
}

/// Returns the page in [`Format::Sliced`].
pub fn encode(pieces: &[Piece]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Zeroes => bytes.push(0),
            Piece::Whole(hash) => bytes.extend([WHOLE].iter().chain(hash.as_bytes())),
            Piece::Sliced { digest, objects } => {
                bytes.extend([objects.len() as u8].iter().chain(digest.as_bytes()));
                for object in objects {
                    bytes.extend(object.name.as_bytes());
                    bytes.extend(object.index_bytes.to_le_bytes());
                    bytes.extend(object.frame_bytes.to_le_bytes());
                }
            }
        }
    }
    bytes
}

/// `count` is the number of pieces that the page must have.
pub fn decode(format: Format, hash: Hash, bytes: &[u8], count: usize) -> Result<Vec<Piece>, ManifestError> {
    let whole = |hash| if hash == Hash::ZEROES { Piece::Zeroes } else { Piece::Whole(hash) };
    let pieces = match format {
        Format::Whole => hashes(bytes).map(|hashes| Vec::from_iter(hashes.into_iter().map(whole))),
        Format::Sliced => {
            let mut rest = bytes;
            (0..count).map(|_| take_piece(&mut rest)).collect::<Option<Vec<_>>>().filter(|_| rest.is_empty())
        }
    };
    pieces.filter(|pieces| pieces.len() == count).ok_or(ManifestError::Page(hash))
}

fn take_piece(rest: &mut &[u8]) -> Option<Piece> {
    match take::<1>(rest)? {
        [0] => Some(Piece::Zeroes),
        [WHOLE] => take_hash(rest).map(Piece::Whole),
        [count] if usize::from(count) <= OBJECTS_MAX => {
            let digest = take_hash(rest)?;
            let objects = (0..count).map(|_| {
                let name = take_hash(rest)?;
                ObjectRef::new(name, u16::from_le_bytes(take(rest)?), u32::from_le_bytes(take(rest)?))
            });
            Some(Piece::Sliced { digest, objects: objects.collect::<Option<_>>()? })
        }
        _ => None,
    }
}

pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*first)
}

pub(crate) fn take_hash(rest: &mut &[u8]) -> Option<Hash> {
    take::<HASH_BYTES>(rest).map(Hash::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_as_it_was_written_and_a_cut_or_longer_one_is_refused() {
        let (hash, digest) = (Hash::of(b"a"), Hash::of(b"b"));
        let sliced = Piece::Sliced { digest, objects: vec![ObjectRef::new(hash, 47, 8192).unwrap(); 2] };
        let pieces = [Piece::Zeroes, Piece::Whole(hash), sliced];
        let whole = [[0; HASH_BYTES], *hash.as_bytes()].concat();
        for (format, pieces, bytes, len) in
            [(Format::Whole, &pieces[..2], whole, 64), (Format::Sliced, &pieces[..], encode(&pieces), 143)]
        {
            assert_eq!((bytes.len(), decode(format, hash, &bytes, pieces.len())), (len, Ok(pieces.to_vec())));
            let longer = [&bytes[..], &[0]].concat();
            for wrong in (0..len).map(|end| &bytes[..end]).chain([&longer[..]]) {
                assert_eq!(decode(format, hash, wrong, pieces.len()), Err(ManifestError::Page(hash)));
            }
        }
    }
}
