//! One batch of the log in memory: its records, its data, and what follows once it is durable.
//! The log reuses batches with their buffers, because at queue depth 1 every write has a batch of its own.

use super::api::Token;
use super::delta::FreedRun;
use crate::DiskOp;
use crate::format::log_batch::{BatchHeader, HEADER_BYTES, padded};
use crate::format::{BlockAddr, Identity, PAGE_BYTES, Run};
use ashlar_types::{Crc, aligned_payload};
use bytes::{Bytes, BytesMut};

/// The size of a new buffer: enough for about 37 writes of one block.
const FIRST_BYTES: usize = 2 * PAGE_BYTES;
/// A batch whose lists have grown longer is not reused, so that a burst leaves no memory behind.
const REUSED_ITEMS_MAX: usize = 256;
/// Adjacent blocks share one device write, up to 1 MiB.
const WRITE_BLOCKS_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Room for the header, then the records. Empty once the batch is sealed.
    pub bytes: BytesMut,
    /// The buffer while the device has it, kept for reuse.
    sealed: Option<Bytes>,
    /// Whether an operation waits for this batch.
    pub is_awaited: bool,
    pub records: u32,
    pub tokens: Vec<Token>,
    pub data: BatchData,
    /// Blocks that its records free.
    pub released: Vec<FreedRun>,
}

impl Batch {
    /// Readies a new or durable batch for records.
    pub(super) fn open(&mut self) {
        assert!(self.tokens.is_empty() && self.released.is_empty() && self.data.0.is_empty(), "it was settled");
        let unshared = self.sealed.take().and_then(|bytes| bytes.try_into_mut().ok());
        self.bytes = unshared.unwrap_or_else(|| aligned_payload(FIRST_BYTES));
        self.bytes.resize(HEADER_BYTES, 0);
        self.is_awaited = false;
        self.records = 0;
    }

    pub(super) fn is_worth_reusing(&self) -> bool {
        self.tokens.capacity().max(self.released.capacity()).max(self.data.0.capacity()) <= REUSED_ITEMS_MAX
    }

    /// Counts a record that was encoded into `bytes`.
    #[inline]
    pub(super) fn added(&mut self, token: Option<Token>, released: &mut Vec<FreedRun>) {
        self.added_lazily(released);
        self.is_awaited = true;
        if let Some(token) = token {
            self.tokens.push(token);
        }
    }

    /// Counts a record that is no reason to send the batch.
    #[inline]
    pub(super) fn added_lazily(&mut self, released: &mut Vec<FreedRun>) {
        self.records += 1;
        if !released.is_empty() {
            self.released.append(released);
        }
    }

    /// Adds the token of an operation that needed no record. It completes with the operations before it.
    pub(super) fn add_token(&mut self, token: Token) {
        self.tokens.push(token);
        self.is_awaited = true;
    }

    /// Returns the padded, aligned bytes for the ring, and their CRC.
    pub(super) fn seal(&mut self, header: &BatchHeader, identity: Identity) -> (Bytes, Crc) {
        let mut bytes = std::mem::take(&mut self.bytes);
        let len = padded(bytes.len());
        if bytes.capacity() < len || !(bytes.as_ptr() as usize).is_multiple_of(PAGE_BYTES) {
            let outgrown = std::mem::replace(&mut bytes, aligned_payload(len));
            bytes.extend_from_slice(&outgrown);
        }
        bytes.resize(len, 0);
        let crc = header.seal(&mut bytes, identity);
        let bytes = bytes.freeze();
        self.sealed = (len <= FIRST_BYTES).then(|| bytes.clone());
        (bytes, crc)
    }
}

/// Blocks that go to the disk together, sorted by address.
#[derive(Debug, Default)]
pub(super) struct BatchData(Vec<(Run, Bytes)>);

impl BatchData {
    /// Adds a payload that fills these runs.
    pub(super) fn add(&mut self, runs: &[Run], mut payload: Bytes) {
        for run in runs {
            let len = run.bytes() as usize;
            let piece = if len == payload.len() { std::mem::take(&mut payload) } else { payload.split_to(len) };
            // The allocator mostly hands out rising addresses.
            if self.0.last().is_none_or(|(last, _)| last.first < run.first) {
                self.0.push((*run, piece));
            } else {
                self.0.insert(self.0.partition_point(|(other, _)| other.first < run.first), (*run, piece));
            }
        }
        assert!(payload.is_empty(), "a payload fills its blocks");
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn blocks(&self) -> u64 {
        self.0.iter().map(|(run, _)| u64::from(run.count)).sum()
    }

    pub(super) fn get(&self, addr: BlockAddr) -> Option<Bytes> {
        if addr < self.0.first()?.0.first || addr.0 >= self.0.last()?.0.end() {
            return None;
        }
        let (run, bytes) = &self.0[self.0.partition_point(|(run, _)| run.first <= addr) - 1];
        let from = (addr.0 - run.first.0) as usize * PAGE_BYTES;
        (from < bytes.len()).then(|| bytes.slice(from..from + PAGE_BYTES))
    }

    /// The pieces of each device write.
    pub(super) fn extents(&self) -> impl Iterator<Item = &[(Run, Bytes)]> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            let (mut extent, mut pieces) = (rest.first()?.0, 1);
            while let Some((next, _)) = rest.get(pieces)
                && next.first.0 == extent.end()
                && extent.count + next.count <= WRITE_BLOCKS_MAX
            {
                extent.count += next.count;
                pieces += 1;
            }
            rest.split_off(..pieces)
        })
    }

    pub(super) fn writes(&self, through: bool) -> impl Iterator<Item = DiskOp> {
        self.extents().map(move |pieces| {
            let data = pieces.iter().map(|(_, bytes)| bytes.clone()).collect();
            DiskOp::Write { at: pieces[0].0.first.byte_offset(), data, through }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{ClusterId, OsdId};

    fn seal(batch: &mut Batch, records: &[u8]) -> Bytes {
        batch.open();
        batch.bytes.extend_from_slice(records);
        let used = batch.bytes.len() as u32;
        let header = BatchHeader { seq: 1, position: 0, flushed: 0, checkpoint: 0, previous: Crc(0), records: 1, used };
        batch.seal(&header, Identity { cluster: ClusterId(1), osd: OsdId(1) }).0
    }

    #[test]
    fn a_buffer_is_reused_only_when_the_device_has_let_go_and_keeps_nothing() {
        let mut batch = Batch::default();
        let held = seal(&mut batch, &[1; 10]);
        let dropped = seal(&mut batch, &[2; 5000]).as_ptr();
        assert_ne!(dropped, held.as_ptr());
        let again = seal(&mut batch, &[1; 10]);
        assert_eq!((again.as_ptr(), &again), (dropped, &held));
    }

    #[test]
    fn blocks_are_found_and_joined_in_whatever_order_they_come() {
        let block = |addr: BlockAddr| addr.0.to_le_bytes().repeat(PAGE_BYTES / 8);
        let runs = [(20, 2), (10, 1), (22, 254), (276, 1), (11, 3)];
        let runs = runs.map(|(first, count)| Run { first: BlockAddr(first), count });
        let addrs: Vec<BlockAddr> = runs.iter().flat_map(|run| run.blocks()).collect();
        let mut data = BatchData::default();
        data.add(&runs, addrs.iter().copied().flat_map(block).collect());
        for addr in (0..300).map(BlockAddr) {
            assert_eq!(data.get(addr), addrs.contains(&addr).then(|| block(addr).into()), "{addr}");
        }
        let extents: Vec<_> = data.extents().map(|pieces| (pieces[0].0.first.0, pieces.len())).collect();
        assert_eq!(extents, [(10, 2), (20, 2), (276, 1)]);
    }
}
