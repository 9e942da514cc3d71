//! What is moved: pieces of a disk, with zeroes told apart from data.

use bytes::Bytes;

/// Bytes of a request at most.
pub const PIECE_BYTES: u32 = 1 << 20;
/// Pieces under way at most, and as many more between the thread and the tasks.
pub const WINDOW: usize = 16;
/// Zeroes of this length, aligned to it, are left out.
const GRANULE: usize = 64 << 10;

/// Of a disk. Those of an image come in order and without gaps, unlike those of a diff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Bytes from the beginning of the disk.
    pub offset: u64,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// At most [`PIECE_BYTES`].
    Data(Bytes),
    /// So many bytes.
    Zero(u64),
}

impl Piece {
    /// Bytes.
    pub fn length(&self) -> u64 {
        match &self.content {
            Content::Data(data) => data.len() as u64,
            Content::Zero(len) => *len,
        }
    }
}

/// The piece, with its long runs of zeroes apart.
pub fn split_zeroes(offset: u64, data: &Bytes) -> Vec<Piece> {
    let mut pieces: Vec<Piece> = Vec::new();
    let mut at = 0;
    for run in data.chunks(GRANULE).collect::<Vec<_>>().chunk_by(|a, b| is_zero(a) == is_zero(b)) {
        let len: usize = run.iter().map(|granule| granule.len()).sum();
        let content = if is_zero(run[0]) { Content::Zero(len as u64) } else { Content::Data(data.slice(at..at + len)) };
        pieces.push(Piece { offset: offset + at as u64, content });
        at += len;
    }
    pieces
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_zeroes_are_told_from_data_and_short_ones_are_not() {
        let mut bytes = vec![0; 5 * GRANULE + 100];
        bytes[GRANULE] = 1;
        bytes[3 * GRANULE - 1] = 2;
        let bytes = Bytes::from(bytes);
        let granule = GRANULE as u64;
        let expected = [
            Piece { offset: 7, content: Content::Zero(granule) },
            Piece { offset: 7 + granule, content: Content::Data(bytes.slice(GRANULE..3 * GRANULE)) },
            Piece { offset: 7 + 3 * granule, content: Content::Zero(2 * granule + 100) },
        ];
        assert_eq!(split_zeroes(7, &bytes), expected);
        assert_eq!(split_zeroes(0, &Bytes::new()), []);
    }
}
