//! Reads a linked clone's unwritten ranges from the same offsets of its base, the clone's parent
//! (docs/internals/replication.md#layers-and-jobs). To this core the base is another disk: the shell reads it, and the
//! part continues when the result arrives.
//!
//! B1: a base never changes, so it may be read after the clone's own reply. That reply fixes the time of the read.
//! B2: beyond the end of its base, a clone reads as zeroes.
//! B3: a base is gone ([`BlockError::Fenced`]) only when it is no longer needed: the clone was flattened, and its PGs
//!     refuse sessions that do not know this. So the part is retried once at the clone's own PG.
//! B4: where the clone is probably unwritten (hint.rs), the base is prefetched in parallel with the read from the
//!     clone's PG, which B1 allows. The prefetch is used only for ranges that the PG reports as unwritten, whichever
//!     reply arrives first. A failed prefetch is ignored and the base is read again if needed, so that B3 applies only
//!     to a read that was issued after the clone's own reply.
//! B5: a prefetch ends with its part, so there is at most one, of up to [`PREFETCH_BYTES_MAX`], per part in flight.

use super::ClientAction;
use super::clone_map::CloneMap;
use super::data::{join_extents, zeroes};
use super::hint::Hints;
use super::layers::{below, in_no_layer, join_layers};
use super::part::{Part, PartOutput, ReadKind};
use ashlar_types::control::BaseLayer;
use ashlar_types::{BLOCK_BYTES, BlockError, BlockOp, BlockReply, CHUNK_BYTES, Extent, OpNumber, Tick};
use ashlar_wire::IoKind;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

/// A longer part waits for the clone's own reply. For large reads the round trip matters less, and a wasted prefetch
/// costs more.
const PREFETCH_BYTES_MAX: u32 = 128 << 10;

/// A range of a reading part, which comes either from the clone or from its base.
#[derive(Debug)]
pub(super) enum Segment {
    Own(PartOutput),
    /// An unwritten range. `offset` is relative to the chunk.
    Base {
        offset: u32,
        len: u32,
    },
}

/// The result for a part whose reads from the base have all completed.
#[derive(Debug)]
pub(super) enum Fetched {
    /// A reading part with its complete output.
    Read(Part, Result<PartOutput, BlockError>),
    /// The base's whole blocks, in order, for those that a write covers only partly.
    Write(OpNumber, Result<Vec<Bytes>, BlockError>),
}

#[derive(Debug)]
enum Requester {
    Read(Part),
    Write(OpNumber),
}

/// A part that waits for replies from the base.
#[derive(Debug)]
struct WaitingPart {
    requester: Requester,
    /// The output of each segment, in order; `None` while its reply is outstanding.
    outputs: Vec<Option<PartOutput>>,
    error: Option<BlockError>,
}

/// An outstanding request to the base.
#[derive(Debug)]
struct BaseRequest {
    /// The key of the waiting part.
    waiting: u64,
    index: usize,
    /// The bytes requested (`inside`), and those to append beyond the end of the base (`beyond`, B2).
    inside: u32,
    beyond: u32,
}

/// A speculative read of the base, issued together with the read of the clone (B4).
#[derive(Debug)]
struct Prefetch {
    chunk: u64,
    offset: u32,
    len: u32,
    /// Bytes beyond the end of the base (B2).
    beyond: u32,
    state: PrefetchState,
}

#[derive(Debug)]
enum PrefetchState {
    /// Neither the clone nor the base has answered.
    Pending,
    /// The data of the whole range.
    Fetched(Vec<Bytes>),
    Failed,
    /// The clone has replied and needs the data. Each segment of the waiting part is given as its index, its offset in
    /// the chunk and its length.
    Needed {
        waiting: u64,
        segments: Vec<(usize, u32, u32)>,
    },
}

#[derive(Debug)]
pub(super) struct Base {
    layer: Option<BaseLayer>,
    next_key: u64,
    waiting: BTreeMap<u64, WaitingPart>,
    requests: BTreeMap<u64, BaseRequest>,
    prefetches: BTreeMap<u64, Prefetch>,
    hints: Hints,
    pub(super) map: CloneMap,
}

impl Base {
    pub(super) fn new(layer: Option<BaseLayer>) -> Base {
        let (waiting, requests, prefetches) = Default::default();
        Base { layer, next_key: 0, waiting, requests, prefetches, hints: Hints::default(), map: CloneMap::default() }
    }

    /// Forgets all waiting parts. Replies that arrive later are ignored.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.requests.clear();
        self.prefetches.clear();
        self.hints.clear();
        self.map.clear();
    }

    /// Switches to another base, and returns the parts that were reading the old one.
    pub(super) fn replace(&mut self, layer: Option<BaseLayer>) -> Vec<Part> {
        self.map.clear();
        let map = std::mem::take(&mut self.map);
        let old = std::mem::replace(self, Base { next_key: self.next_key, map, ..Base::new(layer) });
        let read = |waiting: WaitingPart| if let Requester::Read(part) = waiting.requester { Some(part) } else { None };
        old.waiting.into_values().filter_map(read).collect()
    }

    fn key(&mut self) -> u64 {
        self.next_key += 1;
        self.next_key
    }

    /// See [`CloneMap::on_read`].
    pub(super) fn consult_map(&mut self, now: Tick, part: &Part) -> (bool, Option<Part>) {
        if part.kind != IoKind::Read || part.lost_base || part.prefetch.is_some() {
            return (false, None);
        }
        self.map.on_read(now, part, self.hints.expects_nothing(part.chunk))
    }

    /// Starts a prefetch for a part that is about to be sent, if the clone is probably unwritten there (B4).
    pub(super) fn prefetch(&mut self, part: &mut Part, actions: &mut Vec<ClientAction>) {
        let may_prefetch = part.kind == IoKind::Read && part.prefetch.is_none() && !part.lost_base;
        if !may_prefetch || part.len > PREFETCH_BYTES_MAX || !self.hints.expects_nothing(part.chunk) {
            return;
        }
        let (chunk, offset, len) = (u64::from(part.chunk.0), part.offset, part.len);
        let (at, inside) = self.inside(chunk, offset, len);
        if inside == 0 {
            return;
        }
        let key = self.key();
        self.prefetches
            .insert(key, Prefetch { chunk, offset, len, beyond: len - inside, state: PrefetchState::Pending });
        part.prefetch = Some(key);
        actions.push(ClientAction::ReadBase { key, op: BlockOp::Read { offset: at, len: inside } });
    }

    /// Records that the clone answered a part without needing the base.
    pub(super) fn on_clone_reply(&mut self, part: &mut Part, succeeded: bool) {
        if self.layer.is_none() || part.kind != IoKind::Read {
            return;
        }
        let prefetch = part.prefetch.take().and_then(|key| self.prefetches.remove(&key));
        if succeeded {
            self.hints.learn(part.chunk, false, prefetch.is_some());
        }
    }

    /// Completes a reading part, either now or when the base has replied.
    pub(super) fn complete(
        &mut self,
        mut part: Part,
        segments: Vec<Segment>,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Fetched> {
        let (key, chunk, read_kind) = (self.key(), u64::from(part.chunk.0), part.read_kind());
        let prefetch = part.prefetch.take().and_then(|prefetch| self.prefetches.remove_entry(&prefetch));
        if part.kind == IoKind::Read {
            self.hints.learn(part.chunk, true, prefetch.is_some());
        }
        let mut outputs = Vec::with_capacity(segments.len());
        let mut needed = Vec::new();
        for (index, segment) in segments.into_iter().enumerate() {
            let (offset, len) = match segment {
                Segment::Own(output) => {
                    outputs.push(Some(output));
                    continue;
                }
                Segment::Base { offset, len } => (offset, len),
            };
            outputs.push(match prefetch.as_ref().map(|(_, prefetch)| (prefetch.offset, &prefetch.state)) {
                Some((start, PrefetchState::Fetched(pieces))) => {
                    Some(PartOutput::Data(slice(pieces, offset - start, len)))
                }
                Some((_, PrefetchState::Pending)) => {
                    needed.push((index, offset, len));
                    None
                }
                _ => self.request((key, index), read_kind, (chunk, offset, len), actions),
            });
        }
        if let Some((prefetch_key, prefetch)) = prefetch
            && !needed.is_empty()
        {
            let state = PrefetchState::Needed { waiting: key, segments: needed };
            self.prefetches.insert(prefetch_key, Prefetch { state, ..prefetch });
        }
        self.wait(key, WaitingPart { requester: Requester::Read(part), outputs, error: None })
    }

    /// Gets the blocks that a write covers only partly, or that it compares.
    pub(super) fn fetch(&mut self, number: OpNumber, part: &Part, actions: &mut Vec<ClientAction>) -> Option<Fetched> {
        let (key, chunk) = (self.key(), u64::from(part.chunk.0));
        let mut outputs = Vec::new();
        for block in blocks_from_base(part) {
            let index = outputs.len();
            outputs.push(self.request((key, index), ReadKind::Data, (chunk, block, BLOCK_BYTES), actions));
        }
        self.wait(key, WaitingPart { requester: Requester::Write(number), outputs, error: None })
    }

    /// Returns a range's offset in the base, and how many of its bytes lie inside the base (B2).
    fn inside(&self, chunk: u64, offset: u32, len: u32) -> (u64, u32) {
        let size = self.layer.map_or(0, |layer| layer.size);
        let at = chunk * u64::from(CHUNK_BYTES) + u64::from(offset);
        (at, u32::try_from(size.saturating_sub(at)).unwrap_or(u32::MAX).min(len))
    }

    /// Requests a range from the base, or returns the output at once if the range lies beyond the base's end.
    fn request(
        &mut self,
        (waiting, index): (u64, usize),
        read_kind: ReadKind,
        (chunk, offset, len): (u64, u32, u32),
        actions: &mut Vec<ClientAction>,
    ) -> Option<PartOutput> {
        let (at, inside) = self.inside(chunk, offset, len);
        if inside == 0 {
            return Some(zero_output(read_kind, len));
        }
        let key = self.key();
        self.requests.insert(key, BaseRequest { waiting, index, inside, beyond: len - inside });
        let op = match read_kind {
            ReadKind::Data => BlockOp::Read { offset: at, len: inside },
            ReadKind::Extents => BlockOp::Extents { offset: at, len: u64::from(inside) },
            ReadKind::Layers => BlockOp::Layers { offset: at, len: u64::from(inside), with_base: true, above: None },
        };
        actions.push(ClientAction::ReadBase { key, op });
        None
    }

    fn wait(&mut self, key: u64, waiting: WaitingPart) -> Option<Fetched> {
        if waiting.outputs.iter().any(Option::is_none) {
            self.waiting.insert(key, waiting);
            return None;
        }
        Some(waiting.finish())
    }

    /// Handles a reply from the base, and returns the part that it completes, if any.
    pub(super) fn on_reply(
        &mut self,
        key: u64,
        result: Result<BlockReply, BlockError>,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Fetched> {
        if self.prefetches.contains_key(&key) {
            return self.on_prefetched(key, result, actions);
        }
        let BaseRequest { waiting: of, index, inside, beyond } = self.requests.remove(&key)?;
        let waiting = self.waiting.get_mut(&of)?;
        let output = match result {
            Ok(BlockReply::Data(mut pieces)) => {
                if beyond > 0 {
                    pieces.push(zeroes(beyond));
                }
                PartOutput::Data(pieces)
            }
            Ok(BlockReply::Extents(mut extents)) => {
                // It is always safe to report the undescribed rest as allocated.
                let described = extents.iter().map(|extent| extent.len).sum::<u64>();
                let undescribed = u64::from(inside).saturating_sub(described);
                if undescribed > 0 {
                    extents.push(Extent { len: undescribed, allocated: true, zero: false });
                }
                if beyond > 0 {
                    extents.push(hole(beyond));
                }
                PartOutput::Extents(extents)
            }
            Ok(BlockReply::Layers(mut extents)) => {
                let described = extents.iter().map(|extent| extent.len).sum::<u64>();
                if described < u64::from(inside) {
                    let detail = "the clone's parent reported the status of fewer bytes than requested".to_owned();
                    waiting.error.get_or_insert(BlockError::Medium { detail });
                }
                if beyond > 0 {
                    extents.push(in_no_layer(beyond.into()));
                }
                let above = if let Requester::Read(part) = &waiting.requester { part.layers_above } else { 0 };
                PartOutput::Layers { extents: below(above, extents), next: None }
            }
            Ok(BlockReply::Done | BlockReply::Filled { .. }) => unreachable!("a base is only read"),
            Err(error) => {
                waiting.error.get_or_insert(error);
                PartOutput::Done
            }
        };
        waiting.outputs[index] = Some(output);
        self.finish_if_complete(of)
    }

    fn finish_if_complete(&mut self, key: u64) -> Option<Fetched> {
        if self.waiting.get(&key)?.outputs.iter().any(Option::is_none) {
            return None;
        }
        self.waiting.remove(&key).map(WaitingPart::finish)
    }

    /// Handles the base's reply to a prefetch.
    fn on_prefetched(
        &mut self,
        key: u64,
        result: Result<BlockReply, BlockError>,
        actions: &mut Vec<ClientAction>,
    ) -> Option<Fetched> {
        let prefetch = self.prefetches.get_mut(&key)?;
        let fetched = prefetch.fetched(result);
        let (start, chunk) = (prefetch.offset, prefetch.chunk);
        match &mut prefetch.state {
            PrefetchState::Pending => {
                prefetch.state = fetched.map_or(PrefetchState::Failed, PrefetchState::Fetched);
                None
            }
            PrefetchState::Fetched(_) | PrefetchState::Failed => None,
            PrefetchState::Needed { waiting, segments } => {
                let (waiting, segments) = (*waiting, std::mem::take(segments));
                self.prefetches.remove(&key);
                for (index, offset, len) in segments {
                    let output = match &fetched {
                        Some(pieces) => Some(PartOutput::Data(slice(pieces, offset - start, len))),
                        None => self.request((waiting, index), ReadKind::Data, (chunk, offset, len), actions),
                    };
                    if let Some(waiting) = self.waiting.get_mut(&waiting) {
                        waiting.outputs[index] = output;
                    }
                }
                self.finish_if_complete(waiting)
            }
        }
    }
}

impl Prefetch {
    /// Returns the whole range, padded with zeroes beyond the end of the base, or `None` if the read failed.
    fn fetched(&self, result: Result<BlockReply, BlockError>) -> Option<Vec<Bytes>> {
        let Ok(BlockReply::Data(mut pieces)) = result else { return None };
        if self.beyond > 0 {
            pieces.push(zeroes(self.beyond));
        }
        let found: usize = pieces.iter().map(Bytes::len).sum();
        (found == self.len as usize).then_some(pieces)
    }
}

impl WaitingPart {
    fn finish(self) -> Fetched {
        let outputs = self.outputs.into_iter().flatten();
        match (self.requester, self.error) {
            (Requester::Read(part), Some(error)) => Fetched::Read(part, Err(error)),
            (Requester::Write(number), Some(error)) => Fetched::Write(number, Err(error)),
            (Requester::Read(part), None) => Fetched::Read(part, Ok(join(outputs))),
            (Requester::Write(number), None) => Fetched::Write(number, Ok(outputs.map(whole_block).collect())),
        }
    }
}

/// The offsets of the blocks that a write covers only partly, or that it compares, in order.
pub(super) fn blocks_from_base(&Part { kind, offset, len, .. }: &Part) -> Vec<u32> {
    let block = |at: u32| at - at % BLOCK_BYTES;
    if kind == IoKind::CompareAndWrite {
        return vec![block(offset)];
    }
    let mut blocks = Vec::new();
    if !offset.is_multiple_of(BLOCK_BYTES) {
        blocks.push(block(offset));
    }
    if !(offset + len).is_multiple_of(BLOCK_BYTES) {
        blocks.push(block(offset + len));
    }
    blocks.dedup();
    blocks
}

fn zero_output(read_kind: ReadKind, len: u32) -> PartOutput {
    match read_kind {
        ReadKind::Data => PartOutput::Data(vec![zeroes(len)]),
        ReadKind::Extents => PartOutput::Extents(vec![hole(len)]),
        ReadKind::Layers => PartOutput::Layers { extents: vec![in_no_layer(len.into())], next: None },
    }
}

fn hole(len: u32) -> Extent {
    Extent { len: u64::from(len), allocated: false, zero: true }
}

/// Concatenates outputs of one kind.
fn join(outputs: impl Iterator<Item = PartOutput>) -> PartOutput {
    let (mut data, mut extents, mut layers) = (Vec::new(), Vec::new(), Vec::new());
    for output in outputs {
        match output {
            PartOutput::Data(pieces) => data.extend(pieces),
            PartOutput::Extents(more) => extents.push(more),
            PartOutput::Layers { extents, .. } => layers.push(extents),
            PartOutput::Done | PartOutput::Filled { .. } => {}
        }
    }
    if !layers.is_empty() {
        return PartOutput::Layers { extents: join_layers(layers), next: None };
    }
    if extents.is_empty() { PartOutput::Data(data) } else { PartOutput::Extents(join_extents(extents)) }
}

/// Returns `len` bytes starting at byte `from` of `pieces`, which must be long enough.
fn slice(pieces: &[Bytes], from: u32, len: u32) -> Vec<Bytes> {
    let (mut skip, mut left) = (from as usize, len as usize);
    let mut slices = Vec::with_capacity(1);
    for piece in pieces {
        let start = skip.min(piece.len());
        let end = piece.len().min(start + left);
        if start < end {
            slices.push(piece.slice(start..end));
        }
        skip -= start;
        left -= end - start;
    }
    slices
}

fn whole_block(output: PartOutput) -> Bytes {
    let PartOutput::Data(mut pieces) = output else { return zeroes(BLOCK_BYTES) };
    if pieces.len() == 1 {
        return pieces.remove(0);
    }
    let mut block = BytesMut::with_capacity(BLOCK_BYTES as usize);
    pieces.iter().for_each(|piece| block.extend_from_slice(piece));
    block.freeze()
}
