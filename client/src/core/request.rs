//! Splits a request into parts of one chunk each, and combines their results. A part is created only when there is room
//! for it, so a discard of a whole device needs no more memory than a small one.
//!
//! `queue` holds all requests and schedules them. The functions that it calls for each part are `#[inline]`, because
//! each module is compiled separately.

mod queue;

pub(super) use queue::{Finished, Requests};

use super::data::{join_extents, zero_crcs, zeroes};
use super::layers::{EXTENTS_MAX, PARTS_MAX, Placement, Unwritten, in_no_layer, join_layers};
use super::part::{Part, PartOutput};
use super::sweep::Sweep;
use ashlar_types::{BLOCK_BYTES, BlockError, BlockReply, CHUNK_BYTES, ChunkIndex, Crc, Extent, LayerExtent};
use ashlar_wire::IoKind;
use bytes::Bytes;

/// The most parts in flight for one write-zeroes request that allocates space. Each writes a whole chunk, and no client
/// socket gives them backpressure.
const ZEROES_PARTS_MAX: usize = 8;

#[derive(Debug)]
enum Work {
    Read {
        /// The data of the first part, which is usually the only one.
        first: Vec<Bytes>,
        later: Vec<Vec<Bytes>>,
    },
    Write {
        data: Bytes,
        /// Empty for an encrypted volume, whose checksums cover the ciphertext, and if a codec computes them.
        crcs: Vec<Crc>,
        fills: bool,
    },
    /// `both` is the expected data followed by the new data. The request has one part.
    CompareAndWrite {
        both: Bytes,
        crcs: Vec<Crc>,
    },
    WriteZeroes,
    Zero(Sweep),
    Extents {
        found: Vec<Vec<Extent>>,
    },
    Layers(LayersWork),
}

#[derive(Debug)]
struct LayersWork {
    with_base: bool,
    found: Vec<Vec<LayerExtent>>,
    extents: usize,
    /// The chunks known to be unwritten. `None` if such chunks are looked up in the base, so that none is skipped.
    unwritten: Option<Unwritten>,
    /// The slot of the last skipped range, which can be extended while no other slot follows it.
    skipped: Option<usize>,
    /// How far the window is below [`PARTS_MAX`]. The window shrinks with each query that an earlier reply made
    /// unnecessary, and grows with every other. Otherwise each isolated chunk would cost a whole window of queries for
    /// its empty neighbours.
    window_reduction: u8,
}

impl Work {
    fn writes(&self) -> bool {
        match self {
            Work::Read { .. } | Work::Extents { .. } | Work::Layers(_) => false,
            Work::Write { .. } | Work::CompareAndWrite { .. } | Work::WriteZeroes | Work::Zero(_) => true,
        }
    }
}

#[derive(Debug)]
struct Request {
    tag: u64,
    work: Work,
    offset: u64,
    len: u64,
    /// The bytes for which parts have already been created.
    issued: u64,
    slots: usize,
    outstanding: usize,
    /// Whether the request can issue no further part until one of its parts is answered.
    is_parked: bool,
    /// The number of earlier requests that this one still waits for.
    blockers: u32,
    /// Whether a part of a fill ran while the OSD had small requests from other clients.
    is_busy: bool,
    /// The first error of any part. After it, the request issues no more parts and waits for those in flight.
    error: Option<BlockError>,
}

impl Request {
    /// Creates the next part. [`Request::has_next`] must be true.
    #[inline]
    fn next_part(&mut self, key: u64, placement: Placement) -> Part {
        let found = if let Work::Zero(sweep) = &mut self.work { sweep.take_found() } else { None };
        let (at, left) =
            found.map_or((self.offset + self.issued, self.len - self.issued), |(at, len)| (at, len.into()));
        let (chunk, chunk_bytes) = (chunk_at(at), u64::from(CHUNK_BYTES));
        let within = u32::try_from(at % chunk_bytes).expect("less than a chunk");
        let len = u32::try_from(left).unwrap_or(u32::MAX).min(CHUNK_BYTES - within);
        let (is_layers, with_base) = match &mut self.work {
            Work::Layers(work) => (true, work.with_base),
            Work::Zero(sweep) if found.is_none() => (sweep.ask(chunk, left / chunk_bytes, placement), false),
            _ => (false, false),
        };
        let (kind, crcs, payload) = self.work.content(self.offset, self.issued, within, len);
        let kind = if is_layers { IoKind::Extents } else { kind };
        let slot = self.slots;
        if found.is_none() {
            self.issued += u64::from(len);
        }
        self.slots += 1;
        self.outstanding += 1;
        self.skip_unneeded(placement);
        Part { is_layers, with_base, crcs, payload, ..Part::new((key, slot), kind, chunk, within, len) }
    }

    /// Advances to the next chunk that needs a part (E1 in layers.rs, Z1 in sweep.rs).
    fn skip_unneeded(&mut self, placement: Placement) {
        let chunk_bytes = u64::from(CHUNK_BYTES);
        if let Work::Zero(sweep) = &self.work {
            let (at, end) = (self.offset + self.issued, self.offset + self.len);
            let needed = sweep.first_needed(at / chunk_bytes..end.div_ceil(chunk_bytes), placement);
            self.issued = (needed * chunk_bytes).clamp(at, end) - self.offset;
        }
        let Work::Layers(work) = &mut self.work else { return };
        if work.extents >= EXTENTS_MAX {
            self.len = self.issued;
        }
        let Some(unwritten) = &work.unwritten else { return };
        let (at, end) = (self.offset + self.issued, self.offset + self.len);
        let needed = unwritten.first_outside(at / chunk_bytes..end.div_ceil(chunk_bytes), placement);
        let skipped = (needed * chunk_bytes).clamp(at, end) - at;
        self.issued += skipped;
        if skipped == 0 {
            return;
        }
        match work.skipped.filter(|slot| slot + 1 == self.slots) {
            Some(slot) => work.found[slot].iter_mut().for_each(|extent| extent.len += skipped),
            None => {
                put(&mut work.found, self.slots, vec![in_no_layer(skipped)]);
                work.skipped = Some(self.slots);
                self.slots += 1;
            }
        }
    }

    /// Whether another part can be created now. If not, the request is done or has parts in flight.
    #[inline]
    fn has_next(&self, placement: Placement) -> bool {
        let is_left = self.issued < self.len;
        let has_next = match &self.work {
            Work::Zero(sweep) => {
                let can_advance = is_left && !sweep.awaits(chunk_at(self.offset + self.issued), placement);
                (can_advance || sweep.has_found()) && self.outstanding < PARTS_MAX
            }
            Work::Layers(work) => is_left && self.outstanding + usize::from(work.window_reduction) < PARTS_MAX,
            Work::WriteZeroes => is_left && self.outstanding < ZEROES_PARTS_MAX,
            Work::Read { .. } | Work::Write { .. } | Work::CompareAndWrite { .. } | Work::Extents { .. } => is_left,
        };
        has_next && self.error.is_none()
    }

    #[inline]
    fn settle(&mut self, part: &Part, result: Result<PartOutput, BlockError>, placement: Placement) {
        let slot = part.slot;
        self.outstanding -= 1;
        match (result, &mut self.work) {
            (answer, Work::Zero(sweep)) if part.is_layers => {
                sweep.on_answer(part, answer, placement);
                self.skip_unneeded(placement);
            }
            (Err(error), _) => {
                self.error.get_or_insert(error);
            }
            (Ok(PartOutput::Filled { is_busy }), _) => self.is_busy |= is_busy,
            (Ok(PartOutput::Data(data)), Work::Read { first, .. }) if slot == 0 => *first = data,
            (Ok(PartOutput::Data(data)), Work::Read { later, .. }) => put(later, slot - 1, data),
            (Ok(PartOutput::Extents(extents)), Work::Extents { found }) => put(found, slot, extents),
            (Ok(PartOutput::Layers { extents, next }), Work::Layers(work)) => {
                let was_needless = extents.iter().all(|extent| extent.layer.is_none())
                    && work.unwritten.as_ref().is_some_and(|unwritten| unwritten.contains(part.chunk, placement));
                let step = if was_needless { 1 } else { -1 };
                work.window_reduction = work.window_reduction.saturating_add_signed(step).min(PARTS_MAX as u8 - 1);
                work.extents += extents.len();
                put(&mut work.found, slot, extents);
                if let (Some(next), Some(unwritten)) = (next, &mut work.unwritten) {
                    unwritten.learn(part.chunk, next, placement);
                }
                self.skip_unneeded(placement);
            }
            (Ok(_), _) => {}
        }
    }

    /// A layer query takes no range lock, because it may run for a long time and must not delay writes.
    fn needs_range_lock(&self) -> bool {
        !matches!(self.work, Work::Layers(_))
    }

    #[inline]
    fn is_done(&self) -> bool {
        let has_found = matches!(&self.work, Work::Zero(sweep) if sweep.has_found());
        self.outstanding == 0 && ((self.issued == self.len && !has_found) || self.error.is_some())
    }

    #[inline]
    fn into_result(self) -> Result<BlockReply, BlockError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        Ok(match self.work {
            Work::Read { first, later } if later.is_empty() => BlockReply::Data(first),
            Work::Read { first, later } => BlockReply::Data([first].into_iter().chain(later).flatten().collect()),
            Work::Extents { found } => BlockReply::Extents(join_extents(found)),
            Work::Layers(work) => BlockReply::Layers(join_layers(work.found)),
            Work::Write { fills: true, .. } => BlockReply::Filled { is_busy: self.is_busy },
            Work::Write { .. } | Work::CompareAndWrite { .. } | Work::WriteZeroes | Work::Zero(_) => BlockReply::Done,
        })
    }
}

fn chunk_at(byte: u64) -> ChunkIndex {
    ChunkIndex(u32::try_from(byte / u64::from(CHUNK_BYTES)).expect("within the device, whose size is bounded"))
}

fn put<T: Default>(list: &mut Vec<T>, slot: usize, item: T) {
    if list.len() <= slot {
        list.resize_with(slot + 1, T::default);
    }
    list[slot] = item;
}

impl Work {
    /// Returns the kind, CRCs and payload of the part of `len` bytes that begins `issued` bytes into the request and
    /// `within` bytes into its chunk.
    #[inline]
    fn content(&mut self, start: u64, issued: u64, within: u32, len: u32) -> (IoKind, Vec<Crc>, Bytes) {
        match self {
            Work::Read { .. } => (IoKind::Read, Vec::new(), Bytes::new()),
            Work::Extents { .. } | Work::Layers(_) => (IoKind::Extents, Vec::new(), Bytes::new()),
            Work::Zero(_) => (IoKind::Zero, Vec::new(), Bytes::new()),
            Work::WriteZeroes => (IoKind::Write, zero_crcs(within, len), zeroes(len)),
            Work::CompareAndWrite { both, crcs } => {
                (IoKind::CompareAndWrite, std::mem::take(crcs), std::mem::take(both))
            }
            Work::Write { data, crcs, fills } => {
                let kind = if *fills { IoKind::Fill } else { IoKind::Write };
                if issued == 0 && data.len() == len as usize {
                    return (kind, std::mem::take(crcs), std::mem::take(data));
                }
                let from = usize::try_from(issued).expect("data is in memory");
                let payload = data.slice(from..from + len as usize);
                if crcs.is_empty() {
                    return (kind, Vec::new(), payload);
                }
                // A chunk holds whole blocks, so fragments of one block are never in two parts.
                let block = u64::from(BLOCK_BYTES);
                let first = usize::try_from((start + issued) / block - start / block).expect("data is in memory");
                let count = ashlar_types::BlockRange::covering(within, len).expect("inside its chunk").count();
                (kind, crcs[first..first + usize::from(count)].to_vec(), payload)
            }
        }
    }
}
