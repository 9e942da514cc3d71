//! A page is the part of a difference that travels as one message: a header in postcard, then the data in zstd or raw.

use ashlar_types::mirror::{Cursor, MirrorId, PointId};
use ashlar_types::{BLOCK_BYTES, Crc};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The data of one page, before compression.
pub const PAGE_BYTES_MAX: u64 = 1 << 20;
/// Bounds the memory for the runs of a page that a peer sends.
const HEADER_BYTES_MAX: u64 = 64 << 10;
const ZSTD_LEVEL: i32 = 1;
/// About so many bytes of a page decide whether it is worth compressing.
const SAMPLE_BYTES: usize = 4096;

/// The blocks that turn one point into another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub mirror: MirrorId,
    /// `None` stands for empty volumes.
    pub base: Option<PointId>,
    pub point: PointId,
}

/// A changed range of a volume, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub offset: u64,
    pub len: u64,
    pub is_zero: bool,
}

/// All changes from `start` to `end`, within the member `start.member`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub start: Cursor,
    pub end: Cursor,
    pub runs: Vec<Run>,
    /// The contents of the runs that are not zero, in order.
    pub data: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("a page from the peer is malformed")]
    Malformed,
    #[error("a page from the peer does not match its checksum")]
    Checksum,
    #[error("a page from the peer is out of sequence or outside the volume")]
    Misplaced,
}

#[derive(Serialize, Deserialize)]
struct Header {
    start: Cursor,
    end: Cursor,
    runs: Vec<Run>,
    is_compressed: bool,
    checksum: u32,
}

impl Page {
    /// Appends the page to `message`.
    pub fn encode(&self, of: Difference, mut message: Vec<u8>) -> Vec<u8> {
        let checksum = self.checksum(of);
        let compressed = compress(&self.data);
        let (runs, is_compressed) = (self.runs.clone(), compressed.is_some());
        let header = Header { start: self.start, end: self.end, runs, is_compressed, checksum };
        postcard::to_extend(&header, &mut message).expect("numbers always encode");
        message.extend_from_slice(compressed.as_deref().unwrap_or(&self.data));
        message
    }

    pub fn decode(of: Difference, message: &Bytes) -> Result<Page, PageError> {
        if message.len() as u64 > HEADER_BYTES_MAX + PAGE_BYTES_MAX {
            return Err(PageError::Malformed);
        }
        let (header, rest): (Header, _) = postcard::take_from_bytes(message).map_err(|_| PageError::Malformed)?;
        let len = header.runs.iter().filter(|run| !run.is_zero).map(|run| run.len).fold(0, u64::saturating_add);
        if len > PAGE_BYTES_MAX {
            return Err(PageError::Malformed);
        }
        let data = match header.is_compressed {
            true => zstd::bulk::decompress(rest, len as usize).map_err(|_| PageError::Malformed)?.into(),
            false => message.slice_ref(rest),
        };
        if data.len() as u64 != len {
            return Err(PageError::Malformed);
        }
        let page = Page { start: header.start, end: header.end, runs: header.runs, data };
        if page.checksum(of) == header.checksum { Ok(page) } else { Err(PageError::Checksum) }
    }

    /// Covers the uncompressed data and where it belongs, so that a page of another transfer fails it too.
    fn checksum(&self, of: Difference) -> u32 {
        let place = postcard::to_vec(&(of, self.start, self.end, &self.runs)).expect("numbers always encode");
        Crc::of(&self.data).append(&place).0
    }

    /// Each run with its data, or with `None` for zeroes.
    pub fn contents(&self) -> impl Iterator<Item = (Run, Option<Bytes>)> + '_ {
        let mut rest = self.data.clone();
        self.runs.iter().map(move |run| (*run, (!run.is_zero).then(|| rest.split_to(run.len as usize))))
    }
}

/// Returns `None` unless that makes the data shorter.
fn compress(data: &[u8]) -> Option<Vec<u8>> {
    if looks_random(data) {
        return None;
    }
    zstd::bulk::compress(data, ZSTD_LEVEL).ok().filter(|bytes| bytes.len() < data.len())
}

/// Whether a sample has about as many pairs of equal bytes as ciphertext would. It takes the same places in every block,
/// so that it also notices blocks that repeat.
pub(crate) fn looks_random(data: &[u8]) -> bool {
    let step = (data.len() / SAMPLE_BYTES) | 1;
    let (mut counts, mut pairs) = ([0u64; 256], 0);
    for byte in data.chunks(BLOCK_BYTES as usize).flat_map(|block| block.iter().step_by(step)) {
        pairs += counts[usize::from(*byte)];
        counts[usize::from(*byte)] += 1;
    }
    let sampled: u64 = counts.iter().sum();
    // This is both the mean and, nearly, the variance.
    let expected = sampled * sampled.saturating_sub(1) / 2 / 256;
    pairs.abs_diff(expected) <= 4 * expected.isqrt()
}
